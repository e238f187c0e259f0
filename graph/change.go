package graph

import (
	"fmt"
	"math"
	"time"

	"github.com/lianadb/liana/edgelist"
)

// ChangesRequest asks for changes of a shard.
type ChangesRequest struct {
	Shard uint32
	After uint64        // a position; ChangesNow: none, but how far the log is
	Wait  time.Duration // for a change, where there is none yet
}

// ChangesNow as Past asks where the log ends, as a linearizable read finds it.
const ChangesNow = math.MaxUint64

// ChangeRows are changes as the log holds them, and what the shard was in that view.
type ChangeRows struct {
	Timeline uint64
	Owners   []ShardDescriptor // to all slots
	Origin   *SplitOrigin      // nil: it was not split off
	// The log begins past Floor. Where that is past what was asked for, nothing is told.
	Floor uint64
	// Through is the position up to which all is told.
	Through uint64
	Rows    [][]byte // they may begin with changes that were not asked for
}

func (r *ChangeRows) Size() (n int) {
	for _, row := range r.Rows {
		n += len(row)
	}
	return n
}

// More reports whether the log may have had more than is told.
func (r *ChangeRows) More() bool { return r.Size() >= MaxChangeBytes }

// MaxChangeBytes bounds the rows of a ChangeRows: one more row fits in any case.
const MaxChangeBytes = 128 << 10

// ChangeKind is what a change did.
type ChangeKind uint8

// The kinds of changes.
const (
	EdgeAdded ChangeKind = iota + 1
	EdgeDeleted
	EdgeUpdated // a new time, or new properties
	CounterChanged
	// SlotsMoved: a split gave slots to another shard. Their changes past this position are in
	// the log of that one.
	SlotsMoved
	// ListRepaired: a list had an edge, or lacked one, against its fact, and says now what that
	// is. What was read of the slot before may be wrong.
	ListRepaired
)

// Change is one change of an edge list or a counter, as the change log tells it. An edge
// between two vertices changes two lists, each in the log of its own shard.
type Change struct {
	// Position rises within the log of a shard, with gaps.
	Position uint64
	Kind     ChangeKind

	List    ListKey       // of a counter only the vertex
	Edge    edgelist.Edge // EdgeDeleted: with the time that it had, without properties
	OldTime int64         // EdgeUpdated

	Counter CounterRef
	Value   int64
	Deleted bool // the counter was removed
	Expires bool // the counter has an expiry; that it came is told by no change

	Child     uint32 // SlotsMoved: to whom
	ChildSlot Slot   // SlotsMoved: the first of them, up to the shard's last
}

// Slot is the slot of what changed.
func (c *Change) Slot() Slot {
	switch c.Kind {
	case CounterChanged:
		return c.Counter.Slot()
	case SlotsMoved:
		return c.ChildSlot
	}
	return SlotOf(c.List.Vertex)
}

// ChangeBounds are the positions that the change log of a shard tells of: past Floor,
// up to Last.
type ChangeBounds struct {
	Timeline    uint64
	Descriptor  *ShardDescriptor // of the shard, nil: none. Slots that it has lost are told of no more.
	Floor, Last uint64
}

// Covers returns ErrNotFresh for a change of a type or metric that s does not have: shards may
// have a newer schema than a node, which hears of it soon.
func (s *Schema) Covers(c *Change) error {
	known := true
	switch c.Kind {
	case SlotsMoved:
	case CounterChanged:
		if c.Counter.Key == "" {
			_, known = s.MetricByID(c.Counter.Vertex.Type, c.Counter.Metric)
		}
	default:
		_, known = s.EdgeTypeByID(c.List.Type)
	}
	if !known {
		return fmt.Errorf("change %d is of a schema that is not known here yet: %w", c.Position, ErrNotFresh)
	}
	return nil
}

// Retention is how much of its change log a shard keeps: what lies beyond one of the bounds
// is trimmed. A bound of 0 is none.
type Retention struct {
	Entries uint64        // changes
	Bytes   uint64        // of their rows
	Age     time.Duration // since they were made, in log time
}

// ChangeLogSize is how far the change log of a replica reaches back.
type ChangeLogSize struct {
	Entries, Bytes uint64
	// Since is when the oldest change was made at the earliest; zero where it has none.
	Since time.Time
}
