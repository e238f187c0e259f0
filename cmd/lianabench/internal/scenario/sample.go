package scenario

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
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
	time    int64 // 0 if the edge was written during the benchmark, so the server chose its time
}

const (
	sampleDraws    = 500  // number of random users to draw, and also of random notes
	samplePageSize = 1000 // edges that are read from each end of a sampled list
)

// newSample chooses the users and notes to verify, and collects their likes. The sample includes
// the most popular note. The other vertices are spread about evenly over a logarithmic scale of
// popularity.
func newSample(likes workload.Source, ids workload.IDs, users, notes int) (*sample, error) {
	s := &sample{lists: map[target.List]map[uint64]expectedEdge{{Vertex: ids.Space(notes).ID(0), In: true}: {}}}
	rng := rand.New(rand.NewPCG(uint64(users), uint64(notes)))
	draw := func(n int) uint64 { return ids.Space(n).ID(int(math.Pow(float64(n), rng.Float64())) - 1) }
	for range sampleDraws {
		s.lists[target.List{Vertex: draw(users)}] = map[uint64]expectedEdge{}
		s.lists[target.List{Vertex: draw(notes), In: true}] = map[uint64]expectedEdge{}
	}
	return s, likes(func(e workload.Edge) error {
		s.record(e, 1)
		return nil
	})
}

// record notes that a like was added (delta 1) or deleted (delta -1).
func (s *sample) record(e workload.Edge, delta int) {
	update := func(l target.List, neighbor uint64) {
		if edges := s.lists[l]; edges != nil {
			s.mu.Lock()
			defer s.mu.Unlock()
			edges[neighbor] = expectedEdge{balance: edges[neighbor].balance + delta, time: e.Time}
		}
	}
	update(target.List{Vertex: e.Src}, e.Dst)
	update(target.List{Vertex: e.Dst, In: true}, e.Src)
}

// verify checks that the server has the expected count and the expected newest and oldest edges for
// each sampled list.
func (s *sample) verify(ctx context.Context, server target.Server) error {
	session, err := server.Session(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = session.Close() }()
	for list, edges := range s.lists {
		if err := verifyList(ctx, session, list, edges); err != nil {
			return fmt.Errorf("%s: verification of list %+v failed: %w", server.Name(), list, err)
		}
	}
	return nil
}

// verifyList checks that a list, read newest first, holds the given edges.
func verifyList(ctx context.Context, session target.Session, list target.List, edges map[uint64]expectedEdge) error {
	total := 0
	for _, e := range edges {
		total += e.balance
	}

	var count [1]uint64
	if err := session.CountEdges(ctx, list.In, []uint64{list.Vertex}, count[:]); err != nil {
		return err
	}
	if err := checkCount(count[0], total); err != nil {
		return err
	}

	for _, skip := range []int{0, max(total-samplePageSize, 0)} {
		page, err := session.ListNewest(ctx, list, skip, samplePageSize, nil)
		if err != nil {
			return err
		}
		if want := min(total, samplePageSize); len(page) != want {
			return fmt.Errorf("the page at offset %d has %d edges, want %d", skip, len(page), want)
		}

		seen := map[uint64]bool{}
		for i, got := range page {
			want := edges[got.ID]
			ok := want.balance == 1 && (want.time == 0 || want.time == got.Time)
			outOfOrder := i > 0 && got.Time > page[i-1].Time
			if !ok || seen[got.ID] || outOfOrder {
				return fmt.Errorf("edge %+v at offset %d is unexpected, repeated or out of order", got, skip+i)
			}
			seen[got.ID] = true
		}
	}
	return nil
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
