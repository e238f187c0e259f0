package catalog

import (
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
)

// Errors returned by Map.Advance. Test for them with errors.Is.
var (
	// ErrWrongCluster means that a delta's ClusterID differs from that of the map to which it is applied.
	ErrWrongCluster = errors.New("the cluster map belongs to another cluster")
	// ErrGap means that the delta starts from a version that the map has not reached. The caller
	// should request a delta that starts from the map's current version.
	ErrGap = errors.New("the cluster map update skips versions")
)

// Delta holds the changes to a map since an earlier version, so that an edit does not require
// sending the whole map to every node. A delta since version 0 is a complete map.
type Delta struct {
	// Base is the version that the changes are relative to.
	Base uint64
	// Part is a partial cluster map. It always has the header fields, such as Version, but includes
	// the schema, the API keys and each node and shard only if they changed after version Base.
	Part Map
}

// Since returns what changed in m since version base. It shares memory with m. A delta cannot
// express a deletion, so Since returns the complete map if a node was deleted after version base.
func (m *Map) Since(base uint64) Delta {
	if base < m.DeletionVersion {
		base = 0
	}
	d := Delta{Base: base, Part: *m}
	if base == 0 {
		return d
	}

	if m.SettingsVersion <= base {
		d.Part.Schema = nil
	}
	if m.KeysVersion <= base {
		d.Part.KeysVersion = 0
		d.Part.Keys = nil
	}
	if m.Catalog.Changed <= base {
		d.Part.Catalog = Shard{}
	}

	d.Part.Nodes = nil
	d.Part.Shards = nil
	for _, n := range m.Nodes {
		if n.Changed > base {
			d.Part.Nodes = append(d.Part.Nodes, n)
		}
	}
	for _, s := range m.Shards {
		if s.Changed > base {
			d.Part.Shards = append(d.Part.Shards, s)
		}
	}

	return d
}

// Advance applies d and returns the validated result, or m itself if d is not newer. m may be nil
// and is not modified.
func (m *Map) Advance(d Delta) (*Map, error) {
	if m == nil {
		m = &Map{}
	}
	switch {
	case m.Version != 0 && m.ClusterID != d.Part.ClusterID:
		return nil, fmt.Errorf("%w: got cluster %q, want %q", ErrWrongCluster, d.Part.ClusterID, m.ClusterID)
	case d.Part.Version <= m.Version:
		return m, nil
	case d.Base > m.Version:
		return nil, fmt.Errorf("%w: the map has version %d, but the delta starts after version %d",
			ErrGap, m.Version, d.Base)
	}

	next := d.Part
	if d.Base > 0 {
		if next.SettingsVersion <= d.Base {
			next.Schema = m.Schema
		}
		if next.KeysVersion <= d.Base {
			next.KeysVersion = m.KeysVersion
			next.Keys = m.Keys
		}
		if next.Catalog.Changed == 0 {
			next.Catalog = m.Catalog
		}

		next.Nodes = mergeNodes(m.Nodes, d.Part.Nodes)
		next.Shards = mergeShards(m.Shards, d.Part.Shards)
	}

	if err := next.Validate(); err != nil {
		return nil, fmt.Errorf("catalog: delta from version %d to %d produces an invalid cluster map: %w",
			d.Base, d.Part.Version, err)
	}
	return &next, nil
}

func mergeNodes(old, changed []Node) []Node {
	nodes := slices.Clone(old)
	for _, n := range changed {
		nodes = putNode(nodes, n)
	}
	return nodes
}

// putNode inserts n into the sorted slice, or replaces the node that has the same ID.
func putNode(nodes []Node, n Node) []Node {
	i, found := findNode(nodes, n.ID)
	if found {
		nodes[i] = n
		return nodes
	}
	return slices.Insert(nodes, i, n)
}

// mergeShards replaces or adds shards by ID, and sorts the result by slot.
func mergeShards(old, changed []Shard) []Shard {
	replaced := make(map[uint32]bool, len(changed))
	for _, s := range changed {
		replaced[s.ID] = true
	}
	shards := slices.Clone(changed)
	for _, s := range old {
		if !replaced[s.ID] {
			shards = append(shards, s)
		}
	}
	slices.SortFunc(shards, func(a, b Shard) int { return int(a.First) - int(b.First) })
	return shards
}

// Encode returns the encoding of the complete map.
func (m *Map) Encode() []byte { return m.Since(0).Encode() }

// DecodeMap decodes and validates the output of Map.Encode. Errors match kv.ErrCorruption.
func DecodeMap(b []byte) (*Map, error) {
	d, err := DecodeDelta(b)
	if err != nil {
		return nil, err
	}
	if d.Base != 0 {
		return nil,
			corruptf("expected a complete cluster map, got a %d-byte update with only the changes since version %d",
				len(b), d.Base)
	}
	if err := d.Part.Validate(); err != nil {
		return nil, corrupt(err)
	}
	return &d.Part, nil
}

// Encode returns the encoding of d, which must be a part of a valid map.
func (d Delta) Encode() []byte {
	b, _ := marshal(&catalogv1.Delta{Base: d.Base, Part: d.Part.Proto()})
	return b
}

// DecodeDelta decodes the output of Delta.Encode. Errors match kv.ErrCorruption. It does not validate
// the nodes and shards; Map.Advance does.
func DecodeDelta(b []byte) (Delta, error) {
	var p catalogv1.Delta
	if err := unmarshal(b, &p); err != nil {
		return Delta{}, err
	}
	// Encode writes even an empty part, so truncated input cannot pass for an empty map.
	if p.Part == nil {
		return Delta{}, corruptf("the cluster map is truncated after %d bytes", len(b))
	}
	part := mapFromProto(p.Part)
	// The conversion clamps or drops values that Encode cannot have written, so Advance would not see them.
	if !proto.Equal(part.Proto(), p.Part) {
		return Delta{}, corruptf("version %d of the cluster map has a field that is out of range", part.Version)
	}
	return Delta{Base: p.Base, Part: part}, nil
}

// recoveryGap is the number of versions that a recovery skips. It exceeds the edits that can have been lost.
const recoveryGap = 1 << 32

// AfterRecovery returns the map with which a catalog continues from m if it may have lost later edits. It
// skips their versions, so that a version never names two maps. A node that has any earlier version replaces
// its whole map and its API keys. m must be initialized.
func (m *Map) AfterRecovery() *Map {
	next := *m
	next.Version += recoveryGap
	next.DeletionVersion = next.Version
	next.KeysVersion = next.Version
	return &next
}
