package tiers

import (
	"testing"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/storetest"
)

func TestHitSampleOmitsMisses(t *testing.T) {
	note := func(id uint64) graph.Vertex { return graph.Vertex{Type: 2, ID: id} }
	counts := func(ids ...uint64) graph.Lookup {
		return graph.Lookup{Kind: graph.LookupCount, List: graph.ListKey{Vertex: note(0), Type: 1}, IDs: ids}
	}
	views := graph.CounterLookup(graph.CounterRef{Vertex: note(1), Metric: 1})
	keyed := graph.CounterLookup(graph.CounterRef{Key: "signups"})

	const requests = 100_000
	got := map[graph.Vertex]uint64{}
	for range requests {
		ctx, hits := SampleHits(t.Context(), []graph.Lookup{counts(1, 2, 3, 4, 5), views, keyed})
		dropMisses(ctx, []graph.Lookup{counts(1, 3), keyed})
		hits.Report(func(key graph.HotKey, n uint64) { got[key.Vertex] += n })
	}

	// The views of the first note are a hit, although its count is a miss.
	hits := []uint64{1, 2, 4, 5}
	for _, id := range hits {
		if n := got[note(id)]; n < requests*0.8 || n > requests*1.2 {
			t.Errorf("note %d has %d hits, want about %d", id, n, requests)
		}
	}
	if len(got) != len(hits) {
		t.Errorf("got hits of %v, want only the notes %v", got, hits)
	}
}

func TestCachedPagesAreReported(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	like, _ := node.Store.Meta().Schema().EdgeType("like")
	node.Add(like.ID, 1, 7, 0)

	router := node.Router()
	storage := NewStorage(router)
	follower := cache.NewLogFollower(storage, time.Hour, 0)
	reader := NewReader(router, cache.NewReader(storage, stalestTier{storage, map[cache.Key]cache.Entry{}}, follower))
	got := map[graph.Vertex]uint64{}
	reader.OnPageHit = func(key graph.HotKey, n uint64) { got[key.Vertex] += n }

	const reads = 4000
	query := graph.ListQuery{List: like.ForwardList(1), PageSize: 3, Window: graph.AllTime()}
	for i := range reads {
		_, err := reader.ListEdges(t.Context(), graph.ReadOptions{}, query)
		must(t, err)
		if i == 0 { // The first read makes the follower track the slot.
			must(t, follower.PollOnce(t.Context()))
		}
	}
	if n := got[query.List.Vertex]; n < reads/2 || n > reads*3/2 {
		t.Errorf("got %d hits, want about %d", n, reads)
	}
}
