package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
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
//	counter = flagDeleted: it is there no more, flagExpires: it will not be at some time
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

type RecordKind uint8

const (
	RecAdd RecordKind = iota + 1
	RecDelete
	RecUpdate
	RecCounter
	RecDerived

	// For a shard that has a fact, from the one at the edge's other end.
	RecRequestDelete
	RecRequestHide
	RecRequestShow
	// From the shard that has a fact.
	RecHide         // the fact is hidden
	RecShow         // it is not any more
	RecDeleteHidden // it was, and is deleted

	// RecSplit: slots went to another shard with this change. Its value is that one's number
	// and, in the low 16 bits, the first of them.
	RecSplit

	RecSync     // from the shard that has a fact: what it is, whatever was told before
	RecRepaired // in a change log: a list was made to say what its fact is
)

// isEdge reports whether a record is about an edge.
func (k RecordKind) isEdge() bool {
	return k <= RecUpdate || k >= RecRequestDelete && k <= RecDeleteHidden || k == RecSync || k == RecRepaired
}

// hasBits reports whether a record tells bits.
func (k RecordKind) hasBits() bool { return k == RecHide || k == RecSync }

const (
	recKindMask = 0x0f
	flagIn      = 0x10
	flagProps   = 0x20
	flagPrev    = 0x40
	flagKey     = 0x80

	// Of counters, which have neither properties nor a version.
	flagExpires = flagProps
	flagDeleted = flagPrev
)

// Record is one change. In a change log the list is the one that changed; in an
// outbox it is the list that has to change.
type Record struct {
	Pos  uint64
	Kind RecordKind

	List        graph.ListKey
	Peer        uint64
	Time        int64 // of the edge: the new one, for a delete the one that it had
	OldTime     int64 // RecUpdate
	PrevVersion uint64
	Props       []byte

	Metric graph.Metric
	Key    string // free-form counter
	Value  int64  // RecCounter: the new value; RecDerived: the delta
	Bits   byte   // RecHide: of the fact; RecSync: what it is
	// RecCounter: the counter was removed; it has an expiry.
	Deleted, Expires bool
}

// RowWriter builds a row record by record. Positions must rise.
type RowWriter struct {
	Buf      []byte
	Pos      uint64
	time     int64
	WithPrev bool // write the list's previous version
}

func (w *RowWriter) Reset() { *w = RowWriter{Buf: w.Buf[:0], WithPrev: w.WithPrev} }

func (w *RowWriter) Empty() bool { return len(w.Buf) == 0 }

func (w *RowWriter) Add(r *Record) {
	if w.Empty() {
		w.Buf = binary.AppendUvarint(append(w.Buf, rowVersion), r.Pos)
		w.Pos = r.Pos
	}
	head := byte(r.Kind)
	if r.List.Dir == graph.In {
		head |= flagIn
	}
	if len(r.Props) > 0 {
		head |= flagProps
	}
	if w.WithPrev && r.PrevVersion > 0 && r.Kind <= RecUpdate {
		head |= flagPrev
	}
	if r.Key != "" {
		head |= flagKey
	}
	if r.Expires {
		head |= flagExpires
	}
	if r.Deleted {
		head |= flagDeleted
	}
	b := append(w.Buf, head)
	b = binary.AppendUvarint(b, r.Pos-w.Pos)
	b = binary.AppendUvarint(b, uint64(r.List.Vertex.Type))
	b = binary.AppendUvarint(b, r.List.Vertex.ID)
	w.Pos = r.Pos
	if r.Kind.isEdge() {
		w.Buf = w.appendEdge(b, r, head)
		return
	}
	b = binary.AppendUvarint(b, uint64(r.Metric))
	if head&flagKey != 0 {
		b = wire.AppendBytes(b, r.Key)
	}
	w.Buf = binary.AppendVarint(b, r.Value)
}

func (w *RowWriter) appendEdge(b []byte, r *Record, head byte) []byte {
	b = binary.AppendUvarint(b, uint64(r.List.Type))
	b = binary.AppendUvarint(b, r.Peer)
	b = binary.AppendVarint(b, r.Time-w.time)
	w.time = r.Time
	if r.Kind == RecUpdate {
		b = binary.AppendVarint(b, r.OldTime-r.Time)
	}
	if r.Kind.hasBits() {
		b = binary.AppendUvarint(b, uint64(r.Bits))
	}
	if head&flagPrev != 0 {
		b = binary.AppendUvarint(b, r.Pos-r.PrevVersion)
	}
	if head&flagProps != 0 {
		b = wire.AppendBytes(b, r.Props)
	}
	return b
}

// RowReader walks the records of a row. Bytes that no RowWriter made end it with
// an error marked kv.ErrCorruption.
type RowReader struct {
	in   wire.Decoder
	Rec  Record
	time int64
}

func ReadRow(row []byte) RowReader {
	r := RowReader{in: wire.Decoder{Rest: row}}
	if v := r.in.Byte(); v != rowVersion && r.in.Err == nil {
		r.in.Err = kv.Corruptionf("row: version %d", v)
	}
	r.Rec.Pos = r.in.Uvarint()
	return r
}

// Next moves to the next record. The record's slices alias the row.
func (r *RowReader) Next() bool {
	if r.in.Err != nil || len(r.in.Rest) == 0 {
		return false
	}
	in := &r.in
	head := in.Byte()
	rec := Record{Kind: RecordKind(head & recKindMask), Pos: r.Rec.Pos + in.Uvarint()}
	rec.List.Vertex = graph.Vertex{Type: graph.VertexType(in.Uint16()), ID: in.Uvarint()}
	if head&flagIn != 0 {
		rec.List.Dir = graph.In
	}
	switch rec.Kind {
	case RecAdd, RecDelete, RecUpdate, RecRequestDelete, RecRequestHide, RecRequestShow, RecHide, RecShow, RecDeleteHidden, RecSync, RecRepaired:
		rec.List.Type = graph.EdgeType(in.Uint16())
		rec.Peer = in.Uvarint()
		rec.Time = r.time + in.Varint()
		r.time = rec.Time
		if rec.Kind == RecUpdate {
			rec.OldTime = rec.Time + in.Varint()
		}
		if rec.Kind.hasBits() {
			rec.Bits = byte(in.Uint16())
		}
		if head&flagPrev != 0 {
			rec.PrevVersion = rec.Pos - in.Uvarint()
		}
		if head&flagProps != 0 {
			rec.Props = in.Bytes()
		}
	case RecCounter, RecDerived, RecSplit:
		rec.Expires, rec.Deleted = head&flagExpires != 0, head&flagDeleted != 0
		rec.Metric = graph.Metric(in.Uint16())
		if head&flagKey != 0 {
			rec.Key = string(in.Bytes())
		}
		rec.Value = in.Varint()
	default:
		in.Failf("row: unknown record kind %d", rec.Kind)
	}
	r.Rec = rec
	return in.Err == nil
}

func (r *RowReader) Err() error { return r.in.Err }

// Mending. What a check finds wrong is put right by commands of the logs, while writes go
// on:
//
//   - The fact is right (P4). Its shard tells the other end what it is, by the stream that
//     every change of it takes, so the other end has all that came before, and learns of
//     what comes after. That may be told at any time and any number of times.
//   - What a sum lacks stays the same while writes go on, since they add and take away what
//     is right. So what was found lacking at one moment is added at a later one, once.
//
// A list of mirrors that is damaged where no other replica has it is emptied first. Then its
// edges are found to be missing, and told as any others. Until that has happened it shows fewer
// than there are; before, it showed none.
//
// A mirror that does not fit what the stream says of its fact is made to fit when that is
// applied, too: stopping the shard on every node would help nobody. It is counted, and told.

// told says what a fact is, in the bits of a RecSync.
const (
	SyncAbsent byte = iota
	SyncVisible
	SyncHidden
)

// DecodeChanges returns the changes of rows that lie past a position, without those of inverse
// edges. They keep the rows.
func DecodeChanges(rows [][]byte, after uint64) ([]graph.Change, error) {
	var out []graph.Change
	for _, row := range rows {
		if _, err := ForEachChange(row, after, func(c *graph.Change) {
			if c.List.Dir == graph.Out {
				out = append(out, *c)
			}
		}); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// ForEachChange tells the records of a row that lie past a position.
func ForEachChange(row []byte, after uint64, fn func(*graph.Change)) (n int, err error) {
	r := ReadRow(row)
	for r.Next() {
		if r.Rec.Pos <= after {
			continue
		}
		c, err := changeOf(&r.Rec)
		if err != nil {
			return n, err
		}
		fn(&c)
		n++
	}
	return n, r.Err()
}

func changeOf(r *Record) (graph.Change, error) {
	c := graph.Change{Position: r.Pos, List: r.List}
	switch r.Kind {
	case RecAdd, RecDelete, RecUpdate:
		c.Kind = [...]graph.ChangeKind{RecAdd: graph.EdgeAdded, RecDelete: graph.EdgeDeleted, RecUpdate: graph.EdgeUpdated}[r.Kind]
		c.Edge, c.OldTime = edgelist.Edge{Peer: r.Peer, Time: r.Time, Props: r.Props}, r.OldTime
	case RecRepaired:
		c.Kind, c.Edge = graph.ListRepaired, edgelist.Edge{Peer: r.Peer, Time: r.Time}
	case RecCounter:
		c.Kind, c.Counter = graph.CounterChanged, graph.CounterRef{Vertex: r.List.Vertex, Metric: r.Metric, Key: r.Key}
		c.Value, c.Deleted, c.Expires = r.Value, r.Deleted, r.Expires
	case RecSplit:
		c.Kind, c.Child, c.ChildSlot = graph.SlotsMoved, uint32(r.Value>>16), graph.Slot(r.Value&0xffff)
	default:
		return c, kv.Corruptionf("change %d: record of kind %d", r.Pos, r.Kind)
	}
	return c, nil
}

// ForEachRecordAfter calls do with the records of a row that a cursor has not passed.
func ForEachRecordAfter(cursor uint64, row []byte, fn func(*Record)) error {
	r := ReadRow(row)
	for r.Next() {
		if r.Rec.Pos > cursor {
			fn(&r.Rec)
		}
	}
	return r.Err()
}

// The bits of a hidden fact.
const (
	HiddenBySource byte = 1 << iota
	HiddenByDestination
)
