// Package dedupe saves the results of a shard's recent writes, so that a retry gets the original
// result and is not applied again. The caller defines the encoding of a result. The package is
// deterministic and takes the time as an argument.
//
// A write is identified by its index in a call, which is its ordinal, and by either a request ID or a
// writer ID and a sequence number.
//
// # Request IDs
//
// The result of each write is a record in the store, which costs a read, two rows and two later
// deletions. An expired record is never visible, whether or not it has been removed. The number of
// records is bounded only by the write rate multiplied by [Retention]. A fixed limit would force a shard
// to reject writes to popular counters once it was reached.
//
// # Writers
//
// A writer has a random ID, makes one call at a time, and gives its calls increasing sequence numbers
// (Ongaro, "Consensus: Bridging Theory and Practice", section 6.3). The table therefore keeps only
// the results of each writer's latest call. They are in memory, and a batch has one row for each
// writer that has changed. These rules ensure that no write is applied twice:
//
//   - A write with a lower sequence number than the writer's latest is [Expired].
//   - A writer is removed no earlier than [Retention] after its last result was saved. It needs no
//     registration, so its next call simply creates it again.
//   - A write without a saved result is [Expired] if its call began more than [MaxAge] ago. A call
//     whose result has been removed is older than Retention. The age is a sum of durations on monotonic
//     clocks, so clock skew does not matter. It omits the time that the attempt spent in the
//     network, which must be less than Retention minus MaxAge.
//   - Nothing is evicted. A result that does not fit in Config.WriterBytes becomes a record instead.
//     For the next Retention, writers that may be affected also look for records.
//
// # Rows
//
// Sizes in bytes are in brackets, and such integers are big-endian. Other integers are varints, which
// are signed if marked with ±. Each record also has an entry in an expiry queue, whose time is the
// record's elapsed time and whose name is the record's name.
//
//	name       = length [1] | request ID | ordinal [4]
//	             or 0 [1] | writer ID [16] | sequence number [8] | ordinal [4]
//	record key = Config.RecordPrefix(slot) | name
//	record     = version 2 [1] | argument hash [8] | elapsed time [8] | result
//	writer key = Config.WriterPrefix | writer ID [16]
//	writer     = version 1 [1] | sequence number | ±elapsed time | ±end of records
//	             | repeated (ordinal | argument hash | length | result)
package dedupe

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/expiry"
)

const (
	// Retention is how long a result is remembered, in microseconds. It affects the replicated state.
	Retention = 10 * 60 * 1_000_000
	// MaxAge is how long after its first attempt a writer's call may still be applied.
	MaxAge = Retention / 2 * time.Microsecond
	// MaxID is the maximum length of a request ID in bytes.
	MaxID = 64

	// cleanUpLimit is how many expired records each request removes if Sweep falls behind. A request
	// creates at most one, so the backlog shrinks.
	cleanUpLimit = 4

	recordVersion     = 2
	recordHeaderBytes = 17
)

// Config locates the rows of a shard's table.
type Config struct {
	Expiry expiry.Keys
	// RecordPrefix appends the key prefix of a slot's records to dst.
	RecordPrefix func(dst []byte, slot uint16) []byte
	// WriterPrefix is the key prefix of the shard's writers.
	WriterPrefix []byte
	// WriterBytes limits the memory for writers and their results. All replicas must use the same value.
	WriterBytes int
}

// Clock is the time at which a command is applied, in microseconds. All fields come from the Raft log.
type Clock struct {
	Now     int64 // leader-assigned time since the Unix epoch ("log time")
	Elapsed int64 // measures Retention; never decreases, and never advances faster than real time
	// RewoundFrom is the latest value from which Now has been set back, or 0.
	RewoundFrom int64
}

// mayHaveForgotten reports whether the record of a request that was created at the given time can have
// expired. After a rewind, that includes the requests of clients that shared the wrong clock.
func (c Clock) mayHaveForgotten(created int64) bool {
	if created < c.Now-Retention {
		return true
	}
	return created > c.Now+Retention && created <= c.RewoundFrom+Retention
}

// ID identifies a write across its attempts. It has either Request, or Writer and Sequence. A write with
// the zero ID is not deduplicated.
type ID struct {
	Request  string // request ID that the application chose
	Writer   WriterID
	Sequence uint64 // number of the writer's call, starting at 1
	// Start is when the first attempt of the writer's call began, on this process's monotonic clock.
	// It is not replicated. The leader calls CheckAge instead.
	Start   time.Time
	Ordinal uint32 // index of the write in the client's call
	Late    bool   // the writer's call is older than MaxAge
}

// IsSet reports whether the write is deduplicated, which makes it safe to retry.
func (id *ID) IsSet() bool { return id.Request != "" || id.Writer != WriterID{} }

// Age returns the time since the first attempt of a writer's call, or 0 if there is no Start.
func (id *ID) Age(now time.Time) time.Duration {
	if id.Start.IsZero() {
		return 0
	}
	return now.Sub(id.Start)
}

// CheckAge sets Late if the call is too old to be applied.
func (id *ID) CheckAge(now time.Time) { id.Late = id.Age(now) > MaxAge }

// unsaved returns the status of the write if it has no saved result.
func (id *ID) unsaved() Status {
	if id.Late {
		return Expired
	}
	return New
}

// Request is a write that the table can look up.
type Request struct {
	slot uint16
	id   ID
	hash uint64
}

// NewRequest returns the write with the given ID, which must be set. args encodes the arguments that
// must be identical in a retry.
func NewRequest(slot uint16, id ID, args []byte) Request {
	if id.Request == "" { // Only a bug in a client reuses a sequence number, so a cheap hash is enough.
		return Request{slot, id, uint64(crc32.ChecksumIEEE(args))}
	}
	sum := sha256.Sum256(args)
	return Request{slot, id, binary.BigEndian.Uint64(sum[:])}
}

// Status tells the caller of Table.Find what to do with a write.
type Status uint8

// The caller applies a write only if its status is New.
const (
	New     Status = iota + 1
	Retry          // the write has a saved result
	Reused         // the ID was already used with different arguments
	TooOld         // the request ID is a UUIDv7 that is older than Retention
	Expired        // the result of the writer's call is not known, and the call must no longer be applied
)

// Table holds a shard's records as buffered changes on top of the stored data. It is not safe for
// concurrent use. After an error, the caller must stop the shard.
type Table struct {
	cfg     Config
	view    kv.Reader
	queue   *expiry.Queue
	writers writerSet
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
	return t, errors.Join(err, t.writers.load(view, cfg.WriterPrefix))
}

// setKey sets t.key to the key of the request's record, and returns the name in it. The length
// prefix prevents collisions if one ID is a prefix of another.
func (t *Table) setKey(req Request) (name []byte) {
	t.key = t.cfg.RecordPrefix(t.key[:0], req.slot)
	start := len(t.key)
	t.key = req.id.AppendName(t.key)
	return t.key[start:]
}

// AppendName appends the part of a record's key that follows Config.RecordPrefix.
func (id *ID) AppendName(b []byte) []byte {
	b = append(b, byte(len(id.Request)))
	b = append(b, id.Request...)
	if id.Request == "" {
		b = append(b, id.Writer[:]...)
		b = binary.BigEndian.AppendUint64(b, id.Sequence)
	}
	return binary.BigEndian.AppendUint32(b, id.Ordinal)
}

// Find returns the status of a write. For a Retry, it also returns the saved result, which is valid
// until the next call.
func (t *Table) Find(req Request, clk Clock) (_ Status, result []byte, err error) {
	if !t.cfg.Expiry.Owns(req.slot) || len(req.id.Request) > MaxID {
		return 0, nil, fmt.Errorf("request %q: the ID exceeds %d bytes, or the shard does not own slot %d",
			req.id.Request, MaxID, req.slot)
	}

	if req.id.Request == "" {
		if status, result := t.writers.find(&req, clk); status != 0 {
			return status, result, nil
		}
	}

	if err := t.queue.CleanUp(req.slot, clk.Elapsed-Retention, cleanUpLimit); err != nil {
		return 0, nil, err
	}

	name := t.setKey(req)
	switch rec, found, err := t.read(t.key); {
	case err != nil:
		return 0, nil, fmt.Errorf("request %q of slot %d: %w", req.id.Request, req.slot, err)
	case !found:
	case rec.elapsed+Retention <= clk.Elapsed: // The status must not depend on when Sweep last ran.
		t.queue.Remove(req.slot, rec.elapsed, name)
		t.pending[string(t.key)] = nil
	case rec.hash != req.hash:
		return Reused, nil, nil
	default:
		return Retry, rec.result, nil
	}

	// An old request could be a retry whose record has expired, and would then be applied twice.
	if at, ok := uuidV7Time(req.id.Request); ok && clk.mayHaveForgotten(at) {
		return TooOld, nil, nil
	}
	return req.id.unsaved(), nil, nil
}

func (t *Table) read(key []byte) (rec record, found bool, err error) {
	row, found := t.pending[string(key)]
	if !found {
		row, err = t.view.Get(t.buf[:0], key)
		t.buf = row
	}
	deleted := found && row == nil
	if deleted || errors.Is(err, kv.ErrNotFound) {
		return rec, false, nil
	}
	if err == nil {
		rec, err = parseRecord(row)
	}
	return rec, true, err
}

// Save copies the result of a write whose status was New, and keeps it for the duration of Retention or
// until the writer's next call.
func (t *Table) Save(req Request, clk Clock, result []byte) {
	if req.id.Request == "" && t.writers.save(&req, clk, result, t.cfg.WriterBytes) {
		return
	}
	t.queue.Add(req.slot, clk.Elapsed, t.setKey(req))
	t.pending[string(t.key)] = record{req.hash, clk.Elapsed, result}.encode()
}

// Sweep removes all expired writers and up to limit expired records, and returns the number of those
// records. The leader proposes a sweep when NextExpiry is reached.
func (t *Table) Sweep(clk Clock, limit int) (int, error) {
	t.writers.sweep(clk.Elapsed - Retention)
	return t.queue.Sweep(clk.Elapsed-Retention, limit)
}

// NextExpiry returns a value of Clock.Elapsed before which no sweep is needed, or expiry.Never.
func (t *Table) NextExpiry() int64 {
	return min(t.queue.Next(), min(t.writers.oldest, expiry.Never-Retention-sweepDelay)+sweepDelay) + Retention
}

// PendingRows returns the number of rows that the next batch will write.
func (t *Table) PendingRows() int {
	return len(t.pending) + t.queue.PendingRows() + len(t.writers.dirty)
}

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
	return errors.Join(t.queue.WriteBatch(b), t.writers.write(b, t.cfg.WriterPrefix, t.writers.dirty))
}

// BatchCommitted clears the buffered changes after the batch from WriteBatch has been committed.
// view must include that batch.
func (t *Table) BatchCommitted(view kv.Reader) {
	t.view = view
	t.queue.BatchCommitted(view)
	t.writers.committed()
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
