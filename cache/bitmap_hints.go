package cache

import "sync/atomic"

// minLongListEdges is the length at which a cached edge list (NewestEdges) takes as many bytes as a
// cached bitmap.
const minLongListEdges = BitmapBytes / 16

// bitmapRetryInterval is how often a bitmap that was missing is requested again: once per
// this many queries that read the cached edge list (NewestEdges) instead.
const bitmapRetryInterval = 64

// bitmapHints remembers whether a HasEdge query is cheaper to serve from a Bitmap or the newest
// edges. Hints only affect which entry is tried first, so they may be wrong or lost.
type bitmapHints struct {
	// Each table cell holds one hint: the hash of a Bitmap's key, with the lowest bit set if queries should
	// try the Bitmap before the NewestEdges. The table is large (1 MiB) because a collision overwrites a hint. A
	// query whose hint was lost may fetch a 16 KiB list and then need another round trip for the Bitmap.
	table   [1 << 17]atomic.Uint64
	retries atomic.Uint64 // counts NewestEdges reads made because the Bitmap was missing
}

func (h *bitmapHints) cell(hash uint64) *atomic.Uint64 {
	return &h.table[hash>>1%uint64(len(h.table))]
}

func (h *bitmapHints) preferBitmap(hash uint64) bool { return h.cell(hash).Load() == hash|1 }

// observe uses e, the entry that a HasEdge query just loaded, to record whether later queries
// should try the bitmap first. hash is the hash of the Bitmap's key. A NewestEdges must be long and dense.
func (h *bitmapHints) observe(kind Kind, e *Entry, hash uint64) {
	cell := h.cell(hash)
	old := cell.Load()
	hint := hash | 1
	switch {
	case kind == KindBitmap && e.IsZero():
		hint = hash &^ 1
	case kind == KindNewestEdges && old == hash&^1 && h.retries.Add(1)%bitmapRetryInterval != 0:
		return
	}

	if old != hint {
		cell.Store(hint)
	}
}

// hasBitmaps reports whether any Bitmap of a list may be preferred. Most lists have none, so their queries need
// not load a hint each. newestEdges is the key of the list's NewestEdges.
func (h *bitmapHints) hasBitmaps(newestEdges Key) bool { return h.preferBitmap(newestEdges.Hash()) }

// observeEdge calls observe for a bitmap, and updates the result of hasBitmaps for its list.
func (h *bitmapHints) observeEdge(kind Kind, e *Entry, bitmap Key) {
	hash := bitmap.Hash()
	h.observe(kind, e, hash)

	newestEdges := NewestEdgesKey(bitmap.Slot, bitmap.List())
	if h.preferBitmap(hash) && !h.hasBitmaps(newestEdges) {
		h.cell(newestEdges.Hash()).Store(newestEdges.Hash() | 1)
	}
}
