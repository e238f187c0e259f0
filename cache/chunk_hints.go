package cache

import "sync/atomic"

// minLongWindowEdges is the number of edges at which a Window takes as many bytes as a Chunk bitmap.
const minLongWindowEdges = ChunkBytes / 16

// chunkRetryInterval is how many Window reads occur between attempts to load a Chunk that was missing.
const chunkRetryInterval = 64

// chunkHints remembers whether a HasEdge query is cheaper to serve from a Chunk (a bitmap) or a Window
// (the newest edges). Hints only affect which entry is tried first, so they may be wrong or lost.
type chunkHints struct {
	// Each cell holds the hash of a chunk key, with the lowest bit set if the chunk is preferred.
	// The table is large (1 MiB) because a collision overwrites a hint. A query without its hint may
	// fetch a 16 KiB Window and then need another round trip for the Chunk.
	table   [1 << 17]atomic.Uint64
	retries atomic.Uint64 // counts Window reads made because the Chunk was missing
}

func (h *chunkHints) cell(hash uint64) *atomic.Uint64 {
	return &h.table[hash>>1%uint64(len(h.table))]
}

func (h *chunkHints) preferChunk(hash uint64) bool { return h.cell(hash).Load() == hash|1 }

// observe updates the hint for the chunk with the given key hash after a HasEdge query loaded e.
func (h *chunkHints) observe(kind Kind, e *Entry, hash uint64) {
	if kind == KindWindow && (e.IsZero() || len(e.Window.Edges) < minLongWindowEdges && e.Window.Complete()) {
		return
	}
	cell := h.cell(hash)
	old, hint := cell.Load(), hash|1
	switch {
	case kind == KindChunk && e.IsZero():
		hint = hash &^ 1
	case kind == KindWindow && old == hash&^1 && h.retries.Add(1)%chunkRetryInterval != 0:
		return
	}
	if old != hint {
		cell.Store(hint)
	}
}
