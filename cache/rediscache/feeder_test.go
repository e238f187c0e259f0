package rediscache

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/proto/clocktest"
)

// Lag grows while a server is down and returns to zero when it recovers.
func TestFeederReportsLag(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		m := cachetest.NewModel(4)
		c := &partialOutageConn{modelRedis: newModelRedis()}
		f := newFeeder(FeederConfig{}, c, m)
		if f.Lag() != 0 {
			t.Errorf("Lag() = %v without shards, want 0", f.Lag())
		}
		must(t, f.Sync(t.Context()))
		m.Apply(cachetest.Add(cachetest.Like(0), 1, 1), cachetest.Add(cachetest.Like(1), 1, 1))
		time.Sleep(100 * time.Millisecond)
		if f.Lag() != 100*time.Millisecond {
			t.Errorf("Lag() = %v, want 100ms", f.Lag())
		}
		c.down = true
		for range 10 {
			if err := f.Sync(t.Context()); err == nil {
				t.Error("Sync succeeded while a server was down")
			}
			time.Sleep(100 * time.Millisecond)
		}
		if f.Lag() != 1100*time.Millisecond {
			t.Errorf("Lag() = %v, want 1.1s", f.Lag())
		}
		c.down = false
		for back := time.Now(); f.Sync(t.Context()) != nil; time.Sleep(100 * time.Millisecond) {
			if time.Since(back) > feederCooldown {
				t.Fatal("Sync still fails after the breaker's cooldown")
			}
		}
		if f.Lag() != 0 {
			t.Errorf("Lag() = %v after Sync, want 0", f.Lag())
		}
		m.Apply(graph.Change{Kind: graph.EdgeAdded, List: cachetest.Like(3), Edge: edgelist.Edge{Neighbor: 1}})
		delete(c.keys, layout.HeaderKey(0, 3))
		time.Sleep(headerCheckInterval)
		must(t, f.Sync(t.Context()))
		s := f.Stats()
		if s.SlotInits.Load() != 5 || s.Pushes.Load() < 2 || s.Changes.Load() < 2 || s.Errors.Load() < 2 ||
			s.SlotResets.Load() != 0 {
			t.Errorf("unexpected stats: %d inits, %d pushes, %d changes, %d errors, %d resets",
				s.SlotInits.Load(), s.Pushes.Load(), s.Changes.Load(), s.Errors.Load(), s.SlotResets.Load())
		}
	})
}

// Once its breaker is open, a hanging server costs the feeder one timeout per cooldown.
func TestHangingServerDoesNotDelayOtherSlots(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		m := cachetest.NewModel(4)
		c := &hangingConn{modelRedis: newModelRedis()}
		f := newFeeder(FeederConfig{Timeout: 300 * time.Millisecond}, c, m)
		must(t, f.Sync(t.Context()))
		c.hangs = true
		start, waited := time.Now(), time.Duration(0)
		for neighbor := uint64(1); time.Since(start) < 20*time.Second; neighbor++ {
			m.Apply(cachetest.Add(cachetest.Like(0), neighbor, 1), cachetest.Add(cachetest.Like(1), neighbor, 1))
			at := time.Now()
			if err := f.Sync(t.Context()); err == nil {
				t.Fatal("Sync succeeded while a server was hanging")
			}
			waited += time.Since(at)
			if p := f.shards[1].slots[1].header; neighbor > 3 && p.Applied < m.Last(1) {
				t.Fatalf("sync %d: healthy server is at position %d, want %d", neighbor, p.Applied, m.Last(1))
			}
			time.Sleep(100 * time.Millisecond)
		}
		if waited > 5*time.Second {
			t.Errorf("Sync blocked for %v of 20s, want at most 5s", waited)
		}
		if f.OpenBreakers() != 1 {
			t.Errorf("got %d open breakers, want 1", f.OpenBreakers())
		}
		c.hangs = false
		time.Sleep(feederCooldown)
		_ = f.Sync(t.Context()) // This call closes the circuit breaker.
		must(t, f.Sync(t.Context()))
		if p := f.shards[1].slots[0].header; p.Applied < m.Last(0) || f.OpenBreakers() > 0 {
			t.Errorf("recovered server is at position %d, want %d and a closed breaker", p.Applied, m.Last(0))
		}
	})
}

// hangingConn simulates two servers. The one with the even slots can hang.
type hangingConn struct {
	*modelRedis
	hangs bool
}

func (c *hangingConn) serverFor(key string) string { return "ab"[nodeOf(key, 2):][:1] }

func (c *hangingConn) do(ctx context.Context, calls []call) []reply {
	out := make([]reply, len(calls))
	for i := range calls {
		if c.hangs && nodeOf(calls[i].keys[0], 2) == 0 {
			<-ctx.Done()
			out[i].err = ctx.Err()
		} else {
			out[i] = c.modelRedis.do(ctx, calls[i:i+1])[0]
		}
	}
	return out
}

// A change that affects no entry still raises the position that readers require, so the feeder must
// advance the slot within about a second.
func TestUncachedChangeAdvancesSlot(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		m, c := cachetest.NewModel(4), newModelRedis()
		tier, f := newTier(testTierConfig(), c, m), newFeeder(FeederConfig{}, c, m)
		load := func() (hit bool) {
			before := tier.Stats().Hits.Load()
			must(t, tier.Load(t.Context(), []cache.Request{
				{Key: cache.CountsKey(1, cachetest.Like(1).Vertex), Min: m.Last(1)},
			}, make([]cache.Entry, 1)))
			return tier.Stats().Hits.Load() > before
		}
		m.Apply(cachetest.Add(cachetest.Like(1), 1, 1))
		must(t, f.Sync(t.Context()))
		load()
		if !load() {
			t.Fatal("setup failed: counts entry is not cached")
		}
		for range 5 {
			m.Apply(graph.Change{
				Kind: graph.CounterChanged, List: cachetest.Like(1), Counter: graph.CounterRef{Key: "k"},
			})
			for range 12 {
				must(t, f.Sync(t.Context()))
				time.Sleep(100 * time.Millisecond)
			}
			if !load() {
				t.Fatal("entry is still stale after a second")
			}
		}
	})
}

// hookedLog calls beforeRead ahead of the next read. An error fails that read.
type hookedLog struct {
	*cachetest.Model
	beforeRead func() error
}

func (l *hookedLog) ReadChanges(ctx context.Context, req graph.ChangesRequest) (*changelog.Batch, error) {
	if hook := l.beforeRead; hook != nil {
		l.beforeRead = nil
		if err := hook(); err != nil {
			return nil, err
		}
	}
	return l.Model.ReadChanges(ctx, req)
}

// A feeder that kept using the old slot range would skip the child shard's changes.
func TestFeederStopsAtSplit(t *testing.T) {
	m := cachetest.NewModel(4)
	log := &hookedLog{Model: m}
	f := newFeeder(FeederConfig{}, newModelRedis(), log)
	must(t, f.Sync(t.Context()))
	m.Apply(cachetest.Add(cachetest.Like(3), 1, 1))
	log.beforeRead = func() error { m.Split(2); return nil }
	if err := f.Sync(t.Context()); !errors.Is(err, changelog.ErrSplit) || f.shards[1].slots[3].header.Applied != 0 {
		t.Fatalf("got %v and header %+v, want ErrSplit and no progress", err, f.shards[1].slots[3].header)
	}
	must(t, f.Sync(t.Context()))
	if f.shards[1].Last != 1 || f.shards[2].slots[1].header.Applied < m.Last(3) {
		t.Errorf("got the feeders %+v and %+v, want one for each half", f.shards[1].Cursor, f.shards[2].Cursor)
	}
}

// Repairs invalidate a slot, and a counter that expires must be read from storage.
func TestChangesThatCannotBeApplied(t *testing.T) {
	m, c := cachetest.NewModel(4), newModelRedis()
	tier, f, l := newTier(testTierConfig(), c, m), newFeeder(FeederConfig{}, c, m), cachetest.Like(1)
	must(t, f.Sync(t.Context()))
	m.Apply(graph.Change{Kind: graph.EdgeAdded, List: l, Cause: graph.CauseRepair})
	must(t, f.Sync(t.Context()))
	m.Apply(graph.Change{Kind: graph.ListRepaired, List: l})
	must(t, f.Sync(t.Context()))
	if n := f.Stats().SlotResets.Load(); n != 2 {
		t.Errorf("two repairs caused %d slot resets, want 2", n)
	}
	got := make([]cache.Entry, 1)
	load := func() {
		got[0] = cache.Entry{}
		must(t, tier.Load(t.Context(), []cache.Request{{Key: cache.CountsKey(1, l.Vertex), Min: m.Last(1)}}, got))
	}
	load()
	m.Apply(cachetest.Set(l.Vertex, 1, 6))
	must(t, f.Sync(t.Context()))
	load()
	if tier.Stats().Hits.Load() != 1 || cache.Counts(got[0].Data).Fields()[cache.MetricField(1)] != 6 {
		t.Errorf("got %d hits and fields %v, want a hit with the metric 6",
			tier.Stats().Hits.Load(), cache.Counts(got[0].Data).Fields())
	}
}

func TestFailedLogReadAppliesChangesOnce(t *testing.T) {
	m, c := cachetest.NewModel(4), newModelRedis()
	log := &hookedLog{Model: m}
	tier, f := newTier(testTierConfig(), c, m), newFeeder(FeederConfig{}, c, log)
	want := []cache.Request{{Key: cache.CountsKey(1, cachetest.Like(1).Vertex)}}
	got := make([]cache.Entry, 1)
	load := func() {
		want[0].Min = m.Last(1)
		must(t, tier.Load(t.Context(), want, got))
	}
	m.Apply(cachetest.Add(cachetest.Like(1), 1, 1))
	must(t, f.Sync(t.Context()))
	load()
	m.Apply(cachetest.Add(cachetest.Like(1), 2, 1))
	log.beforeRead = func() error { return errors.New("log read failed") }
	if err := f.Sync(t.Context()); err == nil {
		t.Fatal("Sync succeeded although the log read failed")
	}
	must(t, f.Sync(t.Context()))
	before := tier.Stats().Hits.Load()
	load()
	hit := tier.Stats().Hits.Load() > before
	if !hit || !bytes.Equal(got[0].Data, m.Entry(&want[0].Key).Data) {
		t.Errorf("hit = %v, fields = %v; want true, %v",
			hit, cache.Counts(got[0].Data).Fields(), cache.Counts(m.Entry(&want[0].Key).Data).Fields())
	}
}
