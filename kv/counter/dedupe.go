package counter

import (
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
	countNotLoaded      = -1 // in dedupeTable.counts, a count not yet read from the store
)

// dedupeRecord is the saved result of an increment that has a request ID.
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

// dedupeTable stores the results of recent requests, so that retries are not applied twice.
type dedupeTable struct {
	keys        keySpace
	view        kv.Reader
	window      int64 // microseconds
	limit       int   // maximum records per slot
	expiry      *queue
	pending     map[string][]byte // records modified since the last batch; nil means deleted
	counts      []int             // number of records per slot, or countNotLoaded
	dirtyCounts map[uint16]bool   // slots whose count changed since the last batch
	key         []byte
	suffix      []byte
	buf         []byte
}

func openDedupeTable(keys keySpace, window int64, limit int, view kv.Reader) (*dedupeTable, error) {
	expiry, err := openQueue(keys, kindDedupeExpiry, view)
	if err != nil {
		return nil, err
	}
	d := &dedupeTable{
		keys: keys, view: view, window: window, limit: limit, expiry: expiry,
		pending:     make(map[string][]byte),
		counts:      make([]int, keys.slots()),
		dirtyCounts: make(map[uint16]bool),
	}
	for i := range d.counts {
		d.counts[i] = countNotLoaded
	}
	return d, nil
}

// find returns the record of a request. It deletes an expired record and reports it as absent, so
// the result does not depend on when Sweep last ran.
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
	return dedupeRecord{}, false, d.drop(slot, d.suffix)
}

func (d *dedupeTable) read(slot uint16, suffix []byte) ([]byte, error) {
	d.key = append(d.keys.appendPrefix(d.key[:0], slot, kindDedupe), suffix...)
	if row, ok := d.pending[string(d.key)]; ok {
		return row, nil
	}
	return d.get(d.key)
}

// get reads a stored row into d.buf. It returns nil if the key is absent.
func (d *dedupeTable) get(key []byte) ([]byte, error) {
	row, err := d.view.Get(d.buf[:0], key)
	if errors.Is(err, kv.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("counter row %x: %w", key, err)
	}
	d.buf = row
	return row, nil
}

// add saves the result of a request that has no record yet.
func (d *dedupeTable) add(slot uint16, id string, ordinal uint32, rec dedupeRecord) error {
	d.suffix = appendRequest(d.suffix[:0], id, ordinal)
	d.key = append(d.keys.appendPrefix(d.key[:0], slot, kindDedupe), d.suffix...)
	d.pending[string(d.key)] = rec.append(nil)
	d.expiry.add(slot, rec.elapsed, d.suffix)
	return d.addCount(slot, 1)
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
		if err := d.drop(slot, e.suffix); err != nil {
			return 0, err
		}
	}
	return len(popped), nil
}

func (d *dedupeTable) drop(slot uint16, suffix []byte) error {
	d.key = append(d.keys.appendPrefix(d.key[:0], slot, kindDedupe), suffix...)
	d.pending[string(d.key)] = nil
	return d.addCount(slot, -1)
}

// isFull reports whether slot is still at its limit after removing a few expired records.
func (d *dedupeTable) isFull(slot uint16, elapsed int64) (bool, error) {
	n := &d.counts[slot-d.keys.first]
	if err := d.addCount(slot, 0); err != nil || *n < d.limit {
		return false, err
	}
	_, err := d.expire(slot, elapsed, 0, inlineDedupeCleanup)
	return *n >= d.limit, err
}

// addCount adds delta to the record count of slot, loading the count if necessary.
func (d *dedupeTable) addCount(slot uint16, delta int) error {
	n := &d.counts[slot-d.keys.first]
	if *n == countNotLoaded {
		row, err := d.get(d.keys.appendPrefix(nil, slot, kindDedupeCount))
		if err != nil {
			return err
		}
		stored, err := parseCount(row)
		if err != nil {
			return fmt.Errorf("slot %d: %w", slot, err)
		}
		*n = stored
	}
	if *n+delta < 0 {
		return kv.Corruptionf("slot %d has more dedupe records than its stored count of %d", slot, *n)
	}
	if delta != 0 {
		*n += delta
		d.dirtyCounts[slot] = true
	}
	return nil
}

// parseCount decodes a record count. A nil row means 0.
func parseCount(row []byte) (int, error) {
	if row == nil {
		return 0, nil
	}
	if len(row) != 8 {
		return 0, kv.Corruptionf("malformed dedupe record count %x", row)
	}
	n := binary.BigEndian.Uint64(row)
	if n == 0 || n > 1<<32 {
		return 0, kv.Corruptionf("dedupe record count %d is out of range", n)
	}
	return int(n), nil
}

func (d *dedupeTable) writeBatch(b kv.Batch) error {
	for _, key := range slices.Sorted(maps.Keys(d.pending)) {
		if err := setOrDelete(b, []byte(key), d.pending[key]); err != nil {
			return err
		}
	}
	for _, slot := range slices.Sorted(maps.Keys(d.dirtyCounts)) {
		var row []byte
		if n := d.counts[slot-d.keys.first]; n > 0 {
			row = binary.BigEndian.AppendUint64(nil, uint64(n))
		}
		if err := setOrDelete(b, d.keys.appendPrefix(nil, slot, kindDedupeCount), row); err != nil {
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
	clear(d.dirtyCounts)
}

// uuidV7Time returns the Unix timestamp of a version 7 UUID (RFC 9562). It accepts only the
// 36-character form with dashes, because one in 64 plain hex hashes looks like such a UUID.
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
