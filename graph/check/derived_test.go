package check

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

// derivedStub is a shard that stores or contributes to one derived counter.
type derivedStub struct {
	own    DerivedParts // the counters that the shard stores
	others DerivedParts // its contributions to other shards

	mu       sync.Mutex
	requests []DerivedRequest
}

type derivedSource struct {
	Source
	shards map[uint32]*derivedStub
}

func (derivedSource) SumDerived(context.Context, uint32, uint64) ([]uint64, error) {
	sums := make([]uint64, numBuckets)
	sums[0] = 1
	return sums, nil
}

func (d derivedSource) FindDerived(_ context.Context, req DerivedRequest, found func(*DerivedParts) error) error {
	s := d.shards[req.Shard]
	s.mu.Lock()
	s.requests = append(s.requests, req)
	s.mu.Unlock()

	first := s.own
	if req.Outgoing {
		first = s.others
	}
	parts := first.Parts
	first.Parts = nil
	if err := found(&first); err != nil {
		return err
	}

	if len(parts) == 0 {
		return nil
	}
	return found(&DerivedParts{Parts: parts})
}

// Contributions must be read at the stream positions that the counter's shard has received.
func TestDerivedCountersAreComparedAcrossShards(t *testing.T) {
	part := func(sum, value int64) []DerivedPart {
		return []DerivedPart{{Owner: graph.Vertex{Type: 1, ID: 9}, Metric: 1, Sum: sum, Value: value}}
	}
	for name, c := range map[string]struct {
		notes, author   *derivedStub
		faults, skipped uint64
	}{
		"right": {
			&derivedStub{others: DerivedParts{Parts: part(5, 0)}},
			&derivedStub{own: DerivedParts{Parts: part(1, 6)}}, 0, 0,
		},
		"wrong": {
			&derivedStub{others: DerivedParts{Parts: part(5, 0)}},
			&derivedStub{own: DerivedParts{Parts: part(0, 4)}}, 1, 0,
		},
		"retry": {
			&derivedStub{others: DerivedParts{Retry: true}}, &derivedStub{own: DerivedParts{Parts: part(0, 4)}}, 0, 1,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c.author.own.Received = map[uint32]graph.Position{1: 77}
			for _, s := range []*derivedStub{c.notes, c.author} {
				s.own.Slots, s.others.Slots = graph.NumSlots/2, graph.NumSlots/2
			}
			comparison := newComparison(derivedSource{shards: map[uint32]*derivedStub{1: c.notes, 2: c.author}})
			if err := comparison.CheckDerived(context.Background()); err != nil {
				t.Fatal(err)
			}
			if comparison.Report.Faults != c.faults || comparison.Report.Skipped != c.skipped ||
				len(comparison.Report.Repairs.Derived) != int(c.faults) {
				t.Errorf("unexpected report: %d faults, %d skipped: %s",
					comparison.Report.Faults, comparison.Report.Skipped, fmt.Sprint(comparison.Report.Findings))
			}
			if got := c.notes.requests[1].Received[2]; got != 77 {
				t.Errorf("contributions were read at position %d, want 77", got)
			}
		})
	}
}

func TestTooManySuspectCountersAreSkipped(t *testing.T) {
	half := DerivedParts{Slots: graph.NumSlots / 2}
	stub := &derivedStub{own: half, others: half}
	c := newComparison(derivedSource{shards: map[uint32]*derivedStub{1: stub, 2: stub}})
	graphtest.Must(t, c.CheckDerivedBuckets(t.Context(), make([]uint32, maxDerivedBuckets+1)))
	if c.Report.Skipped != 1 {
		t.Errorf("got %d skipped, want 1", c.Report.Skipped)
	}
}
