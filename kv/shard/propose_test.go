package shard

import (
	"cmp"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
)

// newBlockedShard starts a shard that is blocked applying one command. The returned function
// unblocks it.
func newBlockedShard(t *testing.T, cfg func(*NodeConfig)) (*Shard, func()) {
	t.Helper()
	r := newMemNode(t, func(c *NodeConfig) {
		c.Limits.MaxInflight = 1
		if cfg != nil {
			cfg(c)
		}
	}).start(1)
	gate := make(chan struct{})
	s := r.shards[1]
	s.fsm.mu.Lock()
	r.machines[1].block = gate
	s.fsm.mu.Unlock()
	if _, err := s.ProposeAsync([]byte("first"), Client); err != nil {
		t.Fatal(err)
	}
	poll.Until(t, "the first command to leave the queue", func() bool { return s.Status().Queued == 0 })
	unblock := func() {
		select {
		case <-gate:
		default:
			close(gate)
		}
	}
	t.Cleanup(unblock)
	return s, unblock
}

func TestCancelWithdrawsQueuedCommand(t *testing.T) {
	s, unblock := newBlockedShard(t, nil)
	c, cancel := context.WithTimeout(context.Background(), 10*time.Millisecond)
	defer cancel()
	_, err := s.Propose(c, []byte("second"))
	if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, kv.ErrOutcomeUnknown) {
		t.Fatalf("got %v, want only DeadlineExceeded", err)
	}
	unblock()
	if v, err := s.Propose(ctx(t), []byte("second")); err != nil || v.(int64) != 1 {
		t.Fatalf("%v, %v: the withdrawn command was applied", v, err)
	}
}

// forceEntry queues enough commands to start a log entry even while another is in flight.
func forceEntry(t *testing.T, s *Shard) {
	t.Helper()
	for range fullCommands {
		if _, err := s.ProposeAsync([]byte("a"), Client); err != nil {
			t.Fatal(err)
		}
	}
}

// deferredCommand is a Deferred that sends its result or error to done.
type deferredCommand struct {
	cmd  []byte
	done chan any
}

func (d *deferredCommand) Build() []byte { return d.cmd }

func (d *deferredCommand) Done(result any, err error) { d.done <- cmp.Or[any](err, result) }

func TestDeferredCommandsAreBuiltWithTheirEntry(t *testing.T) {
	s, unblock := newBlockedShard(t, nil)
	propose := func() *deferredCommand {
		d := &deferredCommand{done: make(chan any, 1)}
		if err := s.ProposeDeferred(d, 10); err != nil {
			t.Fatal(err)
		}
		return d
	}
	rejected := propose()
	s.queue.close(kv.ErrNotLeader)
	if err, _ := (<-rejected.done).(error); !errors.Is(err, kv.ErrNotLeader) {
		t.Errorf("got %v after the queue was closed, want ErrNotLeader", err)
	}
	s.queue.open()
	first, empty, second := propose(), propose(), propose()
	first.cmd, second.cmd = []byte("a"), []byte("a")
	unblock()
	if got, want := [3]any{<-first.done, <-empty.done, <-second.done}, [3]any{int64(1), nil, int64(2)}; got != want {
		t.Errorf("got results %v, want %v", got, want)
	}
	if got := <-propose().done; got != nil || s.Status().Entries != 2 {
		t.Errorf("an empty command returned %v after %d entries, want nil after 2", got, s.Status().Entries)
	}
}

func TestCancelInFlightReturnsOutcomeUnknown(t *testing.T) {
	s, unblock := newBlockedShard(t, func(c *NodeConfig) { c.Limits.MaxInflight = 2 })
	c, cancel := context.WithCancel(context.Background())
	p, err := s.ProposeAsync([]byte("second"), Client)
	if err != nil {
		t.Fatal(err)
	}
	forceEntry(t, s)
	poll.Until(t, "the second command to leave the queue", func() bool { return s.Status().Entries == 2 })
	cancel()
	if _, err := p.Wait(c); !errors.Is(err, kv.ErrOutcomeUnknown) || !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want ErrOutcomeUnknown and Canceled", err)
	}
	unblock()
	if v, err := p.Wait(ctx(t)); err != nil || v.(int64) != 1 {
		t.Fatalf("Wait = %v, %v; want 1", v, err)
	}
}

func TestFullQueueAcceptsOnlySystemCommands(t *testing.T) {
	s, unblock := newBlockedShard(t, func(c *NodeConfig) { c.Limits.QueueCommands = 3 })
	for range 2 { // The blocked command also counts toward the limit.
		if _, err := s.ProposeAsync([]byte("a"), Client); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.ProposeAsync([]byte("a"), Client); !errors.Is(err, ErrBusy) {
		t.Fatalf("fourth command: %v, want ErrBusy", err)
	}
	p, err := s.ProposeAsync([]byte("a"), System)
	if err != nil {
		t.Fatalf("a system command was rejected: %v", err)
	}
	unblock()
	if v, err := p.Wait(ctx(t)); err != nil || v.(int64) != 3 {
		t.Fatalf("%v, %v", v, err)
	}
	poll.Until(t, "the queue to drain", s.queue.empty)
	if st := s.Status(); st.Rejected != 1 {
		t.Errorf("Rejected = %d, want 1", st.Rejected)
	}
}

func TestQueueByteLimitExemptsFirstCommand(t *testing.T) {
	q := newQueue(1, 100, 10)
	q.open()
	if _, err := q.push(t.Context(), make([]byte, 50), Client); err != nil {
		t.Fatal(err)
	}
	if _, err := q.push(t.Context(), []byte("a"), Client); !errors.Is(err, ErrBusy) {
		t.Fatalf("push over the limit = %v, want ErrBusy", err)
	}
	q.close(kv.ErrNotLeader)
	q.open()
	for range 2 {
		if _, err := q.push(t.Context(), make([]byte, 5), Client); err != nil {
			t.Fatal(err)
		}
	}
}

func TestQueueTakeRespectsOrderAndLimits(t *testing.T) {
	q := newQueue(1, 100, 1000)
	q.open()
	var all []*Proposal
	for _, size := range []int{1, 2, 30, 4, 5, 6, 7} {
		p, err := q.push(t.Context(), make([]byte, size), Client)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
	if !q.withdraw(all[4], context.Canceled) || q.withdraw(all[4], context.Canceled) {
		t.Fatal("withdraw must succeed exactly once")
	}
	for _, want := range [][]*Proposal{all[:2], all[2:3], {all[3], all[5]}, all[6:], nil} {
		got := q.take(nil, 2, 12)
		if len(got) != len(want) {
			t.Fatalf("took %d, want %d", len(got), len(want))
		}
		for i := range got {
			if got[i] != want[i] {
				t.Fatalf("wrong command at %d", i)
			}
		}
		q.release(got)
	}
	if !q.empty() || q.pendingBytes != 0 || q.queued != 0 {
		t.Fatalf("got %d pending, %d bytes, %d queued; want an empty queue", q.pending, q.pendingBytes, q.queued)
	}
}

func TestInvalidCommandSizeIsRejected(t *testing.T) {
	s, unblock := newBlockedShard(t, nil)
	defer unblock()
	for _, size := range []int{0, MaxCommandBytes + 1} {
		if _, err := s.ProposeAsync(make([]byte, size), Client); !errors.Is(err, ErrTooLarge) {
			t.Errorf("%d bytes: %v", size, err)
		}
	}
}

func TestAsyncProposalsApplyInOrder(t *testing.T) {
	r := newMemNode(t, nil).start(1)
	var ps []*Proposal
	for range 5000 {
		p, err := r.shards[1].ProposeAsync([]byte("a"), Client)
		if err != nil {
			t.Fatal(err)
		}
		ps = append(ps, p)
	}
	for i, p := range ps {
		if v, err := p.Wait(ctx(t)); err != nil || v.(int64) != int64(i+1) {
			t.Fatalf("command %d: %v, %v", i, v, err)
		}
	}
}

// The test injects leadership changes, because a sole voter never loses leadership.
func TestLosingAndRegainingLeadership(t *testing.T) {
	s, unblock := newBlockedShard(t, nil)
	p, err := s.ProposeAsync([]byte("waiting"), Client)
	if err != nil {
		t.Fatal(err)
	}
	unblock()
	if _, err := p.Wait(ctx(t)); err != nil {
		t.Fatal(err)
	}
	m := s.fsm.machine.(*counterMachine)
	leaderChanges := func() []bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		return append([]bool(nil), m.leaderChanges...)
	}
	s.proposer.notify <- false
	poll.Until(t, "the leadership to end", func() bool { return len(leaderChanges()) == 2 })
	if _, err := s.Propose(ctx(t), []byte("a")); !errors.Is(err, kv.ErrNotLeader) {
		t.Errorf("Propose: %v", err)
	}
	if err := s.ReadIndex(ctx(t)); !errors.Is(err, kv.ErrNotLeader) {
		t.Errorf("ReadIndex: %v", err)
	}
	s.proposer.notify <- true
	if err := s.WaitForLeadership(ctx(t)); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Propose(ctx(t), []byte("a")); err != nil {
		t.Error(err)
	}
	if got := leaderChanges(); len(got) != 3 || !got[0] || got[1] || !got[2] {
		t.Errorf("unexpected SetLeader calls %v", got)
	}
}

func TestTickAdvancesLogTime(t *testing.T) {
	h := newManualClock()
	r := newMemNode(t, func(c *NodeConfig) { c.Clock = h.read }).start(1)
	before := r.shards[1].Status().Now
	h.advance(3 * time.Second)
	if err := r.shards[1].Tick(ctx(t)); err != nil {
		t.Fatal(err)
	}
	if got := r.shards[1].Status().Now - before; got != 3_000_000 {
		t.Errorf("log time moved %d µs", got)
	}
}
