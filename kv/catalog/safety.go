package catalog

import (
	"fmt"
	"slices"
	"strings"
)

// Limits bounds the moves that are under way at once. Zero means no bound.
type Limits struct {
	// PerNode bounds the moves that one node takes part in: as the one that gains a
	// copy, or leads the shard and so sends it. To lose a copy costs nothing, so a dead
	// or draining node does not hold up its own replacement. 2 keeps one copying while
	// another is being promoted.
	PerNode int
	// Total bounds those of the cluster.
	Total int
}

// StartableSteps returns the steps of a plan that may begin now: one a shard, within the
// limits, and none that would leave a shard without a quorum of answering copies at
// any moment, while it has one copy more or after.
func StartableSteps(m *Map, plan Plan, status ClusterStatus, limits Limits) []Step {
	shards := make(map[uint32]*Shard, len(m.Shards)+1)
	shards[CatalogShard] = &m.Catalog
	for i := range m.Shards {
		shards[m.Shards[i].ID] = &m.Shards[i]
	}
	total, load := 0, make(map[string]int)
	take := func(s *Shard, to, next string) {
		total++
		for _, node := range participants(s, to, next, status) {
			load[node]++
		}
	}
	for _, s := range shards { // any order: sums
		if s.Moving != nil {
			take(s, s.Moving.To, s.Moving.Next)
		}
	}
	var startable []Step
	considered := make(map[uint32]bool)
	for _, step := range plan.Steps {
		s := shards[step.Shard]
		if s == nil || s.Moving != nil || considered[s.ID] || !keepsQuorum(s, step, status) {
			continue
		}
		full := limits.Total > 0 && total >= limits.Total
		for _, node := range participants(s, step.To, step.Next, status) {
			full = full || limits.PerNode > 0 && load[node] >= limits.PerNode
		}
		// A step that must wait keeps its shard: a later one was planned on top of it.
		considered[s.ID] = true
		if !full {
			take(s, step.To, step.Next)
			startable = append(startable, step)
		}
	}
	return startable
}

// participants are the nodes that a move costs something: those that gain a copy, and the leader
// who sends the copy. Where the leader is not known, the first copy stands for it. A move
// that only gives up a copy costs nothing.
func participants(s *Shard, to, next string, status ClusterStatus) []string {
	if to == "" {
		return nil
	}
	leader, known := status.Leaders[s.ID]
	if !known && len(s.Replicas) > 0 {
		leader = s.Replicas[0].Node
	}
	if next != "" {
		return []string{to, next, leader}
	}
	return []string{to, leader} // never the same: to has no copy yet
}

// keepsQuorum reports whether a shard has a quorum throughout a move: now, with the
// new copy beside the old ones, and without the one that goes.
func keepsQuorum(s *Shard, step Step, status ClusterStatus) bool {
	n, live := len(s.Replicas), reachableReplicas(s, status)
	if live < quorum(n) {
		return false
	}
	if step.To != "" {
		if !status.isReachable(step.To) {
			return false
		}
		n, live = n+1, live+1 // a quorum again: it grows by one at most
	}
	if step.From != "" {
		n--
		if status.isReachable(step.From) {
			live--
		}
	}
	return n > 0 && live >= quorum(n)
}

func reachableReplicas(s *Shard, status ClusterStatus) int {
	n := 0
	for _, r := range s.Replicas {
		if status.isReachable(r.Node) {
			n++
		}
	}
	return n
}

// CheckDrain returns nil where a node can be emptied, else an error (ErrRejected,
// ErrNotFound or ErrRemoved) that says why not and what to do. Draining never costs a
// shard copies: who wants fewer says so first.
func CheckDrain(m *Map, node string, status ClusterStatus) error {
	n := m.Node(node)
	switch {
	case n == nil:
		return fmt.Errorf("%w: node %q: `liana cluster status` lists the nodes", ErrNotFound, node)
	case n.State == Removed:
		return fmt.Errorf("%w: %s: there is nothing to drain", ErrRemoved, node)
	}
	if err := checkCapacity(m, node, status, "drained"); err != nil {
		return err
	}
	return checkQuorums(m, node, status, false)
}

// CheckRemoval returns nil where a node may be given up: it holds nothing, or it does
// not answer and every shard has its quorum without it, and another node for its copy.
// Else it returns an error as CheckDrain does. Nodes that answer are drained first:
// they can hand over what they hold.
func CheckRemoval(m *Map, node string, status ClusterStatus) error {
	n := m.Node(node)
	switch {
	case n == nil:
		return fmt.Errorf("%w: node %q: `liana cluster status` lists the nodes", ErrNotFound, node)
	case n.State == Removed:
		return fmt.Errorf("%w: %s was removed before", ErrRemoved, node)
	}
	shards := shardsOn(m, node)
	if len(shards) == 0 {
		return nil
	}
	if status.isReachable(node) {
		return fmt.Errorf("%w: node %s answers and holds copies of %s. Drain it first: `liana cluster drain %s`, wait until "+
			"`liana cluster status` shows no copies on it, then `liana cluster remove-node %s`", ErrRejected, node, shardNames(shards), node, node)
	}
	if err := checkQuorums(m, node, status, true); err != nil {
		return err
	}
	return checkCapacity(m, node, status, "removed")
}

// shardsOn returns the shards that have a copy on a node, or are about to.
func shardsOn(m *Map, node string) []*Shard {
	var shards []*Shard
	for i := range m.Shards {
		if s := &m.Shards[i]; s.ReplicaIndex(node) >= 0 || s.Moving.Adds(node) {
			shards = append(shards, s)
		}
	}
	if s := &m.Catalog; s.ReplicaIndex(node) >= 0 || s.Moving.Adds(node) {
		shards = append(shards, s)
	}
	return shards
}

// checkCapacity refuses what would leave too few nodes for the copies that shards have.
func checkCapacity(m *Map, node string, status ClusterStatus, action string) error {
	eligible := 0
	for _, n := range m.Nodes {
		if n.ID != node && n.Storage && n.State == Active && !status.Dead[n.ID] {
			eligible++
		}
	}
	replicas := 0
	for _, s := range shardsOn(m, node) {
		replicas = max(replicas, min(len(s.Replicas), m.Replication))
	}
	if eligible >= replicas {
		return nil
	}
	return fmt.Errorf("%w: node %s cannot be %s: its shards have %d copies, each on a node of its own, and %d other active storage "+
		"nodes would be left. Add a storage node first, or lower the replication to %d",
		ErrRejected, node, action, replicas, eligible, max(1, eligible-(eligible+1)%2))
}

// checkQuorums refuses what needs a quorum that a shard on the node has not, or, where
// the node is given up, would not have without it.
func checkQuorums(m *Map, node string, status ClusterStatus, removing bool) error {
	var lost []*Shard
	for _, s := range shardsOn(m, node) {
		live := reachableReplicas(s, status)
		if removing && s.ReplicaIndex(node) >= 0 && status.isReachable(node) {
			live--
		}
		if live < quorum(len(s.Replicas)) {
			lost = append(lost, s)
		}
	}
	if len(lost) == 0 {
		return nil
	}
	action := "drained"
	if removing {
		action = "removed"
	}
	return fmt.Errorf("%w: node %s cannot be %s: %s", ErrRejected, node, action, lostQuorumMessage(lost[0], status)+moreShardsSuffix(len(lost)-1))
}

func moreShardsSuffix(n int) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprintf(" (and so for %d more)", n)
}

// lostQuorumMessage says that a shard has lost its quorum and how it comes back.
func lostQuorumMessage(s *Shard, status ClusterStatus) string {
	var unreachable []string
	for _, r := range s.Replicas {
		if !status.isReachable(r.Node) {
			unreachable = append(unreachable, r.Node)
		}
	}
	slices.Sort(unreachable)
	n, live := len(s.Replicas), reachableReplicas(s, status)
	which := "it"
	if need := quorum(n) - live; len(unreachable) > 1 {
		which = fmt.Sprintf("%d of them", need)
	}
	return fmt.Sprintf("%s has %d of its %d copies on nodes that answer and needs %d to elect a leader, so nothing can move. "+
		"Nodes that do not answer: %s. Bring %s back with the data directory as it was (the address may change); the shard then "+
		"goes on by itself. Where the data directories are lost for good, the shard's data must come from a backup",
		ShardName(s.ID), live, n, quorum(n), strings.Join(unreachable, ", "), which)
}

// shardNames names a few shards.
func shardNames(shards []*Shard) string {
	const limit = 3
	var names []string
	for _, s := range shards[:min(limit, len(shards))] {
		names = append(names, ShardName(s.ID))
	}
	text := strings.Join(names, ", ")
	if more := len(shards) - limit; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}
