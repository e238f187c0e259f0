package e2e

import (
	"context"
	"math/rand"
	"slices"
	"syscall"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/peer"
)

// nemesis is a kind of fault, as in Jepsen. inject starts the fault, waits and ends it.
type nemesis struct {
	name   string
	inject func(tc *testCluster, rng *rand.Rand)
}

// nemeses returns all kinds of faults. Those that need a spare node do nothing without one.
func nemeses() []nemesis {
	return []nemesis{
		{"kill", crashNode}, {"pause", pauseNode},
		{"isolate", isolateNode}, {"one-way", partitionOneWay}, {"bridge", partitionPair},
		{"slow links", slowLinks}, {"resets", resetConnections},
		{"transfer", transferLeaderships}, {"move", drainAndReactivate}, {"split", splitRandomShard},
		{"skew", skewClocks}, {"stall", stallDisk},
	}
}

func sleepBetween(rng *rand.Rand, minMillis, maxMillis int) {
	time.Sleep(time.Duration(minMillis+rng.Intn(maxMillis-minMillis)) * time.Millisecond)
}

// crashNode kills a random node and restarts it.
func crashNode(tc *testCluster, rng *rand.Rand) {
	n := tc.nodes[rng.Intn(len(tc.nodes))]
	d := n.markDown()
	d.signal(syscall.SIGKILL)
	d.wait()
	sleepBetween(rng, 500, 2000)
	n.restart()
}

func pauseNode(tc *testCluster, rng *rand.Rand) {
	tc.pauseFor(rng.Intn(len(tc.nodes)), rng, 300, 2800)
}

// pauseFor suspends a node with SIGSTOP for a random time.
func (tc *testCluster) pauseFor(i int, rng *rand.Rand, minMillis, maxMillis int) {
	d := tc.node(i)
	d.pause()
	sleepBetween(rng, minMillis, maxMillis)
	d.signal(syscall.SIGCONT)
}

func isolateNode(tc *testCluster, rng *rand.Rand) {
	tc.isolate(rng.Intn(len(tc.nodes)))
	sleepBetween(rng, 500, 3500)
	tc.proxy.heal()
}

// partitionOneWay blocks either the inbound or the outbound traffic between a node and some of its
// peers.
func partitionOneWay(tc *testCluster, rng *rand.Rand) {
	i, outbound := rng.Intn(len(tc.nodes)), rng.Intn(2) == 0
	for j := range tc.nodes {
		switch {
		case i == j || rng.Intn(4) == 0:
		case outbound:
			tc.blockLink(i, j)
		default:
			tc.blockLink(j, i)
		}
	}
	sleepBetween(rng, 500, 3500)
	tc.proxy.heal()
}

// partitionPair partitions two nodes from each other. The remaining nodes can reach both.
func partitionPair(tc *testCluster, rng *rand.Rand) {
	order := rng.Perm(len(tc.nodes))
	tc.partition(order[0], order[1])
	sleepBetween(rng, 500, 3500)
	tc.proxy.heal()
}

// slowLinks adds latency and bandwidth limits to random links.
func slowLinks(tc *testCluster, rng *rand.Rand) {
	for i := range tc.nodes {
		for j := range tc.nodes {
			if i != j && rng.Intn(3) > 0 {
				tc.proxy.set(tc.nodes[i].name, tc.nodes[j].name, linkFault{
					delay: time.Duration(rng.Intn(200)) * time.Millisecond, rate: 20_000 + rng.Intn(1_000_000),
				})
			}
		}
	}
	sleepBetween(rng, 1000, 4000)
	tc.proxy.heal()
}

// resetConnections repeatedly resets the connections between random nodes.
func resetConnections(tc *testCluster, rng *rand.Rand) {
	for range 3 + rng.Intn(10) {
		order := rng.Perm(len(tc.nodes))
		tc.proxy.reset(tc.nodes[order[0]].name, tc.nodes[order[1]].name)
		sleepBetween(rng, 10, 300)
	}
}

// transferLeaderships moves the leadership of random shards to random replicas.
func transferLeaderships(tc *testCluster, rng *rand.Rand) {
	for _, s := range tc.tryOverview().GetShards() {
		if s.GetLeader() == "" || len(s.GetReplicas()) == 0 || rng.Intn(2) == 0 {
			continue
		}
		// The transfer may be rejected or time out.
		_ = tc.transfer(s, s.GetReplicas()[rng.Intn(len(s.GetReplicas()))].GetReplica())
	}
	sleepBetween(rng, 300, 1000)
}

// transfer requests a leadership transfer to the given replica.
func (tc *testCluster) transfer(s *pb.ClusterShard, replica string) error {
	addr := ""
	for _, n := range tc.tryOverview().GetNodes() {
		if n.GetId() == s.GetLeader() {
			addr = n.GetPeerAddr()
		}
	}
	c, err := peer.DialClient(addr, dialNode, nil)
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	_, err = c.ChangeMembers(ctx, &peerv1.ChangeMembersRequest{
		Shard: s.GetId(), Change: peerv1.ChangeMembersRequest_CHANGE_TRANSFER_LEADERSHIP, Replica: replica,
	})
	return err
}

// drainAndReactivate moves replicas off a random node and then lets them return.
func drainAndReactivate(tc *testCluster, rng *rand.Rand) {
	if len(tc.nodes) < 4 {
		return
	}
	overview := tc.tryOverview()
	if overview == nil {
		return
	}
	nodes := slices.DeleteFunc(overview.GetNodes(), func(n *pb.ClusterNode) bool { return n.GetState() != "active" })
	if len(nodes) < 4 {
		return
	}
	node := nodes[rng.Intn(len(nodes))].GetId()
	tc.tryEachNode(func(ctx context.Context, c pb.ClusterClient) error {
		_, err := c.DrainNode(ctx, &pb.DrainNodeRequest{Node: node})
		return err
	})
	sleepBetween(rng, 2000, 6000)
	tc.reactivateAll()
}

// maxSplitShards is the shard count, including the catalog, at which splitRandomShard stops
// splitting.
const maxSplitShards = 12

// splitRandomShard starts a split, often together with a partition or a leadership transfer. The
// split may still be running when the next fault starts.
func splitRandomShard(tc *testCluster, rng *rand.Rand) {
	overview := tc.tryOverview()
	if overview == nil || len(overview.GetShards()) >= maxSplitShards {
		return
	}
	s := overview.GetShards()[rng.Intn(len(overview.GetShards()))]
	if s.GetCatalog() || s.GetSplittingAt() > 0 || s.GetFirstSlot() == s.GetLastSlot() {
		return
	}
	at := s.GetFirstSlot() + 1 + uint32(rng.Intn(int(s.GetLastSlot()-s.GetFirstSlot())))
	injected := make(chan struct{})
	go func() {
		defer close(injected)
		sleepBetween(rand.New(rand.NewSource(int64(at))), 1, 300)
		switch voters := s.GetReplicas(); {
		case at%3 == 0:
			tc.isolate(int(at) % len(tc.nodes))
		case at%3 == 1 && s.GetLeader() != "" && len(voters) > 0:
			_ = tc.transfer(s, voters[int(at)%len(voters)].GetReplica())
		}
	}()
	tc.tryEachNode(func(ctx context.Context, c pb.ClusterClient) error {
		stream, err := c.SplitShard(ctx, &pb.SplitShardRequest{Shard: s.GetId(), At: at})
		for err == nil {
			var reply *pb.SplitShardResponse
			if reply, err = stream.Recv(); reply.GetDone() {
				return nil
			}
		}
		return err
	})
	<-injected
	tc.proxy.heal()
}

// reactivateAll cancels all drains. It retries because a concurrent map change can cause a
// rejection.
func (tc *testCluster) reactivateAll() {
	for range 20 {
		drained := false
		for _, n := range tc.tryOverview().GetNodes() {
			if n.GetState() == "active" {
				continue
			}
			drained = true
			tc.tryEachNode(func(ctx context.Context, c pb.ClusterClient) error {
				_, err := c.ActivateNode(ctx, &pb.ActivateNodeRequest{Node: n.GetId()})
				return err
			})
		}
		if !drained {
			return
		}
	}
}

// tryEachNode sends a request to each node in turn until it succeeds.
func (tc *testCluster) tryEachNode(do func(context.Context, pb.ClusterClient) error) {
	for i := range tc.nodes {
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		err := do(ctx, tc.node(i).cluster)
		cancel()
		if err == nil {
			return
		}
	}
}

// skewClocks temporarily shifts the clocks of random nodes by up to an hour in either direction.
func skewClocks(tc *testCluster, rng *rand.Rand) {
	for i := range tc.nodes {
		if rng.Intn(2) == 0 {
			tc.skew(i, time.Duration(rng.Int63n(int64(2*time.Hour)))-time.Hour)
		}
	}
	if rng.Intn(2) == 0 { // Start new terms while the clocks are skewed.
		transferLeaderships(tc, rng)
	}
	sleepBetween(rng, 500, 3000)
	for i := range tc.nodes {
		tc.skew(i, 0)
	}
}

// stallDisk temporarily blocks the disk writes of a random node. The longer stalls cost it its leaderships.
func stallDisk(tc *testCluster, rng *rand.Rand) {
	i := rng.Intn(len(tc.nodes))
	tc.stall(i, true)
	sleepBetween(rng, 300, 12_000)
	tc.stall(i, false)
}
