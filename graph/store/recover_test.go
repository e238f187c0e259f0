package store_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
)

// nthIDInShard returns the nth vertex ID, counting from 1, that belongs to the given shard of a two-shard cluster.
func nthIDInShard(t graph.VertexType, shard uint32, n int) uint64 {
	for id := uint64(1); ; id++ {
		if uint32(graph.SlotOf(graph.Vertex{Type: t, ID: id}))*2/graph.NumSlots == shard {
			n--
			if n == 0 {
				return id
			}
		}
	}
}

// newNodeWithLostLog returns a node whose stream from shard 0 to shard 1 is acknowledged and
// trimmed. It then writes the row that change returns, to simulate a shard that lost the end of its
// log.
func newNodeWithLostLog(
	t *testing.T, change func(node *storetest.Node, cursor graph.Position) (key, row []byte),
) *storetest.Node {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 2 })
	like := node.EdgeType("like")
	for i := range 20 {
		node.Add(like, nthIDInShard(1, 0, i+1), nthIDInShard(2, 1, 1), int64(i+1))
	}
	var cursor graph.Position
	poll.Until(t, "the stream is trimmed", func() bool {
		cursor = storedStream(node, 1, 0).Cursor
		return storedStream(node, 0, 1).Trimmed == cursor
	})
	node.Close()
	key, row := change(node, cursor)
	b := node.State.NewBatch()
	defer b.Close()
	graphtest.Must(t, errors.Join(b.Set(key, row), b.Commit(kv.Sync)))
	node.Open()
	return node
}

// storedStream returns the state of a shard's stream to and from neighbor.
func storedStream(node *storetest.Node, shard, remote uint32) *codec.Stream {
	node.T.Helper()
	v, err := node.Store.Replicas.Get(shard).AcquireFlushed()
	graphtest.Must(node.T, err)
	defer v.Release()
	streams, err := codec.ReadStreams(v.Snapshot, shard)
	graphtest.Must(node.T, err)
	return streams[remote]
}

func recoverShard(node *storetest.Node, shard uint32) {
	node.T.Helper()
	g, err := node.Store.Replicas.Group(shard)
	graphtest.Must(node.T, err)
	_, err = g.Propose(context.Background(), replica.RecoverCommand())
	graphtest.Must(node.T, err)
}

// stallTimeout is how long a test waits for an edge that must not arrive.
const stallTimeout = 3 * time.Second

// tryAdd adds an edge from shard 0 to shard 1, and reports whether its inverse arrives in time.
func tryAdd(node *storetest.Node, n int, within time.Duration) bool {
	node.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	m := graph.Mutation{
		Op: graph.OpAdd, Type: node.EdgeType("like"), Src: nthIDInShard(1, 0, n), Dst: nthIDInShard(2, 1, 2),
		Time: int64(n),
	}
	res, _, err := node.Store.Mutate(ctx, []graph.Mutation{m}, graph.WaitBoth)
	if err != nil || res[0].Err != nil {
		node.T.Logf("edge %d: %v %+v", n, err, res)
		return false
	}
	l := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: m.Dst}, Type: m.Type, Dir: graph.In}
	for _, e := range node.List(graph.ListQuery{List: l, PageSize: 100, Window: graph.AllTime()}) {
		if e.Neighbor == m.Src {
			return true
		}
	}
	node.T.Logf("edge %d was acknowledged, but its inverse is missing", n)
	return false
}

// A receiver has lost records that the sender has trimmed. The stream stalls until the receiver is
// recovered, and then resumes after the gap.
func TestRecoveredReceiverSkipsGap(t *testing.T) {
	t.Parallel()
	node := newNodeWithLostLog(t, func(node *storetest.Node, cursor graph.Position) (key, row []byte) {

		return codec.StreamKey(nil, 1, 0), codec.EncodeStreams(&codec.Stream{HasCursor: true, Cursor: cursor - 5})
	})
	if tryAdd(node, 30, stallTimeout) {
		t.Fatal("the stream skipped a gap without a recovery")
	}
	recoverShard(node, 1)
	for n := range 5 {
		if !tryAdd(node, 31+n, time.Minute) {
			t.Fatal("the stream is stalled after the recovery")
		}
	}
	node.Reopen()
	if !tryAdd(node, 40, time.Minute) {
		t.Error("the stream is stalled after a restart")
	}
}

// A recovered sender has lost records that the receiver has applied. It must not reuse their
// positions, or the receiver would drop new records as duplicates.
func TestRecoveredSenderDoesNotReusePositions(t *testing.T) {
	t.Parallel()
	advanceReceiver := func(node *storetest.Node, cursor graph.Position) (key, row []byte) {

		return codec.StreamKey(nil, 1, 0), codec.EncodeStreams(&codec.Stream{HasCursor: true, Cursor: cursor + 500})
	}
	node := newNodeWithLostLog(t, advanceReceiver)
	if tryAdd(node, 30, stallTimeout) {
		t.Fatal("invalid setup: a record with a reused position was applied")
	}
	node = newNodeWithLostLog(t, advanceReceiver)
	recoverShard(node, 0)
	for n := range 5 {
		if !tryAdd(node, 31+n, time.Minute) {
			t.Fatal("a new record was dropped")
		}
	}
}

// A delivery that needs a newer schema than its receiver has is rejected before it enters the log.
func TestDeliveryWithNewerSchemaIsRejected(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 2 })
	node.Add(node.EdgeType("like"), nthIDInShard(1, 0, 1), nthIDInShard(2, 1, 1), 1)
	g, err := node.Store.Replicas.Group(1)
	graphtest.Must(t, err)
	before := g.Status().Applied
	d := codec.Delivery{From: 0, After: 1 << 30, SchemaVersion: node.Store.Meta().Schema().Version + 1}
	_, err = node.Store.Transport.Deliver(context.Background(), 1, d.Encode())
	if err == nil || !strings.Contains(err.Error(), "of the schema yet") {
		t.Errorf("unexpected error: %v", err)
	}
	if _, err := node.Store.Transport.Execute(context.Background(), 1, d.Encode()); err == nil {
		t.Error("Execute accepted a delivery with a newer schema")
	}
	if now := g.Status().Applied; now != before {
		t.Errorf("got %d new log entries, want 0", now-before)
	}
	d.SchemaVersion--
	if _, err := node.Store.Transport.Deliver(context.Background(), 1, d.Encode()); err != nil {
		t.Errorf("delivery with the current schema: %v", err)
	}
	var moved *graph.MovedError
	if _, err := node.Store.Transport.Deliver(context.Background(), 9, d.Encode()); !errors.As(err, &moved) {
		t.Errorf("delivery to an unknown shard: got %v, want a MovedError", err)
	}
}

// Even an idle outbox stream must advance a recovered receiver's cursor, because repairs wait for all streams.
func TestIdleStreamCatchesUpWithARecoveredReceiver(t *testing.T) {
	t.Parallel()
	var want graph.Position
	node := newNodeWithLostLog(t, func(node *storetest.Node, cursor graph.Position) (key, row []byte) {
		want = cursor

		return codec.StreamKey(nil, 1, 0), codec.EncodeStreams(&codec.Stream{HasCursor: true, Cursor: cursor - 5})
	})
	recoverShard(node, 1)
	poll.UntilSuccess(t, "the receiver's cursor", func() error {
		if got := storedStream(node, 1, 0).Cursor; got != want {
			return fmt.Errorf("got %d, want %d", got, want)
		}
		return nil
	})
}

func TestJobThatWaitsForARepairProposesNothing(t *testing.T) {
	t.Parallel()
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 2 })
	recoverShard(node, 0)

	user := graph.Vertex{Type: 1, ID: nthIDInShard(1, 0, 1)}
	_, err := storetest.VertexJob(t.Context(), node.Store, graph.JobRequest{Op: graph.VertexHide, Vertex: user})
	graphtest.Must(t, err)

	// A job that repeats its end leaves no pause of this length.
	shard := node.Store.Replicas.Get(0)
	poll.Until(t, "the shard is idle", func() bool {
		before := shard.Group().Status().Applied
		time.Sleep(2 * time.Second)
		return len(shard.Views.Peek().Jobs) == 1 && shard.Group().Status().Applied == before
	})
}
