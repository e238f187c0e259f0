package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/expiry"
)

// EdgeExpiry is the entry of an edge in the expiry queue of its source's slot. The entry's name follows
// the time in this key:
//
//	slot [2] | TypeDedupe [2] | slotEdgeExpiry [1] | time [8] | list head key | neighbor [8]
type EdgeExpiry struct {
	Time     int64         // Unix microseconds
	List     graph.ListKey // the visible forward list, even while the edge is hidden
	Neighbor uint64
}

const (
	expiryPrefixSize   = 2 + 2 + 1
	edgeExpiryNameSize = HeadSize + 8
)

// EdgeExpiryKeys returns the key layout and slot range of the expiry queue of a shard's edges.
func EdgeExpiryKeys(own *graph.ShardDescriptor) expiry.Keys { return expiryKeys(own, slotEdgeExpiry) }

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
	name := make([]byte, 0, edgeExpiryNameSize)
	return binary.BigEndian.AppendUint64(AppendHeadKey(name, x.List), x.Neighbor)
}

// Key returns the key of the entry's row.
func (x EdgeExpiry) Key() []byte {
	prefix := append(AppendSlotRowPrefix(nil, x.Slot()), slotEdgeExpiry)
	return append(binary.BigEndian.AppendUint64(prefix, uint64(x.Time)), x.Name()...)
}

// ParseEdgeExpiry decodes a queue entry. It returns false if the name is malformed.
func ParseEdgeExpiry(time int64, name []byte) (EdgeExpiry, bool) {
	if len(name) != edgeExpiryNameSize {
		return EdgeExpiry{}, false
	}
	l, _, ok := ParseListKey(name[:HeadSize])
	return EdgeExpiry{time, l, binary.BigEndian.Uint64(name[HeadSize:])}, ok && l.Dir == graph.Out
}

// ParseEdgeExpiryKey is the inverse of EdgeExpiry.Key. It returns false for any other key.
func ParseEdgeExpiryKey(key []byte) (EdgeExpiry, bool) {
	if len(key) < expiryPrefixSize+8 || binary.BigEndian.Uint16(key) >= graph.NumSlots ||
		binary.BigEndian.Uint16(key[2:]) != TypeDedupe || key[4] != slotEdgeExpiry {
		return EdgeExpiry{}, false
	}
	return ParseEdgeExpiry(int64(binary.BigEndian.Uint64(key[expiryPrefixSize:])), key[expiryPrefixSize+8:])
}
