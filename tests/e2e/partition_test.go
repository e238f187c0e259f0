package e2e

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/peer"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// partitionCase is a network fault that the cluster must serve through.
type partitionCase struct {
	name  string
	rules []firewallRule
	// broken reports whether one node can no longer dial another. It is nil if the fault is random.
	broken  func(from, to int) bool
	restart bool // whether to restart the affected node during the fault
	short   bool // whether the case also runs without LIANA_LONG
}

// partitionCases returns the faults of node x, and of its link to node y.
func partitionCases(nodes, x, y int) []partitionCase {
	const port = "tcp dport " + peerPort
	toX := func(_, to int) bool { return to == x }
	fromX := func(from, _ int) bool { return from == x }
	between := func(from, to int) bool {
		forward := from == x && to == y
		backward := from == y && to == x
		return forward || backward
	}
	in := func(rule string) firewallRule { return firewallRule{x, "input", rule} }
	out := func(rule string) firewallRule { return firewallRule{x, "output", rule} }
	fromY, toY := "ip saddr "+nodeIP(y)+" ", "ip daddr "+nodeIP(y)+" "
	var loss []firewallRule
	for i := range nodes {
		loss = append(loss, firewallRule{i, "input", "numgen random mod 100 < 5 drop"})
	}
	return []partitionCase{
		{name: "port drops all packets", rules: []firewallRule{in(port + " drop")}, broken: toX, short: true},
		{
			name: "port drops new connections", rules: []firewallRule{in(port + " ct state new drop")},
			broken: toX, restart: true,
		},
		{name: "port resets connections", rules: []firewallRule{in(port + " reject with tcp reset")}, broken: toX},
		{name: "no packets to other ports", rules: []firewallRule{out(port + " drop")}, broken: fromX},
		{
			name: "no new outgoing connections", rules: []firewallRule{out(port + " ct state new drop")},
			broken: fromX, restart: true,
		},
		{
			name: "link drops all packets", rules: []firewallRule{in(fromY + "drop"), out(toY + "drop")},
			broken: between, short: true,
		},
		{name: "link drops one direction", rules: []firewallRule{in(fromY + "drop")}, broken: between},
		{
			name:   "link drops new connections",
			rules:  []firewallRule{in(fromY + "ct state new drop"), out(toY + "ct state new drop")},
			broken: between, restart: true,
		},
		{name: "packet loss", rules: loss},
	}
}

// TestPartialPartitions breaks links with nftables. It logs the recovery times without asserting them,
// because they depend on the load of the machine.
func TestPartialPartitions(t *testing.T) {
	if !enterSandbox(t) {
		return
	}
	type topology struct {
		name              string
		storage, gateways int
	}
	topologies := []topology{{"three nodes", 3, 0}}
	if testscale.Long() {
		topologies = append(topologies, topology{"five nodes", 5, 0}, topology{"gateway", 3, 1})
	}
	for _, top := range topologies {
		t.Run(top.name, func(t *testing.T) {
			nc := startNetnsCluster(t, top.storage, top.gateways)
			nc.setFirewall(t)
			for i, c := range partitionCases(len(nc.nodes), 0, 0) {
				if !c.short && !testscale.Long() {
					continue
				}
				t.Run(c.name, func(t *testing.T) {
					// The fault always involves the catalog leader. With a gateway, it is at the other end.
					x := nc.awaitBalanced(t)
					y := (x + 1) % top.storage
					if top.gateways > 0 && strings.HasPrefix(c.name, "link") {
						x, y = top.storage, x
					}
					nc.runPartitionCase(t, partitionCases(len(nc.nodes), x, y)[i], x)
				})
			}
			if testscale.Long() {
				t.Run("isolation", nc.testIsolation)
			}
			nc.awaitBalanced(t)
			nc.verifyConsistent()
		})
	}
}

// A node that has no path to the others must be the only one that is not ready.
func (nc netnsCluster) testIsolation(t *testing.T) {
	nc.awaitBalanced(t)
	last := len(nc.nodes) - 1
	nc.setFirewall(t, firewallRule{last, "output", "drop"})
	defer nc.setFirewall(t)
	rest := netnsCluster{&testCluster{t: nc.t, nodes: nc.nodes[:last]}}
	rest.awaitRecovery(t, "of the other nodes")
	poll.Until(t, "only the isolated node is not ready", func() bool {
		return nc.readyNodes(t) == last && rest.readyNodes(t) == last
	})
}

// awaitBalanced waits until all nodes report a healthy cluster in which every storage node leads a shard.
// It returns the index of the catalog leader.
func (nc netnsCluster) awaitBalanced(t *testing.T) (catalogLeader int) {
	t.Helper()
	for i := range nc.nodes {
		poll.Until(t, "a healthy and balanced cluster", func() bool {
			a, _ := nc.node(i).cluster.GetCluster(t.Context(), &pb.GetClusterRequest{})
			for _, s := range a.GetShards() {
				if s.GetCatalog() {
					catalogLeader = slices.IndexFunc(nc.nodes, func(node *clusterNode) bool {
						return nodeAt(a, node.peer).GetId() == s.GetLeader()
					})
				}
			}
			return clustertest.IsStable(a) && a.GetHealth().GetState() == "healthy" &&
				!slices.ContainsFunc(a.GetNodes(), func(n *pb.ClusterNode) bool {
					return slices.Contains(n.GetRoles(), "storage") && n.GetLeaders() == 0
				})
		})
	}
	return catalogLeader
}

func (nc netnsCluster) runPartitionCase(t *testing.T, c partitionCase, x int) {
	probe := startCallProbe(nc.nodes)
	stopProbe := sync.OnceValue(probe.stop)
	defer stopProbe()

	nc.setFirewall(t, c.rules...)
	defer nc.setFirewall(t)
	nc.awaitRecovery(t, "after the fault")
	t.Logf("without retries, %v", stopProbe())

	if c.broken != nil {
		for i := range nc.nodes {
			poll.Until(t, "the status names exactly the broken links",
				func() bool { return nc.reportsBrokenLinks(t, i, c.broken) })
		}
	}
	if c.restart { // Until now, the connections from before the fault have kept working.
		nc.nodes[x].kill()
		nc.startNode(nc.t, x)
		nc.awaitRecovery(t, "after a restart")
	}
}

func (nc netnsCluster) reportsBrokenLinks(t *testing.T, viewer int, broken func(from, to int) bool) bool {
	a, _ := nc.node(viewer).cluster.GetCluster(t.Context(), &pb.GetClusterRequest{})
	for from, n := range nc.nodes {
		for to, other := range nc.nodes {
			reported := slices.ContainsFunc(a.GetHealth().GetProblems(), func(problem *pb.HealthProblem) bool {
				return problem.GetCondition() == "link_broken" && problem.GetNode() == nodeAt(a, n.peer).GetId() &&
					strings.Contains(problem.GetMessage(), other.peer)
			})
			if from != to && reported != broken(from, to) {
				return false
			}
		}
	}
	return a.GetHealth().GetState() == "degraded"
}

// awaitRecovery sends requests through every node. It returns once there has been a period in which all
// nodes were ready, all requests succeeded and no Raft group had an election.
func (nc netnsCluster) awaitRecovery(t *testing.T, when string) {
	t.Helper()
	period := testscale.RaiseForLong(3*time.Second, 15*time.Second) // longer than a cycle of the leader balancer
	start := time.Now()
	var mu sync.Mutex
	var lastErr error
	var longestOutage time.Duration
	lastTrouble, lastElection, fewestReady := start, start, len(nc.nodes)
	lastSuccess := slices.Repeat([]time.Time{start}, len(nc.nodes))

	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for i := range nc.nodes {
		clients.Go(func() {
			for failed := true; ctx.Err() == nil; time.Sleep(250 * time.Millisecond) {
				// The timeout grows, so that an overloaded machine only delays the result.
				attempt, cancel := context.WithTimeout(ctx, 5*time.Second+time.Since(start)/2)
				err := useAllShards(attempt, t, nc.node(i), i)
				cancel()
				mu.Lock()
				if err != nil {
					lastErr = fmt.Errorf("node %d: %w", i, err)
				} else {
					longestOutage, lastSuccess[i] = max(longestOutage, time.Since(lastSuccess[i])), time.Now()
				}
				if err != nil || failed {
					lastTrouble = time.Now()
				}
				failed = err != nil
				mu.Unlock()
			}
		})
	}
	for terms := nc.terms(t); ; time.Sleep(500 * time.Millisecond) {
		ready, current := nc.readyNodes(t), nc.terms(t)
		mu.Lock()
		if !maps.Equal(terms, current) {
			lastTrouble, lastElection = time.Now(), time.Now()
		}
		terms = current
		fewestReady = min(fewestReady, ready)
		if ready < len(nc.nodes) {
			lastTrouble = time.Now()
		}
		stable := slices.MinFunc(lastSuccess, time.Time.Compare).Sub(lastTrouble) > period
		summary := fmt.Sprintf("longest outage of a node %.1fs, last election at %.1fs, stable from %.1fs, "+
			"at least %d of %d nodes ready",
			longestOutage.Seconds(), lastElection.Sub(start).Seconds(), lastTrouble.Sub(start).Seconds(),
			fewestReady, len(nc.nodes))
		err := lastErr
		mu.Unlock()
		if stable {
			t.Logf("recovery %s: %s", when, summary)
			return
		}
		if time.Since(start) > 3*time.Minute {
			t.Fatalf("no recovery %s: %s; last error: %v", when, summary, err)
		}
	}
}

// useAllShards sends requests through one node that need every link: likes between all pairs of shards,
// reads of their inverse edges with a token and linearizably, and a write to the catalog.
func useAllShards(ctx context.Context, t *testing.T, d *daemon, node int) error {
	first := uint64(time.Now().UnixMicro())*10_000 + uint64(node)*1000
	req := &pb.MutateEdgesRequest{Wait: pb.Wait_BOTH}
	for id := first; id < first+100; id++ {
		req.Mutations = append(req.Mutations,
			&pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: pb.FormatID(id), DstId: pb.FormatID(id + 100)})
	}
	resp, err := d.graph.MutateEdges(ctx, req)
	if err != nil {
		return err
	}
	if errs := resp.GetErrors(); len(errs) > 0 {
		return fmt.Errorf("%d mutations failed: %v", len(errs), errs[0])
	}
	for i := range uint64(6) {
		level := []*pb.Consistency{{Token: resp.GetToken()}, {Level: pb.ReadLevel_LINEARIZABLE}}[i%2]
		count, err := d.graph.CountEdges(ctx, &pb.CountEdgesRequest{
			Vertex: note(first + 100 + i), Type: "like", Direction: pb.Direction_IN, Consistency: level,
		})
		if err != nil {
			return err
		}
		if count.GetCount() != 1 {
			t.Errorf("node %d with %v: got %d likes, want 1", node, level, count.GetCount())
		}
	}
	_, err = d.cluster.SetReplication(ctx, &pb.SetReplicationRequest{Replicas: 3})
	return err
}

func (nc netnsCluster) readyNodes(t *testing.T) (ready int) {
	for i := range nc.nodes {
		probe := &readinessProbe{t: t, http: nc.node(i).info["http"]}
		if code, _ := probe.get(t.Context(), "/readyz"); code == http.StatusOK {
			ready++
		}
	}
	return ready
}

// terms returns the highest Raft term of the catalog and of each shard.
func (nc netnsCluster) terms(t *testing.T) map[uint32]uint64 {
	terms := map[uint32]uint64{}
	for _, n := range nc.nodes {
		client, err := peer.DialClient(n.peer, nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		report, _ := client.GetReplicas(t.Context()) // The other replicas usually have the same terms.
		_ = client.Close()
		for _, r := range report.GetReplicas() {
			terms[r.GetShard()] = max(terms[r.GetShard()], r.GetTerm())
		}
	}
	return terms
}
