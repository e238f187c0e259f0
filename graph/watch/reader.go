package watch

import (
	"context"
	"fmt"
	"sort"

	"github.com/lianadb/liana/graph"
)

var errRestored = fmt.Errorf("the watch ended because a backup was restored: %w", graph.ErrOldTimeline)

// rangeReader reads the changes of one slot range.
type rangeReader struct {
	hub      *Hub
	query    *Query
	timeline uint64
	updates  chan<- rangeUpdate

	target      *rangePosition // identifies the range in updates; the reader never dereferences it
	at          rangePosition
	feed        *feed
	unsubscribe func()
}

func (s *rangeReader) run(ctx context.Context) error {
	defer func() {
		if s.unsubscribe != nil {
			s.unsubscribe()
		}
	}()
	for {
		id, upTo, err := s.source(ctx)
		if err != nil {
			return err
		}
		s.switchFeed(id)
		b, err := s.feed.next(ctx, s.at.Pos)
		if err != nil {
			return err
		}
		if b.timeline != s.timeline || b.timeline != s.hub.meta.Timeline() {
			return errRestored
		}
		if b.floor > s.at.Pos {
			return &graph.TrimmedError{Shard: id, Requested: s.at.Pos, Oldest: b.floor}
		}
		selected, err := s.selectChanges(b, upTo)
		if err != nil {
			return err
		}
		previous := s.at
		s.at.Pos = min(b.through, upTo)
		ranges := []rangePosition{s.at}
		if upTo == graph.ChangesNow {
			if ranges, err = s.splitRange(ctx, id, b, previous); err != nil {
				return err
			}
		}
		if err := s.send(ctx, selected, ranges); err != nil {
			return err
		}
	}
}

// send passes a batch and the reader's progress to the watch, and blocks until the watch receives
// them. If a split has produced several ranges, this reader keeps only the first.
func (s *rangeReader) send(ctx context.Context, batch Batch, ranges []rangePosition) error {
	s.at = ranges[0]
	select {
	case s.updates <- rangeUpdate{batch, s.target, ranges}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *rangeReader) switchFeed(id uint32) {
	if s.feed != nil && s.feed.shard == id {
		return
	}
	if s.unsubscribe != nil {
		s.unsubscribe()
	}
	s.feed, s.unsubscribe = s.hub.subscribe(id)
}

// source returns the shard whose change log must be read next, and the last sequence number to read
// from it. Normally, that is the shard that owns the slot range. If the reader still needs changes
// from before a split, it is the shard that owned the range at that time.
func (s *rangeReader) source(ctx context.Context) (id uint32, upTo uint64, err error) {
	for {
		c := s.hub.meta.Owners().OfSlot(s.at.First)
		if c.Last < s.at.Last { // A split has divided the range.
			rest := rangePosition{First: c.Last + 1, Last: s.at.Last, Pos: s.at.Pos}
			if err := s.send(ctx, Batch{}, []rangePosition{{First: s.at.First, Last: c.Last, Pos: s.at.Pos}, rest}); err != nil {
				return 0, 0, err
			}
			continue
		}
		id, upTo = c.Shard, graph.ChangesNow
		for {
			b, err := s.hub.splitOrigin(ctx, id)
			if err != nil {
				return 0, 0, err
			}
			if b == nil || s.at.Pos >= b.Base {
				return id, upTo, nil
			}
			id, upTo = b.Parent, b.Base
		}
	}
}

// splitRange divides the reader's slot range among its new owners if the batch shows that shard id has split. A
// subrange that moved resumes at the current position or at the position of the split, whichever is earlier.
func (s *rangeReader) splitRange(ctx context.Context, id uint32, b *changeBatch, previous rangePosition) ([]rangePosition, error) {
	own := b.owners.OfShard(id)
	if own != nil && own.First <= s.at.First && own.Last >= s.at.Last {
		return []rangePosition{s.at}, nil
	}
	s.hub.meta.ObserveOwners(b.owners)
	var ranges []rangePosition
	for i := range b.owners {
		c := &b.owners[i]
		part := rangePosition{First: max(c.First, s.at.First), Last: min(c.Last, s.at.Last), Pos: s.at.Pos}
		if part.First > part.Last {
			continue
		}
		for owner := c.Shard; owner != id; {
			origin, err := s.hub.splitOrigin(ctx, owner)
			if err != nil {
				return nil, err
			}
			if origin == nil { // The split position is unknown, so repeat changes rather than lose any.
				part.Pos = previous.Pos
				break
			}
			// If the batch ends before the split, keep the earlier position, because the parent shard's
			// log still has unread changes.
			part.Pos, owner = min(part.Pos, origin.Base), origin.Parent
		}
		ranges = append(ranges, part)
	}
	return ranges, nil
}

// selectChanges returns the changes in b that have not been sent yet, belong to the reader's slot
// range and match the filter.
func (s *rangeReader) selectChanges(b *changeBatch, upTo uint64) (out Batch, err error) {
	from := sort.Search(len(b.changes), func(i int) bool { return b.changes[i].Position > s.at.Pos })
	var converted []any
	if s.query.Convert != nil {
		if converted, err = b.convert(s.query.Convert); err != nil {
			return out, err
		}
		out.Converted = make([]any, 0, len(converted)-from)
	}
	schema := s.hub.meta.Schema() // The schema can grow during a watch.
	for i := from; i < len(b.changes); i++ {
		c := &b.changes[i]
		if c.Position > upTo {
			break
		}
		if slot := c.Slot(); slot >= s.at.First && slot <= s.at.Last && s.query.Filter.matches(schema, c) {
			if s.query.Convert != nil {
				out.Converted = append(out.Converted, converted[i])
			} else {
				out.Changes = append(out.Changes, *c)
			}
		}
	}
	return out, nil
}
