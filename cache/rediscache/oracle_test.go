package rediscache

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/cache/rediscache/rediscachetest"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// oracle runs two gateways and a feeder against a real Redis, with clients that verify every
// result.
type oracle struct {
	t       *testing.T
	m       *cachetest.Model
	readers []*cachetest.Reader
	tiers   []*Tier
	memory  *cache.MemoryTier // of the second gateway; that of the first is disabled
	audits  []*cache.Auditor
	reads   atomic.Int64
	fewKeys bool // restrict clients to twenty lists
}

const oracleBound = time.Second

// dialer creates a client. The given functions modify its options.
type dialer func(change ...func(*redis.UniversalOptions)) redis.UniversalClient

func startOracle(t *testing.T, ctx context.Context, running *sync.WaitGroup, dial dialer) *oracle {
	o := &oracle{t: t, m: cachetest.NewModel(16)}
	o.m.RecordHistory = true
	for _, memoryBytes := range []int{0, 8 << 20} {
		tier := NewTier(TierConfig{Timeout: 100 * time.Millisecond}, dial(),
			cache.NewSingleFlight(slowLoads{o.m}))
		t.Cleanup(tier.Close)
		follower := cache.NewLogFollower(o.m, oracleBound, memoryBytes)
		hot := cache.NewMemoryTier(tier, cache.NewTopK(64), storetest.NewCache(memoryBytes))
		o.memory = hot
		audit := cache.NewAuditor(hot, o.m, follower)
		running.Go(func() { follower.Run(ctx, func(err error) { t.Error(err) }) })
		running.Go(func() {
			audit.Run(ctx, func(k cache.Key, err error) { t.Errorf("audit mismatch for %v: %v", k, err) })
		})
		o.tiers = append(o.tiers, tier)
		o.audits = append(o.audits, audit)
		o.readers = append(o.readers, cachetest.NewReader(o.m, audit, follower))
	}
	f := NewFeeder(FeederConfig{Tick: 20 * time.Millisecond}, dial(withFeederOptions), o.m)
	running.Go(func() { f.Run(ctx, func(error) {}) })
	return o
}

// slowLoads delays half of the loads so that storing a loaded entry races with the feeder's updates.
type slowLoads struct{ cache.Source }

func (s slowLoads) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	err := s.Source.Load(ctx, reqs, got)
	if rand.IntN(2) == 0 {
		time.Sleep(time.Duration(rand.IntN(80)) * time.Millisecond)
	}
	return err
}

// client issues random writes and verified reads through both gateways until ctx is done.
func (o *oracle) client(ctx context.Context, seed uint64) {
	r := rand.New(rand.NewPCG(seed, 5))
	var tok graph.Token
	for ctx.Err() == nil {
		l, neighbor := cachetest.Like(r.Uint64N(200)), r.Uint64N(40_000)+1
		if o.fewKeys {
			l, neighbor = cachetest.Like(r.Uint64N(20)), r.Uint64N(20)
		} else if r.IntN(3) > 0 {
			l, neighbor = cachetest.Like(r.Uint64N(4)), r.Uint64N(8)
		}
		if r.IntN(10) == 0 {
			applied := o.m.Apply(cachetest.WithRandomAttributes(r, []graph.Change{
				cachetest.Add(l, neighbor, r.Int64N(50)), cachetest.Remove(l, neighbor),
				cachetest.Update(l, neighbor, r.Int64N(50)), set(l.Vertex, 1, cache.Field(r.IntN(100))),
			}[r.IntN(4)]))
			if len(applied) > 0 {
				tok.Observe(applied[0].Slot, applied[0].Position)
			}
		}
		q := cachetest.Query{
			Kind: cachetest.QueryKind(1 + r.IntN(7)), List: l, Slot: o.m.SlotOf(l.Vertex), Neighbor: neighbor,
			Metric: 1, Page: cache.PageQuery{Limit: 1 + r.IntN(9)}.AllTime(),
		}
		if q.Kind == cachetest.CountEdges || q.Kind == cachetest.Newest {
			q.Label = []string{"", "a", "t"}[r.IntN(3)]
		}
		k := cachetest.Invocation{Query: q, Bound: oracleBound, At: time.Now()}
		if r.IntN(2) == 0 {
			k.Token = tok
			k.Token.Seen = slices.Clone(tok.Seen)
		}
		results := make([]cachetest.Result, 1)
		got, err := o.readers[r.IntN(2)].Read(ctx, cachetest.Options{Token: k.Token}, []cachetest.Query{q}, results)
		if err != nil {
			if ctx.Err() == nil {
				o.t.Error(err)
			}
			return
		}
		o.reads.Add(1)
		if err := o.m.Check(&k, &results[0], &got); err != nil {
			o.t.Error(err)
			return
		}
		for _, p := range got.Seen {
			tok.Observe(p.Slot, p.Position)
		}
	}
}

// injectFaults flushes, pauses, restarts and evicts keys from Redis. It injects each kind of fault
// at least once and continues until done returns true.
func injectFaults(ctx context.Context, t *testing.T, s *redistest.Server, c redis.UniversalClient, done func() bool) {
	r := rand.New(rand.NewPCG(3, 3))
	for i := 0; i < 7 || !done(); i++ {
		time.Sleep(time.Duration(20+r.IntN(150)) * time.Millisecond)
		switch i % 7 {
		case 0:
			c.FlushAll(ctx)
		case 1:
			c.ScriptFlush(ctx)
		case 2:
			s.Pause(t)
			time.Sleep(200 * time.Millisecond)
			s.Resume(t)
		case 3:
			c.ConfigSet(ctx, "maxmemory-policy", "allkeys-random")
			c.ConfigSet(ctx, "maxmemory", "1500kb")
			time.Sleep(200 * time.Millisecond)
			c.ConfigSet(ctx, "maxmemory", "0")
		case 6:
			s.Kill()
			s.Start(t)
		default:
			for range 20 {
				c.Del(ctx, c.RandomKey(ctx).Val())
			}
		}
	}
}

// Under Redis faults, every result must be a real state that satisfies its token and the staleness
// bound. Afterward the cache must match storage.
func TestOracleOnRedisUnderFaults(t *testing.T) {
	duration := testscale.RaiseForLong(3*time.Second, 2*time.Minute)
	ctx, stop := context.WithCancel(context.Background())
	var running, clients sync.WaitGroup
	defer running.Wait()
	defer stop()
	s := redistest.Start(t)
	dial := dialerOf(t, s)
	o := startOracle(t, ctx, &running, dial)
	admin := dial()
	working, end := context.WithCancel(ctx)
	defer clients.Wait()
	defer end()
	for i := range uint64(4) {
		clients.Go(func() { o.client(working, i) })
	}
	start := time.Now()
	injectFaults(ctx, t, s, admin, func() bool {
		noticed := o.tiers[0].Stats().Unavailable.Load() > 0
		if noticed {
			return time.Since(start) > duration
		}
		return time.Since(start) > duration+time.Minute
	})
	o.waitUntilCached(ctx, admin)
	end()
	clients.Wait()
	if t.Failed() {
		return
	}
	o.verifyWhenIdle(ctx, admin)
	hits, fills, failed, equal := o.totals()
	if hits == 0 || fills == 0 || failed == 0 || equal == 0 {
		t.Error("the run did not exercise all expected paths; see the logged totals")
	}
}

// waitUntilCached waits until the running clients have produced hits, audits, and enough counts entries and
// cached lists for verifyWhenIdle to compare.
func (o *oracle) waitUntilCached(ctx context.Context, admin redis.UniversalClient) {
	o.t.Helper()
	before := o.tiers[0].Stats().Hits.Load()
	poll.UntilSuccess(o.t, "the cache is in use", func() error {
		hits, matches := o.tiers[0].Stats().Hits.Load()-before, o.audits[0].Stats().Matches.Load()
		// With few keys, slots change so often that nearly all audits are skipped.
		awaitsAudit := matches == 0 && !o.fewKeys
		if hits < 20 || awaitsAudit {
			return fmt.Errorf("%d hits, %d matching audits", hits, matches)
		}
		if o.memory.Stats().Hits.Load() == 0 {
			return errors.New("the memory tier had no hits")
		}
		kinds := map[cache.Kind]int{}
		err := rediscachetest.Walk(ctx, admin.(*redis.Client), func(k cache.Key, _ cache.Entry) { kinds[k.Kind]++ })
		if err == nil && min(kinds[cache.KindCounts], kinds[cache.KindNewestEdges]) < 5 {
			err = fmt.Errorf("entries by kind: %v", kinds)
		}
		return err
	})
}

// verifyWhenIdle waits for the feeder to catch up and compares every cached entry with storage.
func (o *oracle) verifyWhenIdle(ctx context.Context, admin redis.UniversalClient) {
	o.t.Helper()
	poll.UntilSuccess(o.t, "the feeder catches up", func() error {
		for slot := range graph.Slot(16) {
			v, err := admin.Get(ctx, layout.HeaderKey(0, slot)).Bytes()
			if err != nil {
				return err
			}
			if p, err := layout.DecodeHeader(v); err != nil || p.Applied < o.m.Last(slot) {
				return errLost
			}
		}
		return nil
	})
	kinds := map[cache.Kind]int{}
	must(o.t, rediscachetest.Walk(ctx, admin.(*redis.Client), func(k cache.Key, e cache.Entry) {
		stored := o.m.Entry(&k)
		if stored.IsZero() { // Storage returns no entry for a bitmap bitmap with too few edges.
			return
		}
		kinds[k.Kind]++
		if err := e.Verify(&stored); err != nil {
			o.t.Errorf("%v at %+v: %v", k, e.At, err)
		}
	}))
	if kinds[cache.KindCounts] == 0 || kinds[cache.KindNewestEdges] == 0 { // A run may cache no bitmaps.
		o.t.Errorf("compared entries by kind = %v, want both counts entries and cached lists", kinds)
	}
}

// totals logs and returns the combined counters of both gateways.
func (o *oracle) totals() (hits, fills, failed, equal uint64) {
	for _, tier := range o.tiers {
		s := tier.Stats()
		hits, fills, failed = hits+s.Hits.Load(), fills+s.Fills.Load(), failed+s.Unavailable.Load()
	}
	var skipped uint64
	for _, a := range o.audits {
		equal, skipped = equal+a.Stats().Matches.Load(), skipped+a.Stats().Skipped.Load()
	}
	o.t.Logf("%d reads, %d Redis hits, %d fills, %d failed lookups, %d audits matched, %d audits skipped",
		o.reads.Load(), hits, fills, failed, equal, skipped)
	return hits, fills, failed, equal
}
