package restore

import (
	"encoding/binary"
	"strings"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// ChangeKind is the type of a Change.
type ChangeKind uint8

// These are the kinds of changes, with the fields that they set.
const (
	// EdgeStored adds, updates or unhides an edge. It sets List, Neighbor, EdgeTime and Props.
	EdgeStored ChangeKind = iota + 1
	// EdgeHidden is like EdgeStored for a hidden edge. It follows an EdgeDeleted if the edge was visible.
	EdgeHidden
	// EdgeDeleted sets List, Neighbor, EdgeTime and Cause.
	EdgeDeleted
	// HiddenEdgeDeleted sets List, Neighbor and EdgeTime. The log does not say what caused it.
	HiddenEdgeDeleted
	// TombstoneStored sets List, Neighbor, and EdgeTime, which is the time of the delete.
	TombstoneStored
	// MetricChanged sets Counter, Previous, Deleted and Cause. A period counts as deleted when it reaches 0.
	MetricChanged
	// ReceiptStored sets Counter and Receipt. The log has only a hash of a free-form counter's key, so Counter is
	// then empty; see Change.IsReceiptOf.
	ReceiptStored
	// JobChanged is the start, continuation or end of a vertex job. It sets Job. A request that joins a running job
	// has that job's StartTime and its own ID, and ends with that job.
	JobChanged
	// SchemaChanged is a shard's adoption of a schema. It sets Schema, and has no valid Slot.
	SchemaChanged
	// StringIDRetired precedes the erasure of a string ID. It sets Vertex and StringID.
	StringIDRetired
)

// A Change is a record of the change archive. Its times are in Unix microseconds.
type Change struct {
	Kind       ChangeKind
	Slot       graph.Slot
	Position   graph.Position
	CommitTime int64
	Cause      graph.Cause

	List     graph.ListKey // an outgoing list; a symmetric edge has a change in both of its lists
	Neighbor uint64
	EdgeTime int64
	Props    []byte // points into the row

	Counter  graph.CounterRef
	Previous int64 // the value before the change
	Deleted  bool
	Receipt  string

	Job    *Job
	Schema *graph.Schema

	Vertex   graph.Vertex
	StringID string

	receiptKey string
}

// A Job is the state of a vertex's job.
type Job struct {
	graph.VertexJob
	ID      uint64      // the position at which the job started
	Clear   graph.Clear // set if Clearing
	Running bool        // false at the end of a job
}

func decodeJob(v graph.Vertex, row []byte) (_ *Job, err error) {
	var mark codec.Mark
	if len(row) > 0 {
		if mark, err = codec.DecodeMark(row); err != nil {
			return nil, err
		}
	}
	return &Job{VertexJob: mark.Describe(v), ID: mark.Job, Clear: mark.Clear, Running: mark.Running()}, nil
}

// IsReceiptOf reports whether c stores a receipt of the free-form counter with the given key.
func (c *Change) IsReceiptOf(key string) bool {
	if c.Kind != ReceiptStored || c.Counter != (graph.CounterRef{}) {
		return false
	}
	return c.receiptKey == string(codec.ReceiptRef(&graph.CounterRef{Key: key}, c.Receipt).Row)
}

// ForEachChange calls fn with the changes in archived change log rows. fn must not retain the pointer. It omits
// free-form counters, quotas, feature levels, and the other changes of string IDs.
func ForEachChange(rows [][]byte, fn func(*Change) error) error {
	var c Change
	for _, row := range rows {
		in := codec.ReadRow(row)
		for in.Next() {
			c = Change{Slot: in.Rec.Slot(), Position: in.Rec.Position, CommitTime: in.CommitTime, Cause: in.Rec.Cause}
			if err := c.decode(&in.Rec); err != nil {
				return err
			}
			if c.Kind == 0 {
				continue
			}
			if err := fn(&c); err != nil {
				return err
			}
		}
		if err := in.Err(); err != nil {
			return err
		}
	}
	return nil
}

// decode leaves c.Kind at 0 for a record that ForEachChange omits.
func (c *Change) decode(rec *codec.Record) error {
	switch rec.Kind {
	case codec.RecAdd, codec.RecUpdate:
		c.setEdge(EdgeStored, rec)
	case codec.RecHide:
		c.setEdge(EdgeHidden, rec)
	case codec.RecDelete:
		c.setEdge(EdgeDeleted, rec)
	case codec.RecDeleteHidden:
		c.setEdge(HiddenEdgeDeleted, rec)
	case codec.RecCounter, codec.RecPeriod:
		if rec.Key == "" {
			c.Kind = MetricChanged
			c.Counter = rec.Counter()
			c.Previous = rec.Value - rec.Delta
			c.Deleted = rec.Deleted
		}
	case codec.RecState:
		return c.decodeState(rec)
	}
	return nil
}

func (c *Change) setEdge(kind ChangeKind, rec *codec.Record) {
	c.Kind = kind
	c.List = rec.List
	c.Neighbor = rec.Neighbor
	c.EdgeTime = rec.Time
	c.Props = rec.Props
}

func (c *Change) decodeState(rec *codec.Record) (err error) {
	if rec.LocalFamily() == codec.LocalSchema {
		c.Kind = SchemaChanged
		c.Schema, err = graph.DecodeSchema(rec.Props)
		return err
	}
	if c.Slot >= graph.NumSlots {
		return nil
	}

	key := []byte(rec.Key)
	if v, ok := codec.ParseMarkKey(key); ok {
		c.Kind = JobChanged
		c.Job, err = decodeJob(v, rec.Props)
		return err
	}
	if v, ok := codec.VertexOfKey(key); ok && codec.IsStringIDKey(key) {
		if row := codec.StringIDRow(rec.Props); row.IsRetired() {
			c.Kind = StringIDRetired
			c.Vertex = v
			c.StringID = row.Text()
		}
		return nil
	}
	if suffix, ok := strings.CutPrefix(rec.Key, string(codec.SlotTombstonePrefix(uint16(c.Slot)))); ok {
		return c.decodeTombstone([]byte(suffix), rec.Props)
	}
	if !strings.HasPrefix(rec.Key, string(codec.SlotReceiptPrefix(uint16(c.Slot)))) {
		return nil
	}

	// The keys of all free-form counters give prefixes of the same length.
	owner := graph.CounterRef{Key: "any"}
	if metric, ok := codec.ParseReceiptKey(key); ok {
		owner = metric
		c.Counter = metric
	}
	if n := len(codec.ReceiptRef(&owner, "").Row); n <= len(key) {
		c.Kind = ReceiptStored
		c.Receipt, c.Counter.Period = codec.SplitReceipt(rec.Key[n:])
		c.receiptKey = rec.Key
	}
	return nil
}

// decodeTombstone decodes the tombstone of a single edge. See codec.TombstoneRef for the layout of suffix.
func (c *Change) decodeTombstone(suffix, value []byte) error {
	const vertexOffset, neighborOffset = 2 + 1, 2 + 1 + len(codec.VertexPrefix{})
	if len(suffix) != neighborOffset+8 {
		return nil
	}

	c.Neighbor = binary.BigEndian.Uint64(suffix[neighborOffset:])
	if c.Neighbor == codec.AllNeighbors {
		return nil
	}
	c.Kind = TombstoneStored
	c.List.Type = graph.EdgeType(binary.BigEndian.Uint16(suffix))
	c.List.Vertex, _ = codec.VertexOfKey(suffix[vertexOffset:])

	state, err := codec.Decode[codec.CounterState](value)
	c.EdgeTime = state.Value
	return err
}

// RowMentioning returns a change log row for Backup.DecodeChanges, which finds the string IDs of the vertices in
// it. The change at position i+1 has vertices[i] as its counter's vertex, or as its edge's source if that has the
// right type, or else as its destination. A vertex has no change if the schema lets it have no data.
func RowMentioning(schema *graph.Schema, vertices []graph.Vertex) []byte {
	row := codec.RowWriter{ChangeLog: true}
	for i, v := range vertices {
		if rec, ok := recordMentioning(schema, v); ok {
			rec.Position = graph.Position(i + 1)
			row.Add(&rec)
		}
	}
	return row.Buf
}

func recordMentioning(schema *graph.Schema, v graph.Vertex) (codec.Record, bool) {
	if metrics := schema.Metrics(v.Type); len(metrics) > 0 {
		return codec.Record{Kind: codec.RecCounter, List: graph.ListKey{Vertex: v}, Metric: metrics[0].ID}, true
	}
	for _, def := range schema.EdgeTypes() {
		if def.From == v.Type || def.To == v.Type {
			return codec.Record{Kind: codec.RecAdd, List: def.ForwardList(v.ID), Neighbor: v.ID}, true
		}
	}
	return codec.Record{}, false
}
