package topk

import (
	"math/rand/v2"
	"testing"
)

// Space-Saving never overcounts, and misses at most 1/ways of a bucket's occurrences of any item.
func TestCountsAreWithinBounds(t *testing.T) {
	const buckets, ways = 4, 8
	table, exact, total := New[uint64](buckets, ways), map[uint64]uint64{}, [buckets]uint64{}
	zipf := rand.NewZipf(rand.New(rand.NewPCG(1, 1)), 1.2, 1, 1000)
	for range 20_000 {
		hash := zipf.Uint64()
		if value, isNew := table.Add(hash, 2); isNew {
			*value = hash
		}
		exact[hash] += 2
		total[hash%buckets] += 2
	}
	for hash, want := range exact {
		if got := table.count(hash); got > want || want-got > total[hash%buckets]/ways {
			t.Errorf("Count(%d) = %d, want %d or at most %d less", hash, got, want, total[hash%buckets]/ways)
		}
	}
	for hash, n := range table.All() {
		if n != table.count(hash) {
			t.Errorf("All returned %d for item %d, want %d", n, hash, table.count(hash))
		}
	}
	before := table.count(0)
	table.Halve(1)
	if before == 0 || table.count(0) != before/2 {
		t.Errorf("Halve changed the count %d to %d", before, table.count(0))
	}
}

// count returns a lower bound on the occurrences of an item.
func (t *Table[V]) count(hash uint64) uint64 {
	if i, found := t.find(hash); found {
		return t.counters[i].count - t.items[i].overestimate
	}
	return 0
}
