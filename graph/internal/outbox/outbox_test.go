package outbox

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/proto/clocktest"
)

// newTestStream returns a stream to shard 1 whose Sender is not running, so nothing is delivered.
func newTestStream() (*Outbox, testStream) {
	sender := NewSender(nil)
	sender.Close()
	o := New(&view.Publisher{}, sender)
	o.Start(nil)
	return o, testStream{o.ensureStream(&codec.Stream{Remote: 1})}
}

// testStream adds locking to the unexported methods of a Stream.
type testStream struct{ *Stream }

func (s testStream) locked(fn func()) {
	s.dest.mu.Lock()
	defer s.dest.mu.Unlock()
	fn()
}

func (s testStream) push(last graph.Position, row []byte) {
	s.locked(func() { s.Stream.push(last, row, time.Now()) })
}
func (s testStream) ack(pos graph.Position) { s.locked(func() { s.Stream.ack(pos, time.Now()) }) }
func (s testStream) fail(err error)         { s.locked(func() { s.Stream.fail(err) }) }

// The sender's memory use must stay small while a receiver is down for hours.
func TestBacklogGroupsRows(t *testing.T) {
	_, s := newTestStream()
	row := make([]byte, 50)
	const rows = 1_000_000
	for i := range uint64(rows) {
		s.push(graph.Position(i+1), row)
	}
	n := 0
	for _, r := range s.backlog.groups {
		n += r.rows
	}
	if n != rows || s.backlog.bytes != rows*len(row) || len(s.backlog.groups) > rows/100 {
		t.Errorf("got %d rows and %d bytes in %d groups, want all rows in few groups",
			n, s.backlog.bytes, len(s.backlog.groups))
	}
	s.ack(rows)
	if len(s.backlog.groups) > 0 || s.backlog.bytes != 0 {
		t.Errorf("backlog = %d bytes, want 0", s.backlog.bytes)
	}
}

func TestOutboxIsStuckOnlyWithoutProgress(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		o, s := newTestStream()
		expect := func(when string, stuck, noLeader bool) {
			t.Helper()
			got := o.Stuck()
			wrongCause := got != nil && got.NoLeader != noLeader
			if (got != nil) != stuck || wrongCause {
				t.Errorf("%s: got %v, want stuck %v, no leader %v", when, got, stuck, noLeader)
			}
		}
		time.Sleep(time.Hour)
		expect("idle", false, false)
		s.push(10, nil)
		expect("first change after an idle hour", false, false)
		for pos := range uint64(5) {
			time.Sleep(outboxStuckAfter / 2)
			s.ack(graph.Position(pos + 1))
		}
		expect("slow progress", false, false)
		s.fail(graph.ErrUnreachable)
		time.Sleep(outboxStuckAfter)
		s.push(11, nil)
		expect("unreachable destination", true, true)
		s.ack(5)
		s.fail(errors.New("rejected"))
		expect("rejected delivery", true, false)
		s.ack(11)
		expect("recovered", false, false)
	})
}

// After the receiver is split, its acknowledgments no longer cover the records that moved. A
// waiting write must look up its stream again.
func TestSplitReroutesWaiters(t *testing.T) {
	o, snd := newTestStream()
	snd.push(5, nil)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	waits := make(chan error, 1)
	go func() { waits <- snd.WaitAcked(ctx, 5, 1) }()
	for waiting := false; !waiting; time.Sleep(time.Millisecond) {
		snd.locked(func() { waiting = snd.queue.rows[0].removed.c != nil })
	}
	o.Reroute(&codec.Stream{Remote: 1, Last: 5, Reach: 5}, 2)
	if err := <-waits; !errors.Is(err, ErrRerouted) {
		t.Errorf("existing waiter: got %v, want ErrRerouted", err)
	}
	if err := snd.WaitAcked(ctx, 5, 1); !errors.Is(err, ErrRerouted) {
		t.Errorf("new waiter with old routes: got %v, want ErrRerouted", err)
	}
	go func() { waits <- snd.WaitAcked(ctx, 5, 2) }()
	go func() { waits <- snd.WaitAcked(ctx, 6, 1) }() // This position was assigned after the split.
	snd.ack(6)
	for range 2 {
		if err := <-waits; err != nil {
			t.Errorf("waiter unaffected by the split: %v", err)
		}
	}
}

func TestWriteStopsWaitingForInverseWithoutLeader(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		_, s := newTestStream()
		done := make(chan error, 1)
		go func() { done <- s.WaitAcked(t.Context(), 1, 0) }()
		failFor := func(d time.Duration) {
			for start := time.Now(); time.Since(start) < d; time.Sleep(500 * time.Millisecond) {
				s.fail(fmt.Errorf("shard 1: %w", kv.ErrNotLeader))
			}
		}
		failFor(2 * time.Second)
		s.ack(0) // A response shows that the election is over.
		failFor(2 * time.Second)
		if len(done) > 0 {
			t.Fatalf("the write did not wait for an election: %v", <-done)
		}
		failFor(time.Second)
		if len(done) == 0 {
			t.Fatal("the write still waits after 3 s")
		}
		if err := <-done; !errors.Is(err, graph.ErrInversePending) {
			t.Errorf("got %v, want ErrInversePending", err)
		}
	})
}
