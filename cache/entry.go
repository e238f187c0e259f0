package cache

import (
	"fmt"

	"github.com/lianadb/liana/graph"
)

// Edge is a cached edge. Its properties, labels and expiry are not cached.
type Edge struct {
	Time     int64 // Unix microseconds
	Neighbor uint64
}

// Compare orders edges by time, then neighbor.
func (e Edge) Compare(o Edge) int {
	switch {
	case e.Time < o.Time:
		return -1
	case e.Time > o.Time:
		return 1
	case e.Neighbor < o.Neighbor:
		return -1
	case e.Neighbor > o.Neighbor:
		return 1
	}
	return 0
}

// MaxPosition is the largest cacheable position. Lua scripts in Redis use doubles, which represent
// integers exactly only up to this value.
const MaxPosition = 1<<53 - 1

// Kind is the type of an Entry.
type Kind uint8

// Entry kinds.
const (
	KindCounts      Kind = iota + 1 // counts and metrics of a vertex
	KindNewestEdges                 // the newest edges of a list
	KindBitmap                      // membership bitmap for a range of neighbor IDs
)

// Key identifies an entry.
type Key struct {
	Slot   graph.Slot
	Kind   Kind
	Vertex graph.Vertex
	Type   graph.EdgeType  // set only for cached lists and bitmaps
	Dir    graph.Direction // set only for cached lists and bitmaps
	Block  uint64          // neighbor ID / BitmapNeighbors; set only for bitmaps
}

// CountsKey returns the key of the entry that holds a vertex's edge counts and metrics.
func CountsKey(s graph.Slot, v graph.Vertex) Key { return Key{Slot: s, Kind: KindCounts, Vertex: v} }

// NewestEdgesKey returns the key of the entry that holds a list's newest edges.
func NewestEdgesKey(s graph.Slot, l graph.ListKey) Key {
	return Key{Slot: s, Kind: KindNewestEdges, Vertex: l.Vertex, Type: l.Type, Dir: l.Dir}
}

// BitmapKey returns the key of the cached bitmap that records whether list l has an edge to neighbor.
func BitmapKey(s graph.Slot, l graph.ListKey, neighbor uint64) Key {
	return Key{Slot: s, Kind: KindBitmap, Vertex: l.Vertex, Type: l.Type, Dir: l.Dir, Block: neighbor / BitmapNeighbors}
}

// List returns the edge list that k refers to. It applies to keys of kind KindNewestEdges or KindBitmap.
func (k Key) List() graph.ListKey { return graph.ListKey{Vertex: k.Vertex, Type: k.Type, Dir: k.Dir} }

func (k Key) String() string {
	switch k.Kind {
	case KindCounts:
		return fmt.Sprintf("counts of %v", k.Vertex)
	case KindBitmap:
		return fmt.Sprintf("bitmap %d of list %v", k.Block, k.List())
	}
	return fmt.Sprintf("newest edges of list %v", k.List())
}

// Entry is an immutable cached value that includes all changes up to change log position At.
// Exactly one pointer is set, except in the zero Entry, which represents a miss.
type Entry struct {
	At          graph.Position
	Counts      *Counts
	NewestEdges *NewestEdges
	Bitmap      *Bitmap
	// FromStorage means that no tier had the entry, so the read that has loaded it is not a hit.
	FromStorage bool
}

// IsZero reports whether e holds no data.
func (e *Entry) IsZero() bool { return e.Counts == nil && e.NewestEdges == nil && e.Bitmap == nil }

// size returns the entry's approximate memory use in bytes.
func (e *Entry) size() int {
	n := 184
	switch {
	case e.Counts != nil:
		n += len(e.Counts.Bytes)
	case e.NewestEdges != nil:
		edges := len(e.NewestEdges.Edges)
		n += 16*edges + neighborSetBytes(edges) // Include the lazily built neighborSet.
	case e.Bitmap != nil:
		n += len(e.Bitmap.Bits)
	}
	return n
}
