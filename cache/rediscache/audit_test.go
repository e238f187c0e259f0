package rediscache

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// The protocol cannot detect a manual SET in Redis. The auditor reports it, and invalidating the
// slot repairs it.
func TestAuditorDetectsManualEdit(t *testing.T) {
	s := redistest.Start(t)
	w := newRedisEnv(t, testTierConfig(), clientOf(t, s), clientOf(t, s, withFeederOptions))
	l := cachetest.Like(1)
	w.m.Apply(cachetest.Add(l, 1, 1), cachetest.Add(l, 2, 2))
	must(t, w.feeder.Sync(t.Context()))
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	audit := cache.NewAuditor(w.tier, w.m, w.follower)
	found := make(chan cache.Key, 1000)
	running.Go(func() { audit.Run(ctx, func(k cache.Key, err error) { found <- k }) })
	reader := cachetest.NewReader(w.m, audit, w.follower)
	must(t, w.follower.PollOnce(t.Context()))
	q := count(1)
	q.Slot = 1
	read := func() uint64 {
		results := make([]cachetest.Result, 1)
		_, err := reader.Read(t.Context(), cachetest.Options{}, []cachetest.Query{q}, results)
		must(t, err)
		return results[0].Count
	}
	await := func(desc string, done func() bool) {
		poll.UntilSuccess(t, desc, func() error {
			read()
			if !done() {
				return fmt.Errorf("got %d matches, %d mismatches, %d skipped",
					audit.Stats().Matches.Load(), audit.Stats().Mismatches.Load(), audit.Stats().Skipped.Load())
			}
			return nil
		})
	}
	await("the counts entry is audited", func() bool { return audit.Stats().Matches.Load() > 2 })
	if audit.Stats().Mismatches.Load() > 0 || read() != 2 {
		t.Fatalf("got %d mismatches or a wrong count before the edit", audit.Stats().Mismatches.Load())
	}
	k := cache.CountsKey(1, l.Vertex)
	e := w.m.Entry(&k)
	fields := cache.Counts(e.Data).Fields()
	fields[cache.CountField(l)] = 77
	e.Data = cache.NewCounts(fields, nil)
	key := layout.EntryKey(w.feeder.shards[1].slots[1].header.Nonce, &k)
	must(t, clientOf(t, s).Set(ctx, key, layout.EncodeEntry(&e), time.Hour).Err())
	if read() != 77 {
		t.Fatal("read did not return the edited counts entry")
	}
	await("the mismatch is detected", func() bool { return audit.Stats().Mismatches.Load() > 0 })
	if got := <-found; got != k {
		t.Errorf("mismatch reported for %v, want %v", got, k)
	}
	must(t, w.tier.InvalidateSlot(ctx, 1))
	await("the counts entry is repaired", func() bool { return read() == 2 })
}
