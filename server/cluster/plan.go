package cluster

import (
	"slices"
	"time"

	"github.com/lianadb/liana/kv/catalog"
)

// moveLimits bound what the cluster copies beside its work.
func moveLimits() catalog.Limits { return catalog.Limits{PerNode: 2, Total: 16} }

// situation is what the leader of the catalog knows of the nodes beside the map.
func (l *leader) situation(mp *catalog.Map, seen map[uint32]seenShard, now time.Time) catalog.ClusterStatus {
	sit := catalog.ClusterStatus{Unreachable: map[string]bool{}, Dead: map[string]bool{}, Leaders: map[uint32]string{}, Blocked: l.work.held(now)}
	for i := range mp.Nodes {
		n := &mp.Nodes[i]
		silent := l.silent(n.ID, now)
		sit.Unreachable[n.ID] = silent > aliveWithin
		sit.Dead[n.ID] = silent > l.m.cfg.DeadAfter
	}
	if lost := missed(mp, sit); len(lost) > maxDead(mp, l.m.cfg.MaxDead) {
		for _, id := range lost {
			delete(sit.Dead, id)
		}
	}
	for id, s := range seen {
		sit.Leaders[id] = s.leader
	}
	return sit
}

// silent is how long a node has not been heard of.
func (l *leader) silent(node string, now time.Time) time.Duration {
	last := l.heard[node]
	if last.IsZero() {
		last = l.begun
	}
	return now.Sub(last)
}

// missed returns the dead nodes that copies are wanted of: not those that somebody gave
// up or drains, nor those that were replaced already.
func missed(mp *catalog.Map, sit catalog.ClusterStatus) []string {
	var out []string
	for i := range mp.Nodes {
		n := &mp.Nodes[i]
		if sit.Dead[n.ID] && n.State == catalog.Active && holds(mp, n.ID) {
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

// holds reports whether a node has a copy, or is about to.
func holds(mp *catalog.Map, node string) bool {
	on := func(s *catalog.Shard) bool { return s.ReplicaIndex(node) >= 0 || s.Moving.Adds(node) }
	for i := range mp.Shards {
		if on(&mp.Shards[i]) {
			return true
		}
	}
	return on(&mp.Catalog)
}

// upkeep returns the edits that the map alone calls for: the level that all nodes have
// reached, and the end of nodes that were given up and hold nothing any more.
func upkeep(mp *catalog.Map) []catalog.Edit {
	var edits []catalog.Edit
	if lowest := mp.LowestLevel(); lowest > mp.Level {
		edits = append(edits, catalog.RaiseLevel{Level: lowest})
	}
	for i := range mp.Nodes {
		if n := &mp.Nodes[i]; n.State == catalog.Leaving && !holds(mp, n.ID) {
			edits = append(edits, catalog.SetNodeState{ID: n.ID, State: catalog.Removed})
		}
	}
	return edits
}

// arrived returns the next edit of a shard whose members are where they are wanted: the
// replica that was made for a move is named, then the move is finished. nil: the map knows.
// It is named once: one that was made anew since would be refused under its own id, and the
// move never end.
func arrived(s *catalog.Shard, view seenShard) catalog.Edit {
	v := s.Moving
	if v == nil {
		return nil
	}
	if to, ok := view.on(v.To); ok && v.ID == "" {
		return catalog.SetReplicaID{Shard: s.ID, Node: to.node, ID: to.replica}
	}
	return catalog.FinishMove{Shard: s.ID}
}

// planned returns the edits that the state of the cluster calls for now: what the map
// itself calls for, moves given up, and moves to begin.
func planned(mp *catalog.Map, sit catalog.ClusterStatus) []catalog.Edit {
	plan := catalog.MakePlan(mp, sit)
	edits := upkeep(mp)
	for _, id := range plan.Cancel {
		edits = append(edits, catalog.CancelMove{Shard: id})
	}
	for _, s := range catalog.StartableSteps(mp, plan, sit, moveLimits()) {
		edits = append(edits, catalog.StartMove{Shard: s.Shard, From: s.From, To: s.To, Next: s.Next})
	}
	return edits
}

// corrections returns the edits of shards whose map is at odds with their groups in a way that no
// change of members ends.
func corrections(mp *catalog.Map, seen map[uint32]seenShard, sit catalog.ClusterStatus) []catalog.Edit {
	var edits []catalog.Edit
	for _, s := range append([]catalog.Shard{mp.Catalog}, mp.Shards...) {
		view, ok := seen[s.ID]
		switch {
		case !ok:
		case !lacksLost(&s, view, mp, sit) && !goesOnAlone(&s, view, sit):
		case s.Moving != nil:
			edits = append(edits, catalog.CancelMove{Shard: s.ID})
		default:
			edits = append(edits, catalog.SetReplicas{Shard: s.ID, Replicas: present(&s, view)})
		}
	}
	return edits
}

// lacksLost reports whether a copy was to be made anew on a node that is lost since. Moves would wait
// for it; without it in the map another is made.
func lacksLost(s *catalog.Shard, view seenShard, mp *catalog.Map, sit catalog.ClusterStatus) bool {
	return slices.ContainsFunc(s.Replicas, func(r catalog.Replica) bool {
		_, there := view.on(r.Node)
		moves := s.Moving != nil && s.Moving.From == r.Node
		leaves := mp.Node(r.Node).State == catalog.Leaving && sit.Unreachable[r.Node]
		return !there && !moves && (sit.Dead[r.Node] || leaves)
	})
}

// present returns the copies that a group has: its voters, and learners that the map wants.
func present(s *catalog.Shard, view seenShard) (out []catalog.Replica) {
	for _, m := range view.members {
		if best, _ := view.on(m.node); best.replica == m.replica && (m.voter || s.ReplicaIndex(m.node) >= 0) {
			out = append(out, catalog.Replica{Node: m.node, ID: m.replica})
		}
	}
	return out
}

// goesOnAlone reports whether a group has a leader although most of the copies in the map are
// silent: it was recovered from the loss of its majority, and the catalog, which had kept its own, does
// not know.
func goesOnAlone(s *catalog.Shard, view seenShard, sit catalog.ClusterStatus) bool {
	silent := 0
	for _, r := range s.Replicas {
		if _, there := view.on(r.Node); !there && sit.Unreachable[r.Node] {
			silent++
		}
	}
	return 2*silent >= len(s.Replicas) && silent > 0
}
