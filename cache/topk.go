package cache

import (
	"cmp"
	"math/bits"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// TopK finds the most frequently read keys in bounded memory. It runs the Space-Saving algorithm
// (Metwally et al., 2005) within each hash bucket: a new key replaces the key with the smallest
// count and inherits that count as its overestimate. Counts halve every second.
type TopK struct {
	threshold uint64
	weight    uint64 // sampling interval; each sampled read counts as this many reads
	now       func() time.Time

	mu        sync.Mutex
	buckets   []topBucket
	lastDecay time.Time
}

// topBucket uses parallel arrays so that hashes and counts share a cache line.
type topBucket struct {
	hashes        [topWays]uint64
	counts        [topWays]uint64
	overestimates [topWays]uint64
	keys          [topWays]Key
}

const (
	topWays     = 4
	topHalfLife = time.Second
)

// NewTopK returns a TopK that tracks about size keys. A key is hot once its read count, minus the possible
// overestimate, reaches threshold. If threshold is high, only a sample of the reads is recorded.
func NewTopK(size int, threshold uint64) *TopK {
	buckets := 1 << bits.Len(uint(max(size-1, 1)/topWays))
	return &TopK{threshold: threshold, weight: max(1, threshold/minHotSamples), now: time.Now, buckets: make([]topBucket, buckets)}
}

// minHotSamples is the minimum number of sampled reads that a key needs before it is considered hot.
const minHotSamples = 8

// touch records a read of each requested key.
func (t *TopK) touch(reqs []Request) {
	first := uint64(0)
	if t.weight > 1 {
		first = rand.Uint64N(t.weight)
	}
	if first >= uint64(len(reqs)) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.decay()
	for i := first; i < uint64(len(reqs)); i += t.weight {
		t.count(&reqs[i].Key)
	}
}

func (t *TopK) bucket(hash uint64) *topBucket { return &t.buckets[hash&uint64(len(t.buckets)-1)] }

func (t *TopK) count(k *Key) {
	hash := k.hash()
	s := t.bucket(hash)
	smallest := 0
	for i := range s.hashes {
		if s.hashes[i] == hash {
			s.counts[i] += t.weight
			return
		}
		if s.counts[i] < s.counts[smallest] {
			smallest = i
		}
	}
	s.hashes[smallest], s.keys[smallest], s.overestimates[smallest] = hash, *k, s.counts[smallest]
	s.counts[smallest] += t.weight
}

// decay halves the counts once for every elapsed half-life.
func (t *TopK) decay() {
	now := t.now()
	if t.lastDecay.IsZero() {
		t.lastDecay = now
	}
	n := now.Sub(t.lastDecay) / topHalfLife
	if n == 0 {
		return
	}
	t.lastDecay = now
	for i := range t.buckets {
		s := &t.buckets[i]
		for j := range s.counts {
			s.counts[j] >>= min(n, 63)
			s.overestimates[j] >>= min(n, 63)
		}
	}
}

// areHot reports which of the requests at the given indexes have hot keys.
func (t *TopK) areHot(reqs []Request, indexes []int) []bool {
	hot := make([]bool, len(indexes))
	t.mu.Lock()
	defer t.mu.Unlock()
	t.decay()
	for j, i := range indexes {
		hash := reqs[i].Key.hash()
		s := t.bucket(hash)
		for p := range s.hashes {
			if s.hashes[p] == hash {
				hot[j] = s.counts[p]-s.overestimates[p] >= t.threshold
			}
		}
	}
	return hot
}

// HotKey is a frequently read key. Count is a lower bound on its read count, which halves every second.
type HotKey struct {
	Key   Key
	Count uint64
}

// Top returns the n most frequently read keys in descending order.
func (t *TopK) Top(n int) []HotKey {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.decay()
	var top []HotKey
	for i := range t.buckets {
		s := &t.buckets[i]
		for j := range s.keys {
			if s.keys[j] != (Key{}) {
				top = append(top, HotKey{s.keys[j], s.counts[j] - s.overestimates[j]})
			}
		}
	}
	slices.SortFunc(top, func(a, b HotKey) int { return cmp.Compare(b.Count, a.Count) })
	return top[:min(n, len(top))]
}
