package pebblekv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/lianadb/liana/kv"
)

// reclaimStepBytes limits the total size of the bottom-level SSTables that Reclaim compacts at a
// time. A larger value would block Pebble's own compactions and Close for longer. A smaller value
// would cause more flushes.
const reclaimStepBytes = 128 << 20

// errNoSpace reports that the output of a compaction might not fit on the disk.
var errNoSpace = errors.New("not enough free disk space to compact some tables")

// Reclaim compacts the store to remove the deleted and overwritten data that no open snapshot
// needs. It compacts one key range at a time, so it needs much less free space than the size of the
// store. If a range's output might take more than half of the free space, Reclaim skips that range,
// compacts the others and then returns an error.
func (s *Store) Reclaim(ctx context.Context) error {
	if err := s.gate.enter(); err != nil {
		return err
	}
	defer s.gate.leave()
	var skipped error
	for lower := []byte(firstKey); bytes.Compare(lower, s.lastKey) < 0; {
		upper, err := s.reclaimStep(ctx, lower)
		if err != nil {
			err = fmt.Errorf("pebblekv: reclaim space in %s: %w", s.dir, markCorruption(err))
			if !errors.Is(err, errNoSpace) {
				return err
			}
			skipped = err
		}
		lower = successor(upper)
	}
	return skipped
}

// reclaimStep compacts a key range that starts at lower, and returns its inclusive upper bound.
func (s *Store) reclaimStep(ctx context.Context, lower []byte) (upper []byte, err error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	levels, err := s.db.SSTables()
	if err != nil {
		return nil, err
	}

	budget := uint64(math.MaxUint64) // in-memory file systems do not report their free space
	if usage, err := s.fs.GetDiskUsage(s.dir); err == nil {
		budget = usage.AvailBytes / 2
	}

	tombstones := s.db.NewBatch()
	defer tombstones.Close()

	upper = s.lastKey
	var size uint64
	var end []byte
	for _, t := range levels[len(levels)-1] {
		if bytes.Compare(t.Largest.UserKey, lower) <= 0 {
			continue
		}
		if size += t.Size; end != nil && size > min(reclaimStepBytes, budget/2) {
			upper = end
			break
		}
		end = t.Largest.UserKey

		// Force Pebble to rewrite this bottom-level table, which may hold old versions of keys that
		// were kept for a snapshot. Pebble rewrites such a table only if a higher level overlaps it, so
		// write a tombstone in its range. The tombstone's key is too long to match any real key. If
		// LargestSeqNum is 0, the table has only one version of each key and needs no rewrite.
		if t.LargestSeqNum != 0 {
			key := make([]byte, kv.MaxKeySize+1)
			copy(key, t.Smallest.UserKey)
			if err := tombstones.Delete(key, nil); err != nil {
				return nil, err
			}
		}
	}

	if err := s.checkCompactionSpace(ctx, levels, lower, upper, budget); err != nil {
		return upper, err
	}
	if err := tombstones.Commit(pebble.NoSync); err != nil {
		return nil, err
	}
	return upper, s.db.Compact(ctx, lower, upper, true)
}

// checkCompactionSpace returns errNoSpace if compacting [lower, upper] may write more than budget
// bytes. A compaction frees its inputs only when it ends, and a full disk is fatal to the WAL.
func (s *Store) checkCompactionSpace(
	ctx context.Context, levels [][]pebble.SSTableInfo, lower, upper []byte, budget uint64,
) error {
	// A compaction reads every overlapping table in full, so the affected key range widens at each level.
	var input uint64
	for _, level := range levels {
		from, to := lower, upper
		for _, t := range level {
			first, last := t.Smallest.UserKey, t.Largest.UserKey
			if bytes.Compare(last, from) < 0 || bytes.Compare(first, to) > 0 {
				continue
			}

			input += t.Size
			if bytes.Compare(first, lower) < 0 {
				lower = first
			}
			if bytes.Compare(last, upper) > 0 {
				upper = last
			}
		}
	}

	if input <= budget {
		return nil
	}

	// The input exceeds the budget, but compaction writes only live keys and values, so measure those.
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: successor(upper)})
	if err != nil {
		return err
	}

	var live uint64
	for ok := it.First(); ok && live <= budget && ctx.Err() == nil; ok = it.Next() {
		value := it.LazyValue()
		live += uint64(len(it.Key()) + value.Len())
	}
	if err := errors.Join(it.Close(), ctx.Err()); err != nil {
		return err
	}
	if live <= budget {
		return nil
	}

	return errNoSpace
}

// successor returns the smallest key that is greater than key.
func successor(key []byte) []byte { return append(bytes.Clone(key), 0) }

// ShrinkWAL flushes the store and frees the space of the write-ahead log files that Pebble keeps
// for reuse. Each of them can be as large as a memtable.
func (s *Store) ShrinkWAL() error {
	s.fs.noReuse.Add(1)
	defer s.fs.noReuse.Add(-1)
	// Flush enough times to cycle through Pebble's queue of reusable WAL files, which holds at most
	// maxMemTables+1. Each flush removes one file from the queue and adds the current WAL.
	for range maxMemTables + 2 {
		if err := s.Flush(); err != nil {
			return err
		}
	}
	return nil
}
