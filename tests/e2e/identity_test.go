package e2e

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
	"github.com/lianadb/liana/server/testenv/freeport"
)

// stopAll shuts down all nodes concurrently.
func (tc *testCluster) stopAll() {
	tc.t.Helper()
	for _, n := range tc.nodes {
		n.markDown().signal(syscall.SIGTERM)
	}
	for _, n := range tc.nodes {
		n.daemon().wait()
	}
}

// startAll launches all nodes before it waits for them, because no node is ready without a
// majority.
func (tc *testCluster) startAll(args func(i int) []string) {
	tc.t.Helper()
	started := make([]*process, len(tc.nodes))
	for i, n := range tc.nodes {
		started[i] = launchWith(tc.t, tc.proxy.env(n.name), testenv.StartArgs(n.dir, args(i)...)...)
	}
	for i, n := range tc.nodes {
		n.mu.Lock()
		n.d, n.up = started[i].daemon(), true
		n.peer, n.d.clustered = n.d.info["peer"], true
		tc.proxy.register(n.name, n.peer)
		n.mu.Unlock()
	}
}

// All nodes restart at new addresses and find each other through --join. Then one node moves again
// without --join.
func TestAllAddressesChange(t *testing.T) {
	testenv.Integration(t)
	simulate(t, testAllAddressesChange)
}

func testAllAddressesChange(t *testing.T) {
	tc := startThreeNodes(t)
	for i := range uint64(30) {
		tc.node(0).addLike(i+1, i%3+1)
	}
	before := tc.overview()
	tc.stopAll()
	addrs := []string{freeport.Addr(), freeport.Addr(), freeport.Addr()}
	tc.startAll(func(i int) []string { return []string{"--peer-addr", addrs[i], "--join", strings.Join(addrs, ",")} })
	a := tc.await("the cluster is stable at the new addresses", func(a *pb.GetClusterResponse) bool {
		for _, n := range tc.nodes {
			if nodeAt(a, n.peer) == nil {
				return false
			}
		}
		return clustertest.IsStable(a)
	})
	if len(a.GetNodes()) != 3 || a.GetClusterId() != before.GetClusterId() {
		t.Errorf("%v", a.GetNodes())
	}
	d := tc.nodes[1].markDown()
	d.signal(syscall.SIGTERM)
	d.wait()
	tc.nodes[1].start("--peer-addr", "127.0.0.1:0")
	tc.await("the map has the moved node's address", func(a *pb.GetClusterResponse) bool {
		return nodeAt(a, tc.nodes[1].peer) != nil && clustertest.IsStable(a)
	})
	for i := range tc.nodes {
		tc.node(i).addLike(uint64(100+i), 1)
		if got := tc.node(i).countLikes(1); got != uint64(11+i) {
			t.Errorf("node %d: %d likes", i, got)
		}
	}
}

// A node changes its address and crashes before it saves the new cluster map. When it returns to the
// first address, its saved map looks current, but it must still update its address in the catalog.
func TestNodeReturnsToPreviousAddress(t *testing.T) {
	simulate(t, testNodeReturnsToPreviousAddress)
}

func testNodeReturnsToPreviousAddress(t *testing.T) {
	tc := startClusterWithReplication(t, 2, 1)
	node, grpc := tc.nodes[1], freeport.Addr()
	first, second := node.peer, freeport.Addr()
	move := func(end syscall.Signal, addr string, before func()) {
		t.Helper()
		d := node.markDown()
		d.signal(end)
		d.wait()
		before()
		node.start("--peer-addr", addr, "--grpc-addr", grpc)
		tc.await("the map has the node's new addresses", func(*pb.GetClusterResponse) bool {
			n := nodeAt(tc.node(0).overview(t), addr)
			return n != nil && n.GetGrpcAddr() == grpc
		})
	}
	file, old := filepath.Join(node.dir, "MAP"), []byte(nil)
	move(syscall.SIGTERM, first, func() {})
	move(syscall.SIGTERM, second, func() {
		var err error
		if old, err = os.ReadFile(file); err != nil {
			t.Fatal(err)
		}
	})
	move(syscall.SIGKILL, first, func() { overwriteFile(t, file, old) })
}

func overwriteFile(t *testing.T, path string, b []byte) {
	t.Helper()
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// With --join set, --replication must never create a second cluster, whether the node has data, is
// new or was wiped.
func TestLeftoverFlagsDoNotBootstrapAgain(t *testing.T) {
	testenv.Integration(t)
	simulate(t, testLeftoverFlagsDoNotBootstrapAgain)
}

func testLeftoverFlagsDoNotBootstrapAgain(t *testing.T) {
	tc := startThreeNodes(t)
	tc.node(0).addLike(1, 1)
	dir := filepath.Join(t.TempDir(), "data")
	lost := launch(t, testenv.StartArgs(dir, "--replication", "3", "--join", "127.0.0.1:1,127.0.0.1:2")...)
	id := tc.overview().GetClusterId()
	all := strings.Join([]string{tc.nodes[0].peer, tc.nodes[1].peer, tc.nodes[2].peer}, ",")
	tc.stopAll()

	// A node that restarts without its peers must not become ready.
	flags := func(i int) []string {
		return []string{"--peer-addr", tc.nodes[i].peer, "--replication", "3", "--join", all}
	}
	alone := launch(t, testenv.StartArgs(tc.nodes[0].dir, flags(0)...)...)
	select {
	case line := <-alone.lines:
		t.Errorf("a node without quorum printed %q", line)
	case <-time.After(3 * time.Second):
	}
	alone.signal(syscall.SIGKILL)
	alone.wait()
	tc.startAll(flags)
	tc.waitForStable()
	if got := tc.overview().GetClusterId(); got != id {
		t.Errorf("got cluster ID %s, want %s", got, id)
	}
	if got := tc.node(2).countLikes(1); got != 1 {
		t.Errorf("unexpected number of likes: %d", got)
	}

	// A new node with the same flags joins the existing cluster.
	fourth := tc.addNode("--replication", "3", "--join", all)
	if got := fourth.daemon().overview(t).GetClusterId(); got != id {
		t.Errorf("the new node belongs to another cluster, %s", got)
	}
	// After losing its data, the first node joins with a new ID.
	tc.nodes[0].destroy()
	tc.nodes[0].start(flags(0)...)
	if got := tc.node(0).overview(t).GetClusterId(); got != id {
		t.Errorf("the wiped node belongs to another cluster, %s", got)
	}
	tc.await("the wiped node has a new ID", func(a *pb.GetClusterResponse) bool { return len(a.GetNodes()) == 5 })
	if got := tc.node(0).countLikes(1); got != 1 {
		t.Errorf("the wiped node counts %d likes, want 1", got)
	}

	// Meanwhile, the node with unreachable join addresses must not have created a cluster.
	if status := lost.startup.WaitListening(t); !status.Empty || len(lost.lines) > 0 {
		t.Errorf("a node that cannot join printed %+v and %d more lines", status, len(lost.lines))
	}
	lost.signal(syscall.SIGKILL)
	lost.wait()
	if _, err := os.Stat(filepath.Join(dir, "LIANA")); err == nil {
		t.Error("a node that cannot join created an identity file")
	}
}

func (d *daemon) overview(t *testing.T) *pb.GetClusterResponse {
	t.Helper()
	a, err := d.cluster.GetCluster(testCtx(t), &pb.GetClusterRequest{})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// A wiped node at its old address has forgotten its votes and its log, so it must not act as the
// old voter.
func TestWipedNodeDoesNotCountTowardQuorum(t *testing.T) {
	testenv.Integration(t)
	simulate(t, testWipedNodeDoesNotCountTowardQuorum)
}

func testWipedNodeDoesNotCountTowardQuorum(t *testing.T) {
	tc := startThreeNodes(t)
	for i := range uint64(30) {
		tc.node(0).addLike(i+1, i%3+1)
	}
	lost := tc.id(2)
	original := []string{tc.id(0), tc.id(1), lost}
	tc.nodes[2].destroy()
	// The wiped node joins under a new ID while the other two have a majority.
	tc.nodes[2].start("--peer-addr", tc.nodes[2].peer, "--join", tc.nodes[0].peer)
	// Isolating a second node leaves one of the three original voters. A shard keeps its quorum only
	// if the balancer has already moved one of its replicas to the new ID.
	tc.nodes[1].markDown()
	tc.isolate(1)
	time.Sleep(2 * time.Second) // Let the leader leases expire.
	for deadline := time.Now().Add(4 * time.Second); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		_, err := tc.node(0).graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(1000, 1)})
		cancel()
		if err == nil && !tc.hasNewVoter(shardOf(1000), original) {
			t.Fatal("a write was acknowledged by one of three voters")
		}
	}
	tc.proxy.heal()
	tc.nodes[1].up = true
	tc.await("the catalog and all shards have leaders", allHaveLeaders)
	tc.retryWhileRejected("the lost node is removed", func() error {
		_, err := tc.node(0).cluster.RemoveNode(testCtx(t), &pb.RemoveNodeRequest{Node: lost})
		return err
	})
	tc.waitForStable()
	if got := tc.node(2).countLikes(2); got != 10 {
		t.Errorf("note 2 has %d likes, want 10", got)
	}
}

// hasNewVoter reports whether a shard has a voter on a node that is not one of the given nodes.
func (tc *testCluster) hasNewVoter(shard uint32, nodes []string) bool {
	tc.t.Helper()
	a := tc.await("the shard has a leader", func(a *pb.GetClusterResponse) bool { return leaders(a)[shard] != "" })
	return slices.ContainsFunc(a.GetShards(), func(s *pb.ClusterShard) bool {
		return s.GetId() == shard && slices.ContainsFunc(s.GetReplicas(), func(r *pb.ClusterReplica) bool {
			return r.GetVoter() && !slices.Contains(nodes, r.GetNode())
		})
	})
}

func TestMovesResumeAfterCatalogLeaderCrash(t *testing.T) {
	testenv.Integration(t)
	simulate(t, testMovesResumeAfterCatalogLeaderCrash)
}

func testMovesResumeAfterCatalogLeaderCrash(t *testing.T) {
	tc := startThreeNodes(t)
	for i := range uint64(60) {
		tc.node(0).addLike(i+1, i%3+1)
	}
	tc.join()
	moving := func(a *pb.GetClusterResponse) bool {
		for _, s := range a.GetShards() {
			if s.GetMovingTo() != "" {
				return true
			}
		}
		return false
	}
	a := tc.await("a move starts", moving)
	leader := ""
	for _, s := range a.GetShards() {
		if s.GetCatalog() {
			leader = s.GetLeader()
		}
	}
	for i, node := range tc.nodes {
		if n := nodeAt(a, node.peer); n != nil && n.GetId() == leader {
			node.markDown().signal(syscall.SIGKILL)
			node.daemon().wait()
			time.Sleep(time.Second)
			tc.restart(i)
		}
	}
	tc.await("the cluster is balanced and stable", func(a *pb.GetClusterResponse) bool {
		for _, n := range a.GetNodes() {
			if n.GetReplicas() != 3 {
				return false
			}
		}
		return clustertest.IsStable(a)
	})
	tc.node(3).check()
	if got := tc.node(3).countLikes(1); got != 20 {
		t.Errorf("note 1 has %d likes, want 20", got)
	}
}

// corruptMap stops a node and corrupts its saved cluster map.
func (tc *testCluster) corruptMap(i int) {
	tc.t.Helper()
	d := tc.nodes[i].markDown()
	d.signal(syscall.SIGTERM)
	d.wantExit(exitOK)
	path := filepath.Join(tc.nodes[i].dir, "MAP")
	b, err := os.ReadFile(path)
	if err != nil {
		tc.t.Fatal(err)
	}
	b[len(b)/2] ^= 1
	overwriteFile(tc.t, path, b)
}

// waitForReplicaDeletion waits until the node stores no replicas. A replica is deleted some time
// after its move has finished, and the cluster status does not show a leftover catalog replica.
func (n *clusterNode) waitForReplicaDeletion() {
	t := n.cluster.t
	t.Helper()
	conn, err := grpc.NewClient(n.peer, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(dialNode))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	poll.Until(t, "the node has deleted its replicas", func() bool {
		report, err := peerv1.NewClusterClient(conn).GetReplicas(testCtx(t), &peerv1.GetReplicasRequest{})
		return err == nil && len(report.GetReplicas()) == 0
	})
}

// The first node loses its saved cluster map after some, and later all, of its replicas have moved
// away. It must not recreate them as empty shards.
func TestCorruptMapDoesNotBootstrapAgain(t *testing.T) {
	simulate(t, testCorruptMapDoesNotBootstrapAgain)
}

func testCorruptMapDoesNotBootstrapAgain(t *testing.T) {
	tc := startClusterWithReplication(t, 2, 1)
	tc.await("each node has two shards", func(a *pb.GetClusterResponse) bool {
		return clustertest.IsStable(a) && a.GetNodes()[0].GetReplicas() == 2 && a.GetNodes()[1].GetReplicas() == 2
	})
	for i := range uint64(40) {
		tc.node(0).addLike(i+1, i%8+1)
	}
	firstNode, before := tc.id(0), tc.overview()
	checkData := func() {
		t.Helper()
		for note := range uint64(8) {
			if got := tc.node(0).countLikes(note + 1); got != 5 {
				t.Errorf("note %d has %d likes, want 5", note+1, got)
			}
		}
		if a := tc.node(0).overview(t); a.GetClusterId() != before.GetClusterId() || len(a.GetNodes()) != 2 {
			t.Errorf("got cluster %s with %d nodes, want %s with 2",
				a.GetClusterId(), len(a.GetNodes()), before.GetClusterId())
		}
	}
	tc.corruptMap(0)
	tc.restart(0)
	checkData()

	tc.retryWhileRejected("the drain is accepted", func() error {
		_, err := tc.node(1).cluster.DrainNode(testCtx(t), &pb.DrainNodeRequest{Node: firstNode})
		return err
	})
	tc.await("the first node has no replicas", func(a *pb.GetClusterResponse) bool {
		return hasNoReplicas(a, firstNode) && clustertest.IsStable(a)
	})
	tc.nodes[0].waitForReplicaDeletion()
	tc.corruptMap(0)
	launchWith(t, tc.proxy.env("0"), testenv.StartArgs(tc.nodes[0].dir, "--peer-addr", tc.nodes[0].peer)...).
		wantExit(exitFailed, "start it with --join")
	tc.nodes[0].start("--peer-addr", tc.nodes[0].peer, "--join", tc.nodes[1].peer)
	checkData()
}
