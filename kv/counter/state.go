package counter

import (
	"fmt"
	"time"

	"github.com/lianadb/liana/kv"
)

// If Sweep falls behind, each write also removes up to this many expired counters and deduplication
// records from its slot. A write creates at most two of each, so the backlog shrinks.
const (
	inlineCounterCleanup = 8
	inlineDedupeCleanup  = 4
)

// Config configures a State. Window and SweepGrace affect the replicated state,
// so they must be equal on all replicas and must never change.
type Config struct {
	// Prefix appends to dst the key prefix under which this package stores its own rows for the slot.
	// The result for one slot must not be a prefix of the result for another.
	Prefix func(dst []byte, slot uint16) []byte
	// The shard owns the slots in [FirstSlot, EndSlot).
	FirstSlot, EndSlot uint16
	// Window is how long request IDs are deduplicated. Default 10 minutes.
	Window time.Duration
	// SweepGrace is how long after an entry expires ordinary writes may start removing it. The delay
	// gives Sweep, which is more efficient, a chance to remove it first. The default is 5 seconds. A
	// negative value means no delay.
	SweepGrace time.Duration
	// CacheRows limits the decoded rows that are cached between batches. It affects only
	// performance. Default 32,768; a single-field row takes about 150 bytes.
	CacheRows int
	// OnWrite, if non-nil, is called for each counter row that WriteBatch adds to a batch. A deleted
	// row is empty. OnWrite must not retain its arguments.
	OnWrite func(key, row []byte)
}

func (c Config) withDefaults() Config {
	if c.Window == 0 {
		c.Window = 10 * time.Minute
	}
	if c.SweepGrace == 0 {
		c.SweepGrace = 5 * time.Second
	}
	if c.OnWrite == nil {
		c.OnWrite = func(_, _ []byte) {}
	}
	if c.CacheRows == 0 {
		c.CacheRows = 1 << 15
	}
	return c
}

func (c Config) keys() keySpace {
	return keySpace{prefix: c.Prefix, first: c.FirstSlot, end: c.EndSlot}
}

// State holds a shard's counters as buffered changes on top of the stored data. A State that is reopened
// after a committed batch behaves exactly like one that stayed open. It is not safe for concurrent use.
//
// Rejected commands are reported as an Outcome. An error indicates a storage failure, corruption or
// a bug in the caller, and the caller must then stop the shard.
type State struct {
	keys   keySpace
	window int64 // microseconds
	grace  int64 // microseconds
	rows   *rowCache
	expiry *queue
	dedupe *dedupeTable
	buf    []byte
}

// Open returns the state stored in view. It performs at most two seeks per slot.
func Open(cfg Config, view kv.Reader) (*State, error) {
	cfg = cfg.withDefaults()
	keys := cfg.keys()
	if cfg.Prefix == nil || keys.slots() < 1 {
		return nil, fmt.Errorf("counter: Config.Prefix is nil or the slot range [%d, %d) is empty", cfg.FirstSlot, cfg.EndSlot)
	}
	expiry, err := openQueue(keys, kindExpiry, view)
	if err != nil {
		return nil, err
	}
	window := cfg.Window.Microseconds()
	table, err := openDedupeTable(keys, window, view)
	if err != nil {
		return nil, err
	}
	return &State{
		keys: keys, window: window, grace: max(0, cfg.SweepGrace.Microseconds()),
		rows:   newRowCache(view, max(1, cfg.CacheRows/2), cfg.OnWrite),
		expiry: expiry, dedupe: table,
	}, nil
}

// Incr applies an increment. If it has a request ID, a retry within Config.Window returns the
// original result and is not applied again.
func (s *State) Incr(in Increment, clk Clock) (Result, error) {
	if err := s.prepareWrite(in.Ref, clk); err != nil {
		return Result{}, err
	}
	if in.RequestID == "" {
		return s.add(&in, clk.Now)
	}
	s.buf = in.appendArgs(s.buf[:0])
	req := Request{Slot: in.Slot, ID: in.RequestID, Ordinal: in.Ordinal, Args: s.buf}
	return s.deduplicate(req, clk, func() (Result, error) { return s.add(&in, clk.Now) })
}

func (s *State) add(in *Increment, now int64) (Result, error) {
	row, err := s.loadLive(in.Ref, now)
	if err != nil {
		return Result{}, err
	}
	c := row.get(in.Field)
	if in.ExpireAt != 0 && in.ExpireAt <= now {
		return Result{Value: c.Value, Outcome: ExpiryInPast}, nil
	}
	sum, outcome := in.Caps.Intersect(in.Schema).add(c.Value, in.Delta)
	if outcome == Applied && in.Quota != nil {
		if resetAt, err := s.consume(in.Ref, in.Quota, in.Delta, now); resetAt != 0 || err != nil {
			return Result{Value: resetAt, Outcome: QuotaExceeded}, err
		}
	}
	if outcome == Applied {
		at := c.ExpireAt
		if at == 0 {
			at = in.ExpireAt
		}
		s.put(row, in.Ref, sum, at)
	}
	return Result{Value: sum, Outcome: outcome}, nil
}

// Set overwrites the value and expiry of a counter.
func (s *State) Set(a Assignment, clk Clock) (Outcome, error) {
	if err := s.prepareWrite(a.Ref, clk); err != nil {
		return 0, err
	}
	if a.ExpireAt != 0 && a.ExpireAt <= clk.Now {
		return ExpiryInPast, nil
	}
	if !a.Schema.Contains(a.Value) {
		return Capped, nil
	}
	row, err := s.loadLive(a.Ref, clk.Now)
	if err != nil {
		return 0, err
	}
	s.put(row, a.Ref, a.Value, a.ExpireAt)
	return Applied, nil
}

// Delete removes a counter and reports whether it existed.
func (s *State) Delete(ref Ref, clk Clock) (existed bool, err error) {
	if err := s.prepareWrite(ref, clk); err != nil {
		return false, err
	}
	row, err := s.loadLive(ref, clk.Now)
	if err != nil || !row.get(ref.Field).Exists {
		return false, err
	}
	s.remove(row, ref)
	return true, nil
}

// Get reads a counter. now is the leader-assigned time (Clock.Now) that determines whether the
// counter has expired.
func (s *State) Get(ref Ref, now int64) (Counter, error) {
	if err := s.checkRef(ref); err != nil {
		return Counter{}, err
	}
	row, err := s.rows.load(ref.Row)
	if err != nil {
		return Counter{}, err
	}
	return row.at(ref.Field, now), nil
}

// GetAndMark is like Get, but also reports whether this is the first call for this counter and
// epoch. It lets the caller emit only one change record per counter. epoch is a number that the
// caller must change after each batch.
func (s *State) GetAndMark(ref Ref, now int64, epoch uint64) (c Counter, first bool, err error) {
	if err := s.checkRef(ref); err != nil {
		return Counter{}, false, err
	}
	row, err := s.rows.load(ref.Row)
	if err != nil {
		return Counter{}, false, err
	}
	return row.at(ref.Field, now), row.marks.mark(epoch, ref.Field), nil
}

// ApplyDerived adds delta to a counter that is computed from edges. Such a counter has no bounds or
// expiry, and clients cannot write it. Its value may be negative temporarily, because deltas can
// arrive out of order. A counter that reaches 0 is deleted. Overflow is reported as corruption.
func (s *State) ApplyDerived(ref Ref, delta int64) (value int64, err error) {
	if err := s.checkRef(ref); err != nil {
		return 0, err
	}
	row, err := s.rows.load(ref.Row)
	if err != nil {
		return 0, err
	}
	c := row.get(ref.Field)
	sum, outcome := Bounds{}.add(c.Value, delta)
	if outcome != Applied || c.ExpireAt != 0 {
		return 0, kv.Corruptionf("derived %v has value %d and expiry %d: cannot add %d, because a derived counter must not overflow or have an expiry", ref, c.Value, c.ExpireAt, delta)
	}
	if sum == 0 {
		s.remove(row, ref)
	} else {
		s.put(row, ref, sum, 0)
	}
	return sum, nil
}

// Once deduplicates an internal operation. It returns true the first time it sees a name, and false for
// repeats within Config.Window. To avoid collisions, name must not be a valid client request ID.
func (s *State) Once(slot uint16, name string, clk Clock) (bool, error) {
	if _, known, err := s.dedupe.find(slot, name, 0, clk.Elapsed); known || err != nil {
		return false, err
	}
	s.dedupe.add(slot, name, 0, dedupeRecord{outcome: Applied, elapsed: clk.Elapsed})
	return true, nil
}

// Sweep removes expired counters and expired deduplication records, oldest first, and returns the total
// number removed. limit applies to each kind separately. Sweep only frees space, because reads already
// ignore expired entries. The leader proposes a sweep when NextExpiry or NextDedupeExpiry is reached.
func (s *State) Sweep(clk Clock, limit int) (removed int, err error) {
	expired, err := s.sweep(s.expiry, clk.Now, limit, func(slot uint16, grace int64, left int) (int, error) {
		return s.expire(slot, clk.Now, grace, left)
	})
	if err != nil {
		return 0, err
	}
	records, err := s.sweep(s.dedupe.expiry, clk.Elapsed-s.window, limit, func(slot uint16, grace int64, left int) (int, error) {
		return s.dedupe.expire(slot, clk.Elapsed, grace, left)
	})
	return expired + records, err
}

func (s *State) sweep(q *queue, until int64, limit int, drain func(slot uint16, grace int64, left int) (int, error)) (int, error) {
	removed := 0
	for removed < limit {
		i, bound := q.minBound()
		if bound > until || bound == Never {
			break
		}
		// All replicas must choose the same slot, but their cached bounds differ. With this grace
		// period, drain only corrects a bound that is too low and removes nothing.
		n, err := drain(s.keys.first+uint16(i), until-bound, limit-removed)
		if err != nil {
			return removed, err
		}
		removed += n
	}
	return removed, nil
}

// NextExpiry returns a time, in Unix microseconds, before which no counter expires. The result may
// be Never.
func (s *State) NextExpiry() int64 {
	_, at := s.expiry.minBound()
	return at
}

// NextDedupeExpiry returns a value of Clock.Elapsed before which no deduplication record expires.
// The result may be Never.
func (s *State) NextDedupeExpiry() int64 {
	if _, at := s.dedupe.expiry.minBound(); at != Never {
		return at + s.window
	}
	return Never
}

// WriteBatch adds all buffered changes to b in a deterministic order. The caller must not modify s
// until it has called BatchCommitted.
func (s *State) WriteBatch(b kv.Batch) error {
	if err := s.rows.writeBatch(b); err != nil {
		return fmt.Errorf("write counter rows: %w", err)
	}
	if err := s.expiry.writeBatch(b); err != nil {
		return fmt.Errorf("write counter expiry queue: %w", err)
	}
	if err := s.dedupe.writeBatch(b); err != nil {
		return fmt.Errorf("write counter dedupe records: %w", err)
	}
	return nil
}

// BatchCommitted clears the buffered changes after the batch from WriteBatch has been committed.
// view must include that batch.
func (s *State) BatchCommitted(view kv.Reader) {
	s.rows.batchCommitted(view)
	s.expiry.batchCommitted(view)
	s.dedupe.batchCommitted(view)
}

// prepareWrite validates ref and removes a few expired entries from its slot.
func (s *State) prepareWrite(ref Ref, clk Clock) error {
	if err := s.checkRef(ref); err != nil {
		return err
	}
	return s.cleanUp(ref.Slot, clk)
}

// cleanUp removes a few of the slot's expired entries that Sweep has not removed yet.
func (s *State) cleanUp(slot uint16, clk Clock) error {
	if _, err := s.expire(slot, clk.Now, s.grace, inlineCounterCleanup); err != nil {
		return err
	}
	_, err := s.dedupe.expire(slot, clk.Elapsed, s.grace, inlineDedupeCleanup)
	return err
}

// checkRef returns an error if ref is invalid. It is only a safeguard, because the caller must
// validate ref before proposing the command.
func (s *State) checkRef(ref Ref) error {
	if ref.Field >= MaxFields || len(ref.Row) == 0 || len(ref.Row) > MaxRowKey || !s.keys.owns(ref.Slot) {
		return fmt.Errorf("invalid %v in slot %d: the slot must be in [%d, %d), the field below %d, and the row key 1 to %d bytes",
			ref, ref.Slot, s.keys.first, s.keys.end, MaxFields, MaxRowKey)
	}
	return nil
}

// expire removes up to limit expired counters from slot. It does nothing unless the oldest one
// expired at least grace microseconds ago.
func (s *State) expire(slot uint16, now, grace int64, limit int) (int, error) {
	popped, err := s.expiry.pop(slot, now-grace, now, limit)
	if err != nil {
		return 0, err
	}
	for _, e := range popped {
		field, key, err := parseExpirySuffix(e.suffix)
		if err != nil {
			return 0, err
		}
		row, err := s.rows.load(key)
		if err != nil {
			return 0, err
		}
		if row.get(field).ExpireAt != e.time {
			return 0, kv.Corruptionf("counter row %x field %d expires at %d, but its expiry queue entry has time %d",
				key, field, row.get(field).ExpireAt, e.time)
		}
		row.clear(field)
		s.rows.markDirty(row)
	}
	return len(popped), nil
}

// loadLive loads the row of ref, first removing the counter if it has expired.
func (s *State) loadLive(ref Ref, now int64) (*cachedRow, error) {
	row, err := s.rows.load(ref.Row)
	if err != nil {
		return nil, err
	}
	if at := row.get(ref.Field).ExpireAt; at != 0 && at <= now {
		s.remove(row, ref)
	}
	return row, nil
}

// put sets a counter's value and expiry time, and updates the expiry queue to match.
func (s *State) put(row *cachedRow, ref Ref, value, expireAt int64) {
	if old := row.get(ref.Field).ExpireAt; old != expireAt {
		s.cancelExpiry(row, ref)
		if expireAt != 0 {
			s.expiry.add(ref.Slot, expireAt, []byte{byte(ref.Field)}, ref.Row)
		}
	}
	row.set(ref.Field, value, expireAt)
	s.rows.markDirty(row)
}

func (s *State) remove(row *cachedRow, ref Ref) {
	if !row.get(ref.Field).Exists {
		return
	}
	s.cancelExpiry(row, ref)
	row.clear(ref.Field)
	s.rows.markDirty(row)
}

func (s *State) cancelExpiry(row *cachedRow, ref Ref) {
	if at := row.get(ref.Field).ExpireAt; at != 0 {
		s.expiry.remove(ref.Slot, at, []byte{byte(ref.Field)}, ref.Row)
	}
}

// parseExpirySuffix splits the suffix of an expiry queue key into a field index and a row key. The
// returned key shares memory with suffix.
func parseExpirySuffix(suffix []byte) (field uint16, key []byte, err error) {
	if len(suffix) < 2 || suffix[0] >= MaxFields {
		return 0, nil, kv.Corruptionf("invalid counter expiry entry %x", suffix)
	}
	return uint16(suffix[0]), suffix[1:], nil
}
