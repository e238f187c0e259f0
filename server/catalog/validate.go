package catalog

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"unicode/utf8"

	"github.com/lianadb/liana/kv"
)

// maxVersion limits map versions, so that incrementing one cannot overflow.
const maxVersion = 1<<62 - 1

// Validate returns an error if the map violates an invariant. The zero Map is valid.
func (m *Map) Validate() error {
	if m.Version == 0 {
		if !reflect.ValueOf(*m).IsZero() {
			return errors.New("cluster map has version 0 (uninitialized) but is not empty")
		}
		return nil
	}

	if err := m.validateHeader(); err != nil {
		return err
	}

	for i := range m.Nodes {
		if err := m.Nodes[i].validate(m.Version); err != nil {
			return err
		}
		if i > 0 && m.Nodes[i-1].ID >= m.Nodes[i].ID {
			return fmt.Errorf("nodes %q and %q are not in ascending order", m.Nodes[i-1].ID, m.Nodes[i].ID)
		}
	}

	if m.Catalog.ID != CatalogShard || m.Catalog.First != 1 || m.Catalog.Last != 0 {
		return fmt.Errorf("the catalog's group has an invalid ID or slot range: ID %d, slots %d to %d",
			m.Catalog.ID, m.Catalog.First, m.Catalog.Last)
	}
	if err := m.validatePlacement(&m.Catalog); err != nil {
		return err
	}

	return m.validateShards()
}

// MaxBackupProblem is the maximum length of Map.BackupProblem in bytes.
const MaxBackupProblem = 400

func (m *Map) validateHeader() error {
	switch {
	case m.Version > maxVersion || m.LastBackup < 0 || !utf8.ValidString(m.ClusterID):
		return fmt.Errorf("invalid version %d, backup time %d or cluster ID %q", m.Version, m.LastBackup, m.ClusterID)
	case m.ArchiveStart < 0 || m.ArchiveStart > m.ArchiveTime:
		return fmt.Errorf("invalid recoverable range from %d to %d", m.ArchiveStart, m.ArchiveTime)
	case len(m.BackupProblem) > MaxBackupProblem || !utf8.ValidString(m.BackupProblem):
		return fmt.Errorf("backup problem must be at most %d bytes of UTF-8", MaxBackupProblem)
	case m.ClusterID == "" || len(m.ClusterID) > MaxClusterID:
		return fmt.Errorf("cluster ID has %d bytes, must be 1 to %d", len(m.ClusterID), MaxClusterID)
	case !IsValidRegion(m.PrimaryRegion):
		return fmt.Errorf("invalid primary region %q", m.PrimaryRegion)
	case len(m.PageKey) > MaxPageKey:
		return fmt.Errorf("page token signing key has %d bytes, must be at most %d", len(m.PageKey), MaxPageKey)
	case len(m.Schema) > MaxSchema:
		return fmt.Errorf("schema has %d bytes, must be at most %d", len(m.Schema), MaxSchema)
	case len(m.Scrub) > MaxScrub:
		return fmt.Errorf("scrub state has %d bytes, must be at most %d", len(m.Scrub), MaxScrub)
	case len(m.Keys) > MaxKeys:
		return fmt.Errorf("encoded API keys have %d bytes, must be at most %d", len(m.Keys), MaxKeys)
	case m.KeysVersion == 0 && len(m.Keys) > 0:
		return fmt.Errorf("API keys have no version in map version %d", m.Version)
	case m.KeysVersion > m.Version:
		return fmt.Errorf("invalid API keys version %d in map version %d", m.KeysVersion, m.Version)
	case m.DeletionVersion > m.Version:
		return fmt.Errorf("invalid node deletion version %d in map version %d", m.DeletionVersion, m.Version)
	case len(m.Nodes) > MaxNodes:
		return fmt.Errorf("cluster map has %d nodes, including removed ones; the limit is %d", len(m.Nodes), MaxNodes)
	case m.Level == 0 || m.Level > m.LowestLevel():
		return fmt.Errorf("cluster feature level %d must be between 1 and %d, the highest level that all nodes support",
			m.Level, m.LowestLevel())
	case m.SettingsVersion == 0 || m.SettingsVersion > m.Version:
		return fmt.Errorf("invalid settings version %d in map version %d", m.SettingsVersion, m.Version)
	case m.Replication < 1 || m.Replication > MaxReplication:
		return fmt.Errorf("replication factor is %d, must be 1 to %d", m.Replication, MaxReplication)
	}
	return nil
}

func (n *Node) validate(version uint64) error {
	switch {
	case !validNodeID(n.ID):
		return fmt.Errorf("node id %q must consist of 1 to %d letters, digits, '.', '_' and '-'", n.ID, MaxNodeID)
	case len(n.PeerAddr) > MaxAddress || len(n.GRPCAddr) > MaxAddress:
		return fmt.Errorf("node %s: address has %d bytes, must be at most %d",
			n.ID, max(len(n.PeerAddr), len(n.GRPCAddr)), MaxAddress)
	case len(n.Zone) > MaxZone:
		return fmt.Errorf("node %s: zone name has %d bytes, must be at most %d", n.ID, len(n.Zone), MaxZone)
	case !utf8.ValidString(n.PeerAddr + " " + n.GRPCAddr + " " + n.Zone):
		return fmt.Errorf("node %s: the addresses and the zone name must be valid UTF-8", n.ID)
	case !IsValidRegion(n.Region):
		return fmt.Errorf("node %s: region %q must consist of %s", n.ID, n.Region, RegionSyntax)
	case !n.Gateway && !n.Storage:
		return fmt.Errorf("node %s is neither a gateway nor a storage node", n.ID)
	case n.State < Active || n.State > Leaving:
		return fmt.Errorf("node %s has invalid %v", n.ID, n.State)
	case n.Level == 0 || n.Level > MaxLevel:
		return fmt.Errorf("node %s has invalid feature level %d", n.ID, n.Level)
	case n.Changed == 0 || n.Changed > version:
		return fmt.Errorf("node %s has invalid version %d in a map of version %d", n.ID, n.Changed, version)
	}
	return nil
}

func validNodeID(id string) bool {
	return id != "" && len(id) <= MaxNodeID && strings.Trim(id, nameCharacters) == ""
}

const nameCharacters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-"

// validateShards checks that every slot belongs to exactly one shard.
func (m *Map) validateShards() error {
	next := 0
	seen := make(map[uint32]bool, len(m.Shards))
	for i := range m.Shards {
		s := &m.Shards[i]
		switch {
		case s.ID == CatalogShard:
			return fmt.Errorf("shard ID %d is reserved for the catalog", s.ID)
		case seen[s.ID]:
			return fmt.Errorf("%s is listed twice", ShardName(s.ID))
		case s.First > s.Last || s.Last >= kv.NumSlots:
			return fmt.Errorf("%s has invalid slots %d to %d (there are %d slots)",
				ShardName(s.ID), s.First, s.Last, kv.NumSlots)
		case s.Version > kv.NumSlots: // Each split takes at least one slot from the shard.
			return fmt.Errorf("%s records %d splits, which is more than there are slots", ShardName(s.ID), s.Version)
		case int(s.First) != next:
			return fmt.Errorf("%s begins at slot %d, but the previous shard ends at %d; "+
				"slot ranges must have no gaps or overlaps",
				ShardName(s.ID), s.First, next-1)
		}

		if v := s.Splitting; v != nil && (v.At <= s.First || v.At > s.Last || v.New >= kv.NumSlots || s.Moving != nil) {
			return fmt.Errorf("%s has an invalid split at slot %d into shard %d", ShardName(s.ID), v.At, v.New)
		}
		if err := m.validatePlacement(s); err != nil {
			return err
		}

		seen[s.ID], next = true, int(s.Last)+1
	}

	if next != kv.NumSlots {
		return fmt.Errorf("slots %d and above are not assigned to any shard", next)
	}
	return nil
}

func (m *Map) validatePlacement(s *Shard) error {
	if s.Changed == 0 || s.Changed > m.Version {
		return fmt.Errorf("%s has invalid version %d in a map of version %d", ShardName(s.ID), s.Changed, m.Version)
	}
	if err := m.validateReplicas(s); err != nil {
		return err
	}
	if err := m.validateReadReplicas(s); err != nil {
		return err
	}
	if s.Moving == nil {
		return nil
	}
	return m.validateMove(s)
}

func (m *Map) validateReplicas(s *Shard) error {
	if n := len(s.Replicas); n == 0 || n > MaxReplication {
		return fmt.Errorf("%s has %d replicas, must have 1 to %d", ShardName(s.ID), n, MaxReplication)
	}
	for i, r := range s.Replicas {
		if err := m.validateReplicaNode(s.ID, r.Node, r.ID); err != nil {
			return err
		}
		if s.ReplicaIndex(r.Node) < i {
			return fmt.Errorf("%s has two replicas on node %s", ShardName(s.ID), r.Node)
		}
	}
	return nil
}

func (m *Map) validateReadReplicas(s *Shard) error {
	for i, node := range s.ReadReplicas {
		switch {
		case i > 0 && s.ReadReplicas[i-1] >= node:
			return fmt.Errorf("the read replicas of %s are not in ascending order", ShardName(s.ID))
		case s.HasVoter(node):
			return fmt.Errorf("%s has both a voter and a read replica on node %s", ShardName(s.ID), node)
		}
		if err := m.validateReplicaNode(s.ID, node, ""); err != nil {
			return err
		}
	}
	return nil
}

// validateReplicaNode checks that a node can hold a replica with the given ID.
func (m *Map) validateReplicaNode(shard uint32, node, id string) error {
	n := m.Node(node)
	switch {
	case n == nil:
		return fmt.Errorf("%s has a replica on node %q, which is not in the map", ShardName(shard), node)
	case !n.Storage:
		return fmt.Errorf("%s has a replica on node %s, which is not a storage node", ShardName(shard), node)
	case n.State == Removed:
		return fmt.Errorf("%s has a replica on node %s, which was removed", ShardName(shard), node)
	case id == "":
		return nil
	}
	if !isReplicaID(node, id) {
		return fmt.Errorf("%s: replica ID %q is not valid for node %s", ShardName(shard), id, node)
	}
	return nil
}

func (m *Map) validateMove(s *Shard) error {
	v := s.Moving
	if v.Next != "" {
		if len(s.Replicas) != 1 || v.From != "" || v.Next == v.To || s.ReplicaIndex(v.Next) >= 0 {
			return fmt.Errorf("%s: a replica move may have two target nodes only if it grows the shard from one "+
				"replica to three on distinct nodes", ShardName(s.ID))
		}
		if err := m.validateReplicaNode(s.ID, v.Next, ""); err != nil {
			return err
		}
	}

	switch {
	case v.From == "" && v.To == "":
		return fmt.Errorf("%s has a replica move without a source or target node", ShardName(s.ID))
	case v.From == "" && v.Demote:
		return fmt.Errorf("%s has a replica move that demotes a voter but has no source node", ShardName(s.ID))
	case v.From != "" && s.ReplicaIndex(v.From) < 0:
		return fmt.Errorf("%s cannot move from node %q, because it has no replica there", ShardName(s.ID), v.From)
	case v.From == "" && len(s.Replicas) == MaxReplication:
		return fmt.Errorf("%s cannot add a replica, because it already has the maximum of %d",
			ShardName(s.ID), MaxReplication)
	case v.To == "" && len(s.Replicas) == 1:
		return fmt.Errorf("%s: cannot remove its only replica", ShardName(s.ID))
	case v.To == "" && v.ID != "":
		return fmt.Errorf("%s has a replica move that sets the new replica ID %q but no target node",
			ShardName(s.ID), v.ID)
	case v.To == "":
		return nil
	case s.ReplicaIndex(v.To) >= 0:
		return fmt.Errorf("%s cannot move to node %s, because it already has a replica there", ShardName(s.ID), v.To)
	}

	return m.validateReplicaNode(s.ID, v.To, v.ID)
}
