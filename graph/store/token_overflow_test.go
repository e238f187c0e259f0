package store_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

// A token cannot list every pending inverse edge of a large batch. Reads must wait for them anyway.
func TestOverflowedTokenCoversPendingInverses(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 2 })
	ctx := context.Background()
	user, note := graphtest.DistantPair()
	var ms []graph.Mutation
	for i := range 4 * graph.MaxTokenSlots {
		note = graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, i+1)
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: 1, Src: user, Dst: note})
	}
	setDelivering(w, false)
	session := graph.NewSession(w.Store.Meta().Timeline())
	var singles []string
	for i := range ms {
		_, token, err := w.Store.Mutate(ctx, ms[i:i+1], graph.WaitForward)
		graphtest.Must(t, err)
		graphtest.Must(t, session.Join(token))
		singles = append(singles, token)
	}
	merged, err := graph.MergeTokens(w.Store.Meta().Timeline(), singles)
	graphtest.Must(t, err)
	_, batch, err := w.Store.Mutate(ctx, ms, graph.WaitForward)
	graphtest.Must(t, err)
	tokens := map[string]string{"batch": batch, "merged": merged, "session": session.Token()}
	count := func(token string) (uint64, error) {
		var n [1]uint64
		ro := graph.ReadOptions{Level: graph.AtLeastAsFresh, Token: token}
		_, err := w.Store.CountEdges(ctx, ro, []graph.ListKey{graphtest.LikesOfNote(note)}, graph.AllTime(), n[:])
		return n[0], err
	}

	w.Store.SetTokenWaitTimeout(50 * time.Millisecond)
	for name, token := range tokens {
		if n, err := count(token); !errors.Is(err, graph.ErrNotFresh) {
			t.Errorf("%s token before the delivery: got %d, %v, want ErrTooFresh", name, n, err)
		}
	}
	w.Store.SetTokenWaitTimeout(time.Minute)
	setDelivering(w, true)
	for name, token := range tokens {
		if n, err := count(token); n != 1 || err != nil {
			t.Errorf("%s token after the delivery: got %d, %v, want 1", name, n, err)
		}
	}
}

// An overflowed token may have dropped a newer position of a slot that it also lists. Every read
// must therefore confirm leadership, but only once per shard.
func TestOverflowedTokenConfirmsLeadershipOncePerShard(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	w.Add(1, 1, 1, 5)
	token := graph.Token{Timeline: w.Store.Meta().Timeline(), Overflow: true, Seen: []graph.SlotPosition{{graph.SlotOf(graph.Vertex{Type: 2, ID: 1}), 1}}}
	for _, n := range []uint64{1, 100} {
		var lists []graph.ListKey
		for id := range n {
			lists = append(lists, graphtest.LikesOfNote(id+1))
		}
		before := w.Store.Replicas.Status()[0].Raft.ReadIndexRounds
		ro := graph.ReadOptions{Level: graph.AtLeastAsFresh, Token: token.Encode()}
		_, err := w.Store.CountEdges(context.Background(), ro, lists, graph.AllTime(), make([]uint64, n))
		graphtest.Must(t, err)
		// A round is repeated if the process was paused during it.
		if rounds := w.Store.Replicas.Status()[0].Raft.ReadIndexRounds - before; rounds == 0 || rounds > 10 {
			t.Errorf("reading %d lists took %d confirmation rounds, want 1", n, rounds)
		}
	}
}

// A node learns of a restore from its first replica that applies it. Its other replicas must not
// return the old data with a token of the new timeline.
func TestReplicaBehindRestoreRejectsReads(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	w.Add(1, 1, 1, 5)
	w.Store.Meta().ObserveTimeline(graph.NextTimeline(w.Store.Meta().Timeline()))
	ro := graph.ReadOptions{Level: graph.AtLeastAsFresh, Token: (&graph.Token{Timeline: w.Store.Meta().Timeline()}).Encode()}
	_, err := w.Store.CountEdges(context.Background(), ro, []graph.ListKey{graphtest.LikesOfNote(1)}, graph.AllTime(), make([]uint64, 1))
	if !errors.Is(err, graph.ErrNotFresh) {
		t.Errorf("got %v, want ErrTooFresh", err)
	}
}
