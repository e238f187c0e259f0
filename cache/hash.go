package cache

import "math/bits"

// mix is a fast 64-bit integer hash.
func mix(n uint64) uint64 {
	hi, lo := bits.Mul64(n^0x9e3779b97f4a7c15, 0xd6e8feb86659fd93)
	return hi ^ lo
}

// neighborSet is a hash set with linear probing that is at most half full. Zero marks a free cell, so
// neighbor 0 is tracked separately.
type neighborSet struct {
	table   []uint64
	hasZero bool
}

// minSetEdges is the length from which a cached list gets a neighborSet. A shorter one is searched as quickly.
const minSetEdges = 48

func neighborSetBytes(edges int) int {
	if edges < minSetEdges {
		return 0
	}
	return 8 * (2 << bits.Len(uint(edges)))
}

func newNeighborSet(edges []Edge) *neighborSet {
	s := &neighborSet{table: make([]uint64, 2<<bits.Len(uint(len(edges))))}
	for i := range edges {
		neighbor := edges[i].Neighbor
		if neighbor == 0 {
			s.hasZero = true
			continue
		}
		place := s.probe(neighbor)
		s.table[place] = neighbor
	}
	return s
}

// probe returns the cell that holds neighbor, or the free cell where it belongs.
func (s *neighborSet) probe(neighbor uint64) uint64 {
	mask := uint64(len(s.table) - 1)
	cell := mix(neighbor) & mask
	for s.table[cell] != 0 && s.table[cell] != neighbor {
		cell = (cell + 1) & mask
	}
	return cell
}

func (s *neighborSet) has(neighbor uint64) bool {
	if neighbor == 0 {
		return s.hasZero
	}
	return s.table[s.probe(neighbor)] == neighbor
}

func (k *Key) hash() uint64 {
	n := uint64(k.Slot) | uint64(k.Kind)<<16 | uint64(k.Vertex.Type)<<24 | uint64(k.Type)<<40 | uint64(k.Dir)<<56
	return mix(mix(mix(k.Vertex.ID)^k.Block) ^ n)
}

// keyIndex is a hash table with linear probing that deduplicates the keys of a batch.
type keyIndex struct {
	table []int32 // request index plus 1, or 0 if free
}

// reset empties the index and sizes it for n keys.
func (x *keyIndex) reset(n int) {
	if need := 2 << bits.Len(uint(n)); need > cap(x.table) {
		x.table = make([]int32, need)
	} else {
		x.table = x.table[:need]
		clear(x.table)
	}
}

// findOrAdd returns the index of k in reqs. If k is new, it returns len(reqs) and the caller must
// append the request.
func (x *keyIndex) findOrAdd(reqs []Request, k *Key) (index int, known bool) {
	if n := len(reqs); n > 0 && reqs[n-1].Key == *k { // Consecutive queries often read the same list.
		return n - 1, true
	}
	mask := uint64(len(x.table) - 1)
	for at := k.hash() & mask; ; at = (at + 1) & mask {
		switch index := int(x.table[at]) - 1; {
		case index < 0:
			x.table[at] = int32(len(reqs) + 1)
			return len(reqs), false
		case reqs[index].Key == *k:
			return index, true
		}
	}
}
