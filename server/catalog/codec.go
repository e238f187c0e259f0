package catalog

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/kv"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
)

// formatVersion is the first byte of every stored catalog row, Raft command and encoded Delta.
const formatVersion = 3

// marshal returns the format version followed by m. It fails only if a string is not valid UTF-8,
// which Map.Validate rules out for a map and its parts.
func marshal(m proto.Message) ([]byte, error) {
	return proto.MarshalOptions{Deterministic: true}.MarshalAppend([]byte{formatVersion}, m)
}

// unmarshal decodes the output of marshal. It rejects unknown fields, because a replica that ignored
// them would diverge from the replicas that run a newer binary. Errors match kv.ErrCorruption.
func unmarshal(b []byte, m proto.Message) error {
	name := proto.MessageName(m)
	if len(b) == 0 {
		return corruptf("decode %s: empty input", name)
	}
	if b[0] != formatVersion {
		return corruptf("decode %s: unsupported format version %d (this binary reads version %d)",
			name, b[0], formatVersion)
	}
	if err := (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(b[1:], m); err != nil {
		return corruptf("decode %s: %w", name, err)
	}
	if proto.Size(m) != len(b)-1 {
		return corruptf("decode %s: it has fields that this version of Liana does not know", name)
	}
	return nil
}

func corruptf(format string, args ...any) error { return corrupt(fmt.Errorf(format, args...)) }

func corrupt(err error) error { return kv.Corruptionf("catalog: %w", err) }

// convert applies f to each element. It returns nil for an empty slice.
func convert[From, To any](in []From, f func(From) To) (out []To) {
	for _, v := range in {
		out = append(out, f(v))
	}
	return out
}

// Proto returns the message for m. It shares memory with m.
func (m *Map) Proto() *catalogv1.Map {
	shards := m.Shards
	if m.Catalog.Changed > 0 {
		shards = append([]Shard{m.Catalog}, shards...)
	}

	return &catalogv1.Map{
		Version:         m.Version,
		ClusterId:       m.ClusterID,
		PageKey:         m.PageKey,
		SettingsVersion: m.SettingsVersion,
		Replication:     int32(m.Replication),
		Schema:          m.Schema,
		Scrub:           m.Scrub,
		PrimaryRegion:   m.PrimaryRegion,
		Bootstrapping:   m.Bootstrapping,
		KeysVersion:     m.KeysVersion,
		Keys:            m.Keys,
		LastBackup:      m.LastBackup,
		DeletionVersion: m.DeletionVersion,
		Level:           m.Level,
		ArchiveTime:     m.ArchiveTime,
		ArchiveStart:    m.ArchiveStart,
		BackupProblem:   m.BackupProblem,
		Nodes:           convert(m.Nodes, Node.Proto),
		Shards:          convert(shards, Shard.proto),
	}
}

// mapFromProto is the inverse of Map.Proto. It does not validate the map.
func mapFromProto(p *catalogv1.Map) Map {
	if p == nil {
		return Map{}
	}

	m := Map{
		Version:         p.Version,
		ClusterID:       p.ClusterId,
		PageKey:         p.PageKey,
		SettingsVersion: p.SettingsVersion,
		Replication:     int(p.Replication),
		Schema:          p.Schema,
		Scrub:           p.Scrub,
		PrimaryRegion:   p.PrimaryRegion,
		Bootstrapping:   p.Bootstrapping,
		KeysVersion:     p.KeysVersion,
		Keys:            p.Keys,
		LastBackup:      p.LastBackup,
		DeletionVersion: p.DeletionVersion,
		Level:           p.Level,
		Nodes:           convert(p.Nodes, NodeFromProto),
		ArchiveTime:     p.ArchiveTime,
		ArchiveStart:    p.ArchiveStart,
		BackupProblem:   p.BackupProblem,
	}

	shards := p.Shards
	if len(shards) > 0 && shards[0].Id == CatalogShard {
		m.Catalog = shardFromProto(shards[0])
		shards = shards[1:]
	}
	m.Shards = convert(shards, shardFromProto)
	return m
}

// Proto returns the message for n.
func (n Node) Proto() *catalogv1.Node {
	return &catalogv1.Node{
		Id:       n.ID,
		PeerAddr: n.PeerAddr,
		GrpcAddr: n.GRPCAddr,
		Gateway:  n.Gateway,
		Storage:  n.Storage,
		State:    uint32(n.State),
		Zone:     n.Zone,
		Region:   n.Region,
		Level:    n.Level,
		Changed:  n.Changed,
	}
}

// NodeFromProto is the inverse of Node.Proto. It does not validate the node.
func NodeFromProto(p *catalogv1.Node) Node {
	if p == nil {
		return Node{}
	}
	return Node{
		ID:       p.Id,
		PeerAddr: p.PeerAddr,
		GRPCAddr: p.GrpcAddr,
		Gateway:  p.Gateway,
		Storage:  p.Storage,
		State:    NodeState(p.State),
		Zone:     p.Zone,
		Region:   p.Region,
		Level:    p.Level,
		Changed:  p.Changed,
	}
}

func (s Shard) proto() *catalogv1.Shard {
	p := &catalogv1.Shard{
		Id:           s.ID,
		First:        uint32(s.First),
		Last:         uint32(s.Last),
		Replicas:     convert(s.Replicas, Replica.proto),
		Version:      s.Version,
		Changed:      s.Changed,
		ReadReplicas: s.ReadReplicas,
	}
	if v := s.Moving; v != nil {
		p.Moving = &catalogv1.Move{From: v.From, To: v.To, Id: v.ID, Next: v.Next, Demote: v.Demote}
	}
	if v := s.Splitting; v != nil {
		p.Splitting = &catalogv1.Split{At: uint32(v.At), New: v.New}
	}
	return p
}

func shardFromProto(p *catalogv1.Shard) Shard {
	s := Shard{
		ID:           p.Id,
		First:        slotFromProto(p.First),
		Last:         slotFromProto(p.Last),
		Replicas:     convert(p.Replicas, replicaFromProto),
		Version:      p.Version,
		Changed:      p.Changed,
		ReadReplicas: p.ReadReplicas,
	}
	if v := p.Moving; v != nil {
		s.Moving = &Move{From: v.From, To: v.To, ID: v.Id, Next: v.Next, Demote: v.Demote}
	}
	if v := p.Splitting; v != nil {
		s.Splitting = &Split{At: slotFromProto(v.At), New: v.New}
	}
	return s
}

// slotFromProto narrows a slot number. A number that is out of range stays out of range.
func slotFromProto(slot uint32) uint16 { return uint16(min(slot, kv.NumSlots)) }

func (r Replica) proto() *catalogv1.Replica { return &catalogv1.Replica{Node: r.Node, Id: r.ID} }

func replicaFromProto(p *catalogv1.Replica) Replica { return Replica{Node: p.Node, ID: p.Id} }
