package shard

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/proto/clocktest"
)

// pastDeadline is a context whose deadline has passed but whose timer has not fired yet, as
// happens in a process that is short of CPU.
type pastDeadline struct{ context.Context }

func (pastDeadline) Deadline() (time.Time, bool) { return time.Unix(1, 0), true }

func TestExpiredCommandIsNotProposed(t *testing.T) {
	s := newMemNode(t, nil).start(1).shards[1]
	_, err := s.Propose(pastDeadline{t.Context()}, []byte("a"))
	if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, kv.ErrOutcomeUnknown) {
		t.Errorf("error %v, want only DeadlineExceeded", err)
	}
	if v, err := s.Propose(ctx(t), []byte("a")); err != nil || v.(int64) != 1 {
		t.Errorf("got %v, %v: the expired command was applied", v, err)
	}
	poll.Until(t, "the queue to drain", s.queue.empty)
}

func TestQueueRejectsClientsWhenLongAndSlow(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		q := newQueue(1, 100, 64<<20)
		q.open()
		push := func(when string, size int, class Class, want error) {
			t.Helper()
			if _, err := q.push(t.Context(), make([]byte, size), class); !errors.Is(err, want) {
				t.Fatalf("%s: error %v, want %v", when, err, want)
			}
		}
		push("empty queue", 1<<20, Client, nil)
		push("long queue without delay", 1, Client, nil)
		time.Sleep(3 * time.Second)
		push("long queue with delay", 1, Client, ErrBusy)
		push("system command", 1, System, nil)
		q.take(nil, 1, 1)
		push("short queue with delay", 1, Client, nil)
	})
}

func TestSlowApplyIsNotASlowDisk(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		const timeout = 10 * time.Second
		s, _ := newBlockedShard(t, func(c *NodeConfig) { c.Limits.StoreTimeout = timeout })
		poll.Until(t, "the apply to begin", s.fsm.timers.Apply.Running)
		d := s.node.disk
		time.Sleep(2 * timeout)
		if reason := d.Check(s.fsm.timers); reason != "" {
			t.Errorf("a slow apply is reported as a disk fault: %s", reason)
		}
		time.Sleep(2 * timeout)
		if problem := s.node.DiskProblem(); problem != "" {
			t.Errorf("an apply that hangs is reported as a disk fault: %s", problem)
		}
		if problem := s.ApplyProblem(); !strings.Contains(problem, "applying") {
			t.Errorf("an apply that hangs is reported as %q", problem)
		}
	})
}
