package rediscache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sony/gobreaker/v2"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/kv/timeline"
)

const (
	// maxPushChanges limits the changes per call of push.lua so that the script does not block Redis. Changes
	// with the same change log position are always sent in one call, even if they exceed the limit.
	maxPushChanges = 64
	// maxPendingChanges is about how many changes the feeder collects, so that those of a slot share a push.
	maxPendingChanges = 16 << 10
	// headerCheckInterval is how often the feeder checks that Redis still has the header (the metadata key)
	// of a slot with no recent writes. Without the header, gateways cannot cache entries for the slot.
	headerCheckInterval = time.Second
)

// uncachedAdvanceInterval is how often the feeder saves a slot's change log position in Redis when
// the slot's new changes affect only data that is never cached.
const uncachedAdvanceInterval = time.Second

// shardFeeder applies one shard's change log to the cache entries in Redis.
type shardFeeder struct {
	changelog.Cursor
	shard    uint32
	cfg      *FeederConfig
	log      Log
	client   *feederClient
	pushes   *pushBuilder
	stats    *FeederStats
	slots    []slotState
	history  timeline.History // covers all positions that the feeder has read
	syncedAt time.Time        // all changes logged before this time are in Redis
}

type slotState struct {
	known bool // whether the header field is believed to match Redis
	// needsReset is set if entries may have missed changes during a Redis Cluster migration, or if the shard
	// has lost changes that they may have.
	needsReset   bool
	header       layout.SlotHeader
	readThrough  graph.Position // changes up to this position have been sent to Redis
	lastUncached graph.Position // position of the last change to a counter with a string key, which is never cached
	advancedAt   time.Time
	checkedAt    time.Time       // when the header field was last seen to match Redis
	pending      []*graph.Change // collected, but not yet pushed
}

func (s *shardFeeder) slot(i int) graph.Slot { return s.First + graph.Slot(i) }

func (s *shardFeeder) headerKey(i int) string {
	return layout.HeaderKey(layout.NamespaceOf(s.cfg.Cluster, s.cfg.Epoch), s.slot(i))
}

func (s *shardFeeder) newHeader(nonce layout.Nonce, applied graph.Position) layout.SlotHeader {
	return layout.SlotHeader{Nonce: nonce, Applied: applied, Timeline: applied.Timeline(s.history)}
}

// sync pushes the changes within the bounds b, which were read after the time start.
func (s *shardFeeder) sync(ctx context.Context, b graph.ChangeBounds, start time.Time) error {
	if b.Last > cache.MaxPosition {
		return fmt.Errorf("change log position %d exceeds 2^53-1, the largest that Redis scripts can handle", b.Last)
	}
	s.history = b.History

	// Run every step even after an error, so that slots on healthy servers make progress.
	err := errors.Join(s.refreshHeaders(ctx, b), s.pushLog(ctx, b.Last), s.advanceIdleSlots(ctx, b.Last))
	if s.isSynced(b.Last) {
		s.syncedAt = start
	}
	return err
}

// isSynced reports whether Redis has all changes up to the given position.
func (s *shardFeeder) isSynced(to graph.Position) bool {
	for i := range s.slots {
		if sl := &s.slots[i]; !sl.known || sl.readThrough < to {
			return false
		}
	}
	return true
}

// refreshHeaders reads from Redis each slot header that the feeder does not know or has not checked
// recently, and creates any that are missing. It invalidates a slot's entries if the change log no
// longer holds the changes needed to update them.
func (s *shardFeeder) refreshHeaders(ctx context.Context, b graph.ChangeBounds) error {
	var keys []string
	var indexes []int
	now := time.Now()
	for i := range s.slots {
		sl := &s.slots[i]
		sl.known = sl.known && sl.readThrough >= b.Trimmed // Recheck the slot if unread changes were trimmed.
		if !sl.known || now.Sub(sl.checkedAt) >= headerCheckInterval {
			keys, indexes = append(keys, s.headerKey(i)), append(indexes, i)
		}
	}

	replies := s.client.get(ctx, keys)
	if err := s.checkHistory(ctx, b, indexes, replies); err != nil {
		return err
	}

	var firstErr error
	var repairs []call
	var repairSlots []int
	for j, r := range replies {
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

	for j, r := range s.client.do(ctx, repairs) {
		i := repairSlots[j]
		if r.err != nil {
			firstErr = s.recordFailure(i, r.err, firstErr)
			continue
		}

		header, err := layout.DecodeHeader(r.values[0])
		// If another feeder wrote the header first, the next sync reads it from Redis again.
		if err == nil && header.Encode() == expectedHeader(&repairs[j]) {
			s.countSuccess(&repairs[j])
			s.slots[i].needsReset = false
			s.setHeader(i, header)
		}
	}

	return firstErr
}

// checkHistory marks all slots for a reset if a header shows that the shard has lost changes. Even the entries of a
// slot without such changes may have a lost position, and would then skip the changes up to that position.
func (s *shardFeeder) checkHistory(ctx context.Context, b graph.ChangeBounds, indexes []int, headers []reply) error {
	var suspects []changelog.Cursor
	var seen graph.Position
	for j, r := range headers {
		if r.err != nil || r.values[0] == nil || s.slots[indexes[j]].needsReset {
			continue
		}
		h, err := layout.DecodeHeader(r.values[0])
		if err == nil && h.Timeline.Conflicts(h.Applied.Timeline(b.History)) {
			at := changelog.Cursor{First: s.slot(indexes[j]), After: h.Applied, Timeline: h.Timeline}
			suspects = append(suspects, at)
			seen = max(seen, at.After)
		}
	}
	if len(suspects) == 0 {
		return nil
	}

	// A header may also come from a later leader, or from the new owner of its slot.
	head, err := changelog.ReadHead(ctx, s.log.ReadChanges, s.shard, seen)
	if err != nil {
		return err
	}

	own := head.Owners.OfShard(s.shard)
	isLost := func(at changelog.Cursor) bool { return own.Owns(at.First) && at.Diverges(head) }
	if slices.ContainsFunc(suspects, isLost) {
		for i := range s.slots {
			s.slots[i].known = false
			s.slots[i].needsReset = true
		}
	}
	return nil
}

// checkHeader records value, which was read from Redis, as the header of slot i. If the header is
// missing or unusable, checkHeader instead returns the script call that replaces it.
func (s *shardFeeder) checkHeader(i int, value []byte, b graph.ChangeBounds) (c call, needsRepair bool) {
	sl := &s.slots[i]
	if sl.known && string(value) == sl.header.Encode() {
		sl.checkedAt = time.Now()
		return call{}, false
	}
	sl.known = false
	fresh := s.newHeader(layout.NewNonce(s.cfg.Rand), b.Last).Encode()
	if value == nil {
		return call{scriptInit, []string{s.headerKey(i)}, []string{fresh}}, true
	}
	header, err := layout.DecodeHeader(value)
	if err != nil || sl.needsReset || header.Applied < b.Trimmed {
		return call{scriptReset, []string{s.headerKey(i)}, []string{string(value), fresh}}, true
	}
	s.setHeader(i, header)
	return call{}, false
}

func (s *shardFeeder) setHeader(i int, header layout.SlotHeader) {
	sl := &s.slots[i]
	sl.known, sl.header, sl.readThrough, sl.checkedAt = true, header, header.Applied, time.Now()
}

// recordFailure handles a failed call by marking the header of slot i to be reread from Redis. It
// returns the first error seen so far.
func (s *shardFeeder) recordFailure(i int, err, first error) error {
	if !errors.Is(err, gobreaker.ErrOpenState) {
		s.stats.Errors.Add(1)
	}
	s.slots[i].known = false
	s.slots[i].needsReset = s.slots[i].needsReset || isMigrating(err)
	if first == nil {
		first = fmt.Errorf("slot %d: %w", s.slot(i), err)
	}
	return first
}

// pushLog reads the shard's change log up to position last and applies the changes in Redis. It
// starts at the position of the slot that is furthest behind.
func (s *shardFeeder) pushLog(ctx context.Context, last graph.Position) error {
	from := last
	for i := range s.slots {
		if s.slots[i].known {
			from = min(from, s.slots[i].readThrough)
		}
	}
	s.Seek(from, s.history)

	for s.After < last {
		// Even after an error, the changes that the cursor has passed must be pushed.
		readErr := s.collect(ctx, last)
		if err := s.push(ctx); err != nil {
			return err
		}
		if readErr != nil {
			return readErr
		}
	}
	return nil
}

// collect advances the cursor toward last, and adds the changes that it passes to their slots.
func (s *shardFeeder) collect(ctx context.Context, last graph.Position) error {
	for n := 0; s.After < last && n < maxPendingChanges; {
		b, err := s.log.ReadChanges(ctx, graph.ChangesRequest{Shard: s.shard, After: s.After})
		if err != nil {
			return err
		}

		if b.Through.Timeline(b.History).Conflicts(b.Through.Timeline(s.history)) {
			return errors.New("the shard has had an election") // The next sync knows the new timeline.
		}

		from, to, err := s.Advance(b, changelog.NoEnd)
		if err != nil {
			return err
		}
		if s.After == b.After {
			return fmt.Errorf("reading the change log stopped at position %d, before its end at %d", s.After, last)
		}

		s.addPending(b.Changes[from:to])
		n += to - from
	}

	return nil
}

func (s *shardFeeder) addPending(changes []graph.Change) {
	for i := range changes {
		c := &changes[i]
		if !s.Covers(c.Slot) {
			continue
		}
		switch sl := &s.slots[c.Slot-s.First]; {
		case c.Counter.Key != "":
			sl.lastUncached = max(sl.lastUncached, c.Position)
		case sl.known && c.Position > sl.readThrough:
			sl.pending = append(sl.pending, c)
		}
	}
}

// push sends the pending changes to Redis.
func (s *shardFeeder) push(ctx context.Context) error {
	var calls []call
	var indexes []int
	var changes []graph.Change
	for i := range s.slots {
		sl := &s.slots[i]
		if !sl.known {
			continue
		}

		sl.readThrough = max(sl.readThrough, s.After)
		if len(sl.pending) == 0 {
			continue
		}

		changes = changes[:0]
		for _, c := range sl.pending {
			changes = append(changes, *c)
		}
		sl.pending = nil
		s.stats.Changes.Add(uint64(len(changes)))

		calls = s.appendPushes(calls, i, changes)
		for len(indexes) < len(calls) {
			indexes = append(indexes, i)
		}
	}

	return s.handleReplies(indexes, calls, s.client.do(ctx, calls))
}

// appendPushes appends the script calls that apply cs to slot i and set the slot's applied position
// to that of the cursor. The calls must run in order, because each one checks for the slot header
// that the previous one wrote.
func (s *shardFeeder) appendPushes(calls []call, i int, cs []graph.Change) []call {
	header := s.slots[i].header
	for len(cs) > 0 {
		part, to := changelog.Cut(cs, maxPushChanges, s.After)
		next := s.newHeader(header.Nonce, to)
		if slices.ContainsFunc(part, cache.InvalidatesSlot) {
			next.Nonce = layout.NewNonce(s.cfg.Rand)
			calls = append(calls, call{scriptReset, []string{s.headerKey(i)}, []string{header.Encode(), next.Encode()}})
		} else {
			calls = append(calls, s.pushes.build(s.slot(i), header, next, part))
		}
		header = next
		cs = cs[len(part):]
	}
	return calls
}

// handleReplies updates the slot states from the replies to calls. If Redis returned an unexpected
// header for a slot, the next sync rereads that header.
func (s *shardFeeder) handleReplies(indexes []int, calls []call, replies []reply) (firstErr error) {
	now := time.Now()
	for j, r := range replies {
		i := indexes[j]
		sl := &s.slots[i]
		if r.err != nil {
			firstErr = s.recordFailure(i, r.err, firstErr)
			continue
		}

		header, err := layout.DecodeHeader(r.values[0])
		if err != nil || string(r.values[0]) != expectedHeader(&calls[j]) {
			sl.known = false
			continue
		}

		s.countSuccess(&calls[j])
		sl.header = header
		sl.checkedAt = now
		sl.advancedAt = now
	}

	return firstErr
}

// expectedHeader returns the encoded slot header that Redis holds after the script call c succeeds.
func expectedHeader(c *call) string {
	if c.script == scriptPush {
		return c.args[1]
	}
	return c.args[len(c.args)-1]
}

func (s *shardFeeder) countSuccess(c *call) {
	switch c.script {
	case scriptInit:
		s.stats.SlotInits.Add(1)
	case scriptReset:
		s.stats.SlotResets.Add(1)
	case scriptPush:
		s.stats.Pushes.Add(1)
	}
}

// advanceIdleSlots records in Redis that the slots with no pending changes are up to date as of the
// given change log position. It does so on the first sync and periodically afterward.
func (s *shardFeeder) advanceIdleSlots(ctx context.Context, to graph.Position) error {
	var calls []call
	var indexes []int
	now := time.Now()
	for i := range s.slots {
		sl := &s.slots[i]
		interval := s.cfg.IdleAdvanceInterval
		// Readers treat a slot's entries as stale while the position in its header is behind the slot's last
		// change, even if that change affected no cached data. Update the header sooner in that case.
		if sl.lastUncached > sl.header.Applied {
			interval = min(interval, uncachedAdvanceInterval)
		}
		// Readers also reject the entries that were loaded in another timeline than that of the header.
		if sl.header.Timeline != to.Timeline(s.history) {
			interval = 0
		}

		if !sl.known || sl.header.Applied >= to || sl.readThrough < to {
			continue
		}
		if !sl.advancedAt.IsZero() && now.Sub(sl.advancedAt) < interval {
			continue
		}

		calls = append(calls, s.pushes.build(s.slot(i), sl.header, s.newHeader(sl.header.Nonce, to), nil))
		indexes = append(indexes, i)
	}

	return s.handleReplies(indexes, calls, s.client.do(ctx, calls))
}
