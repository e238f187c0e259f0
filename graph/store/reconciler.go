package store

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v6"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv/background"
	"github.com/lianadb/liana/kv/wait"
)

// The reconciler polls quickly at first, so that a node becomes ready soon after it starts.
const (
	minReconcileInterval = 5 * time.Millisecond
	maxReconcileInterval = 200 * time.Millisecond
	idleInterval         = 500 * time.Millisecond
	expiryInterval       = time.Second
	expiryRetryInterval  = 100 * time.Millisecond // delay while an outbox is backlogged
	idleExpiryInterval   = 100 * time.Millisecond // minimum delay before a sweep starts early for edges that are due
)

// reconciler applies this node's schema and configuration to the shards that the node leads. It
// ignores failed proposals, because the next pass repeats them.
type reconciler struct {
	meta          *graph.Metadata
	replicas      *replica.Set
	nodeID        string
	log           *slog.Logger
	callers       *background.Callers
	initialShards int
	retention     graph.Retention
	logReaders    func(shard uint32) (LogReaders, bool) // may be nil

	initialized atomic.Bool // set once all voters have the schema and a leader
}

func (c *reconciler) run(ctx context.Context) {
	delay := backoff.ExponentialBackOff{
		InitialInterval: minReconcileInterval,
		MaxInterval:     maxReconcileInterval,
		Multiplier:      2,
	}

	for {
		ready := c.replicas.StartChildren(ctx)
		for _, r := range c.replicas.All() {
			if !c.syncSchema(ctx, r) && !r.IsNonVoter() {
				ready = false
			}
			c.syncFeatureLevel(r)
			if r.Views.IsLeader() {
				c.syncOwners(r)
				c.syncRetention(r)
			}
		}

		if ready && !c.initialized.Swap(true) {
			c.log.Info("shards are serving", "shards", len(c.replicas.All()), "schema_version", c.meta.Schema().Version)
		}

		select {
		case <-ctx.Done():
			return
		case <-c.replicas.ChildAdded():
		case <-time.After(delay.NextBackOff()):
		}
	}
}

// syncSchema proposes the node's schema if the shard has an older one. It reports whether the shard
// has the current schema and a leader.
func (c *reconciler) syncSchema(ctx context.Context, r *replica.Replica) bool {
	group := r.Group()
	if group == nil {
		return false
	}
	v := r.Views.Peek()
	if v == nil {
		return false
	}
	if v.Schema != nil && v.Schema.Version >= c.meta.Schema().Version {
		leader, _ := group.Leader()
		return leader != "" && (leader != c.nodeID || r.Views.IsLeader())
	}
	_, err := group.Propose(ctx, codec.EncodeInit(c.meta.Schema(), c.initialShards))
	return err == nil
}

// syncFeatureLevel raises the lower of the node's and the shard's feature level to the higher one.
func (c *reconciler) syncFeatureLevel(r *replica.Replica) {
	v := r.Views.Peek()
	if v == nil || v.Schema == nil {
		return
	}
	c.meta.ObserveFeatureLevel(v.FeatureLevel)
	if level := c.meta.FeatureLevel(); level > v.FeatureLevel && r.Views.IsLeader() {
		_, _ = r.Propose(codec.EncodeRaiseLevel(level))
	}
}

func (c *reconciler) syncOwners(r *replica.Replica) {
	if routes, owners := r.Views.Routes(), c.meta.Owners(); routes != nil && routes.OlderThan(owners) {
		_, _ = r.Propose(codec.EncodeSetOwners(owners))
	}
}

// runExpiry proposes a command when edges, counters, request IDs or change log rows are due to expire.
// An idle shard would otherwise keep them, because its state changes only with log entries.
func (c *reconciler) runExpiry(ctx context.Context) {
	for next := time.Now().Add(expiryInterval); c.awaitSweep(ctx, next) == nil; {
		next = time.Now().Add(expiryInterval)
		now := c.meta.NowMicros()

		var sweeps sync.WaitGroup
		for _, r := range c.replicas.All() {
			v := r.Views.Peek()
			if v == nil {
				continue
			}

			due := v.NextExpiry <= max(now, v.Now) || v.NextRequestIDExpiry <= v.Elapsed ||
				v.Retention.NextTrimTime(v.Position) <= now

			// If the log is far ahead, either it or the cluster time is wrong. Deleting can wait for the operator.
			if due && r.LogAhead() == 0 {
				sweeps.Go(func() { r.RecordSweep(c.sweepExpired(ctx, r, next), expiryInterval, now) })
			} else {
				r.RecordSweep(false, expiryInterval, now)
			}
		}
		sweeps.Wait()
	}
}

// awaitSweep waits until the given time, or until edges are due and no caller is waiting. It returns the error of ctx.
func (c *reconciler) awaitSweep(ctx context.Context, until time.Time) error {
	for {
		delay := max(c.timeUntilEdgesExpire(), idleExpiryInterval)
		if err := wait.Sleep(ctx, min(delay, time.Until(until))); err != nil {
			return err
		}

		maySweepEarly := c.timeUntilEdgesExpire() <= 0 && !c.callers.AreWaiting()
		if maySweepEarly || !time.Now().Before(until) {
			return nil
		}
	}
}

// timeUntilEdgesExpire returns the time until the first edge of a shard that this node leads is due, but at most
// expiryInterval.
func (c *reconciler) timeUntilEdgesExpire() time.Duration {
	now := c.meta.NowMicros()
	due := now + expiryInterval.Microseconds()
	for _, r := range c.replicas.All() {
		if v := r.Views.Peek(); v != nil && r.Views.IsLeader() {
			due = min(due, max(v.NextEdgeExpiry, now))
		}
	}
	return time.Duration(due-now) * time.Microsecond
}

// runWriteBack writes the unwritten changes of idle replicas to the store. That frees their memory
// and lets their Raft logs be truncated. A busy replica writes its changes while it applies entries.
func (c *reconciler) runWriteBack(ctx context.Context) {
	var seen [graph.MaxShards]uint64
	for wait.Sleep(ctx, idleInterval) == nil {
		for _, r := range c.replicas.All() {
			v := r.Views.Peek()
			group := r.Group()
			if v == nil || v.Overlay == nil || group == nil || ctx.Err() != nil {
				continue
			}
			if seen[r.ID] == v.OverlayVersion {
				_ = group.Flush(func() {}) // A failure stops the replica, which reports it.
			}
			seen[r.ID] = v.OverlayVersion
		}
	}
}

// sweepExpired removes expired rows until none remain or the deadline passes, and reports whether edges are
// behind schedule. It proposes one small command at a time, so that client writes are not delayed. Deleting
// edges costs much more than deleting other rows, so it rests for callers. It has no rate, because it must keep up
// with the edges that they add.
func (c *reconciler) sweepExpired(ctx context.Context, r *replica.Replica, deadline time.Time) (behind bool) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()

	behind = r.ExpiryLag() > 0
	for pause := time.Duration(0); wait.Sleep(ctx, pause) == nil; {
		start := time.Now()
		cmd := []byte{codec.CmdExpire}
		backlog := longestBacklog(r)
		backlogged := backlog > maxJobBacklogBytes
		if backlogged {
			cmd = append(cmd, codec.ExpireSkipEdges)
		}

		proposal, err := r.Propose(cmd)
		if err != nil {
			return behind && r.Views.IsLeader()
		}

		select { // Proposal.Wait could withdraw the command, and a slow shard would then never expire rows.
		case <-proposal.Done():
		case <-ctx.Done():
			return behind
		}

		result, _ := proposal.Result() // After an error, the next round tries again.
		switch res, _ := result.(codec.ExpireResult); {
		case res.Edges:
			behind = true
			pause = paceFor(background.Policy{Callers: c.callers}, backlog).Rest(0, time.Since(start))
		case res.More:
			behind = backlogged
			pause = 0
		case backlogged:
			behind = true
			pause = expiryRetryInterval
		default:
			return false
		}
	}

	return behind
}
