package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/catalog"
	"github.com/lianadb/liana/kv/shard"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
)

// Survivor describes the on-disk state of a node that remains after the cluster has lost quorum.
// The node is stopped during the recovery.
type Survivor struct {
	ClusterID string                `json:"cluster_id"`
	Node      string                `json:"node"`
	Map       []byte                `json:"map"` // the node's last known cluster map, encoded
	Shards    []shard.StoredReplica `json:"shards"`
}

// Recovery is a plan for restoring quorum after a permanent loss of nodes. It depends only on the
// list of survivors, so each node computes the same plan offline.
type Recovery struct {
	LostNodes []string
	Shards    []RecoveredShard
	Owners    []graph.ShardDescriptor // slot owners according to the newest map
	// Edits update the cluster map to match the recovered shards. If the catalog (the Raft group that
	// stores the map) also lost quorum, the edits are appended to its log. Otherwise its leader
	// detects the recovered shards and updates the map itself; see correctiveEdits.
	Edits []catalog.Edit
}

// RecoveredShard is the recovery plan for one shard that has lost quorum.
type RecoveredShard struct {
	ID uint32
	// Newest is the most up-to-date replica and becomes the only voter. The replicas in Others must be destroyed.
	Newest     shard.StoredReplica
	Node       string
	Others     []shard.StoredReplica
	LostVoters int
}

var (
	// ErrQuorumIntact means that no shard needs recovery.
	ErrQuorumIntact = errors.New("every shard has a majority among these nodes, so no recovery is needed: " +
		"start them, and remove the lost nodes with `liana cluster remove-node`")
	// ErrUnrecoverable means that the surviving nodes are inconsistent with each other, or that some
	// shard has no replica on any of them.
	ErrUnrecoverable = errors.New("these nodes cannot be recovered")
)

// PlanRecovery returns a plan that turns the surviving nodes into a working cluster. It fails if a
// data shard or the catalog has no surviving replica. The catalog cannot be rebuilt from a node's
// cached copy of the cluster map, because other nodes may have seen a newer version.
func PlanRecovery(survivors []Survivor) (*Recovery, error) {
	mp, surviving, err := newestMap(survivors)
	if err != nil {
		return nil, err
	}
	r := &Recovery{Owners: ShardDescriptors(mp)}
	for _, n := range mp.Nodes {
		if n.State != catalog.Removed && !slices.Contains(surviving, n.ID) {
			r.LostNodes = append(r.LostNodes, n.ID)
		}
	}
	for _, s := range append([]catalog.Shard{mp.Catalog}, mp.Shards...) {
		replicas := survivingReplicas(s.ID, survivors)
		if len(replicas) == 0 {
			return nil, fmt.Errorf("%w: among the surviving nodes, none has a replica of %s; "+
				"include a node or data directory that has one",
				ErrUnrecoverable, catalog.ShardName(s.ID))
		}
		r.addShard(replicas, surviving)
		if s.Splitting == nil {
			continue
		}
		if child := survivingReplicas(s.Splitting.New, survivors); len(child) > 0 {
			r.addShard(child, surviving)
		}
	}
	if len(r.Shards) == 0 {
		return nil, ErrQuorumIntact
	}
	for _, s := range r.Shards {
		if mp.Shard(s.ID) == nil {
			continue // A shard created by an unfinished split is not in the map yet.
		}
		r.Edits = append(r.Edits, &catalogv1.CancelMove{Shard: s.ID},
			catalog.NewSetReplicas(s.ID, []catalog.Replica{{Node: s.Node, ID: s.Newest.Replica}}))
	}
	for _, id := range r.LostNodes {
		r.Edits = append(r.Edits, catalog.NewSetNodeState(id, catalog.Leaving))
	}
	return r, nil
}

// newestMap returns the newest cluster map stored on any surviving node, and the IDs of all
// surviving nodes.
func newestMap(survivors []Survivor) (*catalog.Map, []string, error) {
	var newest *catalog.Map
	var surviving []string
	for _, s := range survivors {
		m, err := catalog.DecodeMap(s.Map)
		if err != nil {
			return nil, nil, fmt.Errorf("%w: cannot decode the cluster map stored on node %s: %w",
				ErrUnrecoverable, s.Node, err)
		}
		switch {
		case s.ClusterID != survivors[0].ClusterID:
			return nil, nil, fmt.Errorf("%w: node %s belongs to cluster %s, but node %s belongs to cluster %s",
				ErrUnrecoverable, s.Node, s.ClusterID, survivors[0].Node, survivors[0].ClusterID)
		case slices.Contains(surviving, s.Node):
			return nil, nil, fmt.Errorf("%w: node %s is listed twice", ErrUnrecoverable, s.Node)
		}
		surviving = append(surviving, s.Node)
		if newest == nil || m.Version > newest.Version {
			newest = m
		}
	}
	if newest == nil || newest.Version == 0 {
		return nil, nil, fmt.Errorf("%w: no node has a cluster map", ErrUnrecoverable)
	}
	for _, id := range surviving {
		if n := newest.Node(id); n == nil || n.State == catalog.Removed {
			return nil, nil, fmt.Errorf("%w: node %s is no longer a member of the cluster", ErrUnrecoverable, id)
		}
	}
	return newest, surviving, nil
}

// survivingReplicas returns the nonempty replicas of a shard, starting with the one whose Raft log
// is most up to date.
func survivingReplicas(id uint32, survivors []Survivor) (replicas []shard.StoredReplica) {
	for _, s := range survivors {
		for _, replica := range s.Shards {
			if replica.Shard == id && replica.LastIndex > 0 {
				replicas = append(replicas, replica)
			}
		}
	}
	slices.SortFunc(replicas, newerFirst)
	return replicas
}

// addShard adds a shard to the plan if it has lost quorum. replicas must be sorted newest first.
func (r *Recovery) addShard(replicas []shard.StoredReplica, surviving []string) {
	newest := replicas[0]
	if shard.HasQuorum(newest.Members, surviving) {
		return
	}
	lost := 0
	for _, m := range newest.Members {
		if m.Voter && !slices.Contains(surviving, m.Node) {
			lost++
		}
	}
	r.Shards = append(r.Shards, RecoveredShard{
		ID: newest.Shard, Newest: newest, Node: kv.NodeOf(newest.Replica), Others: replicas[1:], LostVoters: lost,
	})
}

// newerFirst orders replicas from the most to the least up-to-date log, as a Raft election does. It treats
// learners like voters, because choosing the newest log preserves the most acknowledged writes.
func newerFirst(a, b shard.StoredReplica) int {
	return cmp.Or(-cmp.Compare(a.Term, b.Term), -cmp.Compare(a.LastIndex, b.LastIndex),
		cmp.Compare(a.Replica, b.Replica))
}

// CatalogCommands encodes Edits for the log of the recovered catalog.
func (r *Recovery) CatalogCommands() ([][]byte, error) {
	var out [][]byte
	for _, e := range r.Edits {
		cmd, err := catalog.EncodeCommand(catalog.AnyVersion, e)
		if err != nil {
			return nil, err
		}
		out = append(out, cmd)
	}
	return out, nil
}
