package catalog

import (
	"fmt"
	"slices"

	"github.com/lianadb/liana/kv"
)

// placeShards uses the planner to place new shards and the catalog on the active storage nodes.
func placeShards(nodes []Node, shards, replication int) ([]Shard, []Replica, error) {
	if shards < 1 || shards > kv.NumSlots {
		return nil, nil, fmt.Errorf("catalog: %d shards, must be 1 to %d", shards, kv.NumSlots)
	}
	if replication < 1 || replication > MaxReplication {
		return nil, nil, fmt.Errorf("catalog: replication factor is %d, must be 1 to %d", replication, MaxReplication)
	}
	m := &Map{Version: 1, Replication: replication, Nodes: nodes, Catalog: Shard{ID: CatalogShard, First: 1}}
	for i := range shards {
		s := Shard{ID: uint32(i)}
		s.First, s.Last = SlotRange(i, shards)
		m.Shards = append(m.Shards, s)
	}
	l := newLayout(m, ClusterStatus{})
	if l.eligibleNodes == 0 {
		return nil, nil, fmt.Errorf("catalog: none of %d nodes is an active storage node", len(nodes))
	}
	l.repair()
	l.balance()
	for k := range l.shards {
		p := &l.shards[k]
		for _, i := range p.nodes {
			p.shard.Replicas = append(p.shard.Replicas, Replica{Node: l.nodes[i].node.ID})
		}
	}
	moveLeadersFirst(m.Shards, PreferredLeaders(m, ClusterStatus{}))
	return m.Shards, m.Catalog.Replicas, nil
}

// planDrain returns the steps that empty a node, whatever its state.
func planDrain(m *Map, node string, status ClusterStatus) Plan {
	return planLeaving(m, node, status, ReasonDrain)
}

// planReplace returns the steps that replace a dead node.
func planReplace(m *Map, node string, status ClusterStatus) Plan {
	return planLeaving(m, node, status.withDead(node), ReasonDeadNode)
}

// withDead returns a copy of s in which one more node is dead.
func (s ClusterStatus) withDead(dead string) ClusterStatus {
	all := map[string]bool{dead: true}
	for node := range s.Dead {
		all[node] = s.Dead[node]
	}
	s.Dead = all
	return s
}

func planLeaving(m *Map, node string, status ClusterStatus, reason Reason) Plan {
	leaving := *m
	leaving.Nodes = slices.Clone(m.Nodes)
	if n := leaving.Node(node); n != nil && n.State == Active {
		n.State = Draining
	}
	l := newLayout(&leaving, status)
	l.evacuate(reason, func(p *nodeLoad) bool { return p.node.ID == node })
	return l.plan
}

// planRebalance runs only the balancing phase of MakePlan.
func planRebalance(m *Map, status ClusterStatus) Plan {
	l := newLayout(m, status)
	l.balance()
	return l.plan
}

// moveLeadersFirst makes each shard's leader its first replica.
func moveLeadersFirst(shards []Shard, leaders map[uint32]string) {
	for i := range shards {
		s := &shards[i]
		if k := s.ReplicaIndex(leaders[s.ID]); k > 0 {
			s.Replicas = slices.Clone(s.Replicas)
			s.Replicas[0], s.Replicas[k] = s.Replicas[k], s.Replicas[0]
		}
	}
}
