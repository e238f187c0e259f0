package catalog

import (
	"fmt"
	"slices"
	"strings"
)

// Limits caps the number of concurrent replica moves. Zero means no limit.
type Limits struct {
	// PerNode limits the concurrent replica moves for which one node sends or receives data. The
	// sender is the shard's leader, not necessarily the node that loses the replica, so a dead or
	// draining node does not become a bottleneck under this limit.
	PerNode int
	// Total limits the moves in the whole cluster.
	Total int
}

// StartableSteps returns the steps of a plan that can start now. It returns at most one per shard,
// respects the limits, and omits steps that would lose quorum at any point.
func StartableSteps(m *Map, plan Plan, status ClusterStatus, limits Limits) []Step {
	shards := make(map[uint32]*Shard, len(m.Shards)+1)
	for _, s := range m.Groups() {
		shards[s.ID] = s
	}

	// Moves that are already in progress count toward the limits.
	total := 0
	load := make(map[string]int)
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
			if limits.PerNode > 0 && load[node] >= limits.PerNode {
				full = true
			}
		}

		// Mark the shard as considered even if this step cannot start yet, so that the shard's later
		// steps do not start before this one.
		considered[s.ID] = true
		if !full {
			take(s, step.To, step.Next)
			startable = append(startable, step)
		}
	}

	return startable
}

// participants returns the nodes that transfer data in a replica move: the destination nodes and
// the shard's leader. If the leader is unknown, it uses the first replica's node. It returns nil
// for a step that only removes a replica.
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
	return []string{to, leader}
}

// keepsQuorum reports whether a shard has quorum before, during and after a move.
func keepsQuorum(s *Shard, step Step, status ClusterStatus) bool {
	n := len(s.Replicas)
	live := reachableReplicas(s, status)
	if live < quorum(n) {
		return false
	}

	if step.To != "" {
		if !status.isReachable(step.To) {
			return false
		}
		n, live = n+1, live+1 // Adding a reachable voter cannot break the quorum.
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

// CheckDrain returns nil if a node can be drained without reducing any shard's replica count.
// Otherwise the error wraps ErrRejected, ErrNotFound or ErrRemoved and suggests a fix.
func CheckDrain(m *Map, node string, status ClusterStatus) error {
	n := m.Node(node)
	switch {
	case n == nil:
		return fmt.Errorf("node %q is %w; `liana cluster status` lists the nodes", node, ErrNotFound)
	case n.State == Removed:
		return fmt.Errorf("%w: %s: there is nothing to drain", ErrRemoved, node)
	}
	if err := checkCapacity(m, node, status, "drained"); err != nil {
		return err
	}
	return checkQuorums(m, node, status, "drained")
}

// CheckRemoval returns nil if a node can be removed. A node with no replicas can be removed. So can
// an unreachable node, if each of its shards has quorum and another node can take the replica. A
// reachable node must be drained first. CheckRemoval returns the same errors as CheckDrain.
func CheckRemoval(m *Map, node string, status ClusterStatus) error {
	n := m.Node(node)
	switch {
	case n == nil:
		return fmt.Errorf("node %q is %w; `liana cluster status` lists the nodes", node, ErrNotFound)
	case n.State == Removed:
		return fmt.Errorf("%w: %s is no longer a member", ErrRemoved, node)
	}

	shards := shardsOn(m, node)
	if len(shards) == 0 {
		return nil
	}
	if status.isReachable(node) {
		return fmt.Errorf("%w: node %s is reachable and has replicas of %s. Drain it first: "+
			"`liana cluster drain %s`, wait until "+
			"`liana cluster status` shows no replicas on it, then run `liana cluster remove-node %s`", ErrRejected,
			node, shardNames(shards), node, node)
	}

	if err := checkQuorums(m, node, status, "removed"); err != nil {
		return err
	}
	return checkCapacity(m, node, status, "removed")
}

// shardsOn returns the shards that have a replica of any kind on a node or are moving one there.
func shardsOn(m *Map, node string) []*Shard {
	var groups []*Shard
	for i := range m.Shards {
		groups = append(groups, &m.Shards[i])
	}
	groups = append(groups, &m.Catalog) // Messages name the catalog last.

	return slices.DeleteFunc(groups, func(s *Shard) bool { return !s.HasVoter(node) && !s.HasReadReplica(node) })
}

// votersOn is like shardsOn, but ignores read replicas, which need no replacement.
func votersOn(m *Map, node string) []*Shard {
	return slices.DeleteFunc(shardsOn(m, node), func(s *Shard) bool { return s.HasReadReplica(node) })
}

// checkCapacity returns an error if removing the given node would leave too few storage nodes.
func checkCapacity(m *Map, node string, status ClusterStatus, action string) error {
	eligible := 0
	restart := ""
	for _, n := range m.ActiveStorageNodes(m.PrimaryRegion) {
		if n.ID != node && !status.Dead[n.ID] {
			eligible++
		}
		if !status.isReachable(n.ID) {
			restart += fmt.Sprintf("Node %s is unreachable, so restart it if you can. ", n.ID)
		}
	}

	replicas := 0
	for _, s := range votersOn(m, node) {
		replicas = max(replicas, min(len(s.Replicas), m.Replication))
	}

	if eligible >= replicas {
		return nil
	}
	return fmt.Errorf("%w: node %s cannot be %s: its shards have %d replicas on separate nodes, "+
		"and only %d other active storage "+
		"nodes%s would be left. %sAdd a storage node first, or lower the replication to %d",
		ErrRejected, node, action, replicas, eligible, inRegion(m.PrimaryRegion), restart,
		max(1, eligible-(eligible+1)%2))
}

// checkQuorums returns an error if any shard with a voter on the node lacks quorum.
func checkQuorums(m *Map, node string, status ClusterStatus, action string) error {
	var lost []*Shard
	for _, s := range votersOn(m, node) {
		if reachableReplicas(s, status) < quorum(len(s.Replicas)) {
			lost = append(lost, s)
		}
	}

	if len(lost) == 0 {
		return nil
	}

	return fmt.Errorf("%w: node %s cannot be %s: %s",
		ErrRejected, node, action, lostQuorumMessage(lost[0], status)+moreShardsSuffix(len(lost)-1))
}

func moreShardsSuffix(n int) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprintf(" (%d more shards are affected)", n)
}

func lostQuorumMessage(s *Shard, status ClusterStatus) string {
	var unreachable []string
	for _, r := range s.Replicas {
		if !status.isReachable(r.Node) {
			unreachable = append(unreachable, r.Node)
		}
	}
	slices.Sort(unreachable)

	n := len(s.Replicas)
	live := reachableReplicas(s, status)
	which := "it"
	if len(unreachable) > 1 {
		which = fmt.Sprintf("%d of them", quorum(n)-live)
	}

	return fmt.Sprintf("%s has lost quorum: %d of its %d replicas are reachable, and it needs %d to elect a leader. "+
		"Unreachable nodes: %s. Bring %s back with the original data directory (the address may change), "+
		"and the shard recovers automatically. If the data directories are lost, run `liana cluster promote` "+
		"if another node has a copy of the shard, and otherwise restore a backup into a new cluster",
		ShardName(s.ID), live, n, quorum(n), strings.Join(unreachable, ", "), which)
}

// shardNames formats the names of the first few shards, followed by the number omitted.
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
