package cache

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/proto/clocktest"
)

// blockingSource returns entries at a preset position, optionally after blocking.
type blockingSource struct {
	mu      sync.Mutex
	at      graph.Position
	loads   int
	err     error
	release chan struct{} // if non-nil, loads block until it is closed
}

func (s *blockingSource) Load(ctx context.Context, reqs []Request, got []Entry) error {
	s.mu.Lock()
	at, err, release := s.at, s.err, s.release
	s.loads++
	s.mu.Unlock()
	if release != nil {
		<-release
	}
	if err != nil {
		return err
	}
	for i := range reqs {
		got[i] = Entry{At: at, Kind: KindCounts, Data: NewCounts([]Field{Field(at)}, nil)}
	}
	return nil
}

func (s *blockingSource) set(number graph.Position, release chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.at, s.release = number, release
}

func (s *blockingSource) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.loads
}

func requestAt(number graph.Position) []Request {
	return []Request{{Key: CountsKey(3, graph.Vertex{Type: 1, ID: 1}), Min: number}}
}

// A reader that requires position 11 must not use a load in progress that started at position 10.
func TestSingleFlightRejectsStaleResult(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		slow := make(chan struct{})
		g := &blockingSource{}
		g.set(10, slow)
		f := NewSingleFlight(g)
		first, second := make([]Entry, 1), make([]Entry, 1)
		var errs [2]error
		go func() { errs[0] = f.Load(t.Context(), requestAt(10), first) }()
		synctest.Wait()
		g.set(11, nil)
		go func() { errs[1] = f.Load(t.Context(), requestAt(11), second) }()
		synctest.Wait()
		close(slow)
		synctest.Wait()
		if errs[0] != nil || errs[1] != nil || first[0].At != 10 || second[0].At != 11 {
			t.Errorf("first %+v, second %+v, errors %v; want positions 10 and 11", first[0].At, second[0].At, errs)
		}
	})
}

func TestSingleFlightSharesLoad(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		slow := make(chan struct{})
		g := &blockingSource{}
		g.set(10, slow)
		f := NewSingleFlight(g)
		for range 50 {
			go func() {
				got := make([]Entry, 1)
				if err := f.Load(t.Context(), requestAt(9), got); err != nil || got[0].At != 10 {
					t.Errorf("got %+v, %v", got[0], err)
				}
			}()
		}
		synctest.Wait()
		close(slow)
		synctest.Wait()
		if g.count() != 1 {
			t.Errorf("got %d loads for 50 concurrent callers, want 1", g.count())
		}
	})
}

// One caller's failure or cancellation must not fail the callers that share its load.
func TestSingleFlightRetriesFailedSharedLoad(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		slow := make(chan struct{})
		g := &blockingSource{err: errors.New("cancelled")}
		g.set(10, slow)
		f := NewSingleFlight(g)
		go f.Load(t.Context(), requestAt(10), make([]Entry, 1))
		synctest.Wait()
		got := make([]Entry, 1)
		done := make(chan error, 1)
		go func() { done <- f.Load(t.Context(), requestAt(10), got) }()
		synctest.Wait()
		g.mu.Lock()
		g.err = nil
		g.mu.Unlock()
		g.set(10, nil)
		close(slow)
		if err := <-done; err != nil || got[0].IsZero() {
			t.Errorf("got %+v, %v", got[0], err)
		}
	})
}

func TestMemoryTierChecksPosition(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		g := &blockingSource{}
		g.set(10, nil)
		h := NewMemoryTier(g, NewTopK(8), storetest.NewCache(1<<20))
		load := func(number graph.Position) graph.Position {
			got := make([]Entry, 1)
			if err := h.Load(t.Context(), requestAt(number), got); err != nil {
				t.Fatal(err)
			}
			return got[0].At
		}
		load(10)
		load(10)
		if g.count() != 1 {
			t.Fatalf("got %d loads, want 1", g.count())
		}
		g.set(11, nil)
		if at := load(11); at != 11 {
			t.Errorf("got position %d, want 11", at)
		}
		time.Sleep(2 * memoryTTL)
		load(11)
		if g.count() != 3 {
			t.Errorf("got %d loads after the TTL, want 3", g.count())
		}
	})
}

// An entry that has become stale is replaced at once, however rarely it is read.
func TestMemoryTierReplacesStaleEntries(t *testing.T) {
	g := &blockingSource{}
	g.set(10, nil)
	h := NewMemoryTier(g, NewTopK(8), storetest.NewCache(1<<20))
	for _, at := range []graph.Position{10, 10, 10, 11, 11, 12, 12} {
		g.set(at, nil)
		if err := h.Load(t.Context(), requestAt(at), make([]Entry, 1)); err != nil {
			t.Fatal(err)
		}
	}
	if g.count() != 3 {
		t.Errorf("got %d loads, want 3", g.count())
	}
}

func (t *TopK) touchKey(k Key) { t.touch([]Request{{Key: k}}) }

func (t *TopK) isHot(k Key) bool {
	return slices.ContainsFunc(t.Top(100), func(h HotKey) bool { return h.Key == k && h.Count >= 50 })
}

func TestTopKFindsHotKeys(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		top, r := NewTopK(100), rand.New(rand.NewPCG(1, 1))
		for i := range 40_000 {
			k := CountsKey(1, graph.Vertex{Type: 1, ID: r.Uint64N(100_000) + 100})
			if i%4 == 0 {
				k = CountsKey(1, graph.Vertex{Type: 1, ID: uint64(i / 4 % 10)})
			}
			top.touchKey(k)
		}
		found := map[uint64]bool{}
		for _, k := range top.Top(10) {
			found[k.Key.Vertex.ID] = true
			if !top.isHot(k.Key) {
				t.Errorf("top key %v with count %d is not hot", k.Key, k.Count)
			}
		}
		for id := range uint64(10) {
			if !found[id] {
				t.Errorf("vertex %d had 1,000 of 40,000 reads but is not in the top keys %v", id, found)
			}
		}
		time.Sleep(20 * time.Second)
		if top.isHot(CountsKey(1, graph.Vertex{Type: 1, ID: 1})) {
			t.Error("key is still hot after 20s without reads")
		}
	})
}

func TestRebuildsAreLimited(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		r, k, start := NewRebuildLimiter(), CountsKey(1, graph.Vertex{Type: 1, ID: 1}), time.Now()
		var at []time.Duration
		for time.Since(start) < 5*time.Minute {
			if r.Allow(k) {
				at = append(at, time.Since(start))
			}
			time.Sleep(10 * time.Millisecond)
		}
		for i := 3; i < len(at); i++ {
			if at[i]-at[i-3] < rebuildPeriod {
				t.Fatalf("four rebuilds within %v: %v", at[i]-at[i-3], at)
			}
		}
		if len(at) < 10 || len(at) > 40 {
			t.Errorf("got %d rebuilds in five minutes, want 10 to 40: %v", len(at), at)
		}
		time.Sleep(time.Minute)
		for i := range 3 {
			if !r.Allow(k) {
				t.Errorf("rebuild %d was rejected after an idle minute", i)
			}
		}
		r.Postpone(CountsKey(1, graph.Vertex{Type: 1, ID: 2}))
		time.Sleep(maxRebuildBackoff - time.Nanosecond)
		if r.Allow(CountsKey(1, graph.Vertex{Type: 1, ID: 2})) {
			t.Error("postponed load was allowed before the maximum backoff")
		}
		time.Sleep(time.Nanosecond)
		if !r.Allow(CountsKey(1, graph.Vertex{Type: 1, ID: 2})) {
			t.Error("postponed load was rejected after the maximum backoff")
		}
	})
}

// A flood of other keys is what makes the cache evict an entry again and again, so it must not lift the limit.
func TestRebuildsStayLimitedAmongManyKeys(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		r, hot := NewRebuildLimiter(), CountsKey(1, graph.Vertex{Type: 1, ID: 1})
		loads := 0
		for i := range uint64(3 * maxRebuildKeys) {
			if !r.Allow(CountsKey(1, graph.Vertex{Type: 2, ID: i})) {
				t.Fatalf("the first load of key %d was rejected", i)
			}
			if i%1000 == 0 && r.Allow(hot) {
				loads++
			}
		}

		if loads != maxRebuilds {
			t.Errorf("got %d loads of the hot key, want %d", loads, maxRebuilds)
		}
		if n := len(r.recent) + len(r.older); n > maxRebuildKeys {
			t.Errorf("tracking %d keys, want at most maxRebuildKeys", n)
		}
	})
}

// The memory budget does not count the limiter. If it is large, a small node reaches its memory limit, and the
// garbage collector runs constantly.
func TestRebuildLimiterStaysSmall(t *testing.T) {
	liveBytes := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}

	clocktest.Run(t, func(t *testing.T) {
		before := liveBytes()
		r := NewRebuildLimiter()
		for i := range uint64(4 * maxRebuildKeys) {
			r.Allow(CountsKey(1, graph.Vertex{Type: 1, ID: i}))
			if i%1000 == 0 {
				time.Sleep(time.Second)
			}
		}

		if got := liveBytes() - before; got > 5<<20 {
			t.Errorf("the limiter takes %d bytes, want at most 5 MiB", got)
		}
		runtime.KeepAlive(r)
	})
}
