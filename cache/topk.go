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
// count and inherits that count as its overestimate.
//
// TopK keeps two sets of counts. The recent counts are halved every second, so they show the
// current load. The second set, called the hot set, is used to warm an empty cache. Its counts are
// halved after a fixed number of reads, so they survive idle periods and outages.
type TopK struct {
	threshold uint64
	weight    uint64 // sampling interval; each sampled read counts as this many reads
	now       func() time.Time

	mu        sync.Mutex
	recent    topTable
	lastDecay time.Time
	hotSet    topTable
	samples   int // reads recorded since the counts of hotSet were halved
}

// topTable counts reads by key. Its length is a power of two.
type topTable []topBucket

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
	// hotSetScale is how many times larger the hot set is than the table of recent counts. The extra room
	// keeps keys that are read only once from evicting those that are worth warming.
	hotSetScale = 4
	// hotSetHalfLife is the number of recorded reads per bucket after which the hot set's counts halve.
	hotSetHalfLife = 64
)

// NewTopK returns a TopK that tracks about size keys. A key is hot once its read count, minus the possible
// overestimate, reaches threshold. If threshold is high, only a sample of the reads is recorded.
func NewTopK(size int, threshold uint64) *TopK {
	buckets := 1 << bits.Len(uint(max(size-1, 1)/topWays))
	return &TopK{
		threshold: threshold, weight: max(1, threshold/minHotSamples), now: time.Now,
		recent: make(topTable, buckets), hotSet: make(topTable, hotSetScale*buckets),
	}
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
		t.recent.add(&reqs[i].Key, t.weight)
		t.hotSet.add(&reqs[i].Key, t.weight)
		t.samples++
	}
	if t.samples >= hotSetHalfLife*len(t.hotSet) {
		t.samples = 0
		t.hotSet.halve(1)
	}
}

func (t topTable) bucket(hash uint64) *topBucket { return &t[hash&uint64(len(t)-1)] }

func (t topTable) add(k *Key, reads uint64) {
	hash := k.hash()
	s := t.bucket(hash)
	smallest := 0
	for i := range s.hashes {
		if s.hashes[i] == hash {
			s.counts[i] += reads
			return
		}
		if s.counts[i] < s.counts[smallest] {
			smallest = i
		}
	}
	s.hashes[smallest], s.keys[smallest], s.overestimates[smallest] = hash, *k, s.counts[smallest]
	s.counts[smallest] += reads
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
	t.recent.halve(uint64(n))
}

func (t topTable) halve(times uint64) {
	for i := range t {
		s := &t[i]
		for j := range s.counts {
			s.counts[j] >>= times
			s.overestimates[j] >>= times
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
		s := t.recent.bucket(hash)
		for p := range s.hashes {
			if s.hashes[p] == hash {
				hot[j] = s.counts[p]-s.overestimates[p] >= t.threshold
			}
		}
	}
	return hot
}

// HotKey is a frequently read key. Count is a lower bound on the number of its reads. TopK halves
// the count periodically, so older reads contribute less.
type HotKey struct {
	Key   Key
	Count uint64
}

// Top returns the n most frequently read keys of the last few seconds in descending order.
func (t *TopK) Top(n int) []HotKey { return hottest(t.collect(t.recent), n) }

// HotSet is like Top, but covers a fixed number of the latest reads instead of a time span.
func (t *TopK) HotSet(n int) []HotKey { return hottest(t.collect(t.hotSet), n) }

// AddToHotSet restores a key that HotSet returned before a restart.
func (t *TopK) AddToHotSet(k HotKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.hotSet.add(&k.Key, k.Count)
}

// collect returns the keys in table that have a positive count.
func (t *TopK) collect(table topTable) []HotKey {
	keys := make([]HotKey, 0, topWays*len(table))
	t.mu.Lock()
	defer t.mu.Unlock()
	t.decay()
	for i := range table {
		s := &table[i]
		for j := range s.keys {
			if count := s.counts[j] - s.overestimates[j]; count > 0 {
				keys = append(keys, HotKey{s.keys[j], count})
			}
		}
	}
	return keys
}

func hottest(keys []HotKey, n int) []HotKey {
	slices.SortFunc(keys, func(a, b HotKey) int { return cmp.Compare(b.Count, a.Count) })
	return keys[:min(n, len(keys))]
}
