package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/lianadb/liana/kv/catalog"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

const (
	roundInterval      = 500 * time.Millisecond
	minRoundInterval   = 50 * time.Millisecond
	initializeInterval = 10 * time.Millisecond // replaces roundInterval until the first cluster map exists
	pollTimeout        = time.Second
	livenessTimeout    = 3 * time.Second // A node is unreachable after this long without a report.
)

// reconciler moves the Raft groups toward the placement in the cluster map. It is active only on the
// catalog leader. Each round starts from the observed state and all changes are idempotent, so a new
// leader needs no state from its predecessor.
type reconciler struct {
	catalog      *catalogClient
	nodes        *nodeClients
	tasks        *taskRunner
	warnings     *warningList
	scrubWarning func() string
	log          *slog.Logger
	deadAfter    time.Duration
	maxDead      int
	initialMap   *catalog.Map // non-nil if this node creates the cluster

	wasLeader    bool
	leaderSince  time.Time
	lastSeen     map[string]time.Time // time of each node's last report
	missingSince map[string]time.Time // when each replica was first absent from its node's report
	failures     failureTracker
}

func (l *reconciler) run(ctx context.Context) {
	defer l.tasks.wg.Wait()
	for ctx.Err() == nil {
		if l.checkLeadership() {
			l.runRound(ctx)
		}
		if l.nodes.Map().Version == 0 {
			sleep(ctx, initializeInterval)
		} else {
			l.waitForNextRound(ctx)
		}
	}
}

// waitForNextRound waits for the round interval, or less if a task finishes.
func (l *reconciler) waitForNextRound(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-time.After(roundInterval):
	case <-l.tasks.finished:
		sleep(ctx, minRoundInterval)
	}
}

// checkLeadership reports whether this node is the catalog leader. It resets the reconciler's state
// when the node becomes the leader.
func (l *reconciler) checkLeadership() bool {
	leading := l.catalog.replica.isLeader()
	if !leading {
		l.warnings.set(nil)
	}
	if leading && !l.wasLeader {
		l.leaderSince = time.Now()
		l.lastSeen, l.missingSince = map[string]time.Time{}, map[string]time.Time{}
		l.failures = failureTracker{}
		l.tasks.resetFailures()
	}
	l.wasLeader = leading
	return leading
}

// runRound polls all nodes and starts each shard's next step toward its desired placement.
func (l *reconciler) runRound(ctx context.Context) {
	mp := l.catalog.replica.mapCache().Map()
	if mp.Version == 0 {
		l.initializeCluster(ctx)
		return
	}
	reports := l.nodes.Poll(ctx, mp)
	now := time.Now()
	for node := range reports {
		l.lastSeen[node] = now
	}
	alive := func(node string) bool { return now.Sub(l.lastSeen[node]) < livenessTimeout }
	groups := raftGroups(reports)
	status := l.clusterStatus(mp, groups, now)
	status.LowDisk = lowDiskNodes(reports)
	due, failed := l.failures.update(reports, groups, len(nodesToReplace(mp, status)), maxDead(mp, l.maxDead), l.deadAfter, now)
	warnings := append(l.clusterWarnings(mp, status, now), failed...)
	if r := l.scrubWarning(); r != "" {
		warnings = append(warnings, r)
	}
	l.warnings.set(warnings)
	if now.Sub(l.leaderSince) > livenessTimeout { // Every live node has had time to report.
		l.proposeEdits(ctx, mp, groups, status)
		l.balanceLeaders(ctx, mp, reports, groups, status)
	}
	for _, s := range append([]catalog.Shard{mp.Catalog}, mp.Shards...) {
		group, ok := groups[s.ID]
		if !ok {
			continue
		}
		if s.Splitting != nil {
			l.advanceSplit(ctx, &s, groups)
		}
		c := nextChange(group, desiredNodes(&s), alive)
		if m, ok := l.findLostMember(group, reports, due, now); ok && group.hasQuorumWithout(m.replica, alive) {
			c = change{kind: changeRemove, shard: s.ID, node: m.node, replica: m.replica}
		} else if c.kind == changeAddLearner && hasFailedReplica(reports[c.node], s.ID) {
			c.kind = changeWait // The failed replica must be destroyed first.
		}
		l.schedule(ctx, mp, &s, group, c)
	}
	l.destroyStaleReplicas(ctx, mp, reports, groups)
}

// missingReplicaTimeout is how long a replica may be absent from its node's reports before it is
// considered lost.
const missingReplicaTimeout = 10 * time.Second

// findLostMember returns a member that must be removed and rebuilt, because it has failed and is due for
// replacement or because its node does not have the replica. For example, a node never creates the new
// shard of a split if it catches up from a Raft snapshot instead of applying the split's log entry.
func (l *reconciler) findLostMember(s raftGroup, reports nodeReports, due map[string]bool, now time.Time) (raftMember, bool) {
	for _, m := range s.members {
		if due[m.replica] {
			return m, true
		}
		if rep := reports[m.node]; rep == nil || hasReplica(rep, s.id, m.replica) {
			delete(l.missingSince, m.replica)
			continue
		}
		since, ok := l.missingSince[m.replica]
		if !ok {
			l.missingSince[m.replica] = now
		} else if now.Sub(since) > missingReplicaTimeout {
			return m, true
		}
	}
	return raftMember{}, false
}

// initializeCluster proposes the initial map if this node is creating the cluster.
func (l *reconciler) initializeCluster(ctx context.Context) {
	if l.initialMap == nil {
		return
	}
	cmd, err := catalog.EncodeCommand(0, catalog.Initialize{Map: l.initialMap})
	if err == nil {
		_, err = l.catalog.replica.propose(ctx, cmd)
	}
	if err != nil {
		l.log.Error("failed to initialize the cluster; retrying", "error", err)
	}
}

// schedule starts a change in the background. If the Raft group needs no change, it records the
// completion of the shard's move, if any.
func (l *reconciler) schedule(ctx context.Context, mp *catalog.Map, s *catalog.Shard, group raftGroup, c change) {
	switch {
	case c.kind == changeWait:
		return
	case c.kind == changeNone:
		if group.leader == "" {
			return
		}
		if c.edit = moveCompletionEdit(s, group); c.edit == nil {
			return
		}
	case c.kind == changeBlocked:
		l.log.Warn("cannot remove a replica without losing quorum", shardAttr(c.shard), "replica", c.replica)
		return
	}
	l.tasks.start(ctx, task{c.shard, c.String(), c.kind == changeAddLearner}, func(ctx context.Context) error {
		return l.execute(ctx, mp.Version, c, group.leader)
	})
}

// execute applies a change to the Raft group or, for changeNone, to the cluster map.
func (l *reconciler) execute(ctx context.Context, version uint64, c change, leader string) error {
	l.log.Info("changing shard membership", shardAttr(c.shard), "change", c.String())
	switch c.kind {
	case changeNone:
		return l.catalog.edit(ctx, version, c.edit)
	case changeAddLearner:
		replica, err := l.nodes.prepare(ctx, c.node, c.shard)
		if err != nil {
			return err
		}
		return l.nodes.change(ctx, leader, c.shard, peerv1.ChangeMembersRequest_CHANGE_ADD_LEARNER, replica)
	case changePromote:
		err := l.nodes.change(ctx, leader, c.shard, peerv1.ChangeMembersRequest_CHANGE_PROMOTE, c.replica)
		if err != nil || c.second == "" {
			return err
		}
		return l.nodes.change(ctx, leader, c.shard, peerv1.ChangeMembersRequest_CHANGE_PROMOTE, c.second)
	case changeTransferLeader:
		return l.nodes.change(ctx, leader, c.shard, peerv1.ChangeMembersRequest_CHANGE_TRANSFER_LEADERSHIP, c.replica)
	case changeRemove:
		return l.nodes.change(ctx, leader, c.shard, peerv1.ChangeMembersRequest_CHANGE_REMOVE, c.replica)
	}
	return fmt.Errorf("unexpected change kind %d", c.kind)
}

// destroyStaleReplicas destroys replicas that are not members of their Raft group, if they have
// failed or the cluster map does not place the shard on their node.
func (l *reconciler) destroyStaleReplicas(ctx context.Context, mp *catalog.Map, reports nodeReports, groups map[uint32]raftGroup) {
	for node, rep := range reports {
		for _, r := range rep.GetReplicas() {
			s, group := mp.Shard(r.GetShard()), groups[r.GetShard()]
			if s == nil || group.leader == "" || r.GetReplica() == "" || slices.Contains(desiredNodes(s), node) && !r.GetFailed() ||
				slices.ContainsFunc(group.members, func(m raftMember) bool { return m.replica == r.GetReplica() }) {
				continue
			}
			id, replica := s.ID, r.GetReplica()
			l.tasks.start(ctx, task{shard: id, description: "destroy stale replica " + replica}, func(ctx context.Context) error {
				return l.nodes.destroy(ctx, node, id, replica)
			})
		}
	}
}

// proposeEdits updates the desired placement in the cluster map.
func (l *reconciler) proposeEdits(ctx context.Context, mp *catalog.Map, groups map[uint32]raftGroup, status catalog.ClusterStatus) {
	for _, e := range append(correctiveEdits(mp, groups, status), plannedEdits(mp, status)...) {
		if err := l.catalog.edit(ctx, mp.Version, e); err != nil {
			l.log.Debug("failed to apply a planned edit to the cluster map", "edit", catalog.EditName(e), "error", err)
		}
	}
}

// balanceLeaders transfers one leadership per round to even out the number of leaders per node. It
// skips shards that are moving, and targets that have failed or have a slow disk. The limit of one
// per round does not apply if the current leader is low on disk space, because that node rejects
// writes.
func (l *reconciler) balanceLeaders(ctx context.Context, mp *catalog.Map, reports nodeReports, groups map[uint32]raftGroup, status catalog.ClusterStatus) {
	for id, node := range catalog.PreferredLeaders(mp, status) {
		s, group := mp.Shard(id), groups[id]
		m, ok := group.memberOn(node)
		if id == catalogShard || s.Moving != nil || !ok || !m.canLead() || group.leader == node ||
			faultOf(reports[node], id) != "" {
			continue
		}
		l.schedule(ctx, mp, s, group, change{kind: changeTransferLeader, shard: id, node: node, replica: m.replica})
		if !status.LowDisk[group.leader] {
			return
		}
	}
}
