package cache

import (
	"cmp"
	"math/bits"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/topk"
)

// TopK finds the most frequently read keys in bounded memory.
//
// TopK keeps two sets of counts. The recent counts are halved every second, so they show the
// current load. The second set, called the hot set, is used to warm an empty cache. Its counts are
// halved after a fixed number of reads, so they survive idle periods and outages.
type TopK struct {
	interval atomic.Uint64 // each sampled read counts as this many reads
	now      func() time.Time

	mu        sync.Mutex
	recent    *topk.Table[Key]
	lastDecay time.Time
	reads     uint64 // estimated reads since lastDecay
	hotSet    *topk.Table[Key]
	halfLife  int // of hotSet, in recorded reads
	samples   int // reads recorded since the counts of hotSet were halved
}

const (
	topWays     = 4
	topHalfLife = time.Second
	// samplesPerHalfLife is about the most reads that are recorded, so that their cost does not grow with the load.
	samplesPerHalfLife = 4096
	// hotSetScale is how many times larger the hot set is than the table of recent counts. The extra room
	// keeps keys that are read only once from evicting those that are worth warming.
	hotSetScale = 4
	// hotSetHalfLife is the number of recorded reads per bucket after which the hot set's counts halve.
	hotSetHalfLife = 64
)

// NewTopK returns a TopK that tracks about size keys.
func NewTopK(size int) *TopK {
	buckets := 1 << bits.Len(uint(max(size-1, 1)/topWays))
	return &TopK{
		now:      time.Now,
		recent:   topk.New[Key](buckets, topWays),
		hotSet:   topk.New[Key](hotSetScale*buckets, topWays),
		halfLife: hotSetHalfLife * hotSetScale * buckets,
	}
}

// touch records a read of each requested key.
func (t *TopK) touch(reqs []Request) {
	t.sample(len(reqs), func(i int) Key { return reqs[i].Key })
}

// TouchCounts records a read of the counts of each of the given vertices.
func (t *TopK) TouchCounts(vertexType graph.VertexType, ids []uint64) {
	t.sample(len(ids), func(i int) Key {
		v := graph.Vertex{Type: vertexType, ID: ids[i]}
		return CountsKey(graph.SlotOf(v), v)
	})
}

// sample records n reads, or a sample of them if the last second had many reads.
func (t *TopK) sample(n int, keyOf func(i int) Key) {
	interval := max(t.interval.Load(), 1)
	first := rand.Uint64N(interval)
	if first >= uint64(n) {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	t.decay()
	for i := first; i < uint64(n); i += interval {
		key := keyOf(int(i))
		addReads(t.recent, &key, interval)
		addReads(t.hotSet, &key, interval)
		t.reads += interval
		t.samples++
	}

	if t.samples >= t.halfLife {
		t.samples = 0
		t.hotSet.Halve(1)
	}
}

func addReads(table *topk.Table[Key], k *Key, reads uint64) {
	if key, isNew := table.Add(k.Hash(), reads); isNew {
		*key = *k
	}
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
	t.recent.Halve(uint64(n))

	t.interval.Store(t.reads / uint64(n) / samplesPerHalfLife)
	t.reads = 0
}

// HotKey is a frequently read key. Count is a lower bound on the number of its reads. TopK halves
// the count periodically, so older reads contribute less.
type HotKey struct {
	Key   Key
	Count uint64
}

// Top returns the n most frequently read keys of the last few seconds in descending order.
func (t *TopK) Top(n int) []HotKey { return t.hottest(t.recent, n) }

// HotSet is like Top, but covers a fixed number of the latest reads instead of a time span.
func (t *TopK) HotSet(n int) []HotKey { return t.hottest(t.hotSet, n) }

// AddToHotSet restores a key that HotSet returned before a restart.
func (t *TopK) AddToHotSet(k HotKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	addReads(t.hotSet, &k.Key, k.Count)
}

func (t *TopK) hottest(table *topk.Table[Key], n int) (keys []HotKey) {
	t.mu.Lock()
	t.decay()
	for key, count := range table.All() {
		keys = append(keys, HotKey{key, count})
	}
	t.mu.Unlock()
	slices.SortFunc(keys, func(a, b HotKey) int { return cmp.Compare(b.Count, a.Count) })
	return keys[:min(n, len(keys))]
}
