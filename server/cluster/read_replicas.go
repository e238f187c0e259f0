package cluster

import (
	"slices"

	"github.com/lianadb/liana/server/catalog"
)

// maxConcurrentCopies limits the read replicas of a shard that receive their first snapshot at once. They share
// the leader's transfer rate, so more of them would only delay the first, and the repair of a lost voter.
const maxConcurrentCopies = 2

// isReadReplica reports whether m is one of the read replicas that the map assigns to s. A demoted voter
// is one already before its move has finished.
func (m raftMember) isReadReplica(s *catalog.Shard) bool {
	return !m.voter && (s.HasReadReplica(m.node) || s.Moving.Demotes(m.node))
}

// withoutReadReplicas returns the part of the group that nextChange manages. A read replica that the map
// no longer lists stays in the result, so nextChange promotes or removes it.
func (g raftGroup) withoutReadReplicas(shard *catalog.Shard) raftGroup {
	g.members = slices.DeleteFunc(slices.Clone(g.members), func(m raftMember) bool { return m.isReadReplica(shard) })
	return g
}

// readReplicaAdditions returns the changes that would each add one of the missing read replicas of s.
func readReplicaAdditions(s *catalog.Shard, group raftGroup, reports nodeReports) (changes []change) {
	if s.Moving != nil || s.Splitting != nil {
		return nil
	}

	copying := 0
	for _, node := range s.ReadReplicas {
		m, isMember := group.memberOn(node)
		switch {
		case reports[node] == nil, replicaOf(reports[node], s.ID).GetFailed():
		case isMember && m.empty:
			copying++
		case !isMember && replicaOf(reports[node], s.ID).GetApplied() == 0: // See mayJoin.
			changes = append(changes, change{kind: changeAddReadReplica, shard: s.ID, node: node})
		}
	}

	if copying >= maxConcurrentCopies {
		return nil
	}
	return changes
}

// promotableReplicas returns the value for catalog.ClusterStatus.Promotable.
func promotableReplicas(groups map[uint32]raftGroup) map[uint32][]string {
	nodes := map[uint32][]string{}
	for id, group := range groups { // any order: fills a map
		for _, m := range group.members {
			if !m.voter && m.caughtUp() {
				nodes[id] = append(nodes[id], m.node)
			}
		}
	}
	return nodes
}
