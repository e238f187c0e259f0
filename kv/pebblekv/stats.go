package pebblekv

import (
	"time"

	"github.com/lianadb/liana/kv"
)

// Stats implements kv.Store. It takes Pebble's global mutex, so do not call it per request.
func (s *Store) Stats() kv.Stats {
	if s.gate.enter() != nil {
		return kv.Stats{}
	}
	defer s.gate.leave()

	m := s.db.Metrics()
	total := m.Total()
	st := kv.Stats{
		DiskBytes:         m.DiskSpaceUsage(),
		MemTableBytes:     m.MemTable.Size,
		BlockCacheBytes:   m.BlockCache.Size,
		BlockCacheHits:    m.BlockCache.Hits,
		BlockCacheMisses:  m.BlockCache.Misses,
		Compactions:       m.Compact.Count,
		CompactionDebt:    m.Compact.EstimatedDebt,
		Flushes:           m.Flush.Count,
		L0Files:           m.Levels[0].TablesCount,
		ReadAmplification: m.ReadAmp(),
		WriteStalls:       s.events.stalls.Load(),
		BytesIn:           s.bytesIn.Load(),
		Syncs:             s.syncs.Load(),
		BytesCompacted:    total.TableBytesCompacted,
		BytesFlushed:      m.Levels[0].TableBytesFlushed, // Pebble's total also counts WAL writes.
		TombstoneCount:    m.Keys.TombstoneCount,
		OpenIterators:     s.iters.Load(),
		BackgroundErrors:  s.events.backgroundErrors.Load(),
	}
	if !s.options.DisableWAL { // Without a WAL, Pebble reports the flushed bytes here.
		st.WALBytesWritten = m.WAL.BytesWritten
	}

	s.snapMu.Lock()
	defer s.snapMu.Unlock()
	st.OpenSnapshots = len(s.snaps)
	for n := range s.snaps {
		st.OldestSnapshotSecs = max(st.OldestSnapshotSecs, int64(time.Since(n.created).Seconds()))
	}

	return st
}
