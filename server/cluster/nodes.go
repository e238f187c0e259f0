package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/kv/clock"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/cluster/internal/clustercheck"
	"github.com/lianadb/liana/server/peer"
)

// nodeClients sends requests to any node. Requests to this node bypass the network.
type nodeClients struct {
	self     string
	maps     *catalog.MapCache
	pool     *peer.Pool
	replicas *localReplicas
	reporter *reporter
	standbys standbyTracker // learns from every poll
}

// Map returns the latest known cluster map.
func (c *nodeClients) Map() *catalog.Map { return c.maps.Map() }

// Poll requests a status report from every node and returns the reports keyed by node ID.
// Unreachable nodes are omitted.
func (c *nodeClients) Poll(ctx context.Context, mp *catalog.Map) nodeReports {
	reports, _ := c.pollWithClocks(ctx, mp)
	return reports
}

// now returns the cluster time.
func (c *nodeClients) now() time.Time { return c.reporter.clock.Now() }

// pollWithClocks is like Poll, but also returns a sample of each node's clocks.
func (c *nodeClients) pollWithClocks(ctx context.Context, mp *catalog.Map) (nodeReports, map[string]clock.Sample) {
	start := time.Now()
	reports, samples := c.pollNodes(ctx, mp.Nodes)
	c.standbys.observe(mp, reports, start)
	return reports, samples
}

func (c *nodeClients) pollNodes(ctx context.Context, nodes []catalog.Node) (nodeReports, map[string]clock.Sample) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()

	var mu sync.Mutex
	var wg sync.WaitGroup
	out := nodeReports{}
	samples := map[string]clock.Sample{}
	for _, n := range nodes {
		if n.State == catalog.Removed {
			continue
		}

		wg.Go(func() {
			_, sent := c.reporter.clock.Read()
			res, err := c.report(ctx, n.ID)
			if err != nil {
				return
			}
			_, received := c.reporter.clock.Read()

			mu.Lock()
			out[n.ID] = res
			samples[n.ID] = clock.Sample{Reading: ReadingOf(res), Sent: sent, Received: received}
			mu.Unlock()
		})
	}

	wg.Wait()
	return out, samples
}

func (c *nodeClients) report(ctx context.Context, node string) (*peerv1.GetReplicasResponse, error) {
	if node == c.self {
		return c.reporter.report()
	}
	client, err := c.pool.Client(node)
	if err != nil {
		return nil, err
	}
	return client.GetReplicas(ctx)
}

// standbyCallTimeout limits the calls that create and destroy replicas in a standby region. The changes of the
// shard's voters wait for those calls.
const standbyCallTimeout = 3 * time.Second

func (c *nodeClients) withReplicaTimeout(ctx context.Context, node string) (context.Context, context.CancelFunc) {
	if c.Map().IsNonVotingStandby(node) {
		return context.WithTimeout(ctx, standbyCallTimeout)
	}
	return context.WithCancel(ctx)
}

func (c *nodeClients) prepare(ctx context.Context, node string, id uint32) (string, error) {
	if node == c.self {
		return c.replicas.prepare(id)
	}
	client, err := c.pool.Client(node)
	if err != nil {
		return "", err
	}

	ctx, cancel := c.withReplicaTimeout(ctx, node)
	defer cancel()
	res, err := client.PrepareReplica(ctx, &peerv1.PrepareReplicaRequest{Shard: id})
	return res.GetReplica(), err
}

func (c *nodeClients) destroy(ctx context.Context, node string, id uint32, replica string) error {
	if node == c.self {
		return c.replicas.destroy(id, replica)
	}
	client, err := c.pool.Client(node)
	if err != nil {
		return err
	}

	ctx, cancel := c.withReplicaTimeout(ctx, node)
	defer cancel()
	_, err = client.DestroyReplica(ctx, &peerv1.DestroyReplicaRequest{Shard: id, Replica: replica})
	return err
}

func (c *nodeClients) change(
	ctx context.Context, node string, id uint32, kind peerv1.ChangeMembersRequest_Change, replica string,
) error {
	req := &peerv1.ChangeMembersRequest{Shard: id, Change: kind, Replica: replica}
	if node == c.self {
		return c.replicas.changeMembers(ctx, req)
	}
	client, err := c.pool.Client(node)
	if err != nil {
		return err
	}
	_, err = client.ChangeMembers(ctx, req)
	return err
}

func (c *nodeClients) split(ctx context.Context, node string, id, child uint32, at uint16) (uint16, error) {
	req := &peerv1.SplitShardRequest{Shard: id, Child: child, At: uint32(at)}
	if node == c.self {
		return c.replicas.split(ctx, req)
	}
	client, err := c.pool.Client(node)
	if err != nil {
		return 0, err
	}
	res, err := client.SplitShard(ctx, req)
	return uint16(res.GetAt()), err
}

// Leaders returns the leader of each shard that has one. It does not wait for the nodes of a standby region.
// It fails if a shard has stopped.
func (c *nodeClients) Leaders(ctx context.Context, mp *catalog.Map) (map[uint32]string, error) {
	nodes := slices.DeleteFunc(slices.Clone(mp.Nodes), func(n catalog.Node) bool { return mp.IsNonVotingStandby(n.ID) })
	reports, _ := c.pollNodes(ctx, nodes)
	if err := checkNoneStopped(mp, reports); err != nil {
		return nil, err
	}
	return leadersOf(raftGroups(reports)), nil
}

// Topology implements clustercheck.Cluster.
func (c *nodeClients) Topology(ctx context.Context) clustercheck.Topology {
	mp := c.Map()
	reports := c.Poll(ctx, mp)
	groups := raftGroups(reports)

	// Health reports the failed replicas of a standby. They must not keep a check from succeeding.
	standby := map[string]bool{}
	for _, n := range mp.Nodes {
		standby[n.ID] = mp.IsNonVotingStandby(n.ID)
		if standby[n.ID] && slices.ContainsFunc(reports[n.ID].GetReplicas(), (*peerv1.Replica).GetFailed) {
			delete(reports, n.ID)
		}
	}
	failed, _ := failedReplicas(reports, groups)

	t := clustercheck.Topology{
		Map:         mp,
		Unreachable: unreachableNodes(mp, reports),
		Diverged:    checkNoneDiverged(failed),
		Leaders:     leadersOf(groups),
		Members:     map[uint32][]string{},
		OutboxStuck: outboxStuck(reports),
		Healthy:     len(failed) == 0 && fullyReplicated(mp, groups),
		Learners:    map[uint32][]string{},
		Standby:     standby,
		Stopped:     checkNoneStopped(mp, reports),
	}

	for _, s := range mp.Shards {
		for _, m := range groups[s.ID].members {
			t.Members[s.ID] = append(t.Members[s.ID], m.node)
			if !m.voter {
				t.Learners[s.ID] = append(t.Learners[s.ID], m.node)
			}
		}
	}
	return t
}

// Checker implements clustercheck.Cluster.
func (c *nodeClients) Checker(node string) (peer.Checker, error) {
	if node == c.self {
		return c.replicas.shards, nil
	}
	return c.pool.Client(node)
}

// BackupSource implements clusterbackup.Cluster.
func (c *nodeClients) BackupSource(node string) (peer.BackupSource, error) {
	if node == c.self {
		return c.replicas.shards, nil
	}
	return c.pool.Client(node)
}
