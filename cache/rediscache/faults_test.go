package rediscache

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/proto/clocktest"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// envBound is the cache's staleness bound. It outlasts any test, even on a slow machine.
const envBound = time.Hour

// redisEnv connects a tier and a feeder to a real Redis and a storage model.
type redisEnv struct {
	t        *testing.T
	m        *cachetest.Model
	tier     *Tier
	feeder   *Feeder
	follower *cache.LogFollower
	reader   *cachetest.Reader
}

func newRedisEnv(t *testing.T, cfg TierConfig, reads, feeds redis.UniversalClient) *redisEnv {
	m := cachetest.NewModel(16)
	m.RecordHistory = true
	w := &redisEnv{
		t: t, m: m, tier: NewTier(cfg, reads, m), feeder: NewFeeder(FeederConfig{Timeout: 10 * time.Second}, feeds, m),
		follower: cache.NewLogFollower(m, envBound, 0),
	}
	t.Cleanup(w.tier.Close)
	w.reader = cachetest.NewReader(m, cache.NewSingleFlight(w.tier), w.follower)
	for s := range uint64(16) {
		w.checkRead(count(s))
	}
	must(t, w.follower.PollOnce(t.Context()))
	return w
}

func count(id uint64) cachetest.Query {
	return cachetest.Query{Kind: cachetest.CountEdges, List: cachetest.Like(id), Page: cache.PageQuery{}.AllTime()}
}

// checkRead runs a query, verifies the result against the history and returns the latency.
func (r *redisEnv) checkRead(q cachetest.Query) time.Duration {
	r.t.Helper()
	q.Slot = r.m.SlotOf(q.List.Vertex)
	inv := cachetest.Invocation{Query: q, At: time.Now(), Bound: envBound}
	results := make([]cachetest.Result, 1)
	tok, err := r.reader.Read(context.Background(), cachetest.Options{}, []cachetest.Query{q}, results)
	must(r.t, err)
	if err := r.m.Check(&inv, &results[0], &tok); err != nil {
		r.t.Error(err)
	}
	return time.Since(inv.At)
}

func withFeederOptions(o *redis.UniversalOptions) { *o = FeederOptions(*o) }

// Only a few reads wait for a hanging Redis, and it is used again once it recovers.
func TestUnresponsiveRedis(t *testing.T) {
	s := redistest.Start(t)
	const timeout = 150 * time.Millisecond
	w := newRedisEnv(t, TierConfig{Timeout: timeout}, clientOf(t, s), clientOf(t, s, withFeederOptions))
	must(t, w.feeder.Sync(t.Context()))
	poll.UntilSuccess(t, "a read hits Redis", func() error {
		w.checkRead(count(1))
		if w.tier.Stats().Hits.Load() == 0 {
			return errors.New("no hit")
		}
		return nil
	})
	s.Pause(t)
	waited := 0
	for i := range uint64(200) {
		if w.checkRead(count(i%4)) >= timeout {
			waited++
		}
	}
	if waited > 15 { // Only reads that open or probe the circuit breaker should wait.
		t.Errorf("%d of 200 reads waited for the timeout, want at most 15", waited)
	}
	if w.tier.OpenBreakers() != 1 {
		t.Error("circuit breaker is not open")
	}
	w.m.Apply(cachetest.Add(cachetest.Like(1), 5, 5))
	s.Resume(t)
	poll.UntilSuccess(t, "Redis is used again", func() error {
		before := w.tier.Stats().Hits.Load()
		_ = w.feeder.Sync(t.Context())
		w.checkRead(count(1))
		if w.tier.Stats().Hits.Load() == before {
			return fmt.Errorf("no hit")
		}
		return nil
	})
}

// A full Redis with the noeviction policy rejects writes. That must not open the circuit breaker.
func TestFullRedisStillServesReads(t *testing.T) {
	s := redistest.Start(t)
	w := newRedisEnv(t, testTierConfig(), clientOf(t, s), clientOf(t, s, withFeederOptions))
	must(t, w.feeder.Sync(t.Context()))
	w.checkRead(count(1))
	must(t, clientOf(t, s).ConfigSet(t.Context(), "maxmemory", "1").Err())
	for range breakerFailures {
		r := w.tier.do(t.Context(), []call{{scriptInit, []string{"l3{000}x"}, []string{"1"}}})
		if !isReadOnly(r[0].err) {
			t.Fatalf("write to a full Redis returned %v, want an OOM error", r[0].err)
		}
	}
	before := w.tier.Stats().Hits.Load()
	w.checkRead(count(1))
	if w.tier.Stats().Hits.Load() == before || w.tier.OpenBreakers() > 0 {
		t.Errorf("no hit; %d breakers are open", w.tier.OpenBreakers())
	}
}

// The server's authentication error must reach the operator.
func TestAuthErrorIsReported(t *testing.T) {
	standalone, clustered := redistest.Start(t), startCluster(t)
	for name, o := range map[string]redis.UniversalOptions{
		"one server": {Addrs: []string{standalone.Addr}}, "a cluster": clustered.options(),
	} {
		t.Run(name, func(t *testing.T) {
			for _, addr := range o.Addrs {
				must(t, newClient(t, redis.UniversalOptions{Addrs: []string{addr}}).ConfigSet(t.Context(),
					"requirepass", "secret").Err())
			}
			o.Password = "wrong"
			client, key := newClient(t, o), layout.HeaderKey(0, 0)
			for _, r := range newRedisConn(client).do(t.Context(),
				[]call{{keys: []string{key}}, {scriptInit, []string{key}, []string{"p"}}}) {
				if r.err == nil || !strings.Contains(r.err.Error(), "WRONGPASS") {
					t.Errorf("got error %v, want WRONGPASS", r.err)
				}
			}
			m, cfg, reported := cachetest.NewModel(4), testTierConfig(), []error(nil)
			cfg.OnBreakerOpen = func(err error) { reported = append(reported, err) }
			tier := NewTier(cfg, client, m)
			for range 2 * breakerFailures {
				must(t, tier.Load(t.Context(), []cache.Request{
					{Key: cache.CountsKey(0, cachetest.Like(0).Vertex), Min: m.Last(0)},
				}, make([]cache.Entry, 1)))
			}
			if len(reported) == 0 || !strings.Contains(reported[0].Error(), "WRONGPASS") {
				t.Errorf("OnBreakerOpen got %v, want WRONGPASS", reported)
			}
		})
	}
}

// The feeder initializes the slots again after Redis restarts without data.
func TestRedisRestartsEmpty(t *testing.T) {
	s := redistest.Start(t)
	w := newRedisEnv(t, testTierConfig(), clientOf(t, s), clientOf(t, s, withFeederOptions))
	must(t, w.feeder.Sync(t.Context()))
	id := uint64(1)
	for round := range uint64(3) {
		w.m.Apply(cachetest.Add(cachetest.Like(1), round+1, 5))
		must(t, w.feeder.Sync(t.Context()))
		// The connection pool may take a second to redial.
		poll.UntilSuccess(t, "a read hits Redis", func() error {
			before := w.tier.Stats().Hits.Load()
			id += 16 // Use a new vertex in the same slot to avoid per-key load limits.
			must(t, w.feeder.Sync(t.Context()))
			for range 3 {
				w.checkRead(count(id))
			}
			if w.tier.Stats().Hits.Load() == before {
				return fmt.Errorf("no hit")
			}
			return nil
		})
		s.Kill()
		w.checkRead(count(1))
		w.m.Apply(cachetest.Add(cachetest.Like(2), round+1, 5))
		if err := w.feeder.Sync(t.Context()); err == nil {
			t.Error("Sync succeeded while Redis was down")
		}
		s.Start(t)
		poll.UntilSuccess(t, "the feeder recovers", func() error { return w.feeder.Sync(t.Context()) })
		must(t, w.feeder.Sync(t.Context()))
		w.tier.breakers = newReaderBreakers()
	}
}

// Concurrent misses cause at most one load per gateway.
func TestOneLoadPerGateway(t *testing.T) {
	s := redistest.Start(t)
	cfg := testTierConfig()
	w := newRedisEnv(t, cfg, clientOf(t, s), clientOf(t, s, withFeederOptions))
	must(t, w.feeder.Sync(t.Context()))
	loads, _ := w.m.Calls()
	var all sync.WaitGroup
	for range 4 {
		reader := cachetest.NewReader(w.m, cache.NewSingleFlight(NewTier(cfg, clientOf(t, s), w.m)), w.follower)
		for range 16 {
			all.Go(func() {
				q := count(3)
				q.Slot = w.m.SlotOf(q.List.Vertex)
				if _, err := reader.Read(context.Background(), cachetest.Options{}, []cachetest.Query{q},
					make([]cachetest.Result, 1)); err != nil {
					t.Error(err)
				}
			})
		}
	}
	all.Wait()
	if now, _ := w.m.Calls(); now == loads || now > loads+4 {
		t.Errorf("got %d loads from four gateways, want 1 to 4", now-loads)
	}
}

// A dial that outlasts the read timeout, as with TLS to a distant server, completes in the
// background and serves the next read. This must work at startup and for circuit breaker probes.
func TestSlowDialCompletesInBackground(t *testing.T) {
	s := redistest.Start(t)
	cfg := TierConfig{Timeout: 100 * time.Millisecond}
	far := func(o *redis.UniversalOptions) {
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			time.Sleep(3 * cfg.Timeout)
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
	}
	w := newRedisEnv(t, cfg, clientOf(t, s, far), clientOf(t, s, withFeederOptions))
	// InvalidateSlot has a longer timeout than reads.
	must(t, NewTier(cfg, clientOf(t, s, far), w.m).InvalidateSlot(t.Context(), 1))
	for range 2 {
		poll.UntilSuccess(t, "a read hits Redis", func() error {
			if err := w.feeder.Sync(t.Context()); err != nil { // Sync creates the slot headers in Redis.
				return err
			}
			before := w.tier.Stats().Hits.Load()
			w.checkRead(count(1))
			if w.tier.Stats().Hits.Load() == before {
				return errors.New("no hit")
			}
			return nil
		})
		s.Kill()
		poll.UntilSuccess(t, "the breaker opens", func() error {
			w.checkRead(count(1))
			if w.tier.OpenBreakers() == 0 {
				return errors.New("no breaker is open")
			}
			return nil
		})
		s.Start(t)
	}
}

func TestCanceledProbeDoesNotBlockRecovery(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		m, c := cachetest.NewModel(4), &hangingConn{modelRedis: newModelRedis()}
		tier, f := newTier(TierConfig{}, c, m), newFeeder(FeederConfig{}, c.modelRedis, m)
		must(t, f.Sync(t.Context()))
		load := func(ctx context.Context) {
			_ = tier.Load(ctx, []cache.Request{{Key: cache.CountsKey(0, cachetest.Like(0).Vertex), Min: m.Last(0)}},
				make([]cache.Entry, 1))
		}
		c.hangs = true
		for range breakerFailures {
			load(t.Context())
		}
		time.Sleep(2 * readerCooldown)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, cancel)
		load(ctx)
		c.hangs = false
		for range 3 {
			time.Sleep(2 * readerCooldown)
			load(t.Context())
		}
		if tier.Stats().Hits.Load() == 0 || tier.OpenBreakers() > 0 {
			t.Errorf("recovered server is not used; %d breakers are open", tier.OpenBreakers())
		}
	})
}

// Reads must not block on fetching the topology of a Redis Cluster that has never responded.
func TestClusterUnresponsiveAtStartup(t *testing.T) {
	o := redis.UniversalOptions{IsClusterMode: true, DialTimeout: 10 * time.Second, ReadTimeout: 10 * time.Second}
	for range 3 {
		l, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections but never responds
		must(t, err)
		defer l.Close()
		o.Addrs = append(o.Addrs, l.Addr().String())
	}
	m := cachetest.NewModel(4)
	tier := NewTier(TierConfig{}, newClient(t, o), m)
	start := time.Now()
	for range 5 {
		must(t, tier.Load(t.Context(), []cache.Request{
			{Key: cache.CountsKey(0, cachetest.Like(0).Vertex), Min: m.Last(0)},
		}, make([]cache.Entry, 1)))
	}
	if waited := time.Since(start); waited > 10*time.Second {
		t.Errorf("five reads waited %v", waited)
	}
}

// slowConn adds latency to a modelRedis.
type slowConn struct {
	*modelRedis
	latency time.Duration
}

func (c *slowConn) do(ctx context.Context, calls []call) []reply {
	select {
	case <-time.After(c.latency):
		return c.modelRedis.do(ctx, calls)
	case <-ctx.Done():
	}
	out := make([]reply, len(calls))
	for i := range out {
		out[i].err = ctx.Err()
	}
	return out
}

// A pipeline that times out counts as one failure, or as none if the caller's deadline was very
// short.
func TestOneTimeoutDoesNotOpenBreaker(t *testing.T) {
	for desc, c := range map[string]struct{ latency, left time.Duration }{
		"slow reply":     {50 * time.Millisecond, time.Second},
		"short deadline": {2 * time.Millisecond, 3 * time.Millisecond},
	} {
		t.Run(desc, func(t *testing.T) {
			clocktest.Run(t, func(t *testing.T) {
				m, r := cachetest.NewModel(4), newModelRedis()
				must(t, newFeeder(FeederConfig{}, r, m).Sync(t.Context()))
				tier := newTier(TierConfig{}, &slowConn{r, c.latency}, m)
				defer tier.Close()
				reqs := make([]cache.Request, 4)
				for i := range reqs {
					reqs[i] = cache.Request{
						Key: cache.CountsKey(graph.Slot(i), cachetest.Like(uint64(i)).Vertex),
						Min: m.Last(graph.Slot(i)),
					}
				}
				ctx, cancel := context.WithTimeout(t.Context(), c.left)
				defer cancel()
				must(t, tier.Load(ctx, reqs, make([]cache.Entry, len(reqs))))
				time.Sleep(c.latency) // The round trip outlasts a caller with a short deadline.
				if tier.OpenBreakers() > 0 {
					t.Error("circuit breaker is open, want closed")
				}
			})
		})
	}
}
