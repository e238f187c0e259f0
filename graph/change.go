package graph

import (
	"fmt"
	"math"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/kv/timeline"
)

// ChangeKind is the type of a Change.
type ChangeKind uint8

// Change kinds.
const (
	EdgeAdded ChangeKind = iota + 1
	EdgeDeleted
	EdgeUpdated // the time or the attributes changed
	CounterChanged
	// SlotsMoved records that a shard split moved hash slots to a new shard. Later changes to those
	// slots are in the new shard's change log.
	SlotsMoved
	// ListRepaired records that the destination vertex's copy of an edge was corrected to match the
	// source vertex's copy. Earlier reads of the affected hash slot may have returned wrong data.
	ListRepaired
)

// Change is a decoded change log record. Writing an edge changes the edge lists of both its source
// and its destination. Each of the two changes is logged by the shard that stores that list.
type Change struct {
	// Position orders the changes of a shard. Positions increase but may have
	// gaps.
	Position Position
	Kind     ChangeKind
	Cause    Cause // set only for a forward edge or a counter
	Slot     Slot  // of List or Counter; for SlotsMoved, the first slot of the new shard
	// CommitTime is the time that the shard's leader assigned to the change's Raft log entry, in
	// Unix microseconds.
	CommitTime int64

	List     ListKey       // only Vertex is set for a counter
	Edge     edgelist.Edge // a deleted edge has its former time and no properties
	OldTime  int64         // set for EdgeUpdated
	OldProps []byte        // the former Props of an updated forward edge; of other edges, only the former labels

	Counter CounterRef
	Value   int64
	// Delta is Value minus the counter's previous value, which is 0 for a counter that was missing
	// or had expired. The subtraction wraps around on overflow. It is 0 if the previous value was Overflowed.
	Delta   int64
	Deleted bool // the counter was removed
	// Withheld is set if Value is that of a derived counter that is incomplete or Overflowed. No client may see it.
	Withheld bool
	// ExpireAt is the counter's expiration time in Unix microseconds, or 0 for none. The expiration
	// itself is not logged.
	ExpireAt int64

	// StringID and NeighborStringID are the string IDs of the changed vertex and of Edge.Neighbor, if those
	// vertex types use string IDs. They are not stored in the log. The dictionary package fills them
	// in before the change is sent to a watch or sink.
	StringID, NeighborStringID string

	Child uint32 // for SlotsMoved, the new shard
}

// ChangeBounds is the range of positions (Trimmed, Last] that a shard's change log retains.
type ChangeBounds struct {
	Descriptor    *ShardDescriptor // the slots that the shard currently owns, or nil
	Trimmed, Last Position
	History       timeline.History
}

// Covers checks that s declares the edge type or metric that c refers to, and returns ErrNotFresh
// if not. The check can fail briefly after a schema change, because the shard that logged c may
// receive the new schema before this node does.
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
		return fmt.Errorf("change %d uses a schema that this node has not received yet: %w", c.Position, ErrNotFresh)
	}
	return nil
}

// Retention limits the size of a shard's change log. The oldest changes are trimmed once any limit
// is exceeded. Zero means no limit.
type Retention struct {
	Entries uint64        // number of changes
	Bytes   uint64        // encoded size
	Age     time.Duration // age of a change, measured by Raft log entry timestamps
}

// ChangeLogSize describes how much history a replica's change log holds.
type ChangeLogSize struct {
	Entries, Bytes uint64
	// Since is a lower bound on the time of the oldest change. It is zero if the log is empty.
	Since time.Time
	// HoldUsage is how close the log is to trimming changes that the archiver or the sink has not read. It is
	// 0 if they have read nearly all, and about 1 when the trimming starts.
	HoldUsage float64
}

// ChangesRequest selects a part of a shard's change log.
type ChangesRequest struct {
	Shard uint32
	After Position      // exclusive start position, or ChangesNow
	Wait  time.Duration // how long to wait if there is no change yet
	// Tick, which requires ChangesNow, first advances the shard's clock with an empty Raft log entry. The
	// response then covers every committed change. Without Tick, it covers only the changes that the leader has
	// applied, and a follower can be ahead of its leader.
	Tick bool
}

// ChangesNow is a special value of ChangesRequest.After that requests no rows. The response only
// reports which positions the change log currently holds, based on a linearizable read.
const ChangesNow = math.MaxUint64

// MaxChangeBytes limits the size of ChangeRows. The last row may exceed the limit.
const MaxChangeBytes = 128 << 10

// ChangeRows holds encoded change log rows and the shard's metadata, all read from one consistent view.
type ChangeRows struct {
	Owners Owners       // the owners of all slots, as known to the shard
	Origin *SplitOrigin // nil unless a split created the shard
	// Trimmed is the position up to which the log has been trimmed. Rows is empty if the
	// requested start position is less than Trimmed.
	Trimmed Position
	// TrimmedTime is an upper bound on the commit time of the changes up to Trimmed, in Unix microseconds.
	TrimmedTime int64
	// Through is the last position that this response covers. Rows includes every requested
	// change up to that number. It is less than the requested position only if a leader has not reached that.
	Through Position
	// History has the timelines of the requested position and of all later ones. For ChangesNow, it has the earlier
	// ones too. It is empty if the replica has not reached the requested position.
	History timeline.History
	Rows    [][]byte // the first row may include changes before the requested position
	// Time is the shard's clock in Unix microseconds. It is set only for ChangesNow. No change after
	// Through has an earlier commit time.
	Time int64
}

// Size returns the total size of Rows in bytes.
func (r *ChangeRows) Size() (n int) {
	for _, row := range r.Rows {
		n += len(row)
	}
	return n
}

// More reports whether the response reached its size limit, in which case more rows may be available.
func (r *ChangeRows) More() bool { return r.Size() >= MaxChangeBytes }

// ShardHead identifies the current state of a shard. Position is that of the shard's last change.
// SchemaVersion identifies the schema that the shard has applied.
type ShardHead struct {
	Position      Position
	SchemaVersion uint64
}
