package view

import (
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/kv/invariants"
)

// Unwritten holds the list pages, edges and string IDs that a shard has applied since its last write
// to the store. All views between two writes share one Unwritten, and each sees only the changes
// that preceded it.
//
// Only the state machine may call the exported methods. It is the only writer, so it reads without
// locking. The zero value is empty.
type Unwritten struct {
	// changed holds the lists that have changed, and paged those that have unwritten pages. Most reads find
	// that their list is not in changed, and skip the lock.
	changed, paged listFilter

	// stripes divides the lists, because a feed page takes a read lock for each note that has changed recently.
	// A single lock would make the cores wait for each other.
	stripes [unwrittenStripes]listChanges

	stringsMu sync.RWMutex
	stringIDs map[graph.Vertex]codec.StringIDRow

	bytes        int
	lastPosition graph.Position // of the newest add
}

const unwrittenStripes = 32

// listChanges holds the unwritten pages and edges of some lists.
type listChanges struct {
	mu    sync.RWMutex
	pages map[pagecache.Key]*pageVersion
	adds  []BlindAdd
	props []byte // the properties of all adds; existing bytes never change
	// buckets is a chained hash table of adds, keyed by list. Each element is 1 + the index of the
	// newest add in the bucket, or 0. Unlike a map, it is small enough to stay in the CPU's cache.
	buckets []int32
	seed    uint64 // hash seed, which keeps clients from choosing IDs that share a bucket

	_ [16]byte // The locks of two stripes must not share a cache line.
}

// pageVersion is one version of a page, in a list ordered from newest to oldest.
type pageVersion struct {
	version uint64
	page    *edgelist.Page // nil if the page was deleted
	prev    *pageVersion
	bytes   int // size of this version alone
}

// BlindAdd is an edge that was added without reading its list. It has no pointers, so the garbage
// collector does not scan it.
type BlindAdd struct {
	List     graph.ListKey
	Neighbor uint64
	Time     int64
	Position graph.Position // position of the change
	count    int32          // number of the list's adds up to and including this one
	prev     int32          // 1 + the index of the previous BlindAdd in the same bucket, or 0
	// The edge's properties are listChanges.props[propsStart:propsEnd].
	propsStart, propsEnd uint32
}

// entryBytes estimates the memory of a map entry and the fixed-size value that it refers to.
const entryBytes = 128

// Next returns an empty Unwritten with room for as many edges as u holds.
func (u *Unwritten) Next() *Unwritten {
	if u.bytes == 0 && cap(u.stripes[0].adds) == 0 {
		return u
	}

	next := new(Unwritten)
	room := u.numAdds() / unwrittenStripes * 5 / 4
	for i := range next.stripes {
		next.stripes[i].adds = make([]BlindAdd, 0, room)
	}
	return next
}

func (u *Unwritten) stripe(l *graph.ListKey) *listChanges {
	return &u.stripes[graph.Mix64(l.Vertex.ID)>>32%unwrittenStripes]
}

// Bytes returns the approximate memory use of u.
func (u *Unwritten) Bytes() int { return u.bytes }

// listFilter is a set of lists that may have false positives. It is a bitmap that is indexed by a hash of the
// vertex and edge type.
type listFilter [1 << 10]atomic.Uint64

func (f *listFilter) bit(l *graph.ListKey) (*atomic.Uint64, uint64) {
	h := graph.Mix64(l.Vertex.ID) + uint64(l.Type)
	return &f[h/64%uint64(len(f))], 1 << (h % 64)
}

func (f *listFilter) add(l *graph.ListKey) {
	word, bit := f.bit(l)
	word.Or(bit)
}

func (f *listFilter) mayContain(l *graph.ListKey) bool {
	word, bit := f.bit(l)
	return word.Load()&bit != 0
}

// mayHave reports whether u may hold a change to l. u may be nil.
func (u *Unwritten) mayHave(l *graph.ListKey) bool { return u != nil && u.changed.mayContain(l) }

// SetPage makes a page visible to views whose OverlayVersion is at least version. A nil page is a
// deletion. A head page must include all edges that were passed to Add for its list.
//
// oldestInUse is the lowest OverlayVersion that a reader may still use. SetPage frees the versions
// of the page that no such reader can see.
func (u *Unwritten) SetPage(l *graph.ListKey, id edgelist.PageID, page *edgelist.Page, version, oldestInUse uint64) {
	s := u.stripe(l)
	key := pagecache.MakeKey(l, id)
	v := &pageVersion{version: version, page: page, prev: s.pages[key], bytes: entryBytes}
	if page != nil {
		v.bytes += page.MemSize()
	}
	if invariants.Enabled {
		superseded := v.prev != nil && v.prev.version > version
		if oldestInUse >= version || superseded {
			panic(fmt.Sprintf("bug: version %d of a page of list %v is not the newest; %d is in use",
				version, *l, oldestInUse))
		}
	}
	u.bytes += v.bytes
	u.changed.add(l)
	u.paged.add(l)

	s.mu.Lock()
	defer s.mu.Unlock()

	if s.pages == nil {
		s.pages = map[pagecache.Key]*pageVersion{}
	}
	s.pages[key] = v

	if v.prev != nil && v.prev.version <= oldestInUse {
		var freed *pageVersion
		for unused := v.prev.prev; unused != nil; unused = unused.prev {
			u.bytes -= unused.bytes
			if invariants.Enabled {
				freed = &pageVersion{version: unused.version} // This lets find detect a use of a freed version.
			}
		}
		v.prev.prev = freed
	}
}

// Add makes an edge visible to views whose Position is at least a.Position. It copies the edge's properties.
func (u *Unwritten) Add(a BlindAdd, props []byte) {
	s := u.stripe(&a.List)
	if invariants.Enabled {
		outOfOrder := u.lastPosition != 0 && a.Position <= u.lastPosition
		hasUnwrittenHead := s.pages[pagecache.MakeKey(&a.List, edgelist.PageID{})] != nil
		if outOfOrder || hasUnwrittenHead {
			panic(fmt.Sprintf("bug: blind add %d to list %v follows a newer add or an unwritten head page",
				a.Position, a.List))
		}
	}

	u.lastPosition = a.Position
	u.bytes += entryBytes + len(props)
	u.changed.add(&a.List)
	s.add(a, props)
}

func (s *listChanges) add(a BlindAdd, props []byte) {
	a.count = s.countAdds(&a.List, a.Position) + 1

	s.mu.Lock()
	defer s.mu.Unlock()

	a.propsStart = uint32(len(s.props))
	s.props = append(s.props, props...)
	a.propsEnd = uint32(len(s.props))

	unlinked := len(s.adds)
	s.adds = append(s.adds, a)
	if len(s.adds) > len(s.buckets)/2 {
		s.buckets = make([]int32, 4*cap(s.adds))
		s.seed = rand.Uint64()
		unlinked = 0
	}

	for i := unlinked; i < len(s.adds); i++ {
		newest := s.bucket(&s.adds[i].List)
		s.adds[i].prev = *newest
		*newest = int32(i + 1)
	}
}

func (s *listChanges) bucket(l *graph.ListKey) *int32 {
	h := graph.Mix64(l.Vertex.ID + s.seed*(2*uint64(l.Type)+1))
	return &s.buckets[h>>32*uint64(len(s.buckets))>>32]
}

// numAdds returns the number of calls of Add.
func (u *Unwritten) numAdds() (n int) {
	for i := range u.stripes {
		n += len(u.stripes[i].adds)
	}
	return n
}

// ListsWithAdds returns each list that was passed to Add once. The caller must not modify the keys.
func (u *Unwritten) ListsWithAdds() iter.Seq[*graph.ListKey] {
	return func(yield func(*graph.ListKey) bool) {
		for stripe := range u.stripes {
			adds := u.stripes[stripe].adds
			for i := range adds {
				if adds[i].count == 1 && !yield(&adds[i].List) {
					return
				}
			}
		}
	}
}

func (s *listChanges) edge(a *BlindAdd) edgelist.Edge {
	e := edgelist.Edge{Neighbor: a.Neighbor, Time: a.Time}
	if a.propsEnd > a.propsStart {
		e.Props = s.props[a.propsStart:a.propsEnd:a.propsEnd]
	}
	return e
}

// AppendAdds appends to dst the edges that were added to l with positions up to pos, oldest first.
// It also returns the highest of those numbers.
func (u *Unwritten) AppendAdds(
	dst []edgelist.Edge, l *graph.ListKey, pos graph.Position,
) (_ []edgelist.Edge, last graph.Position) {
	s := u.stripe(l)
	if len(s.adds) == 0 {
		return dst, 0
	}

	start := len(dst)
	for i := *s.bucket(l); i != 0; i = s.adds[i-1].prev {
		if a := &s.adds[i-1]; a.List == *l && a.Position <= pos {
			dst = append(dst, s.edge(a))
			last = max(last, a.Position)
		}
	}
	slices.Reverse(dst[start:])
	return dst, last
}

// countAdds returns the number of edges that AppendAdds would append.
func (s *listChanges) countAdds(l *graph.ListKey, pos graph.Position) int32 {
	if len(s.adds) == 0 {
		return 0
	}

	for i := *s.bucket(l); i != 0; i = s.adds[i-1].prev {
		if a := &s.adds[i-1]; a.List == *l && a.Position <= pos {
			return a.count
		}
	}
	return 0
}

// count returns the length that l has in view v if u has its head page. Otherwise, complete is false, and n must
// be added to the stored length. u may be nil.
func (u *Unwritten) count(v *View, l *graph.ListKey) (n uint64, complete bool) {
	if !u.mayHave(l) {
		return 0, false
	}

	s := u.stripe(l)
	s.mu.RLock()
	defer s.mu.RUnlock()

	if u.paged.mayContain(l) {
		if head, found := s.visiblePage(v, l, edgelist.PageID{}); found {
			return edgelist.CountFromHead(head)
		}
	}
	return uint64(s.countAdds(l, v.Position)), false
}

// find returns the version of a page that view v sees. If u has no such version, find returns the
// list's added edges instead, as AppendAdds does. The caller must then insert them into the stored
// page.
func (u *Unwritten) find(
	v *View, l *graph.ListKey, id edgelist.PageID, buf []edgelist.Edge,
) (page *edgelist.Page, found bool, adds []edgelist.Edge, last graph.Position) {
	s := u.stripe(l)
	s.mu.RLock()
	defer s.mu.RUnlock()

	page, found = s.visiblePage(v, l, id)
	if !found && id == (edgelist.PageID{}) {
		adds, last = u.AppendAdds(buf, l, v.Position)
	}
	return page, found, adds, last
}

// visiblePage returns the version of a page that view v sees, if s has one. s.mu must be held.
func (s *listChanges) visiblePage(v *View, l *graph.ListKey, id edgelist.PageID) (page *edgelist.Page, found bool) {
	for p := s.pages[pagecache.MakeKey(l, id)]; p != nil; p = p.prev {
		if p.version <= v.OverlayVersion {
			if invariants.Enabled && p.bytes == 0 {
				panic(fmt.Sprintf("bug: overlay %d needs a freed version of a page of list %v", v.OverlayVersion, *l))
			}
			return p.page, true
		}
	}
	return nil, false
}

// SetStringID records the dictionary row of a vertex. All views see it at once, which is harmless because
// the row is committed, and the assignment never changes.
func (u *Unwritten) SetStringID(x graph.Vertex, row codec.StringIDRow) {
	u.bytes += entryBytes + len(row)

	u.stringsMu.Lock()
	defer u.stringsMu.Unlock()

	if u.stringIDs == nil {
		u.stringIDs = map[graph.Vertex]codec.StringIDRow{}
	}
	u.stringIDs[x] = row
}

// StringIDs returns the rows that were passed to SetStringID. The caller must not modify the map.
func (u *Unwritten) StringIDs() map[graph.Vertex]codec.StringIDRow { return u.stringIDs }

// stringID returns the dictionary row of a vertex, or "" if u does not have it. u may be nil.
func (u *Unwritten) stringID(x graph.Vertex) codec.StringIDRow {
	if u == nil {
		return ""
	}

	u.stringsMu.RLock()
	defer u.stringsMu.RUnlock()
	return u.stringIDs[x]
}
