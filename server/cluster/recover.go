package cluster

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/shard"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/server/catalog"
)

// Survivor describes the on-disk state of a node that remains after the cluster has lost quorum.
// The node is stopped during the recovery.
type Survivor struct {
	ClusterID string `json:"cluster_id"`
	Node      string `json:"node"`
	datadir.EpochState
	// Map is the newest cluster map that the node knows to be committed, encoded.
	Map []byte `json:"map"`
	// LogMaps holds the encoded maps that the log of the node's catalog replica yields, in order, without those
	// that are older than Map. They may not have been committed.
	LogMaps [][]byte              `json:"log_maps"`
	Shards  []shard.StoredReplica `json:"shards"`
	// Restores describes the node's replicas of data shards, by shard ID.
	Restores map[uint32]replica.RestoreForecast `json:"restores"`
}

// Recovery is a plan for restoring quorum after a permanent loss of nodes. It depends only on the
// list of survivors, so each node computes the same plan offline.
type Recovery struct {
	// Epoch is the epoch that the recovery starts. Any other list of survivors yields another one.
	Epoch epoch.Epoch
	// Map is the newest surviving cluster map, which every survivor must save. If the catalog lost quorum, the
	// map has a new version, and replaces whatever the catalog's own log yields.
	Map *catalog.Map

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
// data shard or the catalog has no surviving replica, or if a shard has missed a restore. The survivors may be in
// any order.
func PlanRecovery(survivors []Survivor) (*Recovery, error) {
	survivors = slices.Clone(survivors)
	slices.SortFunc(survivors, func(a, b Survivor) int { return cmp.Compare(a.Node, b.Node) })

	mp, surviving, err := newestMap(survivors)
	if err != nil {
		return nil, err
	}
	if mp, err = recoveredMap(mp, survivors); err != nil {
		return nil, err
	}
	for _, id := range surviving {
		if n := mp.Node(id); n == nil || n.State == catalog.Removed {
			return nil, fmt.Errorf("%w: node %s is no longer a member of the cluster", ErrUnrecoverable, id)
		}
	}

	r := &Recovery{Epoch: nextEpoch(survivors), Map: mp, Owners: ShardDescriptors(mp)}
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
		r.addShard(replicas, &s, survivors)
		if s.Splitting == nil {
			continue
		}
		if child := survivingReplicas(s.Splitting.New, survivors); len(child) > 0 {
			r.addShard(child, &s, survivors)
		}
	}
	// A node that cannot start needs a new epoch even if all shards have a majority.
	cannotStart := slices.ContainsFunc(survivors, func(s Survivor) bool { return s.EpochState.Check() != nil })
	if len(r.Shards) == 0 && !cannotStart {
		return nil, ErrQuorumIntact
	}
	if err := checkRestores(mp, survivors); err != nil {
		return nil, err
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

// checkRestores returns an error if the newest replica of a shard lacks a restore that the map or another shard
// has. No node could read that shard again. Every shard must have a surviving replica.
func checkRestores(mp *catalog.Map, survivors []Survivor) error {
	var required uint64
	if schema, err := graph.DecodeSchema(mp.Schema); err == nil { // Without a schema, only the shards count.
		required = schema.Restores
	}

	forecasts := make([]replica.RestoreForecast, len(mp.Shards))
	finishing := false
	for i, sh := range mp.Shards {
		node := kv.NodeOf(survivingReplicas(sh.ID, survivors)[0].Replica)
		if j := slices.IndexFunc(survivors, func(s Survivor) bool { return s.Node == node }); j >= 0 {
			forecasts[i] = survivors[j].Restores[sh.ID]
		}
		required = max(required, forecasts[i].Committed)
		if sh.First == 0 {
			finishing = forecasts[i].Finishing
		}
	}

	for i, f := range forecasts {
		if f.Staged && finishing {
			f.Committed++
		}
		if f.Committed < required {
			return fmt.Errorf("%w: the newest surviving replica of %s has missed a restore; "+
				"include a node that has a newer replica, or restore the backup into a new cluster",
				ErrUnrecoverable, catalog.ShardName(mp.Shards[i].ID))
		}
	}
	return nil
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
		case s.Epoch != survivors[0].Epoch:
			return nil, nil, fmt.Errorf("%w: node %s is in epoch %v, but node %s is in epoch %v; "+
				"finish the earlier recovery with its original reports, or leave out the nodes of one epoch",
				ErrUnrecoverable, s.Node, s.Epoch, survivors[0].Node, survivors[0].Epoch)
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
	return newest, surviving, nil
}

// recoveredMap returns Recovery.Map, given the newest committed map.
//
// The catalog's newest log may end before that map. It may also go beyond it, with edits that were acknowledged
// although no survivor learned that they were committed. Those count only if the log passes through the committed
// map, because the log of a deposed leader gives the same versions to other edits.
func recoveredMap(committed *catalog.Map, survivors []Survivor) (*catalog.Map, error) {
	replicas := survivingReplicas(catalog.CatalogShard, survivors)
	if len(replicas) == 0 || hasQuorum(replicas[0], &committed.Catalog, survivors) {
		return committed, nil
	}

	keeper := slices.IndexFunc(survivors, func(s Survivor) bool { return s.Node == kv.NodeOf(replicas[0].Replica) })
	if keeper < 0 {
		return nil, fmt.Errorf("%w: replica %s belongs to no surviving node", ErrUnrecoverable, replicas[0].Replica)
	}
	logMaps := survivors[keeper].LogMaps
	encoded := committed.Encode()
	if !slices.ContainsFunc(logMaps, func(m []byte) bool { return bytes.Equal(m, encoded) }) {
		return committed.AfterRecovery(), nil
	}

	last, err := catalog.DecodeMap(logMaps[len(logMaps)-1])
	if err != nil {
		return nil, fmt.Errorf("%w: cannot decode the catalog's log on node %s: %w",
			ErrUnrecoverable, survivors[keeper].Node, err)
	}
	return last.AfterRecovery(), nil
}

// nextEpoch returns the epoch of a recovery from survivors, which must be sorted. Its ID covers all inputs of the
// plan, so nodes that apply different plans never meet.
func nextEpoch(survivors []Survivor) epoch.Epoch {
	var last uint32
	for _, s := range survivors {
		last = max(last, s.Epoch.Number, s.SupersededBy.Number)
	}

	text, _ := json.Marshal(survivors) // These field types cannot fail.
	sum := sha256.Sum256(text)
	return epoch.Epoch{Number: last + 1, ID: binary.BigEndian.Uint64(sum[:])}
}

// hasQuorum reports whether most voters in the configuration of a replica have survived. placement is the
// shard's entry in the cluster map, or that of its parent during a split.
func hasQuorum(newest shard.StoredReplica, placement *catalog.Shard, survivors []Survivor) bool {
	return shard.HasQuorum(newest.Members, survivingMembers(newest, placement, survivors))
}

// survivingMembers returns the nodes of the surviving members in the configuration of a replica. That configuration
// may be so old that a surviving node has since deleted its member. A node also counts if the map assigns the
// shard to it, because it may create its member when it applies a split.
func survivingMembers(newest shard.StoredReplica, placement *catalog.Shard, survivors []Survivor) (nodes []string) {
	for _, s := range survivors {
		hasMember := slices.ContainsFunc(s.Shards, func(r shard.StoredReplica) bool {
			isMember := slices.ContainsFunc(newest.Members, func(m shard.Member) bool { return m.Replica == r.Replica })
			return r.Shard == newest.Shard && isMember
		})
		hasAny := slices.ContainsFunc(s.Shards, func(r shard.StoredReplica) bool { return r.Shard == newest.Shard })
		mayCreate := !hasAny && placement.HasVoter(s.Node)
		if hasMember || mayCreate {
			nodes = append(nodes, s.Node)
		}
	}
	return nodes
}

// survivingReplicas returns the nonempty replicas of a shard, starting with the one whose Raft log
// is most up to date.
func survivingReplicas(id uint32, survivors []Survivor) (replicas []shard.StoredReplica) {
	for _, s := range survivors {
		for _, r := range s.Shards {
			if r.Shard == id && r.LastIndex > 0 {
				replicas = append(replicas, r)
			}
		}
	}
	slices.SortFunc(replicas, newerFirst)
	return replicas
}

// addShard adds a shard to the plan if it has lost quorum. replicas must be sorted newest first.
func (r *Recovery) addShard(replicas []shard.StoredReplica, placement *catalog.Shard, survivors []Survivor) {
	newest := replicas[0]
	if hasQuorum(newest, placement, survivors) {
		return
	}

	surviving := survivingMembers(newest, placement, survivors)
	lost := 0
	for _, m := range newest.Members {
		if m.Voter && !slices.Contains(surviving, m.Node) {
			lost++
		}
	}

	r.Shards = append(r.Shards, RecoveredShard{
		ID:         newest.Shard,
		Newest:     newest,
		Node:       kv.NodeOf(newest.Replica),
		Others:     replicas[1:],
		LostVoters: lost,
	})
}

// newerFirst orders replicas from the most to the least up-to-date log, as a Raft election does. It treats
// learners like voters, because choosing the newest log preserves the most acknowledged writes.
func newerFirst(a, b shard.StoredReplica) int {
	return cmp.Or(-cmp.Compare(a.Term, b.Term), -cmp.Compare(a.LastIndex, b.LastIndex),
		cmp.Compare(a.Replica, b.Replica))
}

// CatalogCommands encodes Map and Edits for the log of the recovered catalog.
func (r *Recovery) CatalogCommands() ([][]byte, error) {
	edits := []catalog.Edit{&catalogv1.FastForward{Map: r.Map.Proto()}}
	var out [][]byte
	for _, e := range append(edits, r.Edits...) {
		cmd, err := catalog.EncodeCommand(catalog.AnyVersion, e)
		if err != nil {
			return nil, err
		}
		out = append(out, cmd)
	}
	return out, nil
}
