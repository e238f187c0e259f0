package rediscache

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/proto/clocktest"
)

// batcherEnv is a tier whose slots are each in a shard of their own. It is also the tier's connection and storage.
type batcherEnv struct {
	oneServer
	t     *testing.T
	m     *cachetest.Model
	tier  *Tier
	pages sync.WaitGroup

	trips     atomic.Int64
	hangsNext atomic.Bool // the next round trip gets no reply
}

const (
	roundTripTime      = time.Millisecond
	batcherTimeout     = 100 * time.Millisecond
	batcherLoadTimeout = time.Second
	batcherSlots       = 4
	hungSlot           = 3 // its shard never responds
	panickingVertex    = 1 << 20
)

// testBatcher runs test with simulated time. Redis has the counts of vertices 0 to 2, at position 1.
func testBatcher(t *testing.T, test func(w *batcherEnv)) {
	clocktest.Run(t, func(t *testing.T) {
		w := &batcherEnv{oneServer: oneServer{newModelRedis()}, t: t, m: cachetest.NewModel(batcherSlots)}
		w.m.Apply(cachetest.Add(cachetest.Like(0), 1, 1))
		feeder := newFeeder(FeederConfig{Rand: func() uint64 { return 0 }}, w.modelRedis, w.m)
		must(t, feeder.Sync(t.Context())) // The tier guesses the nonce 0 at once.

		w.tier = newTier(TierConfig{
			Timeout: batcherTimeout, LoadTimeout: batcherLoadTimeout,
			ShardOf: func(s graph.Slot) uint32 { return uint32(s) },
		}, w, w)
		defer w.tier.Close()

		w.start(pageRead{ids: []uint64{0, 1, 2}, entries: 3, took: 2 * roundTripTime})
		w.pages.Wait()
		w.trips.Store(0)

		test(w)
		w.pages.Wait()
	})
}

func (e *batcherEnv) do(ctx context.Context, calls []call) []reply {
	e.trips.Add(1)
	c := slowConn{e.modelRedis, roundTripTime}
	if e.hangsNext.Swap(false) {
		c.latency = time.Hour
	}
	return c.do(ctx, calls)
}

// Load waits for a position that the shard has not reached, as real storage does.
func (e *batcherEnv) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	if reqs[0].Key.Vertex.ID == panickingVertex {
		panic("a bug in storage")
	}
	if slices.ContainsFunc(reqs, func(r cache.Request) bool { return r.Key.Slot == hungSlot || r.Min > 1 }) {
		<-ctx.Done()
		return ctx.Err()
	}
	return e.m.Load(ctx, reqs, got)
}

// A pageRead is a read of the counts of some vertices, and its expected outcome.
type pageRead struct {
	ids     []uint64
	min     graph.Position
	timeout time.Duration

	entries int
	took    time.Duration
	err     error
}

// start returns when the read has joined a lookup.
func (e *batcherEnv) start(p pageRead) {
	e.pages.Go(func() {
		ctx, cancel := context.WithTimeout(e.t.Context(), cmp.Or(p.timeout, time.Hour))
		defer cancel()

		var reqs []cache.Request
		for _, id := range p.ids {
			v := cachetest.Like(id).Vertex
			reqs = append(reqs, cache.Request{Key: cache.CountsKey(e.m.SlotOf(v), v), Min: p.min})
		}

		got, start := make([]cache.Entry, len(reqs)), time.Now()
		err := e.tier.Load(ctx, reqs, got)

		entries := 0
		for i := range got {
			if got[i].IsZero() {
				continue
			}
			entries++
			if err := got[i].Verify(new(e.m.Entry(&reqs[i].Key))); err != nil {
				e.t.Error(err)
			}
		}

		if took := time.Since(start); entries != p.entries || took != p.took || !errors.Is(err, p.err) {
			e.t.Errorf("%+v: got %d entries and error %v after %v", p, entries, err, took)
		}
	})
	synctest.Wait()
}

// startTogether makes the pages share a lookup, which is sent after one round trip.
func (e *batcherEnv) startTogether(pages ...pageRead) {
	e.start(pageRead{ids: []uint64{0}, entries: 1, took: roundTripTime})
	for _, p := range pages {
		e.start(p)
	}
}

func TestSharedLookupKeepsPositionsAndDeadlines(t *testing.T) {
	testBatcher(t, func(w *batcherEnv) {
		w.startTogether(slices.Repeat([]pageRead{
			{ids: []uint64{1, 0}, timeout: roundTripTime, took: roundTripTime / 2},
			{ids: []uint64{0, 1}, min: 2, took: 2 * roundTripTime},
			{ids: []uint64{2, 0, 1, 0}, min: 1, entries: 4, took: 2 * roundTripTime},
		}, 50)...)

		w.pages.Wait()
		if n := w.trips.Load(); n != 2 {
			w.t.Errorf("got %d round trips, want 2", n)
		}
	})
}

func TestFullLookupIsSentAtOnce(t *testing.T) {
	testBatcher(t, func(w *batcherEnv) {
		w.startTogether(
			pageRead{ids: []uint64{1}, entries: 1, took: roundTripTime},
			pageRead{ids: make([]uint64, maxSharedEntries), entries: maxSharedEntries, took: 2 * roundTripTime},
		)
	})
}

func TestHungShardDelaysOnlyItsPages(t *testing.T) {
	testBatcher(t, func(w *batcherEnv) {
		mixed := []uint64{hungSlot}
		for i := range uint64(20) {
			mixed = append(mixed, batcherSlots*i)
		}

		const fetched = 2 * roundTripTime
		timedOut := context.DeadlineExceeded
		w.startTogether(
			pageRead{ids: []uint64{0}, entries: 1, took: fetched},
			pageRead{ids: []uint64{0, 4, 5}, entries: 3, took: fetched + roundTripTime},
			pageRead{ids: mixed, entries: 20, took: fetched + batcherLoadTimeout, err: timedOut},
			// This page keeps half of its remaining time to fall back to storage.
			pageRead{
				ids: mixed, timeout: fetched + time.Second, entries: 20, took: fetched + time.Second/2, err: timedOut,
			},
		)
	})
}

func TestFuturePositionDoesNotDelaySharedLoad(t *testing.T) {
	testBatcher(t, func(w *batcherEnv) {
		w.startTogether(
			pageRead{ids: []uint64{4}, min: 1000, took: 3 * roundTripTime},
			pageRead{ids: []uint64{4, 8}, min: 1, entries: 2, took: 3 * roundTripTime},
		)
	})
}

func TestStuckRoundTripDoesNotHoldUpLaterOnes(t *testing.T) {
	testBatcher(t, func(w *batcherEnv) {
		w.hangsNext.Store(true)
		w.start(pageRead{ids: []uint64{0}, entries: 1, took: batcherTimeout}) // Storage provides the entry.
		w.start(pageRead{ids: []uint64{0}, entries: 1, took: batcherTimeout/10 + roundTripTime})
	})
}

func TestPanicInLoadFailsOnlyItsPages(t *testing.T) {
	testBatcher(t, func(w *batcherEnv) {
		w.start(pageRead{ids: []uint64{panickingVertex}, took: roundTripTime, err: errLoadPanicked})
		w.pages.Wait()
		w.start(pageRead{ids: []uint64{0}, entries: 1, took: roundTripTime})
	})
}

func TestCloseCancelsLoads(t *testing.T) {
	testBatcher(t, func(w *batcherEnv) {
		w.start(pageRead{ids: []uint64{hungSlot}, took: batcherTimeout, err: context.Canceled})
		time.Sleep(batcherTimeout)

		w.tier.Close()
		w.start(pageRead{ids: []uint64{0}})
	})
}
