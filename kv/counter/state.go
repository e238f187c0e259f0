package counter

import (
	"fmt"
	"time"

	"github.com/lianadb/liana/kv"
)

// Rows removed on the way of one operation on a slot, where Sweep has left them
// for too long: more than one operation adds, so that they get fewer, and few
// enough to cost little.
const (
	inlineCounterCleanup = 8
	inlineDedupeCleanup  = 4
)

// Config of a State. Window, MaxDedupeRecords and Overdue decide what the state machine
// does: they must be the same on all replicas and for all of a log.
type Config struct {
	// Prefix appends what the keys of the rows of a slot that belong to this
	// package begin with; nothing else may lie under it. Different for each slot,
	// and none is the beginning of another.
	Prefix func(dst []byte, slot uint16) []byte
	// FirstSlot and EndSlot are the shard's slots, EndSlot not included.
	FirstSlot, EndSlot uint16
	// Window is how long the answer to a request id is kept. Default 10 minutes.
	Window time.Duration
	// MaxDedupeRecords is how many answers a slot keeps at once. Default 262,144: 430
	// increments with an id per second on one slot, all the time.
	MaxDedupeRecords int
	// SweepGrace is how long past its time a row must be before operations on its slot
	// help Sweep to remove it: Sweep pays for a scan once a slot, they once each.
	// Default 5 s; negative: no time at all.
	SweepGrace time.Duration
	// CacheRows bounds the rows kept decoded between cuts. Default 32,768, about
	// 150 bytes each where a row has one field. It changes speed only.
	CacheRows int
}

func (c Config) withDefaults() Config {
	if c.Window == 0 {
		c.Window = 10 * time.Minute
	}
	if c.MaxDedupeRecords == 0 {
		c.MaxDedupeRecords = 1 << 18
	}
	if c.SweepGrace == 0 {
		c.SweepGrace = 5 * time.Second
	}
	if c.CacheRows == 0 {
		c.CacheRows = 1 << 15
	}
	return c
}

func (c Config) keys() keySpace {
	return keySpace{prefix: c.Prefix, first: c.FirstSlot, end: c.EndSlot}
}

// State is the counters of a shard as the apply goroutine sees them: the working
// set over the view of the last cut. It is rebuilt from the view by Open, at any
// cut, with the same answers from there on.
//
// An error of a method is a fault of storage or corruption and the shard stops;
// what a command did wrong is an Outcome.
type State struct {
	keys   keySpace
	window int64 // µs
	grace  int64 // µs
	rows   *rowCache
	expiry *queue
	dedupe *dedupeTable
	buf    []byte
}

// Open returns the state stored in view. It reads two rows a slot.
func Open(cfg Config, view kv.Reader) (*State, error) {
	cfg = cfg.withDefaults()
	keys := cfg.keys()
	if cfg.Prefix == nil || keys.slots() < 1 {
		return nil, fmt.Errorf("counter: no prefix, or slots %d to %d", cfg.FirstSlot, cfg.EndSlot)
	}
	expiry, err := openQueue(keys, kindExpiry, view)
	if err != nil {
		return nil, err
	}
	window := cfg.Window.Microseconds()
	table, err := openDedupeTable(keys, window, cfg.MaxDedupeRecords, view)
	if err != nil {
		return nil, err
	}
	return &State{
		keys: keys, window: window, grace: max(0, cfg.SweepGrace.Microseconds()),
		rows:   newRowCache(view, max(1, cfg.CacheRows/2)),
		expiry: expiry, dedupe: table,
	}, nil
}

// Incr applies one increment. With a request id it is applied at most once in
// the window, and a repeated call gets the first answer.
func (s *State) Incr(in Increment, clk Clock) (Result, error) {
	if err := s.prepareWrite(in.Ref, clk); err != nil {
		return Result{}, err
	}
	if in.RequestID == "" {
		return s.add(&in, clk.Now)
	}
	if len(in.RequestID) > MaxRequestID {
		return Result{}, fmt.Errorf("%v: request id of %d bytes reached the state machine", in.Ref, len(in.RequestID))
	}
	var hash uint64
	s.buf, hash = in.hash(s.buf)
	prior, ok, err := s.dedupe.find(in.Slot, in.RequestID, in.Ordinal, clk.Elapsed)
	switch {
	case err != nil:
		return Result{}, err
	case ok && prior.hash != hash:
		return Result{Outcome: IDReused}, nil
	case ok:
		return Result{Value: prior.value, Outcome: prior.outcome, Repeated: true}, nil
	}
	// An id that tells its age may have been forgotten already.
	if at, ok := uuidV7Time(in.RequestID); ok && at < clk.Now-s.window {
		return Result{Outcome: IDTooOld}, nil
	}
	full, err := s.dedupe.isFull(in.Slot, clk.Elapsed)
	if full || err != nil {
		return Result{Outcome: DedupeFull}, err
	}
	res, err := s.add(&in, clk.Now)
	if err != nil || !res.Outcome.isRecorded() {
		return res, err
	}
	return res, s.dedupe.add(in.Slot, in.RequestID, in.Ordinal,
		dedupeRecord{outcome: res.Outcome, value: res.Value, hash: hash, elapsed: clk.Elapsed})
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
	if outcome == Applied {
		at := c.ExpireAt
		if at == 0 {
			at = in.ExpireAt
		}
		s.put(row, in.Ref, sum, at)
	}
	return Result{Value: sum, Outcome: outcome}, nil
}

// Set gives a counter a value and an expiry, whatever it had.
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

// Delete removes a counter and says whether there was one.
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

// Get reads a counter as of log time now.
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

// GetAndMark is Get for who tells each counter once: first is false where it was told under this
// number before. Between two numbers nothing is cut.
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

// ApplyDerived adds delta to a derived metric, which has no caps and no expiry and
// to which clients cannot write; it may pass through negative values while
// deltas arrive in another order. At 0 it is absent, and a row without a present
// field is removed. A sum past 64 bits means that the deltas are wrong.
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
		return 0, kv.Corruptionf("derived %v at %d, expiry %d: adding %d", ref, c.Value, c.ExpireAt, delta)
	}
	if sum == 0 {
		s.remove(row, ref)
	} else {
		s.put(row, ref, sum, 0)
	}
	return sum, nil
}

// Once reports whether what has this name is to be done: within the window, the first time
// that it is asked. A name is a request id that no client can give.
func (s *State) Once(slot uint16, name string, clk Clock) (bool, error) {
	if _, known, err := s.dedupe.find(slot, name, 0, clk.Elapsed); known || err != nil {
		return false, err
	}
	if full, err := s.dedupe.isFull(slot, clk.Elapsed); full || err != nil {
		return false, err
	}
	return true, s.dedupe.add(slot, name, 0, dedupeRecord{outcome: Applied, elapsed: clk.Elapsed})
}

// Sweep removes up to limit expired counters and as many answers past their
// window, oldest first, and returns how many it removed. Reads never see an
// expired counter nor a retry an old answer, so this only frees space. The leader
// proposes it, at most once a second, when NextExpiry or NextDedupeExpiry has come, and
// at once again where it removed limit or more.
func (s *State) Sweep(clk Clock, limit int) (removed int, err error) {
	expired, err := s.sweep(s.expiry, clk.Now, limit, func(slot uint16, left int) (int, error) {
		return s.expire(slot, clk.Now, 0, left)
	})
	if err != nil {
		return 0, err
	}
	records, err := s.sweep(s.dedupe.expiry, clk.Elapsed-s.window, limit, func(slot uint16, left int) (int, error) {
		return s.dedupe.expire(slot, clk.Elapsed, 0, left)
	})
	return expired + records, err
}

func (s *State) sweep(q *queue, until int64, limit int, drain func(slot uint16, left int) (int, error)) (int, error) {
	removed := 0
	for removed < limit {
		slot, ok, err := q.oldest(until)
		if err != nil || !ok {
			return removed, err
		}
		n, err := drain(slot, limit-removed)
		if err != nil {
			return removed, err
		}
		removed += n
	}
	return removed, nil
}

// NextExpiry is a log time before which no counter expires, or Never. Some
// counter may expire only later; Sweep makes it exact.
func (s *State) NextExpiry() int64 {
	_, at := s.expiry.minBound()
	return at
}

// NextDedupeExpiry is a time of the dedupe clock before which no answer leaves its
// window, or Never.
func (s *State) NextDedupeExpiry() int64 {
	if _, at := s.dedupe.expiry.minBound(); at != Never {
		return at + s.window
	}
	return Never
}

// WriteBatch writes all changes since the last cut into b, in an order that depends on
// them alone. Nothing is applied between Cut and Published.
func (s *State) WriteBatch(b kv.Batch) error {
	if err := s.rows.writeBatch(b); err != nil {
		return fmt.Errorf("counter rows: %w", err)
	}
	if err := s.expiry.writeBatch(b); err != nil {
		return fmt.Errorf("counter expiry: %w", err)
	}
	if err := s.dedupe.writeBatch(b); err != nil {
		return fmt.Errorf("counter answers: %w", err)
	}
	return nil
}

// BatchCommitted ends a cut: view reads the state that the batch of the last Cut
// brought about. It may be the same Store each time.
func (s *State) BatchCommitted(view kv.Reader) {
	s.rows.batchCommitted(view)
	s.expiry.batchCommitted(view)
	s.dedupe.batchCommitted(view)
}

// prepareWrite checks ref and removes a little of what is overdue in its slot.
func (s *State) prepareWrite(ref Ref, clk Clock) error {
	if err := s.checkRef(ref); err != nil {
		return err
	}
	if _, err := s.expire(ref.Slot, clk.Now, s.grace, inlineCounterCleanup); err != nil {
		return err
	}
	_, err := s.dedupe.expire(ref.Slot, clk.Elapsed, s.grace, inlineDedupeCleanup)
	return err
}

// checkRef guards what the caller has checked before the log.
func (s *State) checkRef(ref Ref) error {
	if ref.Field >= MaxFields || len(ref.Row) == 0 || len(ref.Row) > MaxRowKey || !s.keys.owns(ref.Slot) {
		return fmt.Errorf("%v of slot %d reached a state machine of slots [%d, %d), fields below %d, row keys of 1 to %d bytes",
			ref, ref.Slot, s.keys.first, s.keys.end, MaxFields, MaxRowKey)
	}
	return nil
}

// expire removes up to limit counters of slot whose time has come; none unless
// that of the first came overdue µs ago.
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
			return 0, kv.Corruptionf("counter row %x field %d expires at %d, its queue says %d",
				key, field, row.get(field).ExpireAt, e.time)
		}
		row.clear(field)
		s.rows.markDirty(row)
	}
	return len(popped), nil
}

// loadLive loads the row of ref and removes its field if that has expired.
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

// put sets a field and moves its entry in the expiry queue.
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

// parseExpirySuffix splits `field | row key`; both alias tail.
func parseExpirySuffix(suffix []byte) (field uint16, key []byte, err error) {
	if len(suffix) < 2 || suffix[0] >= MaxFields {
		return 0, nil, kv.Corruptionf("counter expiry %x", suffix)
	}
	return uint16(suffix[0]), suffix[1:], nil
}
