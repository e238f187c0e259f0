package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v6"

	"github.com/lianadb/liana/kv/wait"
)

// taskRunner runs a limited number of background tasks, at most one per shard. A failing task backs
// off so that it does not starve the others.
type taskRunner struct {
	limit    int
	log      *slog.Logger
	finished chan struct{} // signaled when a task finishes; capacity 1
	wg       sync.WaitGroup

	mu     sync.Mutex
	busy   map[uint32]bool
	failed map[task]failure
}

// task identifies an operation on a shard across retries.
type task struct {
	shard       uint32
	description string
	addsReplica bool
}

type failure struct {
	count   int // consecutive failures
	backoff *backoff.ExponentialBackOff
	retryAt time.Time
	err     error
}

const (
	taskTimeout = 30 * time.Second
	// The first retry of a failed task is immediate. The delay before each later retry grows from
	// minTaskBackoff to maxTaskBackoff.
	minTaskBackoff, maxTaskBackoff = 500 * time.Millisecond, 30 * time.Second
	// blockAfterFailures is how many times adding a replica to a shard may fail before the placement
	// planner skips that shard.
	blockAfterFailures = 5
)

func newTaskRunner(limit int, log *slog.Logger) *taskRunner {
	return &taskRunner{
		limit:    max(1, limit),
		log:      log,
		finished: make(chan struct{}, 1),
		busy:     map[uint32]bool{},
		failed:   map[task]failure{},
	}
}

// start runs f in the background. It does nothing if the shard already has a running task, the
// concurrency limit is reached, or t is waiting to be retried after a failure.
func (r *taskRunner) start(ctx context.Context, t task, f func(context.Context) error) {
	if !r.acquire(t, time.Now()) {
		return
	}

	r.wg.Go(func() {
		taskCtx, cancel := context.WithTimeout(ctx, taskTimeout)
		defer cancel()

		err := f(taskCtx)
		if ctx.Err() != nil {
			err = nil // The node is shutting down.
		}
		if err != nil {
			r.log.Warn("replica change or shard split failed; will retry", shardAttr(t.shard), "change",
				t.description, "error", err)
		}

		r.release(t, err, time.Now())
	})
}

func (r *taskRunner) acquire(t task, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.busy[t.shard] || len(r.busy) >= r.limit || now.Before(r.failed[t].retryAt) {
		return false
	}

	r.busy[t.shard] = true
	return true
}

func (r *taskRunner) release(t task, err error, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()

	delete(r.busy, t.shard)
	if err == nil {
		// A successful task clears the failures recorded for its shard, with one exception: a failure
		// to add a replica is cleared only when a replica is added successfully.
		maps.DeleteFunc(r.failed, func(f task, _ failure) bool {
			return f.shard == t.shard && (t.addsReplica || !f.addsReplica)
		})
	} else {
		f := r.failed[t]
		f.count++
		f.retryAt = now
		f.err = err
		if f.backoff == nil {
			f.backoff = &backoff.ExponentialBackOff{
				InitialInterval: minTaskBackoff,
				Multiplier:      2,
				MaxInterval:     maxTaskBackoff,
			}
		} else {
			f.retryAt = now.Add(f.backoff.NextBackOff())
		}
		r.failed[t] = f
	}

	// Wake the reconciler, so that the next step of a move does not wait for a whole round interval.
	wait.Signal(r.finished)
}

// blockedShards returns the shards that repeatedly failed to add a replica, with an explanation.
func (r *taskRunner) blockedShards(now time.Time) map[uint32]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := map[uint32]string{}
	for t, f := range r.failed {
		if t.addsReplica && f.count >= blockAfterFailures && now.Before(f.retryAt) {
			out[t.shard] = fmt.Sprintf("the attempt to %s failed %d times and will be retried in %v: %v",
				t.description, f.count, f.retryAt.Sub(now).Round(time.Second), f.err)
		}
	}
	return out
}

func (r *taskRunner) resetFailures() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.failed)
}

// shardAttr identifies a shard in log messages.
func shardAttr(id uint32) slog.Attr {
	if id == catalogShard {
		return slog.String("shard", "catalog")
	}
	return slog.Any("shard", id)
}
