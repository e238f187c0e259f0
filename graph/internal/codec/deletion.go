package codec

import (
	"encoding/binary"
	"errors"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// DeletionRow returns the row that records the start of a vertex's last deletion. The row is never removed, so that
// tools can tell old copies of the vertex's data from new data, and a shard can ignore older increments.
//
//	key    slot [2] | TypeDedupe [2] | slotDeletion [1] | vertex type [2] | vertex ID [8]
//	value  Unix microseconds [8]
func DeletionRow(v graph.Vertex, time int64) kv.Row {
	return kv.Row{Key: deletionKey(v), Value: binary.BigEndian.AppendUint64(nil, uint64(time))}
}

func deletionKey(v graph.Vertex) []byte {
	key := append(AppendSlotRowPrefix(make([]byte, 0, 16), uint16(graph.SlotOf(v))), slotDeletion)
	key = binary.BigEndian.AppendUint16(key, uint16(v.Type))
	return binary.BigEndian.AppendUint64(key, v.ID)
}

// ReadDeletion returns the time in the DeletionRow of v, or 0 if there is none.
func ReadDeletion(r kv.Reader, v graph.Vertex) (int64, error) {
	value, err := r.Get(nil, deletionKey(v))
	switch {
	case errors.Is(err, kv.ErrNotFound):
		return 0, nil
	case err != nil:
		return 0, err
	case len(value) != 8:
		return 0, kv.Corruptionf("the deletion of vertex %v has %d bytes", v, len(value))
	}
	return int64(binary.BigEndian.Uint64(value)), nil
}
