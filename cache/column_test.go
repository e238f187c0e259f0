package cache

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
)

// metricStorage has the value 10*ID+m for metric m of each vertex. It cannot load cached lists.
type metricStorage struct {
	listStorage
	slotCalls int
}

func (s *metricStorage) SlotOf(v graph.Vertex) graph.Slot {
	s.slotCalls++
	return graph.Slot(v.ID % 4)
}

func (*metricStorage) Load(_ context.Context, reqs []Request, got []Entry) error {
	for i, req := range reqs {
		if req.Key.Kind == KindCounts {
			base := Field(10 * req.Key.Vertex.ID)
			got[i] = counts(base, 0, 0, base+1, 0, 0, base+2)
			got[i].At = req.Min
		}
	}
	return nil
}

func metricLookup(id, metric int) graph.Lookup {
	return graph.CounterLookup(graph.CounterRef{Vertex: graph.Vertex{ID: uint64(id)}, Metric: graph.Metric(metric)})
}

func TestColumnsShareTheirCounts(t *testing.T) {
	s := &metricStorage{listStorage: listStorage{requests: map[Kind]int{}}}
	follower := NewLogFollower(nil, time.Hour, 0)
	for slot := range graph.Slot(4) {
		follower.publishSlot(slot, follower.Now(), 1, 0)
	}
	reader := NewReader(s, s, follower)
	check := func(qs []graph.Lookup) {
		t.Helper()
		results := make([]graph.LookupResult, len(qs))
		if _, err := reader.Lookup(t.Context(), graph.ReadOptions{}, qs, graph.AllTime(), results); err != nil {
			t.Fatal(err)
		}
		for i, q := range qs {
			want := int64(10*q.List.Vertex.ID) + int64(q.Metric)
			if q.Kind == graph.LookupCounter && results[i].Value != want {
				t.Fatalf("lookup %d of %+v: got %d, want %d", i, qs, results[i].Value, want)
			}
		}
	}

	var page []graph.Lookup
	for i := range 60 {
		page = append(page, metricLookup(1+i%20, i/20))
	}
	check(page)
	if s.slotCalls != 20 {
		t.Errorf("three columns of 20 vertices computed %d slots, want 20", s.slotCalls)
	}

	// Irregular requests repeat vertices, and have other lookups between those of a column.
	r := rand.New(rand.NewPCG(1, 1))
	for range 1000 {
		qs := make([]graph.Lookup, 12)
		for i := range qs {
			qs[i] = metricLookup(1+r.IntN(3), r.IntN(3))
			if r.IntN(4) == 0 {
				qs[i].Kind = graph.LookupExists
			}
		}
		check(qs)
	}
}
