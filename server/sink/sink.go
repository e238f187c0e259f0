package sink

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/graph/watch"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/server/health"
)

// Source provides the change logs of the local shards.
type Source interface {
	watch.Annotator
	Schema() *graph.Schema
	// NowMicros returns the cluster time in Unix microseconds.
	NowMicros() int64
	LeaderShards() []graph.ShardDescriptor
	// NeedsRepair reports whether a shard still needs the repair that follows a recovery.
	NeedsRepair(shard uint32) bool
	// KeptChangeRows reads a change log, including the changes from before a recovery.
	KeptChangeRows(ctx context.Context, want graph.ChangesRequest) (graph.ChangeRows, error)
}

// Config configures a Sink.
type Config struct {
	Source      Source
	Snapshots   *snapshot.Manager
	Destination Destination
	// ClusterID and Epoch are those of this node. ClusterID must not be empty.
	ClusterID string
	Epoch     epoch.Epoch
	// Start is StartSnapshot or StartNow. It applies to a shard that has no checkpoint and whose
	// change log does not hold its whole history, and to all shards after a rename, a drop or a recovery.
	Start Start
	// OnError is called for each failed attempt, which is retried, and when a shard stops until it
	// is resumed.
	OnError func(error)
}

// Sink publishes the changes of each shard that this node leads.
type Sink struct {
	cfg Config
	metrics

	mu      sync.Mutex
	workers map[uint32]*worker
	wg      sync.WaitGroup
}

// reconcileInterval is the time between checks for shard leadership changes.
const reconcileInterval = 200 * time.Millisecond

// New returns a Sink. Call Run to start it.
func New(cfg Config) *Sink {
	return &Sink{cfg: cfg, metrics: newMetrics(), workers: map[uint32]*worker{}}
}

// Run publishes changes until ctx is done.
func (s *Sink) Run(ctx context.Context) {
	defer s.wg.Wait()

	s.reconcile(ctx)
	wait.Every(ctx.Done(), reconcileInterval, func() { s.reconcile(ctx) })
}

// reconcile starts a worker for each shard that this node leads, and stops the workers of all other shards.
func (s *Sink) reconcile(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()

	leading := map[uint32]bool{}
	for _, c := range s.cfg.Source.LeaderShards() {
		leading[c.Shard] = true
		if s.workers[c.Shard] != nil {
			continue
		}

		ctx, cancel := context.WithCancel(ctx)
		w := s.newWorker(c.Shard, cancel)
		s.workers[c.Shard] = w
		s.wg.Go(func() { w.run(ctx) })
	}

	for id, w := range s.workers { // any order: workers are independent
		if !leading[id] {
			w.cancel()
			delete(s.workers, id)
		}
	}
}

func (s *Sink) sortedWorkers() (out []*worker) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(s.workers)) {
		out = append(out, s.workers[id])
	}
	return out
}

// Destination returns the name of the destination.
func (s *Sink) Destination() string { return s.cfg.Destination.String() }

// Health returns the progress of each shard that this node publishes, ordered by shard.
func (s *Sink) Health() (out []health.Sink) {
	for _, w := range s.sortedWorkers() {
		out = append(out, w.progress.report(w.shard))
	}
	return out
}

// Saved returns the position of a shard's checkpoint in the destination, or 0 if that is unknown. needed is
// false if the shard has stopped, because it will not continue at that position.
func (s *Sink) Saved(shard uint32) (position graph.Position, needed bool) {
	s.mu.Lock()
	w := s.workers[shard]
	s.mu.Unlock()
	if w == nil {
		return 0, true
	}
	return graph.Position(w.saved.Load()), !w.progress.report(shard).State.NeedsResume()
}

// ResumeResult is the outcome of Resume for one shard.
type ResumeResult struct {
	Shard   uint32
	Resumed bool // false if the shard had not stopped, or if Err is non-nil
	Err     error
}

// Resume starts a new generation for each shard of this node that has stopped, or for every shard
// if all is true. It returns when the destination has stored the requests, so that they survive a
// failover. The results are ordered by shard.
func (s *Sink) Resume(ctx context.Context, start Start, all bool) []ResumeResult {
	workers := s.sortedWorkers()
	results := make([]ResumeResult, len(workers))
	var wg sync.WaitGroup
	for i, w := range workers {
		wg.Go(func() {
			results[i] = w.resume(ctx, start, all)
			results[i].Shard = w.shard
		})
	}
	wg.Wait()
	return results
}
