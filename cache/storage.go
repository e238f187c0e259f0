package cache

import (
	"context"

	"github.com/lianadb/liana/graph"
)

// Request identifies a cache entry and the change log position that the entry must have reached.
type Request struct {
	Key Key
	Min graph.Position
}

// Source provides entries. A cache tier is a Source that wraps another Source.
type Source interface {
	// Load sets got[i] to an entry that includes all changes up to reqs[i].Min, or leaves it zero to
	// make the query fall back to storage. An empty list or a missing counter yields a nonzero entry,
	// so that the absence can be cached. got must be zeroed and have the same length as reqs. Load
	// must not retain either slice.
	//
	// Errors come only from storage. A failing cache tier leaves entries zero instead.
	Load(ctx context.Context, reqs []Request, got []Entry) error
}

// Storage is the source of truth behind the cache.
type Storage interface {
	// Source.Load must read each entry from a single snapshot and set Entry.At to the shard's change
	// log position in that snapshot. A NewestEdges entry must hold the list's newest edges, up to MaxNewestEdges.
	// For a Bitmap with fewer than MinBitmapEdges edges, Load must leave the entry zero.
	Source
	Leaders
	// LookupReader executes the lookups that the cache cannot serve.
	LookupReader

	// SlotOf returns the slot of a vertex.
	SlotOf(v graph.Vertex) graph.Slot
}

// MaxNewestEdges is the maximum number of a list's newest edges that a NewestEdges entry caches.
const MaxNewestEdges = 1000

// These constants limit one round trip of the Redis tier. MaxLoads limits the missing entries loaded
// from storage. MaxLists limits the cached edge lists returned. A full list takes 16 KB or more, so
// fetching more would be slower than querying storage.
const (
	MaxLoads = 1000
	MaxLists = 128
)

// PollFunc receives the result of polling one slot. The argument at is the slot's change log position, and
// head is a position that the whole shard has reached. The slot has no changes in the range (at, head].
type PollFunc func(slot graph.Slot, at, head graph.Position)

// Leaders queries shard leaders for the current change log positions of slots.
type Leaders interface {
	// Poll calls emit, possibly concurrently, once for each slot. It passes a change log position that is
	// at or after the slot's last change. Poll must be linearizable: the positions include every
	// write acknowledged before the call. Slots whose leader does not respond in time are omitted.
	Poll(ctx context.Context, slots []graph.Slot, emit PollFunc) error
}
