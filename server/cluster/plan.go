package cluster

import (
	"cmp"
	"maps"
	"slices"
	"time"

	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/server/catalog"
)

// moveLimits returns the limits on concurrent replica moves, which bound the load of copying data.
func moveLimits() catalog.Limits { return catalog.Limits{PerNode: 2, Total: 16} }

// clusterStatus returns the status that catalog.MakePlan needs. If more nodes appear dead than maxDead
// allows, it marks them as unreachable but not dead, so that their replicas are not rebuilt elsewhere.
func (l *reconciler) clusterStatus(
	mp *catalog.Map, reports nodeReports, groups map[uint32]raftGroup, now time.Time,
) catalog.ClusterStatus {
	status := reportedStatus(reports, groups)
	status.Faulty = faultyNodes(reports)
	status.Blocked = l.tasks.blockedShards(now)

	for _, n := range mp.Nodes {
		downtime := l.unreachableFor(n.ID, now)
		status.Unreachable[n.ID] = downtime > livenessTimeout
		status.Dead[n.ID] = downtime > l.deadAfter
	}

	if lost := nodesToReplace(mp, status); len(lost) > maxDead(mp, l.maxDead) {
		for _, id := range lost {
			delete(status.Dead, id)
		}
	}
	return status
}

// observeNodes records which nodes are listed and which have reported, and forgets deleted nodes.
func (l *reconciler) observeNodes(mp *catalog.Map, reports nodeReports, now time.Time) {
	isDeleted := func(node string, _ time.Time) bool { return mp.Node(node) == nil }
	maps.DeleteFunc(l.lastSeen, isDeleted)
	maps.DeleteFunc(l.listedSince, isDeleted)

	for _, n := range mp.Nodes {
		if l.listedSince[n.ID].IsZero() {
			l.listedSince[n.ID] = now
		}
		if reports[n.ID] != nil {
			l.lastSeen[n.ID] = now
		}
	}
}

// unreachableFor returns the time since the reconciler last received a status report from the given
// node. If it has received none, the time starts when it first polled the node.
func (l *reconciler) unreachableFor(node string, now time.Time) time.Duration {
	return now.Sub(cmp.Or(l.lastSeen[node], l.listedSince[node], l.leaderSince))
}

// gatewayEdits returns edits that delete the gateways that have been unreachable for too long. Only
// the leader reads the clock, so the catalog's state machine stays deterministic.
func (l *reconciler) gatewayEdits(mp *catalog.Map, now time.Time) (edits []catalog.Edit) {
	for _, n := range mp.Nodes {
		if !n.Storage && n.State != catalog.Removed && l.unreachableFor(n.ID, now) > l.gatewayTimeout {
			edits = append(edits, &catalogv1.DeleteGateway{Id: n.ID})
		}
	}
	return edits
}

// nodesToReplace returns the dead nodes that the cluster map still lists as active members with voters.
func nodesToReplace(mp *catalog.Map, status catalog.ClusterStatus) []string {
	var out []string
	for _, n := range mp.Nodes {
		if status.Dead[n.ID] && n.State == catalog.Active && mp.HasVoter(n.ID) {
			out = append(out, n.ID)
		}
	}
	return out
}

// maxDead returns how many nodes may be considered dead at once. If more are unreachable, the
// likely cause is a network partition, and copying all their data could fill the remaining disks.
func maxDead(mp *catalog.Map, configured int) int {
	if configured > 0 {
		return configured
	}
	storage := 0
	for _, n := range mp.Nodes {
		if n.IsStorageMember() && !mp.IsStandby(n.ID) {
			storage++
		}
	}
	return max(1, storage/4)
}

// levelEdits returns the edit that raises the cluster's feature level, once all nodes have supported a higher
// one for l.levelDelay. Until then, an operator can roll back the upgrade.
func (l *reconciler) levelEdits(mp *catalog.Map, now time.Time) []catalog.Edit {
	lowest := mp.LowestLevel()
	if lowest <= mp.Level {
		l.upgradedSince = time.Time{}
		return nil
	}
	if l.upgradedSince.IsZero() { // The previous round may have been long before the last upgrade.
		l.upgradedSince = now
	}
	if now.Sub(l.upgradedSince) < l.levelDelay {
		return nil
	}
	return []catalog.Edit{&catalogv1.RaiseLevel{Level: lowest}}
}

// maintenanceEdits returns the cluster map edits that remove the departing nodes that have no replicas.
func maintenanceEdits(mp *catalog.Map) (edits []catalog.Edit) {
	for _, n := range mp.Nodes {
		if n.State == catalog.Leaving && !mp.HasReplica(n.ID) {
			edits = append(edits, catalog.NewSetNodeState(n.ID, catalog.Removed))
		}
	}
	return edits
}

// moveCompletionEdit returns the next cluster map edit needed to complete a replica move, or nil if
// s has no move in progress. Call it only once the Raft group has the desired members.
//
// Completion takes two edits: one records the new replica's ID, and the other finishes the move. If
// the replica is rebuilt between them, the old ID is kept. The catalog would reject an edit that
// records a second ID, so the move would never finish.
func moveCompletionEdit(s *catalog.Shard, group raftGroup) catalog.Edit {
	v := s.Moving
	if v == nil {
		return nil
	}

	if to, ok := group.memberOn(v.To); ok && v.ID == "" {
		return &catalogv1.SetReplicaID{Shard: s.ID, Node: to.node, Id: to.replica}
	}
	return &catalogv1.FinishMove{Shard: s.ID}
}

// plannedEdits returns the result of maintenanceEdits and the map edits that cancel or start replica moves.
func plannedEdits(mp *catalog.Map, status catalog.ClusterStatus) []catalog.Edit {
	plan := catalog.MakePlan(mp, status)
	edits := maintenanceEdits(mp)

	// Canceling needs no undo step. The target is no longer desired, so nextChange removes it like any other surplus.
	for _, id := range plan.Cancel {
		edits = append(edits, &catalogv1.CancelMove{Shard: id})
	}

	// The steps that cannot start yet are not saved, because every round makes a new plan.
	for _, s := range catalog.StartableSteps(mp, plan, status, moveLimits()) {
		edits = append(edits, &catalogv1.StartMove{Shard: s.Shard, From: s.From, To: s.To, Next: s.Next})
	}
	return edits
}

// correctiveEdits returns edits that fix the cluster map when it assigns a shard a set of replicas
// that the shard's Raft group can no longer converge to.
func correctiveEdits(mp *catalog.Map, groups map[uint32]raftGroup, status catalog.ClusterStatus) []catalog.Edit {
	var edits []catalog.Edit
	for _, s := range mp.Groups() {
		group, ok := groups[s.ID]
		switch {
		case !ok:
		case !waitsForLostNode(s, group, mp, status):
		case s.Moving != nil:
			edits = append(edits, &catalogv1.CancelMove{Shard: s.ID})
		default:
			edits = append(edits, catalog.NewSetReplicas(s.ID, actualReplicas(s, group)))
		}
	}
	return edits
}

// waitsForLostNode reports whether the shard is waiting for a replica that cannot join its Raft
// group, which blocks all of the shard's replica moves. Such a replica is in the cluster map but
// not in the group, and its node is either dead or is unreachable while being removed.
func waitsForLostNode(s *catalog.Shard, group raftGroup, mp *catalog.Map, status catalog.ClusterStatus) bool {
	return slices.ContainsFunc(s.Replicas, func(r catalog.Replica) bool {
		_, isMember := group.memberOn(r.Node)
		movingAway := s.Moving != nil && s.Moving.From == r.Node
		leaving := mp.Node(r.Node).State == catalog.Leaving && status.Unreachable[r.Node]
		return !isMember && !movingAway && (status.Dead[r.Node] || leaving)
	})
}

// actualReplicas returns the Raft group's voters, plus any learners on nodes to which the cluster
// map assigns the shard.
func actualReplicas(s *catalog.Shard, group raftGroup) (out []catalog.Replica) {
	for _, m := range group.members {
		if !group.isSuperseded(m) && (m.voter || s.ReplicaIndex(m.node) >= 0) {
			out = append(out, catalog.Replica{Node: m.node, ID: m.replica})
		}
	}
	return out
}
