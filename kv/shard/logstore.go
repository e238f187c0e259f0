package shard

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
type logStore struct {
	shard     uint32
	store     kv.Store
	committer *journal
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

var _ raft.LogStore = (*logStore)(nil)

func openLogStore(c *journal, shard uint32, replica uint64, total *atomic.Int64, onAppend func()) (*logStore, error) {
	store := c.store
	l := &logStore{shard: shard, store: store, committer: c, prefix: logPrefix(shard, replica), total: total, onAppend: onAppend}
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
	disk, err := store.EstimateDiskUsage(span)
	if err != nil {
		return nil, l.wrapError("size", err)
	}
	l.total.Add(l.size.add(l.last, int64(disk)))
	l.size.mark(l.last)
	return l, nil
}

func (l *logStore) wrapError(what string, err error) error {
	return fmt.Errorf("shard %d: log: %s: %w", l.shard, what, err)
}

func (l *logStore) key(index uint64) []byte {
	return binary.BigEndian.AppendUint64(l.prefix[:len(l.prefix):len(l.prefix)], index)
}

func (l *logStore) index(key []byte) (uint64, error) {
	if len(key) != len(l.prefix)+8 {
		return 0, kv.Corruptionf("invalid entry key %x", key)
	}
	return binary.BigEndian.Uint64(key[len(l.prefix):]), nil
}

// FirstIndex returns the index of the first entry, 0 if there is none.
func (l *logStore) FirstIndex() (uint64, error) {
	first, _ := l.bounds()
	return first, nil
}

// LastIndex returns the index of the last entry, 0 if there is none.
func (l *logStore) LastIndex() (uint64, error) {
	_, last := l.bounds()
	return last, nil
}

func (l *logStore) bounds() (first, last uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.first, l.last
}

// GetLog reads an entry. For an index out of bounds it returns raft.ErrLogNotFound unwrapped,
// because Raft compares it with ==. A missing entry within the bounds is corruption.
func (l *logStore) GetLog(index uint64, log *raft.Log) error {
	l.mu.Lock()
	known := l.cache.get(index, log)
	l.mu.Unlock()
	if known {
		return nil
	}
	b, err := l.store.Get(nil, l.key(index))
	if errors.Is(err, kv.ErrNotFound) {
		// Check the bounds after the read, because truncation runs concurrently.
		if first, last := l.bounds(); index < first || index > last || last == 0 {
			return raft.ErrLogNotFound
		}
		err = kv.Corruptionf("entry missing")
	}
	if err == nil {
		err = decodeLog(b, index, log)
	}
	if err != nil {
		return l.wrapError(fmt.Sprintf("entry %d", index), err)
	}
	return nil
}

// StoreLog stores one entry.
func (l *logStore) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs appends entries atomically and durably.
func (l *logStore) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	w := pendingWrite{keys: make([][]byte, 0, len(logs)), values: make([][]byte, 0, len(logs))}
	for _, log := range logs {
		w.set(l.key(log.Index), appendLog(make([]byte, 0, len(log.Data)+len(log.Extensions)+24), log))
	}
	if err := l.committer.write(&w); err != nil {
		return l.wrapError(fmt.Sprintf("storing entry %d", logs[0].Index), err)
	}
	l.mu.Lock()
	if l.first == 0 {
		l.first = logs[0].Index
	}
	l.last = logs[len(logs)-1].Index
	l.cache.add(logs)
	l.total.Add(l.size.add(l.last, int64(w.size)))
	l.mu.Unlock()
	l.onAppend()
	return nil
}

// DeleteRange deletes the entries from min to max inclusive. Raft calls it only to remove a
// conflicting suffix.
func (l *logStore) DeleteRange(min, max uint64) error {
	b := l.store.NewBatch()
	defer b.Close()
	if err := b.DeleteRange(kv.Span{Lower: l.key(min), Upper: l.key(max + 1)}); err != nil {
		return l.wrapError(fmt.Sprintf("deleting %d..%d", min, max), err)
	}
	// Shrink the bounds first, or a concurrent reader would report a deleted entry as corruption.
	l.shrinkBounds(min, max)
	// No sync is needed. The next append makes the deletion durable, and nothing relies on it
	// before that.
	if err := b.Commit(kv.NoSync); err != nil {
		return l.wrapError(fmt.Sprintf("deleting %d..%d", min, max), err)
	}
	return nil
}

// shrinkBounds removes the entries from min to max from the in-memory state.
func (l *logStore) shrinkBounds(min, max uint64) {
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

// Truncate deletes the entries up to and including durable, and returns their number. It keeps the
// last keepEntries entries as far as they fit in keepBytes, and always keeps the last entry.
func (l *logStore) truncate(durable, keepEntries uint64, keepBytes int64) (uint64, error) {
	l.mu.Lock()
	first, last := l.first, l.last
	to := l.size.boundary(keepBytes)
	l.mu.Unlock()
	if last == 0 {
		return 0, nil
	}
	if last > keepEntries {
		to = max(to, last-keepEntries)
	}
	to = min(to, durable, last-1)
	if to < first {
		return 0, nil
	}
	return to - first + 1, l.DeleteRange(first, to)
}

// Clear deletes the logs of all replicas of a shard that have existed on this node.
func clearLogs(store kv.Store, shard uint32) error {
	b := store.NewBatch()
	defer b.Close()
	prefix := logPrefix(shard, 0)
	err := b.DeleteRange(kv.PrefixSpan(prefix[:len(prefix)-8]))
	if err == nil {
		err = b.Commit(kv.NoSync)
	}
	if err != nil {
		return fmt.Errorf("shard %d: clear the log: %w", shard, err)
	}
	return nil
}

// appendEntry appends the encoding of an entry. It omits AppendedAt, which Raft uses only for a
// metric.
func appendLog(b []byte, log *raft.Log) []byte {
	b = append(b, rowVersion, byte(log.Type))
	b = binary.AppendUvarint(b, log.Term)
	b = binary.AppendUvarint(b, uint64(len(log.Extensions)))
	b = append(b, log.Extensions...)
	return append(b, log.Data...)
}

// decodeEntry decodes b into log, which then aliases b. It rejects unknown types and invalid
// configurations, on which Raft would panic.
func decodeLog(b []byte, index uint64, log *raft.Log) error {
	if len(b) < 2 || b[0] != rowVersion {
		return kv.Corruptionf("value of %d bytes has an unknown version", len(b))
	}
	d := decoder{rest: b[2:]}
	*log = raft.Log{Index: index, Type: raft.LogType(b[1]), Term: d.uvarint()}
	if ext := d.bytes(uint64(len(b))); len(ext) > 0 {
		log.Extensions = ext
	}
	log.Data = d.rest
	switch {
	case d.bad || log.Term == 0:
		return kv.Corruptionf("value of %d bytes has an invalid header", len(b))
	case log.Type == raft.LogConfiguration:
		_, err := decodeConfiguration(log.Data)
		return err
	case log.Type != raft.LogCommand && log.Type != raft.LogNoop && log.Type != raft.LogBarrier:
		return kv.Corruptionf("unknown entry type %d", log.Type)
	}
	return nil
}
