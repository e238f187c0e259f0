package e2e

import (
	"context"
	"fmt"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
	"github.com/lianadb/liana/server/testenv/freeport"
)

// testCluster is a cluster of lianad processes that connect to each other through a fault proxy.
// Inside simulate, it is a cluster of simulated nodes.
type testCluster struct {
	t          *testing.T
	proxy      faultController
	nodes      []*clusterNode
	commonArgs []string
	binary     string // if set, nodes start with this lianad, which has no fault injection
	forgotten  int    // number of nodes that the forget method has dropped

	mu       sync.Mutex
	launched []*process // includes processes that have exited
}

// clusterNode is a node of a testCluster. It outlives restarts of the process.
type clusterNode struct {
	cluster *testCluster
	name    string // name in the fault proxy
	dir     string
	peer    string   // peer address
	args    []string // additional arguments of this node
	mu      sync.Mutex
	d       *daemon
	up      bool
}

// startCluster starts a cluster and waits until every shard has three voters. It has four shards instead of
// the default of one, so that most edges cross shards.
func startCluster(t *testing.T, nodes int, args ...string) *testCluster {
	t.Helper()
	return startClusterWithReplication(t, nodes, 3, args...)
}

func startClusterWithReplication(t *testing.T, nodes, replication int, args ...string) *testCluster {
	t.Helper()
	if simulation == nil {
		testenv.Integration(t)
	}
	tc := newEmptyCluster(t, args...)
	layout := clustertest.Layout{Nodes: nodes, Replication: replication, Shards: 4}
	tc.dumpGoroutinesIfStuck(func() { clustertest.Form(t, layout, tc.addNode) })
	return tc
}

// newEmptyCluster returns a cluster without nodes. args apply to every node that is added. Unless they
// say otherwise, the only setting that differs from the default is that leaders are spread. Otherwise one
// node would lead all shards, and no delivery would cross the network.
func newEmptyCluster(t *testing.T, args ...string) *testCluster {
	t.Helper()
	args = append([]string{"--spread-leaders"}, args...)
	return &testCluster{t: t, proxy: newFaultController(t), commonArgs: args}
}

// faultController injects faults into the links and hosts of named nodes. See faultProxy for the methods.
type faultController interface {
	env(name string) []string
	register(name, addr string)
	set(from, to string, f linkFault)
	heal()
	reset(one, other string)
	setHostFaults(name string, change func(*hostFaults))
}

func newFaultController(t *testing.T) faultController {
	t.Helper()
	if simulation != nil {
		return &simulatedFaults{hosts: map[string]hostFaults{}}
	}
	proxy, err := newFaultProxy()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(proxy.close)
	return proxy
}

func startThreeNodes(t *testing.T, args ...string) *testCluster {
	t.Helper()
	return startCluster(t, 3, args...)
}

func (tc *testCluster) addNode(args ...string) *clusterNode {
	tc.t.Helper()
	n := &clusterNode{
		cluster: tc, name: fmt.Sprint(len(tc.nodes) + tc.forgotten), dir: filepath.Join(tc.t.TempDir(), "data"),
	}
	tc.nodes = append(tc.nodes, n)
	n.start(append(args, "--peer-addr", freeport.Addr())...)
	return n
}

// create adds the first node, and creates an empty cluster from its arguments.
func (tc *testCluster) create(args ...string) *clusterNode {
	tc.t.Helper()
	n := tc.addNode(append(args, "--await-init")...)
	n.Init(tc.t)
	return n
}

// join adds a node that joins through the first running node.
func (tc *testCluster) join() *clusterNode {
	tc.t.Helper()
	for _, n := range tc.nodes {
		if n.up {
			return tc.addNode("--join", n.peer)
		}
	}
	tc.t.Fatal("no node to join")
	return nil
}

// forget drops a node that has left the cluster, so that faults no longer choose it.
func (tc *testCluster) forget(n *clusterNode) {
	tc.nodes = slices.DeleteFunc(tc.nodes, func(other *clusterNode) bool { return other == n })
	tc.forgotten++
}

// readmit reverses forget.
func (tc *testCluster) readmit(n *clusterNode) {
	tc.nodes = append(tc.nodes, n)
	tc.forgotten--
}

// destroy kills the node and deletes its data.
func (n *clusterNode) destroy() {
	n.cluster.t.Helper()
	d := n.markDown()
	d.signal(syscall.SIGKILL)
	d.wait()
	if err := os.RemoveAll(n.dir); err != nil {
		n.cluster.t.Fatal(err)
	}
}

// loseAllData restarts all nodes with empty disks and the same flags, as docs/scale.md recommends them. They then
// wait for a cluster with the given number of shards. tc must have no gateway.
func (tc *testCluster) loseAllData(shards int) {
	tc.t.Helper()
	var peers []string
	for _, n := range tc.nodes {
		n.destroy()
		peers = append(peers, n.peer)
	}

	replication := "3"
	if len(tc.nodes) < 3 {
		replication = "1"
	}
	for _, n := range tc.nodes {
		n.start("--await-init", "--peer-addr", n.peer, "--join", strings.Join(peers, ","),
			"--replication", replication, "--shards", fmt.Sprint(shards))
	}
}

func (n *clusterNode) start(args ...string) {
	n.cluster.t.Helper()
	launched := n.launch(args...)
	if slices.Contains(args, "--await-init") {
		n.adopt(launched.listening())
		return
	}
	n.waitForStart(launched)
}

func (n *clusterNode) launch(args ...string) *process {
	n.cluster.t.Helper()

	// Any test may create API keys, which the nodes allow only with this flag or with TLS between them.
	args = startArgs(n.cluster.t, n.dir, slices.Concat([]string{"--insecure"}, n.cluster.commonArgs, n.args, args))
	var launched *process
	if n.cluster.binary == "" {
		launched = launchWith(n.cluster.t, n.cluster.proxy.env(n.name), args...)
	} else {
		launched = launchCommand(n.cluster.t, nil, exec.Command(n.cluster.binary, args...))
	}
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	launched.peer = n.peer
	n.cluster.launched = append(n.cluster.launched, launched)
	return launched
}

// waitForStart waits for the startup line of a process and makes it the node's current process.
func (n *clusterNode) waitForStart(launched *process) {
	n.cluster.t.Helper()
	n.adopt(launched.daemon())
}

func (n *clusterNode) adopt(d *daemon) {
	n.mu.Lock()
	defer n.mu.Unlock()
	d.clustered, d.peer = true, d.info["peer"]
	n.d, n.up, n.peer = d, true, d.info["peer"]
	n.cluster.proxy.register(n.name, n.peer)
}

// restart starts a stopped node with the same data and peer address.
func (n *clusterNode) restart() {
	n.cluster.t.Helper()
	n.start("--peer-addr", n.peer)
	n.daemon().awaitReady()
}

func (n *clusterNode) daemon() *daemon {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.d
}

// These methods implement clustertest.Member.

func (n *clusterNode) Peer() string { return n.peer }

func (n *clusterNode) Running() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.up
}

func (n *clusterNode) Init(t testing.TB) {
	t.Helper()
	n.daemon().initCluster()
}

func (n *clusterNode) AwaitReady(t testing.TB) {
	t.Helper()
	n.daemon().startup.WaitReady(t)
}

func (n *clusterNode) GetCluster(ctx context.Context) (*pb.GetClusterResponse, error) {
	return n.daemon().cluster.GetCluster(ctx, &pb.GetClusterRequest{})
}

// leaderLostQuorum reports whether any leader stepped down after losing contact with its followers.
// An overloaded machine can cause this, but a graceful shutdown cannot.
func (tc *testCluster) leaderLostQuorum() bool {
	tc.mu.Lock()
	defer tc.mu.Unlock()
	return slices.ContainsFunc(tc.launched, func(p *process) bool {
		return strings.Contains(p.stderr.String(), "failed to contact quorum of nodes, stepping down")
	})
}

// omitLogs keeps a failed test from printing the logs of the processes that have been launched.
func (tc *testCluster) omitLogs() {
	for _, p := range tc.launched {
		p.omitLog = true
	}
}

// markDown stops the harness from sending requests to the node, and returns its process.
func (n *clusterNode) markDown() *daemon {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.up = false
	return n.d
}

func (tc *testCluster) node(i int) *daemon { return tc.nodes[i].daemon() }
func (tc *testCluster) restart(i int)      { tc.nodes[i].restart() }

// tryOverview returns the cluster status from the first node that responds, or nil.
func (tc *testCluster) tryOverview() *pb.GetClusterResponse { return clustertest.Status(tc.nodes) }

func (tc *testCluster) overview() *pb.GetClusterResponse {
	tc.t.Helper()
	resp := tc.tryOverview()
	if resp == nil {
		tc.t.Fatal("no node returned the cluster status")
	}
	return resp
}

// waitForStable waits until the catalog and every shard have a leader and all their voters, and no
// move or split is running.
func (tc *testCluster) waitForStable() {
	tc.t.Helper()
	tc.dumpGoroutinesIfStuck(func() { clustertest.WaitStable(tc.t, tc.nodes) })
}

// dumpGoroutinesIfStuck calls wait, and then calls dumpGoroutines if wait has ended the test.
func (tc *testCluster) dumpGoroutinesIfStuck(wait func()) {
	tc.t.Helper()
	returned := false
	defer func() {
		if !returned {
			tc.dumpGoroutines()
		}
	}()

	wait()
	returned = true
}

// dumpGoroutines makes all nodes print their goroutine stacks and exit.
func (tc *testCluster) dumpGoroutines() {
	for _, n := range tc.nodes {
		n.mu.Lock()
		d, up := n.d, n.up
		n.up = false
		n.mu.Unlock()
		if up {
			d.signal(syscall.SIGQUIT)
			d.wait()
		}
	}
}

// allHaveLeaders reports whether the catalog and every shard have a leader.
func allHaveLeaders(a *pb.GetClusterResponse) bool { return len(leaders(a)) == len(a.GetShards()) }

// busiestLeader returns the index of the node that leads the most shards.
func (tc *testCluster) busiestLeader() int {
	return clustertest.BusiestLeader(tc.overview(), tc.nodes)
}

func (tc *testCluster) id(i int) string {
	for _, n := range tc.overview().GetNodes() {
		if n.GetPeerAddr() == tc.nodes[i].peer {
			return n.GetId()
		}
	}
	return ""
}

// partition blocks traffic between two nodes in both directions.
func (tc *testCluster) partition(i, j int) {
	tc.blockLink(i, j)
	tc.blockLink(j, i)
}

// blockLink blocks traffic from node i to node j.
func (tc *testCluster) blockLink(i, j int) {
	tc.proxy.set(tc.nodes[i].name, tc.nodes[j].name, linkFault{blocked: true})
}

// isolate partitions a node from all others.
func (tc *testCluster) isolate(i int) {
	for j := range tc.nodes {
		if j != i {
			tc.partition(i, j)
		}
	}
}

func (tc *testCluster) skew(i int, by time.Duration) {
	tc.proxy.setHostFaults(tc.nodes[i].name, func(f *hostFaults) { f.skew = by })
}

func (tc *testCluster) stall(i int, stalled bool) {
	tc.proxy.setHostFaults(tc.nodes[i].name, func(f *hostFaults) { f.stalled = stalled })
}

// retryOnAnyNode retries a request on random nodes until it succeeds. If rng is nil, it tries them
// in order.
func retryOnAnyNode(t *testing.T, tc *testCluster, rng *rand.Rand, call func(context.Context, *daemon) error) {
	var err error
	for attempt, deadline := 0,
		time.Now().Add(2*time.Minute); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		attempt++
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		at := attempt % len(tc.nodes)
		if rng != nil {
			at = rng.Intn(len(tc.nodes))
		}
		err = call(ctx, tc.node(at))
		cancel()
		if err == nil {
			return
		}
	}
	t.Errorf("not acknowledged within two minutes: %v", err)
}

func nodeAt(a *pb.GetClusterResponse, peer string) *pb.ClusterNode {
	for _, n := range a.GetNodes() {
		if n.GetPeerAddr() == peer && n.GetState() != "removed" {
			return n
		}
	}
	return nil
}

func hasNoReplicas(a *pb.GetClusterResponse, node string) bool {
	for _, s := range a.GetShards() {
		for _, r := range slices.Concat(s.GetReplicas(), s.GetReadReplicas()) {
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

func nodeState(a *pb.GetClusterResponse, id string) string {
	for _, n := range a.GetNodes() {
		if n.GetId() == id {
			return n.GetState()
		}
	}
	return ""
}

// leaders returns the leader's node ID for the catalog and each shard that has one.
func leaders(a *pb.GetClusterResponse) map[uint32]string {
	out := map[uint32]string{}
	for _, s := range a.GetShards() {
		if s.GetLeader() != "" {
			out[s.GetId()] = s.GetLeader()
		}
	}
	return out
}
