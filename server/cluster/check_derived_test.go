package cluster

import (
	"context"
	"fmt"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/peer"
)

// summer is an auditor of a shard that knows parts of one derived counter.
type summer struct {
	peer.Checker
	own    graph.DerivedParts // what it knows of its own counters
	others graph.DerivedParts // what it gives to others
	asked  []graph.DerivedWant
}

func (s *summer) SumDerived(context.Context, uint32, uint64) ([]uint64, error) {
	return []uint64{1}, nil
}

func (s *summer) FindDerived(_ context.Context, want graph.DerivedWant) (*graph.DerivedParts, error) {
	s.asked = append(s.asked, want)
	if want.Others {
		return &s.others, nil
	}
	return &s.own, nil
}

// A derived counter is compared with what all shards give to it, as its own shard had
// received that.
func TestDerivedCountersAreComparedOverShards(t *testing.T) {
	part := func(sum, value int64) []graph.DerivedPart {
		return []graph.DerivedPart{{Owner: graph.Vertex{Type: 1, ID: 9}, Metric: 1, Sum: sum, Value: value}}
	}
	for name, c := range map[string]struct {
		notes, author   *summer
		faults, skipped uint64
	}{
		"right": {&summer{others: graph.DerivedParts{Parts: part(5, 0)}}, &summer{own: graph.DerivedParts{Parts: part(1, 6)}}, 0, 0},
		"wrong": {&summer{others: graph.DerivedParts{Parts: part(5, 0)}}, &summer{own: graph.DerivedParts{Parts: part(0, 4)}}, 1, 0},
		"late":  {&summer{others: graph.DerivedParts{Late: true}}, &summer{own: graph.DerivedParts{Parts: part(0, 4)}}, 0, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c.author.own.Received = map[uint32]uint64{1: 77}
			for _, s := range []*summer{c.notes, c.author} {
				s.own.Slots, s.others.Slots = graph.NumSlots/2, graph.NumSlots/2
			}
			nodes := map[string]*summer{"a": c.notes, "b": c.author}
			k := scripted(nil, map[uint32][]string{1: {"a"}, 2: {"b"}})
			k.elsewhere, k.at = 1, func(node string) (peer.Checker, error) { return nodes[node], nil }
			if err := k.derived(context.Background()); err != nil {
				t.Fatal(err)
			}
			if k.report.Faults != c.faults || k.report.Skipped != c.skipped || len(k.report.Mends.Derived) != int(c.faults) {
				t.Errorf("%d faults, %d passed over: %s", k.report.Faults, k.report.Skipped, fmt.Sprint(k.report.Findings))
			}
			if got := c.notes.asked[1].Received[2]; got != 77 {
				t.Errorf("the notes' shard was asked as of %d, want 77", got)
			}
		})
	}
}
