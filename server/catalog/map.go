package catalog

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/lianadb/liana/kv"
)

// CatalogShard is the shard ID of the catalog's Raft group.
const CatalogShard = kv.CatalogShard

// These limits are part of the format. Map.Validate rejects larger values.
const (
	// MaxNodes limits the nodes in a map. Removed nodes count too, because they stay in the map to
	// prevent reuse of their IDs. Gateways that have left do not count; see catalogv1.DeleteGateway.
	MaxNodes = 4096
	// MaxReplication limits the replicas per shard. More voters would slow writes for little
	// benefit.
	MaxReplication = 7
	// MaxSchema limits the schema text, in bytes, so that it fits in a log entry.
	MaxSchema = 512 << 10
	// MaxKeys limits the encoded API keys, in bytes. It allows about 2,000 keys.
	MaxKeys = 512 << 10
	// MaxScrub limits Map.Scrub, in bytes. It allows for MaxNodes nodes.
	MaxScrub = 512 << 10
	// MaxNodeID, MaxAddress, MaxZone and MaxRegion are lengths in bytes.
	MaxNodeID, MaxAddress, MaxZone, MaxRegion = 64, 255, 64, 64
	// MaxClusterID and MaxPageKey are lengths in bytes.
	MaxClusterID, MaxPageKey = 64, 64
)

// Map describes a cluster's nodes, shards and settings. A published Map is immutable.
type Map struct {
	// Version increases with each change. If it is 0, the cluster is uninitialized and all fields
	// are zero.
	Version   uint64
	ClusterID string
	PageKey   []byte // signs page tokens; a secret

	// SettingsVersion is the map version at which Replication or Schema last changed.
	SettingsVersion uint64
	Replication     int    // desired replicas per shard, 1 to MaxReplication
	Schema          []byte // opaque to this package

	// PrimaryRegion is the region that gets all voters. It is empty if no storage node has a region.
	PrimaryRegion string
	// Bootstrapping is true from the creation of a replicated cluster until every shard, including
	// the catalog, first reaches the replication factor. The flag cannot be inferred from replica
	// counts: a cluster also has too few replicas after disaster recovery, but unlike a new cluster
	// it must accept writes.
	Bootstrapping bool

	// KeysVersion is the map version at which Keys last changed, or 0 if Keys was never set.
	KeysVersion uint64
	Keys        []byte // hashed API keys; opaque to this package

	// LastBackup is the Unix time in seconds at which the last backup was completed, or 0.
	LastBackup int64
	// ArchiveTime is the Unix time in seconds up to which the change archive is recoverable, or 0.
	ArchiveTime int64
	// ArchiveStart is the start of the recoverable range that ends at ArchiveTime. It is 0 if the backup
	// service cannot confirm any range.
	ArchiveStart int64
	// BackupProblem is the failure that the backup service last reported, if any.
	BackupProblem string

	// Scrub is the state of the scrub. It is opaque to this package.
	Scrub []byte

	// DeletionVersion is the map version at which a node was last deleted from Nodes, or at which the catalog
	// was last recovered, or 0. No delta leads from an earlier version to this map.
	DeletionVersion uint64

	// Level is the cluster's feature level, which never decreases. A binary that supports this level
	// can decode all of the cluster's log entries and messages.
	Level uint32

	Nodes   []Node  // ascending by ID
	Catalog Shard   // the catalog's own group, without slots
	Shards  []Shard // ascending by First; they cover all slots
}

// Node describes a cluster member, which is one server process.
type Node struct {
	ID       string
	PeerAddr string // for other nodes
	GRPCAddr string // for clients
	Gateway  bool
	Storage  bool
	State    NodeState
	Zone     string // optional failure domain, such as a rack
	Region   string // optional; see Map.IsStandby
	Level    uint32 // feature level of the node's binary
	Changed  uint64 // map version of the last change
}

// NodeState is the administrative state of a node. The map does not record liveness.
type NodeState uint32

// These are the node states. Their values are persisted and must not change.
const (
	Active   NodeState = 1
	Draining NodeState = 2 // replicas are being moved off the node
	Removed  NodeState = 3 // permanent; the ID cannot be reused
	Leaving  NodeState = 4 // draining, and removed automatically once empty
)

func (s NodeState) String() string {
	switch s {
	case Active:
		return "active"
	case Draining:
		return "draining"
	case Removed:
		return "removed"
	case Leaving:
		return "leaving"
	}
	return "node state " + strconv.Itoa(int(s))
}

// IsStorageMember reports whether the node has the storage role and has not been removed.
func (n *Node) IsStorageMember() bool { return n.Storage && n.State != Removed }

// IsDraining reports whether replicas must be moved off the node.
func (n *Node) IsDraining() bool { return n.State == Draining || n.State == Leaving }

// LowestLevel returns the lowest feature level among the nodes that are not removed.
func (m *Map) LowestLevel() uint32 {
	lowest := uint32(MaxLevel)
	for _, n := range m.Nodes {
		if n.State != Removed {
			lowest = min(lowest, n.Level)
		}
	}
	return lowest
}

// Shard is a Raft group that owns the hash slots First through Last.
type Shard struct {
	ID          uint32
	First, Last uint16
	// Replicas lists the shard's voters. A replica move changes the list only when the move
	// finishes. The first replica is the default leader.
	Replicas []Replica
	// ReadReplicas lists the nodes that should have a non-voting replica, in ascending order. Such a
	// replica may still be catching up. A node leaves the list when a voter starts to move to it.
	ReadReplicas []string
	Moving       *Move
	// Splitting is the split in progress, if any. The shard keeps all its slots until the split finishes.
	Splitting *Split
	// Version counts the splits that produced this slot range. If two Shard values claim the same slot,
	// the one with the higher Version is newer and owns the slot.
	Version uint32
	Changed uint64 // map version of the last change
}

// Replica is one copy of a shard.
type Replica struct {
	Node string
	ID   string // "<node ID>-<16 hex digits>" of the first replica on Node, or empty
}

// Move is a replica move in progress. The target node (To) joins as a learner, catches up and is promoted.
// Then the source (From) is removed. From is empty for a pure addition, and To for a pure removal.
type Move struct {
	From, To string // IDs of the source and target nodes
	ID       string // ID of the replica on To; empty until just before the move finishes
	// Next, if not empty, is a second target node, used to grow a shard from one replica to three.
	// The learners on To and Next both catch up before either is promoted. This minimizes the time
	// with two voters, when losing either would stop the shard. FinishMove then starts another move
	// with Next as its target.
	Next string
	// Demote is true if the source stays as a read replica, because it is in a standby region.
	Demote bool
}

// Demotes reports whether the move turns the voter on node into a read replica. A nil move does not.
func (v *Move) Demotes(node string) bool { return v != nil && v.Demote && v.From == node }

// Adds reports whether the move gives node a replica. A nil move adds none.
func (v *Move) Adds(node string) bool {
	return v != nil && node != "" && (v.To == node || v.Next == node)
}

// fullyReplicated reports whether every shard and the catalog have the desired number of replicas.
func (m *Map) fullyReplicated() bool {
	return !slices.ContainsFunc(m.Groups(), func(s *Shard) bool { return len(s.Replicas) < m.Replication })
}

// Split is a split in progress. At is the first slot of the new shard, and New is that shard's ID.
type Split struct {
	At  uint16
	New uint32
}

// NextShardID returns an ID that is higher than every shard ID in use, including those reserved by
// splits in progress.
func (m *Map) NextShardID() uint32 {
	next := uint32(0)
	for _, s := range m.Shards {
		next = max(next, s.ID+1)
		if s.Splitting != nil {
			next = max(next, s.Splitting.New+1)
		}
	}
	return next
}

// InitialMap returns a sorted and validated copy of m with version 1. It ignores all fields of
// m.Catalog except Replicas.
func InitialMap(m Map) (*Map, error) {
	m.Version = 1
	m.SettingsVersion = 1
	m.KeysVersion = min(m.KeysVersion, 1)
	m.Level = m.LowestLevel()
	m.Catalog = Shard{ID: CatalogShard, First: 1, Replicas: m.Catalog.Replicas, Changed: 1}

	m.Nodes, m.Shards = slices.Clone(m.Nodes), slices.Clone(m.Shards)
	for i := range m.Nodes {
		m.Nodes[i].Changed = 1
	}
	for i := range m.Shards {
		m.Shards[i].Changed = 1
	}

	slices.SortFunc(m.Nodes, func(a, b Node) int { return strings.Compare(a.ID, b.ID) })
	m.Shards = mergeShards(nil, m.Shards)

	if err := m.Validate(); err != nil {
		return nil, fmt.Errorf("catalog: invalid initial cluster map: %w", err)
	}
	return &m, nil
}

// Node returns the node with the given ID, or nil. The result points into the map.
func (m *Map) Node(id string) *Node {
	i, ok := findNode(m.Nodes, id)
	if !ok {
		return nil
	}
	return &m.Nodes[i]
}

func findNode(nodes []Node, id string) (int, bool) {
	return slices.BinarySearchFunc(nodes, id, func(n Node, id string) int { return strings.Compare(n.ID, id) })
}

// Shard returns the shard with the given ID, which may be CatalogShard, or nil. The result points
// into the map. The search is linear.
func (m *Map) Shard(id uint32) *Shard {
	if id == CatalogShard {
		return &m.Catalog
	}
	i := slices.IndexFunc(m.Shards, func(s Shard) bool { return s.ID == id })
	if i < 0 {
		return nil
	}
	return &m.Shards[i]
}

// ShardOf returns the shard that owns a slot, or nil if there is none. The result points into the
// map.
func (m *Map) ShardOf(slot uint16) *Shard {
	i, found := slices.BinarySearchFunc(m.Shards, slot,
		func(s Shard, slot uint16) int { return int(s.First) - int(slot) })
	if !found {
		i--
	}
	if i < 0 || slot > m.Shards[i].Last {
		return nil
	}
	return &m.Shards[i]
}

// ReplicaIndex returns the index of a node in s.Replicas, or -1.
func (s *Shard) ReplicaIndex(node string) int {
	return slices.IndexFunc(s.Replicas, func(r Replica) bool { return r.Node == node })
}

// HasVoter reports whether a node holds a voter of any group, or has one being moved to it.
func (m *Map) HasVoter(node string) bool {
	return m.Catalog.HasVoter(node) || slices.ContainsFunc(m.Shards, func(s Shard) bool { return s.HasVoter(node) })
}

// HasReplica is like HasVoter, but also counts read replicas.
func (m *Map) HasReplica(node string) bool { return len(shardsOn(m, node)) > 0 }

// Groups returns the catalog's group followed by the data shards. The results point into the map.
func (m *Map) Groups() []*Shard {
	groups := []*Shard{&m.Catalog}
	for i := range m.Shards {
		groups = append(groups, &m.Shards[i])
	}
	return groups
}

// HasVoter reports whether a node has a voter of the shard, or is the target of its move.
func (s *Shard) HasVoter(node string) bool { return s.ReplicaIndex(node) >= 0 || s.Moving.Adds(node) }

// HasReadReplica reports whether a node is in s.ReadReplicas.
func (s *Shard) HasReadReplica(node string) bool {
	_, found := slices.BinarySearch(s.ReadReplicas, node)
	return found
}

// SlotRange returns the inclusive slot range of shard i in a new cluster of n shards.
func SlotRange(i, n int) (first, last uint16) {
	return uint16((i*kv.NumSlots + n - 1) / n), uint16(((i+1)*kv.NumSlots+n-1)/n - 1)
}

// isReplicaID reports whether id is a result of ReplicaID for node.
func isReplicaID(node, id string) bool {
	digits, ok := strings.CutPrefix(id, node+"-")
	return ok && len(digits) == 16 && strings.Trim(digits, "0123456789abcdef") == ""
}
