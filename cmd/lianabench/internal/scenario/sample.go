package scenario

import (
	"context"
	"sync/atomic"

	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// sample holds the expected counts of some edge lists, so that a benchmark can verify a data set
// that is too large to read back completely.
type sample map[target.List]*atomic.Int64

// track adds a list with its initial count. It must not be called once writes have started.
func (s sample) track(l target.List, count int64) {
	s[l] = new(atomic.Int64)
	s[l].Store(count)
}

// recordingServer opens sessions that record their acknowledged adds in a sample.
type recordingServer struct {
	target.Server
	sample sample
}

func (s recordingServer) Session(ctx context.Context) (target.Session, error) {
	session, err := s.Server.Session(ctx)
	return recordingSession{session, s.sample}, err
}

type recordingSession struct {
	target.Session
	sample sample
}

func (s recordingSession) AddEdge(ctx context.Context, e workload.Edge) (bool, error) {
	changed, err := s.Session.AddEdge(ctx, e)
	for _, l := range []target.List{{Vertex: e.Src}, {Vertex: e.Dst, In: true}} {
		if count := s.sample[l]; changed && count != nil {
			count.Add(1)
		}
	}
	return changed, err
}
