// Package snapshot pins and reads the shard snapshots from which backups and exports are made.
//
// Each shard is captured separately. The snapshots form a consistent cut if every outbox record is
// either applied by its receiver or still in the sender's outbox. Each stream must satisfy
//
//	trimmed by the sender <= cursor of the receiver <= last position queued by the sender
//
// The coordinator therefore holds the write barrier on all nodes while it pins the snapshots, which
// takes a few milliseconds. The barrier pauses deliveries, so no cursor moves. It also pauses client
// writes, so a backup cannot contain a write without the earlier writes that caused it.
//
// A late delivery, a split or a schema change can still break the cut. [CheckCut] detects this, and
// the coordinator takes new snapshots.
package snapshot

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/timeline"
	"github.com/lianadb/liana/kv/wait"
)

// idleTimeout is how long an unused snapshot stays pinned.
const idleTimeout = time.Minute

// ErrWritesNotPaused is returned by PinSnapshot if PauseWrites is not in effect for the same backup.
var ErrWritesNotPaused = errors.New("writes on this node are not paused for the backup")

// ID identifies the snapshot of one shard within a backup.
type ID struct {
	Backup uint64 // random ID chosen by the coordinator
	Shard  uint32
}

// Info describes a pinned snapshot.
type Info struct {
	Owners      []graph.ShardDescriptor // owners of all slots, as known to the shard
	Position    graph.Position
	History     timeline.History
	Time        int64  // the shard's Raft log timestamp, in Unix microseconds
	Schema      uint64 // schema version
	Backfilling bool   // a derived counter is being backfilled
	// These maps hold positions of outbox records, keyed by the ID of the other shard. Queued
	// is the last record queued for that shard, Trimmed is the last one removed from the outbox, and
	// Received is the last one applied from that shard.
	Queued, Trimmed, Received map[uint32]graph.Position
}

// A Block holds consecutive rows of a snapshot. An empty block marks the end of the snapshot.
type Block struct {
	Digest  backup.Digest
	Rows    int
	Bytes   int
	Last    []byte // key of the last row
	Content []byte // nil if the caller already has the block
}

// pinnedSnapshot preserves a shard's state by holding iterators open. They stay valid even if the
// replica is replaced or destroyed.
type pinnedSnapshot struct {
	schema  *graph.Schema
	logTime int64
	totals  codec.EdgeCounts
	load    *graph.Upload // the rows of an uncommitted bulk load are skipped
	expires time.Time     // guarded by Manager.mu

	mu    sync.Mutex
	iters []kv.Iterator // one per key span, data first; nil after close
}

func (p *pinnedSnapshot) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, it := range p.iters {
		_ = it.Close() // Read errors have already been reported.
	}
	p.iters = nil
}

// A Manager holds the pinned snapshots of a node. It is safe for concurrent use. Reading a snapshot
// that was released or has been idle for a minute fails with graph.ErrSnapshotExpired.
type Manager struct {
	replicas *replica.Set
	barrier  *replica.Barrier

	mu     sync.Mutex
	pinned map[ID]*pinnedSnapshot
}

// NewManager returns a Manager. The caller must call Run.
func NewManager(replicas *replica.Set, barrier *replica.Barrier) *Manager {
	return &Manager{replicas: replicas, barrier: barrier, pinned: map[ID]*pinnedSnapshot{}}
}

// Run releases idle snapshots until ctx is canceled, and then releases all of them.
func (m *Manager) Run(ctx context.Context) {
	for wait.Sleep(ctx, idleTimeout/10) == nil {
		m.releaseExpired(time.Now())
	}
	m.releaseExpired(time.Now().Add(2 * idleTimeout))
}

func (m *Manager) releaseExpired(now time.Time) {
	var expired []*pinnedSnapshot
	m.mu.Lock()
	for id, p := range m.pinned {
		if p.expires.Before(now) {
			expired = append(expired, p)
			delete(m.pinned, id)
		}
	}
	m.mu.Unlock()
	for _, p := range expired {
		p.close()
	}
}

// HasPinnedSnapshots reports whether any snapshot is pinned.
func (m *Manager) HasPinnedSnapshots() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.pinned) > 0
}

// PauseWrites pauses writes on this node for d, or for replica.MaxPause if that is shorter. If d is
// zero, it ends the backup's pause.
func (m *Manager) PauseWrites(_ context.Context, backupID uint64, d time.Duration) error {
	m.barrier.Hold(backupID, d)
	return nil
}

// PinSnapshot pins the state of a shard that this node leads, including every write acknowledged
// before the call. PauseWrites must be in effect for the same backup.
func (m *Manager) PinSnapshot(ctx context.Context, id ID) (Info, error) {
	return m.pin(ctx, id, true)
}

// PinShard is like PinSnapshot, but does not require writes to be paused. The snapshot is consistent
// with the shard's own change log, but not with the snapshots of other shards.
func (m *Manager) PinShard(ctx context.Context, id ID) (Info, error) {
	return m.pin(ctx, id, false)
}

func (m *Manager) pin(ctx context.Context, id ID, clusterWide bool) (Info, error) {
	r, err := m.replicas.Lookup(id.Shard)
	if err != nil {
		return Info{}, err
	}
	if err := r.ReadIndex(ctx); err != nil {
		return Info{}, m.replicas.WithLeaderHint(id.Shard, err)
	}

	v, err := r.AcquireFlushed()
	if err != nil {
		return Info{}, fmt.Errorf("shard %d: %w", id.Shard, err)
	}
	defer v.Release()

	switch {
	case v.Schema == nil || v.Descriptor == nil || v.Restoring:
		return Info{}, fmt.Errorf("shard %d is starting or being restored: %w", id.Shard, kv.ErrNotLeader)
	case clusterWide && v.Load.InProgress() && v.Load.Phase == graph.UploadCommitted:
		// Other shards may not have committed yet.
		return Info{}, fmt.Errorf("shard %d: %w", id.Shard, graph.ErrLoading)
	case clusterWide && !m.barrier.HeldBy(id.Backup):
		return Info{}, fmt.Errorf("shard %d: %w", id.Shard, ErrWritesNotPaused)
	}

	p, info, err := pinView(v)
	if err == nil {
		// Confirm leadership again, to rule out that a Raft snapshot replaced the state while it was
		// being pinned. Only followers install snapshots.
		err = r.ReadIndex(ctx)
	}
	if err != nil {
		p.close()
		return Info{}, m.replicas.WithLeaderHint(id.Shard, err)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if old := m.pinned[id]; old != nil {
		old.close()
	}
	p.expires = time.Now().Add(idleTimeout)
	m.pinned[id] = p
	return info, nil
}

// pinView opens iterators on a view. The caller must close the snapshot even after an error.
func pinView(v *view.View) (*pinnedSnapshot, Info, error) {
	p := &pinnedSnapshot{schema: v.Schema, logTime: v.Now, load: v.Load, totals: v.Totals}
	for _, span := range codec.ShardParts(v.Shard, v.Descriptor).Spans() {
		it, err := v.Snapshot.NewIter(span)
		if err != nil {
			return p, Info{}, err
		}
		p.iters = append(p.iters, it)
	}

	streams, err := codec.ReadStreams(v.Snapshot, v.Shard)
	info := Info{
		Owners:      v.Owners,
		Position:    v.Position,
		History:     v.History,
		Time:        v.Now,
		Schema:      v.Schema.Version,
		Backfilling: len(v.Backfills) > 0,
		Queued:      map[uint32]graph.Position{},
		Trimmed:     map[uint32]graph.Position{},
		Received:    map[uint32]graph.Position{},
	}

	for id, s := range streams {
		info.Queued[id] = s.Last
		info.Trimmed[id] = s.Trimmed
		info.Received[id] = s.Cursor
	}
	return p, info, err
}

// KeepSnapshots resets the idle timeout of a backup's snapshots, or releases them if keep is false.
func (m *Manager) KeepSnapshots(_ context.Context, backupID uint64, keep bool) error {
	var expires time.Time
	if keep {
		expires = time.Now().Add(idleTimeout)
	}
	m.mu.Lock()
	for id, p := range m.pinned {
		if id.Backup == backupID {
			p.expires = expires
		}
	}
	m.mu.Unlock()
	m.releaseExpired(time.Now())
	return nil
}

// withSnapshot resets the idle timeout of a snapshot and calls read with exclusive access to it.
func (m *Manager) withSnapshot(id ID, read func(*pinnedSnapshot) error) error {
	m.mu.Lock()
	p := m.pinned[id]
	if p != nil {
		p.expires = time.Now().Add(idleTimeout)
	}
	m.mu.Unlock()

	err := graph.ErrSnapshotExpired
	if p != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.iters != nil {
			err = read(p)
		}
	}

	if err != nil {
		return fmt.Errorf("shard %d: %w", id.Shard, err)
	}
	return nil
}

// ReadSnapshot returns the block of rows after the given key, or the first block if the key is nil. If the
// block's digest matches the known digest, the caller already has the content, so it is omitted.
func (m *Manager) ReadSnapshot(_ context.Context, id ID, after []byte, known backup.Digest) (Block, error) {
	var b backup.Builder
	if err := m.withSnapshot(id, func(p *pinnedSnapshot) error { return p.readBlock(&b, after) }); err != nil {
		return Block{}, err
	}
	block := Block{Digest: backup.DigestOf(b.Content), Rows: b.Rows, Bytes: len(b.Content), Last: b.LastKey}
	if block.Digest != known {
		block.Content = b.Content
	}
	return block, nil
}

// readBlock fills b with the rows after the given key. All rows of a block come from the same key range.
func (p *pinnedSnapshot) readBlock(b *backup.Builder, after []byte) error {
	from := append(bytes.Clone(after), 0)
	for _, it := range p.iters {
		for ok := it.SeekGE(from); ok; ok = it.Next() {
			if !codec.InBackup(it.Key()) || codec.HiddenByLoad(p.load, it.Key()) {
				continue
			}
			if b.EndsBefore(it.Key()) {
				return nil
			}

			value, err := it.Value()
			if err != nil {
				return err
			}
			b.Add(it.Key(), value)
		}

		if err := it.Error(); err != nil {
			return err
		}
		if b.Rows > 0 {
			return nil
		}
	}

	return nil
}

// CheckCut returns an error unless the snapshots, keyed by shard, form a consistent cut.
func CheckCut(snapshots map[uint32]Info) error {
	for id, info := range snapshots { // any order: one error is enough
		for _, desc := range info.Owners {
			other, ok := snapshots[desc.Shard]
			if !ok || len(other.Owners) != len(info.Owners) || graph.Owners(other.Owners).OlderThan(info.Owners) {
				return fmt.Errorf("shards %d and %d disagree about slot ownership", id, desc.Shard)
			}
			if other.Schema != info.Schema {
				return fmt.Errorf("shards %d and %d disagree about the schema (versions %d and %d)",
					id, desc.Shard, info.Schema, other.Schema)
			}

			queued := info.Queued[desc.Shard]
			trimmed := info.Trimmed[desc.Shard]
			received := other.Received[id]
			if desc.Shard != id && (received > queued || trimmed > received) {
				return fmt.Errorf("stream from shard %d to shard %d is inconsistent: the receiver is at record %d, "+
					"outside the sender's outbox range of %d to %d",
					id, desc.Shard, received, trimmed, queued)
			}
		}
	}

	return nil
}
