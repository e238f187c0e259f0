package graph

import (
	"context"
	"math/rand"
	"testing"
)

// Lists grow by chance. Lengths of candidates are remembered as they were, so it may take some
// more looks at all lists until the longest are known.
func TestLongestListsAreFound(t *testing.T) {
	r := rand.New(rand.NewSource(1))
	a := new(Activity)
	lengths := make([]uint64, 2000)
	key := func(i int) ListKey { return ListKey{Vertex: Vertex{1, uint64(i + 1)}, Type: 1} }
	for range 200_000 {
		i := int(r.ExpFloat64()*100) % len(lengths)
		lengths[i] += uint64(r.Intn(5))
		a.longest.note(key(i), lengths[i])
	}
	for before, looks := a.longest.known.Load(), 0; ; looks++ {
		for i, n := range lengths {
			a.longest.note(key(i), n)
		}
		if after := a.longest.known.Load(); after == before {
			break
		} else if before = after; looks == 10 {
			t.Fatal("the candidates go on changing")
		}
	}
	known := a.longest.candidates()
	if len(known) != mostLong {
		t.Fatalf("%d candidates", len(known))
	}
	least := uint64(1 << 60)
	for l := range known {
		least = min(least, lengths[l.Vertex.ID-1])
	}
	for i, n := range lengths {
		if _, ok := known[key(i)]; n > least && !ok {
			t.Errorf("list %d has %d edges and is not known; one with %d is", i, n, least)
		}
	}
}

func TestActivityOfSlotsAndListsIsTold(t *testing.T) {
	w := newWorld(t, true, nil)
	s := w.g.Schema()
	def, _ := s.EdgeType("like")
	var ms []Mutation
	for i := uint64(1); i <= 300; i++ {
		ms = append(ms, Mutation{Op: OpAdd, Type: def.ID, Src: i, Dst: 7})
	}
	_, _, err := w.g.Mutate(context.Background(), ms, WaitBoth)
	must(t, err)
	note := def.InverseList(7)
	counts := make([]uint64, 1)
	for range 5 {
		_, err = w.g.CountEdges(context.Background(), ReadOptions{Level: Linearizable}, []ListKey{note}, AllTime(), counts)
		must(t, err)
	}
	w.g.SlotActivity(func(slot Slot, reads, writes uint64) {
		if slot == SlotOf(note.Vertex) && (reads < 5 || writes < 300) {
			t.Errorf("%d reads and %d writes of the note's slot", reads, writes)
		}
	})
	long := w.g.LongestLists(10)
	if len(long) != 1 || long[0].List != note || long[0].Count != 300 {
		t.Errorf("longest: %+v", long)
	}
	shape, err := w.g.ListShape(context.Background(), note)
	if err != nil || shape.Count != 300 || shape.Pages() < 1 {
		t.Errorf("shape: %+v, %v", shape, err)
	}
	if _, err := w.g.ListShape(context.Background(), ListKey{Type: 999}); err == nil {
		t.Error("a list of no type has a shape")
	}
}

func BenchmarkActivity(b *testing.B) {
	a := new(Activity)
	l := ListKey{Vertex: Vertex{1, 7}, Type: 1}
	for i := range mostLong + 1 {
		a.longest.note(ListKey{Vertex: Vertex{1, uint64(i + 100)}}, uint64(1000+i))
	}
	b.Run("slot", func(b *testing.B) {
		for b.Loop() {
			a.slots[77].reads.Add(1)
		}
	})
	b.Run("short", func(b *testing.B) {
		for b.Loop() {
			a.longest.note(l, 12)
		}
	})
	b.Run("longest", func(b *testing.B) {
		l := ListKey{Vertex: Vertex{1, 150}}
		for b.Loop() {
			a.longest.note(l, 2000)
		}
	})
}
