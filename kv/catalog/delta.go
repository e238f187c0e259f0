package catalog

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/lianadb/liana/kv"
)

// Errors returned by Map.Advance. Test for them with errors.Is.
var (
	// ErrWrongCluster means that a delta's ClusterID or Timeline differs from that of the map to
	// which it is applied.
	ErrWrongCluster = errors.New("the cluster map belongs to another cluster")
	// ErrGap means that the delta starts from a version that the map has not reached. The caller
	// should request a delta that starts from the map's current version.
	ErrGap = errors.New("the cluster map update skips versions")
)

// formatVersion is the first byte of every stored catalog row, Raft command and encoded Delta.
const formatVersion = 2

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
		d.Part.KeysVersion, d.Part.Keys = 0, nil
	}
	if m.Catalog.Changed <= base {
		d.Part.Catalog = Shard{}
	}
	d.Part.Nodes, d.Part.Shards = nil, nil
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
	case m.Version != 0 && (m.ClusterID != d.Part.ClusterID || m.Timeline != d.Part.Timeline):
		return nil, fmt.Errorf("%w: got cluster %q, timeline %016x; want cluster %q, timeline %016x",
			ErrWrongCluster, d.Part.ClusterID, d.Part.Timeline, m.ClusterID, m.Timeline)
	case d.Part.Version <= m.Version:
		return m, nil
	case d.Base > m.Version:
		return nil, fmt.Errorf("%w: the map has version %d, but the delta starts after version %d", ErrGap, m.Version, d.Base)
	}
	next := d.Part
	if d.Base > 0 {
		if next.SettingsVersion <= d.Base {
			next.Schema = m.Schema
		}
		if next.KeysVersion <= d.Base {
			next.KeysVersion, next.Keys = m.KeysVersion, m.Keys
		}
		if next.Catalog.Changed == 0 {
			next.Catalog = m.Catalog
		}
		next.Nodes = mergeNodes(m.Nodes, d.Part.Nodes)
		next.Shards = mergeShards(m.Shards, d.Part.Shards)
	}
	if err := next.Validate(); err != nil {
		return nil, fmt.Errorf("catalog: delta from version %d to %d produces an invalid cluster map: %w", d.Base, d.Part.Version, err)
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
		return nil, corruptf("expected a complete cluster map, got a %d-byte update with only the changes since version %d", len(b), d.Base)
	}
	if err := d.Part.Validate(); err != nil {
		return nil, corrupt(err)
	}
	return &d.Part, nil
}

// Encode returns the encoding of d, which the package documentation describes.
func (d Delta) Encode() []byte {
	p, e := &d.Part, newEncoder(formatVersion)
	e.uvarint(d.Base)
	e.header(p)
	if p.SettingsVersion > d.Base {
		e.bytes(p.Schema)
	}
	e.uvarint(uint64(len(p.Nodes)))
	for i := range p.Nodes {
		e.node(&p.Nodes[i])
	}
	shards := len(p.Shards)
	if p.Catalog.Changed > d.Base {
		shards++
	}
	e.uvarint(uint64(shards))
	if p.Catalog.Changed > d.Base {
		e.shard(&p.Catalog)
	}
	for i := range p.Shards {
		e.shard(&p.Shards[i])
	}
	if p.KeysVersion > d.Base {
		e.keys(p)
	}
	return e.b
}

// These flags are packed into the same value as the replication factor.
const (
	bootstrappingFlag = 8  // encodes Map.Bootstrapping
	lastBackupFlag    = 16 // the header includes Map.LastBackup
	deletionFlag      = 32 // the header includes Map.DeletionVersion
	headerFlags       = bootstrappingFlag | lastBackupFlag | deletionFlag
)

func (e *encoder) header(m *Map) {
	e.uvarint(m.Version)
	e.string(m.ClusterID)
	e.uint64(m.Timeline)
	e.uvarint(uint64(m.Level))
	e.uvarint(m.SettingsVersion)
	replication := uint64(m.Replication)
	if m.Bootstrapping {
		replication |= bootstrappingFlag
	}
	if m.LastBackup != 0 {
		replication |= lastBackupFlag
	}
	if m.DeletionVersion != 0 {
		replication |= deletionFlag
	}
	e.uvarint(replication)
	e.bytes(m.PageKey)
	if m.LastBackup != 0 {
		e.uvarint(uint64(m.LastBackup))
	}
	if m.DeletionVersion != 0 {
		e.uvarint(m.DeletionVersion)
	}
}

func (e *encoder) keys(m *Map) {
	e.uvarint(m.KeysVersion)
	e.bytes(m.Keys)
}

func (d *decoder) keys(m *Map, base uint64) {
	m.KeysVersion, m.Keys = d.uvarint(maxVersion), d.bytes(MaxKeys)
	d.require(m.KeysVersion > base, "cluster map update includes API keys that have not changed since its base version")
}

func (d *decoder) header() Map {
	m := Map{Version: d.uvarint(maxVersion), ClusterID: d.string(MaxClusterID), Timeline: d.uint64()}
	m.Level = d.level()
	m.SettingsVersion = d.uvarint(maxVersion)
	replication := d.uvarint(MaxReplication | headerFlags)
	m.Replication, m.Bootstrapping = int(replication&^headerFlags), replication&bootstrappingFlag != 0
	m.PageKey = d.bytes(MaxPageKey)
	if replication&lastBackupFlag != 0 {
		m.LastBackup = d.backupTime()
	}
	if replication&deletionFlag != 0 {
		m.DeletionVersion = d.uvarint(maxVersion)
		d.require(m.DeletionVersion != 0, "node deletion version is 0")
	}
	return m
}

func (d *decoder) backupTime() int64 {
	seconds := d.uvarint(math.MaxInt64)
	d.require(seconds != 0, "backup time is 0")
	return int64(seconds)
}

// DecodeDelta decodes the output of Delta.Encode. Errors match kv.ErrCorruption. It does not check
// that the nodes and shards are consistent with each other; Map.Advance does.
func DecodeDelta(b []byte) (Delta, error) {
	d := newDecoder(b)
	out := Delta{Base: d.uvarint(maxVersion)}
	out.Part = d.header()
	if out.Part.SettingsVersion > out.Base {
		out.Part.Schema = d.bytes(MaxSchema)
	}
	d.nodes(&out)
	d.shards(&out)
	if len(d.in.Rest) > 0 {
		d.keys(&out.Part, out.Base)
	}
	return out, d.finish("map")
}

// nodes reads the nodes of a delta. They must be sorted by ID and must have changed after version out.Base.
func (d *decoder) nodes(out *Delta) {
	for n := d.uvarint(MaxNodes); n > 0 && d.in.Err == nil; n-- {
		node := d.node()
		k := len(out.Part.Nodes)
		d.require(node.Changed > out.Base, "cluster map update includes a node that has not changed since its base version")
		d.require(k == 0 || out.Part.Nodes[k-1].ID < node.ID, "nodes in the cluster map are out of order")
		out.Part.Nodes = append(out.Part.Nodes, node)
	}
}

// shards reads the shards of a delta. The catalog's own shard comes first if present, and the rest
// are in slot order.
func (d *decoder) shards(out *Delta) {
	for n := d.uvarint(kv.NumSlots + 1); n > 0 && d.in.Err == nil; n-- {
		s := d.shard()
		k := len(out.Part.Shards)
		switch {
		case s.Changed <= out.Base:
			d.in.Failf("cluster map update includes a shard that has not changed since its base version")
		case s.ID == CatalogShard && k == 0 && out.Part.Catalog.Changed == 0:
			out.Part.Catalog = s
		case s.ID == CatalogShard, k > 0 && out.Part.Shards[k-1].First >= s.First:
			d.in.Failf("shards in the cluster map are out of order")
		default:
			out.Part.Shards = append(out.Part.Shards, s)
		}
	}
}
