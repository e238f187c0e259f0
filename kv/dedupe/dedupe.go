// Package dedupe saves the results of a shard's recent writes by request ID, so that a retry gets the
// original result and is not applied again. The caller defines the encoding of a result.
//
// The package is deterministic and takes the time as an argument. An expired record is never
// visible, whether or not it has been removed. The number of records is bounded only by the write
// rate multiplied by [Window]. A fixed limit would force a shard to reject writes to popular
// counters once it was reached.
//
// # Rows
//
// Sizes in bytes are in brackets, and integers are big-endian. Each record also has an entry in an
// expiry queue, whose time is the record's elapsed time and whose name is the record's name.
//
//	name   = length [1] | request ID | ordinal [4]
//	key    = Config.RecordPrefix(slot) | name
//	record = version 2 [1] | argument hash [8] | elapsed time [8] | result
package dedupe

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/expiry"
)

const (
	// Window is how long a request ID is remembered, in microseconds. It affects the replicated state.
	Window = 10 * 60 * 1_000_000
	// MaxID is the maximum length of a request ID in bytes.
	MaxID = 64

	// cleanUpLimit is how many expired records each request removes if Sweep falls behind. A request
	// creates at most one, so the backlog shrinks.
	cleanUpLimit = 4

	recordVersion     = 2
	recordHeaderBytes = 17
)

// Config locates the rows of a shard's request IDs.
type Config struct {
	Expiry expiry.Keys
	// RecordPrefix appends the key prefix of a slot's records to dst.
	RecordPrefix func(dst []byte, slot uint16) []byte
}

// Clock is the time at which a command is applied, in microseconds. Both fields come from the Raft
// log and never decrease.
type Clock struct {
	Now     int64 // leader-assigned time since the Unix epoch ("log time")
	Elapsed int64 // measures Window; never advances faster than real time
}

// Request identifies one write within a client's request.
type Request struct {
	slot    uint16
	id      string
	ordinal uint32
	hash    uint64
}

// NewRequest returns the write with the given index in a request. args encodes the arguments that
// must be identical in a retry.
func NewRequest(slot uint16, id string, ordinal uint32, args []byte) Request {
	sum := sha256.Sum256(args)
	return Request{slot, id, ordinal, binary.BigEndian.Uint64(sum[:])}
}

// Status tells the caller of Table.Find what to do with a write.
type Status uint8

// The caller applies a write only if its status is New.
const (
	New    Status = iota + 1
	Retry         // the write has a saved result
	Reused        // the request ID was already used with different arguments
	TooOld        // the request ID is a UUIDv7 that is older than Window
)

// Table holds a shard's records as buffered changes on top of the stored data. It is not safe for
// concurrent use. After an error, the caller must stop the shard.
type Table struct {
	cfg     Config
	view    kv.Reader
	queue   *expiry.Queue
	pending map[string][]byte // records modified since the last batch; nil means deleted
	key     []byte
	buf     []byte
}

// Open returns the table that is stored in view.
func Open(cfg Config, view kv.Reader) (t *Table, err error) {
	t = &Table{cfg: cfg, view: view, pending: map[string][]byte{}}
	t.queue, err = expiry.Open(cfg.Expiry, view, func(slot uint16, _ int64, name []byte) error {
		t.key = append(cfg.RecordPrefix(t.key[:0], slot), name...)
		t.pending[string(t.key)] = nil
		return nil
	})
	return t, err
}

// setKey sets t.key to the key of the request's record, and returns the name in it. The length
// prefix prevents collisions if one ID is a prefix of another.
func (t *Table) setKey(req Request) (name []byte) {
	t.key = t.cfg.RecordPrefix(t.key[:0], req.slot)
	start := len(t.key)
	t.key = binary.BigEndian.AppendUint32(append(append(t.key, byte(len(req.id))), req.id...), req.ordinal)
	return t.key[start:]
}

// Find returns the status of a write. For a Retry, it also returns the saved result, which is valid
// until the next call.
func (t *Table) Find(req Request, clk Clock) (_ Status, result []byte, err error) {
	if !t.cfg.Expiry.Owns(req.slot) || len(req.id) > MaxID {
		return 0, nil, fmt.Errorf("request %q: the ID exceeds %d bytes, or the shard does not own slot %d",
			req.id, MaxID, req.slot)
	}
	if err := t.queue.CleanUp(req.slot, clk.Elapsed-Window, cleanUpLimit); err != nil {
		return 0, nil, err
	}
	name := t.setKey(req)
	switch rec, found, err := t.read(t.key); {
	case err != nil:
		return 0, nil, fmt.Errorf("request %q of slot %d: %w", req.id, req.slot, err)
	case !found:
	case rec.elapsed+Window <= clk.Elapsed: // The status must not depend on when Sweep last ran.
		t.queue.Remove(req.slot, rec.elapsed, name)
		t.pending[string(t.key)] = nil
	case rec.hash != req.hash:
		return Reused, nil, nil
	default:
		return Retry, rec.result, nil
	}
	// An old request could be a retry whose record has expired, and would then be applied twice.
	if at, ok := uuidV7Time(req.id); ok && at < clk.Now-Window {
		return TooOld, nil, nil
	}
	return New, nil, nil
}

func (t *Table) read(key []byte) (rec record, found bool, err error) {
	row, found := t.pending[string(key)]
	if !found {
		row, err = t.view.Get(t.buf[:0], key)
		t.buf = row
	}
	if found && row == nil || errors.Is(err, kv.ErrNotFound) {
		return rec, false, nil
	}
	if err == nil {
		rec, err = parseRecord(row)
	}
	return rec, true, err
}

// Save copies the result of a write whose status was New, and keeps it for the duration of Window.
func (t *Table) Save(req Request, clk Clock, result []byte) {
	t.queue.Add(req.slot, clk.Elapsed, t.setKey(req))
	t.pending[string(t.key)] = record{req.hash, clk.Elapsed, result}.encode()
}

// Sweep removes up to limit expired records and returns their number. It only frees space. The
// leader proposes a sweep when NextExpiry is reached.
func (t *Table) Sweep(clk Clock, limit int) (int, error) {
	return t.queue.Sweep(clk.Elapsed-Window, limit)
}

// NextExpiry returns a value of Clock.Elapsed before which no record expires, or expiry.Never.
func (t *Table) NextExpiry() int64 { return min(t.queue.Next(), expiry.Never-Window) + Window }

// PendingRows returns the number of rows that the next batch will write.
func (t *Table) PendingRows() int { return len(t.pending) + t.queue.PendingRows() }

// WriteBatch adds all buffered changes to b in a deterministic order. The caller must not modify t
// until it has called BatchCommitted.
func (t *Table) WriteBatch(b kv.Batch) (err error) {
	for _, key := range slices.Sorted(maps.Keys(t.pending)) {
		if row := t.pending[key]; row == nil {
			err = b.Delete([]byte(key))
		} else {
			err = b.Set([]byte(key), row)
		}
		if err != nil {
			return err
		}
	}
	return t.queue.WriteBatch(b)
}

// BatchCommitted clears the buffered changes after the batch from WriteBatch has been committed.
// view must include that batch.
func (t *Table) BatchCommitted(view kv.Reader) {
	t.view = view
	t.queue.BatchCommitted(view)
	clear(t.pending)
}

type record struct {
	hash    uint64 // hash of the arguments, to detect a reused request ID
	elapsed int64  // Clock.Elapsed at creation
	result  []byte
}

func (r record) encode() []byte {
	b := append(make([]byte, 0, recordHeaderBytes+len(r.result)), recordVersion)
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, r.hash), uint64(r.elapsed))
	return append(b, r.result...)
}

func parseRecord(b []byte) (record, error) {
	if len(b) < recordHeaderBytes || b[0] != recordVersion {
		return record{}, kv.Corruptionf("invalid dedupe record %x", b)
	}
	return record{binary.BigEndian.Uint64(b[1:]), int64(binary.BigEndian.Uint64(b[9:])), b[recordHeaderBytes:]}, nil
}

// CheckSlot verifies that a slot's records are well formed and match its expiry queue. It passes
// inconsistencies to report and returns only read errors.
func CheckSlot(cfg Config, view kv.Reader, slot uint16, report func(error)) error {
	err := cfg.Expiry.CheckEntries(view, slot, report, func(_ uint16, time int64, name []byte) error {
		_, err := view.Get(nil, append(cfg.RecordPrefix(nil, slot), name...))
		if errors.Is(err, kv.ErrNotFound) {
			report(fmt.Errorf("slot %d: request %x is queued for expiry with time %d, but has no dedupe record",
				slot, name, time))
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}
	prefix := cfg.RecordPrefix(nil, slot)
	return kv.ForEach(view, kv.PrefixSpan(prefix), func(key, value []byte) error {
		name := key[len(prefix):]
		rec, err := parseRecord(value)
		if err != nil {
			report(fmt.Errorf("slot %d: request %x: %w", slot, name, err))
			return nil
		}
		return cfg.Expiry.RequireEntry(view, slot, rec.elapsed, name, fmt.Sprintf("dedupe record %x", name), report)
	})
}
