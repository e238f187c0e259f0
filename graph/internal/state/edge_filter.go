package state

import (
	"encoding/binary"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// edgeFilter can prove that a forward edge does not exist, so that an add need not read its list.
//
// It keeps a Bloom filter for each slot in which adds often miss the page cache. A filter is built
// by scanning the slot and exists only in memory. It covers the slot's outgoing lists that fit in
// one page. It contains their stored edges, and the edges that were added without reading the list
// (see blindWrites). It must not be used for a list in listSet.opened, whose changes it receives
// only when the list is written.
//
// Filters affect only how an edge is written, so replicas need not have the same ones.
type edgeFilter struct {
	words int // size of each slot's filter in 64-bit words; 0 disables filters
	slots [graph.NumSlots]*slotFilter
	queue []graph.Slot // slots to scan
}

type slotFilter struct {
	bits  []uint64        // nil if the slot has no filter
	trees map[uint64]bool // hashes of the lists that have had several pages, which adds must read
	load  int             // approximate number of distinct edges in the filter

	reads  int // number of lists that adds have read since the last scan because there was no filter
	scanAt int // the slot is scanned when reads reaches this value
}

const (
	// A filter sets four bits of one word per edge. It is discarded when it has more than edgesPerWord
	// edges per word, at which point about 3% of its results are false positives.
	edgesPerWord = 8
	treeLoad     = 64 // each entry of slotFilter.trees adds this much to slotFilter.load

	// A slot is first scanned after adds have read firstScanAt of its lists. The scan may visit
	// rowsPerRead rows for each of those reads, so that it costs about as much as they did. Each
	// further scan of the slot requires twice as many reads as the previous one.
	firstScanAt = 4
	rowsPerRead = 16
	maxScanRows = 1 << 15 // limits how long scans delay the next entry
)

// position returns the word and the bits that represent an edge. list is the hash of its list.
func (s *slotFilter) position(list, neighbor uint64) (word *uint64, mask uint64) {
	h := graph.Mix64(list + neighbor)
	return &s.bits[h>>32*uint64(len(s.bits))>>32], 1<<(h&63) | 1<<(h>>6&63) | 1<<(h>>12&63) | 1<<(h>>18&63)
}

// add adds an edge to the filter and reports whether it was certainly absent.
func (s *slotFilter) add(list, neighbor uint64) bool {
	word, mask := s.position(list, neighbor)
	if *word&mask == mask {
		return false
	}
	*word |= mask
	s.load++
	return true
}

func (s *slotFilter) addList(key *graph.ListKey, list *edgelist.List) {
	h := hashList(key)
	if !list.IsTree() {
		it := list.Iter(edgelist.Query{})
		for it.Next() { // Reading a single page cannot fail.
			s.add(h, it.Edge().Neighbor)
		}
	} else if !s.trees[h] {
		s.trees[h] = true
		s.load += treeLoad
	}
	s.discardIfFull()
}

func (s *slotFilter) discardIfFull() {
	if s.load > len(s.bits)*edgesPerWord {
		s.bits, s.trees = nil, nil
	}
}

// addIfAbsent reports whether the filter proves that list l has at most one page and no edge to
// neighbor. If so, it adds that edge to the filter. l must not be in listSet.opened.
func (f *edgeFilter) addIfAbsent(l *graph.ListKey, neighbor uint64) bool {
	slot := graph.SlotOf(l.Vertex)
	s := f.slots[slot]
	if s == nil {
		s = &slotFilter{scanAt: firstScanAt}
		f.slots[slot] = s
	}
	if s.discardIfFull(); s.bits == nil {
		if s.reads++; s.reads == s.scanAt && f.words > 0 {
			f.queue = append(f.queue, slot)
		}
		return false
	}
	h := hashList(l)
	return !s.trees[h] && s.add(h, neighbor)
}

// listWritten adds the edges of a list that is being written to the store.
func (f *edgeFilter) listWritten(key *graph.ListKey, list *edgelist.List) {
	if s := f.slots[graph.SlotOf(key.Vertex)]; key.Dir == graph.Out && s != nil && s.bits != nil {
		s.addList(key, list)
	}
}

// build builds filters for some of the queued slots. The store must hold all applied changes.
func (f *edgeFilter) build(store kv.Reader) {
	for rows := 0; rows < maxScanRows && len(f.queue) > 0; f.queue = f.queue[1:] {
		s := f.slots[f.queue[0]]
		limit := min(s.reads*rowsPerRead, maxScanRows)
		*s = slotFilter{bits: make([]uint64, f.words), trees: map[uint64]bool{}, scanAt: 2 * s.reads}
		n, complete := s.scan(store, f.queue[0], limit)
		if !complete {
			s.bits, s.trees = nil, nil
		}
		rows += rowsPerRead + n + s.load/edgesPerWord // Opening the iterator and hashing also take time.
	}
}

// scan adds the stored edges of a slot to the filter and returns the number of rows that it
// visited. It does not return errors. A failed scan leaves the slot without a filter, so each add
// reads its own list and reports any error then.
func (s *slotFilter) scan(store kv.Reader, slot graph.Slot, limit int) (rows int, complete bool) {
	upper := binary.BigEndian.AppendUint32(nil, uint32(slot)<<16|codec.TypeMark)
	it, err := store.NewIter(kv.Span{Lower: upper[:2], Upper: upper})
	if err != nil {
		return 0, false
	}
	defer it.Close()
	ok := it.First()
	for ; ok && rows < limit && s.bits != nil; rows++ {
		key, page, isList := codec.ParseListKey(it.Key())
		if isList && len(page) > 0 {
			ok = it.SeekGE(codec.ListSpan(key).Upper)
			continue
		}
		if isList && key.Dir == graph.Out {
			value, err := it.Value()
			if err != nil {
				return rows, false
			}
			list, err := codec.OpenHead(value)
			if err != nil {
				return rows, false
			}
			s.addList(&key, list)
		}
		ok = it.Next()
	}
	return rows, !ok && it.Error() == nil
}

// reset discards all filters.
func (f *edgeFilter) reset() { *f = edgeFilter{words: f.words} }
