package e2e

import (
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// cacheOracle runs two gateways, a storage node and a faulty Redis, and checks every response
// against the write history.
type cacheOracle struct {
	t         *testing.T
	env       *redisFaultEnv
	gateways  []*daemon
	schema    *graph.Schema
	subgraphs []*subgraph
	reads     atomic.Int64
	stop      chan struct{}
	clients   sync.WaitGroup
}

// newCacheOracle starts the nodes with the Redis servers at addrs and loads the initial data.
func newCacheOracle(t *testing.T, w *redisFaultEnv, addrs string) *cacheOracle {
	t.Helper()
	w.nodes = startClusterWithReplication(t, 1, 1, "--redis", addrs)
	o := &cacheOracle{t: t, env: w, schema: graph.DefaultSchema(), stop: make(chan struct{})}

	// Only the first gateway has a memory tier.
	for _, percent := range []int{-1, 0} {
		gateway := w.nodes.addNode(
			"--join", w.nodes.nodes[0].peer, "--roles", "gateway", "--config", cacheMemoryConfig(t, percent))
		o.gateways = append(o.gateways, gateway.daemon())
	}

	for i := range uint64(2) {
		g := &subgraph{oracle: o, base: 10_000 * (i + 1), users: 4, notes: 26, history: newStateHistory()}
		g.fill(1, 24) // enough edges for the list to be cached as a bitmap
		o.subgraphs = append(o.subgraphs, g)
	}
	wide := &subgraph{oracle: o, base: 50_000, users: 1100, notes: 1, wide: true, history: newStateHistory()}
	wide.fill(990, 1) // close to the capacity of a cached list
	o.subgraphs = append(o.subgraphs, wide)
	return o
}

// fill adds a like from each of the given number of users to each of the given number of notes.
func (s *subgraph) fill(users, notes uint64) {
	s.oracle.t.Helper()
	written, req := map[objectKey]objectState{}, &pb.MutateEdgesRequest{Allow1970: true}
	for i := range users * notes {
		user, note, at := s.base+1+i/notes, s.base+1+i%notes, int64(i+1)
		req.Mutations = append(req.Mutations, &pb.Mutation{
			Op: pb.MutationOp_ADD, Type: "like", SrcId: pb.FormatID(user), DstId: pb.FormatID(note), Time: at,
		})
		written[likesOf(user)] = written[likesOf(user)].withEdge(note, at)
		written[likersOf(note)] = written[likersOf(note)].withEdge(user, at)
	}
	s.history.startWrite(written)
	if _, err := s.oracle.gateways[0].graph.MutateEdges(testCtx(s.oracle.t), req); err != nil {
		s.oracle.t.Fatal(err)
	}
	s.history.finishWrite(written, "")
}

func (o *cacheOracle) randomGateway(r *rand.Rand) *daemon { return o.gateways[r.Intn(len(o.gateways))] }

func (o *cacheOracle) running() bool {
	select {
	case <-o.stop:
		return false
	default:
		return !o.t.Failed()
	}
}

// run injects faults while the clients run, and then verifies the cache contents.
func (o *cacheOracle) run(duration time.Duration, faults ...[]redisNemesis) {
	o.t.Helper()
	rng := rand.New(rand.NewSource(seedOf(o.t, time.Now().UnixNano())))
	for _, g := range o.subgraphs {
		writer := g.newWriter(rand.New(rand.NewSource(rng.Int63())))
		o.clients.Go(writer.run)
		for range 2 {
			reader := g.newReader(rand.New(rand.NewSource(rng.Int63())))
			o.clients.Go(reader.run)
		}
	}
	o.waitForHits("at the beginning", 100)
	o.injectFaults(rng, duration, faults)
	o.waitForHits("after all faults", 500)
	// These events are sampled or depend on the read rate, so a slow machine needs more time for them.
	for _, stat := range [][3]string{
		{"memory", "hits_total"}, {"redis", "misses_total", "stale"}, {"audit", "audit_matches_total"},
	} {
		isPositive := func(d *daemon) bool { return d.cacheMetric(stat[0], stat[1], stat[2]) > 0 }
		poll.Until(o.t, fmt.Sprint(stat, " is positive"), func() bool {
			return !o.running() || slices.ContainsFunc(o.gateways, isPositive)
		})
	}
	o.waitForRefill()
	close(o.stop)
	o.clients.Wait()
	if o.t.Failed() {
		o.t.FailNow()
	}
	o.verifyQuiescent()
	o.checkCoverage()
}

// injectFaults injects one fault after another. It goes through the groups in order before it
// repeats any fault.
func (o *cacheOracle) injectFaults(rng *rand.Rand, duration time.Duration, groups [][]redisNemesis) {
	o.t.Helper()
	var all []redisNemesis
	for _, g := range groups {
		for _, i := range rng.Perm(len(g)) {
			all = append(all, g[i])
		}
	}
	injected := map[string]int{}
	// On a slow machine the time can run out before any fault has made a Redis request fail.
	sawFailure := func() bool {
		return slices.ContainsFunc(o.gateways, func(d *daemon) bool {
			return d.cacheMetric("redis", "misses_total", "unavailable") > 0
		})
	}
	deadline := time.Now().Add(duration)
	for n := 0; o.running(); n++ {
		if time.Now().After(deadline) && (n >= len(all) || sawFailure()) {
			break
		}
		one := all[n%len(all)]
		if n >= len(all) {
			one = all[rng.Intn(len(all))]
		}
		injected[one.name]++
		one.inject(o.env, rng)
		if rng.Intn(3) > 0 {
			o.waitForHits("after "+one.name, 50)
		} else {
			sleepBetween(rng, 1, 300)
		}
	}
	var output []string
	for _, one := range all {
		output = append(output, fmt.Sprintf("%s %d", one.name, injected[one.name]))
	}
	o.t.Logf("faults: %s", strings.Join(output, ", "))
}

// waitForHits waits until each gateway has had the given number of additional Redis hits.
func (o *cacheOracle) waitForHits(when string, hits float64) {
	o.t.Helper()
	for _, d := range o.gateways {
		from := d.cacheMetric("redis", "hits_total", "")
		for deadline := time.Now().Add(2 * time.Minute); o.running() &&
			d.cacheMetric("redis", "hits_total", "") < from+hits; time.Sleep(20 * time.Millisecond) {
			if time.Now().After(deadline) {
				o.t.Logf("gateway metrics: %s", d.get("/metrics"))
				o.env.nodes.dumpGoroutines()
				o.t.Fatalf("timed out waiting for Redis hits %s", when)
			}
		}
	}
}

// cacheMetric returns the value of liana_cache_<name>, or 0 if it is absent.
func (d *daemon) cacheMetric(tier, name, reason string) (v float64) {
	d.t.Helper()
	line := fmt.Sprintf("\nliana_cache_%s{tier=%q} ", name, tier)
	if reason != "" {
		line = fmt.Sprintf("\nliana_cache_%s{reason=%q,tier=%q} ", name, reason, tier)
	}
	if _, text, ok := strings.Cut(d.get("/metrics"), line); ok {
		if _, err := fmt.Sscan(text, &v); err != nil {
			d.t.Fatal(err)
		}
	}
	return v
}

// checkCoverage fails the test if a cache path was never exercised or a cache audit found a wrong entry.
func (o *cacheOracle) checkCoverage() {
	o.t.Helper()
	var output []string
	for _, f := range [][3]string{
		{"reader", "hits_total"}, {"reader", "storage_reads_total"}, {"memory", "hits_total"}, {"redis", "hits_total"},
		{"redis", "fills_total"}, {"redis", "fills_rejected_total"},
		{"redis", "misses_total", "stale"}, {"redis", "misses_total", "unavailable"}, {"audit", "audit_matches_total"},
		{"audit", "audit_mismatches_total"},
	} {
		sum := 0.0
		for _, d := range o.gateways {
			sum += d.cacheMetric(f[0], f[1], f[2])
		}
		output = append(output, fmt.Sprintf("%s %s %s %.0f", f[0], f[1], f[2], sum))
		if (sum == 0) == (f[1] != "audit_mismatches_total") && f[1] != "fills_rejected_total" {
			o.t.Errorf("%v: %v", f, sum)
		}
	}
	if hits := o.gateways[1].cacheMetric("memory", "hits_total", ""); hits > 0 {
		o.t.Errorf("the disabled memory tier had %v hits", hits)
	}
	o.t.Logf("%d responses checked; %s", o.reads.Load(), strings.Join(output, ", "))
}

func faultDuration() time.Duration {
	if testscale.Long() {
		return 4 * time.Minute
	}
	return 15 * time.Second
}

// Under any Redis or network fault, every read must succeed and return a state that existed and
// that satisfies its token and the staleness bound. Afterward the cache must equal storage.
func TestCacheConsistencyUnderRedisFaults(t *testing.T) {
	s := redistest.Start(t)
	o := newCacheOracle(t, &redisFaultEnv{servers: []*redistest.Server{s}}, s.Addr)
	o.run(faultDuration(), redisNemeses())
}

// This test is like TestCacheConsistencyUnderRedisFaults, but adds Redis Cluster failovers and resharding.
func TestCacheConsistencyUnderRedisClusterFaults(t *testing.T) {
	rc := startReplicatedRedisCluster(t)
	o := newCacheOracle(t, &redisFaultEnv{servers: rc.servers, cluster: rc}, rc.addrs())
	o.run(faultDuration(), clusterNemeses(), redisNemeses())
}
