package shard

import (
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

// runEntry queues commands, and acts as the worker whose entry commits them after latency. It returns how
// long the entry waited to start.
func runEntry(t *testing.T, q *queue, hasFollowers bool, commands int, latency time.Duration) time.Duration {
	t.Helper()
	queued := time.Now()
	for range commands {
		if _, err := q.push(t.Context(), []byte("a"), Client); err != nil {
			t.Fatal(err)
		}
	}
	q.nextEntry(q.schedule.last)
	start := time.Now()
	proposals := q.take(nil, commands, commands)
	time.Sleep(latency)
	q.onApplied(start, hasFollowers)
	q.release(proposals)
	return start.Sub(queued)
}

func TestEntryWaitsOnlyIfItCanBecomeFuller(t *testing.T) {
	const fast, slow = time.Millisecond, 8 * time.Millisecond
	for _, test := range []struct {
		name            string
		hasFollowers    bool
		latency         time.Duration
		callers, queued int
		waits           bool
	}{
		{"idle CPU", true, fast, 20, 1, false},
		{"callers are missing", true, slow, 20, 1, true},
		{"all callers are queued", true, slow, 20, 20, false},
		{"no followers", false, slow, 20, 1, false},
		{"lone caller", true, slow, 1, 1, false},
		{"full entry", true, slow, 10 * fullCommands, fullCommands, false},
	} {
		clocktest.Run(t, func(t *testing.T) {
			q := newQueue(1, 1<<20, 1<<20)
			q.open()
			runEntry(t, q, test.hasFollowers, test.callers, fast)
			for range 30 {
				runEntry(t, q, test.hasFollowers, test.callers, test.latency)
			}
			runEntry(t, q, test.hasFollowers, test.callers+1, test.latency) // A background command is not a caller.
			if waited := runEntry(t, q, test.hasFollowers, test.queued, fast); (waited > 0) != test.waits {
				t.Errorf("%s: the entry waited for %v", test.name, waited)
			}
		})
	}
}
