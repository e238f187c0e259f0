package edgefilter

import (
	"errors"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// filter is the Bloom filter of one slot. All bits of an edge are in one word, so a lookup costs
// one cache miss. The slot's mutex guards it.
type filter struct {
	types  []graph.VertexType // source vertex types that the filter covers
	words  []uint64
	hashes int             // bits that each edge sets
	trees  map[uint64]bool // hashes of the lists that have had several pages
	edges  int             // approximate number of edges in words
	full   int             // value of edges at which the filter is rebuilt
}

const (
	// A new filter has 21 bits per edge if memory allows, and is rebuilt when it has 11. About 0.3% and
	// 1.5% of its results are then false positives.
	newEdgesPerWord  = 3
	fullEdgesPerWord = 6
	minWords         = 256
)

func newFilter(types []graph.VertexType, words, edges int) *filter {
	// The best number of hashes is about 0.6 times the bits per edge.
	hashes := min(max(words*64*6/10/max(edges, 1), 1), 4)
	return &filter{types: types, words: make([]uint64, words), hashes: hashes}
}

// position returns the word and the bits that represent an edge. list is the hash of its list.
func (f *filter) position(list, neighbor uint64) (word *uint64, mask uint64) {
	h := graph.Mix64(list + neighbor)
	for i := range f.hashes {
		mask |= 1 << (h >> (6 * i) & 63)
	}
	return &f.words[h>>32*uint64(len(f.words))>>32], mask
}

func (f *filter) covers(l *graph.ListKey) bool {
	return f != nil && slices.Contains(f.types, l.Vertex.Type)
}

// lacks reports whether l certainly has at most one page and no edge to neighbor. f may be nil.
func (f *filter) lacks(l *graph.ListKey, neighbor uint64) bool {
	if !f.covers(l) {
		return false
	}
	h := codec.HashList(l)
	word, mask := f.position(h, neighbor)
	return *word&mask != mask && !f.trees[h]
}

// add adds edges of l, or records that l is a tree. f may be nil.
func (f *filter) add(l *graph.ListKey, isTree bool, neighbors ...uint64) {
	if !f.covers(l) {
		return
	}
	h := codec.HashList(l)
	if isTree {
		if f.trees == nil {
			f.trees = map[uint64]bool{}
		}
		f.trees[h] = true
	}
	for _, neighbor := range neighbors {
		if word, mask := f.position(h, neighbor); *word&mask != mask {
			*word |= mask
			f.edges++
		}
	}
}

// scan adds the stored edges of the slot's vertices of one type to s.next. It stops early if s.next
// is no longer f.
func (s *slot) scan(store kv.Reader, f *filter, t graph.VertexType) error {
	it, err := store.NewIter(codec.VertexTypeSpan(s.number, t))
	if err != nil {
		return err
	}

	var neighbors []uint64
	for ok := it.First(); ok; {
		l, page, isList := codec.ParseListKey(it.Key())
		if isList && len(page) > 0 {
			ok = it.SeekGE(codec.ListSpan(l).Upper)
			continue
		}

		if isList && l.Dir == graph.Out {
			head, err := it.Value()
			isTree := false
			if err == nil {
				neighbors, isTree, err = edgelist.DecodeNeighbors(neighbors[:0], head)
			}

			s.mu.Lock()
			canceled := s.next != f
			f.add(&l, isTree, neighbors...)
			s.mu.Unlock()
			if err != nil {
				return errors.Join(err, it.Close())
			}
			if canceled {
				return it.Close()
			}
		}

		ok = it.Next()
	}

	return errors.Join(it.Error(), it.Close())
}
