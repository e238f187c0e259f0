package cluster

import (
	"slices"
	"time"

	"github.com/lianadb/liana/kv/catalog"
)

// moveLimits bound what the cluster copies beside its work.
func moveLimits() catalog.Limits { return catalog.Limits{PerNode: 2, Total: 16} }

// clusterStatus is what the leader of the catalog knows of the nodes beside the map.
func (l *reconciler) clusterStatus(mp *catalog.Map, groups map[uint32]raftGroup, now time.Time) catalog.ClusterStatus {
	status := catalog.ClusterStatus{Unreachable: map[string]bool{}, Dead: map[string]bool{}, Leaders: map[uint32]string{}, Blocked: l.tasks.blockedShards(now)}
	for i := range mp.Nodes {
		n := &mp.Nodes[i]
		downtime := l.unreachableFor(n.ID, now)
		status.Unreachable[n.ID] = downtime > livenessTimeout
		status.Dead[n.ID] = downtime > l.m.cfg.DeadAfter
	}
	if lost := nodesToReplace(mp, status); len(lost) > maxDead(mp, l.m.cfg.MaxDead) {
		for _, id := range lost {
			delete(status.Dead, id)
		}
	}
	for id, s := range groups {
		status.Leaders[id] = s.leader
	}
	return status
}

// unreachableFor is how long a node has not been heard of.
func (l *reconciler) unreachableFor(node string, now time.Time) time.Duration {
	last := l.lastSeen[node]
	if last.IsZero() {
		last = l.leaderSince
	}
	return now.Sub(last)
}

// nodesToReplace returns the dead nodes that copies are wanted of: not those that somebody gave
// up or drains, nor those that were replaced already.
func nodesToReplace(mp *catalog.Map, status catalog.ClusterStatus) []string {
	var out []string
	for i := range mp.Nodes {
		n := &mp.Nodes[i]
		if status.Dead[n.ID] && n.State == catalog.Active && hasReplicas(mp, n.ID) {
			out = append(out, n.ID)
		}
	}
	return out
}

// maxDead is how many nodes may be taken for dead at once. If more are silent, they are
// likely well, and it is this part of the cluster that is cut off: to copy all that they
// hold would fill what is left of it.
func maxDead(mp *catalog.Map, configured int) int {
	if configured > 0 {
		return configured
	}
	storage := 0
	for i := range mp.Nodes {
		if n := &mp.Nodes[i]; n.Storage && n.State != catalog.Removed {
			storage++
		}
	}
	return max(1, storage/4)
}

// hasReplicas reports whether a node has a copy, or is about to.
func hasReplicas(mp *catalog.Map, node string) bool {
	on := func(s *catalog.Shard) bool { return s.ReplicaIndex(node) >= 0 || s.Moving.Adds(node) }
	for i := range mp.Shards {
		if on(&mp.Shards[i]) {
			return true
		}
	}
	return on(&mp.Catalog)
}

// maintenanceEdits returns the edits that the map alone calls for: the level that all nodes have
// reached, and the end of nodes that were given up and hold nothing any more.
func maintenanceEdits(mp *catalog.Map) []catalog.Edit {
	var edits []catalog.Edit
	if lowest := mp.LowestLevel(); lowest > mp.Level {
		edits = append(edits, catalog.RaiseLevel{Level: lowest})
	}
	for i := range mp.Nodes {
		if n := &mp.Nodes[i]; n.State == catalog.Leaving && !hasReplicas(mp, n.ID) {
			edits = append(edits, catalog.SetNodeState{ID: n.ID, State: catalog.Removed})
		}
	}
	return edits
}

// moveCompletionEdit returns the next edit of a shard whose members are where they are wanted: the
// replica that was made for a move is named, then the move is finished. nil: the map knows.
// It is named once: one that was made anew since would be refused under its own id, and the
// move never end.
func moveCompletionEdit(s *catalog.Shard, group raftGroup) catalog.Edit {
	v := s.Moving
	if v == nil {
		return nil
	}
	if to, ok := group.memberOn(v.To); ok && v.ID == "" {
		return catalog.SetReplicaID{Shard: s.ID, Node: to.node, ID: to.replica}
	}
	return catalog.FinishMove{Shard: s.ID}
}

// plannedEdits returns the edits that the state of the cluster calls for now: what the map
// itself calls for, moves given up, and moves to begin.
func plannedEdits(mp *catalog.Map, status catalog.ClusterStatus) []catalog.Edit {
	plan := catalog.MakePlan(mp, status)
	edits := maintenanceEdits(mp)
	for _, id := range plan.Cancel {
		edits = append(edits, catalog.CancelMove{Shard: id})
	}
	for _, s := range catalog.StartableSteps(mp, plan, status, moveLimits()) {
		edits = append(edits, catalog.StartMove{Shard: s.Shard, From: s.From, To: s.To, Next: s.Next})
	}
	return edits
}

// correctiveEdits returns the edits of shards whose map is at odds with their groups in a way that no
// change of members ends.
func correctiveEdits(mp *catalog.Map, groups map[uint32]raftGroup, status catalog.ClusterStatus) []catalog.Edit {
	var edits []catalog.Edit
	for _, s := range append([]catalog.Shard{mp.Catalog}, mp.Shards...) {
		group, ok := groups[s.ID]
		switch {
		case !ok:
		case !waitsForLostNode(&s, group, mp, status) && !wasRecovered(&s, group, status):
		case s.Moving != nil:
			edits = append(edits, catalog.CancelMove{Shard: s.ID})
		default:
			edits = append(edits, catalog.SetReplicas{Shard: s.ID, Replicas: actualReplicas(&s, group)})
		}
	}
	return edits
}

// waitsForLostNode reports whether a copy was to be made anew on a node that is lost since. Moves would wait
// for it; without it in the map another is made.
func waitsForLostNode(s *catalog.Shard, group raftGroup, mp *catalog.Map, status catalog.ClusterStatus) bool {
	return slices.ContainsFunc(s.Replicas, func(r catalog.Replica) bool {
		_, isMember := group.memberOn(r.Node)
		movingAway := s.Moving != nil && s.Moving.From == r.Node
		leaving := mp.Node(r.Node).State == catalog.Leaving && status.Unreachable[r.Node]
		return !isMember && !movingAway && (status.Dead[r.Node] || leaving)
	})
}

// actualReplicas returns the copies that a group has: its voters, and learners that the map wants.
func actualReplicas(s *catalog.Shard, group raftGroup) (out []catalog.Replica) {
	for _, m := range group.members {
		if best, _ := group.memberOn(m.node); best.replica == m.replica && (m.voter || s.ReplicaIndex(m.node) >= 0) {
			out = append(out, catalog.Replica{Node: m.node, ID: m.replica})
		}
	}
	return out
}

// wasRecovered reports whether a group has a leader although most of the copies in the map are
// silent: it was recovered from the loss of its majority, and the catalog, which had kept its own, does
// not know.
func wasRecovered(s *catalog.Shard, group raftGroup, status catalog.ClusterStatus) bool {
	unreachable := 0
	for _, r := range s.Replicas {
		if _, isMember := group.memberOn(r.Node); !isMember && status.Unreachable[r.Node] {
			unreachable++
		}
	}
	return 2*unreachable >= len(s.Replicas) && unreachable > 0
}
