package codec

import (
	"encoding/binary"
	"math"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wire"
)

// A change log or outbox row holds the records of one Raft log entry, up to FullRowBytes. That needs far
// fewer inserts than a row per record, and replicas write identical rows however they batch entries.
//
//	row    = version [1] | first position | ±commit time, in a change log | repeated record
//	record = head | flags if headHasFlags | cause [1] if flagCause | position delta | vertex type | vertex ID
//	         | edge, value or state
//	head   = kind × 4 + headHasFlags + headIn
//	edge   = edge type | neighbor | ±time delta
//	         | ±(old time - time)                  if RecUpdate
//	         | "old properties"                    if RecUpdate, in a change log
//	         | bits                                if RecHide, RecStoreHidden, RecSync or RecRequestDelete
//	         | "properties"                        if flagProps
//	         | "old labels"                        if flagOldLabels
//	value  = metric | "key" if flagKey | ±value    for RecCounter, RecPeriod, RecDerived and RecSplit
//	         | ±change of the value                if RecCounter or RecPeriod
//	         | ±expiration time                    if flagExpires
//	         | sending shard | its position        if flagSource
//	         | period                              if flagPeriod
//	         | ±wraps                              if flagWraps
//	state  = "key" | "value"                       for RecState and RecJobEnded
//
// Deltas are relative to the previous record. Positions increase and may have gaps. A row is keyed
// by its last position, so seeking to a position finds the row that contains it. The version byte
// distinguishes the two kinds of row.
const (
	outboxRowVersion    = 1
	changeLogRowVersion = 2
)

// RecordKind is the type of a Record.
type RecordKind uint8

// Record kinds. The values are stored. The head of a record takes one byte for kinds up to 31.
const (
	RecAdd RecordKind = iota + 1
	RecDelete
	RecUpdate
	RecCounter
	// RecDerived adds to a derived counter of another shard. Both shards also log it, for a repair.
	RecDerived

	// Only the shard of an edge's source vertex may change the edge, so the shard of the destination
	// vertex sends it these requests. A request identifies the edge but carries no copy of its data,
	// so a late or repeated request is harmless. The sender also logs it, for a repair.
	RecRequestDelete
	RecRequestHide
	RecRequestShow
	// The shard of an edge's source vertex sends these records to update the copy of the edge that is
	// stored with the destination vertex. In a change log, RecHide holds the new state of a hidden forward
	// edge, and RecDeleteHidden removes a forward or inverse one. Only the change archive and a repair read these two.
	RecHide         // the edge was hidden
	RecShow         // the edge is visible again
	RecDeleteHidden // a hidden edge was deleted

	// RecSplit records a shard split. Its Value is (new shard's ID << 16) | new shard's first slot.
	RecSplit

	// RecSync holds the state of a forward edge. In an outbox, it overwrites the inverse edge. In a
	// change log, it corrects the copies that readers of the log have built.
	RecSync
	RecRepaired // in a change log, records that an inverse list was corrected

	// RecState logs a row that is neither an edge nor a client's counter, for the change archive. Key is
	// the row's key. Props holds the encoded schema or feature level, a string ID, a Mark (empty if it was
	// removed), or the result of EncodeCounterState for a tombstone, a receipt or the usage of a quota.
	RecState
	// RecJobEnded logs the end of a job that has deleted edges, for a repair. List.Vertex is the job's vertex, Key is
	// the key of its Mark, and Props holds the last value of that Mark.
	RecJobEnded
	// RecPeriod is like RecCounter for one period of a metric. Only the change archive and rankings read it. Its entry
	// also has a RecCounter of that metric.
	RecPeriod
	// RecStoreHidden adds or replaces a hidden inverse edge that is not visible. The receiver also logs it, for a
	// repair. It needs feature level 2.
	RecStoreHidden
)

// IsRequest reports whether k asks the shard of a forward edge to delete, hide or unhide it.
func (k RecordKind) IsRequest() bool { return k >= RecRequestDelete && k <= RecRequestShow }

// NamesEdge reports whether a record of kind k has a list and a neighbor.
func (k RecordKind) NamesEdge() bool { return k.body() == edgeBody }

// isForRepair reports whether only a repair reads the change log records of kind k.
func (k RecordKind) isForRepair() bool {
	return k == RecDerived || k.IsRequest() || k == RecJobEnded || k == RecStoreHidden
}

// HidesEdge reports whether a record of kind k leaves its edge hidden. Its Bits are then HiddenBy flags.
func (k RecordKind) HidesEdge() bool { return k == RecHide || k == RecStoreHidden }

// recordBody identifies the part of a record's layout that depends on its kind.
type recordBody uint8

const (
	unknownBody recordBody = iota
	edgeBody
	valueBody
	stateBody
)

func (k RecordKind) body() recordBody {
	switch k {
	case RecAdd, RecDelete, RecUpdate, RecRequestDelete, RecRequestHide, RecRequestShow,
		RecHide, RecShow, RecDeleteHidden, RecStoreHidden, RecSync, RecRepaired:
		return edgeBody
	case RecCounter, RecPeriod, RecDerived, RecSplit:
		return valueBody
	case RecState, RecJobEnded:
		return stateBody
	}
	return unknownBody
}

func (k RecordKind) hasDelta() bool { return k == RecCounter || k == RecPeriod }

func (k RecordKind) hasBits() bool { return k.HidesEdge() || k == RecSync || k == RecRequestDelete }

// These bits share the head with the kind, so that the record of a plain edge or metric needs no flags.
const (
	headIn        = 1 // the list has the direction graph.In
	headHasFlags  = 2
	headKindShift = 2
)

// These are the flags of a record. The values are stored, and each has one meaning.
const (
	flagProps = 1 << iota
	flagCause
	flagKey
	flagExpires
	flagDeleted
	flagNewest
	flagOldLabels
	flagSource
	flagPeriod
	flagWraps
	flagIncomplete
)

// bodyFlags holds the flags that a record with each body may have.
var bodyFlags = [...]uint64{
	edgeBody:  flagProps | flagCause | flagNewest | flagOldLabels,
	valueBody: flagCause | flagKey | flagExpires | flagDeleted | flagSource | flagPeriod | flagWraps | flagIncomplete,
	stateBody: 0,
}

// Record describes one change of an edge or counter. In a change log, List is the list that
// changed. In an outbox, List is the list that the receiving shard must change.
type Record struct {
	Position graph.Position
	Kind     RecordKind
	Cause    graph.Cause // in a change log, for a forward edge or a counter

	List     graph.ListKey
	Neighbor uint64
	Time     int64  // the edge's new time, its former time for RecDelete, or the time of a requested delete
	OldTime  int64  // for RecUpdate
	Props    []byte // for RecDelete in a change log, only the labels that the edge had
	OldProps []byte // for RecUpdate in a change log
	Newest   bool   // for RecAdd and RecStoreHidden, the write had no time, so it wins against the list's tombstone
	// OldLabels is set for RecDelete, RecUpdate and RecHide of an inverse edge. It holds the former Props of the edge
	// with only their labels. The receiver needs them for derived counters, even if it cannot read its own list. It
	// logs them for the cache, which counts labels.
	OldLabels []byte

	Metric   graph.Metric
	Period   graph.Period // for RecPeriod, and for a RecDerived that changes only that period
	Key      string       // free-form counter
	Value    int64        // the new value for RecCounter, or the delta for RecDerived
	Delta    int64        // for RecCounter, the new value minus the old one
	Bits     byte         // HiddenBy flags if Kind.HidesEdge, a Sync constant for RecSync, or a Delete constant
	Deleted  bool         // for RecCounter, the counter was removed
	ExpireAt int64        // for RecCounter, in Unix microseconds; 0 if the counter does not expire

	Wraps      int64 // for RecDerived, the rest of its delta; see graph.Sum
	Incomplete bool  // for RecCounter and RecPeriod, the derived counter was still being computed

	// Source identifies the outbox record in a RecDerived that its receiver has logged. It is zero otherwise.
	Source StreamPosition
}

func (r *Record) flags() uint64 {
	return flagIf(len(r.Props) > 0, flagProps) |
		flagIf(r.Cause != graph.CauseApplication, flagCause) |
		flagIf(r.Newest, flagNewest) |
		flagIf(len(r.OldLabels) > 0, flagOldLabels) |
		flagIf(r.Key != "", flagKey) |
		flagIf(r.ExpireAt != 0, flagExpires) |
		flagIf(r.Deleted, flagDeleted) |
		flagIf(r.Source.Position != 0, flagSource) |
		flagIf(r.Period != 0, flagPeriod) |
		flagIf(r.Wraps != 0, flagWraps) |
		flagIf(r.Incomplete, flagIncomplete)
}

// DerivedDelta returns what a RecDerived adds.
func (r *Record) DerivedDelta() graph.Sum { return graph.Sum{Value: r.Value, Wraps: r.Wraps} }

// Overflowed reports whether the derived counter of a RecCounter or RecPeriod was graph.Overflowed before the change,
// and whether it is afterward. Both are false for other counters.
func (r *Record) Overflowed() (before, after bool) {
	if r.Cause != graph.CauseDerived {
		return false, false
	}
	return r.Value-r.Delta == graph.Overflowed, r.Value == graph.Overflowed
}

// Counter returns the counter of a RecCounter, RecPeriod or RecDerived.
func (r *Record) Counter() graph.CounterRef {
	return graph.CounterRef{Vertex: r.List.Vertex, Metric: r.Metric, Period: r.Period, Key: r.Key}
}

// Slot returns the slot of the changed data. It is graph.NumSlots or more for a shard-local row.
func (r *Record) Slot() graph.Slot {
	switch {
	case r.Kind == RecState:
		return graph.Slot(r.Key[0])<<8 | graph.Slot(r.Key[1])
	case r.Key != "":
		return graph.SlotOfKey(r.Key)
	}
	return graph.SlotOf(r.List.Vertex)
}

// LocalFamily returns LocalSchema or LocalLevel if r holds a new value of that row. It returns 0 if r
// belongs to a slot.
func (r *Record) LocalFamily() byte {
	const familyOffset = 2 + 4
	if r.Kind != RecState || r.Slot() != LocalPrefix || len(r.Key) <= familyOffset {
		return 0
	}
	return r.Key[familyOffset]
}

// IsArchived reports whether the change archive needs r, a record of a change log. Inverse edges are
// rebuilt from forward edges, and repairs change no forward edge.
func (r *Record) IsArchived() bool {
	isData := r.Kind < RecSplit || r.Kind == RecState || r.Kind == RecPeriod
	return r.List.Dir == graph.Out && !r.Kind.isForRepair() && isData
}

// CounterState is the value and expiry time of a tombstone, or of the usage of a quota.
type CounterState struct{ Value, ExpireAt int64 }

// EncodeCounterState returns the Props of a RecState. Decode is its inverse.
func EncodeCounterState(c CounterState) []byte { return encode(0, c)[1:] }

// These are the values of Record.Bits in a RecSync record. They give the current state of the forward edge.
const (
	SyncAbsent byte = iota
	SyncVisible
	SyncHidden
)

// These are the values of Record.Bits in a RecRequestDelete record. They limit the request by the edge's
// time, so that a late request does not delete an edge that was added again.
const (
	DeleteAnyTime  byte = iota
	DeleteUpToTime      // the edge's time must not be after Record.Time
	DeleteAtTime        // the edge's time must equal Record.Time
)

// FullRowBytes is the size at which a change log row or a shared outbox row ends, and the entry's records continue
// in a new row. Readers handle whole rows, so this limits their messages. Only the last record can exceed it, by
// less than 3 KiB unless it holds a schema. All rows of an entry have the same commit time.
const FullRowBytes = 64 << 10

// RowWriter encodes records into a row. The zero value is ready to use.
type RowWriter struct {
	Buf      []byte
	Position graph.Position
	time     int64
	// ChangeLog selects a change log row instead of an outbox row. Only a change log row holds
	// CommitTime and Record.OldProps.
	ChangeLog  bool
	CommitTime int64 // Unix microseconds; must be set before the row's first record is added
}

// Reset starts a new row and reuses the buffer.
func (w *RowWriter) Reset() { w.Buf, w.Position, w.time = w.Buf[:0], 0, 0 }

// Empty reports whether the row has no records.
func (w *RowWriter) Empty() bool { return len(w.Buf) == 0 }

// Add appends a record. Records must be added in ascending order of Position.
func (w *RowWriter) Add(r *Record) {
	if w.Empty() {
		w.appendHeader(r.Position)
	}

	body := r.Kind.body()
	flags := r.flags() & bodyFlags[body]

	head := uint64(r.Kind)<<headKindShift | flagIf(flags != 0, headHasFlags) | flagIf(r.List.Dir == graph.In, headIn)
	b := binary.AppendUvarint(w.Buf, head)
	if flags != 0 {
		b = binary.AppendUvarint(b, flags)
	}
	if flags&flagCause != 0 {
		b = append(b, byte(r.Cause))
	}

	b = binary.AppendUvarint(b, uint64(r.Position-w.Position))
	b = binary.AppendUvarint(b, uint64(r.List.Vertex.Type))
	b = binary.AppendUvarint(b, r.List.Vertex.ID)
	w.Position = r.Position

	switch body {
	case edgeBody:
		b = w.appendEdge(b, r, flags)
	case valueBody:
		b = appendValueBody(b, r, flags)
	case stateBody:
		b = wire.AppendBytes(b, r.Key)
		b = wire.AppendBytes(b, r.Props)
	}
	w.Buf = b
}

func appendValueBody(b []byte, r *Record, flags uint64) []byte {
	b = binary.AppendUvarint(b, uint64(r.Metric))
	if flags&flagKey != 0 {
		b = wire.AppendBytes(b, r.Key)
	}
	b = binary.AppendVarint(b, r.Value)
	if r.Kind.hasDelta() {
		b = binary.AppendVarint(b, r.Delta)
	}
	if flags&flagExpires != 0 {
		b = binary.AppendVarint(b, r.ExpireAt)
	}
	if flags&flagSource != 0 {
		b = appendUvarints(b, uint64(r.Source.Shard), uint64(r.Source.Position))
	}
	if flags&flagPeriod != 0 {
		b = binary.AppendUvarint(b, uint64(r.Period))
	}
	if flags&flagWraps != 0 {
		b = binary.AppendVarint(b, r.Wraps)
	}
	return b
}

func (w *RowWriter) appendHeader(first graph.Position) {
	w.Position = first
	if !w.ChangeLog {
		w.Buf = binary.AppendUvarint(append(w.Buf, outboxRowVersion), uint64(first))
		return
	}
	w.Buf = binary.AppendUvarint(append(w.Buf, changeLogRowVersion), uint64(first))
	w.Buf = binary.AppendVarint(w.Buf, w.CommitTime)
}

func (w *RowWriter) appendEdge(b []byte, r *Record, flags uint64) []byte {
	b = binary.AppendUvarint(b, uint64(r.List.Type))
	b = binary.AppendUvarint(b, r.Neighbor)
	b = binary.AppendVarint(b, r.Time-w.time)
	w.time = r.Time
	if r.Kind == RecUpdate {
		b = binary.AppendVarint(b, r.OldTime-r.Time)
		if w.ChangeLog {
			b = wire.AppendBytes(b, r.OldProps)
		}
	}
	if r.Kind.hasBits() {
		b = binary.AppendUvarint(b, uint64(r.Bits))
	}
	if flags&flagProps != 0 {
		b = wire.AppendBytes(b, r.Props)
	}
	if flags&flagOldLabels != 0 {
		b = wire.AppendBytes(b, r.OldLabels)
	}
	return b
}

// RowReader iterates over the records of a row.
type RowReader struct {
	in  wire.Decoder
	Rec Record
	// CommitTime is the time of the row's Raft entry in Unix microseconds, or 0 for an outbox row.
	CommitTime int64
	// OmitCounterKeys leaves Rec.Key of a free-form counter empty, which saves an allocation.
	OmitCounterKeys bool
	time            int64
	changeLog       bool
}

// ReadRow returns a reader that is positioned before the first record.
func ReadRow(row []byte) RowReader {
	r := RowReader{changeLog: len(row) > 0 && row[0] == changeLogRowVersion}
	if !r.changeLog {
		r.in = rowDecoder("record", outboxRowVersion, row)
		r.Rec.Position = graph.Position(r.in.Uvarint())
		return r
	}
	r.in.Rest = row[1:]
	r.Rec.Position, r.CommitTime = graph.Position(r.in.Uvarint()), r.in.Varint()
	return r
}

// Next moves to the next record. The record's slices alias the row.
func (r *RowReader) Next() bool {
	if r.in.Err != nil || len(r.in.Rest) == 0 {
		return false
	}

	in := &r.in
	rec := &r.Rec
	head := in.Uvarint()
	kind := head >> headKindShift
	body := RecordKind(kind).body()
	if kind > math.MaxUint8 || body == unknownBody {
		in.Failf("change log or outbox row has unknown record kind %d", kind)
		return false
	}

	var flags uint64
	if head&headHasFlags != 0 {
		flags = decodeFlags(in, "change log or outbox record", bodyFlags[body])
	}

	*rec = Record{Kind: RecordKind(kind), Position: rec.Position}
	if flags&flagCause != 0 {
		rec.Cause = decodeCause(in)
	}

	rec.Position += graph.Position(in.Uvarint())
	rec.List.Vertex = decodeVertex(in)
	if head&headIn != 0 {
		rec.List.Dir = graph.In
	}

	switch body {
	case edgeBody:
		r.readEdge(flags)
	case valueBody:
		r.readValue(flags)
	case stateBody:
		rec.Key = string(in.Bytes())
		rec.Props = in.Bytes()
		if len(rec.Key) < 2 {
			in.Failf("change log record has a key of %d bytes", len(rec.Key))
		}
	}

	return in.Err == nil
}

// decodeCause reads a cause that a flag has announced.
func decodeCause(d *wire.Decoder) graph.Cause {
	cause := graph.Cause(d.Byte())
	if cause == graph.CauseApplication || cause >= graph.CauseSnapshot {
		d.Failf("change has unknown cause %d", cause)
	}
	return cause
}

func (r *RowReader) readEdge(flags uint64) {
	in := &r.in
	rec := &r.Rec

	rec.Newest = flags&flagNewest != 0

	rec.List.Type = graph.EdgeType(in.Uint16())
	rec.Neighbor = in.Uvarint()
	rec.Time = r.time + in.Varint()
	r.time = rec.Time

	if rec.Kind == RecUpdate {
		rec.OldTime = rec.Time + in.Varint()
		if r.changeLog {
			rec.OldProps = decodeProps(in)
		}
	}
	if rec.Kind.hasBits() {
		rec.Bits = byte(in.Uint16())
	}
	if flags&flagProps != 0 {
		rec.Props = decodeProps(in)
	}
	if flags&flagOldLabels != 0 {
		rec.OldLabels = decodeProps(in)
	}
}

func (r *RowReader) readValue(flags uint64) {
	in := &r.in
	rec := &r.Rec
	rec.Deleted = flags&flagDeleted != 0
	rec.Incomplete = flags&flagIncomplete != 0
	rec.Metric = graph.Metric(in.Uint16())
	if flags&flagKey != 0 {
		key := in.Bytes()
		if !r.OmitCounterKeys {
			rec.Key = string(key)
		}
	}
	rec.Value = in.Varint()
	if rec.Kind.hasDelta() {
		rec.Delta = in.Varint()
	}
	if flags&flagExpires != 0 {
		rec.ExpireAt = in.Varint()
	}
	if flags&flagSource != 0 {
		rec.Source = StreamPosition{Shard: in.Uint32(), Position: graph.Position(in.Uvarint())}
	}
	if flags&flagPeriod != 0 {
		rec.Period = graph.Period(in.Uint32())
	}
	if flags&flagWraps != 0 {
		rec.Wraps = in.Varint()
	}
}

// Err returns the decoding error that stopped Next, if any.
func (r *RowReader) Err() error { return r.in.Err }

// ForEachRecordAfter decodes row and calls fn for each record with Position > cursor.
func ForEachRecordAfter(cursor graph.Position, row []byte, fn func(*Record)) error {
	r := ReadRow(row)
	for r.Next() {
		if r.Rec.Position > cursor {
			fn(&r.Rec)
		}
	}
	return r.Err()
}

// SplitChild returns the ID of the shard that a RecSplit has created.
func (r *Record) SplitChild() uint32 { return uint32(r.Value >> 16) }

// SplitSlot returns the first slot of the shard that a RecSplit has created.
func (r *Record) SplitSlot() graph.Slot { return graph.Slot(r.Value & 0xffff) }
