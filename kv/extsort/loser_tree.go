package extsort

import (
	"math"
	"math/bits"
)

// loserTree finds the run with the smallest next record (Knuth, The Art of Computer Programming,
// section 5.4.1). With n runs, run i is node n+i, and the children of node j are 2j and 2j+1.
type loserTree struct {
	keys   [][4]uint64 // each run's next key and then its index, which keeps the merge stable
	losers []int       // for each inner node, the run that lost the comparison there
}

func newLoserTree(runs int) *loserTree {
	return &loserTree{keys: make([][4]uint64, runs), losers: make([]int, runs)}
}

// set records the next key of a run. A finished run sorts after every record.
func (t *loserTree) set(run int, r *runReader) {
	k := &t.keys[run]
	k[0], k[1], k[2], k[3] = r.record.Key[0], r.record.Key[1], r.record.Key[2], uint64(run)
	if r.done {
		*k = [4]uint64{math.MaxUint64, math.MaxUint64, math.MaxUint64, math.MaxUint64}
	}
}

// less returns 1 if a is less than b, and 0 otherwise.
func less(a, b *[4]uint64) int {
	_, borrow := bits.Sub64(a[3], b[3], 0)
	_, borrow = bits.Sub64(a[2], b[2], borrow)
	_, borrow = bits.Sub64(a[1], b[1], borrow)
	_, borrow = bits.Sub64(a[0], b[0], borrow)
	return int(borrow)
}

// build fills the subtree of a node and returns its winner. The root is node 1.
func (t *loserTree) build(node int) int {
	if node >= len(t.keys) {
		return node - len(t.keys)
	}
	winner := t.build(2 * node)
	loser := t.build(2*node + 1)
	if less(&t.keys[loser], &t.keys[winner]) == 1 {
		winner, loser = loser, winner
	}
	t.losers[node] = loser
	return winner
}

// replay returns the new winner after the key of the last one has changed. It swaps with a mask
// instead of a branch, because the processor cannot predict these comparisons.
func (t *loserTree) replay(winner int) int {
	keys := t.keys
	losers := t.losers
	for node := (len(keys) + winner) / 2; node > 0; node /= 2 {
		other := losers[node]
		swap := (winner ^ other) & -less(&keys[other], &keys[winner])
		losers[node] = other ^ swap
		winner ^= swap
	}
	return winner
}
