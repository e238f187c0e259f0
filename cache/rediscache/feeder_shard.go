package rediscache

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sony/gobreaker/v2"

	"github.com/lianadb/liana/cache"
)

const (
	// maxPushChanges is how many changes one PUSH carries at most, so that no script
	// holds up Redis. Changes of one number are not parted.
	maxPushChanges = 64
	// logBatchSize is how many changes of the log are read at once.
	logBatchSize = 4096
	// headerCheckInterval is how often p of a slot that does not change is looked at: a
	// server that lost it takes no fills until it is opened again.
	headerCheckInterval = time.Second
)

// uncachedAdvanceInterval is how often slots are brought up to changes that concern no entry.
const uncachedAdvanceInterval = time.Second

// shardFeeder is a shard as its feeder sees it.
type shardFeeder struct {
	cache.Shard
	f        *Feeder
	slots    []slotState
	syncedAt time.Time // all that was in the log then is in Redis
}

// slotState is a slot as its feeder sees it.
type slotState struct {
	known bool // p is what the last answer said
	// needsReset: some keys may have missed changes, so none may stay
	needsReset   bool
	header       slotHeader
	readThrough  uint64 // the log was read up to here: what the slot changed was pushed
	lastUncached uint64 // the last change that concerns no entry
	advancedAt   time.Time
	checkedAt    time.Time      // when p was last heard to be so
	pending      []cache.Change // to be pushed
}

func newShardFeeder(f *Feeder, sh cache.Shard) *shardFeeder {
	return &shardFeeder{Shard: sh, f: f, slots: make([]slotState, int(sh.Last)-int(sh.First)+1), syncedAt: f.now()}
}

func (s *shardFeeder) slot(i int) cache.Slot { return s.First + cache.Slot(i) }

func (s *shardFeeder) headerKey(i int) string { return headerKey(s.Timeline, s.slot(i)) }

func (s *shardFeeder) sync(ctx context.Context) error {
	start := s.f.now()
	b, err := s.f.log.Bounds(s.ID)
	if err != nil {
		return err
	}
	if b.Last > cache.MaxNumber {
		return fmt.Errorf("position %d is past what is cached", b.Last)
	}
	// Each goes on with the slots whose server answers.
	err = errors.Join(s.refreshHeaders(ctx, b), s.pushLog(ctx, b.Last), s.advanceIdleSlots(ctx, b.Last))
	if s.isSynced(b.Last) {
		s.syncedAt = start
	}
	return err
}

// isSynced reports whether Redis has all changes up to a position.
func (s *shardFeeder) isSynced(to uint64) bool {
	for i := range s.slots {
		if sl := &s.slots[i]; !sl.known || sl.readThrough < to {
			return false
		}
	}
	return true
}

// refreshHeaders learns p of the slots where it is not known, and sets it where there is
// none or where the log does not reach back to it.
func (s *shardFeeder) refreshHeaders(ctx context.Context, b cache.Bounds) error {
	var keys []string
	var indexes []int
	now := s.f.now()
	for i := range s.slots {
		sl := &s.slots[i]
		sl.known = sl.known && sl.readThrough+1 >= b.First // else changes are missing
		if !sl.known || now.Sub(sl.checkedAt) >= headerCheckInterval {
			keys, indexes = append(keys, s.headerKey(i)), append(indexes, i)
		}
	}
	var firstErr error
	var repairs []call
	var repairSlots []int
	for j, r := range s.f.get(ctx, keys) {
		i := indexes[j]
		if r.err != nil {
			firstErr = s.recordFailure(i, r.err, firstErr)
			continue
		}
		c, needsRepair := s.checkHeader(i, r.values[0], b)
		if needsRepair {
			repairs, repairSlots = append(repairs, c), append(repairSlots, i)
		}
	}
	for j, r := range s.f.do(ctx, repairs) {
		i := repairSlots[j]
		if r.err != nil {
			firstErr = s.recordFailure(i, r.err, firstErr)
			continue
		}
		header, err := decodeHeader(r.values[0])
		// Another feeder was quicker, maybe: then look again.
		if err == nil && header.encode() == expectedHeader(&repairs[j]) {
			s.countSuccess(&repairs[j])
			s.slots[i].needsReset = false
			s.setHeader(i, header)
		}
	}
	return firstErr
}

// checkHeader takes in what p was found to be. change: it has to be set by the call.
func (s *shardFeeder) checkHeader(i int, value []byte, b cache.Bounds) (c call, needsRepair bool) {
	sl := &s.slots[i]
	if sl.known && string(value) == sl.header.encode() {
		sl.checkedAt = s.f.now()
		return call{}, false
	}
	sl.known = false
	fresh := slotHeader{newGeneration(s.f.cfg.Rand), b.Last}.encode()
	if value == nil {
		return call{scriptInit, []string{s.headerKey(i)}, []string{fresh}}, true
	}
	header, err := decodeHeader(value)
	if err != nil || sl.needsReset || header.applied+1 < b.First {
		return call{scriptReset, []string{s.headerKey(i)}, []string{string(value), fresh}}, true
	}
	s.setHeader(i, header)
	return call{}, false
}

func (s *shardFeeder) setHeader(i int, header slotHeader) {
	sl := &s.slots[i]
	sl.known, sl.header, sl.readThrough, sl.checkedAt, sl.pending = true, header, header.applied, s.f.now(), nil
}

// recordFailure notes that what became of a call on a slot is not known.
func (s *shardFeeder) recordFailure(i int, err, first error) error {
	if !errors.Is(err, gobreaker.ErrOpenState) {
		s.f.stats.Errors.Add(1)
	}
	s.slots[i].known = false
	s.slots[i].needsReset = s.slots[i].needsReset || isMigrating(err)
	if first == nil {
		first = fmt.Errorf("slot %d: %w", s.slot(i), err)
	}
	return first
}

// pushLog reads the log from the slot that is furthest behind, and pushes.
func (s *shardFeeder) pushLog(ctx context.Context, last uint64) error {
	from := last
	for i := range s.slots {
		if s.slots[i].known {
			from = min(from, s.slots[i].readThrough)
		}
	}
	for from < last {
		through, err := s.f.log.Changes(ctx, s.ID, from, logBatchSize, s.enqueue)
		if err != nil {
			for i := range s.slots { // they are told again
				s.slots[i].pending = nil
			}
			return err
		}
		if through <= from {
			return fmt.Errorf("the log ends at %d, its bound was %d", through, last)
		}
		if err := s.pushPending(ctx, through); err != nil {
			return err
		}
		from = through
	}
	return nil
}

func (s *shardFeeder) enqueue(c *cache.Change) {
	if c.Slot < s.First || c.Slot > s.Last {
		return
	}
	sl := &s.slots[c.Slot-s.First]
	switch {
	case c.Kind == cache.UncachedChange:
		sl.lastUncached = max(sl.lastUncached, c.Number)
	case sl.known && c.Number > sl.readThrough:
		sl.pending = append(sl.pending, *c)
	}
}

// pushPending pushes what was taken of the log up to a position.
func (s *shardFeeder) pushPending(ctx context.Context, through uint64) error {
	var calls []call
	var indexes []int
	for i := range s.slots {
		sl := &s.slots[i]
		if !sl.known {
			continue
		}
		if through > sl.readThrough {
			sl.readThrough = through
		}
		cs := sl.pending
		sl.pending = nil
		s.f.stats.Changes.Add(uint64(len(cs)))
		for _, c := range s.buildPushes(i, cs, through) {
			calls, indexes = append(calls, c), append(indexes, i)
		}
	}
	return s.handleReplies(indexes, calls, s.f.do(ctx, calls))
}

// buildPushes returns the calls that bring a slot to a position, in order. Their
// expectation of p is that all before have succeeded.
func (s *shardFeeder) buildPushes(i int, cs []cache.Change, through uint64) (calls []call) {
	header := s.slots[i].header
	for len(cs) > 0 {
		n := min(maxPushChanges, len(cs))
		for n < len(cs) && cs[n].Number == cs[n-1].Number {
			n++
		}
		to := cs[n-1].Number
		if n == len(cs) {
			to = through
		}
		next := slotHeader{header.gen, to}
		if invalidatesSlot(cs[:n]) {
			next.gen = newGeneration(s.f.cfg.Rand)
			calls = append(calls, call{scriptReset, []string{s.headerKey(i)}, []string{header.encode(), next.encode()}})
		} else {
			calls = append(calls, s.pushCall(i, header, to, cs[:n]))
		}
		header, cs = next, cs[n:]
	}
	return calls
}

func invalidatesSlot(cs []cache.Change) bool {
	for i := range cs {
		if cs[i].Kind == cache.SlotInvalidated {
			return true
		}
	}
	return false
}

// pushCall makes one PUSH: the operations of each entry that the changes concern.
func (s *shardFeeder) pushCall(i int, header slotHeader, to uint64, cs []cache.Change) call {
	c := call{scriptPush, []string{s.headerKey(i)}, pushArgs(header, to, s.f.cfg.MaxWindowEdges, s.f.cfg.MinWindowEdges)}
	ops := groupOpsByEntry(cs)
	for _, o := range ops {
		c.keys = append(c.keys, entryKey(header.gen, &o.key))
		c.args = append(c.args, string(o.ops))
	}
	return c
}

// handleReplies takes in what became of pushes. All of a slot must have come to what they
// were to; else the slot is looked at again.
func (s *shardFeeder) handleReplies(indexes []int, calls []call, replies []reply) (firstErr error) {
	for j, r := range replies {
		i := indexes[j]
		sl := &s.slots[i]
		if r.err != nil {
			firstErr = s.recordFailure(i, r.err, firstErr)
			continue
		}
		header, err := decodeHeader(r.values[0])
		if err != nil || header.encode() != expectedHeader(&calls[j]) {
			sl.known = false
			continue
		}
		s.countSuccess(&calls[j])
		sl.header = header
		sl.checkedAt = s.f.now()
		sl.advancedAt = sl.checkedAt
	}
	return firstErr
}

// expectedHeader is p as an OPEN, REGEN or PUSH leaves it.
func expectedHeader(c *call) string {
	if c.script == scriptPush {
		return c.args[0][:numberSize] + c.args[1]
	}
	return c.args[len(c.args)-1]
}

// countSuccess counts a call that did what it was made for.
func (s *shardFeeder) countSuccess(c *call) {
	switch c.script {
	case scriptInit:
		s.f.stats.SlotInits.Add(1)
	case scriptReset:
		s.f.stats.SlotResets.Add(1)
	case scriptPush:
		s.f.stats.Pushes.Add(1)
	}
}

// advanceIdleSlots brings the slots that have not changed for long, or are new here, up to a
// position.
func (s *shardFeeder) advanceIdleSlots(ctx context.Context, to uint64) error {
	var calls []call
	var indexes []int
	now := s.f.now()
	for i := range s.slots {
		sl := &s.slots[i]
		interval := s.f.cfg.IdleAdvanceInterval
		if sl.lastUncached > sl.header.applied { // readers ask for entries that are up to it
			interval = min(interval, uncachedAdvanceInterval)
		}
		if !sl.known || sl.header.applied >= to || sl.readThrough < to || !sl.advancedAt.IsZero() && now.Sub(sl.advancedAt) < interval {
			continue
		}
		calls = append(calls, s.pushCall(i, sl.header, to, nil))
		indexes = append(indexes, i)
	}
	return s.handleReplies(indexes, calls, s.f.do(ctx, calls))
}
