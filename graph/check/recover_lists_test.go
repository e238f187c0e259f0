package check_test

import (
	"context"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/kv/shard"
)

var poll = polltest.Poller{Interval: 5 * time.Millisecond, Timeout: time.Minute}

// A write to an unreadable list stops the shard's only replica, and does so again at every restart.
// After the lists are rebuilt, the shard starts and applies that write.
func TestShardRestartsAfterListRecovery(t *testing.T) {
	small := edgelist.DefaultOptions()
	small.SplitEntries, small.MaxChildren, small.MaxDeltas = 8, 5, 4
	n := storetest.NewNode(t, true, func(c *store.Config) { c.Lists, c.Schema = small, graphtest.WithFriends() })
	like, _ := n.Store.Meta().Schema().EdgeType("like")
	props, err := graph.EncodeProps(map[string]string{"k": "v"})
	graphtest.Must(t, err)
	const user, hiddenNote = 50, 7
	for i := uint64(1); i <= 100; i++ {
		n.Mutate(graph.Mutation{Op: graph.OpAdd, Type: like.ID, Src: user, Dst: i, Time: int64(i), Props: props})
		if i != user {
			n.Add(graphtest.FriendType, min(i, user), max(i, user), int64(i))
		}
	}
	runVertexJob(t, n.Store, graph.VertexHide, graph.Vertex{Type: 2, ID: hiddenNote}, graph.VertexHidden)
	waitForDeliveries(t, n.Store)
	n.Check()
	n.Close()

	f := faultFixture{t: t, node: n, store: n.State}
	friends := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: user}, Type: graphtest.FriendType, Dir: graph.Out}
	lists := []graph.ListKey{like.ForwardList(user), like.ForwardList(user).WithDir(graph.HiddenOut), friends}
	_, original := graphtest.ForwardLists(t, n.State)
	for _, l := range lists {
		rows := f.rows(n.State, l)
		f.write(func(b kv.Batch) { graphtest.Must(t, b.Set(rows[0][0], []byte("no head"))) })
	}
	n.Open()
	writeCtx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if r, _, err := n.Store.Mutate(writeCtx, []graph.Mutation{
		{Op: graph.OpAdd, Type: like.ID, Src: user, Dst: 101, Time: 101},
	}, graph.WaitBoth); err != nil || r[0].Err == nil {
		t.Fatalf("write to an unreadable list: got %v, %v; want a failed mutation", r, err)
	}
	n.Close()
	if err := n.TryOpen(); err == nil {
		poll.Until(t, "the shard stops again", func() bool {
			return n.Store.Replicas.Fault(n.Store.Meta().ShardOf(graph.SlotOf(friends.Vertex))) != nil
		})
		n.Close()
	}
	recoverAndCompare(t, n, original, lists)
	recoverAndCompare(t, n, original, nil)

	n.Open()
	repairAll(t, n.Store)
	runVertexJob(t, n.Store, graph.VertexUnhide, graph.Vertex{Type: 2, ID: hiddenNote}, graph.VertexActive)
	for i := uint64(1); i <= 101; i++ {
		if !n.Has(like.ID, user, i) {
			t.Errorf("the like of note %d is missing", i)
		}
	}
	if got := n.Count(friends, graph.AllTime()); got != 99 {
		t.Errorf("got %d friends, want 99", got)
	}
	n.Check()
}

// A vertex job that meets a missing page of an incoming list also stops the only replica. After the list is
// rebuilt, the job finishes.
func TestJobContinuesAfterRecoveryOfIncomingList(t *testing.T) {
	for name, c := range map[string]struct {
		op      graph.VertexOp
		corrupt graph.Direction
		state   graph.VertexState
		likes   uint64
	}{
		"delete": {graph.VertexDelete, graph.In, graph.VertexActive, 0},
		"hide":   {graph.VertexHide, graph.In, graph.VertexHidden, 0},
		"unhide": {graph.VertexUnhide, graph.HiddenIn, graph.VertexActive, popularLikes},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFaultFixture(t)
			n := f.node
			likes := f.like.InverseList(1)
			if c.corrupt == graph.HiddenIn {
				n.Open()
				runVertexJob(t, n.Store, graph.VertexHide, likes.Vertex, graph.VertexHidden)
				waitForDeliveries(t, n.Store)
				n.Check() // This also flushes all writes.
				n.Close()
			}
			rows := f.rows(f.store, likes.WithDir(c.corrupt))
			f.write(func(b kv.Batch) { graphtest.Must(t, b.Delete(rows[1][0])) })

			n.Open()
			_, _ = storetest.VertexJob(t.Context(), n.Store, graph.JobRequest{Op: c.op, Vertex: likes.Vertex})
			replica := n.Store.Replicas.Get(n.Store.Meta().ShardOf(graph.SlotOf(likes.Vertex)))
			poll.Until(t, "the shard stops", func() bool { return replica.ReadIndex(t.Context()) != nil })
			n.Close()

			recoverLists(t, n, func(lost []check.LostList) {
				if len(lost) != 1 || lost[0].Key != likes.WithDir(c.corrupt) {
					t.Fatalf("got the lost lists %+v, want only the likes of note 1", lost)
				}
			})
			n.Open()
			repairAll(t, n.Store)
			runVertexJob(t, n.Store, c.op, likes.Vertex, c.state)
			repairAll(t, n.Store)

			if got := n.Count(likes, graph.AllTime()); got != c.likes {
				t.Errorf("got %d likes, want %d", got, c.likes)
			}
			for user := uint64(1); user <= popularLikes; user++ {
				if got := n.Has(f.like.ID, user, 1); got != (c.likes > 0) {
					t.Errorf("the like of user %d: exists = %v, want %v", user, got, !got)
				}
			}
		})
	}
}

// Visible and hidden incoming lists are rebuilt exactly, so a repair has nothing to do.
func TestIncomingListsAreRebuiltExactly(t *testing.T) {
	f := newFaultFixture(t)
	n := f.node
	n.Open()
	runVertexJob(t, n.Store, graph.VertexHide, f.like.ForwardList(9).Vertex, graph.VertexHidden)
	waitForDeliveries(t, n.Store)
	n.Check() // This also flushes all writes.
	n.Close()

	withProps := f.like.InverseList(3)
	lists := []graph.ListKey{f.like.InverseList(1), f.like.InverseList(1).WithDir(graph.HiddenIn), withProps}
	for _, l := range lists {
		rows := f.rows(f.store, l)
		f.write(func(b kv.Batch) { graphtest.Must(t, b.Set(rows[0][0], []byte("no head"))) })
	}
	recoverLists(t, n, func(lost []check.LostList) {
		if len(lost) != len(lists) {
			t.Fatalf("got %d lost lists, want %d", len(lost), len(lists))
		}
	})

	n.Open()
	if repairs := repairAll(t, n.Store); repairs > 0 {
		t.Errorf("got %d repairs, want none", repairs)
	}
}

// recoverLists passes the lost lists of a stopped node to inspect, and then rebuilds them.
func recoverLists(t *testing.T, n *storetest.Node, inspect func([]check.LostList)) {
	t.Helper()
	node, err := shard.OpenNode(shard.NodeConfig{
		State: n.State, Log: n.Log, StablePath: filepath.Join(n.Dir, "raft.db"),
	})
	graphtest.Must(t, err)
	defer node.Close()

	lost, err := check.FindLostLists(t.Context(), n.State, node)
	graphtest.Must(t, err)
	inspect(lost)
	graphtest.Must(t, check.RecoverLists(n.State, node, lost))
}

// recoverAndCompare rebuilds the lost lists and compares them with their original edges.
func recoverAndCompare(
	t *testing.T, n *storetest.Node, original map[graph.ListKey][]edgelist.Edge, want []graph.ListKey,
) {
	t.Helper()
	recoverLists(t, n, func(lost []check.LostList) {
		if len(lost) != len(want) {
			t.Fatalf("got %d lost lists, want %d", len(lost), len(want))
		}
		for i := range lost {
			l, got := lost[i].Key, lost[i].Edges
			before := original[l]
			if l.Dir == graph.HiddenOut {
				got, before = graphtest.WithoutProps(got), graphtest.WithoutProps(before)
			}
			if !slices.Contains(want, l) || !graphtest.SameEdges(got, before) {
				t.Errorf("list %v: got %+v, want %+v", l, got, before)
			}
		}
	})
}
