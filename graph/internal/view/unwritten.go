package view

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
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
	// changed is a bitmap, indexed by a hash of the vertex and edge type. A bit is set if such a list
	// has changed. Most reads find their bit clear and skip the lock.
	changed [1 << 10]atomic.Uint64

	mu    sync.RWMutex
	pages map[pagecache.Key]*pageVersion
	adds  []BlindAdd
	props []byte // the properties of all adds; existing bytes never change
	// buckets is a chained hash table of adds, keyed by list. Each element is 1 + the index of the
	// newest add in the bucket, or 0. Unlike a map, it is small enough to stay in the CPU's cache.
	buckets   []int32
	seed      uint64 // hash seed, which keeps clients from choosing IDs that share a bucket
	stringIDs map[graph.Vertex]string
	bytes     int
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
	// The edge's properties are Unwritten.props[propsStart:propsEnd].
	propsStart, propsEnd uint32
}

// entryBytes estimates the memory of a map entry and the fixed-size value that it refers to.
const entryBytes = 128

// Next returns an empty Unwritten with room for as many edges as u holds.
func (u *Unwritten) Next() *Unwritten {
	if u.bytes == 0 && cap(u.adds) == 0 {
		return u
	}
	return &Unwritten{adds: make([]BlindAdd, 0, len(u.adds)*9/8)}
}

// Bytes returns the approximate memory use of u.
func (u *Unwritten) Bytes() int { return u.bytes }

func (u *Unwritten) changedBit(l *graph.ListKey) (*atomic.Uint64, uint64) {
	h := graph.Mix64(l.Vertex.ID) + uint64(l.Type)
	return &u.changed[h/64%uint64(len(u.changed))], 1 << (h % 64)
}

// mayHave reports whether u may hold a change to l. u may be nil.
func (u *Unwritten) mayHave(l *graph.ListKey) bool {
	if u == nil {
		return false
	}
	word, bit := u.changedBit(l)
	return word.Load()&bit != 0
}

func (u *Unwritten) markChanged(l *graph.ListKey) {
	word, bit := u.changedBit(l)
	word.Or(bit)
}

// SetPage makes a page visible to views whose OverlayVersion is at least version. A nil page is a
// deletion. A head page must include all edges that were passed to Add for its list.
//
// oldestInUse is the lowest OverlayVersion that a reader may still use. SetPage frees the versions
// of the page that no such reader can see.
func (u *Unwritten) SetPage(l *graph.ListKey, id edgelist.PageID, page *edgelist.Page, version, oldestInUse uint64) {
	key := pagecache.MakeKey(l, id)
	v := &pageVersion{version: version, page: page, prev: u.pages[key], bytes: entryBytes}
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
	u.markChanged(l)
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.pages == nil {
		u.pages = map[pagecache.Key]*pageVersion{}
	}
	u.pages[key] = v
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
	if invariants.Enabled {
		outOfOrder := len(u.adds) > 0 && a.Position <= u.adds[len(u.adds)-1].Position
		hasUnwrittenHead := u.pages[pagecache.MakeKey(&a.List, edgelist.PageID{})] != nil
		if outOfOrder || hasUnwrittenHead {
			panic(fmt.Sprintf("bug: blind add %d to list %v follows a newer add or an unwritten head page",
				a.Position, a.List))
		}
	}

	a.count = u.countAdds(&a.List, a.Position) + 1
	u.bytes += entryBytes + len(props)
	u.markChanged(&a.List)

	u.mu.Lock()
	defer u.mu.Unlock()

	a.propsStart = uint32(len(u.props))
	u.props = append(u.props, props...)
	a.propsEnd = uint32(len(u.props))

	unlinked := len(u.adds)
	if u.adds = append(u.adds, a); len(u.adds) > len(u.buckets)/2 {
		u.buckets, u.seed, unlinked = make([]int32, 4*cap(u.adds)), rand.Uint64(), 0
	}
	for i := unlinked; i < len(u.adds); i++ {
		newest := u.bucket(&u.adds[i].List)
		u.adds[i].prev, *newest = *newest, int32(i+1)
	}
}

func (u *Unwritten) bucket(l *graph.ListKey) *int32 {
	h := graph.Mix64(l.Vertex.ID + u.seed*(2*uint64(l.Type)+1))
	return &u.buckets[h>>32*uint64(len(u.buckets))>>32]
}

// Adds returns all edges that were passed to Add, oldest first. The caller must not modify them.
func (u *Unwritten) Adds() []BlindAdd { return u.adds }

// Edge returns the edge of an element of Adds. The caller must not modify its properties.
func (u *Unwritten) Edge(a *BlindAdd) edgelist.Edge {
	e := edgelist.Edge{Neighbor: a.Neighbor, Time: a.Time}
	if a.propsEnd > a.propsStart {
		e.Props = u.props[a.propsStart:a.propsEnd:a.propsEnd]
	}
	return e
}

// AppendAdds appends to dst the edges that were added to l with positions up to pos, oldest first.
// It also returns the highest of those numbers.
func (u *Unwritten) AppendAdds(
	dst []edgelist.Edge, l *graph.ListKey, pos graph.Position,
) (_ []edgelist.Edge, last graph.Position) {
	if len(u.adds) == 0 {
		return dst, 0
	}
	start := len(dst)
	for i := *u.bucket(l); i != 0; i = u.adds[i-1].prev {
		if a := &u.adds[i-1]; a.List == *l && a.Position <= pos {
			dst = append(dst, u.Edge(a))
			last = max(last, a.Position)
		}
	}
	slices.Reverse(dst[start:])
	return dst, last
}

// countAdds returns the number of edges that AppendAdds would append.
func (u *Unwritten) countAdds(l *graph.ListKey, pos graph.Position) int32 {
	if len(u.adds) == 0 {
		return 0
	}
	for i := *u.bucket(l); i != 0; i = u.adds[i-1].prev {
		if a := &u.adds[i-1]; a.List == *l && a.Position <= pos {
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
	u.mu.RLock()
	defer u.mu.RUnlock()
	if head, found := u.visiblePage(v, l, edgelist.PageID{}); found {
		return edgelist.CountFromHead(head)
	}
	return uint64(u.countAdds(l, v.Position)), false
}

// find returns the version of a page that view v sees. If u has no such version, find returns the
// list's added edges instead, as AppendAdds does. The caller must then insert them into the stored
// page.
func (u *Unwritten) find(
	v *View, l *graph.ListKey, id edgelist.PageID, buf []edgelist.Edge,
) (page *edgelist.Page, found bool, adds []edgelist.Edge, last graph.Position) {
	u.mu.RLock()
	defer u.mu.RUnlock()
	page, found = u.visiblePage(v, l, id)
	if !found && id == (edgelist.PageID{}) {
		adds, last = u.AppendAdds(buf, l, v.Position)
	}
	return page, found, adds, last
}

// visiblePage returns the version of a page that view v sees, if u has one. u.mu must be held.
func (u *Unwritten) visiblePage(v *View, l *graph.ListKey, id edgelist.PageID) (page *edgelist.Page, found bool) {
	for p := u.pages[pagecache.MakeKey(l, id)]; p != nil; p = p.prev {
		if p.version <= v.OverlayVersion {
			if invariants.Enabled && p.bytes == 0 {
				panic(fmt.Sprintf("bug: overlay %d needs a freed version of a page of list %v", v.OverlayVersion, *l))
			}
			return p.page, true
		}
	}
	return nil, false
}

// SetStringID records the string ID of a vertex. All views see it at once, which is harmless because
// the assignment is committed and never changes.
func (u *Unwritten) SetStringID(x graph.Vertex, text string) {
	u.bytes += entryBytes + len(text)
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.stringIDs == nil {
		u.stringIDs = map[graph.Vertex]string{}
	}
	u.stringIDs[x] = text
}

// StringIDs returns the IDs that were passed to SetStringID. The caller must not modify the map.
func (u *Unwritten) StringIDs() map[graph.Vertex]string { return u.stringIDs }

// stringID returns the string ID of a vertex, or "" if u does not have it. u may be nil.
func (u *Unwritten) stringID(x graph.Vertex) string {
	if u == nil {
		return ""
	}
	u.mu.RLock()
	defer u.mu.RUnlock()
	return u.stringIDs[x]
}
