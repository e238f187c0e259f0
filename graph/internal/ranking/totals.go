package ranking

import (
	"context"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv/wait"
)

// totalsKey is the key of the tracker that holds a shard's totals. No ranking has it.
const totalsKey = codec.TotalsKey

// ReadTotals is like Read for the totals. The caller must not modify them.
func (s *Service) ReadTotals(q graph.TotalsQuery) (graph.Totals, error) {
	t, res, progress := s.recentResult(q.Shard, totalsKey)
	switch {
	case res == nil || res.schemaVersion < q.SchemaVersion:
	case res.unranked > 0:
		t.wantsScans.Store(true)
		progress = fmt.Sprintf(" has %d slots left to scan", res.unranked)
	case res.backfilling:
		progress = " is computing a new derived counter"
	default:
		return res.totals, nil
	}

	wait.Signal(s.wake)
	return nil, fmt.Errorf("shard %d%s: %w", q.Shard.Shard, progress, graph.ErrTotalsNotReady)
}

// AcquireTotals returns a view of a replica that has no unwritten changes, and the totals of that view. They are nil if
// a slot is unknown. The caller must release the view.
func (s *Service) AcquireTotals(ctx context.Context, r *replica.Replica) (*view.View, *graph.Totals, error) {
	s.updating.Lock()
	defer s.updating.Unlock()

	v, err := r.AcquireForScan()
	if err != nil {
		return nil, nil, err
	}

	// After a restart, the replica may not have reached its checkpoint yet. Run reports the errors of advance.
	t := &s.tracker(r.ID, totalsKey).totals
	if v.Descriptor != nil && v.Position >= t.Position && t.advance(ctx, v, s.adoptTotals) == nil {
		if totals, unknown := t.sum(); unknown == 0 {
			return v, &totals, nil
		}
	}
	return v, nil, nil
}

// Recount discards the totals of a shard, so that all of its slots are scanned.
func (s *Service) Recount(shard uint32) {
	s.updating.Lock()
	defer s.updating.Unlock()

	t := s.tracker(shard, totalsKey)
	clear(t.totals.Slots)
	t.result.Store(nil)
}

func (s *Service) adoptTotals(shard uint32, c codec.TotalsCheckpoint) {
	s.tracker(shard, totalsKey).totals = slotTotals{TotalsCheckpoint: c}
}

// updateTotals updates the totals of one replica, and reports whether a reader waits for more scans. Many clusters
// never read their totals, so other scans leave the usual pause between updates.
func (s *Service) updateTotals(ctx context.Context, r *replica.Replica, deadline time.Time) (scanning bool) {
	t := s.tracker(r.ID, totalsKey)
	if !s.replicas.CanServeStale(r.ID) { // The replica may not have reached its checkpoint yet.
		return false
	}

	// Only a scan needs a view without unwritten changes, which costs a write.
	acquire := r.Views.Acquire
	if last := t.result.Load(); last == nil || last.unranked > 0 {
		acquire = r.AcquireFlushed
	}

	now := time.Now()
	_, age := r.Group().Leader()
	v, err := acquire()
	if err != nil {
		return false // The replica has stopped.
	}
	defer v.Release()

	if v.Descriptor == nil || v.Restoring {
		return false
	}

	err = t.totals.advance(ctx, v, s.adoptTotals)
	if err == nil && v.Overlay == nil {
		err = t.totals.scan(ctx, v, deadline)
	}
	if !t.failing { // A corrupt row fails every update until it is repaired.
		s.report(ctx, fmt.Sprintf("failed to compute the totals of shard %d", r.ID), err)
	}
	if t.failing = err != nil; t.failing {
		t.result.Store(nil)
		return false
	}

	res := &result{slots: *v.Descriptor, asOf: now.Add(-age)}
	res.totals, res.unranked = t.totals.sum()
	res.schemaVersion = v.Schema.Version
	res.backfilling = t.isBackfilling(len(v.Backfills) > 0) || len(v.Schema.IncompleteCounters()) > 0
	t.result.Store(res)

	if res.unranked == 0 {
		t.wantsScans.Store(false)
	}
	return t.wantsScans.Load()
}
