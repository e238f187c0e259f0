package store_test

import (
	"context"
	"errors"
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

// inShard returns the n-th id, from 1, whose vertex of a type lies in a shard of two.
func inShard(t graph.VertexType, shard uint32, n int) uint64 {
	for id := uint64(1); ; id++ {
		if uint32(graph.SlotOf(graph.Vertex{Type: t, ID: id}))*2/graph.NumSlots == shard {
			if n--; n == 0 {
				return id
			}
		}
	}
}

// losing is a graph of two shards where shard 0 has sent records to shard 1, acknowledged
// and trimmed; then the stores are changed as if a shard had lost the end of its log.
func losing(t *testing.T, change func(w *storetest.Node, cursor uint64) (key, row []byte)) *storetest.Node {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 2 })
	like := w.EdgeType("like")
	for i := range 20 {
		w.Add(like, inShard(1, 0, i+1), inShard(2, 1, 1), int64(i+1))
	}
	var cursor uint64
	for end := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		cursor = streamPosition(w, 1, codec.LocalStreamIn, 0)
		if trimmed := streamPosition(w, 0, codec.LocalStreamOut, 1); trimmed == cursor {
			break
		}
		if time.Now().After(end) {
			t.Fatal("the stream is not trimmed")
		}
	}
	w.Close()
	key, row := change(w, cursor)
	b := w.State.NewBatch()
	defer b.Close()
	graphtest.Must(t, errors.Join(b.Set(key, row), b.Commit(kv.Sync)))
	w.Open()
	return w
}

func streamPosition(w *storetest.Node, shard uint32, family byte, peer uint32) (pos uint64) {
	w.T.Helper()
	row, err := w.State.Get(nil, codec.StreamKey(nil, shard, family, peer))
	if errors.Is(err, kv.ErrNotFound) {
		return 1<<64 - 1
	}
	graphtest.Must(w.T, err)
	var s codec.Stream
	if family == codec.LocalStreamIn {
		err = s.DecodeIncoming(row)
	} else {
		err = s.DecodeOutgoing(row)
	}
	pos = max(s.Cursor, s.Trimmed)
	graphtest.Must(w.T, err)
	return pos
}

func recoverShard(w *storetest.Node, shard uint32) {
	w.T.Helper()
	g, err := w.Store.Replicas.Group(shard)
	graphtest.Must(w.T, err)
	_, err = g.Propose(context.Background(), replica.RecoverCommand())
	graphtest.Must(w.T, err)
}

// standstill is how long an edge is waited for that must not come.
const standstill = 3 * time.Second

// tryAdd adds an edge from shard 0 to shard 1, and reports whether both ends have it in
// time.
func tryAdd(w *storetest.Node, n int, within time.Duration) bool {
	w.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	m := graph.Mutation{Op: graph.OpAdd, Type: w.EdgeType("like"), Src: inShard(1, 0, n), Dst: inShard(2, 1, 2), Time: int64(n)}
	res, _, err := w.Store.Mutate(ctx, []graph.Mutation{m}, graph.WaitBoth)
	if err != nil || res[0].Err != nil {
		w.T.Logf("edge %d: %v %+v", n, err, res)
		return false
	}
	l := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: m.Dst}, Type: m.Type, Dir: graph.In}
	for _, e := range w.List(graph.ListQuery{List: l, PageSize: 100, Window: graph.AllTime()}) {
		if e.Peer == m.Src {
			return true
		}
	}
	w.T.Logf("edge %d: acknowledged, and not there", n)
	return false
}

// RULES 17, B3: a receiver that was recovered lacks what its sender has trimmed. The
// stream goes on behind the gap; before it, nothing comes through.
func TestRule17_ARecoveredReceiverIsSentWhatComesNext(t *testing.T) {
	w := losing(t, func(w *storetest.Node, cursor uint64) (key, row []byte) {

		return codec.StreamKey(nil, 1, codec.LocalStreamIn, 0), (&codec.Stream{Cursor: cursor - 5}).EncodeIncoming()
	})
	if tryAdd(w, 30, standstill) {
		t.Fatal("a gap in a stream was passed over without a recovery")
	}
	recoverShard(w, 1)
	for n := range 5 {
		if !tryAdd(w, 31+n, time.Minute) {
			t.Fatal("the stream stands still")
		}
	}
	w.Reopen()
	if !tryAdd(w, 40, time.Minute) {
		t.Error("after a restart")
	}
}

// RULES 17: a sender that was recovered has forgotten records that its receiver has
// applied. New ones do not get their numbers, or they would be dropped silently.
func TestRule17_ARecoveredSenderGivesNoNumberTwice(t *testing.T) {
	forgotten := func(w *storetest.Node, cursor uint64) (key, row []byte) {

		return codec.StreamKey(nil, 1, codec.LocalStreamIn, 0), (&codec.Stream{Cursor: cursor + 500}).EncodeIncoming()
	}
	w := losing(t, forgotten)
	if tryAdd(w, 30, standstill) {
		t.Fatal("the schedule does not happen: what was given a number twice arrived")
	}
	w = losing(t, forgotten)
	recoverShard(w, 0)
	for n := range 5 {
		if !tryAdd(w, 31+n, time.Minute) {
			t.Fatal("a new record was dropped")
		}
	}
}

// RULES 24, B7: a delivery that needs a newer schema than its receiver has is refused
// before it comes into the log, and comes through once the receiver has it.
func TestRule24_ADeliveryWaitsForTheSchemaOfItsReceiver(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 2 })
	w.Add(w.EdgeType("like"), inShard(1, 0, 1), inShard(2, 1, 1), 1)
	g, err := w.Store.Replicas.Group(1)
	graphtest.Must(t, err)
	before := g.Status().Applied
	d := codec.Delivery{From: 0, After: 1 << 30, SchemaVersion: w.Store.Meta().Schema().Version + 1}
	if _, err := w.Store.Transport.Deliver(context.Background(), 1, d.Encode()); err == nil || !strings.Contains(err.Error(), "of the schema yet") {
		t.Errorf("%v", err)
	}
	if _, _, err := w.Store.Transport.Send(context.Background(), 1, d.Encode()); err == nil {
		t.Error("it was proposed on the same node")
	}
	if now := g.Status().Applied; now != before {
		t.Errorf("%d entries came into the log", now-before)
	}
	d.SchemaVersion--
	if _, err := w.Store.Transport.Deliver(context.Background(), 1, d.Encode()); err != nil {
		t.Errorf("the schema is there: %v", err)
	}
	var moved *graph.MovedError
	if _, err := w.Store.Transport.Deliver(context.Background(), 9, d.Encode()); !errors.As(err, &moved) { // that says who leads
		t.Errorf("to a shard that is not led here: %v", err)
	}
}

// Repairs wait until every stream has arrived, so an idle stream must catch up as well.
func TestIdleStreamCatchesUpWithARecoveredReceiver(t *testing.T) {
	var want uint64
	w := losing(t, func(w *storetest.Node, cursor uint64) (key, row []byte) {
		want = cursor

		return codec.StreamKey(nil, 1, codec.LocalStreamIn, 0), (&codec.Stream{Cursor: cursor - 5}).EncodeIncoming()
	})
	recoverShard(w, 1)
	for end := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		got := streamPosition(w, 1, codec.LocalStreamIn, 0)
		if got == want {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("the receiver's cursor is %d, want %d", got, want)
		}
	}
}
