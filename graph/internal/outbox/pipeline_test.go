package outbox_test

import (
	"context"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/proto/clocktest"
)

// sendToggle toggles a like from shard 0 to shard 1, and builds its delivery as for another node.
func (c *cluster) sendToggle() *call {
	c.t.Helper()
	c.toggle(0, 1, 1)
	calls := c.take()
	if len(calls) != 1 {
		c.t.Fatalf("got %d commands for a write, want 1", len(calls))
	}
	calls[0].cmd = calls[0].command.Build(false)
	return calls[0]
}

// receive applies a delivery, and answers each of its count requests with length. It returns their number.
func (c *cluster) receive(k *call, length uint64) int {
	cmd, requests, err := codec.SplitCountRequests(k.cmd)
	graphtest.Must(c.t, err)
	k.results = codec.DeliverResults(graphtest.MustApply(c.t, c.machines[k.to], 1, cmd)[0])
	for _, r := range requests {
		k.results[0].AddCount(r.Position, length)
	}
	return len(requests)
}

func (c *call) finish() { c.command.Done(c.results, nil) }

func (c *cluster) isAcked(k *call) bool {
	ctx, cancel := context.WithCancel(c.t.Context())
	cancel()
	return c.outboxes[0].Stream(1).WaitAcked(ctx, k.results[0].Cursor, 0) == nil
}

func TestLateRejectionIsNotTakenForLostRecords(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		c := newCluster(t, 2)
		first, second := c.sendToggle(), c.sendToggle()
		c.receive(second, 0)
		c.receive(first, 0)
		first.finish()
		second.finish()
		if second.results[0].Rejected == "" || !c.isAcked(first) {
			t.Errorf("got the result %+v, want a rejection that leaves the first delivery acknowledged", second.results)
		}
		c.run()
		c.verify()
	})
}

func TestResultsAreHandledInOrder(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		c := newCluster(t, 2)
		first, second := c.sendToggle(), c.sendToggle()
		c.receive(first, 0)
		c.receive(second, 0)
		second.finish()
		if c.isAcked(first) {
			t.Error("a writer was woken before the result of its own delivery arrived")
		}
		first.finish()
		if !c.isAcked(second) {
			t.Error("the early result was dropped")
		}
	})
}

func TestRetriesAreNotPipelined(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		c := newCluster(t, 2)
		c.sendToggle().command.Done(nil, graph.ErrUnreachable)
		time.Sleep(100 * time.Millisecond)
		retry := c.sendToggle()
		c.toggle(0, 1, 1)
		if len(c.take()) > 0 {
			t.Fatal("a delivery followed a retry that has no result yet")
		}
		c.add(retry)
		c.run()
		c.verify()
	})
}

func TestCountsAreRequestedOnlyForOpenRequests(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		c := newCluster(t, 2)
		deliver := func(wantRequests int) graph.Position {
			t.Helper()
			k := c.sendToggle()
			if got := c.receive(k, 7); got != wantRequests {
				t.Errorf("the delivery requested %d counts, want %d", got, wantRequests)
			}
			k.finish()
			return k.results[0].Cursor
		}
		deliver(0)
		def, _ := c.machines[0].Views().Peek().Schema.EdgeTypeByID(1)
		stream, note := c.outboxes[0].Stream(1), c.vertex(2, 1)
		defer stream.RequestCount(def.InverseList(note + 1)).Close()
		deliver(0)

		request := stream.RequestCount(def.InverseList(note))
		pos := deliver(1)
		if got, ok := request.Count(pos); got != 7 || !ok {
			t.Errorf("Count = %d, %t; want 7, true", got, ok)
		}
		if _, ok := request.Count(pos + 1); ok {
			t.Error("got a count that lacks the writer's record")
		}
		later := stream.RequestCount(def.InverseList(note))
		if _, ok := later.Count(pos); ok {
			t.Error("got a count from before the request")
		}
		request.Close()
		later.Close()
		deliver(0)
	})
}
