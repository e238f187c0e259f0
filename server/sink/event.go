package sink

import (
	"cmp"
	"fmt"
	"strconv"
	"unicode/utf8"

	"github.com/lianadb/liana/graph"
)

// Kind is the type of an Event.
type Kind string

// Event kinds.
const (
	EdgeAdded      Kind = "EDGE_ADDED"
	EdgeDeleted    Kind = "EDGE_DELETED"
	EdgeUpdated    Kind = "EDGE_UPDATED"
	CounterChanged Kind = "COUNTER_CHANGED"
	// Reset tells consumers to discard their data of a slot range. The events that follow rebuild it.
	Reset Kind = "RESET"
	// SnapshotEnd follows the last event of a slot range's snapshot.
	SnapshotEnd Kind = "SNAPSHOT_END"
	// Gap reports that changes of a slot range were skipped.
	Gap Kind = "GAP"
	// SlotsMoved reports that another shard publishes the later changes of some slots.
	SlotsMoved Kind = "SLOTS_MOVED"
)

// Event is a change or a control message. Its JSON encoding is the value of a Kafka record.
// docs/changes.md describes the fields. Times are in Unix microseconds.
type Event struct {
	// ID is unique and the same in every retry. IDs of one slot increase in string order.
	ID       string      `json:"id"`
	Kind     Kind        `json:"kind"`
	Slot     graph.Slot  `json:"slot"`
	LastSlot *graph.Slot `json:"last_slot,omitempty"` // set for Reset, SnapshotEnd and Gap
	Shard    *uint32     `json:"shard,omitempty"`     // set for SlotsMoved
	// CommitTime is the time of the snapshot for an event that is part of one.
	CommitTime int64 `json:"commit_time,omitempty"`
	// Cause is the name of a graph.Cause. Every edge or counter event has one.
	Cause string `json:"cause,omitempty"`

	*Edge
	*Counter
	ExpireAt int64 `json:"expire_at,omitempty"` // of the edge or counter
}

// Edge holds the fields of an edge event. Vertices have the form "user:42".
type Edge struct {
	Src           string            `json:"src"`
	Type          string            `json:"type"`
	Dst           string            `json:"dst"`
	Time          int64             `json:"time"`
	Properties    map[string]string `json:"properties,omitempty"`
	Labels        []string          `json:"labels,omitempty"`
	OldTime       *int64            `json:"old_time,omitempty"`
	OldProperties map[string]string `json:"old_properties,omitempty"`
	OldLabels     []string          `json:"old_labels,omitempty"`
}

// Counter holds the fields of a counter event. It has either Vertex and Metric, or Key, or
// BinaryKey if the key is not valid UTF-8.
type Counter struct {
	Vertex    string `json:"vertex,omitempty"`
	Metric    string `json:"metric,omitempty"`
	Key       string `json:"key,omitempty"`
	BinaryKey []byte `json:"binary_key,omitempty"`
	Value     int64  `json:"value"`
	Delta     int64  `json:"delta"`
	Deleted   bool   `json:"deleted,omitempty"`
}

// OrderingKey returns the source vertex of an edge, or the vertex or key of a counter. Events with
// the same ordering key must reach consumers in order. It returns "" for a control message.
func (e *Event) OrderingKey() string {
	switch {
	case e.Edge != nil:
		return e.Src
	case e.Counter != nil:
		return cmp.Or(e.Vertex, e.Key, string(e.BinaryKey))
	}
	return ""
}

// sequencer assigns IDs to the events of one generation.
type sequencer struct {
	generation Generation
	position   graph.Position
	index      uint64 // of the last event
}

// next returns an event that follows the previous one.
func (s *sequencer) next(kind Kind, position graph.Position, slot graph.Slot) Event {
	if position != s.position {
		s.position = position
		s.index = 0
	}
	s.index++
	return Event{
		// The slot makes the ID unique, because all shards use the same positions.
		ID:   fmt.Sprintf("%016x-%016x-%010x-%03x", s.generation, position, s.index, uint16(slot)),
		Kind: kind,
		Slot: slot,
	}
}

// control returns a control message for all slots of a shard.
func (s *sequencer) control(kind Kind, position graph.Position, slots *graph.ShardDescriptor) []Event {
	e := s.next(kind, position, slots.First)
	e.LastSlot = new(slots.Last)
	return []Event{e}
}

// Describe returns the events of changes that belong to no generation. Their string IDs must be filled in.
func Describe(schema *graph.Schema, changes []graph.Change) ([]Event, error) {
	var s sequencer
	events := make([]Event, len(changes))
	for i := range changes {
		c := &changes[i]
		events[i] = s.next(kindOf(c.Kind), c.Position, c.Slot)
		if err := events[i].describe(schema, c); err != nil {
			return nil, err
		}
	}
	return events, nil
}

func kindOf(k graph.ChangeKind) Kind {
	switch k {
	case graph.EdgeAdded:
		return EdgeAdded
	case graph.EdgeDeleted:
		return EdgeDeleted
	case graph.EdgeUpdated:
		return EdgeUpdated
	case graph.CounterChanged:
		return CounterChanged
	}
	return SlotsMoved
}

// describe fills in the fields of e from c. It uses the schema's names instead of numeric IDs.
func (e *Event) describe(s *graph.Schema, c *graph.Change) (err error) {
	if err := s.Covers(c); err != nil {
		return err
	}
	e.CommitTime = c.CommitTime
	switch c.Kind {
	case graph.SlotsMoved:
		e.Shard = new(c.Child)
	case graph.CounterChanged:
		e.Cause = c.Cause.String()
		e.Counter = counterOf(s, c)
		e.ExpireAt = c.ExpireAt
	default:
		e.Cause = c.Cause.String()
		e.Edge, err = edgeOf(s, c)
		e.ExpireAt = c.Edge.ExpireAt()
	}
	return err
}

func edgeOf(s *graph.Schema, c *graph.Change) (*Edge, error) {
	def, _ := s.EdgeTypeByID(c.List.Type)
	a, err := graph.DecodeAttributes(c.Edge.Props)
	if err != nil {
		return nil, err
	}
	old, err := graph.DecodeAttributes(c.OldProps)
	if err != nil {
		return nil, err
	}

	e := &Edge{
		Src:           vertexName(s, c.List.Vertex, c.StringID),
		Type:          def.Name,
		Dst:           vertexName(s, graph.Vertex{Type: def.To, ID: c.Edge.Neighbor}, c.NeighborStringID),
		Time:          c.Edge.Time,
		Properties:    a.Properties,
		Labels:        a.Labels,
		OldProperties: old.Properties,
		OldLabels:     old.Labels,
	}
	if c.Kind == graph.EdgeUpdated {
		e.OldTime = new(c.OldTime)
	}
	return e, nil
}

func counterOf(s *graph.Schema, c *graph.Change) *Counter {
	out := &Counter{Value: c.Value, Delta: c.Delta, Deleted: c.Deleted}
	switch key := c.Counter.Key; {
	case key == "":
		def, _ := s.MetricByID(c.Counter.Vertex.Type, c.Counter.Metric)
		out.Vertex = vertexName(s, c.Counter.Vertex, c.StringID)
		out.Metric = def.Name
	case utf8.ValidString(key):
		out.Key = key
	default:
		out.BinaryKey = []byte(key)
	}
	return out
}

func vertexName(s *graph.Schema, v graph.Vertex, stringID string) string {
	if s.StringIDs(v.Type) {
		return s.VertexTypeName(v.Type) + ":" + stringID
	}
	return s.VertexTypeName(v.Type) + ":" + strconv.FormatUint(v.ID, 10)
}
