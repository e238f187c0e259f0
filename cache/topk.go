package cache

import (
	"cmp"
	"math/bits"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// TopK finds the keys that are touched most, in bounded memory: each key has a few places by
// its hash, for a counter, and a new key takes over the smallest of these and its count (the
// Space-Saving algorithm, within each few places). A count is too high by at most what was
// taken over, so count - over is what a key surely had. Counts halve each second.
type TopK struct {
	threshold uint64
	weight    uint64 // of one touch that is counted
	now       func() time.Time

	mu        sync.Mutex
	buckets   []topBucket
	lastDecay time.Time
}

// topBucket is the places of the keys of some hashes. What is looked at for each touch lies together.
type topBucket struct {
	hashes        [topWays]uint64 // of the keys
	counts        [topWays]uint64
	overestimates [topWays]uint64
	keys          [topWays]Key
}

const (
	topWays     = 4
	topHalfLife = time.Second
)

// NewTopK returns a TopK with counters for about size keys. A key is hot once it was
// surely touched threshold times, older touches counting less. Where the threshold
// allows, only some touches are counted, each for several.
func NewTopK(size int, threshold uint64) *TopK {
	buckets := 1 << bits.Len(uint(max(size-1, 1)/topWays))
	return &TopK{threshold: threshold, weight: max(1, threshold/minHotSamples), now: time.Now, buckets: make([]topBucket, buckets)}
}

// minHotSamples is how many touches are counted at least before a key is hot.
const minHotSamples = 8

// Touch counts one use of a key.
func (t *TopK) Touch(k Key) { t.touch([]Request{{Key: k}}) }

// touch counts one use of the key of each want.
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

// decay ages the counts.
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

// IsHot reports whether a key is among the most touched.
func (t *TopK) IsHot(k Key) bool {
	return t.areHot([]Request{{Key: k}}, []int{0})[0]
}

// areHot reports it for some wants.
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

// HotKey is a key and how often it was surely touched, older touches counting less.
type HotKey struct {
	Key   Key
	Count uint64
}

// Top returns the n most touched keys, the most touched first.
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
