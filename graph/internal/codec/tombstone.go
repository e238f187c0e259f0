package codec

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
)

// AllNeighbors selects the tombstone of a whole list. It is not a valid vertex ID.
const AllNeighbors = math.MaxUint64

// SlotTombstonePrefix returns the key prefix of all tombstones in a slot.
func SlotTombstonePrefix(slot uint16) []byte {
	return append(AppendSlotRowPrefix(make([]byte, 0, 32), slot), slotTombstone)
}

// TombstonePrefix returns the key prefix of a slot's tombstones of one edge type.
func TombstonePrefix(slot uint16, t graph.EdgeType) []byte {
	return binary.BigEndian.AppendUint16(SlotTombstonePrefix(slot), uint16(t))
}

// TombstoneRef returns the counter that remembers the deletion of the edge to neighbor in l. Its value is
// the time of the deletion.
//
//	slot [2] | TypeDedupe [2] | slotTombstone [1] | edge type [2] | direction [1] | vertex | neighbor [8]
func TombstoneRef(l graph.ListKey, neighbor uint64) counter.Ref {
	slot := uint16(graph.SlotOf(l.Vertex))
	row := AppendVertexKey(append(TombstonePrefix(slot, l.Type), byte(l.Dir)), l.Vertex)
	return counter.Ref{Slot: slot, Row: binary.BigEndian.AppendUint64(row, neighbor)}
}

// PeriodTombstoneRefs returns the counters that hold the start and the end of a period that was cleared from l.
// The most recently cleared period has the index 0.
//
//	the key of the list's tombstone | 2 × index, plus 1 for the end [1]
func PeriodTombstoneRefs(l graph.ListKey, index int) (since, until counter.Ref) {
	list := TombstoneRef(l, AllNeighbors)
	since = counter.Ref{Slot: list.Slot, Row: append(slices.Clip(list.Row), byte(2*index))}
	until = counter.Ref{Slot: list.Slot, Row: append(list.Row, byte(2*index+1))}
	return since, until
}
