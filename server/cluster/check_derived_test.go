package cluster

import (
	"context"
	"fmt"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/server/peer"
)

// derivedStub is a shard that stores or contributes to one derived counter.
type derivedStub struct {
	peer.Checker
	own      check.DerivedParts // the counters that the shard stores
	others   check.DerivedParts // its contributions to other shards
	requests []check.DerivedRequest
}

func (s *derivedStub) SumDerived(context.Context, uint32, uint64) ([]uint64, error) {
	return []uint64{1}, nil
}

func (s *derivedStub) FindDerived(_ context.Context, want check.DerivedRequest) (*check.DerivedParts, error) {
	s.requests = append(s.requests, want)
	if want.Outgoing {
		return &s.others, nil
	}
	return &s.own, nil
}

// Contributions must be read at the stream positions that the counter's shard has received.
func TestDerivedCountersAreComparedAcrossShards(t *testing.T) {
	part := func(sum, value int64) []check.DerivedPart {
		return []check.DerivedPart{{Owner: graph.Vertex{Type: 1, ID: 9}, Metric: 1, Sum: sum, Value: value}}
	}
	for name, c := range map[string]struct {
		notes, author   *derivedStub
		faults, skipped uint64
	}{
		"right": {&derivedStub{others: check.DerivedParts{Parts: part(5, 0)}}, &derivedStub{own: check.DerivedParts{Parts: part(1, 6)}}, 0, 0},
		"wrong": {&derivedStub{others: check.DerivedParts{Parts: part(5, 0)}}, &derivedStub{own: check.DerivedParts{Parts: part(0, 4)}}, 1, 0},
		"late":  {&derivedStub{others: check.DerivedParts{Retry: true}}, &derivedStub{own: check.DerivedParts{Parts: part(0, 4)}}, 0, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c.author.own.Received = map[uint32]uint64{1: 77}
			for _, s := range []*derivedStub{c.notes, c.author} {
				s.own.Slots, s.others.Slots = graph.NumSlots/2, graph.NumSlots/2
			}
			nodes := map[string]*derivedStub{"a": c.notes, "b": c.author}
			k := newScriptedPass(nil, map[uint32][]string{1: {"a"}, 2: {"b"}})
			k.crossNodeEdges, k.node = 1, func(node string) (peer.Checker, error) { return nodes[node], nil }
			if err := k.checkDerivedCounters(context.Background()); err != nil {
				t.Fatal(err)
			}
			if k.report.Faults != c.faults || k.report.Skipped != c.skipped || len(k.report.Repairs.Derived) != int(c.faults) {
				t.Errorf("unexpected report: %d faults, %d skipped: %s", k.report.Faults, k.report.Skipped, fmt.Sprint(k.report.Findings))
			}
			if got := c.notes.requests[1].Received[2]; got != 77 {
				t.Errorf("contributions were read at position %d, want 77", got)
			}
		})
	}
}
