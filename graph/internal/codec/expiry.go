package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
)

// EdgeExpiry is the entry of an edge in the expiry queue that edges share with counters. The entry is in
// the slot of the edge's source. Its name follows the time in this key:
//
//	slot [2] | TypeDedupe [2] | slotCounterExpiry [1] | time [8] | 0xFF [1] | list head key | neighbor [8]
type EdgeExpiry struct {
	Time     int64         // Unix microseconds
	List     graph.ListKey // the visible forward list, even while the edge is hidden
	Neighbor uint64
}

const (
	expiryPrefixSize   = 2 + 2 + 1
	edgeExpiryNameSize = 1 + HeadSize + 8
)

// ExpiryOf returns the entry for e, which is stored in l. It returns false if e does not expire or is an
// inverse edge.
func ExpiryOf(def *graph.EdgeTypeDef, l graph.ListKey, e edgelist.Edge) (EdgeExpiry, bool) {
	if l.Dir == graph.HiddenOut {
		e.Props = e.Props[min(1, len(e.Props)):]
	}
	x := EdgeExpiry{e.ExpireAt(), l.WithDir(graph.Out), e.Neighbor}
	return x, x.Time != 0 && !l.IsInverse() && !(def.Symmetric && l.Vertex.ID > e.Neighbor)
}

// Slot returns the slot whose queue holds the entry.
func (x EdgeExpiry) Slot() uint16 { return uint16(graph.SlotOf(x.List.Vertex)) }

// Name returns the name of the entry in its queue.
func (x EdgeExpiry) Name() []byte {
	name := append(make([]byte, 0, edgeExpiryNameSize), counter.ExternalTag)
	return binary.BigEndian.AppendUint64(AppendHeadKey(name, x.List), x.Neighbor)
}

// Key returns the key of the entry's row.
func (x EdgeExpiry) Key() []byte {
	prefix := append(AppendSlotRowPrefix(nil, x.Slot()), slotCounterExpiry)
	return append(binary.BigEndian.AppendUint64(prefix, uint64(x.Time)), x.Name()...)
}

// ParseEdgeExpiry decodes a queue entry. It returns false if the entry does not belong to an edge.
func ParseEdgeExpiry(time int64, name []byte) (EdgeExpiry, bool) {
	if len(name) != edgeExpiryNameSize || name[0] != counter.ExternalTag {
		return EdgeExpiry{}, false
	}
	l, _, ok := ParseListKey(name[1:][:HeadSize])
	return EdgeExpiry{time, l, binary.BigEndian.Uint64(name[1+HeadSize:])}, ok && l.Dir == graph.Out
}

// IsExpiryKey reports whether key is an entry in the expiry queue of edges and counters.
func IsExpiryKey(key []byte) bool {
	return len(key) > expiryPrefixSize+8 && binary.BigEndian.Uint16(key) < graph.NumSlots &&
		binary.BigEndian.Uint16(key[2:]) == TypeDedupe && key[4] == slotCounterExpiry
}

// ParseEdgeExpiryKey is the inverse of EdgeExpiry.Key. It returns false for any other key.
func ParseEdgeExpiryKey(key []byte) (EdgeExpiry, bool) {
	if !IsExpiryKey(key) {
		return EdgeExpiry{}, false
	}
	return ParseEdgeExpiry(int64(binary.BigEndian.Uint64(key[expiryPrefixSize:])), key[expiryPrefixSize+8:])
}
