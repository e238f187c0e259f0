package store_test

import (
	"context"
	"errors"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

// A node that is asked for much stops soon after nobody waits for the answer.
func TestReadsOfManyListsStopWithTheirContext(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	follow := w.EdgeType("follow")
	user, _ := w.Store.Meta().Schema().VertexType("user")
	var ms []graph.Mutation
	for k := range uint64(3000) {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: follow, Src: 1, Dst: 2 + k, Time: int64(k + 1)})
	}
	w.MutateAll(ms)
	ended := &endsAfter{Context: context.Background(), left: 3}
	reads := []graph.ListRead{{List: graph.ListKey{Vertex: graph.Vertex{Type: user, ID: 1}, Type: follow, Dir: graph.Out}, Window: graph.AllTime(), Limit: 3000}}
	runs := make([]graph.ListRun, 1)
	if _, err := w.Store.ReadLists(ended, graph.ReadOptions{}, reads, runs); !errors.Is(err, context.Canceled) || len(runs[0].Peers) > 3*store.EdgesPerCancelCheck {
		t.Errorf("read: %v after %d edges", err, len(runs[0].Peers))
	}
	peers := make([]uint64, 3000)
	for i := range peers {
		peers[i] = uint64(i + 1)
	}
	ended.left = 2
	found := make([]graph.FoundPeers, 1)
	if _, err := w.Store.FindPeers(ended, graph.ReadOptions{}, []graph.ListKey{reads[0].List}, peers, found); !errors.Is(err, context.Canceled) || len(found[0].Indexes) > 2*store.EdgesPerCancelCheck {
		t.Errorf("find: %v after %d peers", err, len(found[0].Indexes))
	}
}

// endsAfter is a context that has ended when it was looked at a number of times.
type endsAfter struct {
	context.Context
	left int
}

func (c *endsAfter) Err() error {
	if c.left--; c.left < 0 {
		return context.Canceled
	}
	return nil
}
