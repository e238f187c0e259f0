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

	mu     sync.Mutex
	sets   []topSet
	halved time.Time
}

// topSet is the places of the keys of some hashes. What is looked at for each touch lies together.
type topSet struct {
	hashes [topPlaces]uint64 // of the keys
	counts [topPlaces]uint64
	over   [topPlaces]uint64
	keys   [topPlaces]Key
}

const (
	topPlaces  = 4
	topHalving = time.Second
)

// NewTopK returns a TopK with counters for about size keys. A key is hot once it was
// surely touched threshold times, older touches counting less. Where the threshold
// allows, only some touches are counted, each for several.
func NewTopK(size int, threshold uint64) *TopK {
	sets := 1 << bits.Len(uint(max(size-1, 1)/topPlaces))
	return &TopK{threshold: threshold, weight: max(1, threshold/samplesAHotKey), now: time.Now, sets: make([]topSet, sets)}
}

// samplesAHotKey is how many touches are counted at least before a key is hot.
const samplesAHotKey = 8

// Touch counts one use of a key.
func (t *TopK) Touch(k Key) { t.touch([]Request{{Key: k}}) }

// touch counts one use of the key of each want.
func (t *TopK) touch(wants []Request) {
	first := uint64(0)
	if t.weight > 1 {
		first = rand.Uint64N(t.weight)
	}
	if first >= uint64(len(wants)) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.halve()
	for i := first; i < uint64(len(wants)); i += t.weight {
		t.count(&wants[i].Key)
	}
}

func (t *TopK) set(hash uint64) *topSet { return &t.sets[hash&uint64(len(t.sets)-1)] }

func (t *TopK) count(k *Key) {
	hash := k.hash()
	s := t.set(hash)
	least := 0
	for i := range s.hashes {
		if s.hashes[i] == hash {
			s.counts[i] += t.weight
			return
		}
		if s.counts[i] < s.counts[least] {
			least = i
		}
	}
	s.hashes[least], s.keys[least], s.over[least] = hash, *k, s.counts[least]
	s.counts[least] += t.weight
}

// halve ages the counts.
func (t *TopK) halve() {
	now := t.now()
	if t.halved.IsZero() {
		t.halved = now
	}
	n := now.Sub(t.halved) / topHalving
	if n == 0 {
		return
	}
	t.halved = now
	for i := range t.sets {
		s := &t.sets[i]
		for j := range s.counts {
			s.counts[j] >>= min(n, 63)
			s.over[j] >>= min(n, 63)
		}
	}
}

// IsHot reports whether a key is among the most touched.
func (t *TopK) IsHot(k Key) bool {
	return t.areHot([]Request{{Key: k}}, []int{0})[0]
}

// areHot reports it for some wants.
func (t *TopK) areHot(wants []Request, some []int) []bool {
	hot := make([]bool, len(some))
	t.mu.Lock()
	defer t.mu.Unlock()
	t.halve()
	for j, i := range some {
		hash := wants[i].Key.hash()
		s := t.set(hash)
		for p := range s.hashes {
			if s.hashes[p] == hash {
				hot[j] = s.counts[p]-s.over[p] >= t.threshold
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
	t.halve()
	var top []HotKey
	for i := range t.sets {
		s := &t.sets[i]
		for j := range s.keys {
			if s.keys[j] != (Key{}) {
				top = append(top, HotKey{s.keys[j], s.counts[j] - s.over[j]})
			}
		}
	}
	slices.SortFunc(top, func(a, b HotKey) int { return cmp.Compare(b.Count, a.Count) })
	return top[:min(n, len(top))]
}
