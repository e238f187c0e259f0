package codec

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// Key components. See the package comment for the layouts.
const (
	FamilyList     = 0x10
	FamilyCounter  = 0x20
	FamilyStringID = 0x21

	TypeMark    = 0xFFFD
	TypeDedupe  = 0xFFFE
	TypeFreeKey = 0xFFFF

	LocalPrefix      = 0xFFF0
	LocalMeta        = 'm' // Meta
	LocalSchema      = 'y' // the schema as JSON
	LocalOwners      = 'w' // see EncodeOwners
	LocalLineage     = 'f' // Lineage
	LocalSplitOrigin = 'p' // see EncodeSplitOrigin
	LocalTotals      = 't' // EdgeCounts
	LocalRecoveries  = 'r' // Recoveries
	LocalLevel       = 'v' // feature level; absent at graph.FirstFeatureLevel
	LocalRetention   = 'h' // LogRetention
	LocalTimelines   = 'e' // Timelines
	LocalBackfills   = 'k' // BackfillCursors
	LocalUnannounced = 'n' // BackfillCursors; see AnnouncementStep
	LocalPurge       = 'g' // Purge
	LocalLoad        = 'l' // UploadState of the current or last bulk load
	LocalRestore     = 'x' // UploadState of the current or last restore
	LocalChange      = 'c' // + last position [8]: a change log row
	LocalOutbox      = 'o' // + destination shard or SharedOutbox [4] + last position [8]: an outbox row
	LocalStreams     = 's' // + remote shard / StreamsPerRow [4]: see EncodeStreams
	LocalWriters     = 'i' // + writer ID [16]: see package dedupe
)

// LocalFamilies lists the key family bytes of all rows that belong to a shard itself rather than to
// a hash slot.
var LocalFamilies = []byte{
	LocalMeta, LocalSchema, LocalOwners, LocalLineage, LocalSplitOrigin, LocalTotals, LocalRecoveries,
	LocalPurge, LocalLoad, LocalWriters, LocalLevel, LocalTimelines, LocalUnannounced,
	LocalRetention, LocalBackfills, LocalRestore, LocalChange, LocalOutbox, LocalStreams,
}

// AppendVertexKey appends the prefix of all keys of a vertex.
func AppendVertexKey(b []byte, v graph.Vertex) []byte {
	b = binary.BigEndian.AppendUint16(b, uint16(graph.SlotOf(v)))
	b = binary.BigEndian.AppendUint16(b, uint16(v.Type))
	return binary.BigEndian.AppendUint64(b, v.ID)
}

// VertexTypeSpan returns the key range of a slot's vertices of one type.
func VertexTypeSpan(slot graph.Slot, t graph.VertexType) kv.Span {
	return kv.PrefixSpan(binary.BigEndian.AppendUint32(nil, uint32(slot)<<16|uint32(t)))
}

// SkipToTypes returns the lowest key after a data key at which a vertex of one of the given types could have a row. It
// returns nil if key itself is such a row. types must be sorted, and must not be empty.
func SkipToTypes(key []byte, types []graph.VertexType) []byte {
	var prefix [4]byte
	copy(prefix[:], key)
	slot := graph.Slot(binary.BigEndian.Uint16(prefix[:]))

	i, found := slices.BinarySearch(types, graph.VertexType(binary.BigEndian.Uint16(prefix[2:])))
	switch {
	case found:
		return nil
	case i == len(types):
		return VertexTypeSpan(slot+1, types[0]).Lower
	}
	return VertexTypeSpan(slot, types[i]).Lower
}

// HashList returns a hash of a list's key, for tables in memory.
func HashList(l *graph.ListKey) uint64 {
	return graph.Mix64(l.Vertex.ID + (uint64(l.Vertex.Type)<<32|uint64(l.Type)<<8|uint64(l.Dir))*0x9E3779B97F4A7C15)
}

// HeadSize is the key length of a list's head page. The keys of its other pages are PageSuffix bytes longer.
const (
	HeadSize   = 2 + 2 + 8 + 1 + 2 + 1
	PageSuffix = 1 + 4
)

// AppendHeadKey appends the key of an edge list's head page.
func AppendHeadKey(b []byte, l graph.ListKey) []byte {
	b = append(AppendVertexKey(b, l.Vertex), FamilyList)
	b = binary.BigEndian.AppendUint16(b, uint16(l.Type))
	return append(b, byte(l.Dir))
}

// AppendPageKey appends the key of one page of an edge list. The zero PageID selects the head page.
func AppendPageKey(b []byte, l graph.ListKey, id edgelist.PageID) []byte {
	b = AppendHeadKey(b, l)
	if id == (edgelist.PageID{}) {
		return b
	}
	b = append(b, byte(id.Order))
	return append(b, byte(id.Num>>24), byte(id.Num>>16), byte(id.Num>>8), byte(id.Num))
}

// ListSpan returns the key range that holds all pages of an edge list, including the head page.
func ListSpan(l graph.ListKey) kv.Span {
	head := AppendHeadKey(nil, l)
	return kv.Span{Lower: head, Upper: append(head[:len(head):len(head)], 0xff)}
}

// ParseListKey parses the key of an edge list page. page is the key's suffix that identifies the
// page, or empty for the head page.
func ParseListKey(k []byte) (l graph.ListKey, page []byte, ok bool) {
	hasPageKeySize := len(k) == HeadSize || len(k) == HeadSize+PageSuffix
	if !hasPageKeySize || k[12] != FamilyList {
		return graph.ListKey{}, nil, false
	}
	l.Vertex = graph.Vertex{Type: graph.VertexType(binary.BigEndian.Uint16(k[2:])), ID: binary.BigEndian.Uint64(k[4:])}
	l.Type = graph.EdgeType(binary.BigEndian.Uint16(k[13:]))
	l.Dir = graph.Direction(k[15])
	return l, k[HeadSize:], l.Dir <= graph.HiddenIn && binary.BigEndian.Uint16(k) < graph.NumSlots &&
		l.Vertex.Type <= graph.MaxTypeID
}

// IsListKey reports whether key belongs to a page of an edge list, including the head page.
func IsListKey(key []byte) bool {
	_, _, ok := ParseListKey(key)
	return ok
}

// CompareLists compares lists in key order.
func CompareLists(a, b *graph.ListKey) int {
	var x, y [HeadSize]byte
	return bytes.Compare(AppendHeadKey(x[:0], *a), AppendHeadKey(y[:0], *b))
}

// IsCounterKey reports whether key belongs to a vertex's counter row or to a free-form counter.
func IsCounterKey(key []byte) bool {
	ofVertex := len(key) == 13 && key[12] == FamilyCounter && key[2] != 0xff
	freeForm := len(key) > 4 && key[2] == 0xff && key[3] == 0xff
	return ofVertex || freeForm
}

// MarkPrefix returns the prefix of the keys of a slot's marks.
func MarkPrefix(slot graph.Slot) []byte {
	return binary.BigEndian.AppendUint32(nil, uint32(slot)<<16|TypeMark)
}

// MarkKey appends the key of the row that holds a vertex's state and job progress (see Mark).
func MarkKey(b []byte, v graph.Vertex) []byte {
	b = binary.BigEndian.AppendUint16(b, uint16(graph.SlotOf(v)))
	b = binary.BigEndian.AppendUint16(b, TypeMark)
	b = binary.BigEndian.AppendUint16(b, uint16(v.Type))
	return binary.BigEndian.AppendUint64(b, v.ID)
}

// ParseMarkKey returns the vertex in a key built by MarkKey, or false for any other key.
func ParseMarkKey(k []byte) (graph.Vertex, bool) {
	if len(k) != 14 || binary.BigEndian.Uint16(k[2:]) != TypeMark {
		return graph.Vertex{}, false
	}
	return graph.Vertex{
		Type: graph.VertexType(binary.BigEndian.Uint16(k[4:])),
		ID:   binary.BigEndian.Uint64(k[6:]),
	}, true
}

// SlotSpan returns the key range [lower, upper) of the slots [first, last].
func SlotSpan(first, last graph.Slot) (lower, upper []byte) {
	return binary.BigEndian.AppendUint16(nil, uint16(first)), binary.BigEndian.AppendUint16(nil, uint16(last)+1)
}

// DataSpan returns the key range of the hash slots that a shard owns. The range is empty if the
// descriptor is nil.
func DataSpan(own *graph.ShardDescriptor) kv.Span {
	if own == nil {
		return kv.Span{Lower: []byte{0}, Upper: []byte{0}}
	}
	lower, upper := SlotSpan(own.First, own.Last)
	return kv.Span{Lower: lower, Upper: upper}
}

// ShardParts returns all key ranges of a shard's state.
func ShardParts(id uint32, own *graph.ShardDescriptor) kv.SpanSet {
	local := AppendLocalKey(nil, id, 0)
	return kv.SpanSet{Data: DataSpan(own), Local: []kv.Span{kv.PrefixSpan(local[:len(local)-1])}}
}

// AppendLocalKey appends the key or key prefix of a shard's bookkeeping rows. The family byte
// selects the kind of row, such as LocalMeta.
func AppendLocalKey(b []byte, shard uint32, family byte) []byte {
	b = binary.BigEndian.AppendUint16(b, LocalPrefix)
	b = binary.BigEndian.AppendUint32(b, shard)
	return append(b, family)
}

// ChangeKeySize is the key length of a change log row.
const ChangeKeySize = 2 + 4 + 1 + 8

// ChangeKey appends the key of the change log row whose last position is pos.
func ChangeKey(b []byte, shard uint32, pos graph.Position) []byte {
	return binary.BigEndian.AppendUint64(AppendLocalKey(b, shard, LocalChange), uint64(pos))
}

// OutboxKey appends the key of the outbox row whose last record has position pos.
func OutboxKey(b []byte, shard, to uint32, pos graph.Position) []byte {
	b = binary.BigEndian.AppendUint32(AppendLocalKey(b, shard, LocalOutbox), to)
	return binary.BigEndian.AppendUint64(b, uint64(pos))
}

// StreamKey appends the key of the row that holds the state of a shard's stream to and from remote.
func StreamKey(b []byte, shard, remote uint32) []byte {
	return binary.BigEndian.AppendUint32(AppendLocalKey(b, shard, LocalStreams), remote/StreamsPerRow)
}

// IsKnownKey reports whether k matches one of the key layouts.
func IsKnownKey(k []byte) bool {
	if len(k) < 4 {
		return false
	}

	kind := binary.BigEndian.Uint16(k[2:])
	switch first := binary.BigEndian.Uint16(k); {
	case first == LocalPrefix:
		return len(k) > 6 && bytes.IndexByte(LocalFamilies, k[6]) >= 0
	case first >= graph.NumSlots:
		return false
	case kind == TypeMark:
		_, ok := ParseMarkKey(k)
		return ok
	case kind == TypeDedupe, kind == TypeFreeKey:
		return true
	case kind > graph.MaxTypeID || len(k) <= 12:
		return false
	case k[12] == FamilyList:
		return IsListKey(k)
	}
	return k[12] == FamilyCounter || k[12] == FamilyStringID
}

// InBackup reports whether backups include a row. They omit the change log, the state of bulk loads,
// request IDs, writers and the progress of announcements.
func InBackup(key []byte) bool {
	switch {
	case binary.BigEndian.Uint16(key) == LocalPrefix:
		return key[6] != LocalChange && key[6] != LocalLoad && key[6] != LocalWriters && key[6] != LocalUnannounced
	case binary.BigEndian.Uint16(key[2:]) == TypeDedupe && len(key) >= kindPrefixSize:
		return key[4] != slotRequestExpiry && key[4] != slotRequest
	}
	return true
}

// VertexOfKey returns the vertex to which a data row belongs, or false if it belongs to none.
func VertexOfKey(key []byte) (graph.Vertex, bool) {
	if len(key) <= len(VertexPrefix{}) || binary.BigEndian.Uint16(key[2:]) > graph.MaxTypeID {
		return ParseMarkKey(key)
	}
	return graph.Vertex{
		Type: graph.VertexType(binary.BigEndian.Uint16(key[2:])),
		ID:   binary.BigEndian.Uint64(key[4:]),
	}, true
}
