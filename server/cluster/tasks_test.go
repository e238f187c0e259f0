package cluster

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

// Two shards repeatedly fail to add a replica. A third shard's task must still run, and the failing
// shards must be reported as blocked.
func TestFailingTasksDoNotStarveOthers(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		w := newTaskRunner(2, slog.New(slog.DiscardHandler))
		var tries [3]atomic.Int64
		var done atomic.Bool
		for round := 0; round < 1000; round++ {
			for _, shard := range []uint32{1, 2} {
				w.start(t.Context(), task{shard, "add a learner on b", true}, func(context.Context) error {
					time.Sleep(taskTimeout)
					tries[shard].Add(1)
					return errors.New("no")
				})
			}
			w.start(t.Context(), task{shard: 3, description: "promote c"}, func(context.Context) error {
				done.Store(true)
				return nil
			})
			time.Sleep(roundInterval)
		}
		w.wg.Wait()
		if !done.Load() || tries[1].Load() < 5 || tries[2].Load() < 5 {
			t.Errorf("third task ran = %v, other attempts = %d and %d; want true and at least 5 each",
				done.Load(), tries[1].Load(), tries[2].Load())
		}
		blocked := w.blockedShards(time.Now())
		if len(blocked) != 2 || !strings.Contains(blocked[1], "add a learner on b failed") ||
			!strings.Contains(blocked[1], "retried in 30s: no") {
			t.Errorf("blocked shards = %v, want shards 1 and 2", blocked)
		}
		if blocked := w.blockedShards(time.Now().Add(maxTaskBackoff)); len(blocked) != 0 {
			t.Errorf("blocked shards after the backoff = %v, want none", blocked)
		}
		ok := func(context.Context) error { return nil }
		w.start(t.Context(), task{shard: 1, description: "destroy a stale replica"}, ok)
		w.wg.Wait()
		if blocked := w.blockedShards(time.Now()); len(blocked) != 2 {
			t.Errorf("blocked shards after a cleanup = %v, want two", blocked)
		}
		time.Sleep(maxTaskBackoff)
		w.start(t.Context(), task{1, "add a learner on b", true}, ok)
		w.wg.Wait()
		if blocked := w.blockedShards(time.Now().Add(-time.Hour)); len(blocked) != 1 {
			t.Errorf("blocked shards after a success = %v, want one", blocked)
		}
	})
}
