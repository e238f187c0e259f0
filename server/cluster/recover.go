package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/catalog"
	"github.com/lianadb/liana/kv/shard"
)

// Survivor is what a stopped node has, as it tells for a recovery.
type Survivor struct {
	ClusterID string                `json:"cluster_id"`
	Node      string                `json:"node"`
	Map       []byte                `json:"map"` // the last map it knew
	Shards    []shard.StoredReplica `json:"shards"`
}

// Recovery is what to do about a cluster of which only some nodes are left. It follows
// from what they tell alone, so each of them comes to the same.
type Recovery struct {
	LostNodes []string // nodes that are given up
	Shards    []RecoveredShard
	Owners    []graph.ShardDescriptor // to all slots, as the newest map has them
	// Edits bring the catalog to what is left. Its own group takes them first, where it is recovered
	// too; else its leader finds out what has become of the shards (corrections).
	Edits []catalog.Edit
}

// RecoveredShard is a shard that has a majority no more.
type RecoveredShard struct {
	ID uint32
	// Newest is the replica that becomes the only one; Others are to be destroyed.
	Newest     shard.StoredReplica
	Node       string
	Others     []shard.StoredReplica
	LostVoters int // voters that are lost
}

// Reasons why there is nothing to recover, or no way.
var (
	// ErrQuorumIntact: every shard has a majority among the nodes that are left.
	ErrQuorumIntact = errors.New("every shard has a majority among these nodes: start them, and remove the lost ones with `liana cluster remove-node`")
	// ErrUnrecoverable: the nodes do not belong together, or lack a shard.
	ErrUnrecoverable = errors.New("these nodes cannot be recovered")
)

// PlanRecovery says how the nodes that are left become a cluster again.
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
			return nil, noCopy(s.ID)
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
			continue // the map has it when its split has ended
		}
		r.Edits = append(r.Edits, catalog.CancelMove{Shard: s.ID},
			catalog.SetReplicas{Shard: s.ID, Replicas: []catalog.Replica{{Node: s.Node, ID: s.Newest.Replica}}})
	}
	for _, id := range r.LostNodes {
		r.Edits = append(r.Edits, catalog.SetNodeState{ID: id, State: catalog.Leaving})
	}
	return r, nil
}

// newestMap returns the newest map that the survivors know, and their ids.
func newestMap(survivors []Survivor) (*catalog.Map, []string, error) {
	var newest *catalog.Map
	var surviving []string
	for _, s := range survivors {
		m, err := catalog.DecodeMap(s.Map)
		if err != nil {
			return nil, nil, fmt.Errorf("%w: the map of node %s: %w", ErrUnrecoverable, s.Node, err)
		}
		switch {
		case s.ClusterID != survivors[0].ClusterID:
			return nil, nil, fmt.Errorf("%w: node %s is of cluster %s, node %s of cluster %s",
				ErrUnrecoverable, s.Node, s.ClusterID, survivors[0].Node, survivors[0].ClusterID)
		case slices.Contains(surviving, s.Node):
			return nil, nil, fmt.Errorf("%w: node %s is there twice", ErrUnrecoverable, s.Node)
		}
		surviving = append(surviving, s.Node)
		if newest == nil || m.Version > newest.Version {
			newest = m
		}
	}
	if newest == nil || newest.Version == 0 {
		return nil, nil, fmt.Errorf("%w: no node knows the map of its cluster", ErrUnrecoverable)
	}
	for _, id := range surviving {
		if n := newest.Node(id); n == nil || n.State == catalog.Removed {
			return nil, nil, fmt.Errorf("%w: node %s is not one of the cluster's any more", ErrUnrecoverable, id)
		}
	}
	return newest, surviving, nil
}

// survivingReplicas returns what the survivors have of a shard, the newest first.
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

func noCopy(id uint32) error {
	name := fmt.Sprintf("shard %d", id)
	if id == catalogShard {
		name = "the catalog"
	}
	return fmt.Errorf("%w: none has a copy of %s. Find a node that has, or its data directory", ErrUnrecoverable, name)
}

// addShard adds what to do about a shard, if it has lost its majority. have are its copies.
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
		ID: newest.Shard, Newest: newest, Node: shard.NodeOf(newest.Replica), Others: replicas[1:], LostVoters: lost,
	})
}

// newerFirst orders replicas by their logs, as an election would. One without a vote yet counts as
// much: what was acknowledged is in the newer log in any case.
func newerFirst(a, b shard.StoredReplica) int {
	return cmp.Or(-cmp.Compare(a.Term, b.Term), -cmp.Compare(a.LastIndex, b.LastIndex), cmp.Compare(a.Replica, b.Replica))
}

// CatalogCommands are what the catalog's group applies first.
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
