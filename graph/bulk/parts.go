package bulk

import (
	"bytes"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/wire"
)

// partWriter divides list pages into parts. The rows of a part are sorted, and the key ranges of
// the parts do not overlap, so the storage engine does not have to compact the resulting SSTables.
//
// The head page of a list has the list's lowest key but is built last, so it needs special
// handling. If the whole list fits in the current part, the head page is inserted before the list's
// other pages. Otherwise the list starts a new part. If the list spans several parts, its head page
// gets a part of its own.
type partWriter struct {
	shards []graph.ShardDescriptor // the current shard and all later ones
	limit  int
	emit   func(graph.UploadPart) error

	index     uint64 // index of the current shard's next part
	rows      []byte
	list      graph.ListKey
	listStart int  // offset of the list's first page in rows
	spans     bool // some pages of the list have been emitted
	key, row  []byte
}

func (w *partWriter) startList(l graph.ListKey) error {
	err := w.advanceTo(graph.SlotOf(l.Vertex))
	w.list = l
	w.listStart = len(w.rows)
	w.spans = false
	return err
}

// advanceTo emits the last part of every shard that ends before the slot.
func (w *partWriter) advanceTo(slot graph.Slot) error {
	for len(w.shards) > 0 && w.shards[0].Last < slot {
		if err := w.emitPart(w.rows, true); err != nil {
			return err
		}
		w.shards = w.shards[1:]
		w.index = 0
		w.rows = w.rows[:0]
	}
	return nil
}

func (w *partWriter) addPage(id edgelist.PageID, value []byte) error {
	for len(w.rows) >= w.limit {
		n := w.listStart
		if n == 0 {
			n = len(w.rows)
			w.spans = true
		}
		if err := w.emitPart(w.rows[:n], false); err != nil {
			return err
		}
		w.rows = append(w.rows[:0], w.rows[n:]...)
		w.listStart = 0
	}

	w.key = codec.AppendPageKey(w.key[:0], w.list, id)
	w.row = wire.AppendBytes(wire.AppendBytes(w.row[:0], w.key), value)
	switch {
	case id != edgelist.PageID{}:
		w.rows = append(w.rows, w.row...)
	case w.spans:
		return w.emitPart(w.row, false)
	default:
		w.rows = slices.Insert(w.rows, w.listStart, w.row...)
	}
	return nil
}

// addExpiry adds the key of an expiry queue entry, after the last list of its slot.
func (w *partWriter) addExpiry(key []byte) (err error) {
	if len(w.rows) >= w.limit {
		err = w.emitPart(w.rows, false)
		w.rows = w.rows[:0]
	}
	w.rows = wire.AppendBytes(wire.AppendBytes(w.rows, key), "")
	return err
}

func (w *partWriter) emitPart(rows []byte, last bool) error {
	w.index++
	return w.emit(graph.UploadPart{Shard: w.shards[0].Shard, Index: w.index - 1, Last: last, Rows: bytes.Clone(rows)})
}
