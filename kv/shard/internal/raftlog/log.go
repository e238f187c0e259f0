// Package raftlog stores the Raft logs of all replicas of a node in one kv.Store, with group
// commit across replicas.
//
// Each entry is one row. Sizes are in bytes, and fixed-size integers are big-endian.
//
//	key:    01 | shard [4] | replica number [8] | index [8]
//	value:  version [1] | type [1] | term uvarint | n uvarint | extensions [n] | data
package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
)

// Log is the raft.LogStore of one replica. It occupies a key span in the node's log store.
type Log struct {
	shard     uint32
	store     kv.Store
	committer *Committer
	pending   *appendRequest
	prefix    []byte
	total     *atomic.Int64 // total size of the node's logs in bytes
	onAppend  func()        // called without mu after each append

	mu sync.Mutex
	// first and last are 0 when the log is empty. Invariant: every index
	// between them is stored.
	first, last uint64
	size        sizeEstimate
	cache       entryCache
}

var _ raft.LogStore = (*Log)(nil)

// Open opens the Raft log of a replica. If total is non-nil, the log adds its size in bytes to that
// shared counter, keeps the counter up to date, and calls onAppend after each append.
func Open(c *Committer, shard uint32, replica uint64, total *atomic.Int64, onAppend func()) (*Log, error) {
	if total == nil {
		total = new(atomic.Int64)
		onAppend = func() {}
	}

	store := c.store
	prefix := binary.BigEndian.AppendUint64(ShardPrefix(shard), replica)
	l := &Log{
		shard:     shard,
		store:     store,
		committer: c,
		pending:   newAppendRequest(),
		prefix:    prefix,
		total:     total,
		onAppend:  onAppend,
	}

	span := kv.PrefixSpan(l.prefix)
	it, err := store.NewIter(span)
	if err != nil {
		return nil, l.wrapError("open", err)
	}
	if it.First() {
		l.first, err = l.index(it.Key())
	}
	if err == nil && it.Last() {
		l.last, err = l.index(it.Key())
	}
	if err := errors.Join(err, it.Error(), it.Close()); err != nil {
		return nil, l.wrapError("open", err)
	}

	if err := l.estimateSize(); err != nil {
		return nil, l.wrapError("size", err)
	}
	l.total.Add(l.size.end)
	return l, nil
}

// openMarks is the number of parts whose sizes Open estimates.
const openMarks = 64

// estimateSize initializes l.size without reading the entries, which can take many gigabytes. It measures several
// parts, so that the log need not be truncated all at once.
func (l *Log) estimateSize() error {
	if l.last == 0 {
		return nil
	}

	step := (l.last-l.first)/openMarks + 1
	for next := l.first; next <= l.last; {
		next = min(next+step, l.last+1)
		bytes, err := l.store.EstimateDiskUsage(kv.Span{Lower: l.Key(l.first), Upper: l.Key(next)})
		if err != nil {
			return err
		}
		l.size.add(next-1, max(int64(bytes)-l.size.end, 0))
	}
	return nil
}

func (l *Log) wrapError(what string, err error) error {
	return fmt.Errorf("shard %v: log: %s: %w", kv.ShardName(l.shard), what, err)
}

// Key returns the store key of an entry.
func (l *Log) Key(index uint64) []byte {
	return binary.BigEndian.AppendUint64(l.prefix[:len(l.prefix):len(l.prefix)], index)
}

func (l *Log) index(key []byte) (uint64, error) {
	if len(key) != len(l.prefix)+8 {
		return 0, kv.Corruptionf("invalid entry key %x", key)
	}
	return binary.BigEndian.Uint64(key[len(l.prefix):]), nil
}

// FirstIndex returns the index of the first entry, 0 if there is none.
func (l *Log) FirstIndex() (uint64, error) {
	first, _ := l.Bounds()
	return first, nil
}

// LastIndex returns the index of the last entry, 0 if there is none.
func (l *Log) LastIndex() (uint64, error) {
	_, last := l.Bounds()
	return last, nil
}

// Bounds returns the first and last index, or zeros if the log is empty.
func (l *Log) Bounds() (first, last uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.first, l.last
}

// GetLog reads an entry. For an index out of bounds it returns raft.ErrLogNotFound unwrapped,
// because Raft compares it with ==. A missing entry within the bounds is corruption.
func (l *Log) GetLog(index uint64, log *raft.Log) error {
	l.mu.Lock()
	known := l.cache.get(index, log)
	l.mu.Unlock()
	if known {
		return nil
	}

	b, err := l.store.Get(nil, l.Key(index))
	if errors.Is(err, kv.ErrNotFound) {
		// Check the log's bounds after the read, because a concurrent truncation may have just deleted
		// the entry.
		if first, last := l.Bounds(); index < first || index > last || last == 0 {
			return raft.ErrLogNotFound
		}
		err = kv.Corruptionf("entry missing although its index is between the log's first and last index")
	}
	if err == nil {
		err = decodeEntry(b, index, log)
	}
	if err != nil {
		return l.wrapError(fmt.Sprintf("entry %d", index), err)
	}

	return nil
}

// Reserve announces a call to StoreLogs, so that the next group commit waits briefly for it. If a
// sync is in progress, Reserve returns a channel that is closed when the sync ends. Otherwise it
// returns nil.
//
// A leader should wait for the channel before it builds its entry. The entry cannot be written
// before the sync ends anyway, and waiting lets it include more commands.
func (l *Log) Reserve() <-chan struct{} { return l.committer.reserve(l.pending) }

// CancelReservation undoes Reserve. It does nothing if StoreLogs has been called since.
func (l *Log) CancelReservation() { l.committer.cancel(l.pending) }

// StoreLog stores one entry.
func (l *Log) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs appends entries atomically and durably. Calls must not overlap.
func (l *Log) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}

	w := l.pending
	defer w.reset()
	for _, log := range logs {
		w.extend(binary.BigEndian.AppendUint64(append(w.data, l.prefix...), log.Index))
		w.extend(appendEntry(w.data, log))
	}
	if err := l.committer.write(w); err != nil {
		return l.wrapError(fmt.Sprintf("storing entry %d", logs[0].Index), err)
	}

	l.mu.Lock()
	if l.first == 0 {
		l.first = logs[0].Index
	}
	l.last = logs[len(logs)-1].Index
	l.cache.add(logs)
	l.total.Add(l.size.add(l.last, int64(len(w.data))))
	l.mu.Unlock()

	l.onAppend()
	return nil
}

// DeleteRange deletes the entries from min to max inclusive. Raft calls it only to remove a
// conflicting suffix.
func (l *Log) DeleteRange(min, max uint64) error {
	b := l.store.NewBatch()
	defer b.Close()
	if err := b.DeleteRange(kv.Span{Lower: l.Key(min), Upper: l.Key(max + 1)}); err != nil {
		return l.wrapError(fmt.Sprintf("deleting %d..%d", min, max), err)
	}
	// Update the in-memory first and last index before deleting. Otherwise a concurrent reader could
	// find an entry missing within that range and report corruption.
	l.shrinkBounds(min, max)
	// No sync is needed. The next append makes the deletion durable, and nothing relies on it
	// before that.
	if err := b.Commit(kv.NoSync); err != nil {
		return l.wrapError(fmt.Sprintf("deleting %d..%d", min, max), err)
	}
	return nil
}

// shrinkBounds updates the log's in-memory bookkeeping for the deletion of entries min through max.
func (l *Log) shrinkBounds(min, max uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cache.remove(min, max)
	switch {
	case min <= l.first && max >= l.last:
		l.first, l.last = 0, 0
		l.total.Add(l.size.dropAll())
	case min <= l.first && max >= l.first:
		l.first = max + 1
		l.total.Add(l.size.dropTo(max))
	case max >= l.last && min <= l.last:
		l.last = min - 1
		l.size.dropMarks(l.last)
	}
}

// TailStart returns the first index of the longest run of entries that ends at end, and that has at most the given
// number of entries and about the given size. The run has at least one entry. end is limited to the last index. If
// the run could start before the log, the result may be any index before the log.
func (l *Log) TailStart(end, entries uint64, bytes int64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()

	end = min(end, l.last)
	if bytes == 0 {
		return end
	}
	return min(end, max(l.size.tailStart(end, bytes), end+1-min(entries, end+1)))
}

// TruncateBefore deletes the entries before index and returns their number. It never deletes the last entry.
func (l *Log) TruncateBefore(index uint64) (uint64, error) {
	first, last := l.Bounds()
	index = min(index, last)
	if index <= first {
		return 0, nil
	}
	return index - first, l.DeleteRange(first, index-1)
}

// Clear deletes a shard's Raft log from store, including any logs left by earlier replicas of the
// shard on this node.
func Clear(store kv.Store, shard uint32) error {
	b := store.NewBatch()
	defer b.Close()
	err := b.DeleteRange(kv.PrefixSpan(ShardPrefix(shard)))
	if err == nil {
		err = b.Commit(kv.NoSync)
	}
	if err != nil {
		return fmt.Errorf("shard %v: clear the log: %w", kv.ShardName(shard), err)
	}
	return nil
}

// DiscardStale deletes the log if it does not match an installed snapshot that ends at (index,
// term). The log matches if it contains that entry or starts right after it. last is the log's last
// index before any deletion.
func (l *Log) DiscardStale(index, term uint64) (discarded bool, last uint64, err error) {
	first, last := l.Bounds()
	if index == 0 || last == 0 || first == index+1 {
		return false, last, nil
	}
	if first <= index && index <= last {
		var at raft.Log
		if err := l.GetLog(index, &at); err != nil {
			return false, last, err
		}
		if at.Term == term {
			return false, last, nil
		}
	}
	if err := l.DeleteRange(first, last); err != nil {
		return false, last, err
	}
	return true, last, l.sync()
}

// sync makes deletions durable.
func (l *Log) sync() error {
	b := l.store.NewBatch()
	defer b.Close()
	// Delete a nonexistent key, because an empty batch would not be synced.
	if err := b.Delete(l.Key(0)); err != nil {
		return l.wrapError("sync", err)
	}
	if err := b.Commit(kv.Sync); err != nil {
		return l.wrapError("sync", err)
	}
	return nil
}

// Size returns the estimated size of the log in bytes.
func (l *Log) Size() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.size.end - l.size.start
}
