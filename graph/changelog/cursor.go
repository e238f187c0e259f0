// Package changelog reads the change logs of shards for watches, sinks, the Redis cache and the
// change archive.
//
// A reader fetches a [Batch] with [Read] and passes it to its [Cursor], which returns each change
// once and in order. The cursor never skips a change silently. Three events can interrupt a log:
//
//   - Retention limits, a bulk load or a recovery remove unread changes. The cursor returns a
//     [graph.TrimmedError].
//   - A split moves slots to a new shard, whose log continues the parent's positions. The
//     cursor returns [ErrSplit]. A cursor refers to slots instead of a shard, so it remains valid:
//     [Cursor.Divide] and [Cursor.Locate] find the logs in which it continues.
//   - The shard starts from an old copy of its disks, and lacks changes that the cursor has passed. The cursor
//     returns a [graph.DivergedError], even if the shard has used the same positions again. See package timeline.
//     A replica that is only behind or deposed never causes this error. See [ReadHead].
//
// Each reader stores its cursor in its own way, and decides how to recover from these errors.
package changelog

import (
	"errors"
	"math"
	"sort"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/timeline"
)

// ErrSplit means that a shard no longer owns all slots of a cursor.
var ErrSplit = errors.New("a split has moved slots to another shard")

// NoEnd is the end of a log that is still receiving the changes of a cursor's slots.
const NoEnd = math.MaxUint64

// Cursor records that the changes of the slots [First, Last] have been read up to the position
// After.
type Cursor struct {
	First, Last graph.Slot
	After       graph.Position
	Timeline    timeline.ID // of After
}

// Covers reports whether the slot is in the cursor's range.
func (c *Cursor) Covers(s graph.Slot) bool { return s >= c.First && s <= c.Last }

// Seek moves the cursor to a position that h covers.
func (c *Cursor) Seek(after graph.Position, h timeline.History) {
	c.After = after
	c.Timeline = after.Timeline(h)
}

// Diverges reports whether b proves that its shard lacks changes that the cursor has passed. A batch that ends before
// the cursor proves that only if ReadHead has confirmed the loss.
func (c *Cursor) Diverges(b *Batch) bool {
	if b.Through < c.After {
		return b.lost
	}
	return c.Timeline.Conflicts(c.After.Timeline(b.History))
}

// Check returns a *graph.DivergedError or a *graph.TrimmedError unless the log that b comes from can continue at the
// cursor.
func (c *Cursor) Check(b *Batch) error {
	if c.Diverges(b) {
		return &graph.DivergedError{Shard: b.Shard, Position: c.After}
	}
	if b.Trimmed > c.After {
		return &graph.TrimmedError{
			Shard:     b.Shard,
			Requested: c.After,
			Oldest:    b.Trimmed,
			Recovered: c.PrecedesRecovery(b),
		}
	}
	return nil
}

// PrecedesRecovery reports whether the shard that b comes from has been recovered since it was at the cursor's
// position. The reader may then have seen changes that the shard has lost.
func (c *Cursor) PrecedesRecovery(b *Batch) bool {
	return c.After/codec.RecoveryGap < max(b.Through, b.Trimmed)/codec.RecoveryGap
}

// Advance moves the cursor to the end of b, but not beyond the position end. It returns the
// changes that the cursor has passed as the range b.Changes[from:to], which may include changes of
// other slots. The batch must not start after the cursor.
//
// If end is NoEnd, the shard must still own all slots of the cursor. Otherwise the cursor would
// pass positions that the new owner uses too. After an error, the cursor has not moved.
func (c *Cursor) Advance(b *Batch, end graph.Position) (from, to int, err error) {
	own := b.Owners.OfShard(b.Shard)
	if end == NoEnd && !(own.Owns(c.First) && own.Owns(c.Last)) {
		return 0, 0, ErrSplit
	}
	if err := c.Check(b); err != nil {
		return 0, 0, err
	}
	next := func() int {
		return sort.Search(len(b.Changes), func(i int) bool { return b.Changes[i].Position > c.After })
	}
	from = next()
	if last := min(b.Through, end); last > c.After {
		c.Seek(last, b.History)
	}
	return from, next(), nil
}

// Divide returns one cursor for each shard that owns some of c's slots, in slot order.
func (c Cursor) Divide(owners graph.Owners) (parts []Cursor) {
	for last := c.Last; c.First <= last; c.First = c.Last + 1 {
		c.Last = min(last, owners.OfSlot(c.First).Last)
		parts = append(parts, c)
	}
	return parts
}

// Locate returns the shard whose log holds the cursor's next changes, and the end to pass to
// Advance. That shard is owner, which must own the cursor's slots, unless the cursor precedes the
// split that created owner. originOf returns the split that created a shard, or nil.
func (c *Cursor) Locate(
	owner uint32, originOf func(shard uint32) (*graph.SplitOrigin, error),
) (shard uint32, end graph.Position, err error) {
	shard = owner
	end = NoEnd
	for {
		origin, err := originOf(shard)
		if err != nil {
			return shard, end, err
		}
		if origin == nil || c.After >= origin.Base {
			return shard, end, nil
		}

		shard = origin.Parent
		end = origin.Base
	}
}
