package edgelist

import (
	"bytes"
	"fmt"
	"hash/crc32"
)

// Stats describes a list that Check has read.
type Stats struct {
	Tree  bool   // whether the list is stored as B+ trees rather than in one page
	Count uint64 // number of edges
	Tail  int    // edges in the tail, which Count includes
	// Duplicates is the number of edges that are both in the tail and in the trees. Duplicate is the neighbor of one.
	Duplicates int
	Duplicate  uint64
	Version    uint64
	WithProps  uint64 // edges that have properties
	Pages      int    // number of pages, including the head page and the label index
	Bytes      int    // total encoded size of the pages after applying merge operands
	Trees      [2]TreeStats
	// Maximums over all pages of the list.
	MaxPageBytes, MaxLeafEntries, MaxBranchEntries int
}

// TreeStats describes one of a list's two B+ trees, which are ordered by ID and by time.
type TreeStats struct {
	Height           int // branch levels above the leaves
	Leaves, Branches int
}

// Check reads a whole list and verifies its invariants: key order, separator bounds, edge counts, property
// totals, page sizes, and that the ID-ordered and time-ordered B+ trees contain the same edges. It also
// verifies the label index against the edges. A violation is returned as ErrCorrupt. Check reads the label directory
// twice and every other page once, and keeps only page IDs in memory.
//
// If pages is non-nil, Check also detects orphaned pages. pages must return the ID of every stored
// page of the list, but may omit the head page.
func Check(src Source, pages func() ([]PageID, error)) (Stats, error) {
	l, err := Open(src)
	if err != nil {
		return Stats{}, err
	}

	c := checker{list: l, used: make(map[PageID]bool)}
	c.stats.Count = l.Count()
	c.stats.Version = l.Version()
	if err := c.checkPage(PageID{}, l.head); err != nil {
		return c.stats, err
	}

	if l.IsTree() {
		if err := c.checkTrees(); err != nil {
			return c.stats, err
		}
		err = c.checkIndex()
	}
	c.countHead()

	if err == nil && pages != nil {
		err = c.checkOrphans(pages)
	}
	return c.stats, err
}

type checker struct {
	list      *List
	used      map[PageID]bool
	stats     Stats
	propBytes uint64
	checksums [2]uint64 // sum of edge hashes, indexed by Order
	propsSums [2]uint64 // like checksums, but the hashes include the properties
	labelSum  uint64    // sum of edge hash × labelFactor over all labels of all edges
}

// checkPage verifies the invariants that involve only one page.
func (c *checker) checkPage(id PageID, p *Page) error {
	if c.used[id] {
		return corruptf("page %s is used twice in the list's B+ trees", id)
	}
	c.used[id] = true

	c.stats.Pages++
	rows := decodeRows(p)
	size := len(appendPage(nil, 0, p.version, rows))
	c.stats.Bytes += size + len(p.tree.append(nil))
	c.stats.MaxPageBytes = max(c.stats.MaxPageBytes, size)

	propBytes := rows.propsLen()
	if i, ok := rows.sorted(); !ok {
		return corruptf("page %s: entries %d and %d are out of order", id, i-1, i)
	}

	largest := &c.stats.MaxLeafEntries
	if p.kind.isBranch() {
		largest = &c.stats.MaxBranchEntries
	} else if p.kind == kindTree {
		largest = &c.stats.Tail
	}
	*largest = max(*largest, rows.n)

	switch {
	case rows.n != p.live || propBytes != p.propBytes:
		return corruptf("page %s: has %d entries and %d property bytes, expected %d and %d",
			id, rows.n, propBytes, p.live, p.propBytes)
	case size > maxPageBytes:
		return corruptf("page %s: size %d exceeds the limit of %d bytes", id, size, maxPageBytes)
	case size > p.sizeBound():
		return corruptf("page %s: size %d exceeds its computed bound of %d bytes", id, size, p.sizeBound())
	}
	return nil
}

func (c *checker) countHead() {
	var r row
	for cur := c.list.head.first(); cur.next(&r); {
		if len(r.props) > 0 {
			c.stats.WithProps++
		}
	}
}

func (c *checker) checkTrees() error {
	t := c.list.head.tree
	c.stats.Tree = true

	for o := range t.roots {
		root := t.roots[o]
		c.stats.Trees[o].Height = int(root.height)
		n, err := c.checkSubtree(Order(o), root.num, root.height, minKey(), nil)
		if err != nil {
			return err
		}
		if n != t.count {
			return corruptf("%s tree has %d edges, but the head records %d", Order(o), n, t.count)
		}
	}

	if c.stats.WithProps != t.withProps || c.propBytes != t.propBytes {
		return corruptf("found %d edges with %d bytes of properties, but the head's totals are %d edges and %d bytes",
			c.stats.WithProps, c.propBytes, t.withProps, t.propBytes)
	}
	return c.checkTreesMatch()
}

// checkSubtree verifies a page and its descendants, and returns their number of edges. All keys
// must be in [lower, upper). A nil upper means no bound.
func (c *checker) checkSubtree(o Order, num uint32, level uint8, lower Key, upper *Key) (uint64, error) {
	p, err := c.list.loadNode(o, num, level)
	if err != nil {
		return 0, err
	}

	id := c.list.pageID(o, num)
	if uint64(num) >= c.list.head.tree.nextPage {
		return 0, corruptf("page %s was never allocated (next page number is %d)", id, c.list.head.tree.nextPage)
	}
	if err := c.checkPage(id, p); err != nil {
		return 0, err
	}

	rows := decodeRows(p)
	for i := range rows.n {
		k := rows.keyAt(o, i)
		tooLow := o.compare(k, lower) < 0
		tooHigh := upper != nil && o.compare(k, *upper) >= 0
		if tooLow || tooHigh {
			return 0, corruptf("page %s: entry %d (id %d, time %d) is outside the page's key range",
				id, i, k.ID, k.Time)
		}
	}

	if level == 0 {
		c.countLeaf(o, rows)
		c.countDuplicates(id, rows)
		return uint64(rows.n), nil
	}

	c.stats.Trees[o].Branches++
	if rows.n == 0 || o.compare(rows.keyAt(o, 0), lower) != 0 {
		return 0, corruptf("page %s: first separator key does not match the parent's key for this page", id)
	}
	if rows.n == 1 {
		return 0, corruptf("page %s: branch has only one child", id)
	}
	return c.checkChildren(o, id, level, rows, upper)
}

// countDuplicates counts the edges of a by-id leaf that are also in the tail.
func (c *checker) countDuplicates(id PageID, rows *table) {
	if id.Order != ByID {
		return
	}

	for _, neighbor := range rows.cols[colID] {
		if c.list.head.hasNeighbor(neighbor) {
			c.stats.Duplicates++
			c.stats.Duplicate = neighbor
		}
	}
}

func (c *checker) checkChildren(o Order, id PageID, level uint8, rows *table, upper *Key) (uint64, error) {
	var total uint64
	for i := range rows.n {
		bound := upper
		if i+1 < rows.n {
			k := rows.keyAt(o, i+1)
			bound = &k
		}

		r := rows.at(i)
		n, err := c.checkSubtree(o, r.child, level-1, r.key(o), bound)
		if err != nil {
			return 0, err
		}
		if n != r.count {
			return 0, corruptf("page %s: child %d has %d edges, but the branch records %d", id, r.child, n, r.count)
		}
		total += n
	}
	return total, nil
}

func (c *checker) countLeaf(o Order, rows *table) {
	c.stats.Trees[o].Leaves++
	for i := range rows.n {
		c.checksums[o] += hashEdge(rows.cols[colID][i], rows.cols[colTime][i])
	}

	for i, b := range rows.props {
		if len(b) == 0 {
			continue
		}

		hash := hashEdge(rows.cols[colID][i], rows.cols[colTime][i])
		c.propsSums[o] += mix(hash + uint64(crc32.ChecksumIEEE(b)))
		if o == ByID {
			c.stats.WithProps++
			c.propBytes += uint64(len(b))
			for label := range labelsOf(b).distinct {
				c.labelSum += hash * labelFactor(label)
			}
		}
	}
}

// labelFactor returns the weight of a label in checksums. It is odd, so multiplying by it loses no bits.
func labelFactor(label []byte) uint64 { return LabelHash(label)[1] | 1 }

// checkIndex verifies the structure of the label index, and compares its checksum with that of the edges.
func (c *checker) checkIndex() (err error) {
	var sum uint64
	if c.list.hasIndex() {
		sum, err = c.checkLabels()
	}
	if err == nil && sum != c.labelSum {
		err = corruptf("the label index does not match the labels of the edges")
	}
	return err
}

// checkLabels verifies the label directory and the list of each label. It returns their checksum.
func (c *checker) checkLabels() (sum uint64, err error) {
	index := checker{list: c.list.directory(), used: c.used, stats: c.stats}
	top := c.list.head.tree.labels
	if _, err := index.checkSubtree(ByID, top.num, top.height, minKey(), nil); err != nil {
		return 0, err
	}

	var previous uint64
	group := map[string]bool{} // labels that have the hash of the previous entry
	err = c.list.forEachLabel(func(e labelEntry, list *List) (err error) {
		if !sameHash(previous, e.key) {
			clear(group)
		}
		if !sameHash(firstKey(e.label), e.key) || group[string(e.label)] {
			return corruptf("label %q is repeated or has the wrong key %#x in the label directory", e.label, e.key)
		}
		previous = e.key
		group[string(e.label)] = true

		index = checker{list: list, used: c.used, stats: index.stats}
		index.stats.WithProps = 0
		if list.IsTree() {
			err = index.checkTrees()
		} else {
			rows := decodeRows(list.head)
			if _, ok := rows.sorted(); !ok {
				err = corruptf("the edges are out of order")
			}
			index.countLeaf(ByID, rows)
		}
		if err == nil && (index.stats.WithProps > 0 || list.hasIndex() || list.TailLen() > 0) {
			err = corruptf("the index has properties or labels, or a tail")
		}
		if err != nil {
			return fmt.Errorf("label %q: %w", e.label, err)
		}

		sum += index.checksums[ByID] * labelFactor(e.label)
		return nil
	})

	index.stats.WithProps = c.stats.WithProps
	index.stats.Trees = c.stats.Trees
	c.stats = index.stats
	return sum, err
}

func decodeRows(p *Page) *table {
	t := new(table)
	t.reset(p.kind)
	p.appendRows(t)
	return t
}

// hashEdge hashes an edge. The sum of such hashes identifies a set of edges regardless of order,
// with a collision probability of about 2^-64.
func hashEdge(id, time uint64) uint64 { return mix(mix(id) + time) }

// mix is one step of the SplitMix64 generator.
func mix(x uint64) uint64 {
	x += 0x9E3779B97F4A7C15
	x = (x ^ x>>30) * 0xBF58476D1CE4E5B9
	x = (x ^ x>>27) * 0x94D049BB133111EB
	return x ^ x>>31
}

// checkTreesMatch verifies that the ID-ordered and time-ordered trees contain the same edges. It
// compares checksums to avoid a page read per edge. If they differ, it finds the offending edge by
// looking up each edge of the ID-ordered tree in the other tree. One direction is enough, because
// the trees have equal counts and no duplicates.
func (c *checker) checkTreesMatch() error {
	if c.checksums[ByID] == c.checksums[ByTime] && c.propsSums[ByID] == c.propsSums[ByTime] {
		return nil
	}

	it := c.list.Iter(Query{})
	for it.Next() {
		e := it.Edge()
		if c.list.head.hasNeighbor(e.Neighbor) {
			continue
		}
		k := Key{Time: e.Time, ID: e.Neighbor}
		leaf, err := c.list.findLeaf(ByTime, k)
		if err != nil {
			return err
		}

		r, ok := leaf.get(leaf.find(k))
		if !ok {
			return errMissingByTime(e.Neighbor, e.Time)
		}
		if !bytes.Equal(r.props, e.Props) {
			return corruptf("edge to neighbor %d has other properties in the by-time tree", e.Neighbor)
		}
	}
	return it.Err()
}

func (c *checker) checkOrphans(pages func() ([]PageID, error)) error {
	ids, err := pages()
	if err != nil {
		return err
	}
	seen := 0
	for _, id := range ids {
		if !c.used[id] {
			return corruptf("page %s is orphaned: it is stored, but the list does not reference it", id)
		}
		if id != (PageID{}) {
			seen++
		}
	}
	if want := len(c.used) - 1; seen != want {
		return corruptf("%d tree pages are referenced, but %d are stored", want, seen)
	}
	return nil
}
