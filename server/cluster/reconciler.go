package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

const (
	roundInterval      = 500 * time.Millisecond
	minRoundInterval   = 50 * time.Millisecond
	initializeInterval = 10 * time.Millisecond // replaces roundInterval until the first cluster map exists
	pollTimeout        = time.Second
	livenessTimeout    = 3 * time.Second // A node is unreachable after this long without a report.
)

// reconciler changes the membership of each shard's Raft group to match the cluster map. It runs only on
// the leader of the catalog, the Raft group that stores the map. Each round starts from the observed state
// and all changes are idempotent, so a new leader needs no state from its predecessor.
type reconciler struct {
	catalog        *catalogClient
	nodes          *nodeClients
	tasks          *taskRunner
	splitter       *autoSplitter
	warnings       *warningList
	scrubWarning   func() string
	onFinished     func(graph.FinishedJob)
	log            *slog.Logger
	deadAfter      time.Duration
	gatewayTimeout time.Duration
	levelDelay     time.Duration
	maxDead        int
	spreadLeaders  bool
	initialMap     *catalog.Map // non-nil if this node creates the cluster

	wasLeader     bool
	leaderSince   time.Time
	upgradedSince time.Time            // since when this leader has seen only nodes above the cluster's level
	listedSince   map[string]time.Time // when this leader first saw each node in the cluster map
	lastSeen      map[string]time.Time // time of each node's last report
	missingSince  map[string]time.Time // when each replica was first absent from its node's report
	failures      failureTracker
	leaderPolicy  catalog.LeaderPolicy
	readReplicas  readReplicaPolicy
}

func (l *reconciler) run(ctx context.Context) {
	defer l.tasks.wg.Wait()
	for ctx.Err() == nil {
		if l.checkLeadership() {
			l.runRound(ctx)
		}

		if l.nodes.Map().Version == 0 {
			_ = wait.Sleep(ctx, initializeInterval)
		} else {
			l.waitForNextRound(ctx)
		}
	}
}

// waitForNextRound waits until the next reconciliation round is due. It returns early if a
// background task finishes.
func (l *reconciler) waitForNextRound(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-time.After(roundInterval):
	case <-l.tasks.finished:
		_ = wait.Sleep(ctx, minRoundInterval)
	}
}

// checkLeadership reports whether this node is the catalog leader. It resets the reconciler's state
// when the node becomes the leader.
func (l *reconciler) checkLeadership() bool {
	leading := l.catalog.replica.isLeader()
	if !leading {
		l.warnings.set(nil)
		l.splitter.reset()
	}

	if leading && !l.wasLeader {
		l.leaderSince = time.Now()
		l.upgradedSince = time.Time{}
		l.lastSeen = map[string]time.Time{}
		l.missingSince = map[string]time.Time{}
		l.listedSince = map[string]time.Time{}
		l.failures = failureTracker{}
		l.leaderPolicy = catalog.LeaderPolicy{}
		l.readReplicas.reset()
		l.tasks.resetFailures()
	}

	l.wasLeader = leading
	return leading
}

// runRound polls all nodes and, for each shard, starts the next change needed to make its replicas
// match the cluster map.
func (l *reconciler) runRound(ctx context.Context) {
	mp := l.catalog.replica.mapCache().Map()
	if mp.Version == 0 {
		l.initializeCluster(ctx)
		return
	}

	// The map does not record how far a move has come. The reports do, whichever catalog leader started it.
	reports := l.nodes.Poll(ctx, mp)
	now := time.Now()
	l.observeNodes(mp, reports, now)
	alive := func(node string) bool { return now.Sub(l.lastSeen[node]) < livenessTimeout }
	groups := raftGroups(reports)

	status := l.clusterStatus(mp, reports, groups, now)
	if !l.spreadLeaders {
		status.ShareLeader = l.leaderPolicy.ShareLeader(mp, status.Leaders, cpuOf(reports), now)
	}

	due, failed := l.failures.update(reports, groups, len(nodesToReplace(mp, status)), maxDead(mp, l.maxDead),
		l.deadAfter, now)
	copyEdits, notCopied := l.readReplicas.decide(mp, reports, groups, status, now)

	warnings := slices.Concat(l.clusterWarnings(mp, status, now), failed, notCopied)
	if r := l.scrubWarning(); r != "" {
		warnings = append(warnings, r)
	}
	l.warnings.set(warnings)

	if now.Sub(l.leaderSince) > livenessTimeout { // Every live node has had time to report.
		l.proposeEdits(ctx, mp, slices.Concat(correctiveEdits(mp, groups, status), plannedEdits(mp, status),
			copyEdits, l.gatewayEdits(mp, now), l.levelEdits(mp, now)))
		l.balanceLeaders(ctx, mp, reports, groups, status)
		l.resignIfClockIsWrong(ctx, mp, groups[catalogShard], status)
	}

	// A shard without a leader has no entry in groups. Its move pauses, because only a leader can change the members.
	for _, s := range mp.Groups() {
		group, ok := groups[s.ID]
		if !ok {
			continue
		}
		if s.Splitting != nil {
			l.advanceSplit(ctx, s, groups)
		}

		c := nextChange(group.withoutReadReplicas(s), desiredNodes(s), s.Moving, alive)

		// A lost member goes first, because nextChange would wait forever for a lost learner to catch up. If the map
		// still wants a replica on that node, a later round adds a new one.
		if m, ok := l.findLostMember(group, reports, due, now); ok && group.hasQuorumWithout(m.replica, alive) {
			c = group.changeFor(m, changeRemove)
		} else if c.kind == changeAddLearner && replicaOf(reports[c.node], s.ID).GetFailed() {
			c.kind = changeWait // The failed replica must be destroyed first.
		}

		l.schedule(ctx, mp, s, group, c)

		// Read replicas add no fault tolerance, so they wait until the voters need no change.
		if c.kind == changeNone {
			for _, addition := range readReplicaAdditions(s, group, reports) {
				l.schedule(ctx, mp, s, group, addition) // Only the first that is not backing off starts.
			}
		}
	}

	l.destroyStaleReplicas(ctx, mp, reports, groups)
	l.splitter.runRound(ctx, mp, reports, status, now)
}

// missingReplicaTimeout is how long a replica may be absent from its node's reports before it is
// considered lost.
const missingReplicaTimeout = 10 * time.Second

// findLostMember returns a Raft group member that must be removed and rebuilt: either a failed
// replica that is due for replacement, or one that does not exist on its node. The latter can
// happen after a shard split. A node that catches up from a Raft snapshot skips the split's log
// entry, and so never creates its replica of the new shard.
func (l *reconciler) findLostMember(
	s raftGroup, reports nodeReports, due map[string]bool, now time.Time,
) (raftMember, bool) {
	for _, m := range s.members {
		if due[m.replica] {
			return m, true
		}

		// A node that did not report may still have the replica. Replacing a dead node is left to the planner.
		if rep := reports[m.node]; rep == nil || hasReplica(rep, s.id, m.replica) {
			delete(l.missingSince, m.replica)
			continue
		}

		// One absence proves nothing. For example, a node that lags may be about to apply the split.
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
	cmd, err := catalog.EncodeCommand(0, &catalogv1.Initialize{Map: l.initialMap.Proto()})
	if err == nil {
		_, err = l.catalog.replica.propose(ctx, cmd)
	}
	if err != nil {
		l.log.Error("failed to initialize the cluster; retrying", "error", err)
	}
}

// schedule starts a Raft membership change in the background. If the membership is already correct,
// it instead marks any pending replica move as complete in the cluster map.
func (l *reconciler) schedule(ctx context.Context, mp *catalog.Map, s *catalog.Shard, group raftGroup, c change) {
	switch c.kind {
	case changeWait:
		return
	case changeNone:
		if group.leader == "" {
			return
		}
		if c.edit = moveCompletionEdit(s, group); c.edit == nil {
			return
		}
	case changeBlocked:
		l.log.Warn("cannot remove a replica without losing quorum", shardAttr(c.shard), "replica", c.replica)
		return
	}

	// The change is not queued if it cannot start now. The next round derives it again from newer reports.
	l.tasks.start(ctx, task{c.shard, c.String(), c.kind == changeAddLearner}, func(ctx context.Context) error {
		err := l.execute(ctx, mp.Version, c, group.leader)
		if _, moved := c.edit.(*catalogv1.FinishMove); moved && err == nil && s.ID != catalogShard {
			l.reportFinished(graph.JobMoveReplica, s.ID, describeFinishedMove(s))
		}
		return err
	})
}

func (l *reconciler) reportFinished(kind graph.JobKind, shard uint32, description string) {
	now := l.nodes.now().UnixMicro()
	l.onFinished(graph.FinishedJob{Kind: kind, Shard: shard, Description: description, EndTime: now})
}

// describeFinishedMove describes the move that was in progress in s. It abbreviates node IDs.
func describeFinishedMove(s *catalog.Shard) string {
	switch m := s.Moving; {
	case m.From == "":
		return fmt.Sprintf("shard %d: added a replica on %.8s", s.ID, m.To)
	case m.To == "":
		return fmt.Sprintf("shard %d: removed the replica on %.8s", s.ID, m.From)
	default:
		return fmt.Sprintf("shard %d: moved a replica from %.8s to %.8s", s.ID, m.From, m.To)
	}
}

// execute performs a Raft membership change. If c.kind is changeNone, the membership is already
// correct and only the cluster map is updated.
func (l *reconciler) execute(ctx context.Context, version uint64, c change, leader string) error {
	l.log.Info("changing shard membership", shardAttr(c.shard), "change", c.String())

	askLeader := func(kind peerv1.ChangeMembersRequest_Change, replica string) error {
		return l.nodes.change(ctx, leader, c.shard, kind, replica)
	}

	switch c.kind {
	case changeNone:
		return l.catalog.edit(ctx, version, c.edit)
	case changeAddLearner, changeAddReadReplica:
		replica, err := l.nodes.prepare(ctx, c.node, c.shard)
		if err != nil {
			return err
		}

		// If this call fails, the new replica stays on its node, and the next attempt gets the same ID from prepare.
		return askLeader(peerv1.ChangeMembersRequest_CHANGE_ADD_LEARNER, replica)
	case changePromote:
		if err := askLeader(peerv1.ChangeMembersRequest_CHANGE_PROMOTE, c.replica); err != nil {
			return err
		}
		if c.second == "" {
			return nil
		}

		// The group now has two voters and needs both, so the second promotion does not wait for another round.
		return askLeader(peerv1.ChangeMembersRequest_CHANGE_PROMOTE, c.second)
	case changeTransferLeader:
		return askLeader(peerv1.ChangeMembersRequest_CHANGE_TRANSFER_LEADERSHIP, c.replica)
	case changeDemote:
		return askLeader(peerv1.ChangeMembersRequest_CHANGE_DEMOTE, c.replica)
	case changeRemove:
		return askLeader(peerv1.ChangeMembersRequest_CHANGE_REMOVE, c.replica)
	}
	return fmt.Errorf("unexpected change kind %d", c.kind)
}

// destroyStaleReplicas deletes leftover replicas that are not members of their Raft group.
// It spares those that may still join it, and those that have diverged.
func (l *reconciler) destroyStaleReplicas(
	ctx context.Context, mp *catalog.Map, reports nodeReports, groups map[uint32]raftGroup,
) {
	for node, rep := range reports {
		for _, r := range rep.GetReplicas() {
			s := mp.Shard(r.GetShard())
			group := groups[r.GetShard()]

			// Only the shard's leader can confirm that a replica has left the group. A shard that the map lacks may be
			// the child of a split that has not finished.
			if s == nil || group.leader == "" || r.GetReplica() == "" || r.GetDiverged() || mayJoin(s, node, r) ||
				slices.ContainsFunc(group.members, func(m raftMember) bool { return m.replica == r.GetReplica() }) {
				continue
			}

			// The request names the replica, so a late one cannot destroy a newer replica of the same shard.
			id := s.ID
			replica := r.GetReplica()
			l.tasks.start(ctx, task{shard: id, description: "destroy stale replica " + replica},
				func(ctx context.Context) error {
					return l.nodes.destroy(ctx, node, id, replica)
				})
		}
	}
}

// mayJoin reports whether r, a replica on node that is not a member of its Raft group, is about to be added.
// A read replica must start empty. A former member may have missed a split, or may have entries that the
// shard lost in a recovery.
func mayJoin(s *catalog.Shard, node string, r *peerv1.Replica) bool {
	if r.GetFailed() {
		return false
	}
	if s.HasReadReplica(node) {
		return r.GetApplied() == 0
	}
	return slices.Contains(desiredNodes(s), node)
}

// proposeEdits proposes edits that were planned from mp. The next round repeats any that fail.
func (l *reconciler) proposeEdits(ctx context.Context, mp *catalog.Map, edits []catalog.Edit) {
	for _, e := range edits {
		if err := l.catalog.edit(ctx, mp.Version, e); err != nil {
			l.log.Debug("failed to apply a planned edit to the cluster map", "edit", catalog.EditName(e), "error", err)
		}
	}
}

// balanceLeaders transfers shard leadership to the nodes that catalog.PreferredLeaders chooses. It skips
// shards with a replica move in progress, and never transfers to a replica that has failed or has a
// slow disk. It makes one transfer per round. Transfers away from a node that is low on disk space
// or has a wrong clock are exempt from this limit.
func (l *reconciler) balanceLeaders(
	ctx context.Context, mp *catalog.Map, reports nodeReports, groups map[uint32]raftGroup,
	status catalog.ClusterStatus,
) {
	for id, node := range catalog.PreferredLeaders(mp, status) {
		s := mp.Shard(id)
		group := groups[id]
		m, ok := group.memberOn(node)
		if id == catalogShard || s.Moving != nil || !ok || !m.canLead() || group.leader == node ||
			faultOf(reports[node], id) != "" {
			continue
		}
		l.schedule(ctx, mp, s, group, group.changeFor(m, changeTransferLeader))
		if !status.LowDisk[group.leader] && !status.WrongClock[group.leader] {
			return
		}
	}
}

// resignIfClockIsWrong transfers the leadership of the catalog away from a node with a wrong clock.
func (l *reconciler) resignIfClockIsWrong(
	ctx context.Context, mp *catalog.Map, group raftGroup, status catalog.ClusterStatus,
) {
	if !status.WrongClock[group.leader] || mp.Catalog.Moving != nil {
		return
	}
	for _, m := range group.members {
		if m.canLead() && !status.WrongClock[m.node] && !status.Faulty[m.node] {
			l.schedule(ctx, mp, &mp.Catalog, group, group.changeFor(m, changeTransferLeader))
			return
		}
	}
}
