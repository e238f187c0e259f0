package cache_test

import (
	"testing"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/storetest"
)

func TestWarmLoadsKeys(t *testing.T) {
	m := cachetest.NewModel(4)
	h := cache.NewMemoryTier(m, cache.NewTopK(512), storetest.NewCache(1<<20))
	var keys []cache.Key
	for id := range uint64(300) {
		l := cachetest.Like(id)
		m.Apply(cachetest.Add(l, 1, 1))
		keys = append(keys, cache.NewestEdgesKey(m.SlotOf(l.Vertex), l))
	}
	// Warm must not count this bitmap bitmap, which has too few edges to be cached.
	keys = append(keys, cache.BitmapKey(1, cachetest.Like(1), 7))
	n, err := cache.Warm(t.Context(), m, h, keys)
	if err != nil || n != 300 {
		t.Fatalf("Warm() = %d, %v; want 300", n, err)
	}
	before, _ := m.Calls()
	got := make([]cache.Entry, 1)
	for _, k := range keys[:300] {
		if err := h.Load(t.Context(), []cache.Request{{Key: k, Min: m.Last(k.Slot)}}, got); err != nil {
			t.Fatal(err)
		}
	}
	if after, _ := m.Calls(); after-before > 50 {
		t.Errorf("%d of 300 entries were loaded again after Warm", after-before)
	}
}

func TestMemoryTierStats(t *testing.T) {
	m := cachetest.NewModel(4)
	h := cache.NewMemoryTier(m, cache.NewTopK(64), storetest.NewCache(1<<20))
	load := func(id uint64, times int) {
		k := cache.CountsKey(graph.Slot(id), cachetest.Like(id).Vertex)
		for range times {
			err := h.Load(t.Context(), []cache.Request{{Key: k, Min: m.Last(k.Slot)}}, make([]cache.Entry, 1))
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	load(1, 9)
	load(2, 5)
	load(3, 1)
	m.Apply(cachetest.Add(cachetest.Like(1), 1, 1))
	load(1, 1)
	top := h.Top(2)
	if len(top) != 2 || top[0].Key.Vertex.ID != 1 || top[0].Count != 10 || top[1].Key.Vertex.ID != 2 {
		t.Errorf("Top(2) = %+v, want vertex 1 with count 10, then vertex 2", top)
	}
	s := h.Stats()
	if s.Hits.Load() != 8+4 || s.Absent.Load() != 3 || s.Stale.Load() != 1 {
		t.Errorf("%d hits, %d absent, %d stale; want 12, 3, 1", s.Hits.Load(), s.Absent.Load(), s.Stale.Load())
	}

	h.InvalidateSlot(1)
	load(1, 1)
	load(2, 1)
	if s.Absent.Load() != 4 || h.Bytes() == 0 {
		t.Errorf("after InvalidateSlot: %d absent and %d bytes, want 4 and some", s.Absent.Load(), h.Bytes())
	}
}
