package check

import (
	"context"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/proto/clocktest"
)

// scriptedSource returns each shard's observations in order and then repeats the last one.
type scriptedSource struct {
	Source
	script map[uint32][]Observation
}

func (s scriptedSource) ObserveEdges(_ context.Context, shard uint32, _ uint64, _ []Entry) (*Observation, error) {
	rest := s.script[shard]
	if len(rest) > 1 {
		s.script[shard] = rest[1:]
	}
	return &rest[0], nil
}

// newComparison compares shards 1 and 2, which own half of the slots each.
func newComparison(src Source) *Comparison {
	return &Comparison{
		Source: src, Shards: []uint32{1, 2}, Schema: graph.DefaultSchema(), Report: &Report{},
		ShardOf: func(s graph.Slot) uint32 { return 1 + uint32(s)/(graph.NumSlots/2) },
	}
}

// observed returns a shard's response with one edge entry, its slot's position and the positions of
// the streams to and from the other shard.
func observed(content uint64, slot, sent, received graph.Position, other uint32) Observation {
	return Observation{
		Entries: []EntryState{{Hash: content, Time: int64(content), Before: slot, After: slot}},
		Sent:    map[uint32]graph.Position{other: sent}, Received: map[uint32]graph.Position{other: received},
	}
}

// A mismatch is a fault only if neither entry is changing and no delivery is in flight.
func TestMismatchIsConfirmedOnlyAfterPendingDeliveries(t *testing.T) {
	moved := observed(0, 0, 0, 0, 1)
	moved.Entries[0].Moved = true
	for name, c := range map[string]struct {
		src, dst        []Observation
		faults, skipped uint64
		finding         string
	}{
		"lost": {
			[]Observation{observed(7, 5, 5, 0, 2)}, []Observation{observed(0, 9, 0, 5, 1)}, 1, 0,
			"inverse edge is missing",
		},
		"orphaned inverse": {
			[]Observation{observed(0, 5, 5, 0, 2)}, []Observation{observed(7, 9, 0, 5, 1)}, 1, 0, "has no forward edge",
		},
		"different time": {
			[]Observation{observed(7, 5, 5, 0, 2)}, []Observation{observed(8, 9, 0, 5, 1)}, 1, 0,
			"time 7, but the inverse edge has time 8",
		},
		"in flight": {
			[]Observation{observed(7, 5, 5, 0, 2)},
			[]Observation{observed(0, 9, 0, 4, 1), observed(0, 9, 0, 4, 1), observed(7, 10, 0, 5, 1)}, 0, 0, "",
		},
		"lagging sender": {
			[]Observation{observed(0, 4, 4, 0, 2), observed(0, 4, 4, 0, 2), observed(7, 5, 5, 0, 2)},
			[]Observation{observed(7, 9, 0, 5, 1)}, 0, 0, "",
		},
		"never delivered": {[]Observation{observed(7, 5, 5, 0, 2)}, []Observation{observed(0, 9, 0, 4, 1)}, 0, 1, ""},
		"always changing": {changingSlot(1), []Observation{observed(0, 9, 0, 100, 1)}, 0, 1, ""},
		"lost in a busy slot": {
			changingSlot(0), []Observation{observed(0, 9, 0, 100, 1)}, 1, 0, "inverse edge is missing",
		},
		"slot moved": {[]Observation{moved}, []Observation{observed(0, 9, 0, 4, 1)}, 0, 1, ""},
	} {
		t.Run(name, func(t *testing.T) {
			comparison := newComparison(scriptedSource{script: map[uint32][]Observation{1: c.src, 2: c.dst}})
			edge := graph.EdgeName{Type: 1}
			edge.Src, edge.Dst = graphtest.CrossShardPair()
			at, err := locate(comparison.Schema, edge)
			graphtest.Must(t, err)
			clocktest.Run(t, func(t *testing.T) {
				graphtest.Must(t, comparison.confirmEdges(t.Context(), []suspect{{name: edge, at: at}}))
			})
			if comparison.Report.Faults != c.faults || comparison.Report.Skipped != c.skipped ||
				!strings.Contains(strings.Join(comparison.Report.Findings, "\n"), c.finding) {
				t.Errorf("unexpected report: %d faults, %d skipped: %q",
					comparison.Report.Faults, comparison.Report.Skipped, comparison.Report.Findings)
			}
		})
	}
}

// changingSlot returns observations of a slot that changes each time. The edge's content changes by step.
func changingSlot(step uint64) (out []Observation) {
	for i := range uint64(maxRechecks + 2) {
		out = append(out, observed(7+i*step, graph.Position(i), 100, 0, 2))
	}
	return out
}
