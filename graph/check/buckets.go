package check

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// numBuckets is the number of hash buckets, which take 2 MiB in total. With fewer buckets, more
// healthy edges would share a bucket with a mismatched edge and need rechecking.
const numBuckets = 1 << 18

// buckets holds one sum of hashes per hash bucket. Matching items, such as an edge and its inverse,
// cancel out, so all sums are zero if the data is consistent. Each shard can compute its sums
// separately with the same seed, and the results can then be added.
type buckets struct {
	seed uint64
	sums []uint64
}

func newBuckets(seed uint64) *buckets { return &buckets{seed, make([]uint64, numBuckets)} }

func (b *buckets) addEdge(def *graph.EdgeTypeDef, l graph.ListKey, e *edgelist.Edge) {
	entry, bucket, paired := newEntry(b.seed, def, l, e)
	switch {
	case !paired:
	case entry.Forward:
		b.sums[bucket] += entry.Hash
	default:
		b.sums[bucket] -= entry.Hash
	}
}

// hugePart is the magnitude from which a part may belong to a sum that has wrapped around.
const hugePart = 1 << 48

func (b *buckets) addDerived(p DerivedPart) {
	h := p.hash(b.seed)
	b.sums[h%numBuckets] += (h | 1) * uint64(p.Sum-p.Value) // An odd factor keeps the product nonzero.

	// A bucket cannot show a difference of 2⁶⁴, so a huge part always leaves it to the exact comparison.
	if lack := p.lack(); lack.Wraps != 0 || lack.Value >= hugePart || lack.Value <= -hugePart {
		b.sums[h%numBuckets] += hashWords(h) | 1
	}
}

// nonzero returns the indexes of the hash buckets whose sum is not zero, which indicates a mismatch.
func nonzero(sums []uint64) (indexes []uint32) {
	for i, sum := range sums {
		if sum != 0 {
			indexes = append(indexes, uint32(i))
		}
	}
	return indexes
}

func bucketSet(indexes []uint32) []bool {
	set := make([]bool, numBuckets)
	for _, i := range indexes {
		set[i%numBuckets] = true
	}
	return set
}

// hashWords hashes up to four words without allocating.
func hashWords(words ...uint64) uint64 {
	buf := make([]byte, 0, 32)
	for _, w := range words {
		buf = binary.LittleEndian.AppendUint64(buf, w)
	}
	return xxhash.Sum64(buf)
}

func hashName(seed uint64, n graph.EdgeName) uint64 {
	kind := uint64(n.Type)
	if n.Hidden {
		kind |= 1 << 16
	}
	return hashWords(seed, kind, n.Src, n.Dst)
}

// hashContent returns a nonzero hash of the fields that a forward edge and its inverse both store.
// It omits the properties of a hidden edge, because the inverse does not store them.
func hashContent(nameHash uint64, e *edgelist.Edge, hidden bool) uint64 {
	var props uint64
	if len(e.Props) > 0 && !hidden {
		props = xxhash.Sum64(e.Props)
	}
	return max(1, hashWords(nameHash, uint64(e.Time), props))
}
