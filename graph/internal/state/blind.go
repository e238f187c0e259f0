package state

import (
	"cmp"
	"maps"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// blindWrites decides which edges are added without reading their list.
//
// Outbox records are delivered exactly once and in order, so an inverse list cannot already contain
// an edge that is being added. The shard can therefore skip the read and write the edge as a merge
// operand (a "blind" add), on two conditions:
//
//   - The list must be a single page, because a tree's head accepts no operands. The shard keeps a
//     row for each inverse list that is a tree.
//   - The list must be read after maxBlindAdds adds, so that it is split when it grows. A restart
//     resets the counts, which delays that read by at most maxBlindAdds more adds.
//
// A forward edge can be added in the same way if edgeFilter proves that the edge is new and that
// its list is a single page.
//
// As a result, replicas may store a list in different pages. Its content is the same.
type blindWrites struct {
	rows    shardRows
	adds    []uint8                // blind adds since the last read, indexed by the hash of the list
	trees   map[uint64]uint32      // number of trees with each hash
	changed map[graph.ListKey]bool // lists that the current batch turns into trees (true) or back
}

const (
	maxBlindAdds   = 64
	blindTableSize = 1 << 16
)

func newBlindWrites(rows shardRows) blindWrites {
	return blindWrites{rows, make([]uint8, blindTableSize), map[uint64]uint32{}, map[graph.ListKey]bool{}}
}

func hashList(l *graph.ListKey) uint64 {
	return graph.Mix64(l.Vertex.ID + (uint64(l.Vertex.Type)<<32|uint64(l.Type)<<8|uint64(l.Dir))*0x9E3779B97F4A7C15)
}

func treeKey(rows shardRows, l graph.ListKey) []byte {
	return codec.AppendHeadKey(rows.key(codec.LocalTree), l)
}

// allow reports whether an edge may be added to l without reading the list. If so, allow counts the
// add toward the limit of maxBlindAdds.
func (bw *blindWrites) allow(l *graph.ListKey) bool {
	h := hashList(l)
	n := &bw.adds[h%blindTableSize]
	if bw.trees[h] > 0 || *n >= maxBlindAdds {
		*n = 0
		return false
	}
	*n++
	return true
}

func (bw *blindWrites) load() error {
	return bw.forEachStoredTree(func(l graph.ListKey) { bw.trees[hashList(&l)]++ })
}

func (bw *blindWrites) forEachStoredTree(fn func(graph.ListKey)) error {
	prefix := bw.rows.key(codec.LocalTree)
	return bw.rows.scan(kv.PrefixSpan(prefix), func(it kv.Iterator) error {
		l, _, ok := codec.ParseListKey(it.Key()[len(prefix):])
		if !ok {
			return kv.Corruptionf("invalid key %x in the index of edge lists that are stored as B+ trees", it.Key())
		}
		fn(l)
		return nil
	})
}

// setTree records whether a list is now stored as a B-tree of pages or packed into a single page.
func (bw *blindWrites) setTree(b kv.Batch, l graph.ListKey, isTree bool) error {
	bw.changed[l] = isTree
	h := hashList(&l)
	if isTree {
		bw.trees[h]++
		return b.Set(treeKey(bw.rows, l), nil)
	}
	if bw.trees[h]--; bw.trees[h] == 0 {
		delete(bw.trees, h)
	}
	return b.Delete(treeKey(bw.rows, l))
}

// moveTrees is called during a shard split. For all slots >= at, it moves the rows that record
// which lists are stored as B-trees to the new shard.
func (bw *blindWrites) moveTrees(b kv.Batch, child shardRows, at graph.Slot) error {
	trees := map[graph.ListKey]bool{}
	err := bw.forEachStoredTree(func(l graph.ListKey) { trees[l] = true })
	maps.Copy(trees, bw.changed)
	for l, isTree := range trees { // any order: the keys are distinct
		if isTree && graph.SlotOf(l.Vertex) >= at {
			err = cmp.Or(err, b.Delete(treeKey(bw.rows, l)), b.Set(treeKey(child, l), nil))
		}
	}
	return err
}
