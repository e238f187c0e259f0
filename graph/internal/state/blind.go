package state

import (
	"cmp"
	"maps"
	"sync"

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
//   - The list must be read now and then, so that it is split when it grows. One in readInterval
//     edges causes a read. A hash of the edge decides, so that a prefetch can predict the read. In case
//     a client avoids those edges, the list is also read after maxBlindAdds adds without a read.
//
// A forward edge can be added in the same way if package edgefilter proves that the edge is new and that
// its list is a single page.
//
// As a result, replicas may store a list in different pages. Its content is the same.
type blindWrites struct {
	rows    shardRows
	adds    []uint16               // blind adds since the last read, indexed by the hash of the list
	changed map[graph.ListKey]bool // lists that the current batch turns into trees (true) or back

	mu    sync.RWMutex      // guards trees; the state machine is the only writer and reads without it
	trees map[uint64]uint32 // number of trees with each hash
}

const (
	readInterval   = 256
	maxBlindAdds   = 4 * readInterval
	blindTableSize = 1 << 16
)

func newBlindWrites(rows shardRows) blindWrites {
	return blindWrites{
		rows: rows, adds: make([]uint16, blindTableSize), trees: map[uint64]uint32{}, changed: map[graph.ListKey]bool{},
	}
}

func treeKey(rows shardRows, l graph.ListKey) []byte {
	return codec.AppendHeadKey(rows.key(codec.LocalTree), l)
}

// allow reports whether an edge may be added to l without reading the list. If so, allow counts the
// add toward the limit of maxBlindAdds.
func (bw *blindWrites) allow(l *graph.ListKey, neighbor uint64) bool {
	h := codec.HashList(l)
	n := &bw.adds[h%blindTableSize]
	if bw.needsRead(h, neighbor) || *n >= maxBlindAdds {
		*n = 0
		return false
	}
	*n++
	return true
}

func (bw *blindWrites) needsRead(list, neighbor uint64) bool {
	return graph.Mix64(list^neighbor)%readInterval == 0 || bw.trees[list] > 0
}

// mayAllow predicts the result of allow. It is safe for concurrent use.
func (bw *blindWrites) mayAllow(l *graph.ListKey, neighbor uint64) bool {
	bw.mu.RLock()
	defer bw.mu.RUnlock()
	return !bw.needsRead(codec.HashList(l), neighbor)
}

func (bw *blindWrites) load() error {
	return bw.forEachStoredTree(func(l graph.ListKey) { bw.trees[codec.HashList(&l)]++ })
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
	h := codec.HashList(&l)
	bw.mu.Lock()
	defer bw.mu.Unlock()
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
