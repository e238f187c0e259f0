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
		counts := cache.CountsKey(c.Slot, c.List.Vertex)
		switch c.Kind {
		case graph.CounterChanged:
			e := entry(counts)
			e.ops = appendCountsOp(e.ops, c)

		case graph.EdgeAdded, graph.EdgeDeleted:
			e := entry(counts)
			e.ops = appendCountsOp(e.ops, c)
			e = entry(cache.BitmapKey(c.Slot, c.List, c.Edge.Neighbor))
			e.ops = appendBitmapOp(e.ops, c)
			fallthrough

		case graph.EdgeUpdated:
			e := entry(cache.NewestEdgesKey(c.Slot, c.List))
			e.ops = appendListOp(e.ops, c)
		}
	}

	return out
}

// Operation codes and encodings must match scripts/push.lua.

const (
	opAdd    = 1
	opDelete = 2
	opUpdate = 3

	fieldSet = 0
	fieldInc = 1
	fieldDec = 2
)

func appendListOp(b []byte, c *graph.Change) []byte {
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

func appendCountsOp(b []byte, c *graph.Change) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(c.Position))
	mode := byte(fieldSet)
	field := cache.MetricField(c.Counter.Metric)
	value := cache.FieldOf(c.Value)
	switch {
	case c.Kind == graph.EdgeAdded:
		mode, field = fieldInc, cache.CountField(c.List)
	case c.Kind == graph.EdgeDeleted:
		mode, field = fieldDec, cache.CountField(c.List)
	case c.Deleted:
		value = cache.Absent
	case c.ExpireAt != 0:
		value = cache.Unknown
	}
	b = append(b, mode)
	b = binary.BigEndian.AppendUint16(b, uint16(field))
	return binary.BigEndian.AppendUint64(b, uint64(value))
}

func appendBitmapOp(b []byte, c *graph.Change) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(c.Position))
	b = binary.BigEndian.AppendUint16(b, uint16(c.Edge.Neighbor%cache.BitmapNeighbors))
	if c.Kind == graph.EdgeAdded {
		return append(b, 1)
	}
	return append(b, 0)
}
