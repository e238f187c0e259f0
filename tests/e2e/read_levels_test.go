package e2e

import (
	"context"
	"fmt"
	"math/rand"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// staleness is the default staleness bound of MINIMIZE_LATENCY reads.
const staleness = time.Second

// trackedCounter is a single-writer counter that records when each value was acknowledged.
type trackedCounter struct {
	key string

	mu    sync.Mutex
	acked []ackedValue
}

type ackedValue struct {
	at    time.Time
	value int64
	token string
}

// last returns the newest value that was acknowledged by the given time.
func (tr *trackedCounter) last(until time.Time) ackedValue {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	for i := len(tr.acked) - 1; i >= 0; i-- {
		if !tr.acked[i].at.After(until) {
			return tr.acked[i]
		}
	}
	return ackedValue{}
}

func (tr *trackedCounter) incr(ctx context.Context, d *daemon) error {
	r, err := d.counters.IncrBy(ctx, &pb.IncrByRequest{
		Increment: &pb.Increment{Counter: &pb.CounterRef{Key: tr.key}, Delta: 1},
	})
	if err != nil {
		return err
	}
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.acked = append(tr.acked, ackedValue{time.Now(), r.GetValue(), r.GetToken()})
	return nil
}

func (tr *trackedCounter) read(ctx context.Context, d *daemon, c *pb.Consistency) (int64, error) {
	r, err := d.counters.Get(ctx, &pb.GetCounterRequest{Counter: &pb.CounterRef{Key: tr.key}, Consistency: c})
	if err != nil {
		return 0, err
	}
	return r.GetCounters()[0].GetValue(), nil
}

// levels returns the options of each read level and the minimum value that a read at that level
// must return.
func (tr *trackedCounter) levels(start time.Time) map[string]struct {
	c        *pb.Consistency
	minValue int64
} {
	fresh, old := tr.last(start), tr.last(start.Add(-staleness))
	return map[string]struct {
		c        *pb.Consistency
		minValue int64
	}{
		"linearizable": {&pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE}, fresh.value},
		"with a token": {&pb.Consistency{Level: pb.ReadLevel_AT_LEAST_AS_FRESH, Token: fresh.token}, fresh.value},
		"latency":      {&pb.Consistency{Level: pb.ReadLevel_MINIMIZE_LATENCY}, old.value},
	}
}

// Every node upholds the guarantee of each read level while processes are paused or disks stall.
func TestReadLevels(t *testing.T) {
	tc := startThreeNodes(t)
	for _, c := range []struct {
		name string
		run  func(*testing.T, *testCluster)
	}{
		{"paused leader", testReadsOnPausedLeader},
		{"under faults", testReadsUnderFaults},
	} {
		t.Run(c.name, func(t *testing.T) { c.run(t, tc) })
		tc.proxy.heal()
		tc.waitForStable()
	}
}

// A partitioned node must reject reads instead of violating a token, the staleness bound or
// linearizability. It must serve them again after the partition heals.
func TestReadsOnPartitionedNode(t *testing.T) { simulate(t, testReadsOnPartitionedNode) }

func testReadsOnPartitionedNode(t *testing.T) {
	tc := startThreeNodes(t)
	var counters []*trackedCounter
	for i := range 8 { // Cover all shards and therefore all leaders.
		counters = append(counters, &trackedCounter{key: fmt.Sprintf("cut off %d", i)})
	}
	write := func(d *daemon) {
		t.Helper()
		for _, tr := range counters {
			retryOnAnyNode(t, tc, rand.New(rand.NewSource(1)),
				func(ctx context.Context, _ *daemon) error { return tr.incr(ctx, d) })
		}
	}
	const isolated = 1
	for _, how := range []struct {
		name string
		cut  func()
	}{
		{"both directions", func() { tc.isolate(isolated) }},
		{"outbound", func() { tc.blockLink(isolated, 0); tc.blockLink(isolated, 2) }},
		{"inbound", func() { tc.blockLink(0, isolated); tc.blockLink(2, isolated) }},
	} {
		write(tc.node(isolated))
		how.cut()
		write(tc.node(0)) // The majority keeps accepting writes.
		time.Sleep(staleness)
		rejected := tc.readPartitioned(isolated, how.name, counters)
		t.Logf("partitioned (%s): %d of %d reads were rejected", how.name, rejected, 3*len(counters))
		tc.proxy.heal()
		for _, tr := range counters {
			for name, l := range tr.levels(time.Now()) {
				retryOnAnyNode(t, tc, rand.New(rand.NewSource(1)), func(ctx context.Context, _ *daemon) error {
					got, err := tr.read(ctx, tc.node(isolated), l.c)
					if err == nil && got < l.minValue {
						t.Errorf("healed (%s), %s, %s: got %d, want at least %d",
							how.name, tr.key, name, got, l.minValue)
					}
					return err
				})
			}
		}
	}
}

// readPartitioned reads every counter at every level on a partitioned node. It returns the number
// of rejected reads.
func (tc *testCluster) readPartitioned(isolated int, how string, counters []*trackedCounter) int {
	var rejected atomic.Int64
	var wg sync.WaitGroup
	for _, tr := range counters {
		for name, l := range tr.levels(time.Now()) {
			wg.Go(func() {
				tc.withShortTimeout(func(ctx context.Context) {
					got, err := tr.read(ctx, tc.node(isolated), l.c)
					switch {
					case err != nil:
						rejected.Add(1)
					case got < l.minValue:
						tc.t.Errorf("partitioned (%s), %s, %s: got %d, want at least %d",
							how, tr.key, name, got, l.minValue)
					case name == "linearizable":
						tc.t.Errorf("partitioned (%s), %s: a linearizable read succeeded without a quorum", how, tr.key)
					}
				})
			})
		}
	}
	wg.Wait()
	return int(rejected.Load())
}

func testReadsUnderFaults(t *testing.T, tc *testCluster) {
	seed := time.Now().UnixNano()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewSource(seed))
	stop := make(chan struct{})
	var wg sync.WaitGroup
	var mu sync.Mutex
	served := map[string]int{}
	for i := range 4 {
		tr := &trackedCounter{key: fmt.Sprintf("faults %d", i)}
		wg.Go(func() {
			repeatUntilStopped(stop, func() {
				tc.withShortTimeout(func(ctx context.Context) { _ = tr.incr(ctx, tc.node(0)) })
			})
		})
		for node := range tc.nodes {
			wg.Go(func() {
				repeatUntilStopped(stop, func() {
					start := time.Now()
					for name, l := range tr.levels(start) {
						tc.withShortTimeout(func(ctx context.Context) {
							got, err := tr.read(ctx, tc.node(node), l.c)
							if err != nil {
								return
							}
							mu.Lock()
							served[name]++
							mu.Unlock()
							if got < l.minValue {
								t.Errorf("node %d, %s, %s: got %d, want at least %d",
									node, tr.key, name, got, l.minValue)
							}
						})
						break // Read at one random level; the start time is valid for one read only.
					}
				})
			})
		}
	}
	kinds := []string{"linearizable", "with a token", "latency"}
	enough := func() bool {
		mu.Lock()
		defer mu.Unlock()
		return !slices.ContainsFunc(kinds, func(name string) bool { return served[name] < 50 })
	}
	start := time.Now()
	for time.Since(start) < 2*time.Minute {
		if time.Since(start) >= 8*time.Second && enough() {
			break
		}
		switch rng.Intn(5) {
		case 0:
			d := tc.node(1 + rng.Intn(2))
			d.pause()
			sleepBetween(rng, 500, 2000)
			d.signal(syscall.SIGCONT)
		case 1:
			isolateNode(tc, rng)
		case 2:
			partitionOneWay(tc, rng)
		case 3:
			slowLinks(tc, rng)
		case 4:
			stallDisk(tc, rng)
		}
		sleepBetween(rng, 200, 800)
	}
	close(stop)
	wg.Wait()
	t.Logf("successful reads: %v", served)
	if !enough() {
		t.Errorf("successful reads: got %v, want at least 50 per level", served)
	}
}

func repeatUntilStopped(stop <-chan struct{}, do func()) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(5 * time.Millisecond):
			do()
		}
	}
}

func (tc *testCluster) withShortTimeout(do func(context.Context)) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	do(ctx)
}

// Concurrent linearizable reads share ReadIndex rounds, so together they take only a few round
// trips.
func TestReadIndexBatching(t *testing.T) { simulate(t, testReadIndexBatching) }

func testReadIndexBatching(t *testing.T) {
	tc := startThreeNodes(t)
	const readers, delay = 200, 100 * time.Millisecond
	tr := &trackedCounter{key: "shared"}
	const want = 1
	retryOnAnyNode(t, tc, rand.New(rand.NewSource(1)), func(ctx context.Context, d *daemon) error {
		// The request ID keeps an attempt that timed out from changing the counter later.
		_, err := d.counters.IncrBy(ctx, &pb.IncrByRequest{
			Increment: &pb.Increment{Counter: &pb.CounterRef{Key: tr.key}, Delta: want}, RequestId: tr.key,
		})
		return err
	})
	for i := range tc.nodes {
		for j := range tc.nodes {
			tc.proxy.set(tc.nodes[i].name, tc.nodes[j].name, linkFault{delay: delay})
		}
	}
	// The first read finds the leader and measures the duration of one ReadIndex round.
	var one time.Duration
	poll.Until(t, "the first read", func() bool {
		start := time.Now()
		_, err := tr.read(testCtx(t), tc.node(0), &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE})
		if err != nil && status.Code(err) != codes.Unavailable {
			t.Fatal(err)
		}
		one = time.Since(start)
		return err == nil
	})
	// Retry, because a leader change can slow down one attempt. Without batching, every attempt is too slow.
	poll.Until(t, "concurrent reads share their quorum rounds", func() bool {
		start := time.Now()
		var wg sync.WaitGroup
		var unavailable atomic.Bool // A leader change invalidates the attempt.
		for range readers {
			wg.Go(func() {
				got, err := tr.read(testCtx(t), tc.node(0), &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE})
				if status.Code(err) == codes.Unavailable {
					unavailable.Store(true)
				} else if err != nil || got != want {
					t.Errorf("got %d, %v; want %d", got, err, want)
				}
			})
		}
		wg.Wait()
		if unavailable.Load() {
			return false
		}
		elapsed := time.Since(start)
		t.Logf("one read took %v, and %d concurrent reads took %v", one, readers, elapsed)
		if elapsed < 2*delay {
			t.Errorf("%d reads took %v, want at least one network round trip", readers, elapsed)
		}
		return elapsed <= readers*delay/4
	})
}

// A leader that resumes after a pause does not yet know that it was replaced. It must not serve
// queued reads from its stale state.
func testReadsOnPausedLeader(t *testing.T, tc *testCluster) {
	var counters []*trackedCounter
	for i := range 8 {
		counters = append(counters, &trackedCounter{key: fmt.Sprintf("paused %d", i)})
	}
	write := func(d *daemon) {
		t.Helper()
		for _, tr := range counters {
			retryOnAnyNode(t, tc, rand.New(rand.NewSource(1)),
				func(ctx context.Context, _ *daemon) error { return tr.incr(ctx, d) })
		}
	}
	for range 3 {
		tc.waitForStable()
		at := tc.busiestLeader()
		write(tc.node(at))
		tc.node(at).pause()
		write(tc.node((at + 1) % 3)) // These writes succeed once new leaders are elected.
		time.Sleep(staleness)
		var wg sync.WaitGroup
		for range 10 {
			for _, tr := range counters {
				for name, l := range tr.levels(time.Now()) {
					wg.Go(func() {
						ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
						defer cancel()
						if got, err := tr.read(ctx, tc.node(at), l.c); err == nil && got < l.minValue {
							t.Errorf("%s, %s: got %d, want at least %d", tr.key, name, got, l.minValue)
						}
					})
				}
			}
		}
		time.Sleep(100 * time.Millisecond) // Let the requests queue up in the node's sockets.
		tc.node(at).signal(syscall.SIGCONT)
		wg.Wait()
	}
}
