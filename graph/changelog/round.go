package changelog

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/timeline"
	"github.com/lianadb/liana/kv/wait"
)

const (
	// pollInterval is the time between the checks of Round.Begin for a backlog.
	pollInterval = time.Second
	// maxBacklog is the number of unread positions in one shard at which a round begins without further
	// delay. It is a small part of the default retention.
	maxBacklog = 1 << 15
)

// A Round reads the changes of all shards for the change archive, up to a common time.
//
// It first advances the clock of every shard, and takes the earliest of them as its Time. It then fixes
// the position at which it ends in each shard. A round therefore has every change with a commit time up to
// Time. It also has the changes that those depend on, such as new string IDs, whatever their commit time
// is, because they were committed before the clocks were read. A clock and a position come from one view of
// committed entries, so a deposed leader or a lagging follower can delay a round but cannot falsify it.
type Round struct {
	// Cursors cover all slots in order. They advance as the round is read.
	Cursors []Cursor
	// Time is a commit time in Unix microseconds.
	Time int64
	// Gap reports that the round had no cursors, or that Begin has moved one past changes that are no longer available.
	Gap bool
	// Diverged reports that the gap is due to a cursor from another history. See Cursor.Diverges.
	Diverged bool

	source Source
	owners graph.Owners
	heads  map[uint32]graph.ChangeRows
}

// NewRound returns a round that continues at the cursors. Without cursors, it starts at the oldest retained
// changes. owners may be out of date.
func NewRound(source Source, owners graph.Owners, cursors []Cursor) (*Round, error) {
	isFirst := len(cursors) == 0
	if isFirst {
		cursors = []Cursor{{Last: graph.NumSlots - 1}}
	}
	next := graph.Slot(0)
	for i, c := range cursors {
		endsEarly := i == len(cursors)-1 && c.Last != graph.NumSlots-1
		if c.First != next || c.Last < c.First || c.Last >= graph.NumSlots || endsEarly {
			return nil, graph.Invalidf("positions", "consecutive ranges that cover all slots",
				"range %d has the slots %d to %d", i, c.First, c.Last)
		}
		next = c.Last + 1
	}
	return &Round{Cursors: cursors, Gap: isFirst, source: source, owners: owners}, nil
}

// Begin waits for the given delay, or until a shard has a large backlog. It then sets Time, Gap and Diverged.
func (r *Round) Begin(ctx context.Context, delay time.Duration) error {
	for deadline := time.Now().Add(delay); time.Now().Before(deadline); {
		if err := r.readHeads(ctx, false); err != nil {
			return err
		}
		if slices.ContainsFunc(r.Cursors, func(c Cursor) bool { return r.head(&c).Through > c.After+maxBacklog }) {
			break
		}
		if err := wait.Sleep(ctx, min(time.Until(deadline), pollInterval)); err != nil {
			return err
		}
	}

	if err := r.readHeads(ctx, true); err != nil {
		return err
	}
	r.Time = math.MaxInt64
	for _, head := range r.heads { // any order: computes a minimum
		r.Time = min(r.Time, head.Time-1) // A later change can have the same commit time.
	}

	err := r.readHeads(ctx, false)
	for i := 0; i < len(r.Cursors) && err == nil; i++ {
		err = r.skipGap(&r.Cursors[i])
	}
	return err
}

// readHeads reads the current position of each shard, and divides the cursors among the shards.
func (r *Round) readHeads(ctx context.Context, tick bool) error {
	var owners graph.Owners
	r.heads = map[uint32]graph.ChangeRows{}
	for slot := graph.Slot(0); slot < graph.NumSlots; {
		shard := r.owners.OfSlot(slot).Shard
		head, err := r.source(ctx, graph.ChangesRequest{Shard: shard, After: graph.ChangesNow, Tick: tick})
		if err != nil {
			return err
		}
		own := head.Owners.OfShard(shard)
		if own == nil || own.First != slot {
			return fmt.Errorf("shard %d does not start at slot %d: %w", shard, slot, graph.ErrNotFresh)
		}

		r.heads[shard] = head
		r.owners = r.owners.Merge(head.Owners)
		owners = append(owners, *own)
		slot = own.Last + 1
	}

	var cursors []Cursor
	for _, c := range r.Cursors {
		cursors = append(cursors, c.Divide(owners)...)
	}
	r.owners = owners
	r.Cursors = cursors
	return nil
}

func (r *Round) head(c *Cursor) graph.ChangeRows { return r.heads[r.owners.OfSlot(c.First).Shard] }

// History returns the history of the shard that owns the slots of a cursor. Begin must have succeeded.
func (r *Round) History(c *Cursor) timeline.History { return r.head(c).History }

// locate is like Cursor.Locate, but never returns an end beyond that of the round.
func (r *Round) locate(c *Cursor) (shard uint32, end graph.Position, err error) {
	shard, end, err = c.Locate(r.owners.OfSlot(c.First).Shard, func(shard uint32) (*graph.SplitOrigin, error) {
		return r.heads[shard].Origin, nil
	})
	return shard, min(end, r.head(c).Through), err
}

// skipGap moves c to the oldest retained change if it cannot continue. The archive then covers as many
// backups as possible.
func (r *Round) skipGap(c *Cursor) error {
	// Begin has read the head after a tick, as ReadHead would.
	if c.Diverges(&Batch{ChangeRows: r.head(c), lost: r.head(c).Through < c.After}) {
		c.Seek(0, "")
		r.Gap = true
		r.Diverged = true
	}

	// The log of a new shard can have a gap although its parent still has the changes before the split.
	for next := *c; ; {
		shard, end, err := r.locate(&next)
		if err != nil {
			return err
		}
		if trimmed := r.heads[shard].Trimmed; trimmed > next.After {
			c.Seek(min(trimmed, end), r.History(c))
			r.Gap = true
		}

		if shard == r.owners.OfSlot(c.First).Shard {
			return nil
		}
		next.After = end
	}
}

// Read calls emit with batches of change log rows until all cursors have reached the end of the round.
// During each call, Cursors covers exactly the rows that have been emitted. The rows hold only the records
// that a restore replays, and each slot's records are in order. Read alternates between the shards, so that
// a long backlog in one shard does not delay the others until they have trimmed their unread changes.
func (r *Round) Read(ctx context.Context, emit func(rows [][]byte) error) error {
	for more := true; more; {
		more = false
		for i := range r.Cursors {
			c := &r.Cursors[i]
			if c.After >= r.head(c).Through {
				continue
			}

			rows, err := r.readBatch(ctx, c)
			if err != nil {
				return err
			}
			if err := emit(rows); err != nil {
				return err
			}
			more = true
		}
	}
	return nil
}

func (r *Round) readBatch(ctx context.Context, c *Cursor) (rows [][]byte, err error) {
	shard, end, err := r.locate(c)
	if err != nil {
		return nil, err
	}

	b, err := r.source.fetch(ctx, graph.ChangesRequest{Shard: shard, After: c.After, Wait: pollInterval})
	if err != nil {
		return nil, err
	}
	if _, _, err := c.Advance(b, end); err != nil {
		return nil, err
	}

	for _, row := range b.Rows {
		in := codec.ReadRow(row)
		out := codec.RowWriter{ChangeLog: true, CommitTime: in.CommitTime}
		for in.Next() {
			rec := &in.Rec
			if rec.Position <= b.After || rec.Position > c.After || !rec.IsArchived() {
				continue
			}
			if rec.LocalFamily() != 0 || c.Covers(rec.Slot()) {
				out.Add(rec)
			}
		}
		if err := in.Err(); err != nil {
			return nil, err
		}

		if !out.Empty() {
			rows = append(rows, out.Buf)
		}
	}
	return rows, nil
}
