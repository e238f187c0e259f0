package counter

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/lianadb/liana/kv"
)

const (
	dedupeRecordVersion = 1
	dedupeRecordLen     = 26
)

// Request identifies one write within a client request, for deduplication.
type Request struct {
	Slot    uint16
	ID      string // 1 to MaxRequestID bytes
	Ordinal uint32 // index of the write within the request
	Args    []byte // encoding of the arguments that must be identical in a retry
}

// Deduplicate calls apply and keeps the result for the duration of Config.Window. If req is a
// retry, it returns the saved result instead. If the request ID is rejected, it returns the outcome
// IDReused or IDTooOld without calling apply. For writes other than increments, apply should return
// the outcome Applied and encode the real result in Value.
func (s *State) Deduplicate(req Request, clk Clock, apply func() (Result, error)) (Result, error) {
	if !s.keys.owns(req.Slot) {
		return Result{}, fmt.Errorf("request %q: the shard does not own slot %d", req.ID, req.Slot)
	}
	if err := s.cleanUp(req.Slot, clk); err != nil {
		return Result{}, err
	}
	return s.deduplicate(req, clk, apply)
}

func (s *State) deduplicate(req Request, clk Clock, apply func() (Result, error)) (Result, error) {
	if len(req.ID) > MaxRequestID {
		return Result{}, fmt.Errorf("slot %d: request ID is too long (%d bytes, limit is %d)", req.Slot, len(req.ID), MaxRequestID)
	}
	sum := sha256.Sum256(req.Args)
	hash := binary.BigEndian.Uint64(sum[:])
	prior, ok, err := s.dedupe.find(req.Slot, req.ID, req.Ordinal, clk.Elapsed)
	switch {
	case err != nil:
		return Result{}, err
	case ok && prior.hash != hash:
		return Result{Outcome: IDReused}, nil
	case ok:
		return Result{Value: prior.value, Outcome: prior.outcome, Repeated: true}, nil
	}
	// Reject a request ID whose timestamp is older than the deduplication window. The request could be
	// a retry whose dedupe record has expired, and would then be applied twice.
	if at, ok := uuidV7Time(req.ID); ok && at < clk.Now-s.window {
		return Result{Outcome: IDTooOld}, nil
	}
	res, err := apply()
	if err == nil && res.Outcome.isRecorded() {
		s.dedupe.add(req.Slot, req.ID, req.Ordinal, dedupeRecord{outcome: res.Outcome, value: res.Value, hash: hash, elapsed: clk.Elapsed})
	}
	return res, err
}

// dedupeRecord is the saved result of a write that has a request ID.
type dedupeRecord struct {
	outcome Outcome
	value   int64
	hash    uint64 // hash of the arguments, to detect a reused request ID
	elapsed int64  // Clock.Elapsed at creation
}

func (rec dedupeRecord) append(dst []byte) []byte {
	dst = append(dst, dedupeRecordVersion, byte(rec.outcome))
	dst = binary.BigEndian.AppendUint64(dst, uint64(rec.value))
	dst = binary.BigEndian.AppendUint64(dst, rec.hash)
	return binary.BigEndian.AppendUint64(dst, uint64(rec.elapsed))
}

func parseDedupeRecord(b []byte) (dedupeRecord, error) {
	if len(b) != dedupeRecordLen || b[0] != dedupeRecordVersion || !Outcome(b[1]).isRecorded() {
		return dedupeRecord{}, kv.Corruptionf("invalid dedupe record %x", b)
	}
	return dedupeRecord{
		outcome: Outcome(b[1]),
		value:   int64(binary.BigEndian.Uint64(b[2:])),
		hash:    binary.BigEndian.Uint64(b[10:]),
		elapsed: int64(binary.BigEndian.Uint64(b[18:])),
	}, nil
}

// appendRequest appends the key suffix of a dedupe record. The length prefix prevents collisions if
// one ID is a prefix of another.
func appendRequest(dst []byte, id string, ordinal uint32) []byte {
	dst = append(dst, byte(len(id)))
	dst = append(dst, id...)
	return binary.BigEndian.AppendUint32(dst, ordinal)
}

// dedupeTable stores the results of recent requests, so that retries are not applied twice. Its
// size is bounded only by the write rate multiplied by Config.Window. A fixed size limit would
// force it to reject writes to popular counters once it was full.
type dedupeTable struct {
	keys    keySpace
	view    kv.Reader
	window  int64 // microseconds
	expiry  *queue
	pending map[string][]byte // records modified since the last batch; nil means deleted
	key     []byte
	suffix  []byte
	buf     []byte
}

func openDedupeTable(keys keySpace, window int64, view kv.Reader) (*dedupeTable, error) {
	expiry, err := openQueue(keys, kindDedupeExpiry, view)
	if err != nil {
		return nil, err
	}
	return &dedupeTable{keys: keys, view: view, window: window, expiry: expiry, pending: make(map[string][]byte)}, nil
}

// find returns the saved result of a request. It deletes an expired result and reports it as
// absent, so that its behavior does not depend on when Sweep last ran.
func (d *dedupeTable) find(slot uint16, id string, ordinal uint32, elapsed int64) (dedupeRecord, bool, error) {
	d.suffix = appendRequest(d.suffix[:0], id, ordinal)
	row, err := d.read(slot, d.suffix)
	if err != nil || row == nil {
		return dedupeRecord{}, false, err
	}
	rec, err := parseDedupeRecord(row)
	if err != nil {
		return dedupeRecord{}, false, fmt.Errorf("request %q of slot %d: %w", id, slot, err)
	}
	if rec.elapsed+d.window > elapsed {
		return rec, true, nil
	}
	d.expiry.remove(slot, rec.elapsed, d.suffix)
	d.drop(slot, d.suffix)
	return dedupeRecord{}, false, nil
}

func (d *dedupeTable) read(slot uint16, suffix []byte) ([]byte, error) {
	d.key = append(d.keys.appendPrefix(d.key[:0], slot, kindDedupe), suffix...)
	if row, ok := d.pending[string(d.key)]; ok {
		return row, nil
	}
	row, err := d.view.Get(d.buf[:0], d.key)
	if errors.Is(err, kv.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("dedupe record %x: %w", d.key, err)
	}
	d.buf = row
	return row, nil
}

// add saves the result of a request that has no record yet.
func (d *dedupeTable) add(slot uint16, id string, ordinal uint32, rec dedupeRecord) {
	d.suffix = appendRequest(d.suffix[:0], id, ordinal)
	d.key = append(d.keys.appendPrefix(d.key[:0], slot, kindDedupe), d.suffix...)
	d.pending[string(d.key)] = rec.append(make([]byte, 0, dedupeRecordLen))
	d.expiry.add(slot, rec.elapsed, d.suffix)
}

// expire removes up to limit expired records from slot. It does nothing unless the oldest one
// expired at least grace microseconds ago.
func (d *dedupeTable) expire(slot uint16, elapsed, grace int64, limit int) (int, error) {
	until := elapsed - d.window
	popped, err := d.expiry.pop(slot, until-grace, until, limit)
	if err != nil {
		return 0, err
	}
	for _, e := range popped {
		d.drop(slot, e.suffix)
	}
	return len(popped), nil
}

func (d *dedupeTable) drop(slot uint16, suffix []byte) {
	d.key = append(d.keys.appendPrefix(d.key[:0], slot, kindDedupe), suffix...)
	d.pending[string(d.key)] = nil
}

func (d *dedupeTable) writeBatch(b kv.Batch) error {
	for _, key := range slices.Sorted(maps.Keys(d.pending)) {
		if err := setOrDelete(b, []byte(key), d.pending[key]); err != nil {
			return err
		}
	}
	return d.expiry.writeBatch(b)
}

// setOrDelete sets key to row, or deletes key if row is nil.
func setOrDelete(b kv.Batch, key, row []byte) error {
	if row == nil {
		return b.Delete(key)
	}
	return b.Set(key, row)
}

func (d *dedupeTable) batchCommitted(view kv.Reader) {
	d.view = view
	d.expiry.batchCommitted(view)
	clear(d.pending)
}

// uuidV7Time returns the Unix timestamp of a version 7 UUID (RFC 9562). It accepts only the
// 36-character form with dashes. Without the dashes, one in 64 random hex IDs would have the right
// version and variant bits by chance and be mistaken for such a UUID.
func uuidV7Time(id string) (micros int64, ok bool) {
	if len(id) != 36 || id[8] != '-' || id[13] != '-' || id[18] != '-' || id[23] != '-' ||
		id[14] != '7' || hexDigit(id[19])&^3 != 8 {
		return 0, false
	}
	var ms int64
	for i := range len(id) {
		if id[i] == '-' && (i == 8 || i == 13 || i == 18 || i == 23) {
			continue
		}
		v := hexDigit(id[i])
		if v < 0 {
			return 0, false
		}
		if i < 13 {
			ms = ms<<4 | int64(v)
		}
	}
	return ms * 1000, true
}

// hexDigit returns the value of a hexadecimal digit, or -1.
func hexDigit(c byte) int {
	switch {
	case c >= '0' && c <= '9':
		return int(c - '0')
	case c >= 'a' && c <= 'f':
		return int(c-'a') + 10
	case c >= 'A' && c <= 'F':
		return int(c-'A') + 10
	}
	return -1
}
