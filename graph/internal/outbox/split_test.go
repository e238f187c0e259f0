package outbox_test

import (
	"context"
	"errors"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/proto/clocktest"
)

// splitAtVertex moves the slot of v, and all later slots, from a shard to a new one. It returns the
// ID of the new shard.
func (c *cluster) splitAtVertex(parent uint32, v graph.Vertex) uint32 {
	child := uint32(len(c.machines))
	res := graphtest.MustApply(c.t, c.machines[parent], 1, codec.Split{Child: child, At: graph.SlotOf(v)}.Encode())
	if reason := res[0].(codec.SplitResult).Rejected; reason != "" {
		c.t.Fatal(reason)
	}
	c.open(child, 0)
	return child
}

// newSplitCluster returns a cluster in which shard 0 has an undelivered record for shard 1, and
// the record's position. Shard 1 has been split, so shard 2 now owns the record's slot. The routing
// table of shard 0 does not include the split.
func newSplitCluster(t *testing.T) (c *cluster, pos graph.Position) {
	c = newCluster(t, 2)
	note := graph.Vertex{Type: 2, ID: c.vertex(2, 1)}
	c.toggle(0, 1, 1)
	c.splitAtVertex(1, note)
	return c, c.machines[0].Views().Peek().Position
}

// pollAck returns the result of WaitAcked for a write that was applied before any split. It returns
// graph.ErrInversePending instead of blocking.
func (c *cluster) pollAck(from, to uint32, pos graph.Position) error {
	ctx, cancel := context.WithCancel(c.t.Context())
	cancel()
	return c.outboxes[from].Stream(to).WaitAcked(ctx, pos, 0)
}

// A new leader redirects the record and advances the old receiver past it. The deposed leader must
// not treat that receiver's cursor as an acknowledgment.
func TestDeposedLeaderDoesNotAcknowledgeMovedRecord(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		c, pos := newSplitCluster(t)
		fromNewLeader := codec.Delivery{From: 0, UpTo: pos}
		graphtest.MustApply(t, c.machines[1], 1, fromNewLeader.Encode())
		for range 10 {
			for _, k := range c.take() {
				if k.command != nil { // A deposed leader cannot commit to its own shard.
					c.step(k, true)
				}
			}
		}
		if err := c.pollAck(0, 1, pos); !errors.Is(err, graph.ErrInversePending) {
			t.Errorf("got %v, want ErrInversePending", err)
		}
	})
}

// The node loses and regains leadership after it applies a write, but before the write starts to wait.
func TestReelectedLeaderDoesNotAcknowledgeMovedRecord(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		c, pos := newSplitCluster(t)
		c.machines[0].SetLeader(false)
		graphtest.MustApply(t, c.machines[0], 1, codec.EncodeSetOwners(c.machines[1].Views().Routes().Owners))
		c.machines[0].SetLeader(true)
		c.run(2)
		if err := c.pollAck(0, 1, pos); !errors.Is(err, outbox.ErrRerouted) {
			t.Errorf("got %v, want ErrRerouted", err)
		}
	})
}

// Both shards split. A retry of the write goes to the sender's child, whose stream has no records
// and only waits for the parent's stream.
func TestChildOfSenderDoesNotAcknowledgeMovedRecord(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		c, pos := newSplitCluster(t)
		child := c.splitAtVertex(0, graph.Vertex{Type: 1, ID: c.vertex(1, 0)})
		c.run(2)
		if err := c.pollAck(child, 1, pos); !errors.Is(err, outbox.ErrRerouted) {
			t.Fatalf("got %v, want ErrRerouted", err)
		}
		c.run()
		if !c.outboxes[child].AckedUpTo(pos) || c.machines[2].Views().Received(0) < pos {
			t.Error("the record was not delivered to the new shard and acknowledged")
		}
	})
}
