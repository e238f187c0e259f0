package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/kv/background"
	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/health"
)

const (
	// The poll interval starts at firstPollInterval and doubles, because health changes quickly at
	// startup.
	firstPollInterval = 50 * time.Millisecond
	minPollInterval   = time.Second
	// pollIntervalPerNode is multiplied by the number of nodes to get the poll interval, so that each
	// node sends at most about 10 requests per second.
	pollIntervalPerNode = 100 * time.Millisecond
	// unconfirmedSpeedup shortens the interval while the node cannot serve because its time is not confirmed.
	unconfirmedSpeedup = 10
	// pollGrace is how overdue a poll may be before the previous result is discarded.
	pollGrace = 5 * time.Second
)

// pollResult is the result of a background poll of all nodes.
type pollResult struct {
	cluster    *health.Cluster
	expires    time.Time
	spareBytes map[uint32]uint64 // by shard
	stopped    map[uint32]error  // by shard
}

// healthPoller polls all nodes in the background to collect the input for health checks, for the
// cluster time and for the pace of background work.
type healthPoller struct {
	catalog  *catalogClient
	nodes    *nodeClients
	clocks   *clockSync
	callers  *background.Callers // may be nil
	lastPoll atomic.Pointer[pollResult]
}

// run keeps LastPoll current until ctx ends. On a gateway, it calls onLostMap and returns if the catalog has lost
// the node's cluster map.
func (h *healthPoller) run(ctx context.Context, isGateway bool, onLostMap func(error)) {
	_ = h.catalog.waitForInitialMap(ctx) // It fails only if ctx ends.

	// A node that has caught up is not checked again. Otherwise every election or drain would affect the
	// probes of all nodes at once.
	caughtUp := false
	var space spareSpace
	var lostMap lostMapDetector
	for interval := firstPollInterval; ctx.Err() == nil; interval *= 2 {
		mp := h.nodes.Map()
		reports, samples := h.nodes.pollWithClocks(ctx, mp)
		h.clocks.observe(mp, samples)
		h.callers.SetElsewhere(othersHaveCallers(h.nodes.self, reports))
		if err := lostMap.observe(mp, reports, time.Now()); err != nil && isGateway {
			onLostMap(err)
			return
		}

		cluster := h.nodes.healthOf(mp, reports)
		if cluster != nil && !caughtUp {
			cluster.NotCaughtUp = checkCaughtUp(h.nodes.self, mp, reports)
			caughtUp = cluster.NotCaughtUp == nil
		}

		limit := max(minPollInterval, time.Duration(len(mp.Nodes))*pollIntervalPerNode)
		if h.clocks.clock.Check() != nil {
			limit /= unconfirmedSpeedup
		}
		interval = min(interval, limit)

		now := time.Now()
		h.lastPoll.Store(&pollResult{
			cluster:    cluster,
			expires:    now.Add(interval + pollGrace),
			spareBytes: space.update(mp, reports, now),
			stopped:    stoppedShards(mp, reports),
		})
		_ = wait.Sleep(ctx, interval)
	}
}

// othersHaveCallers reports whether callers are waiting for any node but self, which has more recent knowledge of its
// own.
func othersHaveCallers(self string, reports nodeReports) bool {
	for node, report := range reports {
		if node != self && report.GetHasCallers() {
			return true
		}
	}
	return false
}

// checkCaughtUp returns nil if the node is an up-to-date voter of every shard that the map assigns to it,
// and if no earlier node with the same peer address still has replicas. Those replicas were lost with the
// node's data directory. They may be rebuilt on any node, so the node's own replicas are not enough.
func checkCaughtUp(self string, mp *catalog.Map, reports nodeReports) error {
	own := mp.Node(self)
	for _, n := range mp.Nodes {
		switch {
		case own == nil || reports[n.ID].GetMapVersion() > mp.Version:
			return errors.New("the cluster map of this node is out of date")
		case n.ID != self && n.PeerAddr == own.PeerAddr && mp.HasVoter(n.ID):
			return previousNodeError(n)
		}
	}
	groups := raftGroups(reports)
	for _, s := range append(slices.Clone(mp.Shards), mp.Catalog) {
		m, _ := groups[s.ID].memberOn(self)
		if slices.Contains(desiredNodes(&s), self) && !(m.voter && m.caughtUp()) {
			return fmt.Errorf("the replica of %s has not caught up", catalog.ShardName(s.ID))
		}
	}
	return nil
}

// previousNodeError explains the wait for a node whose address a new one has taken. Unless that address is a host
// name, the cluster does not know that the data is lost, and waits for the node as for any other that is down.
func previousNodeError(n catalog.Node) error {
	const text = "the replicas of the previous node at this address are not rebuilt yet"
	if n.State == catalog.Leaving {
		return errors.New(text)
	}
	return fmt.Errorf("%s; if its data is lost, run `liana cluster remove-node %s` to rebuild them now", text, n.ID)
}

// LastPoll returns the cluster state from the last background poll of all nodes, or nil if none is recent.
func (h *healthPoller) LastPoll() *health.Cluster {
	if p := h.lastPoll.Load(); p != nil && time.Now().Before(p.expires) {
		return p.cluster
	}
	return nil
}

// healthOf is like clusterHealth, but includes the state of the backups, the checks and the standby regions.
func (c *nodeClients) healthOf(mp *catalog.Map, reports nodeReports) *health.Cluster {
	cluster := clusterHealth(c.self, mp, reports)
	if cluster != nil {
		cluster.Backups = health.Backups{
			Start:   mp.ArchiveStart,
			End:     mp.ArchiveTime,
			Problem: mp.BackupProblem,
			Now:     c.now().Unix(),
		}
		cluster.Checks = checkHealth(mp, reports, c.now())
		cluster.Standbys = c.standbys.describe(mp, reports, time.Now())
	}
	return cluster
}

// clusterHealth summarizes the nodes' reports for package health. It returns nil if the cluster has
// no map yet.
func clusterHealth(self string, mp *catalog.Map, reports nodeReports) *health.Cluster {
	if mp.Version == 0 {
		return nil
	}

	c := &health.Cluster{Replication: mp.Replication, Unreachable: unreachableNodes(mp, reports)}
	c.StandbyNodes = map[string]bool{}
	running := map[replicaLocation]string{} // IDs of the replicas that have not failed
	for _, n := range mp.Nodes {
		report := reports[n.ID]
		if n.ID != self {
			c.Reported = append(c.Reported, health.Decode(report.GetProblems())...)
		}

		c.StandbyNodes[n.ID] = mp.IsNonVotingStandby(n.ID)
		if report.GetHasSink() {
			c.HasSink = c.HasSink || !c.StandbyNodes[n.ID]
		} else if report != nil && n.IsStorageMember() {
			c.WithoutSink = append(c.WithoutSink, n.ID)
		}

		for _, r := range report.GetReplicas() {
			if !r.GetFailed() {
				running[replicaLocation{r.GetShard(), n.ID}] = r.GetReplica()
			}
		}
	}

	c.HasStandbyCopies = mp.IsStandby(self) && runsAllShards(mp, mp.RegionOf(self), running)

	groups := raftGroups(reports)
	for _, s := range append(slices.Clone(mp.Shards), mp.Catalog) {
		c.Groups = append(c.Groups, groupHealth(s, groups[s.ID], running))
	}
	c.ReadReplicaSpace = readReplicaSpace(mp, reports, groups)
	return c
}

// runsAllShards reports whether a region has a running read replica of every data shard.
func runsAllShards(mp *catalog.Map, region string, running map[replicaLocation]string) bool {
	for _, s := range mp.Shards {
		runs := func(node string) bool {
			return mp.RegionOf(node) == region && running[replicaLocation{s.ID, node}] != ""
		}
		if !slices.ContainsFunc(s.ReadReplicas, runs) {
			return false
		}
	}
	return true
}

// groupHealth counts a shard's total and available voters. If the shard has no leader to report its
// members, they are taken from the cluster map.
func groupHealth(s catalog.Shard, group raftGroup, running map[replicaLocation]string) health.Group {
	g := health.Group{HasLeader: group.leader != ""}
	if s.ID != catalogShard {
		g.Shard = &s.ID
	}

	count := func(available bool) {
		g.Voters++
		if available {
			g.Available++
		}
	}

	for _, m := range group.members {
		if m.voter {
			count(running[replicaLocation{s.ID, m.node}] == m.replica)
		}
	}
	if !g.HasLeader {
		for _, r := range s.Replicas {
			count(running[replicaLocation{s.ID, r.Node}] != "")
		}
	}
	return g
}
