package e2e

import (
	"fmt"
	"math/rand"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// scalingWorkload runs checked reads and writes through a growing set of gateways. It also checks
// the staleness of a counter.
type scalingWorkload struct {
	t        *testing.T
	mu       sync.Mutex
	gateways []*daemon
	stop     chan struct{}
	done     sync.WaitGroup
	reads    atomic.Uint64

	ackTimes  []time.Time // ackTimes[i] is when the counter's value i+1 was acknowledged
	attempted atomic.Int64
}

func (w *scalingWorkload) addGateway(d *daemon) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.gateways = append(w.gateways, d)
}

func (w *scalingWorkload) pickGateways(r *rand.Rand) []*daemon {
	w.mu.Lock()
	defer w.mu.Unlock()
	return []*daemon{w.gateways[r.Intn(len(w.gateways))], w.gateways[r.Intn(len(w.gateways))]}
}

func (w *scalingWorkload) running() bool {
	select {
	case <-w.stop:
		return false
	default:
		return !w.t.Failed()
	}
}

// start runs the workload in the background until stopAndWait.
func (w *scalingWorkload) start(seed int64) {
	w.stop = make(chan struct{})
	for i := range 3 {
		w.done.Go(func() {
			r, s := rand.New(rand.NewSource(seed+int64(i))), &clientSession{t: w.t, base: uint64(i+1) * 1000}
			for w.running() {
				runWorkloadFor(w.t, w.pickGateways(r), r, s, 50*time.Millisecond)
				w.reads.Add(1)
			}
		})
	}
	w.done.Go(func() { w.incrementLoop(rand.New(rand.NewSource(seed + 10))) })
	w.done.Go(func() { w.readLoop(rand.New(rand.NewSource(seed + 11))) })
}

func (w *scalingWorkload) stopAndWait() {
	w.t.Helper()
	close(w.stop)
	w.done.Wait()
	if w.t.Failed() {
		w.t.FailNow()
	}
}

func sharedCounter() *pb.CounterRef { return &pb.CounterRef{Vertex: note(1), Metric: "shares"} }

func (w *scalingWorkload) incrementLoop(r *rand.Rand) {
	for w.running() {
		w.attempted.Add(1)
		if _, err := w.pickGateways(r)[0].counters.IncrBy(testCtx(w.t),
			&pb.IncrByRequest{Increment: &pb.Increment{Counter: sharedCounter(), Delta: 1}}); err != nil {
			w.t.Errorf("increment: %v", err)
			return
		}
		w.mu.Lock()
		w.ackTimes = append(w.ackTimes, time.Now())
		w.mu.Unlock()
		time.Sleep(time.Duration(r.Intn(20)) * time.Millisecond) // Limit the write rate.
	}
}

// readLoop reads the counter without a token. The value must be at most a second old and must not
// exceed the attempted increments.
func (w *scalingWorkload) readLoop(r *rand.Rand) {
	for w.running() {
		sentAt, lowerBound := time.Now(), int64(0)
		w.mu.Lock()
		for i, at := range w.ackTimes {
			if sentAt.Sub(at) > time.Second {
				lowerBound = int64(i + 1)
			}
		}
		w.mu.Unlock()
		resp, err := w.pickGateways(r)[0].counters.Get(testCtx(w.t), &pb.GetCounterRequest{Counter: sharedCounter()})
		if err != nil {
			w.t.Errorf("read: %v", err)
			return
		}
		if got := resp.GetCounters()[0].GetValue(); got < lowerBound || got > w.attempted.Load() {
			w.t.Errorf("got counter %d, want %d to %d", got, lowerBound, w.attempted.Load())
		}
	}
}

// Gateways, Redis servers and storage nodes are added or lost under load. Every request must
// succeed with a correct result.
func TestTiersScaleIndependently(t *testing.T) {
	rc := startRedisCluster(t)
	tc := startClusterWithReplication(t, 1, 1, "--redis", rc.addrs())
	join := func(role string) *daemon { return tc.addNode("--join", tc.nodes[0].peer, "--roles", role).daemon() }
	w := &scalingWorkload{t: t, gateways: []*daemon{join("gateway"), join("gateway")}}
	w.start(time.Now().UnixNano())
	waitForTraffic := func(what string) {
		t.Helper()
		reads, hits := w.reads.Load(), rc.hits()
		poll.Until(t, "Redis hits "+what, func() bool {
			if t.Failed() {
				return true
			}
			return w.reads.Load() > reads+40 && rc.hits() > hits+500
		})
	}
	waitForTraffic("at the beginning")
	w.addGateway(join("gateway"))
	waitForTraffic("with one more gateway")
	rc.grow()
	waitForTraffic("after adding a Redis server")
	rc.servers[1].Kill()
	waitForTraffic("after losing a Redis server")
	join("storage")
	waitForTraffic("after adding a storage node")
	tc.waitForStable()
	w.stopAndWait()
	stats, err := w.gateways[0].cache.GetCacheStats(testCtx(t), &pb.GetCacheStatsRequest{})
	if err != nil || len(stats.GetUnreachableNodes()) > 0 {
		t.Fatalf("%v, %v", stats, err)
	}
	for _, n := range stats.GetNodes() {
		for _, stat := range n.GetStats() {
			if stat.GetTier() == "audit" && stat.GetName() == "audit_mismatches_total" && stat.GetValue() > 0 {
				t.Errorf("node %s: %v cached entries differed from storage", n.GetNode(), stat.GetValue())
			}
		}
	}
}

// Counter keys may contain braces, which Redis Cluster treats as hash tags. Such keys are not
// cached, and the only hash tag in a cache key is the slot.
func TestKeysWithHashTagsAndRedisCluster(t *testing.T) {
	rc := startRedisCluster(t)
	config := testenv.WriteFile(t, "liana.yaml", onlyRedisConfig)
	d := startDaemon(t, t.TempDir(), "--redis", rc.addrs(), "--config", config)
	c := dialRESP(t, d.info["resp"])
	do := func(want string, args ...string) {
		t.Helper()
		if got, err := c.do(args...); err != nil || got.text != want {
			t.Errorf("%q: %v, %v, want %s", args, got, err, want)
		}
	}
	do("OK", "LIANA.STALENESS", "1000") // By default, a read bypasses the cache.
	keys := []string{
		"{", "}", "{}", "}{", "{{", "{a}b", "a{b}c", "{{a}}", "{}a", "note:{7}", "{note}:7", "{note:7}",
		"l3{000}:1", "l3{123}00000000c1.1",
	}
	all := []string{"MGET"}
	for i, key := range keys {
		do("OK", "SET", key, fmt.Sprint(i))
		all = append(all, key)
	}
	do("5", "HINCRBY", "note:7", "views", "5")
	for range 3 { // Repeated reads cache the vertex.
		for i, key := range keys {
			do(fmt.Sprint(i), "GET", key)
			if got := d.counter(key); got != int64(i) {
				t.Errorf("%s is %d over gRPC, want %d", key, got, i)
			}
		}
		got, err := c.do(all...)
		for i := range keys {
			if err != nil || len(got.items) != len(keys) || got.items[i].text != fmt.Sprint(i) {
				t.Fatalf("%q: %v, %v", all, got, err)
			}
		}
		do("5", "HGET", "note:7", "views")
	}
	poll.Until(t, "the vertex is read from Redis", func() bool {
		do("5", "HGET", "note:7", "views")
		return d.cacheMetric("redis", "hits_total", "") > 0
	})
	for i, key := range keys {
		do(fmt.Sprint(i+1), "INCR", key)
		do("1", "DEL", key)
		do("", "GET", key)
	}
	cacheKeyPattern := regexp.MustCompile(`^l3\{[0-9a-f]{3}\}[^{}]+$`)
	for _, s := range rc.servers {
		one := s.NewClient()
		defer one.Close()
		var found []string
		poll.Until(t, "the server holds its third of the 4,096 slot positions", func() bool {
			found = one.Keys(testCtx(t), "*").Val()
			return len(found) >= 1000
		})
		for _, key := range found {
			if !cacheKeyPattern.MatchString(key) {
				t.Errorf("unexpected key in Redis: %q", key)
			}
		}
	}
}
