package scenario

import (
	"context"
	"fmt"
	"sync"

	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// sample holds the expected contents of some edge lists, so that a benchmark can verify a data set
// that is too large to read back completely.
type sample struct {
	lists map[target.List]map[uint64]expectedEdge // the edges of each list, by the ID of the other vertex
	mu    sync.Mutex                              // guards the inner maps
}

type expectedEdge struct {
	// balance is the number of times that the edge was added minus the number of times that it was
	// deleted. Unlike a flag, it does not depend on the order in which concurrent writes return.
	balance int
}

// record notes that a like was added (delta 1) or deleted (delta -1).
func (s *sample) record(e workload.Edge, delta int) {
	update := func(l target.List, neighbor uint64) {
		if edges := s.lists[l]; edges != nil {
			s.mu.Lock()
			defer s.mu.Unlock()
			edges[neighbor] = expectedEdge{balance: edges[neighbor].balance + delta}
		}
	}
	update(target.List{Vertex: e.Src}, e.Dst)
	update(target.List{Vertex: e.Dst, In: true}, e.Src)
}

func checkCount(got uint64, want int) error {
	if got != uint64(want) {
		return fmt.Errorf("the server counted %d edges, want %d", got, want)
	}
	return nil
}

// recordingServer opens sessions that record their acknowledged adds and deletes in a sample.
type recordingServer struct {
	target.Server
	sample *sample
}

func (s recordingServer) Session(ctx context.Context) (target.Session, error) {
	session, err := s.Server.Session(ctx)
	return recordingSession{session, s.sample}, err
}

type recordingSession struct {
	target.Session
	sample *sample
}

func (s recordingSession) AddEdge(ctx context.Context, e workload.Edge) (bool, error) {
	changed, err := s.Session.AddEdge(ctx, e)
	if changed {
		s.sample.record(e, 1)
	}
	return changed, err
}

func (s recordingSession) DeleteEdge(ctx context.Context, e workload.Edge) (bool, error) {
	changed, err := s.Session.DeleteEdge(ctx, e)
	if changed {
		s.sample.record(e, -1)
	}
	return changed, err
}
