package e2e

import (
	"context"
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// await polls the cluster status until it satisfies wanted, and returns it.
func (tc *testCluster) await(what string, wanted func(*pb.GetClusterResponse) bool) *pb.GetClusterResponse {
	tc.t.Helper()
	var last *pb.GetClusterResponse
	slowPoll.UntilSuccess(tc.t, what, func() error {
		last = tc.tryOverview()
		if last == nil || !wanted(last) {
			return fmt.Errorf("cluster status:\n%v", last)
		}
		return nil
	})
	return last
}

// retryWhileRejected retries an admin request while it fails with FailedPrecondition or
// Unavailable. The cluster needs a moment to notice that a new node is reachable, and to elect a
// catalog leader after a restart.
func (tc *testCluster) retryWhileRejected(what string, call func() error) {
	tc.t.Helper()
	poll.Until(tc.t, what, func() bool {
		err := call()
		if err != nil && status.Code(err) != codes.FailedPrecondition && status.Code(err) != codes.Unavailable {
			tc.t.Fatal(err)
		}
		return err == nil
	})
}

// awaitRejection repeats an admin request until it is rejected with the given text. The request
// must never succeed. It can be rejected for another reason, because a running node that misses one
// status poll counts as unreachable.
func (tc *testCluster) awaitRejection(text string, call func() error) {
	tc.t.Helper()
	poll.Until(tc.t, fmt.Sprintf("a rejection with %q", text), func() bool {
		err := call()
		if status.Code(err) != codes.FailedPrecondition {
			tc.t.Fatalf("got %v, want a rejection with %q", err, text)
		}
		return strings.Contains(err.Error(), text)
	})
}

// The cluster first warns about an unreachable node, and rebuilds its replicas after
// cluster.dead_after.
func TestDeadNodeIsReplacedAfterTimeout(t *testing.T) {
	testenv.Integration(t)
	simulate(t, testDeadNodeIsReplacedAfterTimeout)
}

func testDeadNodeIsReplacedAfterTimeout(t *testing.T) {
	conf := testenv.WriteFile(t, "liana.yaml", "cluster:\n  dead_after: 12s\n")
	tc := startThreeNodes(t, "--config", conf)
	for i := range uint64(50) {
		tc.node(0).addLike(i+1, i%5+1)
	}
	lost := tc.id(2)
	tc.nodes[2].destroy()
	tc.await("a warning about the unreachable node",
		func(a *pb.GetClusterResponse) bool { return hasWarning(a, "without a spare node") })
	fourth := tc.join().daemon()
	start := time.Now()
	tc.await("the node is declared dead", func(a *pb.GetClusterResponse) bool {
		return hasWarning(a, lost+" is considered dead")
	})
	tc.await("the node's replicas are rebuilt", func(a *pb.GetClusterResponse) bool {
		return hasNoReplicas(a, lost) && clustertest.IsStable(a)
	})
	t.Logf("the replicas were rebuilt %v after the spare node joined", time.Since(start))
	// The dead node is still in the cluster map, but must not count as a destination for replicas.
	_, err := tc.node(0).cluster.DrainNode(testCtx(t), &pb.DrainNodeRequest{Node: tc.id(1)})
	if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "Add a storage node first") {
		t.Errorf("DrainNode without a spare node: got %v, want a rejection", err)
	}
	if _, err := tc.node(0).cluster.RemoveNode(testCtx(t), &pb.RemoveNodeRequest{Node: lost}); err != nil {
		t.Errorf("RemoveNode of the empty node: %v", err)
	}
	for note := range uint64(5) {
		if got := fourth.countLikes(note + 1); got != 10 {
			t.Errorf("note %d has %d likes, want 10", note+1, got)
		}
	}
}

// An unreachable node that holds replicas can be removed directly if other nodes can take them.
func TestLostNodeIsRemovedWithoutDraining(t *testing.T) {
	testenv.Integration(t)
	simulate(t, testLostNodeIsRemovedWithoutDraining)
}

func testLostNodeIsRemovedWithoutDraining(t *testing.T) {
	tc := startThreeNodes(t)
	for i := range uint64(50) {
		tc.node(0).addLike(i+1, i%5+1)
	}
	lost := tc.id(2)
	operator := tc.node(0).cluster
	remove := func() error {
		_, err := operator.RemoveNode(testCtx(t), &pb.RemoveNodeRequest{Node: lost})
		return err
	}
	tc.awaitRejection("Drain it first", remove)
	tc.nodes[2].destroy()
	tc.awaitRejection("Add a storage node first", remove)
	fourth := tc.join().daemon()
	tc.retryWhileRejected("the lost node is removed", remove)
	a := tc.await("the node is removed", func(a *pb.GetClusterResponse) bool {
		return hasNoReplicas(a, lost) && nodeState(a, lost) == "removed"
	})
	if !hasNoReplicas(a, lost) {
		t.Errorf("%v", a)
	}
	tc.await("every shard has three voters", clustertest.IsStable)
	for note := range uint64(5) {
		if got := fourth.countLikes(note + 1); got != 10 {
			t.Errorf("note %d has %d likes, want 10", note+1, got)
		}
	}
	// Without a majority, the request is rejected with an explanation.
	tc.nodes[1].destroy()
	tc.isolate(0)
	_, err := fourth.cluster.RemoveNode(testCtx(t), &pb.RemoveNodeRequest{Node: nodeAt(a, tc.nodes[1].peer).GetId()})
	if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "needs 2 to elect a leader") {
		t.Errorf("RemoveNode without a majority: got %v, want a rejection", err)
	}
}

// writeLoad writes through all nodes of a three-node cluster and retries each write until it is
// acknowledged.
type writeLoad struct {
	cluster      *testCluster
	stop         chan struct{}
	wg           sync.WaitGroup
	done         atomic.Int64
	retries      atomic.Int64
	mu           sync.Mutex
	nonRetryable map[string]int // count by error message
	unknown      int            // requests with an unknown outcome
}

const (
	loadClients   = 4
	firstLoadUser = 9000 // each client adds the likes of one user
)

func startLoad(tc *testCluster) *writeLoad {
	l := &writeLoad{cluster: tc, stop: make(chan struct{}), nonRetryable: map[string]int{}}
	for c := range uint64(loadClients) {
		l.wg.Go(func() { l.run(c) })
	}
	return l
}

// run alternately adds a new edge and increments the client's counter.
func (l *writeLoad) run(client uint64) {
	rng := rand.New(rand.NewSource(int64(client)))
	for i := uint64(1); ; i++ {
		select {
		case <-l.stop:
			return
		default:
		}
		l.retry(rng, func(ctx context.Context, d *daemon) error {
			_, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(firstLoadUser+client, i)})
			return err
		})
		l.retry(rng, func(ctx context.Context, d *daemon) error {
			_, err := d.counters.IncrBy(ctx, &pb.IncrByRequest{
				Increment: &pb.Increment{Counter: &pb.CounterRef{Key: fmt.Sprint("load ", client)}, Delta: 1},
				RequestId: fmt.Sprintf("load-%d-%d", client, i),
			})
			return err
		})
		l.mu.Lock()
		l.done.Add(1)
		l.mu.Unlock()
		time.Sleep(5 * time.Millisecond)
	}
}

// retry sends a request to random nodes until it succeeds.
func (l *writeLoad) retry(rng *rand.Rand, call func(context.Context, *daemon) error) {
	for start := time.Now(); time.Since(start) < time.Minute; {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		err := call(ctx, l.cluster.node(rng.Intn(3)))
		cancel()
		if err == nil {
			return
		}
		l.retries.Add(1)
		l.recordError(err)
		time.Sleep(20 * time.Millisecond)
	}
	l.cluster.t.Errorf("a write was not acknowledged within a minute")
}

// recordError counts the errors that a graceful restart should not cause.
func (l *writeLoad) recordError(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch reason, _ := reasonOf(err); {
	case status.Code(err) == codes.Unavailable, reason == "INVERSE_PENDING": // These are retryable.
	case reason == "OUTCOME_UNKNOWN":
		l.unknown++
	default:
		l.nonRetryable[err.Error()]++
	}
}

// stopAndVerify stops the load and checks that every acknowledged write was applied exactly once.
func (l *writeLoad) stopAndVerify() {
	t := l.cluster.t
	t.Helper()
	close(l.stop)
	l.wg.Wait()
	t.Logf("%d writes, %d retries", 2*l.done.Load(), l.retries.Load())
	if l.done.Load() < 100 {
		t.Errorf("only %d writes", 2*l.done.Load())
	}
	for text, n := range l.nonRetryable {
		t.Errorf("%d requests failed with a non-retryable error: %s", n, text)
	}
	if l.unknown > 0 && !l.cluster.leaderLostQuorum() {
		t.Errorf("%d requests had an unknown outcome, although no leader lost its quorum", l.unknown)
	}
	total := int64(0)
	for c := range uint64(loadClients) {
		got, err := l.cluster.node(0).counters.Get(testCtx(t), &pb.GetCounterRequest{
			Counter:     &pb.CounterRef{Key: fmt.Sprint("load ", c)},
			Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
		})
		if err != nil {
			t.Fatal(err)
		}
		n := got.GetCounters()[0].GetValue()
		total += n
		resp, err := l.cluster.node(1).graph.CountEdges(testCtx(t), &pb.CountEdgesRequest{
			Vertex: &pb.Vertex{Type: "user", Id: pb.FormatID(firstLoadUser + c)}, Type: "like",
			Direction: pb.Direction_OUT, Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
		})
		if err != nil || resp.GetCount() != uint64(n) {
			t.Errorf("client %d: %d increments and %d edges, %v", c, n, resp.GetCount(), err)
		}
	}
	if total != l.done.Load() {
		t.Errorf("got %d increments, want %d", total, l.done.Load())
	}
}

// Two of three nodes are permanently lost. The survivor is promoted with all its data, and the
// cluster grows back to three nodes.
func TestQuorumRecoveryFromOneSurvivor(t *testing.T) { simulate(t, testQuorumRecoveryFromOneSurvivor) }

func testQuorumRecoveryFromOneSurvivor(t *testing.T) {
	tc := startThreeNodes(t)
	for i := range uint64(200) {
		tc.node(int(i%3)).addLike(i+1, i%9+1)
	}
	tc.waitForCatchUp()
	left := tc.nodes[1]
	left.stop()
	tc.nodes[0].destroy()
	tc.nodes[2].destroy()

	// Before the recovery, the survivor cannot become ready.
	alone := launch(t, testenv.StartArgs(left.dir, "--peer-addr", left.peer)...)
	select {
	case line := <-alone.lines:
		t.Errorf("a node without quorum printed %q", line)
	case <-time.After(4 * time.Second):
	}
	alone.signal(syscall.SIGKILL)
	alone.wait()

	if _, err := promoteStopped(t.Context(), left); err != nil {
		t.Fatal(err)
	}
	d := left.daemon()
	for note := range uint64(9) {
		if got, want := d.countLikes(note+1), uint64((200-note+8)/9); got != want {
			t.Errorf("note %d has %d likes, want %d", note+1, got, want)
		}
	}
	d.addLike(500, 1)
	d.check()
	a := tc.await("the lost nodes are removed", func(a *pb.GetClusterResponse) bool {
		gone := 0
		for _, n := range a.GetNodes() {
			if n.GetState() == "removed" {
				gone++
			}
		}
		return gone == 2
	})
	if len(a.GetNodes()) != 3 {
		t.Errorf("%v", a.GetNodes())
	}
	tc.join()
	tc.join()
	tc.waitForStable()
	last := tc.nodes[4].daemon()
	if got := last.countLikes(1); got != 24 {
		t.Errorf("note 1 has %d likes, want 24", got)
	}
	last.check()
}

// Losing two of five nodes costs some shards their majority, but not the catalog. After a
// promotion, the cluster must remove them and restore full replication by itself. The newest
// survivor of a shard may be a read replica.
func TestQuorumRecoveryWithIntactCatalog(t *testing.T) {
	simulate(t, testQuorumRecoveryWithIntactCatalog)
}

func testQuorumRecoveryWithIntactCatalog(t *testing.T) {
	tc := startCluster(t, 5, "--read-replicas=5")
	for i := range uint64(50) {
		tc.node(0).addLike(i+1, i%5+1)
	}
	tc.waitForBalance()
	tc.waitForReadReplicas(2)
	tc.waitForCatchUp()
	lost := tc.findShardOnlyMajority()
	var left []*clusterNode
	var ids []string
	for i, n := range tc.nodes {
		if slices.Contains(lost, i) {
			ids = append(ids, tc.id(i))
		} else {
			left = append(left, n)
		}
	}
	for _, i := range lost {
		tc.nodes[i].destroy()
	}
	for _, n := range left {
		d := n.markDown()
		d.signal(syscall.SIGKILL)
		d.wait()
	}
	resp, err := promoteStopped(t.Context(), left...)
	if got := resp.GetLostNodes(); !slices.Contains(got, ids[0]) || !slices.Contains(got, ids[1]) {
		t.Fatalf("got %v, %v; want the lost nodes %v", resp, err, ids)
	}
	tc.await("every shard has three voters on surviving nodes", func(a *pb.GetClusterResponse) bool {
		return hasNoReplicas(a, ids[0]) && hasNoReplicas(a, ids[1]) && clustertest.IsStable(a)
	})
	for note := range uint64(5) {
		if got := left[1].daemon().countLikes(note + 1); got != 10 {
			t.Errorf("note %d has %d likes, want 10", note+1, got)
		}
	}
	left[2].daemon().check()
}

// findShardOnlyMajority returns two nodes that form a majority of some data shard but not of the
// catalog.
func (tc *testCluster) findShardOnlyMajority() []int {
	tc.t.Helper()
	a := tc.overview()
	both := func(x, y string) (shard, catalog bool) {
		for _, s := range a.GetShards() {
			on := func(node string) bool {
				return slices.ContainsFunc(s.GetReplicas(),
					func(r *pb.ClusterReplica) bool { return r.GetNode() == node })
			}
			if on(x) && on(y) {
				shard, catalog = shard || !s.GetCatalog(), catalog || s.GetCatalog()
			}
		}
		return shard, catalog
	}
	var ids []string
	for i := range tc.nodes {
		ids = append(ids, tc.id(i))
		for j := range i {
			if shard, catalog := both(ids[i], ids[j]); shard && !catalog {
				return []int{j, i}
			}
		}
	}
	tc.t.Fatalf("no two nodes form a majority of a data shard only: %v", a.GetShards())
	return nil
}

// waitForBalance waits until no replica move is running or planned. A cluster is also stable before
// and between the moves.
func (tc *testCluster) waitForBalance() {
	tc.t.Helper()
	tc.await("no replica move remains", func(a *pb.GetClusterResponse) bool {
		// The plan omits moves to unreachable nodes.
		if !clustertest.IsStable(a) ||
			slices.ContainsFunc(a.GetNodes(), func(n *pb.ClusterNode) bool { return !n.GetReachable() }) {
			return false
		}
		stream, err := tc.node(0).cluster.Rebalance(testCtx(tc.t), &pb.RebalanceRequest{DryRun: true})
		if err != nil {
			return false
		}
		plan, err := stream.Recv()
		return err == nil && plan.GetMovesLeft() == 0
	})
}

// waitForCatchUp waits until no replica lags behind its leader.
func (tc *testCluster) waitForCatchUp() {
	tc.t.Helper()
	tc.await("no replica lags", func(a *pb.GetClusterResponse) bool {
		for _, s := range a.GetShards() {
			for _, r := range s.GetReplicas() {
				if r.GetLag() > 0 {
					return false
				}
			}
		}
		return clustertest.IsStable(a)
	})
}
