package cache

import "sync/atomic"

// minLongWindowEdges is the length at which a cached edge list (Window) takes as many bytes as a
// cached bitmap (Chunk).
const minLongWindowEdges = ChunkBytes / 16

// chunkRetryInterval is how often a bitmap (Chunk) that was missing is requested again: once per
// this many queries that read the cached edge list (Window) instead.
const chunkRetryInterval = 64

// chunkHints remembers whether a HasEdge query is cheaper to serve from a Chunk (a bitmap) or a Window
// (the newest edges). Hints only affect which entry is tried first, so they may be wrong or lost.
type chunkHints struct {
	// Each table cell holds one hint: the hash of a Chunk's key, with the lowest bit set if queries should
	// try the Chunk before the Window. The table is large (1 MiB) because a collision overwrites a hint. A
	// query whose hint was lost may fetch a 16 KiB Window and then need another round trip for the Chunk.
	table   [1 << 17]atomic.Uint64
	retries atomic.Uint64 // counts Window reads made because the Chunk was missing
}

func (h *chunkHints) cell(hash uint64) *atomic.Uint64 {
	return &h.table[hash>>1%uint64(len(h.table))]
}

func (h *chunkHints) preferChunk(hash uint64) bool { return h.cell(hash).Load() == hash|1 }

// observe uses e, the entry that a HasEdge query just loaded, to record whether later queries
// should try the bitmap (Chunk) first. hash is the hash of the Chunk's key.
func (h *chunkHints) observe(kind Kind, e *Entry, hash uint64) {
	if kind == KindWindow {
		if e.IsZero() {
			return
		}
		short := len(e.Window.Edges) < minLongWindowEdges && e.Window.Complete()
		if short || !e.Window.isDense() {
			return
		}
	}

	cell := h.cell(hash)
	old := cell.Load()
	hint := hash | 1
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

// hasChunks reports whether any Chunk of a list may be preferred. Most lists have none, so their queries need
// not load a hint each. window is the key of the list's Window.
func (h *chunkHints) hasChunks(window Key) bool { return h.preferChunk(window.hash()) }

// observeEdge calls observe for a chunk, and updates the result of hasChunks for its list.
func (h *chunkHints) observeEdge(kind Kind, e *Entry, chunk Key) {
	hash := chunk.hash()
	h.observe(kind, e, hash)

	window := WindowKey(chunk.Slot, chunk.List())
	if h.preferChunk(hash) && !h.hasChunks(window) {
		h.cell(window.hash()).Store(window.hash() | 1)
	}
}
