package cache

import (
	"fmt"

	"github.com/lianadb/liana/graph"
)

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

// fibonacciMultiplier is 2^64 divided by the golden ratio. The high bits of its product with an ID are a cheap hash.
const fibonacciMultiplier = 0x9e3779b97f4a7c15

// Hash returns a hash of k. It has no seed, so a table that uses it must be small or tolerate collisions.
func (k *Key) Hash() uint64 {
	return graph.Mix64(graph.Mix64(graph.Mix64(k.Vertex.ID)^k.Block) ^ k.selector())
}

// selector packs the fields of k other than the vertex ID and the block.
func (k *Key) selector() uint64 {
	return uint64(k.Slot) | uint64(k.Kind)<<16 | uint64(k.Vertex.Type)<<24 | uint64(k.Type)<<40 | uint64(k.Dir)<<56
}

// Origin is the tier in which a read has found an entry. Slower tiers have higher values.
type Origin uint8

// These are the origins of an entry.
const (
	FromMemory Origin = iota
	FromRedis
	FromStorage
	numOrigins
)

// Entry is an immutable cached value that includes all changes up to change log position At. The zero Entry
// represents a miss.
type Entry struct {
	At graph.Position
	// Data is a Counts, a NewestEdges or a Bitmap, according to Kind. Queries read it in place, so all tiers hold the
	// same bytes, and a hit decodes nothing.
	Data   []byte
	Kind   Kind
	Origin Origin
}

// IsZero reports whether e holds no data.
func (e *Entry) IsZero() bool { return e.Kind == 0 }

// Valid reports whether e.Data is well formed. The methods of Counts, NewestEdges and Bitmap require that.
func (e *Entry) Valid() bool {
	switch e.Kind {
	case KindCounts:
		return Counts(e.Data).valid()
	case KindNewestEdges:
		return NewestEdges(e.Data).valid()
	case KindBitmap:
		return len(e.Data) == BitmapBytes
	}
	return false
}
