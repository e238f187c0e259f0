// Package reclaim decides when a node returns the space of deleted data to the file system.
//
// Pebble does not free that space promptly by itself. Deleting an edge usually writes a merge
// operand, which is compacted only when later writes fill a level, and the snapshot of an idle
// replica pins data that other replicas delete. A Reclaimer therefore repeats these steps:
//
//   - Renew the snapshots of idle replicas.
//   - If disk space is low, flush the state and shrink the Raft logs and write-ahead logs.
//   - If enough data was deleted, compact the whole store; hashing spreads a bulk delete over
//     nearly all tables.
//   - If space is still low after a bulk delete, trim the change logs. Low space alone does not
//     justify this, because the disk would fill again.
//
// The count of deleted bytes is not persisted. After a restart, earlier garbage remains until
// something else triggers a compaction.
package reclaim

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wait"
)

// Store is a storage engine. pebblekv.Store implements it.
type Store interface {
	Stats() kv.Stats
	EstimateDiskUsage(kv.Span) (uint64, error)
	Reclaim(context.Context) error
	Flush() error
	ShrinkWAL() error
}

// Replicas gives access to the node's shard replicas, which share one state store. replica.Space
// implements it.
type Replicas interface {
	DeletedBytes() uint64
	RenewSnapshots(all bool)
	ChangeLogBytes() uint64
	TrimChangeLogs(fraction float64) (shards int)
}

// Config connects a Reclaimer to its node. All fields are required.
type Config struct {
	State, RaftLog Store
	Replicas       Replicas
	// TruncateRaftLogs deletes the Raft log entries that are no longer needed because their effects
	// have been flushed to disk.
	TruncateRaftLogs func() error
	// Shortfall returns how many more bytes must be free before the node accepts writes again,
	// or 0 if it accepts them.
	Shortfall func() uint64
	Logger    *slog.Logger
}

const (
	interval = 3 * time.Second

	// The state store is compacted after 1/garbageDivisor of its size has been deleted, or
	// 1/lowDiskDivisor if disk space is low. This limits the bytes rewritten per deleted byte.
	garbageDivisor  = 16
	lowDiskDivisor  = 128
	minGarbageBytes = 256 << 10

	// quietDivisor is used to detect the end of a bulk delete. Compaction waits until at most
	// 1/quietDivisor of the bytes deleted since the last compaction were deleted in the latest
	// polling interval. Compacting earlier would rewrite data that is about to be deleted. With a
	// steady rate of deletes, compactions are at least quietDivisor intervals apart.
	quietDivisor = 100

	// retryDelay is the pause after a failed compaction.
	retryDelay = 15 * time.Second
	// lowDiskPeriod is the minimum time between compactions triggered only by low disk space.
	lowDiskPeriod = time.Hour
	// trimPeriod is the period during which change logs may be trimmed to free more space. It starts
	// with the compaction that follows a bulk delete.
	trimPeriod = 5 * time.Minute
)

// Reclaimer frees disk space in the background.
type Reclaimer struct {
	cfg  Config
	stop context.CancelFunc
	done sync.WaitGroup

	deleted   uint64 // DeletedBytes in the previous round
	changeLog uint64 // ChangeLogBytes in the previous round
	shrinkAt  uint64 // combined BytesIn of both stores at which shrinkLogs runs again

	garbage uint64 // bytes deleted since the last compaction
	trimmed uint64 // change log bytes trimmed since the last compaction while space was low
	pinned  bool   // an old snapshot was open during the last compaction

	compacted   time.Time // start of the last successful compaction
	retryAt     time.Time
	lowDiskAt   time.Time // earliest time at which low disk space triggers another compaction
	trimAllowed time.Time // time until which the change logs may be trimmed
}

// Start starts a Reclaimer. It must be closed before the stores and replicas.
func Start(cfg Config) *Reclaimer {
	ctx, stop := context.WithCancel(context.Background())
	r := &Reclaimer{cfg: cfg, stop: stop}
	r.done.Go(func() {
		for wait.Sleep(ctx, interval) == nil {
			if err := r.round(ctx); err != nil && ctx.Err() == nil {
				cfg.Logger.Warn("disk: failed to reclaim space, will retry", "error", err)
			}
		}
	})
	return r
}

// Close stops the Reclaimer and waits for it.
func (r *Reclaimer) Close() {
	r.stop()
	r.done.Wait()
}

func (r *Reclaimer) round(ctx context.Context) error {
	start := time.Now()
	r.cfg.Replicas.RenewSnapshots(false)
	low := r.cfg.Shortfall() > 0
	quiet := r.countGarbage(low)

	divisor := uint64(garbageDivisor)
	var logErr error
	if low {
		divisor = lowDiskDivisor
		logErr = r.shrinkLogs(ctx)
	}
	size, err := r.cfg.State.EstimateDiskUsage(kv.Span{})
	if err != nil {
		return errors.Join(logErr, err)
	}
	threshold := max(size/divisor, minGarbageBytes)
	enoughGarbage := r.garbage+r.trimmed >= threshold && (quiet || low)
	needsSpace := low && !start.Before(r.lowDiskAt)
	unpinned := r.pinned && !r.hasSnapshotBefore(r.compacted)
	due := enoughGarbage || needsSpace || unpinned
	switch {
	case due && !start.Before(r.retryAt):
		bulkDelete := r.garbage >= threshold
		err = r.compact(ctx, start, size, low)
		if bulkDelete {
			r.trimAllowed = time.Now().Add(trimPeriod)
		}
	case low && !r.pinned && start.Before(r.trimAllowed):
		r.trimChangeLogs(r.cfg.Shortfall())
	}
	return errors.Join(logErr, err)
}

// countGarbage adds the bytes deleted since its previous call to r.garbage. It reports whether the
// rate of deletes has dropped enough to start a compaction.
func (r *Reclaimer) countGarbage(low bool) (quiet bool) {
	deleted := r.cfg.Replicas.DeletedBytes()
	changeLog := r.cfg.Replicas.ChangeLogBytes()
	added := deleted - r.deleted
	r.garbage += added
	if low && changeLog < r.changeLog {
		r.trimmed += r.changeLog - changeLog
	}
	r.deleted = deleted
	r.changeLog = changeLog
	return added <= r.garbage/quietDivisor
}

// shrinkLogs frees the disk space that the Raft logs and write-ahead logs no longer need. It does
// nothing if little data has been written since its last successful run.
func (r *Reclaimer) shrinkLogs(ctx context.Context) error {
	written := r.cfg.State.Stats().BytesIn + r.cfg.RaftLog.Stats().BytesIn
	if written < r.shrinkAt {
		return nil
	}
	// Flush the state store first, because a Raft log entry must be kept until its changes are on disk.
	err := errors.Join(r.cfg.State.Flush(), r.cfg.TruncateRaftLogs(), r.cfg.RaftLog.ShrinkWAL(),
		r.cfg.RaftLog.Reclaim(ctx))
	if err == nil {
		r.shrinkAt = written + minGarbageBytes
	}
	return err
}

// compact renews the snapshots of all replicas, and compacts the state store. Any snapshot from before start
// that is still open keeps deleted data from being freed.
func (r *Reclaimer) compact(ctx context.Context, start time.Time, size uint64, low bool) error {
	r.cfg.Replicas.RenewSnapshots(true)
	pinned := r.hasSnapshotBefore(start)
	if err := r.cfg.State.Reclaim(ctx); err != nil {
		r.retryAt = time.Now().Add(max(retryDelay, time.Since(start)))
		return err
	}

	r.garbage = 0
	r.trimmed = 0
	r.pinned = pinned
	r.compacted = start
	if low {
		r.lowDiskAt = time.Now().Add(lowDiskPeriod)
	}

	after, err := r.cfg.State.EstimateDiskUsage(kv.Span{})
	if err == nil {
		r.cfg.Logger.Info("disk: compacted the state store", "bytes_before", size, "bytes_after", after,
			"duration", time.Since(start).Round(time.Millisecond), "old_snapshot_open", pinned)
	}
	return err
}

// hasSnapshotBefore reports whether a snapshot from before t is open, such as that of a backup.
func (r *Reclaimer) hasSnapshotBefore(t time.Time) bool {
	return time.Duration(r.cfg.State.Stats().OldestSnapshotSecs)*time.Second > time.Since(t)
}

// trimChangeLogs deletes the oldest part of the change logs, as a last resort to free disk space.
// The logs record both the insertion and the deletion of an edge, so a bulk delete can increase
// disk usage instead of reducing it.
func (r *Reclaimer) trimChangeLogs(shortfall uint64) {
	if shortfall == 0 || shortfall > r.changeLog {
		return // trimming is unnecessary or cannot free enough space
	}
	// The logs are compressed on disk, so trimming frees fewer bytes than r.changeLog suggests.
	// Trim twice the shortfall to compensate, and at least half of the logs to avoid many attempts.
	fraction := min(max(2*float64(shortfall)/float64(r.changeLog), 0.5), 1)
	if shards := r.cfg.Replicas.TrimChangeLogs(fraction); shards > 0 {
		r.cfg.Logger.Warn("disk: space is still low after deletes; trimming the change logs, "+
			"so watchers that are behind will miss changes",
			"shards", shards, "fraction", fraction, "missing_bytes", shortfall)
	}
}
