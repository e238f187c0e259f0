package store_test

import (
	"context"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

// RULES 41, F3: a token of the parent is satisfied at the child by its birth up to the
// split, and what the parent has done since says nothing about the child's slots.
func TestRule41_ATokenOfTheParentIsGoodAtTheChild(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	like := w.EdgeType("like")
	low, high := graphtest.IDInSlots(1, 0, graphtest.HalfSlot-1, 1), graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, 1)
	add := func(src, dst uint64) string {
		t.Helper()
		for {
			_, token, err := w.Store.Mutate(ctx, []graph.Mutation{{Op: graph.OpAdd, Type: like, Src: src, Dst: dst, Time: 1}}, graph.WaitForward)
			if err == nil {
				return token
			}
			if ctx.Err() != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
	}
	note := graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, 1)
	before := add(high, note)
	graphtest.Must(t, w.Store.Replicas.Split(ctx, 0, 1, graphtest.HalfSlot))
	w.WaitReady()
	for i := range 500 { // positions that the child never reaches
		add(low, graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, i+2))
	}
	after := add(low, graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, 600))
	for name, token := range map[string]string{"before": before, "after": after} {
		var has [1]bool
		_, err := w.Router().HasEdges(ctx, graph.ReadOptions{Level: graph.AtLeastAsFresh, Token: token}, like, []uint64{high}, []uint64{note}, has[:])
		if err != nil || !has[0] {
			t.Errorf("with the token of %s the split: %v, %v", name, has[0], err)
		}
	}
	// Whoever asks the parent for a slot that it gave away is told where it is.
	r, err := w.Store.NewReadTxn(graph.ReadOptions{}, "")
	graphtest.Must(t, err)
	defer r.Close()
	if v, err := store.ShardView(r, ctx, 0, graph.SlotOf(graph.Vertex{Type: 1, ID: high})); err != nil || v.Descriptor.Owns(graph.SlotOf(graph.Vertex{Type: 1, ID: high})) {
		t.Errorf("the parent's view: %v, or it owns the slot still", err)
	}
}
