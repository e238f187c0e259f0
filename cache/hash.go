package cache

import "math/bits"

// mix spreads a number over 64 bits.
func mix(n uint64) uint64 {
	hi, lo := bits.Mul64(n^0x9e3779b97f4a7c15, 0xd6e8feb86659fd93)
	return hi ^ lo
}

// peerSet is the set of the peers of a window: a table at most half full, where a peer
// lies at the first free place from its hash on. Peer 0 marks a free place, so
// whether it is in the set is kept apart.
type peerSet struct {
	table   []uint64
	hasZero bool
}

// peerSetBytes is how much memory the set of so many peers takes.
func peerSetBytes(edges int) int { return 8 * (2 << bits.Len(uint(edges))) }

func newPeerSet(edges []Edge) *peerSet {
	s := &peerSet{table: make([]uint64, 2<<bits.Len(uint(len(edges))))}
	for i := range edges {
		peer := edges[i].Peer
		if peer == 0 {
			s.hasZero = true
			continue
		}
		place := s.probe(peer)
		s.table[place] = peer
	}
	return s
}

// probe is where a peer lies, or would.
func (s *peerSet) probe(peer uint64) uint64 {
	mask := uint64(len(s.table) - 1)
	cell := mix(peer) & mask
	for s.table[cell] != 0 && s.table[cell] != peer {
		cell = (cell + 1) & mask
	}
	return cell
}

func (s *peerSet) has(peer uint64) bool {
	if peer == 0 {
		return s.hasZero
	}
	return s.table[s.probe(peer)] == peer
}

// hash is the same for the same key.
func (k *Key) hash() uint64 {
	n := uint64(k.Slot) | uint64(k.Kind)<<16 | uint64(k.Vertex.Type)<<24 | uint64(k.Edge)<<40
	if k.In {
		n |= 1 << 56
	}
	return mix(mix(mix(k.Vertex.ID)^k.Chunk) ^ n)
}

// keyIndex finds the places of keys among wants.
type keyIndex struct {
	table []int32 // places, plus 1; as peerSet's
}

// reset makes an empty index for up to n keys.
func (x *keyIndex) reset(n int) {
	if need := 2 << bits.Len(uint(n)); need > cap(x.table) {
		x.table = make([]int32, need)
	} else {
		x.table = x.table[:need]
		clear(x.table)
	}
}

// index returns the place of a key's want. Where it is not known it is to be added at
// the end of wants, and that is its place.
func (x *keyIndex) findOrAdd(reqs []Request, k *Key) (index int, known bool) {
	if n := len(reqs); n > 0 && reqs[n-1].Key == *k { // many questions of one list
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
