package main

import (
	"context"
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/kv/catalog"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// await looks at the cluster until it is as wanted.
func (tc *testCluster) await(what string, wanted func(*pb.GetClusterResponse) bool) *pb.GetClusterResponse {
	tc.t.Helper()
	var last *pb.GetClusterResponse
	for deadline := time.Now().Add(2 * time.Minute); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		if last = tc.tryOverview(); last != nil && wanted(last) {
			return last
		}
	}
	tc.t.Fatalf("%s: it is\n%v", what, last)
	return nil
}

// retryWhileRejected makes a call of an operator again while it is refused: that a node answers which has just
// started is known a moment later.
func (tc *testCluster) retryWhileRejected(what string, call func() error) {
	tc.t.Helper()
	waitFor(tc.t, what, func() bool {
		err := call()
		if err != nil && status.Code(err) != codes.FailedPrecondition {
			tc.t.Fatal(err)
		}
		return err == nil
	})
}

func nodeAt(a *pb.GetClusterResponse, peer string) *pb.ClusterNode {
	for _, n := range a.GetNodes() {
		if n.GetPeerAddr() == peer && n.GetState() != "removed" {
			return n
		}
	}
	return nil
}

// hasNoReplicas reports that no shard has a replica on a node.
func hasNoReplicas(a *pb.GetClusterResponse, node string) bool {
	for _, s := range a.GetShards() {
		for _, r := range s.GetReplicas() {
			if r.GetNode() == node {
				return false
			}
		}
	}
	return true
}

func hasWarning(a *pb.GetClusterResponse, text string) bool {
	return slices.ContainsFunc(a.GetWarnings(), func(r string) bool { return strings.Contains(r, text) })
}

// A node that stays away is replaced after the delay, by itself; before, the cluster
// says when.
func TestDeadNodeIsReplacedAfterTimeout(t *testing.T) {
	t.Parallel() // The test mostly waits.
	conf := testenv.WriteFile(t, "liana.yaml", "cluster:\n  dead_after: 12s\n")
	tc := startThreeNodes(t, "--config", conf)
	for i := range uint64(50) {
		tc.node(0).addLike(i+1, i%5+1)
	}
	lost := tc.id(2)
	tc.nodes[2].destroy()
	tc.await("silence is told of", func(a *pb.GetClusterResponse) bool { return hasWarning(a, "its copies are made elsewhere") })
	fourth := tc.join().daemon()
	start := time.Now()
	tc.await("the node is taken for dead", func(a *pb.GetClusterResponse) bool { return hasWarning(a, lost+" is taken for dead") })
	tc.await("its copies are made anew", func(a *pb.GetClusterResponse) bool { return hasNoReplicas(a, lost) && isStable(a) })
	t.Logf("made anew %v after the silence was noticed", time.Since(start))
	// The dead node is no room for the copies of another, though it is in the map.
	_, err := tc.node(0).cluster.DrainNode(testCtx(t), &pb.DrainNodeRequest{Node: tc.id(1)})
	if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "Add a storage node first") {
		t.Errorf("a drain without room: %v", err)
	}
	if _, err := tc.node(0).cluster.RemoveNode(testCtx(t), &pb.RemoveNodeRequest{Node: lost}); err != nil {
		t.Errorf("the empty node is not removed: %v", err)
	}
	for note := range uint64(5) {
		if got := fourth.countLikes(note + 1); got != 10 {
			t.Errorf("note %d has %d likes, want 10", note+1, got)
		}
	}
}

// A lost node that holds copies is removed in one step, where there is room for them.
func TestLostNodeIsRemovedWithoutDraining(t *testing.T) {
	tc := startThreeNodes(t)
	for i := range uint64(50) {
		tc.node(0).addLike(i+1, i%5+1)
	}
	lost := tc.id(2)
	operator := tc.node(0).cluster
	_, err := operator.RemoveNode(testCtx(t), &pb.RemoveNodeRequest{Node: lost})
	if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "Drain it first") {
		t.Errorf("a node that answers: %v", err)
	}
	tc.nodes[2].destroy()
	_, err = operator.RemoveNode(testCtx(t), &pb.RemoveNodeRequest{Node: lost})
	if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "Add a storage node first") {
		t.Errorf("without room: %v", err)
	}
	fourth := tc.join().daemon()
	tc.retryWhileRejected("the lost node is removed", func() error {
		_, err := operator.RemoveNode(testCtx(t), &pb.RemoveNodeRequest{Node: lost})
		return err
	})
	a := tc.await("the node is removed", func(a *pb.GetClusterResponse) bool {
		return hasNoReplicas(a, lost) && nodeState(a, lost) == "removed"
	})
	if !hasNoReplicas(a, lost) {
		t.Errorf("%v", a)
	}
	tc.await("three voters each", isStable)
	for note := range uint64(5) {
		if got := fourth.countLikes(note + 1); got != 10 {
			t.Errorf("note %d has %d likes, want 10", note+1, got)
		}
	}
	// With the majority lost, nothing is removed: the steps are told.
	tc.nodes[1].destroy()
	tc.node(0).signal(syscall.SIGSTOP)
	_, err = fourth.cluster.RemoveNode(testCtx(t), &pb.RemoveNodeRequest{Node: nodeAt(a, tc.nodes[1].peer).GetId()})
	tc.node(0).signal(syscall.SIGCONT)
	if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "needs 2 to elect a leader") {
		t.Errorf("without a majority: %v", err)
	}
}

func nodeState(a *pb.GetClusterResponse, id string) string {
	for _, n := range a.GetNodes() {
		if n.GetId() == id {
			return n.GetState()
		}
	}
	return ""
}

// writeLoad writes to a trio through all nodes, each write until it is acknowledged, and
// remembers what was.
type writeLoad struct {
	cluster      *testCluster
	stop         chan struct{}
	wg           sync.WaitGroup
	done         atomic.Int64
	retries      atomic.Int64
	mu           sync.Mutex
	nonRetryable map[string]int // errors that say no retry
	unknown      int            // calls whose outcome was unknown
}

const loadClients = 4

func startLoad(tc *testCluster) *writeLoad {
	l := &writeLoad{cluster: tc, stop: make(chan struct{}), nonRetryable: map[string]int{}}
	for c := range uint64(loadClients) {
		l.wg.Go(func() { l.run(c) })
	}
	return l
}

// run adds edges client → 1, 2, 3 …, and increments a counter of the client as often.
func (l *writeLoad) run(client uint64) {
	rng := rand.New(rand.NewSource(int64(client)))
	for i := uint64(1); ; i++ {
		select {
		case <-l.stop:
			return
		default:
		}
		l.retry(rng, func(ctx context.Context, d *daemon) error {
			_, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(9000+client, i)})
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

// retry repeats a call, at any node, until it is acknowledged.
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

// recordError remembers an error that says no retry.
func (l *writeLoad) recordError(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch reason, _ := reasonOf(err); {
	case status.Code(err) == codes.Unavailable, reason == "INVERSE_PENDING": // the edge is there; repeating waits for its inverse
	case reason == "OUTCOME_UNKNOWN":
		l.unknown++
	default:
		l.nonRetryable[err.Error()]++
	}
}

// stopAndVerify stops the load and checks that everything acknowledged is there, once.
func (l *writeLoad) stopAndVerify() {
	t := l.cluster.t
	t.Helper()
	close(l.stop)
	l.wg.Wait()
	t.Logf("%d writes, %d calls repeated", 2*l.done.Load(), l.retries.Load())
	if l.done.Load() < 100 {
		t.Errorf("only %d writes", 2*l.done.Load())
	}
	for text, n := range l.nonRetryable {
		t.Errorf("%d calls failed with what says no retry: %s", n, text)
	}
	if l.unknown > 0 && !l.cluster.leaderLostQuorum() {
		t.Errorf("the outcome of %d calls was unknown, and no leader had lost its followers", l.unknown)
	}
	total := int64(0)
	for c := range uint64(loadClients) {
		got, err := l.cluster.node(0).counters.Get(testCtx(t), &pb.GetCounterRequest{
			Counter: &pb.CounterRef{Key: fmt.Sprint("load ", c)}, Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
		})
		if err != nil {
			t.Fatal(err)
		}
		n := got.GetCounters()[0].GetValue()
		total += n
		resp, err := l.cluster.node(1).graph.CountEdges(testCtx(t), &pb.CountEdgesRequest{
			Vertex: &pb.Vertex{Type: "user", Id: 9000 + c}, Type: "like", Direction: pb.Direction_OUT,
			Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
		})
		if err != nil || resp.GetCount() != uint64(n) {
			t.Errorf("client %d: %d increments and %d edges, %v", c, n, resp.GetCount(), err)
		}
	}
	if total != l.done.Load() {
		t.Errorf("%d increments, %d were acknowledged", total, l.done.Load())
	}
}

// The nodes are stopped and started again with the newer program, one after the other,
// under load: nothing acknowledged is lost, no call fails but for the moment, and what the
// newer program brings is used only when all have it.
func TestRollingUpgradeUnderLoad(t *testing.T) {
	tc := startThreeNodes(t)
	l := startLoad(tc)
	t.Setenv(featureLevelEnv, fmt.Sprint(catalog.CurrentLevel+1))
	for i := range tc.nodes {
		before := l.done.Load()
		waitFor(t, "writes between restarts", func() bool { return l.done.Load() >= before+40 })
		d := tc.nodes[i].markDown()
		d.signal(syscall.SIGTERM)
		d.wantExit(exitOK)
		tc.restart(i)
		a := tc.await("three voters each", isStable)
		if i == 2 {
			break
		}
		if a.GetLevel() != catalog.CurrentLevel {
			t.Errorf("level %d with %d of 3 nodes upgraded", a.GetLevel(), i+1)
		}
	}
	tc.await("the new feature level", func(a *pb.GetClusterResponse) bool { return a.GetLevel() == catalog.CurrentLevel+1 })
	l.stopAndVerify()

	// There is no way back.
	t.Setenv(featureLevelEnv, "")
	old := launch(t, startArgs(filepath.Join(t.TempDir(), "data"), "--join", tc.nodes[0].peer)...)
	old.wantExit(exitFailed, "upgrade the node")
	d := tc.nodes[2].markDown()
	d.signal(syscall.SIGTERM)
	d.wantExit(exitOK)
	launch(t, startArgs(tc.nodes[2].dir)...).wantExit(exitFailed, "upgrade the node")
}

// Two of three nodes are destroyed for good. What is left recovers offline and goes on
// with all that it had; then the cluster grows to three again.
func TestQuorumRecoveryFromOneSurvivor(t *testing.T) {
	tc := startThreeNodes(t)
	for i := range uint64(200) {
		tc.node(int(i%3)).addLike(i+1, i%9+1)
	}
	tc.waitForCatchUp()
	left := tc.nodes[1]
	d := left.markDown()
	args := []string{"--data-dir", left.dir}

	// Not while it runs, nor while the others do.
	code, _, stderr := runInProcess(append([]string{"recover", "apply", "--yes"}, args...)...)
	if code != exitFailed || !strings.Contains(stderr, "in use") {
		t.Errorf("while it runs: %d, %s", code, stderr)
	}
	d.signal(syscall.SIGTERM)
	d.wantExit(exitOK)
	code, _, stderr = runInProcess(append([]string{"recover", "apply", "--yes"}, args...)...)
	if code != exitFailed || !strings.Contains(stderr, "it is not lost") {
		t.Errorf("while the others run: %d, %s", code, stderr)
	}
	tc.nodes[0].destroy()
	tc.nodes[2].destroy()

	// Alone it does not come to serve.
	alone := launch(t, startArgs(left.dir, "--peer-addr", left.peer)...)
	select {
	case line := <-alone.lines:
		t.Errorf("without a majority: %q", line)
	case <-time.After(4 * time.Second):
	}
	alone.signal(syscall.SIGKILL)
	alone.wait()

	code, output, stderr := runInProcess(append([]string{"recover", "apply"}, args...)...)
	if code != exitOK || !strings.Contains(output, "2 voters are lost") || !strings.Contains(output, "catalog:") {
		t.Fatalf("told: %d, %s%s", code, output, stderr)
	}
	report := filepath.Join(t.TempDir(), "report.json")
	code, text, stderr := runInProcess(append([]string{"recover", "report"}, args...)...)
	if err := os.WriteFile(report, []byte(text), 0o600); err != nil || code != exitOK {
		t.Fatalf("report: %d, %v, %s", code, err, stderr)
	}
	for _, again := range []string{"", " again"} { // cut off and repeated
		code, output, stderr = runInProcess(append([]string{"recover", "apply", "--yes", report}, args...)...)
		if code != exitOK {
			t.Fatalf("apply%s: %d, %s%s", again, code, output, stderr)
		}
	}
	left.restart()
	d = left.daemon()
	for note := range uint64(9) {
		if got, want := d.countLikes(note+1), uint64((200-note+8)/9); got != want {
			t.Errorf("note %d has %d likes, want %d", note+1, got, want)
		}
	}
	d.addLike(500, 1)
	d.check()
	a := tc.await("the lost are removed", func(a *pb.GetClusterResponse) bool {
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

// Two of five nodes are lost, and with them the majority of some shards, but not that of the catalog.
// These shards are recovered offline. The catalog learns of it, and they get their copies again.
func TestQuorumRecoveryWithIntactCatalog(t *testing.T) {
	tc := startCluster(t, 5)
	for i := range uint64(50) {
		tc.node(0).addLike(i+1, i%5+1)
	}
	tc.waitForCatchUp()
	lost := tc.findShardOnlyMajority()
	var left []*clusterNode
	var ids, reports []string
	for i, p := range tc.nodes {
		if slices.Contains(lost, i) {
			ids = append(ids, tc.id(i))
		} else {
			left = append(left, p)
		}
	}
	for _, i := range lost {
		tc.nodes[i].destroy()
	}
	for _, p := range left {
		d := p.markDown()
		d.signal(syscall.SIGKILL)
		d.wait()
	}
	run := func(args ...string) string {
		t.Helper()
		code, out, stderr := runInProcess(append([]string{"recover"}, args...)...)
		if code != exitOK {
			t.Fatalf("%q: %d, %s%s", args, code, out, stderr)
		}
		return out
	}
	for _, p := range left {
		reports = append(reports, testenv.WriteFile(t, "report.json", run("report", "--data-dir", p.dir)))
	}
	for _, p := range left {
		output := run(append([]string{"apply", "--yes", "--data-dir", p.dir}, reports...)...)
		if strings.Contains(output, "catalog: ") || !strings.Contains(output, "remove-node "+ids[0]) || !strings.Contains(output, "remove-node "+ids[1]) {
			t.Errorf("told:\n%s", output)
		}
	}
	var launched []*process
	for _, p := range left {
		launched = append(launched, p.launch("--peer-addr", p.peer))
	}
	for i, p := range left {
		p.waitForStart(launched[i])
	}
	for _, id := range ids {
		tc.retryWhileRejected("a lost node is removed", func() error {
			_, err := left[0].daemon().cluster.RemoveNode(testCtx(t), &pb.RemoveNodeRequest{Node: id})
			return err
		})
	}
	tc.await("three voters each, none of them lost", func(a *pb.GetClusterResponse) bool {
		return hasNoReplicas(a, ids[0]) && hasNoReplicas(a, ids[1]) && isStable(a)
	})
	for note := range uint64(5) {
		if got := left[1].daemon().countLikes(note + 1); got != 10 {
			t.Errorf("note %d has %d likes, want 10", note+1, got)
		}
	}
	left[2].daemon().check()
}

// findShardOnlyMajority returns two nodes that are the majority of a shard and not of the catalog.
func (tc *testCluster) findShardOnlyMajority() []int {
	tc.t.Helper()
	a := tc.overview()
	both := func(x, y string) (shard, catalog bool) {
		for _, s := range a.GetShards() {
			on := func(node string) bool {
				return slices.ContainsFunc(s.GetReplicas(), func(r *pb.ClusterReplica) bool { return r.GetNode() == node })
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
	tc.t.Fatalf("no two nodes have a majority of a shard alone: %v", a.GetShards())
	return nil
}

// waitForCatchUp waits until no replica lacks an entry.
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
		return isStable(a)
	})
}
