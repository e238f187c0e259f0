package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"
)

// taskRunner is what the leader does about shards beside its rounds: so many things at once, one for a
// shard. What has failed is tried again after a pause that grows, since others wait for their turn.
type taskRunner struct {
	limit    int
	log      *slog.Logger
	finished chan struct{} // of capacity 1: something has ended, and another thing may be due
	wg       sync.WaitGroup

	mu     sync.Mutex
	busy   map[uint32]bool
	failed map[task]failure
}

// task is something to do about a shard.
type task struct {
	shard       uint32
	description string
	addsReplica bool // it begins a copy on another node
}

type failure struct {
	count   int       // one after the other
	retryAt time.Time // it is not tried again before
	err     error
}

const (
	taskTimeout = 30 * time.Second // for a task
	// A task that has failed once is tried again at once: the map had changed, or a leader.
	minTaskBackoff, maxTaskBackoff = 500 * time.Millisecond, 30 * time.Second
	// blockAfterFailures is after how many failures a copy is not planned for a while.
	blockAfterFailures = 5
)

func newTaskRunner(limit int, log *slog.Logger) *taskRunner {
	return &taskRunner{limit: max(1, limit), log: log, finished: make(chan struct{}, 1), busy: map[uint32]bool{}, failed: map[task]failure{}}
}

// start begins a task, if its turn has come.
func (w *taskRunner) start(ctx context.Context, t task, f func(context.Context) error) {
	if !w.acquire(t, time.Now()) {
		return
	}
	w.wg.Go(func() {
		taskCtx, cancel := context.WithTimeout(ctx, taskTimeout)
		defer cancel()
		err := f(taskCtx)
		if ctx.Err() != nil {
			err = nil // the node stops
		}
		if err != nil {
			w.log.Warn("shard: a change failed and is tried again", "shard", t.shard, "change", t.description, "error", err)
		}
		w.release(t, err, time.Now())
	})
}

func (w *taskRunner) acquire(t task, now time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.busy[t.shard] || len(w.busy) >= w.limit || now.Before(w.failed[t].retryAt) {
		return false
	}
	w.busy[t.shard] = true
	return true
}

func (w *taskRunner) release(t task, err error, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.busy, t.shard)
	if err == nil {
		// That a copy could be removed does not say that one can be begun.
		maps.DeleteFunc(w.failed, func(f task, _ failure) bool { return f.shard == t.shard && (t.addsReplica || !f.addsReplica) })
	} else {
		times := w.failed[t].count + 1
		pause := time.Duration(0)
		if times > 1 {
			pause = min(minTaskBackoff<<min(times-2, 10), maxTaskBackoff)
		}
		w.failed[t] = failure{times, now.Add(pause), err}
	}
	select {
	case w.finished <- struct{}{}:
	default:
	}
}

// blockedShards returns the shards of which no copy can be begun for now, and why.
func (w *taskRunner) blockedShards(now time.Time) map[uint32]string {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := map[uint32]string{}
	for t, f := range w.failed {
		if t.addsReplica && f.count >= blockAfterFailures && now.Before(f.retryAt) {
			out[t.shard] = fmt.Sprintf("%s failed %d times, and is tried again in %v: %v", t.description, f.count, f.retryAt.Sub(now).Round(time.Second), f.err)
		}
	}
	return out
}

// resetFailures begins anew: another node has led meanwhile.
func (w *taskRunner) resetFailures() {
	w.mu.Lock()
	defer w.mu.Unlock()
	clear(w.failed)
}
