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
		return simulatedFaults{t}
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
	p := &clusterNode{
		cluster: tc, name: fmt.Sprint(len(tc.nodes) + tc.forgotten), dir: filepath.Join(tc.t.TempDir(), "data"),
	}
	tc.nodes = append(tc.nodes, p)
	p.start(append(args, "--peer-addr", freeport.Addr())...)
	return p
}

// create adds the first node, and creates an empty cluster from its arguments.
func (tc *testCluster) create(args ...string) *clusterNode {
	tc.t.Helper()
	p := tc.addNode(append(args, "--await-init")...)
	p.Init(tc.t)
	return p
}

// join adds a node that joins through the first running node.
func (tc *testCluster) join() *clusterNode {
	tc.t.Helper()
	for _, p := range tc.nodes {
		if p.up {
			return tc.addNode("--join", p.peer)
		}
	}
	tc.t.Fatal("no node to join")
	return nil
}

// forget drops a node that has left the cluster, so that faults no longer choose it.
func (tc *testCluster) forget(p *clusterNode) {
	tc.nodes = slices.DeleteFunc(tc.nodes, func(other *clusterNode) bool { return other == p })
	tc.forgotten++
}

// readmit reverses forget.
func (tc *testCluster) readmit(p *clusterNode) {
	tc.nodes = append(tc.nodes, p)
	tc.forgotten--
}

// destroy kills the node and deletes its data.
func (p *clusterNode) destroy() {
	p.cluster.t.Helper()
	d := p.markDown()
	d.signal(syscall.SIGKILL)
	d.wait()
	if err := os.RemoveAll(p.dir); err != nil {
		p.cluster.t.Fatal(err)
	}
}

// loseAllData restarts all nodes with empty disks and the same flags, as docs/scale.md recommends them. They then
// wait for a cluster with the given number of shards. tc must have no gateway.
func (tc *testCluster) loseAllData(shards int) {
	tc.t.Helper()
	var peers []string
	for _, p := range tc.nodes {
		p.destroy()
		peers = append(peers, p.peer)
	}

	replication := "3"
	if len(tc.nodes) < 3 {
		replication = "1"
	}
	for _, p := range tc.nodes {
		p.start("--await-init", "--peer-addr", p.peer, "--join", strings.Join(peers, ","),
			"--replication", replication, "--shards", fmt.Sprint(shards))
	}
}

func (p *clusterNode) start(args ...string) {
	p.cluster.t.Helper()
	launched := p.launch(args...)
	if slices.Contains(args, "--await-init") {
		p.adopt(launched.listening())
		return
	}
	p.waitForStart(launched)
}

func (p *clusterNode) launch(args ...string) *process {
	p.cluster.t.Helper()
	args = startArgs(p.cluster.t, p.dir, slices.Concat(p.cluster.commonArgs, p.args, args))
	var launched *process
	if p.cluster.binary == "" {
		launched = launchWith(p.cluster.t, p.cluster.proxy.env(p.name), args...)
	} else {
		launched = launchCommand(p.cluster.t, nil, exec.Command(p.cluster.binary, args...))
	}
	p.cluster.mu.Lock()
	defer p.cluster.mu.Unlock()
	launched.peer = p.peer
	p.cluster.launched = append(p.cluster.launched, launched)
	return launched
}

// waitForStart waits for the startup line of a process and makes it the node's current process.
func (p *clusterNode) waitForStart(launched *process) {
	p.cluster.t.Helper()
	p.adopt(launched.daemon())
}

func (p *clusterNode) adopt(d *daemon) {
	p.mu.Lock()
	defer p.mu.Unlock()
	d.clustered, d.peer = true, d.info["peer"]
	p.d, p.up, p.peer = d, true, d.info["peer"]
	p.cluster.proxy.register(p.name, p.peer)
}

// restart starts a stopped node with the same data and peer address.
func (p *clusterNode) restart() {
	p.cluster.t.Helper()
	p.start("--peer-addr", p.peer)
	p.daemon().awaitReady()
}

func (p *clusterNode) daemon() *daemon {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.d
}

// These methods implement clustertest.Member.

func (p *clusterNode) Peer() string { return p.peer }

func (p *clusterNode) Running() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.up
}

func (p *clusterNode) Init(t testing.TB) {
	t.Helper()
	p.daemon().initCluster()
}

func (p *clusterNode) AwaitReady(t testing.TB) {
	t.Helper()
	p.daemon().startup.WaitReady(t)
}

func (p *clusterNode) GetCluster(ctx context.Context) (*pb.GetClusterResponse, error) {
	return p.daemon().cluster.GetCluster(ctx, &pb.GetClusterRequest{})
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
func (p *clusterNode) markDown() *daemon {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.up = false
	return p.d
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
	for _, p := range tc.nodes {
		p.mu.Lock()
		d, up := p.d, p.up
		p.up = false
		p.mu.Unlock()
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
	tc.proxy.setHostFaults(tc.nodes[i].name, func(o *hostFaults) { o.skew = by })
}

func (tc *testCluster) stall(i int, stalled bool) {
	tc.proxy.setHostFaults(tc.nodes[i].name, func(o *hostFaults) { o.stalled = stalled })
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
