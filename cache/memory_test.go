package cache

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/proto/clocktest"
)

// loadOne returns the entry for a request of requestAt.
func loadOne(t *testing.T, s Source, minPosition graph.Position) Entry {
	got := make([]Entry, 1)
	if err := s.Load(t.Context(), requestAt(minPosition), got); err != nil {
		t.Error(err)
	}
	return got[0]
}

func TestMemoryTierKeepsNewestEntry(t *testing.T) {
	m, key := NewMemoryTier(&fixedSource{}, NewTopK(8), storetest.NewCache(1<<20)), requestAt(0)[0].Key
	var served []Entry
	steps := []struct {
		at, wantAt       graph.Position
		value, wantValue Field
	}{{5, 5, 1, 1}, {7, 7, 2, 2}, {6, 7, 3, 2}, {9, 9, 2, 2}, {10, 10, 4, 4}}
	for _, step := range steps {
		e := counts(step.value)
		e.At = step.at
		m.put(m.keyOf(&key), &e, 0)
		served = append(served, loadOne(t, m, 0))
	}

	// Later puts must not have modified the entries that were served.
	for i, e := range served {
		if e.At != steps[i].wantAt || Counts(e.Data).field(0) != steps[i].wantValue {
			t.Errorf("%+v: got %+v", steps[i], e)
		}
	}
}

func TestInvalidateSlotHidesLoadInProgress(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		source := &blockingSource{at: 10, release: make(chan struct{})}
		m := NewMemoryTier(source, NewTopK(8), storetest.NewCache(1<<20))
		go loadOne(t, m, 10)
		synctest.Wait()

		m.InvalidateSlot(requestAt(10)[0].Key.Slot)
		close(source.release)
		synctest.Wait()

		loadOne(t, m, 10)
		loadOne(t, m, 10)
		if source.count() != 2 {
			t.Errorf("got %d loads, want one before and one after the invalidation", source.count())
		}
	})
}

func TestMemoryTierStaysBoundedUnderConcurrentLoads(t *testing.T) {
	const maxBytes = 256 << 10
	m := NewMemoryTier(new(metricStorage), NewTopK(8), storetest.NewCache(maxBytes))

	var readers sync.WaitGroup
	for seed := range uint64(4) {
		readers.Go(func() {
			r := rand.New(rand.NewPCG(seed, 1))
			for i := range 10_000 {
				id := r.Uint64N(1 << r.IntN(30))
				reqs := []Request{{Key: CountsKey(0, graph.Vertex{ID: id}), Min: graph.Position(i / 100)}}
				got := make([]Entry, 1)
				err := m.Load(t.Context(), reqs, got)
				if err != nil || got[0].At < reqs[0].Min || Counts(got[0].Data).field(0) != Field(10*id) {
					t.Errorf("%+v: got %+v, %v", reqs, got, err)
					return
				}
			}
		})
	}
	readers.Wait()

	if size, hits := m.Bytes(), m.Stats().Hits.Load(); size < maxBytes/4 || size > maxBytes || hits == 0 {
		t.Errorf("got %d hits and %d bytes, want some hits and nearly %d bytes", hits, size, maxBytes)
	}
}
