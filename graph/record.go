package graph

import (
	"encoding/binary"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// A row of the change log or of an outbox holds the records of one log entry:
//
//	row     = version [1] first position (uvarint) record…
//	record  = kind and flags [1] position - previous position (uvarint)
//	          vertex type (uvarint) vertex id (uvarint) body
//	edge    = edge type (uvarint) peer (uvarint) time - previous time (varint)
//	          update: old time - time (varint)
//	          flagPrev: position - previous version of the list (uvarint)
//	          flagProps: length (uvarint) properties
//	counter = flagGone: it is there no more, flagExpires: it will not be at some time
//	          metric (uvarint), flagKey: length (uvarint) key; value (varint)
//	derived = metric (uvarint) delta (varint)
//	ask     = edge: of the list that holds the fact
//	hide    = edge, bits (uvarint)
//	show    = edge
//	drop    = edge
//	told    = edge, bits (uvarint): absent, seen or hidden
//	mended  = edge
//	split   = 0 (uvarint) child << 16 | first slot (varint)
//
// The row lies under its last position, so a seek to p finds the row that holds
// p; positions within a row rise and need not be adjacent.
const rowVersion = 1

type recordKind uint8

const (
	recAdd recordKind = iota + 1
	recDelete
	recUpdate
	recCounter
	recDerived

	// For a shard that has a fact, from the one at the edge's other end.
	RecRequestDelete
	RecRequestHide
	RecRequestShow
	// From the shard that has a fact.
	recHide         // the fact is hidden
	recShow         // it is not any more
	RecDeleteHidden // it was, and is deleted

	// recSplit: slots went to another shard with this change. Its value is that one's number
	// and, in the low 16 bits, the first of them.
	recSplit

	RecSync     // from the shard that has a fact: what it is, whatever was told before
	RecRepaired // in a change log: a list was made to say what its fact is
)

// ofEdge reports whether a record is about an edge.
func (k recordKind) ofEdge() bool {
	return k <= recUpdate || k >= RecRequestDelete && k <= RecDeleteHidden || k == RecSync || k == RecRepaired
}

// hasBits reports whether a record tells bits.
func (k recordKind) hasBits() bool { return k == recHide || k == RecSync }

const (
	recKindMask = 0x0f
	flagIn      = 0x10
	flagProps   = 0x20
	flagPrev    = 0x40
	flagKey     = 0x80

	// Of counters, which have neither properties nor a version.
	flagExpires = flagProps
	flagGone    = flagPrev
)

// record is one change. In a change log the list is the one that changed; in an
// outbox it is the list that has to change.
type record struct {
	pos  uint64
	kind recordKind

	list        ListKey
	peer        uint64
	time        int64 // of the edge: the new one, for a delete the one that it had
	oldTime     int64 // recUpdate
	PrevVersion uint64
	props       []byte

	metric Metric
	key    string // free-form counter
	value  int64  // recCounter: the new value; recDerived: the delta
	bits   byte   // recHide: of the fact; RecSync: what it is
	// recCounter: the counter was removed; it has an expiry.
	Deleted, expires bool
}

// rowWriter builds a row record by record. Positions must rise.
type rowWriter struct {
	buf      []byte
	pos      uint64
	time     int64
	withPrev bool // write the list's previous version
}

func (w *rowWriter) reset() { *w = rowWriter{buf: w.buf[:0], withPrev: w.withPrev} }

func (w *rowWriter) empty() bool { return len(w.buf) == 0 }

func (w *rowWriter) add(r *record) {
	if w.empty() {
		w.buf = binary.AppendUvarint(append(w.buf, rowVersion), r.pos)
		w.pos = r.pos
	}
	head := byte(r.kind)
	if r.list.Dir == In {
		head |= flagIn
	}
	if len(r.props) > 0 {
		head |= flagProps
	}
	if w.withPrev && r.PrevVersion > 0 && r.kind <= recUpdate {
		head |= flagPrev
	}
	if r.key != "" {
		head |= flagKey
	}
	if r.expires {
		head |= flagExpires
	}
	if r.Deleted {
		head |= flagGone
	}
	b := append(w.buf, head)
	b = binary.AppendUvarint(b, r.pos-w.pos)
	b = binary.AppendUvarint(b, uint64(r.list.Vertex.Type))
	b = binary.AppendUvarint(b, r.list.Vertex.ID)
	w.pos = r.pos
	if r.kind.ofEdge() {
		w.buf = w.appendEdge(b, r, head)
		return
	}
	b = binary.AppendUvarint(b, uint64(r.metric))
	if head&flagKey != 0 {
		b = wire.AppendBytes(b, r.key)
	}
	w.buf = binary.AppendVarint(b, r.value)
}

func (w *rowWriter) appendEdge(b []byte, r *record, head byte) []byte {
	b = binary.AppendUvarint(b, uint64(r.list.Type))
	b = binary.AppendUvarint(b, r.peer)
	b = binary.AppendVarint(b, r.time-w.time)
	w.time = r.time
	if r.kind == recUpdate {
		b = binary.AppendVarint(b, r.oldTime-r.time)
	}
	if r.kind.hasBits() {
		b = binary.AppendUvarint(b, uint64(r.bits))
	}
	if head&flagPrev != 0 {
		b = binary.AppendUvarint(b, r.pos-r.PrevVersion)
	}
	if head&flagProps != 0 {
		b = wire.AppendBytes(b, r.props)
	}
	return b
}

// rowReader walks the records of a row. Bytes that no rowWriter made end it with
// an error marked kv.ErrCorruption.
type rowReader struct {
	in   wire.Decoder
	rec  record
	time int64
}

func readRow(row []byte) rowReader {
	r := rowReader{in: wire.Decoder{Rest: row}}
	if v := r.in.Byte(); v != rowVersion && r.in.Err == nil {
		r.in.Err = kv.Corruptionf("row: version %d", v)
	}
	r.rec.pos = r.in.Uvarint()
	return r
}

// next moves to the next record. The record's slices alias the row.
func (r *rowReader) next() bool {
	if r.in.Err != nil || len(r.in.Rest) == 0 {
		return false
	}
	in := &r.in
	head := in.Byte()
	rec := record{kind: recordKind(head & recKindMask), pos: r.rec.pos + in.Uvarint()}
	rec.list.Vertex = Vertex{Type: VertexType(in.Uint16()), ID: in.Uvarint()}
	if head&flagIn != 0 {
		rec.list.Dir = In
	}
	switch rec.kind {
	case recAdd, recDelete, recUpdate, RecRequestDelete, RecRequestHide, RecRequestShow, recHide, recShow, RecDeleteHidden, RecSync, RecRepaired:
		rec.list.Type = EdgeType(in.Uint16())
		rec.peer = in.Uvarint()
		rec.time = r.time + in.Varint()
		r.time = rec.time
		if rec.kind == recUpdate {
			rec.oldTime = rec.time + in.Varint()
		}
		if rec.kind.hasBits() {
			rec.bits = byte(in.Uint16())
		}
		if head&flagPrev != 0 {
			rec.PrevVersion = rec.pos - in.Uvarint()
		}
		if head&flagProps != 0 {
			rec.props = in.Bytes()
		}
	case recCounter, recDerived, recSplit:
		rec.expires, rec.Deleted = head&flagExpires != 0, head&flagGone != 0
		rec.metric = Metric(in.Uint16())
		if head&flagKey != 0 {
			rec.key = string(in.Bytes())
		}
		rec.value = in.Varint()
	default:
		in.Failf("row: unknown record kind %d", rec.kind)
	}
	r.rec = rec
	return in.Err == nil
}

func (r *rowReader) err() error { return r.in.Err }
