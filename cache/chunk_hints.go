package cache

import "sync/atomic"

// minLongWindowEdges is from how many edges on a window is larger than a chunk.
const minLongWindowEdges = ChunkBytes / 16

// chunkRetryInterval is how often a chunk that storage did not give is asked for again, in
// reads of its window.
const chunkRetryInterval = 64

// chunkHints remembers for which peers of which lists a chunk is to be asked before the
// window: those whose window is long or cannot tell, and that have a chunk. What it
// says decides only what is asked first; it may be wrong, and forgets.
type chunkHints struct {
	// A chunk's hash, its lowest bit the verdict. Where two chunks share a place, one of them costs a
	// window of 16 KiB and mostly a second look; so the places are many, 1 MiB.
	table   [1 << 17]atomic.Uint64
	retries atomic.Uint64 // how often an old verdict stood against a new try
}

func (h *chunkHints) cell(hash uint64) *atomic.Uint64 {
	return &h.table[hash>>1%uint64(len(h.table))]
}

func (h *chunkHints) preferChunk(hash uint64) bool { return h.cell(hash).Load() == hash|1 }

// observe looks at what came of asking for a peer among dense ids in an entry of a kind.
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
