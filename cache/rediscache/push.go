package rediscache

import (
	"strconv"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
)

// entryOps holds the operations to apply to one cache entry in a push. A push is one call of the
// script push.lua, with which a shard leader applies committed changes to the entries in Redis.
type entryOps struct {
	key cache.Key
	ops []byte // letterOf(key.Kind), followed by the encoded operations
}

// pushArgs returns the fixed leading arguments of the push script.
func pushArgs(header slotHeader, to graph.Position, maxEdges, minEdges int) []string {
	return []string{header.encode(), encodeNumber(uint64(to)), strconv.Itoa(maxEdges), strconv.Itoa(minEdges)}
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
			out = append(out, entryOps{key: k, ops: []byte{letterOf(k.Kind)}})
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
