package check

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wait"
)

const (
	pollInterval = 20 * time.Millisecond
	// catchUpTimeout limits how long a check waits for a replica to catch up to the state that the
	// check must read.
	catchUpTimeout = 10 * time.Second
)

// A Replica is a shard replica on this node.
type Replica struct {
	Views  *view.Publisher
	Outbox *outbox.Outbox
	// Acquire returns a view whose snapshot contains all applied writes. The caller releases it.
	Acquire func() (*view.View, error)
	// AcquireTotals is like Acquire, but also returns the totals that the replica reports for that view, or nil while
	// it computes them. Recount makes it compute them again. Both are nil if the replica reports no totals.
	AcquireTotals func(context.Context) (*view.View, *graph.Totals, error)
	Recount       func()
	// Fail stops a corrupt replica. It returns false if the other replicas do not form a majority.
	Fail func(error) bool
	// Stopped is set if the replica has stopped although its data is intact.
	Stopped error
}

// A Host is the node whose replicas are checked.
type Host interface {
	Replicas() []*Replica
	Replica(shard uint32) (*Replica, error)
	// Execute sends a command to the leader of a shard and waits until it is applied. It returns the shard's position.
	Execute(ctx context.Context, shard uint32, cmd []byte) (graph.Position, error)
}

// A Checker verifies and repairs the replicas of a running node. It is safe for concurrent use.
type Checker struct {
	host Host
	meta *graph.Metadata
	now  func() int64 // returns the cluster time in Unix microseconds
	// scanning holds a value during a scan for a Comparison. The scans of a comparison need views from the same
	// moment, but must not use one core each.
	scanning chan struct{}
}

// New returns a Checker for the replicas of host.
func New(host Host, meta *graph.Metadata) *Checker {
	return &Checker{host: host, meta: meta, now: meta.NowMicros, scanning: make(chan struct{}, 1)}
}

// Check verifies the data on this node, concurrently with reads and writes. A stuck outbox counts as
// a fault. progress, if non-nil, is called periodically.
func (c *Checker) Check(ctx context.Context, progress func(Progress)) (Report, error) {
	replicas := c.host.Replicas()
	if len(replicas) == 0 {
		// A node without replicas verifies nothing, so every shard counts as skipped.
		shards := uint64(len(c.meta.Owners()))
		return Report{Skipped: shards, CrossNode: shards}, nil
	}
	return c.check(ctx, replicas, progress)
}

// CheckShard is like Check, but reads only the replica of one shard.
func (c *Checker) CheckShard(ctx context.Context, shard uint32) (Report, error) {
	r, err := c.host.Replica(shard)
	if err != nil {
		return Report{}, err
	}
	return c.check(ctx, []*Replica{r}, nil)
}

func (c *Checker) check(ctx context.Context, replicas []*Replica, progress func(Progress)) (Report, error) {
	s := newScan(progress)
	s.now = c.now()
	if err := s.checkOutboxes(ctx, replicas); err != nil {
		return s.report, err
	}
	defer s.views.release()
	mismatches := make([]uint64, len(replicas))
	for i, r := range replicas {
		if r.Stopped != nil {
			s.report.Faultf("shard %d: the replica has stopped: %v", r.Views.Shard(), r.Stopped)
			continue
		}

		mismatches[i] = r.Views.UnexpectedMismatches.Load()
		v, err := s.acquire(ctx, r)
		if fault := r.Views.Fault(); fault != nil && errors.Is(err, kv.ErrReplicaFailed) {
			// The other replicas may have the same damage, and this one must not prevent their repair.
			s.report.Faultf("the replica has stopped: %v", fault)
			s.report.Repairs.CorruptShards = append(s.report.Repairs.CorruptShards, r.Views.Shard())
			continue
		}
		if err := s.views.add(v, err); err != nil {
			return s.report, err
		}
	}

	comparison := s.comparison(c)
	if err := s.run(ctx, comparison, comparison.confirmEdges); err != nil {
		return s.report, err
	}

	s.verifyReportedTotals()
	if s.report.Faults == 0 {
		for i, r := range replicas {
			r.Views.CheckedMismatches.Store(mismatches[i])
		}
	}
	return s.report, nil
}

// checkOutboxes reports a fault for each outbox stream that is stuck, on the shards that this node leads.
// It waits until each stream with undelivered changes either makes progress or has stalled for long enough
// to count as stuck. Without the wait, a check right after a restart would miss stuck streams.
func (s *scan) checkOutboxes(ctx context.Context, replicas []*Replica) error {
	start := time.Now()
	for _, r := range replicas {
		for _, stream := range r.Outbox.Streams() {
			waiting, stuck := stream.Status(start)
			for ; waiting && stuck == nil; waiting, stuck = stream.Status(start) {
				if err := wait.Sleep(ctx, pollInterval); err != nil {
					return err
				}
				s.reportProgress(0)
			}
			if stuck != nil {
				s.report.Faultf("shard %d: %v", r.Views.Shard(), stuck)
			}
		}
	}
	return nil
}

// withView calls fn with the current view of the local replica of a shard.
func (c *Checker) withView(shard uint32, fn func(*view.View) error) error {
	r, err := c.host.Replica(shard)
	if err != nil {
		return err
	}
	v, err := r.Acquire()
	if err != nil {
		return fmt.Errorf("shard %d: %w", shard, err)
	}
	defer v.Release()

	return errors.Join(fn(v), v.Validate())
}

// scanInTurn calls scan once no other call of it is running.
func (c *Checker) scanInTurn(ctx context.Context, scan func(context.Context) error) error {
	select {
	case c.scanning <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-c.scanning }()

	if wait.IsBackground(ctx) {
		ctx = wait.Background(ctx) // The wait must not count as work.
	}
	return scan(ctx)
}
