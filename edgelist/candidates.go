package edgelist

import "iter"

const (
	// filterBits is the size of the filter with which Candidates rules out IDs.
	filterBits = 1024
	// maxFilteredEdges is the length up to which a list leaves most bits of the filter clear.
	maxFilteredEdges = filterBits / 4
	// edgesPerSearch is how many edges can be added to the filter in the time of one search.
	edgesPerSearch = 8
)

// Candidates returns the indexes of the ids that may be neighbors in l. The caller must check each with Has or Get. If
// the list is short, ruling out the others is several times as fast as searching for them.
func (l *List) Candidates(ids []uint64) iter.Seq[int] {
	return func(yield func(int) bool) {
		var absent neighborFilter
		absent.init(l.head, len(ids))

		for i, id := range ids {
			if word, mask := filterBit(id); absent[word]&mask == 0 && !yield(i) {
				return
			}
		}
	}
}

// A neighborFilter has a bit for each hash that no neighbor has. The zero value rules out nothing.
type neighborFilter [filterBits / 64]uint64

// init sets the filter from a head page, unless the given number of searches is cheaper.
func (f *neighborFilter) init(head *Page, searches int) {
	if head.tree != nil || head.n+len(head.deltas) > min(searches*edgesPerSearch, maxFilteredEdges) {
		return
	}

	for i := range head.n {
		word, mask := filterBit(head.block.at(colID, i))
		f[word] |= mask
	}
	for i := range head.deltas {
		word, mask := filterBit(head.deltas[i].id)
		f[word] |= mask
	}

	for i := range f {
		f[i] = ^f[i]
	}
}

// filterBit returns the place of a neighbor in a neighborFilter. It uses Fibonacci hashing.
func filterBit(neighbor uint64) (word, mask uint64) {
	bit := neighbor * 0x9e3779b97f4a7c15 / (1 << 64 / filterBits)
	return bit / 64, 1 << (bit % 64)
}
