package edgelist

import (
	"maps"
	"math"
	"slices"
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
// InsertNew does not find it, e becomes a duplicate, as the package comment describes.
func (w *Writer) InsertNew(e Edge) (bool, error) {
	if w.err != nil || len(e.Props) > MaxTailProps {
		return w.Insert(e)
	}
	return w.headInsert(newRow(e))
}

// putInTail inserts or replaces an edge of the tail. The head must be mutable.
func (w *Writer) putInTail(at location, r row) error {
	if len(r.props) > MaxTailProps {
		w.head.drop(at, Key{ID: r.id})
		inserted, err := w.treeInsert(r)
		if err != nil {
			return err
		}
		if inserted {
			return nil
		}
		return w.mergeDuplicate(r)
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

// mergeDuplicate overwrites an edge of the trees with r, which has been removed from the tail.
func (w *Writer) mergeDuplicate(r row) error {
	w.duplicates = append(w.duplicates, r.id)
	_, _, err := w.treeUpdate(r)
	return err
}

// TakeDuplicates returns the neighbors that the writer has found both in the tail and in the trees since the last
// call. The list no longer has those duplicates.
func (w *Writer) TakeDuplicates() []uint64 {
	neighbors := w.duplicates
	w.duplicates = nil
	return neighbors
}

// TailIsFull reports whether the tail has outgrown half a page, so that the caller should use MergeTail.
func (w *Writer) TailIsFull() bool {
	if !w.IsTree() {
		return false
	}
	return w.head.live > w.opt.SplitEntries/2 || w.head.sizeBound() > w.opt.MaxPageBytes/2
}

// MergeTail moves the edges of the tail into the trees. It removes duplicates, so all counts are exact afterward.
func (w *Writer) MergeTail() error {
	if w.err != nil {
		return w.err
	}
	return w.fail(w.mergeTail())
}

// mergePartEdges is the number of edges in one part of LoadTailMergePages.
const mergePartEdges = 128

// TailMergeParts returns the number of parts into which LoadTailMergePages divides the tail.
func (w *Writer) TailMergeParts() int { return (w.TailLen() + mergePartEdges - 1) / mergePartEdges }

// LoadTailMergePages requests from src the pages that MergeTail would read for one part of the tail, unless it finds a
// duplicate. src must have the same pages as the writer's Source. LoadTailMergePages ignores errors. It
// modifies neither w nor its Scratch, so calls may run concurrently.
func (w *Writer) LoadTailMergePages(src Source, part int) {
	if w.err != nil {
		return
	}

	rows := make([]row, 0, mergePartEdges)
	var r row
	for c := w.head.atRank(part * mergePartEdges); len(rows) < mergePartEdges && c.next(&r); {
		rows = append(rows, r)
	}

	list := w.List
	list.src = &Writer{List: w.List, base: src, pages: w.pages}
	list.loadLeaves(rows)

	for label, labeled := range groupByLabel(rows) { // any order: the pages are only loaded
		entry, err := list.findLabel([]byte(label))
		if err != nil {
			return
		}
		if index, err := list.labelList(entry); err == nil {
			index.loadLeaves(labeled)
		}
	}
}

// loadLeaves requests the leaves of both trees in which rows belong, and ignores errors.
func (l *List) loadLeaves(rows []row) {
	if !l.IsTree() {
		return
	}

	// Most edges of a tail are new, and so belong in the last by-time leaf.
	last, err := l.findLeaf(ByTime, Key{Time: math.MaxInt64, ID: math.MaxUint64})
	if err != nil {
		return
	}
	var oldest row
	if c := last.first(); !c.next(&oldest) {
		return
	}

	for _, r := range rows {
		_, _ = l.findLeaf(ByID, r.key(ByID))
		if compareByTime(r, oldest) < 0 {
			_, _ = l.findLeaf(ByTime, r.key(ByTime))
		}
	}
}

func (w *Writer) mergeTail() error {
	if w.TailLen() == 0 {
		return nil
	}

	rows := make([]row, 0, w.head.live)
	var r row
	for c := w.head.first(); c.next(&r); {
		rows = append(rows, r)
	}

	tree := *w.head.tree
	w.setHead(&Page{kind: kindTree, version: w.head.version, tree: &tree})
	rows, duplicates, err := w.insertBatch(rows)
	if err != nil {
		return err
	}
	for _, r := range duplicates {
		if err := w.mergeDuplicate(r); err != nil {
			return err
		}
	}
	return w.indexBatch(rows)
}

// groupByLabel returns the edges that have each label, without their properties.
func groupByLabel(rows []row) map[string][]row {
	byLabel := map[string][]row{}
	for _, r := range rows {
		for label := range labelsOf(r.props).distinct {
			byLabel[string(label)] = append(byLabel[string(label)], row{id: r.id, time: r.time})
		}
	}
	return byLabel
}

// indexBatch adds new edges, sorted by neighbor, to the label index.
func (w *Writer) indexBatch(rows []row) error {
	byLabel := groupByLabel(rows)
	for _, label := range slices.Sorted(maps.Keys(byLabel)) {
		err := w.modifyLabel([]byte(label), func() (bool, error) {
			_, duplicates, err := w.insertBatch(byLabel[label])
			return len(duplicates) == 0, err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// insertBatch adds edges, sorted by neighbor, to both trees but not to the label index. It returns the edges that
// it has added and those that the list already had. It reuses the memory of rows.
//
// It reads the by-id leaf of every edge. A merge operand would be cheaper, but would overwrite an existing edge
// unnoticed, and leave the counts and the by-time tree wrong for good.
func (w *Writer) insertBatch(rows []row) (added, duplicates []row, err error) {
	added = rows[:0]
	var untimed []row // edges that the by-time tree still lacks
	for _, r := range rows {
		insert := w.idInsert
		isTree := w.IsTree()
		if !isTree { // The list of a label may be packed.
			insert = w.headInsert
		}

		inserted, err := insert(r)
		if err != nil {
			return nil, nil, err
		}
		if !inserted {
			duplicates = append(duplicates, r)
			continue
		}

		added = append(added, r)
		if isTree {
			w.head.tree.count++
			w.head.tree.countProps(nil, r.props)
			untimed = append(untimed, r)
		}
	}

	// In ascending order, the newest edges fill the last leaf instead of splitting it in the middle.
	slices.SortFunc(untimed, compareByTime)
	for _, r := range untimed {
		if err := w.timeInsert(r); err != nil {
			return nil, nil, err
		}
	}
	return added, duplicates, nil
}
