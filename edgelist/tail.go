package edgelist

import (
	"maps"
	"math"
	"slices"
	"sort"
)

const (
	// MaxTailProps is the largest size in bytes of the properties of an edge in a tail. It is enough for a few
	// labels and an expiry. Every read of a list loads its tail, so larger edges go straight into the trees.
	MaxTailProps = 64
	// maxTailDeltas limits the deltas that an insert has to move. Unlike other pages, a tail is never split.
	maxTailDeltas = 1024
)

// TailLen returns the number of edges in the tail. It is 0 for a packed list.
func (l *List) TailLen() int {
	if l.head.tree == nil {
		return 0
	}
	return l.head.live
}

// InsertNew is like Insert for an edge that the list is known to lack. It reads no page unless e has more than
// MaxTailProps bytes of properties. It returns false if it happens to find the edge. If the edge exists and
// InsertNew does not find it, the list becomes corrupt.
func (w *Writer) InsertNew(e Edge) (bool, error) {
	if w.err != nil || len(e.Props) > MaxTailProps {
		return w.Insert(e)
	}
	return w.headInsert(row{id: e.Neighbor, time: e.Time, props: cloneProps(e.Props)})
}

// putInTail inserts or replaces an edge of the tail. The head must be mutable.
func (w *Writer) putInTail(at location, r row) error {
	if len(r.props) > MaxTailProps {
		w.head.drop(at, Key{ID: r.id})
		inserted, err := w.treeInsert(r)
		return requireNew(r, inserted, err)
	}
	w.head.put(at, r)
	if len(w.head.deltas) < maxTailDeltas {
		return nil
	}
	head, err := w.compact(w.head)
	if err != nil {
		return err
	}
	w.setHead(head)
	return nil
}

// requireNew checks the result of moving r from the tail to a tree.
func requireNew(r row, inserted bool, err error) error {
	if err == nil && !inserted {
		return corruptf("the edge to neighbor %d is both in the tail and in a tree", r.id)
	}
	return err
}

// TailIsFull reports whether the tail has outgrown half a page, so that the caller should use Drain.
func (w *Writer) TailIsFull() bool {
	if !w.IsTree() {
		return false
	}
	return w.head.live > w.opt.SplitEntries/2 || w.head.sizeBound() > w.opt.MaxPageBytes/2
}

// Drain moves the edges of the tail into the trees and then calls Flush. It reads a by-id leaf only if the leaf may
// have to be split. The writer thus lacks the new content of the other leaves, and must not read pages again until
// its Source has the flushed ones.
func (w *Writer) Drain(sink Sink) error {
	if w.err == nil {
		w.fail(w.drain())
	}
	return w.Flush(sink)
}

// LoadDrainPages requests from src the pages that Drain would read. src must have the same pages as the writer's
// Source. LoadDrainPages ignores errors. It modifies neither w nor its Scratch, so calls may run concurrently.
func (w *Writer) LoadDrainPages(src Source) {
	modified := &Writer{List: w.List, base: src, pages: w.pages}
	trial, err := new(Scratch).OpenWriter(modified, &w.opt)
	if err == nil && w.err == nil {
		_ = trial.drain()
	}
}

func (w *Writer) drain() error {
	if w.TailLen() == 0 {
		return nil
	}
	rows := make([]row, 0, w.head.live)
	byLabel := map[string][]row{}
	var r row
	for c := w.head.first(); c.next(&r); {
		rows = append(rows, r)
		for label := range labelsOf(r.props).distinct {
			byLabel[string(label)] = append(byLabel[string(label)], row{id: r.id, time: r.time})
		}
	}
	tree := *w.head.tree
	w.setHead(&Page{kind: kindTree, version: w.head.version, tree: &tree})
	if err := w.insertBatch(rows); err != nil {
		return err
	}
	for _, label := range slices.Sorted(maps.Keys(byLabel)) {
		err := w.modifyLabel([]byte(label), func() (bool, error) { return true, w.insertBatch(byLabel[label]) })
		if err != nil {
			return err
		}
	}
	return nil
}

// insertBatch adds new edges, sorted by neighbor, to both trees but not to the label index. It reorders rows.
func (w *Writer) insertBatch(rows []row) error {
	for ; len(rows) > 0 && !w.IsTree(); rows = rows[1:] { // The list of a label may be packed.
		inserted, err := w.headInsert(rows[0])
		if err := requireNew(rows[0], inserted, err); err != nil {
			return err
		}
	}
	for _, r := range rows {
		w.head.tree.count++
		w.head.tree.countProps(nil, r.props)
	}
	for rest := rows; len(rest) > 0; {
		n, err := w.addToIDLeaf(rest)
		if err != nil {
			return err
		}
		rest = rest[n:]
	}
	// In ascending order, the newest edges fill the last leaf instead of splitting it in the middle.
	slices.SortFunc(rows, func(a, b row) int { return ByTime.compare(a.key(ByTime), b.key(ByTime)) })
	for _, r := range rows {
		if err := w.timeInsert(r); err != nil {
			return err
		}
	}
	return nil
}

// addToIDLeaf adds the leading rows that belong in one by-id leaf, and returns their number.
func (w *Writer) addToIDLeaf(rows []row) (int, error) {
	if err := w.descendBranches(ByID, rows[0].key(ByID)); err != nil {
		return 0, err
	}
	last := w.lastNeighborOfLeaf()
	others := sort.Search(len(rows)-1, func(i int) bool { return rows[i+1].id > last })
	rows = rows[:1+others]
	if w.canSkipLeaf(len(rows)) {
		return len(rows), w.addOperand(rows)
	}
	for _, r := range rows {
		inserted, err := w.idInsert(r)
		if err := requireNew(r, inserted, err); err != nil {
			return 0, err
		}
	}
	return len(rows), nil
}

// lastNeighborOfLeaf returns the highest ID that belongs in the by-id leaf at the end of w.path.
func (w *Writer) lastNeighborOfLeaf() uint64 {
	for depth := len(w.path) - 1; depth > 0; depth-- {
		var sibling row
		c := w.path[depth-1].page.after(w.path[depth].sep)
		if c.next(&sibling) {
			return sibling.id - 1
		}
	}
	return math.MaxUint64
}

// canSkipLeaf reports whether n edges can be added to the by-id leaf at the end of w.path without loading it.
// Its count in the parent must prove that it has room for them.
func (w *Writer) canSkipLeaf(n int) bool {
	leaf := w.path[len(w.path)-1]
	modified := w.pages[w.pageID(ByID, leaf.num).pack()] != nil
	if modified || len(w.path) == 1 || leaf.count > maxSplitEntries {
		return false
	}
	edges := leaf.count + uint64(n)
	propBytes := min(edges*w.head.tree.maxProps, w.head.tree.propBytes)
	return !w.exceedsLimits(kindIDLeaf, int(edges), int(propBytes))
}

// addOperand adds rows to the by-id leaf at the end of w.path without loading it.
func (w *Writer) addOperand(rows []row) error {
	w.puts.reset(kindIDLeaf)
	w.drops.reset(kindIDLeaf)
	for i := range rows {
		w.puts.append(&rows[i])
	}
	w.buf = appendOperand(w.buf[:0], kindIDLeaf, len(rows), 0, &w.puts, &w.drops)
	leaf := len(w.path) - 1
	w.track(w.pageID(ByID, w.path[leaf].num), &pageState{operand: slices.Clone(w.buf), dirty: true})
	for depth := leaf; depth > 0; depth-- {
		if err := w.addToCount(ByID, depth, len(rows)); err != nil {
			return err
		}
	}
	return nil
}
