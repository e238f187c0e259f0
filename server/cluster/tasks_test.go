package cluster

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Two shards whose copies cannot be made fail at once, again and again. A third gets its turn, and the
// planner is told of them.
func TestFailingTasksDoNotStarveOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTaskRunner(2, slog.New(slog.DiscardHandler))
		var tries [3]atomic.Int64
		var done atomic.Bool
		for round := 0; round < 1000; round++ {
			for _, shard := range []uint32{1, 2} {
				w.start(t.Context(), task{shard, "add a learner on b", true}, func(context.Context) error {
					time.Sleep(taskTimeout) // all the time that it has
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
			t.Errorf("the third was done: %v; the others were tried %d and %d times", done.Load(), tries[1].Load(), tries[2].Load())
		}
		blocked := w.blockedShards(time.Now())
		if len(blocked) != 2 || !strings.Contains(blocked[1], "add a learner on b failed") || !strings.Contains(blocked[1], "tried again in 30s: no") {
			t.Errorf("held: %v", blocked)
		}
		if blocked := w.blockedShards(time.Now().Add(maxTaskBackoff)); len(blocked) != 0 {
			t.Errorf("later: %v", blocked)
		}
		ok := func(context.Context) error { return nil }
		w.start(t.Context(), task{shard: 1, description: "destroy what is left over"}, ok)
		w.wg.Wait()
		if blocked := w.blockedShards(time.Now()); len(blocked) != 2 {
			t.Errorf("after the copy was cleaned up: %v", blocked)
		}
		time.Sleep(maxTaskBackoff)
		w.start(t.Context(), task{1, "add a learner on b", true}, ok)
		w.wg.Wait()
		if blocked := w.blockedShards(time.Now().Add(-time.Hour)); len(blocked) != 1 {
			t.Errorf("after one was done: %v", blocked)
		}
	})
}
