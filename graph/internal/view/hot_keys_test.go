package view

import (
	"math"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
)

func TestHotKeysAreFoundAmongColdOnes(t *testing.T) {
	a := new(Activity)
	vertex, counter := graph.HotKey{Vertex: graph.Vertex{Type: 1, ID: 7}}, graph.HotKey{Key: "signups"}
	const rounds = 10_000
	for i := range uint64(rounds) {
		// The two keys alternate in one slot, so sampling at a fixed interval would miss one of them.
		a.AddRead(5, vertex)
		a.AddRead(5, counter)
		a.AddWrite(5, vertex, 0)
		a.AddRead(6, graph.HotKey{})
		for j := range uint64(50) {
			if cold := (graph.Vertex{Type: 2, ID: 50*i + j}); graph.SlotOf(cold) != 5 {
				a.AddRead(graph.SlotOf(cold), graph.HotKey{Vertex: cold})
			}
		}
	}
	near := func(got, want uint64) bool { return math.Abs(float64(got)-float64(want)) <= 0.15*float64(want) }
	wantWrites := map[graph.HotKey]uint64{vertex: rounds, counter: 0}
	hot := a.TakeHotKeys()
	if len(hot) != len(wantWrites) {
		t.Fatalf("got %+v, want only the two hot keys", hot)
	}
	for _, l := range hot {
		if writes, ok := wantWrites[l.HotKey]; !ok || l.Slot != 5 || !near(l.Reads, rounds) || !near(l.Writes, writes) {
			t.Errorf("got %+v, want about %d reads and %d writes", l, rounds, writes)
		}
	}
	if again := a.TakeHotKeys(); len(again) > 0 {
		t.Errorf("the second call returned %+v, want nothing", again)
	}
}

// A replica that catches up applies changes that were committed while its node was running.
func TestOldWritesAreNotLoad(t *testing.T) {
	a, now := new(Activity), time.Unix(1000, 0)
	a.Start(func() time.Time { return now })
	for range 6 {
		now = now.Add(10 * time.Second)
		a.TakeHotKeys()
	}

	for range 1000 {
		a.AddWrite(5, graph.HotKey{Key: "old"}, now.Add(-30*time.Second).UnixMicro())
		a.AddWrite(5, graph.HotKey{Key: "recent"}, now.Add(-time.Second).UnixMicro())
	}
	if hot := a.TakeHotKeys(); len(hot) != 1 || hot[0].Key != "recent" {
		t.Errorf("got %+v, want only the recent key", hot)
	}
}
