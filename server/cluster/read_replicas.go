package cluster

import (
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/kv/wait"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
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
func (s raftGroup) withoutReadReplicas(shard *catalog.Shard) raftGroup {
	s.members = slices.DeleteFunc(slices.Clone(s.members), func(m raftMember) bool { return m.isReadReplica(shard) })
	return s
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
		case reports[node] == nil, hasFailedReplica(reports[node], s.ID):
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

// DropReadReplicas implements clusterbackup.Admin. Only an upload in progress keeps readReplicaPolicy from
// adding the replicas again.
func (a *admin) DropReadReplicas(ctx context.Context, nodes []string) error {
	if len(nodes) > 0 {
		a.catalog.log.Warn("dropping read replicas for a restore, because their nodes lack disk space or "+
			"do not respond; they return afterward if they fit", "nodes", abbreviate(nodes))
	}

	for len(nodes) > 0 {
		err := a.catalog.retryIfStale(ctx, func() error { return a.unlistReadReplicas(ctx, nodes) })
		if err != nil {
			return fmt.Errorf("drop the read replicas of nodes %s: %w", abbreviate(nodes), err)
		}

		mp := a.nodes.Map()
		reports := a.nodes.Poll(ctx, mp)
		nodes = slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
			return mp.IsNonVotingStandby(node) || !slices.ContainsFunc(mp.Shards, func(s catalog.Shard) bool {
				return !s.HasVoter(node) && replicaOf(reports[node], s.ID) != nil
			})
		})

		if err := wait.Sleep(ctx, roundInterval); err != nil {
			return err
		}
	}
	return nil
}

// unlistReadReplicas removes the read replicas of the given nodes from the map.
func (a *admin) unlistReadReplicas(ctx context.Context, nodes []string) error {
	isDropped := func(node string) bool { return slices.Contains(nodes, node) }
	mp := a.nodes.Map()
	for _, s := range mp.Shards {
		kept := slices.DeleteFunc(slices.Clone(s.ReadReplicas), isDropped)
		if len(kept) == len(s.ReadReplicas) {
			continue
		}

		err := a.catalog.editForOperator(ctx, mp.Version, &catalogv1.SetReadReplicas{Shard: s.ID, Nodes: kept})
		if err != nil {
			return err
		}
	}
	return nil
}
