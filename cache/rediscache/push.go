package rediscache

import (
	"encoding/binary"
	"strconv"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/graph"
)

// entryOps holds the operations to apply to one cache entry in a push. A push is one call of the
// script push.lua, with which a shard leader applies committed changes to the entries in Redis.
type entryOps struct {
	key cache.Key
	ops []byte // layout.LetterOf(key.Kind), followed by the encoded operations
}

// pushArgs returns the fixed leading arguments of the push script.
func pushArgs(header layout.SlotHeader, to graph.Position, maxEdges, minEdges int) []string {
	return []string{header.Encode(), layout.EncodeNumber(uint64(to)), strconv.Itoa(maxEdges), strconv.Itoa(minEdges)}
}

// groupOpsByEntry converts changes to operations and groups them by entry.
func groupOpsByEntry(cs []graph.Change) []entryOps {
	var out []entryOps
	index := map[cache.Key]int{}
	entry := func(k cache.Key) *entryOps {
		i, ok := index[k]
		if !ok {
			i = len(out)
			index[k] = i
			out = append(out, entryOps{key: k, ops: []byte{layout.LetterOf(k.Kind)}})
		}
		return &out[i]
	}

	for i := range cs {
		c := &cs[i]
		row := cache.RowKey(c.Slot, c.List.Vertex)
		switch c.Kind {
		case graph.CounterChanged:
			e := entry(row)
			e.ops = appendRowOp(e.ops, c)

		case graph.EdgeAdded, graph.EdgeDeleted:
			e := entry(row)
			e.ops = appendRowOp(e.ops, c)
			e = entry(cache.ChunkKey(c.Slot, c.List, c.Edge.Neighbor))
			e.ops = appendChunkOp(e.ops, c)
			fallthrough

		case graph.EdgeUpdated:
			e := entry(cache.WindowKey(c.Slot, c.List))
			e.ops = appendWindowOp(e.ops, c)
		}
	}

	return out
}

// Operation codes and encodings must match scripts/push.lua.

const (
	opAdd    = 1
	opDelete = 2
	opUpdate = 3

	rowSet = 0
	rowInc = 1
	rowDec = 2
)

func appendWindowOp(b []byte, c *graph.Change) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(c.Position))
	kind := byte(opAdd)
	old := cache.Edge{}
	switch c.Kind {
	case graph.EdgeDeleted:
		kind = opDelete
	case graph.EdgeUpdated:
		kind = opUpdate
		old = cache.Edge{Time: c.OldTime, Neighbor: c.Edge.Neighbor}
	}
	b = append(b, kind, byte(min(len(c.Edge.Props), 1)))
	return layout.AppendEdge(layout.AppendEdge(b, cache.Edge{Time: c.Edge.Time, Neighbor: c.Edge.Neighbor}), old)
}

func appendRowOp(b []byte, c *graph.Change) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(c.Position))
	mode := byte(rowSet)
	field := cache.MetricField(c.Counter.Metric)
	value := cache.FieldOf(c.Value)
	switch {
	case c.Kind == graph.EdgeAdded:
		mode, field = rowInc, cache.CountField(c.List)
	case c.Kind == graph.EdgeDeleted:
		mode, field = rowDec, cache.CountField(c.List)
	case c.Deleted:
		value = cache.Absent
	case c.ExpireAt != 0:
		value = cache.Unknown
	}
	b = append(b, mode)
	b = binary.BigEndian.AppendUint16(b, uint16(field))
	return binary.BigEndian.AppendUint64(b, uint64(value))
}

func appendChunkOp(b []byte, c *graph.Change) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(c.Position))
	b = binary.BigEndian.AppendUint16(b, uint16(c.Edge.Neighbor%cache.ChunkNeighbors))
	if c.Kind == graph.EdgeAdded {
		return append(b, 1)
	}
	return append(b, 0)
}
