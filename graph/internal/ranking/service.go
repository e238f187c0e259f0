package ranking

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wait"
)

const (
	// The pause between updates is pauseFactor times as long as the last update took, within limits.
	pauseFactor = 20
	minPause    = 500 * time.Millisecond
	maxPause    = 3 * time.Second

	scanBudget = 200 * time.Millisecond // time for scans in one update
)

// Service maintains the rankings and the totals of a node's replicas. It is safe for concurrent use.
type Service struct {
	replicas *replica.Set
	meta     *graph.Metadata
	store    kv.Store
	log      *slog.Logger
	wake     chan struct{}
	results  sync.Map // the last *result of each shard; readers use nothing else

	updating  wait.Mutex          // guards summaries and its elements
	summaries map[uint32]*summary // by shard
}

// NewService returns a Service that keeps its checkpoints in store. It does nothing until Run is called.
func NewService(replicas *replica.Set, meta *graph.Metadata, store kv.Store, log *slog.Logger) *Service {
	return &Service{
		replicas:  replicas,
		meta:      meta,
		store:     store,
		log:       log,
		wake:      make(chan struct{}, 1),
		summaries: map[uint32]*summary{},
	}
}

// Run updates the rankings and the totals until ctx ends. It uses at most half a core.
func (s *Service) Run(ctx context.Context) {
	s.report(ctx, "failed to read the checkpoints of rankings", s.load())

	for saved := time.Now(); ctx.Err() == nil; {
		start := time.Now()
		scanning := false
		for _, r := range s.replicas.All() {
			scanning = s.updateReplica(ctx, r, start.Add(scanBudget)) || scanning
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

// summary returns the summary of a shard, which it creates if necessary, and keeps it from being forgotten.
func (s *Service) summary(shard uint32) *summary {
	sum := s.summaries[shard]
	if sum == nil {
		sum = &summary{trackers: map[string]*tracker{}, saved: map[string][]byte{}}
		s.summaries[shard] = sum
	}
	sum.lastSeen = time.Now()
	return sum
}

// updateReplica publishes a new result for one replica, and reports whether it waits for scans.
func (s *Service) updateReplica(ctx context.Context, r *replica.Replica, deadline time.Time) (scanning bool) {
	s.updating.Lock()
	defer s.updating.Unlock()

	sum := s.summary(r.ID)
	if !s.replicas.CanServeStale(r.ID) { // The replica may not have reached its checkpoint yet.
		return false
	}

	// Only rankings and scans need a view without unwritten changes, which costs a write.
	acquire := r.Views.Acquire
	if len(sum.trackers) > 0 || !sum.totals.isComplete {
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

	res := &result{slots: *v.Descriptor, asOf: now.Add(-age), rankings: map[string]*rankingResult{}}
	if err = s.advance(ctx, sum, v); err == nil {
		scanning, err = s.compute(ctx, sum, v, res, deadline)
	}
	if !sum.failing { // A corrupt row fails every update until it is repaired.
		s.report(ctx, fmt.Sprintf("failed to read the change log or the totals of shard %d", r.ID), err)
	}
	sum.failing = err != nil

	if sum.validate(v) {
		s.results.Store(r.ID, res)
	}
	return scanning
}

// advance brings a summary to the position of a view.
func (s *Service) advance(ctx context.Context, sum *summary, v *view.View) error {
	sum.resume(v)
	sum.track(v, s.meta.NowMicros(), s.meta.FeatureLevel(), s.meta.CheckClock() == nil)
	defer sum.validate(v)
	return sum.follow(ctx, v, s.summary)
}

// compute adds the rankings and the totals of an advanced summary to res, and reports whether they wait for scans. The
// failure of a ranking affects nothing else, so it is only logged.
func (s *Service) compute(
	ctx context.Context, sum *summary, v *view.View, res *result, deadline time.Time,
) (scanning bool, _ error) {
	rows, err := v.Snapshot.NewIter(codec.DataSpan(v.Descriptor)) // See viewSource.rows.
	if err != nil {
		return false, err
	}
	defer rows.Close()

	var windows []*tracker
	if v.Overlay == nil && s.meta.CheckClock() == nil {
		windows = sum.windows()
	}

	for _, t := range windows {
		def := t.src.def
		t.src.rows = rows
		ranking, err := t.update(ctx, deadline, scanBudget/time.Duration(len(s.summaries)*len(windows)))
		if t == sum.trackers[def.Key] { // The next window has no readers yet.
			s.report(ctx, fmt.Sprintf("failed to compute ranking %s in shard %d", def.Name, v.Shard), err)
			res.rankings[def.Key] = ranking
		}
		if err == nil && ranking.unscanned > 0 {
			scanning = true
		}
	}

	if res.totals, err = sum.totals.update(ctx, v, rows, deadline); err != nil {
		return scanning, err
	}
	return scanning || sum.totals.wantsScans.Load(), nil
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
	sum := s.summary(r.ID)
	if v.Descriptor != nil && v.Position >= sum.position && s.advance(ctx, sum, v) == nil {
		if totals, unknown := sum.totals.sum(); unknown == 0 {
			return v, &totals, nil
		}
	}
	return v, nil, nil
}

// Recount discards the totals of a shard, so that all of its slots are scanned.
func (s *Service) Recount(shard uint32) {
	s.updating.Lock()
	defer s.updating.Unlock()

	clear(s.summary(shard).totals.slots)
	s.results.Delete(shard)
}
