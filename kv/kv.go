// Package kv defines the interface between Liana and an ordered key-value storage engine. It
// also defines the contract between a shard and the [StateMachine] that it replicates, so that state
// machines do not depend on Raft or on networking.
//
// Keys have 1 to MaxKeySize bytes and are compared bytewise. A node has one [Store] for the state
// of all its shards and another for their Raft logs. Package pebblekv is the production
// implementation. Package kvtest has an in-memory one for tests, and the conformance suite that
// both pass.
//
// A batch committed with [NoSync] can be lost even if only the process crashes. The caller must be
// able to replay it, and must record where replay should resume (such as the applied Raft index) in
// the same batch.
//
// # Subpackages
//
// Storage:
//   - pebblekv implements Store on Pebble.
//   - writebehind commits a state machine's batches in the background.
//   - datadir creates and locks a node's data directory.
//   - backup defines and stores backups and the change archive.
//   - extsort sorts more records than fit in memory.
//
// Replication:
//   - shard runs one Raft group for each shard.
//   - pace decides how often to start a Raft entry or a delivery.
//   - clock keeps the cluster time.
//   - epoch identifies the recoveries from a lost quorum.
//
// Parts of a state machine:
//   - counter is the counter store.
//   - dedupe saves the results of writes, so that a retry is not applied twice.
//   - expiry queues data in the order in which it expires.
//
// Helpers:
//   - wire encodes the fields of binary formats.
//   - wait provides waits that can be canceled.
//   - invariants enables costly assertions.
//   - kvtest and its subpackages support tests.
package kv

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/lianadb/liana/kv/wire"
)

// Errors returned by storage engines. Test for them with errors.Is.
var (
	// ErrNotFound is returned by Get and GetDurable when the key is absent.
	ErrNotFound = errors.New("kv: key not found")
	// ErrClosed is returned by calls on a store, snapshot, iterator or batch after Close is called.
	ErrClosed = errors.New("kv: closed")
	// ErrLocked is returned when opening a directory that another process has locked.
	ErrLocked = errors.New("kv: directory is in use by another process")
	// ErrCorruption indicates malformed or inconsistent stored data. It stops the affected shard,
	// but not the process.
	ErrCorruption = wire.ErrCorruption
	// ErrTooLarge is returned for a write that would exceed MaxKeySize or MaxBatchSize. The batch
	// is unchanged.
	ErrTooLarge = errors.New("kv: key or batch too large")
	// ErrEmptyKey is returned for a write with an empty key. Reading one returns ErrNotFound.
	ErrEmptyKey = errors.New("kv: empty key")
	// ErrCommitted is returned if a Batch is modified or committed after Commit.
	ErrCommitted = errors.New("kv: batch already committed")
	// ErrNotOperand is returned by Batch.Merge if the store has no Merger or if Merger.IsOperand
	// rejects the operand.
	ErrNotOperand = errors.New("kv: not a merge operand")
)

// Size limits, in bytes, that apply to all engines.
const (
	// MaxKeySize is the maximum length of a key. The limit keeps comparisons cheap. It also lets an
	// engine build a key that sorts after all valid keys, to use as the end of an unbounded span.
	MaxKeySize = 2 << 10
	// MaxBatchSize is the maximum size of a batch in bytes, and therefore also limits the size of a value. It
	// is well above the size of a batch of Raft log entries and below Pebble's limit of 4 GiB.
	MaxBatchSize = 512 << 20
)

// Corruptionf returns a formatted error that wraps ErrCorruption.
func Corruptionf(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrCorruption, fmt.Errorf(format, args...))
}

// Span is the half-open key range [Lower, Upper). A nil Upper means no bound. A
// span with Lower >= Upper is empty, and an empty span is legal everywhere.
type Span struct {
	Lower, Upper []byte
}

// Empty reports whether the span contains no keys.
func (s Span) Empty() bool {
	return s.Upper != nil && bytes.Compare(s.Lower, s.Upper) >= 0
}

// Overlaps reports whether the two spans intersect.
func (s Span) Overlaps(other Span) bool {
	if s.Empty() || other.Empty() {
		return false
	}
	endsBefore := s.Upper != nil && bytes.Compare(s.Upper, other.Lower) <= 0
	startsAfter := other.Upper != nil && bytes.Compare(s.Lower, other.Upper) >= 0
	return !endsBefore && !startsAfter
}

// PrefixSpan returns the span of all keys that begin with prefix.
func PrefixSpan(prefix []byte) Span {
	upper := append([]byte(nil), prefix...)
	for i := len(upper) - 1; i >= 0; i-- {
		if upper[i] != 0xff {
			upper[i]++
			return Span{Lower: prefix, Upper: upper[:i+1]}
		}
	}
	return Span{Lower: prefix}
}

// Reader reads keys. A Store reads the latest committed state, and a Snapshot reads a fixed state.
type Reader interface {
	// Get appends the value of key to dst and returns the result, which the caller owns. If the key
	// is absent, Get returns dst and ErrNotFound.
	Get(dst, key []byte) ([]byte, error)
	// NewIter returns an unpositioned iterator over span. The iterator does not see later writes.
	// The caller must close it.
	NewIter(span Span) (Iterator, error)
}

// Iterator iterates over the keys of a span in order. The positioning methods report whether it is
// positioned at a key. After they return false, Error distinguishes a failure from the end of the
// span. An Iterator is not safe for concurrent use.
//
// Closing the store makes its iterators fail with ErrClosed. Store.Close waits until they are
// closed, because Key and Value may point into the engine's memory.
type Iterator interface {
	First() bool
	Last() bool
	// SeekGE moves to the first key >= key; SeekLT to the last key < key.
	SeekGE(key []byte) bool
	SeekLT(key []byte) bool
	// Next and Prev move by one key. They return false if the iterator is not positioned.
	Next() bool
	Prev() bool
	// Key and Value return the current entry. The slices are valid until the next positioning call
	// or Close.
	Key() []byte
	Value() ([]byte, error)
	Error() error
	Close() error
}

// Snapshot is a point-in-time Reader. Close it promptly, because it prevents compactions from
// dropping old data.
type Snapshot interface {
	Reader
	Close() error
}

// Batch is a group of writes that are committed atomically. Writes apply in order, so a DeleteRange
// affects only the writes before it. The methods copy their arguments. A Batch is not safe for
// concurrent use.
type Batch interface {
	Set(key, value []byte) error
	// Merge adds a merge operand to key. It validates the operand only with Merger.IsOperand. Any
	// other defect in the operand causes an error later, when the key is read.
	Merge(key, operand []byte) error
	Delete(key []byte) error
	DeleteRange(span Span) error
	// Count returns the number of writes in the batch.
	Count() int
	// Commit applies the batch atomically and may be called once. With Sync, it returns when this
	// batch and all earlier ones would survive a power loss. On the state store, which has no
	// write-ahead log, Sync is as slow as Flush.
	//
	// With NoSync, a crash may lose the most recent batches, but never part of one. Even a process
	// crash (kill -9) can lose every batch since the last Flush.
	Commit(sync Durability) error
	// Close releases the batch. It must be called even after Commit.
	Close() error
}

// Durability specifies whether Commit waits for the disk.
type Durability bool

// Values of Durability. See Batch.Commit.
const (
	NoSync Durability = false
	Sync   Durability = true
)

// SpanSet is the set of disjoint key ranges that Store.Replace overwrites: one data range, which
// may be large, and small ranges of per-shard metadata.
type SpanSet struct {
	Data  Span
	Local []Span
}

// Spans returns the data span followed by the local spans.
func (s SpanSet) Spans() []Span { return append([]Span{s.Data}, s.Local...) }

// Row is a key and its value.
type Row struct{ Key, Value []byte }

// Replacement stages new content for a SpanSet, such as an incoming Raft snapshot. The content is
// invisible until Commit. A Replacement is not safe for concurrent use.
type Replacement interface {
	// Set adds a key and value, copying both. The caller must write the spans in the order returned
	// by SpanSet.Spans, with strictly ascending keys within each span.
	Set(key, value []byte) error
	// Commit atomically and durably replaces the content of the spans and also writes the given rows, whose
	// keys must be outside the spans. Batches that were committed earlier also become durable. Replaced
	// keys may disappear from open snapshots, but not from open iterators. Commit may be called only once.
	Commit(rows []Row) error
	// Close releases the replacement and discards uncommitted content.
	Close() error
}

// ErrReplacementKey is returned by Replacement.Set for a key that is out of order or outside the
// spans, and by Replacement.Commit for a row that is duplicated or inside the spans.
var ErrReplacementKey = errors.New("kv: key written to a range replacement is out of order or out of range")

// Store is an open storage engine. It is safe for concurrent use.
type Store interface {
	Reader
	NewBatch() Batch
	NewSnapshot() (Snapshot, error)
	// Replace starts a Replacement. The caller must prevent concurrent writes to the spans.
	Replace(spans SpanSet) (Replacement, error)
	// Ingest atomically writes rows, whose keys must be strictly ascending. For megabytes of rows,
	// it is much cheaper than a batch.
	//
	// If a batch that was committed after Ingest survives a crash, so do the rows. However, a crash
	// may keep the rows and lose batches that were committed before Ingest. Call Flush first to
	// prevent that.
	Ingest(rows []Row) error
	// GetDurable is like Get, but reads a past state that is guaranteed to survive a power loss.
	// That state consists of whole batches and includes everything before the last Flush. It may
	// omit later batches even if they were synced.
	GetDurable(dst, key []byte) ([]byte, error)
	// Flush makes all committed batches durable.
	Flush() error
	// Compact rewrites all tables that overlap span to minimize their size, and waits for
	// completion.
	Compact(span Span) error
	// EstimateDiskUsage returns the approximate size of span on disk, in bytes.
	EstimateDiskUsage(span Span) (uint64, error)
	// Stats returns the engine's current statistics, or the zero value after Close.
	Stats() Stats
	// Close saves all committed batches, invalidates iterators and snapshots, and unlocks the
	// directory. A second call returns ErrClosed.
	Close() error
}

// Stats holds engine statistics for metrics.
type Stats struct {
	DiskBytes          uint64 // live tables and logs
	MemTableBytes      uint64
	BlockCacheBytes    int64
	BlockCacheHits     int64
	BlockCacheMisses   int64
	Compactions        int64
	CompactionDebt     uint64 // bytes
	Flushes            int64
	L0Files            int64
	ReadAmplification  int
	WriteStalls        int64
	WALBytesWritten    uint64
	BytesIn            uint64 // logical bytes written by batches
	Syncs              uint64 // batches committed with Sync
	BytesCompacted     uint64
	BytesFlushed       uint64
	OpenSnapshots      int
	TombstoneCount     uint64
	OldestSnapshotSecs int64
	OpenIterators      int64
	BackgroundErrors   int64 // failed flushes and compactions since Open
}

// Merger applies merge operands to values. Its functions must be pure and safe for concurrent use,
// and must return ErrCorruption instead of panicking on malformed input. They must not retain or
// modify their arguments, but a result may share memory with an argument.
//
// Engines do not record whether stored bytes are a value or an operand, so the encoding must distinguish
// them. IsOperand must be true for operands passed to Batch.Merge and results of Combine. It must be false
// for results of Fold, and for values written with Batch.Set to a key that also receives merges.
type Merger struct {
	// Name is stored with the data. Opening the store with a different name fails.
	Name string
	// IsOperand reports whether the leading bytes of b identify it as a merge operand. It returns
	// false for empty or unrecognized input.
	IsOperand func(b []byte) bool
	// Fold applies operands, oldest first, to base and returns the new value. base is nil if the
	// key has no value.
	Fold func(key, base []byte, operands [][]byte) ([]byte, error)
	// Combine merges operands, oldest first, into a single equivalent operand.
	Combine func(key []byte, operands [][]byte) ([]byte, error)
}

// ForEach calls fn for each row in span, in key order, until fn returns an error. fn must not retain
// its arguments.
func ForEach(r Reader, span Span, fn func(key, value []byte) error) (err error) {
	it, err := r.NewIter(span)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.Value()
		if err == nil {
			err = fn(it.Key(), value)
		}
		if err != nil {
			return err
		}
	}
	return it.Error()
}
