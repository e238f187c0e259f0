package codec

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/expiry"
)

// EdgeExpiry is the entry of an edge in the expiry queue of its type and its source's slot. The entry's name
// follows the time in this key:
//
//	slot [2] | TypeDedupe [2] | slotEdgeExpiry [1] | edge type [2] | time [8] | list head key | neighbor [8]
type EdgeExpiry struct {
	Time     int64         // Unix microseconds
	List     graph.ListKey // the visible forward list, even while the edge is hidden
	Neighbor uint64
}

const (
	expiryPrefixSize   = kindPrefixSize + 2
	edgeExpiryNameSize = HeadSize + 8
)

// SlotEdgeExpiryPrefix returns the key prefix of the expiry queues of all edge types in a slot.
func SlotEdgeExpiryPrefix(slot uint16) []byte {
	return append(AppendSlotRowPrefix(nil, slot), slotEdgeExpiry)
}

func appendEdgeExpiryPrefix(b []byte, slot uint16, t graph.EdgeType) []byte {
	return binary.BigEndian.AppendUint16(append(AppendSlotRowPrefix(b, slot), slotEdgeExpiry), uint16(t))
}

func queueType(key []byte) graph.EdgeType {
	return graph.EdgeType(binary.BigEndian.Uint16(key[kindPrefixSize:]))
}

// EdgeExpiryKeys returns the key layout and slot range of a shard's expiry queue for one edge type.
func EdgeExpiryKeys(own *graph.ShardDescriptor, t graph.EdgeType) expiry.Keys {
	keys := expiryKeys(own, slotEdgeExpiry)
	keys.Prefix = func(b []byte, slot uint16) []byte { return appendEdgeExpiryPrefix(b, slot, t) }
	return keys
}

// ExpiringTypes returns the edge types whose expiry queues in a shard are not empty, in ascending order.
func ExpiringTypes(r kv.Reader, own *graph.ShardDescriptor) ([]graph.EdgeType, error) {
	types := map[graph.EdgeType]bool{}
	err := visitSlotRows(r, own, slotEdgeExpiry, func(it kv.Iterator) (bool, error) {
		key := it.Key()
		if len(key) < expiryPrefixSize {
			return false, kv.Corruptionf("expiry queue key %x is too short", key)
		}
		types[queueType(key)] = true
		return it.SeekGE(kv.PrefixSpan(key[:expiryPrefixSize]).Upper), nil
	})
	return slices.Sorted(maps.Keys(types)), err
}

// ExpiryOf returns the entry for e, which is stored in l. It returns false if e does not expire or is an
// inverse edge.
func ExpiryOf(def *graph.EdgeTypeDef, l graph.ListKey, e edgelist.Edge) (EdgeExpiry, bool) {
	x := EdgeExpiry{DecodeEdge(l.Dir, e).ExpireAt(), l.WithDir(graph.Out), e.Neighbor}
	symmetricInverse := def.Symmetric && l.Vertex.ID > e.Neighbor
	return x, x.Time != 0 && !l.IsInverse() && !symmetricInverse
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
	prefix := appendEdgeExpiryPrefix(nil, x.Slot(), x.List.Type)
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
	x, ok := ParseEdgeExpiry(int64(binary.BigEndian.Uint64(key[expiryPrefixSize:])), key[expiryPrefixSize+8:])
	return x, ok && x.List.Type == queueType(key)
}
