package ranking

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wait"
)

const (
	// maxAge limits the staleness of a shard's result. The rest of the documented 10 s covers the
	// router's cache and the time for which a partitioned leader keeps serving.
	maxAge = 8 * time.Second

	// The pause between updates is pauseFactor times as long as the last update took, within limits.
	pauseFactor = 20
	minPause    = 500 * time.Millisecond
	maxPause    = 3 * time.Second

	scanBudget         = 200 * time.Millisecond // time for scans in one update
	checkpointInterval = time.Minute

	// windowLead is how long before its start the next window of a metric is ranked.
	windowLead = 15 * time.Minute
)

type trackerID struct {
	shard uint32
	key   string // see graph.RankingDef.Key
}

// Service maintains the rankings and the totals of a node's replicas. It is safe for concurrent use.
type Service struct {
	replicas *replica.Set
	meta     *graph.Metadata
	store    kv.Store
	log      *slog.Logger
	wake     chan struct{}

	updating wait.Mutex   // held to change trackers or any of its elements
	mu       sync.RWMutex // guards trackers; the holder of updating is the only writer and reads without it
	trackers map[trackerID]*tracker
}

// NewService returns a Service that keeps its checkpoints in store. It does nothing until Run is called.
func NewService(replicas *replica.Set, meta *graph.Metadata, store kv.Store, log *slog.Logger) *Service {
	return &Service{
		replicas: replicas,
		meta:     meta,
		store:    store,
		log:      log,
		wake:     make(chan struct{}, 1),
		trackers: map[trackerID]*tracker{},
	}
}

// Read returns a local replica's part of a ranking. It does not wait for one that is being computed, so
// that the caller can try another replica.
func (s *Service) Read(q graph.RankingQuery) (graph.Ranking, error) {
	t, res, progress := s.recentResult(q.Shard, q.Key)
	switch {
	case res == nil:
	case res.Since < q.Since:
		t.wantedSince.Store(q.Since)
	case res.backfilling:
		progress = " is computing the derived counter"
	case res.unranked > 0 && len(res.Entries) < q.Limit:
		progress = fmt.Sprintf(" has %d of its %d slots left to scan", res.unranked, res.slots.Last-res.slots.First+1)
	default:
		return graph.Ranking{Entries: res.Entries[:min(q.Limit, len(res.Entries))], Since: res.Since}, nil
	}

	wait.Signal(s.wake)
	return graph.Ranking{}, fmt.Errorf("shard %d%s: %w", q.Shard.Shard, progress, graph.ErrRankingNotReady)
}

// recentResult returns a tracker and its result, unless that is too old or is for other slots. progress then
// describes the shard for an error message.
func (s *Service) recentResult(shard graph.ShardDescriptor, key string) (t *tracker, res *result, progress string) {
	s.mu.RLock()
	t = s.trackers[trackerID{shard.Shard, key}]
	s.mu.RUnlock()
	if t != nil {
		res = t.result.Load()
	}

	switch {
	case res == nil || res.slots.First != shard.First || res.slots.Last != shard.Last:
		return nil, nil, ""
	case time.Since(res.asOf) > maxAge:
		return nil, nil, fmt.Sprintf(" is more than %v behind", maxAge)
	}
	return t, res, ""
}

// Run updates the rankings and the totals until ctx ends. It uses at most half a core.
func (s *Service) Run(ctx context.Context) {
	s.report(ctx, "failed to read the checkpoints of rankings", s.load())

	for saved := time.Now(); ctx.Err() == nil; {
		start := time.Now()
		scanning := false
		for _, r := range s.replicas.All() {
			s.updating.Lock()
			scanning = s.updateReplica(ctx, r, start.Add(scanBudget)) || scanning
			scanning = s.updateTotals(ctx, r, start.Add(scanBudget)) || scanning
			s.updating.Unlock()
		}

		if time.Since(saved) >= checkpointInterval {
			saved = time.Now()
			s.report(ctx, "failed to save the checkpoints of rankings", s.save())
		}

		worked := time.Since(start)
		if wait.Sleep(ctx, min(worked, maxPause)) == nil && !scanning {
			select {
			case <-ctx.Done():
			case <-s.wake:
			case <-time.After(min(max(pauseFactor*worked, minPause), maxPause) - worked):
			}
		}
	}

	s.report(context.Background(), "failed to save the checkpoints of rankings", s.save())
}

func (s *Service) report(ctx context.Context, message string, err error) {
	if err != nil && ctx.Err() == nil && !errors.Is(err, graph.ErrReplicaBehind) {
		s.log.Error(message, "error", err)
	}
}

func (s *Service) put(id trackerID, t *tracker) *tracker {
	s.mu.Lock()
	defer s.mu.Unlock()
	if old := s.trackers[id]; old != nil {
		t.saved = old.saved
	}
	t.lastSeen, s.trackers[id] = time.Now(), t
	return t
}

// tracker returns the tracker with the given key, which it creates if necessary, and keeps it from being forgotten.
func (s *Service) tracker(shard uint32, key string) *tracker {
	t := s.trackers[trackerID{shard, key}]
	if t == nil {
		t = s.put(trackerID{shard, key}, new(tracker))
	}
	t.lastSeen = time.Now()
	return t
}

// updateReplica updates the rankings of one replica, and reports whether any of them waits for scans.
func (s *Service) updateReplica(ctx context.Context, r *replica.Replica, deadline time.Time) (scanning bool) {
	peeked := r.Views.Peek()
	if peeked == nil || peeked.Schema == nil || len(peeked.Schema.Rankings()) == 0 {
		return false
	}

	for _, def := range peeked.Schema.Rankings() {
		s.tracker(r.ID, def.Key)
	}

	if !s.replicas.CanServeStale(r.ID) || s.meta.CheckClock() != nil {
		return false
	}

	now := time.Now()
	_, age := r.Group().Leader()
	v, err := r.AcquireForScan()
	if err != nil {
		return false // The replica has stopped or is being restored.
	}
	defer v.Release()

	for _, def := range v.Schema.Rankings() {
		t := s.tracker(r.ID, def.Key)
		onSplit := func(child uint32, moved *tracker) { s.put(trackerID{child, def.Key}, moved) }
		src := viewSource{view: v, def: def}
		res, err := s.update(ctx, t, src, s.meta.NowMicros(), onSplit, deadline)
		if err == nil {
			scanning = s.updateNextWindow(ctx, t, src, deadline) || scanning
		}

		if replaced := v.Validate(); replaced != nil {
			t.index = index{} // The index may hold counts of incomplete data.
			err = replaced
		}
		s.report(ctx, fmt.Sprintf("failed to compute ranking %s in shard %d", def.Name, r.ID), err)

		if err == nil {
			res.asOf = now.Add(-age)
			res.backfilling = t.isBackfilling(v.Backfills.HasMetric(def.Vertex, def.Metric)) ||
				v.Schema.IsIncomplete(def.Vertex, def.Metric)
			scanning = scanning || res.unranked > 0
			t.result.Store(res)
		}
	}

	return scanning
}

// updateNextWindow ranks the next window of a metric if that starts soon, and reports whether it waits for scans.
func (s *Service) updateNextWindow(ctx context.Context, t *tracker, src viewSource, deadline time.Time) bool {
	soon := s.meta.NowMicros() + windowLead.Microseconds()
	if src.def.Periods == nil || src.def.Since(soon) <= t.Since {
		return false
	}
	if t.next == nil {
		t.next = t.fork()
	}

	// The new shard of a split forks its own tracker.
	res, err := s.update(ctx, t.next, src, soon, func(uint32, *tracker) {}, deadline)
	if err != nil {
		t.next = nil // If the error lasts, it is reported once the window has advanced.
		return false
	}
	return res.unranked > 0
}

// update ranks the window that is current at the time now.
func (s *Service) update(
	ctx context.Context, t *tracker, from viewSource, now int64, onSplit splitFunc, deadline time.Time,
) (_ *result, err error) {
	v := from.view
	if from.rows, err = v.Snapshot.NewIter(codec.DataSpan(v.Descriptor)); err != nil {
		return nil, err
	}
	defer from.rows.Close()

	src, err := t.advance(ctx, from, now, onSplit)
	if err == nil {
		err = t.tighten(ctx, src, deadline)
	}
	if err != nil {
		return nil, err
	}

	// Every index gets a share of the budget, so that a new ranking cannot starve the others.
	if share := time.Now().Add(scanBudget / time.Duration(len(s.trackers))); share.After(deadline) {
		deadline = share
	}

	res := &result{Since: t.Since, slots: *v.Descriptor}
	res.Entries, res.unranked, err = t.rank(ctx, src, deadline)
	return res, err
}

func (s *Service) load() error {
	s.updating.Lock()
	defer s.updating.Unlock()

	it, err := s.store.NewIter(codec.RankingCheckpointSpan())
	if err != nil {
		return err
	}
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		row, err := it.Value()
		if err != nil {
			return err
		}
		shard, key := codec.ParseRankingCheckpointKey(it.Key())
		s.put(trackerID{shard, key}, restoreTracker(row))
	}
	return it.Error()
}

// save writes the checkpoints that have changed. It forgets the rankings and replicas that have been gone for
// a while. It does not do so at once, because the replica of a new shard starts after its tracker.
func (s *Service) save() error {
	s.updating.Lock()
	defer s.updating.Unlock()

	b := s.store.NewBatch()
	defer b.Close()

	changed := false
	for id, t := range s.trackers { // any order: the keys are distinct
		key := codec.RankingCheckpointKey(id.shard, id.key)
		if time.Since(t.lastSeen) > checkpointInterval/2 {
			s.mu.Lock()
			delete(s.trackers, id)
			s.mu.Unlock()
			if err := b.Delete(key); err != nil {
				return err
			}
			changed = true
		} else if row := t.checkpoint(); row != nil && !bytes.Equal(row, t.saved) {
			if err := b.Set(key, row); err != nil {
				return err
			}
			changed = true
			t.saved = row
		}
	}

	if !changed {
		return nil
	}

	return b.Commit(kv.NoSync)
}
