package dedupe

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/expiry"
	"github.com/lianadb/liana/kv/wire"
)

const (
	writerVersion = 1

	// These are the amounts of memory that count toward Config.WriterBytes, in addition to the bytes of
	// the results. They affect the replicated state.
	bytesPerWriter = 160
	bytesPerItem   = 16

	// sweepDelay is how long expired writers wait for a sweep, in microseconds. A sweep visits all
	// writers, so it should find many.
	sweepDelay = 30 * 1_000_000
	// reusedItems is the largest capacity that a writer keeps for its next call.
	reusedItems = 4
)

// WriterID is the random ID of a writer. The zero value is not a valid ID.
type WriterID [16]byte

// writer holds the results of a writer's latest call to the shard.
type writer struct {
	sequence     uint64
	saved        int64  // Clock.Elapsed when the last result was saved
	recordsUntil int64  // before this Clock.Elapsed, records may hold further results
	items        []item // sorted by ordinal
	results      []byte
	dirty        bool // the ID is in writerSet.dirty
}

// item is one write of a call. Its result is writer.results[start:end].
type item struct{ ordinal, hash, start, end uint32 }

func (w *writer) size() int { return bytesPerWriter + bytesPerItem*len(w.items) + len(w.results) }

// search returns the index at which the item is or belongs.
func (w *writer) search(ordinal uint32) (int, bool) {
	if n := len(w.items); n == 0 || w.items[n-1].ordinal < ordinal {
		return n, false
	}
	return slices.BinarySearchFunc(w.items, ordinal, func(it item, o uint32) int { return cmp.Compare(it.ordinal, o) })
}

func (w *writer) add(ordinal, hash uint32, result []byte) {
	i, _ := w.search(ordinal)
	start := uint32(len(w.results))
	w.results = append(w.results, result...)
	w.items = slices.Insert(w.items, i, item{ordinal, hash, start, uint32(len(w.results))})
}

func (w *writer) append(b []byte) []byte {
	b = binary.AppendUvarint(append(b, writerVersion), w.sequence)
	b = binary.AppendVarint(binary.AppendVarint(b, w.saved), w.recordsUntil)
	for _, it := range w.items {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(it.ordinal)), uint64(it.hash))
		b = wire.AppendBytes(b, w.results[it.start:it.end])
	}
	return b
}

func parseWriter(row []byte) (*writer, error) {
	d := wire.Decoder{Rest: row}
	if version := d.Byte(); version != writerVersion {
		d.Failf("a stored writer has the unknown format version %d", version)
	}
	w := &writer{sequence: d.Uvarint(), saved: d.Varint(), recordsUntil: d.Varint()}
	for d.Err == nil && len(d.Rest) > 0 {
		w.add(d.Uint32(), d.Uint32(), d.Bytes())
	}
	return w, d.Err
}

// writerSet holds all writers of a shard in memory.
type writerSet struct {
	byID  map[WriterID]*writer
	bytes int // sum of writer.size
	// overflow stands for all writers that did not fit. Only its recordsUntil is used. It is stored
	// under the zero ID.
	overflow writer
	oldest   int64      // lower bound of writer.saved, or expiry.Never
	dirty    []WriterID // writers that were changed or removed since the last batch
}

func (s *writerSet) load(view kv.Reader, prefix []byte) error {
	s.byID = map[WriterID]*writer{}
	s.oldest = expiry.Never

	return kv.ForEach(view, kv.PrefixSpan(prefix), func(key, row []byte) error {
		w, err := parseWriter(row)
		if err != nil {
			return err
		}
		if len(key) != len(prefix)+len(WriterID{}) {
			return kv.Corruptionf("the key of a stored writer has %d bytes", len(key))
		}

		if id := WriterID(key[len(prefix):]); id == (WriterID{}) {
			s.overflow = *w
		} else {
			s.insert(id, w)
		}
		return nil
	})
}

func (s *writerSet) insert(id WriterID, w *writer) {
	s.byID[id], s.bytes, s.oldest = w, s.bytes+w.size(), min(s.oldest, w.saved)
}

func (s *writerSet) markDirty(id WriterID, w *writer) {
	if !w.dirty {
		w.dirty, s.dirty = true, append(s.dirty, id)
	}
}

// find returns the status of a write, or 0 if it is necessary to look for a record.
func (s *writerSet) find(req *Request, clk Clock) (Status, []byte) {
	w := cmp.Or(s.byID[req.id.Writer], &s.overflow)
	if req.id.Sequence < w.sequence {
		return Expired, nil
	}
	if i, found := w.search(req.id.Ordinal); found && req.id.Sequence == w.sequence {
		if it := w.items[i]; it.hash == uint32(req.hash) {
			return Retry, w.results[it.start:it.end]
		}
		return Reused, nil
	}
	if clk.Elapsed < w.recordsUntil {
		return 0, nil
	}
	return req.id.unsaved(), nil
}

// save keeps the result of a new write. It returns false if the result does not fit in limit bytes,
// and must be saved as a record.
func (s *writerSet) save(req *Request, clk Clock, result []byte, limit int) bool {
	w := s.byID[req.id.Writer]
	if w == nil {
		// The last quarter is reserved, so that a flood of new writers does not slow down the others.
		if s.bytes >= limit/4*3 {
			s.overflow.recordsUntil = clk.Elapsed + Retention
			s.markDirty(WriterID{}, &s.overflow)
			return false
		}
		w = &writer{saved: clk.Elapsed, recordsUntil: s.overflow.recordsUntil}
		s.insert(req.id.Writer, w)
	}

	s.markDirty(req.id.Writer, w)
	s.bytes -= w.size()
	w.saved = clk.Elapsed
	if w.sequence != req.id.Sequence {
		w.sequence = req.id.Sequence
		w.items = w.items[:0]
		w.results = w.results[:0]
		if cap(w.items) > reusedItems {
			w.items = nil
			w.results = nil
		}
	}

	fits := s.bytes+w.size()+bytesPerItem+len(result) <= limit
	if fits {
		w.add(req.id.Ordinal, uint32(req.hash), result)
	} else {
		w.recordsUntil = clk.Elapsed + Retention
	}
	s.bytes += w.size()
	return fits
}

// sweep removes the writers that have saved no result after the given time.
func (s *writerSet) sweep(upTo int64) {
	if s.oldest > upTo {
		return
	}
	s.oldest = expiry.Never
	// any order: write sorts the IDs.
	maps.DeleteFunc(s.byID, func(id WriterID, w *writer) bool {
		if w.saved > upTo {
			s.oldest = min(s.oldest, w.saved)
			return false
		}
		s.bytes -= w.size()
		s.markDirty(id, w)
		return true
	})
}

// get returns the writer that is stored under id, or nil.
func (s *writerSet) get(id WriterID) *writer {
	if id == (WriterID{}) && s.overflow.recordsUntil > 0 {
		return &s.overflow
	}
	return s.byID[id]
}

// write sets or deletes the rows of the given writers. It sorts ids.
func (s *writerSet) write(b kv.Batch, prefix []byte, ids []WriterID) (err error) {
	slices.SortFunc(ids, func(x, y WriterID) int { return bytes.Compare(x[:], y[:]) })
	var key, row []byte
	for _, id := range ids {
		key = append(append(key[:0], prefix...), id[:]...)
		if w := s.get(id); w == nil {
			err = b.Delete(key)
		} else {
			row = w.append(row[:0])
			err = b.Set(key, row)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *writerSet) committed() {
	for _, id := range s.dirty {
		if w := s.get(id); w != nil {
			w.dirty = false
		}
	}
	s.dirty = s.dirty[:0]
}

// CopyWriters adds all writers to b with the Config.WriterPrefix of another shard. A shard that takes
// over some slots needs them all, because they are not divided by slot.
func (t *Table) CopyWriters(b kv.Batch, prefix []byte) error {
	return t.writers.write(b, prefix, append(slices.Collect(maps.Keys(t.writers.byID)), WriterID{}))
}
