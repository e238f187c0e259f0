// Package edgefilter proves that a forward edge does not exist, so that an add need not read its
// list.
//
// Each slot in which adds read lists gets a Bloom filter of the edges in its outgoing lists that fit
// in one page. Filters exist only in memory and affect only how an edge is written, so replicas need
// not have the same ones.
//
// # Size
//
// A filter has one to three bytes per edge, and is replaced by a larger one when it fills up. Filters
// borrow their memory from the page cache, and a node's slots have equal shares of what it can lend.
// A filter that has reached its share stays in use and has more false positives: about 15% at 4 bits
// per edge, and 40% at 2 bits. A false positive only causes a read.
//
// # Building
//
// A filter must never lack an edge. The state machine therefore creates it at a moment when the
// store holds all applied changes, and from then on reports every edge that it writes. A background
// goroutine scans the slot some time later, and so sees all earlier edges. The filter is used once
// that scan is complete. The state machine must call Reset if lists change in any other way.
package edgefilter

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/kv"
)

// A Pool holds what the Sets of a node share. The zero value is ready to use.
type Pool struct {
	slots atomic.Int64 // slots of all Sets

	scanning sync.Mutex    // held during a scan and the pause that follows it
	worked   time.Duration // duration of the scans since the last pause
}

// throttle runs one scan at a time. Unless they are urgent, it pauses for as long as the scans took,
// so that they use at most half a core.
func (p *Pool) throttle(urgent bool, scan func()) {
	const timeSlice = 5 * time.Millisecond
	p.scanning.Lock()
	defer p.scanning.Unlock()
	start := time.Now()
	scan()
	if urgent {
		return
	}
	p.worked += time.Since(start)
	if p.worked >= timeSlice {
		time.Sleep(min(p.worked, time.Second))
		p.worked = 0
	}
}

// A Set holds the filters of one replica. Lacks and Close are safe for concurrent use. Only the
// state machine may call the other methods.
type Set struct {
	pool  *Pool
	store kv.Reader
	cache *pagecache.Cache
	slots [graph.NumSlots]atomic.Pointer[slot]

	types     []graph.VertexType // source vertex types of the adds so far; only appended to
	maxWords  int                // a slot's share of the memory
	due       []*slot            // slots that need a new filter
	neighbors []uint64

	mu        sync.Mutex // acquired before slot.mu
	owned     int        // number of slots that the shard owns
	scans     []*slot    // slots whose next filter is being built, in the order of their scans
	scanWords int        // size of those filters
}

type slot struct {
	number graph.Slot
	words  int // what the slot adds to Set.scanWords; guarded by Set.mu

	mu     sync.Mutex
	active *filter // nil if the slot has no complete filter
	next   *filter // filter that is being built, or nil
	busy   bool    // the slot is in Set.due or Set.scans
	reads  int     // adds that the slot had no filter for since it was last scanned
}

const (
	// A slot is scanned once adds have read scanAfterReads of its lists. A failed scan is repeated only
	// after retryAfterReads more.
	scanAfterReads   = 4
	retryAfterReads  = 1024
	urgentAfterReads = 16
)

// isUrgent reports whether adds keep reading the slot's lists while it waits for its filter. Those reads soon cost
// more than the scan, so a pause would not save CPU.
func (s *slot) isUrgent() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reads >= urgentAfterReads
}

// New returns a Set without slots.
func New(pool *Pool, store kv.Reader, cache *pagecache.Cache) *Set {
	return &Set{pool: pool, store: store, cache: cache}
}

// SetSlots sets the shard's slots, which may be nil, and discards the filters of all others.
func (fs *Set) SetSlots(own *graph.ShardDescriptor) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	owned := 0
	for number := range graph.Slot(graph.NumSlots) {
		if own.Owns(number) {
			owned++
		} else {
			fs.discard(number)
		}
	}
	fs.pool.slots.Add(int64(owned - fs.owned))
	fs.owned = owned
}

// Close releases the filters. A scan in progress ends at its next list.
func (fs *Set) Close() { fs.SetSlots(nil) }

// Reset discards all filters.
func (fs *Set) Reset() {
	for number := range graph.Slot(graph.NumSlots) {
		fs.discard(number)
	}
}

func (fs *Set) discard(number graph.Slot) {
	if s := fs.slots[number].Swap(nil); s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		fs.release(&s.active)
		fs.release(&s.next)
	}
}

func (fs *Set) release(f **filter) {
	if *f != nil {
		fs.cache.Borrow(-8 * len((*f).words))
		*f = nil
	}
}

// Lacks reports whether AddIfAbsent would return true. It changes nothing.
func (fs *Set) Lacks(l *graph.ListKey, neighbor uint64) bool {
	s := fs.slots[graph.SlotOf(l.Vertex)].Load()
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.active.lacks(l, neighbor)
}

// AddIfAbsent reports whether the outgoing list l certainly has at most one page and no edge to
// neighbor. If so, it adds that edge to the filter. l must have no changes that ListWritten has yet
// to report.
func (fs *Set) AddIfAbsent(l *graph.ListKey, neighbor uint64) bool {
	number := graph.SlotOf(l.Vertex)
	s := fs.slots[number].Load()
	if s == nil {
		s = &slot{number: number}
		fs.slots[number].Store(s)
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	due := false
	if f := s.active; f.covers(l) {
		due = f.edges > f.full || len(f.words) > fs.maxWords
	} else {
		if !slices.Contains(fs.types, l.Vertex.Type) {
			fs.types = append(fs.types, l.Vertex.Type)
		}
		s.reads++
		due = s.reads >= scanAfterReads
	}

	if due && !s.busy {
		s.busy = true
		fs.due = append(fs.due, s)
	}

	if !s.active.lacks(l, neighbor) {
		return false
	}

	s.active.add(l, false, neighbor)
	s.next.add(l, false, neighbor)
	return true
}

// ListWritten adds the edges of a list that is being written to the store.
func (fs *Set) ListWritten(l *graph.ListKey, list *edgelist.List) {
	s := fs.slots[graph.SlotOf(l.Vertex)].Load()
	if l.Dir != graph.Out || s == nil {
		return
	}
	fs.neighbors = fs.neighbors[:0]
	if !list.IsTree() {
		for it := list.Iter(edgelist.Query{}); it.Next(); { // Reading a single page cannot fail.
			fs.neighbors = append(fs.neighbors, it.Edge().Neighbor)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.active.add(l, list.IsTree(), fs.neighbors...)
	s.next.add(l, list.IsTree(), fs.neighbors...)
}

// Build starts to build the filters that are missing or full. The store must hold all applied
// changes. edges estimates the number of the shard's forward edges.
func (fs *Set) Build(edges uint64) {
	fs.mu.Lock()
	defer fs.mu.Unlock()

	if fs.owned == 0 {
		return
	}

	limit := fs.cache.Lendable() / 8
	fs.maxWords = limit / int(fs.pool.slots.Load())

	// Limit the unfinished filters, because they take memory in addition to those that they replace.
	for ; len(fs.due) > 0 && fs.scanWords <= limit/4; fs.due = fs.due[1:] {
		s := fs.due[0]
		if fs.slots[s.number].Load() != s {
			continue // The slot was discarded.
		}

		if words := fs.start(s, int(min(edges/uint64(fs.owned), math.MaxInt32))); words > 0 {
			fs.scans = append(fs.scans, s)
			fs.scanWords += words
			s.words = words
			if len(fs.scans) == 1 {
				go fs.scanAll()
			}
		}
	}
}

// start creates a slot's next filter and returns its size, or 0 if there is no memory for it.
func (fs *Set) start(s *slot, edges int) (words int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.active != nil {
		edges = s.active.edges
	}
	words = min(max(edges/newEdgesPerWord, minWords), fs.maxWords)
	if words == 0 || !fs.cache.Borrow(8*words) {
		fs.release(&s.active)
		if words == 0 || !fs.cache.Borrow(8*words) {
			s.busy = false
			s.reads = 0
			return 0
		}
	}
	s.next = newFilter(fs.types, words, edges)
	return words
}

// scanAll completes the filters in fs.scans.
func (fs *Set) scanAll() {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for ; len(fs.scans) > 0; fs.scans = fs.scans[1:] {
		s := fs.scans[0]
		maxWords := fs.maxWords
		fs.mu.Unlock()
		fs.pool.throttle(s.isUrgent(), func() { fs.complete(s, maxWords) })
		fs.mu.Lock()
		fs.scanWords -= s.words
	}
}

// complete scans a slot and puts its next filter into use. It does not report errors. A failed scan
// leaves the slot without a filter, so each add reads its own list and reports any error then.
func (fs *Set) complete(s *slot, maxWords int) {
	s.mu.Lock()
	f := s.next
	s.mu.Unlock()
	if f == nil {
		return // The slot was discarded.
	}

	var err error
	for _, t := range f.types {
		if err = s.scan(fs.store, f, t); err != nil {
			break
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	fs.release(&s.active)
	s.busy = false
	s.reads = 0
	if err != nil {
		fs.release(&s.next)
		s.reads = -retryAfterReads
	}

	f.full = len(f.words) * fullEdgesPerWord
	// A filter that cannot grow is rebuilt less often, only to drop the edges that were deleted.
	if len(f.words) >= maxWords {
		f.full = max(f.full, f.edges*3/2)
	}

	s.active = s.next
	s.next = nil
}
