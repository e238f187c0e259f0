package sink_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/server/sink"
	"github.com/lianadb/liana/server/sink/sinktest"
)

// The expiration of a counter has no event, so a consumer must be able to derive it from the expiration
// times. That of an edge has one.
func TestReplayWithExpiringCounters(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		const day, never = 24 * time.Hour, 0
		var ahead atomic.Int64
		m, start := newModel(t, 1, 1), time.Now()
		m.Clock = func() (time.Time, time.Duration) {
			elapsed := time.Since(start) + time.Duration(ahead.Load())
			return start.Add(elapsed), elapsed
		}
		m.Reopen()
		// increment adds delta to a counter and expects the value want, in the store and in the copy.
		increment := func(key string, delta int64, expiresAfter time.Duration, want int64) {
			t.Helper()
			in := graph.CounterEdit{Counter: graph.CounterRef{Key: key}, Kind: counter.Add, Value: delta}
			if expiresAfter != never {
				in.ExpireAt = start.Add(expiresAfter).UnixMicro()
			}
			_, _, err := storetest.IncrBy(t.Context(), m.Store, []graph.CounterEdit{in}, "")
			must(t, err)
			if got := m.Counter(in.Counter); got != want {
				t.Fatalf("counter %q is %d, want %d", key, got, want)
			}
			m.data.Counters[key] = want
		}
		matches := func(c *sinktest.Copy) error {
			now, _ := m.Clock()
			c.Expire(now.UnixMicro())
			if n := c.Causes["EXPIRY"]; n != 1 {
				return fmt.Errorf("got %d expired edges, want 1", n)
			}
			return m.matches(c)
		}
		// Block the sink at the RESET event that starts its snapshot. At that point, the sink has
		// opened the snapshot but has not read any counters from it.
		var resets atomic.Int32
		d, paused, release := pauseAt(b, func(e *sink.Event) bool { return e.Kind == sink.Reset && resets.Add(1) > 1 })
		s, _ := run(t, m.Store, sink.Config{Destination: d})

		for _, key := range []string{"untouched", "expires again", "becomes permanent"} {
			increment(key, 5, day, 5)
		}
		increment("expires during the snapshot", 5, 3*day, 5)
		props, _ := graph.Attributes{Labels: []string{"heart"}, ExpireAt: start.Add(day).UnixMicro()}.Encode()
		m.Mutate(graph.Mutation{Op: graph.OpAdd, Type: m.EdgeType("like"), Src: 1, Dst: 2, Props: props})
		ahead.Store(int64(2 * day))
		increment("expires again", 2, 5*day, 2)
		increment("becomes permanent", 3, never, 3)
		delete(m.data.Counters, "untouched")
		increment("only in the snapshot", 5, 3*day, 5)
		b.replay(t, matches)

		resume(t, s, sink.StartSnapshot, true, true)
		<-paused
		ahead.Store(int64(4 * day))
		delete(m.data.Counters, "only in the snapshot")
		increment("expires during the snapshot", 1, never, 1)
		increment("expires again", 2, never, 4)
		release()
		b.replay(t, matches)
	})
}
