package store_test

import (
	"context"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/storetest"
)

func TestActivityOfSlotsAndListsIsTold(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	s := w.Store.Meta().Schema()
	def, _ := s.EdgeType("like")
	var ms []graph.Mutation
	for i := uint64(1); i <= 300; i++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: def.ID, Src: i, Dst: 7})
	}
	_, _, err := w.Store.Mutate(context.Background(), ms, graph.WaitBoth)
	graphtest.Must(t, err)
	note := def.InverseList(7)
	counts := make([]uint64, 1)
	for range 5 {
		_, err = w.Store.CountEdges(context.Background(), graph.ReadOptions{Level: graph.Linearizable}, []graph.ListKey{note}, graph.AllTime(), counts)
		graphtest.Must(t, err)
	}
	w.Store.SlotActivity(func(slot graph.Slot, reads, writes uint64) {
		if slot == graph.SlotOf(note.Vertex) && (reads < 5 || writes < 300) {
			t.Errorf("%d reads and %d writes of the note's slot", reads, writes)
		}
	})
	long := w.Store.LongestLists(10)
	if len(long) != 1 || long[0].List != note || long[0].Count != 300 {
		t.Errorf("longest: %+v", long)
	}
	shape, err := w.Store.ListShape(context.Background(), note)
	if err != nil || shape.Count != 300 || shape.Pages() < 1 {
		t.Errorf("shape: %+v, %v", shape, err)
	}
	if _, err := w.Store.ListShape(context.Background(), graph.ListKey{Type: 999}); err == nil {
		t.Error("a list of no type has a shape")
	}
}
