package store_test

import (
	"math/rand"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/storetest"
)

// Nothing is written after the edges, so each leader has to notice by itself that they are due.
func TestIdleShardsExpireEdges(t *testing.T) {
	t.Parallel()
	node := storetest.NewNode(t, true, nil)
	const likes, author, note = 1200, 5000, 7 // Each shard needs several sweeps.
	like, received := node.EdgeType("like"), graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: author}, Metric: 1}
	node.Add(node.EdgeType("published"), author, note, 0)
	node.Add(like, likes, note, 0) // This like stays.
	props := edgelist.Attributes{ExpireAt: time.Now().Add(time.Second).UnixMicro()}.Encode()
	var ms []graph.Mutation
	for user := range uint64(likes) {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: user, Dst: note, Time: 1, Props: props})
	}
	node.MutateAll(ms)
	saved := takeBackup(node, 1)
	awaitExpiry := func() {
		t.Helper()
		poll.Until(t, "only one like remains", func() bool {
			return node.Count(graphtest.LikesOfNote(note), graph.AllTime()) == 1 && node.Counter(received) == 1
		})
	}
	node.Reopen()
	awaitExpiry()
	expired := 0
	for _, r := range node.Store.Replicas.All() {
		_, err := readChanges(node, r.ID, 0, func(c *graph.Change) {
			if c.Kind == graph.EdgeDeleted && c.Cause == graph.CauseExpiry {
				expired++
			}
		})
		graphtest.Must(t, err)
	}
	if expired != likes {
		t.Errorf("the change logs report %d expired edges, want %d", expired, likes)
	}
	node = restoreLike(node, verifiedArchive(t, saved), 1<<20)
	node.SplitRandomShard(rand.New(rand.NewSource(1)), 4)
	awaitExpiry()
	if r := node.Check(); r.Faults > 0 {
		t.Errorf("check: %v", r.Findings)
	}
}

func TestExpiryWaitsForBackloggedOutbox(t *testing.T) {
	t.Parallel()
	pair := storetest.NewPair(t)
	node, user := pair.Nodes[0], pair.UserOn(0)
	like, meta := node.EdgeType("like"), node.Store.Meta()
	pair.Fail.Store(new(func() error { return graph.ErrUnreachable }))
	props := mustPropsOf(t, map[string]string{"k": strings.Repeat("x", 900)})
	var ms []graph.Mutation
	for note := uint64(1); len(ms) < 400; note++ {
		if meta.ShardOf(graph.SlotOf(graph.Vertex{Type: 2, ID: note})) == 1 {
			ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: user, Dst: note, Props: props})
		}
	}
	_, _, err := node.Store.Mutate(t.Context(), ms, graph.WaitForward)
	graphtest.Must(t, err)
	r := node.Store.Replicas.Get(meta.ShardOf(graph.SlotOf(graph.Vertex{Type: 1, ID: user})))
	poll.Until(t, "the outbox has a backlog", func() bool { return r.Outbox.Pending() > 0 })
	overdue := graph.Mutation{
		Op: graph.OpAdd, Type: like, Src: user, Time: 1, Props: edgelist.Attributes{ExpireAt: 2}.Encode(),
	}
	_, _, err = node.Store.Mutate(t.Context(), []graph.Mutation{overdue}, graph.WaitForward)
	graphtest.Must(t, err)
	poll.Until(t, "the leader reports a lag", func() bool { return r.ExpiryLag() > 0 })
	if lag := r.ExpiryLag(); !node.Has(like, user, 0) || lag > time.Hour {
		t.Errorf("the edge expired despite the backlog, or the lag of %v includes the time before the write", lag)
	}
	pair.Fail.Store(nil)
	poll.Until(t, "the leader has caught up", func() bool { return r.ExpiryLag() == 0 })
	if node.Has(like, user, 0) {
		t.Error("the overdue edge still exists")
	}
}
