package store_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/query"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/counter"
)

// crossShardPair returns a user and a note in different shards.
func crossShardPair(node *storetest.Node) (user, note uint64) {
	user, note = 1, 1
	for node.Store.Meta().ShardOf(graph.SlotOf(graph.Vertex{Type: 1,
		ID: user})) == node.Store.Meta().ShardOf(graph.SlotOf(graph.Vertex{Type: 2, ID: note})) {
		note++
	}
	return user, note
}

func TestWaitBothTokenCoversBothDirections(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	user, note := crossShardPair(node)
	_, text, err := node.Store.Mutate(context.Background(),
		[]graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: user, Dst: note}}, graph.WaitBoth)
	graphtest.Must(t, err)
	tok, err := graph.ParseToken(text.Encode())
	graphtest.Must(t, err)
	if tok.Position(graph.SlotOf(graph.Vertex{Type: 1, ID: user})) == 0 ||
		tok.Position(graph.SlotOf(graph.Vertex{Type: 2, ID: note})) == 0 || len(tok.Pending) != 0 {
		t.Errorf("unexpected token %+v", tok)
	}
	var n [1]uint64
	_, err = storetest.CountEdges(context.Background(), node.Store, graph.ReadOptions{Token: text},
		[]graph.ListKey{{Vertex: graph.Vertex{Type: 2, ID: note}, Type: 1, Dir: graph.In}}, graph.AllTime(), n[:])
	graphtest.Must(t, err)
	if n[0] != 1 {
		t.Errorf("got count %d with the token, want 1", n[0])
	}
}

func TestWaitForwardTokenWaitsForInverse(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	user, note := crossShardPair(node)
	for i := range 200 {
		op := graph.OpAdd
		if i%2 == 1 {
			op = graph.OpDelete
		}
		_, text, err := node.Store.Mutate(context.Background(),
			[]graph.Mutation{{Op: op, Type: 1, Src: user, Dst: note}}, graph.WaitForward)
		graphtest.Must(t, err)
		tok, err := graph.ParseToken(text.Encode())
		graphtest.Must(t, err)
		if len(tok.Pending) != 1 {
			t.Fatalf("got token %+v, want one pending inverse edge", tok)
		}
		var n [1]uint64
		_, err = storetest.CountEdges(context.Background(), node.Store, graph.ReadOptions{Token: text},
			[]graph.ListKey{{Vertex: graph.Vertex{Type: 2, ID: note}, Type: 1, Dir: graph.In}}, graph.AllTime(), n[:])
		graphtest.Must(t, err)
		if n[0] != uint64(1-i%2) {
			t.Fatalf("step %d: got stale count %d with the token", i, n[0])
		}
	}
}

// A write that changes nothing returns a token that even an idle slot already satisfies.
func TestNoOpWriteTokenIsSatisfied(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	user, note := crossShardPair(node)
	node.Add(1, user, note, 5)
	for i := range uint64(20) {
		node.Add(1, user+100+i, note+100, 5) // Advance the positions of other slots.
	}
	_, text, err := node.Store.Mutate(context.Background(),
		[]graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: user, Dst: note}}, graph.WaitBoth)
	graphtest.Must(t, err)
	tok, err := graph.ParseToken(text.Encode())
	graphtest.Must(t, err)
	slot := graph.SlotOf(graph.Vertex{Type: 1, ID: user})
	if p := tok.Position(slot); p == 0 || p > lastChange(node, slot) {
		t.Errorf("got position %d for slot %d, want 1 to %d", p, slot, lastChange(node, slot))
	}
}

// Reads return tokens. A read whose token is ahead of the shard waits, and fails after a timeout.
func TestReadTokens(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.TokenWaitTimeout = 50 * time.Millisecond })
	node.Add(1, 1, 2, 5)
	ctx := context.Background()
	var has [1]bool
	text, err := storetest.HasEdges(ctx, node.Store, graph.ReadOptions{}, 1, []uint64{1}, []uint64{2}, has[:])
	graphtest.Must(t, err)
	tok, err := graph.ParseToken(text.Encode())
	graphtest.Must(t, err)
	slot := graph.SlotOf(graph.Vertex{Type: 1, ID: 1})
	if tok.Position(slot) == 0 {
		t.Errorf("the read's token %+v does not cover its slot", tok)
	}
	tok.Seen[0].Position += 1000
	_, err = storetest.HasEdges(ctx, node.Store, graph.ReadOptions{Token: tok}, 1, []uint64{1}, []uint64{2}, has[:])
	if !errors.Is(err, graph.ErrNotFresh) {
		t.Errorf("token ahead of the shard: got %v, want ErrNotFresh", err)
	}
	node.Store.SetTokenWaitTimeout(time.Minute)
	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() { // Write until the shard reaches the token's position.
		for from := range uint64(15) {
			var ms []graph.Mutation
			for i := range uint64(100) {
				ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1, Dst: from*100 + i + 10})
			}
			_, _, _ = node.Store.Mutate(context.Background(), ms, graph.WaitForward)
		}
	})
	_, err = storetest.HasEdges(ctx, node.Store, graph.ReadOptions{Token: tok}, 1, []uint64{1}, []uint64{2}, has[:])
	if err != nil {
		t.Errorf("read while the shard catches up: %v", err)
	}
	encoded := tok.Encode()
	for _, bad := range []string{"x", encoded[:len(encoded)-2], "B" + encoded[1:], string(make([]byte, 1<<16))} {
		var inv *graph.InvalidError
		if _, err = graph.ParseToken(bad); !errors.As(err, &inv) {
			t.Errorf("token %.20q: got %v, want an InvalidError", bad, err)
		}
	}
}

// A token holds at most 32 slots. One that overflows makes reads linearizable.
func TestOverflowedTokenForcesLinearizableReads(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	var ms []graph.Mutation
	for i := range uint64(200) {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: 1, Src: i + 1, Dst: i + 1000})
	}
	_, text, err := node.Store.Mutate(context.Background(), ms, graph.WaitBoth)
	graphtest.Must(t, err)
	tok, err := graph.ParseToken(text.Encode())
	graphtest.Must(t, err)
	if !tok.Overflow || len(tok.Seen) > graph.MaxTokenSlots {
		t.Fatalf("unexpected token %+v", tok)
	}
	before := node.Store.Replicas.Status()
	var has [1]bool
	for i := range uint64(200) {
		_, err = storetest.HasEdges(context.Background(), node.Store, graph.ReadOptions{Token: text}, 1,
			[]uint64{i + 1}, []uint64{i + 1000}, has[:])
		graphtest.Must(t, err)
		if !has[0] {
			t.Fatalf("the edge from user %d is missing", i+1)
		}
	}
	rounds := uint64(0)
	for i, st := range node.Store.Replicas.Status() {
		rounds += st.Raft.ReadIndexRounds - before[i].Raft.ReadIndexRounds
	}
	if rounds == 0 {
		t.Error("no read confirmed leadership")
	}
}

func TestLinearizableReadsSeeAcknowledgedWrites(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	var has [1]bool
	for i := range uint64(50) {
		node.Add(1, 1, i+1, 5)
		_, err := storetest.HasEdges(context.Background(), node.Store, graph.ReadOptions{Level: graph.Linearizable},
			1, []uint64{1}, []uint64{i + 1}, has[:])
		graphtest.Must(t, err)
		if !has[0] {
			t.Fatalf("edge %d is missing", i+1)
		}
	}
}

// Positions continue after a restart, so earlier tokens remain valid.
func TestTokensSurviveRestart(t *testing.T) {
	node := storetest.NewNode(t, false, nil)
	user, note := crossShardPair(node)
	_, text, err := node.Store.Mutate(context.Background(),
		[]graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: user, Dst: note}}, graph.WaitForward)
	graphtest.Must(t, err)
	node.Reopen()
	var n [1]uint64
	_, err = storetest.CountEdges(context.Background(), node.Store, graph.ReadOptions{Token: text},
		[]graph.ListKey{{Vertex: graph.Vertex{Type: 2, ID: note}, Type: 1, Dir: graph.In}}, graph.AllTime(), n[:])
	graphtest.Must(t, err)
	if n[0] != 1 {
		t.Errorf("got count %d, want 1", n[0])
	}
}

func TestSchemaGrowsAndNeverShrinks(t *testing.T) {
	t.Parallel()
	base := `
vertices: [{name: user, id: 1, metrics: [{name: score, id: 1, max: 10}]}, {name: note, id: 2}]
edges: [{name: like, id: 1, from: user, to: note}]
`
	parse := func(text string) *graph.Schema {
		t.Helper()
		s, err := graph.ParseSchema([]byte(text))
		graphtest.Must(t, err)
		return s
	}
	node := storetest.NewNode(t, false, func(c *store.Config) { c.Schema = parse(base) })
	node.Add(1, 1, 2, 5)
	res, _, err := storetest.IncrBy(context.Background(), node.Store, []graph.CounterEdit{
		{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 1}, Metric: 1}, Kind: counter.Add, Value: 11},
	}, "")
	graphtest.Must(t, err)
	if res[0].Changed || res[0].Err != nil {
		t.Errorf("increment above the metric's max: got %+v, want no change", res[0])
	}
	// update applies a schema as the cluster does, and waits until every shard has stored it.
	update := func(text string) {
		next, err := node.Store.Meta().Schema().Successor(parse(text))
		graphtest.Must(t, err)
		node.Store.Meta().ObserveSchema(next)
		for _, r := range node.Store.Replicas.All() {
			poll.Until(t, "the shard has the schema", func() bool {
				return r.Views.Peek().Schema.Version == next.Version
			})
		}
	}
	update(base)
	node.Reopen()
	if v := node.Store.Meta().Schema().Version; v != 1 {
		t.Errorf("unchanged schema: got version %d, want 1", v)
	}
	update(`
vertices: [{name: user, id: 1, metrics: [{name: score, id: 1, max: 20}]}, {name: note, id: 2}]
edges: [{name: like, id: 1, from: user, to: note}, {name: follow, id: 2, from: user, to: user}]
`)
	node.Reopen()
	if v := node.Store.Meta().Schema().Version; v != 2 {
		t.Errorf("extended schema: got version %d, want 2", v)
	}
	node.Add(2, 1, 3, 5)
	node.Reopen()
	if _, ok := node.Store.Meta().Schema().EdgeType("follow"); !ok || !node.Has(2, 1, 3) {
		t.Error("the stored schema was lost in a restart")
	}
	for _, bad := range []string{
		"version: 1\n" + base, // An outdated file must not drop a type.
		`{vertices: [{name: user, id: 1}, {name: note, id: 2}], edges: [{name: like, id: 1, from: user, to: user}, {name: follow, id: 2, from: user, to: user}]}`,
	} {
		if _, err := node.Store.Meta().Schema().Successor(parse(bad)); !errors.Is(err, graph.ErrSchema) {
			t.Errorf("schema %q: got %v, want ErrSchema", bad, err)
		}
	}
}

// Every read of several lists must wait for a pending inverse edge, even if an earlier list of the
// same request has already acquired a view of that shard.
func TestMultiListReadsWaitForPendingInverse(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 2 })
	ctx := context.Background()
	user, note := graphtest.CrossShardPair()
	other := graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 2)
	const author = 9000
	node.Add(node.EdgeType("published"), author, note, 1)
	node.Add(node.EdgeType("published"), author, other, 2)
	node.Add(node.EdgeType("follow"), author, user, 3)
	lists := []graph.ListKey{graphtest.LikesOfNote(other), graphtest.LikesOfNote(note)}
	side := func(l graph.ListKey) query.SetSide { return query.SetSide{List: l, Window: graph.AllTime()} }
	node.Add(1, user, other, 4)

	// Each read reports whether it saw the like.
	reads := map[string]func(graph.ReadOptions) (bool, error){
		"CountEdges": func(ro graph.ReadOptions) (bool, error) {
			counts := make([]uint64, 2)
			_, err := storetest.CountEdges(ctx, node.Store, ro, lists, graph.AllTime(), counts)
			return counts[1] == 1, err
		},
		"ReadLists": func(ro graph.ReadOptions) (bool, error) {
			runs := make([]graph.ListRun, 2)
			_, err := node.Store.ReadLists(ctx, ro, []graph.ListRead{
				{List: lists[0], Window: graph.AllTime(), Limit: 5},
				{List: lists[1], Window: graph.AllTime(), Limit: 5},
			}, runs)
			return len(runs[1].Neighbors) == 1, err
		},
		"MergeLists": func(ro graph.ReadOptions) (bool, error) {
			merged, _, err := node.Store.MergeLists(ctx, ro, graph.MergeQuery{
				Kinds:    []graph.MergeKind{{Vertex: lists[0].Vertex.Type, Type: lists[0].Type, Dir: graph.In}},
				Vertices: []graph.Vertex{lists[0].Vertex, lists[1].Vertex},
				Window:   graph.AllTime(),
				Limit:    5,
			})
			return len(merged.Edges) == 2, err
		},
		"Intersect": func(ro graph.ReadOptions) (bool, error) {
			page, err := query.Combine(ctx, node.Store.Meta(), node.Store, ro,
				query.SetQuery{Op: query.Intersect, A: side(lists[0]), B: side(lists[1])})
			return len(page.Members) == 1, err
		},
		"Union": func(ro graph.ReadOptions) (bool, error) {
			page, err := query.Combine(ctx, node.Store.Meta(), node.Store, ro,
				query.SetQuery{Op: query.Union, A: side(lists[0]), B: side(lists[1])})
			return len(page.Members) == 1 && page.Members[0].InB, err
		},
		"IntersectMany": func(ro graph.ReadOptions) (bool, error) {
			follows := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: author}, Type: node.EdgeType("follow")}
			res, _, err := query.IntersectMany(ctx, node.Store.Meta(), node.Store, ro,
				query.ManyQuery{A: side(follows), Lists: lists, Window: graph.AllTime()})
			return err == nil && len(res[1].Members) == 1, err
		},
		"Traverse": func(ro graph.ReadOptions) (bool, error) {
			end, err := query.Traverse(ctx, node.Store.Meta(), node.Store, ro,
				query.TraverseQuery{Start: graph.Vertex{Type: 1, ID: author}, Steps: []query.Step{
					{Type: node.EdgeType("published"), Window: graph.AllTime()},
					{Type: 1, Dir: graph.In, Window: graph.AllTime()},
				}}, func([]query.Reached) error { return nil })
			return end.Edges == 4, err
		},
	}

	setDelivering(node, false)
	_, token, err := node.Store.Mutate(ctx, []graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: user, Dst: note}},
		graph.WaitForward)
	graphtest.Must(t, err)
	node.Store.SetTokenWaitTimeout(time.Millisecond)
	for name, read := range reads {
		for _, level := range []graph.ReadLevel{graph.MinimizeLatency, graph.Linearizable} {
			if _, err := read(graph.ReadOptions{Level: level, Token: token}); !errors.Is(err, graph.ErrNotFresh) {
				t.Errorf("%s at level %d before the delivery: got %v, want ErrNotFresh", name, level, err)
			}
		}
	}
	node.Store.SetTokenWaitTimeout(time.Minute)
	setDelivering(node, true)
	for name, read := range reads {
		if seen, err := read(graph.ReadOptions{Token: token}); err != nil || !seen {
			t.Errorf("%s after the delivery: saw the like: %v, error: %v", name, seen, err)
		}
	}
}

// A token cannot list every pending inverse edge of a large batch. Reads must wait for them anyway.
func TestOverflowedTokenCoversPendingInverses(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 2 })
	ctx := context.Background()
	user, note := graphtest.CrossShardPair()
	var ms []graph.Mutation
	for i := range 4 * graph.MaxTokenSlots {
		note = graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, i+1)
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: 1, Src: user, Dst: note})
	}
	setDelivering(node, false)
	session := graph.NewSession()
	var singles []*graph.Token
	for i := range ms {
		_, token, err := node.Store.Mutate(ctx, ms[i:i+1], graph.WaitForward)
		graphtest.Must(t, err)
		session.Join(token)
		singles = append(singles, token)
	}
	merged := graph.MergeTokens(singles...)
	_, batch, err := node.Store.Mutate(ctx, ms, graph.WaitForward)
	graphtest.Must(t, err)
	tokens := map[string]*graph.Token{"batch": batch, "merged": merged, "session": session.Token()}
	count := func(token *graph.Token) (uint64, error) {
		var n [1]uint64
		ro := graph.ReadOptions{Token: token}
		_, err := storetest.CountEdges(ctx, node.Store, ro, []graph.ListKey{graphtest.LikesOfNote(note)},
			graph.AllTime(), n[:])
		return n[0], err
	}

	node.Store.SetTokenWaitTimeout(50 * time.Millisecond)
	for name, token := range tokens {
		if n, err := count(token); !errors.Is(err, graph.ErrNotFresh) {
			t.Errorf("%s token before the delivery: got %d, %v, want ErrNotFresh", name, n, err)
		}
	}
	node.Store.SetTokenWaitTimeout(time.Minute)
	setDelivering(node, true)
	for name, token := range tokens {
		if n, err := count(token); n != 1 || err != nil {
			t.Errorf("%s token after the delivery: got %d, %v, want 1", name, n, err)
		}
	}
}

// An overflowed token may have dropped a newer position of a slot that it also lists. Every read
// must therefore confirm leadership, but only once per shard.
func TestOverflowedTokenConfirmsLeadershipOncePerShard(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	node.Add(1, 1, 1, 5)
	token := graph.Token{
		Overflow: true,
		Seen:     []graph.SlotPosition{{Slot: graph.SlotOf(graph.Vertex{Type: 2, ID: 1}), Position: 1}},
	}
	for _, n := range []uint64{1, 100} {
		var lists []graph.ListKey
		for id := range n {
			lists = append(lists, graphtest.LikesOfNote(id+1))
		}
		before := node.Store.Replicas.Status()[0].Raft.ReadIndexRounds
		ro := graph.ReadOptions{Token: &token}
		_, err := storetest.CountEdges(context.Background(), node.Store, ro, lists, graph.AllTime(), make([]uint64, n))
		graphtest.Must(t, err)
		// Allow extra ReadIndex rounds, because a round is repeated if the process stalls during it.
		if rounds := node.Store.Replicas.Status()[0].Raft.ReadIndexRounds - before; rounds == 0 || rounds > 10 {
			t.Errorf("reading %d lists took %d confirmation rounds, want 1", n, rounds)
		}
	}
}

// After a split, a floor can span a shard that never reaches it. Reads of that shard must confirm
// leadership instead of waiting, and reads of a shard that has reached the floor must not.
func TestFloorAcrossSplit(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	graphtest.Must(t, node.Store.Replicas.Split(t.Context(), 0, 1, graphtest.HalfSlot))
	poll.Until(t, "the child has a leader", func() bool { return node.Store.IsLeader(1) })
	var refs [2]graph.CounterRef
	refs[0] = graph.CounterRef{
		Vertex: graph.Vertex{Type: 2, ID: graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, 1)}, Metric: 1,
	}
	refs[1] = graph.CounterRef{
		Vertex: graph.Vertex{Type: 2, ID: graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 1)}, Metric: 1,
	}
	for i := range int64(10) {
		_, err := storetest.SetCounter(t.Context(), node.Store, refs[0], i, 0)
		graphtest.Must(t, err)
	}
	token := graph.Token{}
	token.RaiseFloor(0, graph.NumSlots-1, lastChange(node, refs[0].Slot()))
	session := graph.NewSession() // The Redis protocol must keep floors too.
	session.Join(&token)
	for _, text := range []*graph.Token{
		&token, session.Token(),
		session.TokenFor(nil, []graph.Lookup{graph.CounterLookup(refs[0]), graph.CounterLookup(refs[1])}),
	} {
		// A shard also confirms leadership after the process has stalled, so the read may need to be repeated.
		poll.Until(t, "shard 0 serves the read without confirming leadership", func() bool {
			before := node.Store.Replicas.Status()
			_, _, err := storetest.GetCounters(t.Context(), node.Store, graph.ReadOptions{Token: text}, refs[:])
			graphtest.Must(t, err)

			after := node.Store.Replicas.Status()
			if after[1].Raft.ReadIndexRounds == before[1].Raft.ReadIndexRounds {
				t.Fatal("shard 1 served the read without confirming leadership")
			}
			return after[0].Raft.ReadIndexRounds == before[0].Raft.ReadIndexRounds
		})
	}
}

// The first attempt writes both lists in one shard, so the outbox has no record that the retry could wait for.
func TestRetryAfterSplitCoversInverseEdge(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	m := graph.Mutation{
		Op: graph.OpAdd, Type: 1, ID: graph.WriteID{Request: "id"},
		Src: graphtest.IDInSlots(1, 0, graphtest.HalfSlot-1, 1),
		Dst: graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 1),
	}
	node.Mutate(m)
	graphtest.Must(t, node.Store.Replicas.Split(t.Context(), 0, 1, graphtest.HalfSlot))
	poll.Until(t, "the child has a leader", func() bool { return node.Store.IsLeader(1) })
	results, token, err := node.Store.Mutate(t.Context(), []graph.Mutation{m}, graph.WaitForward)
	graphtest.Must(t, err)
	dst := graph.SlotOf(graph.Vertex{Type: 2, ID: m.Dst})
	coversInverse := token.Overflow || token.Position(dst) != 0
	if !results[0].Changed || !coversInverse {
		t.Errorf("got %+v and the token %+v, want a change and a token that covers slot %d", results[0], token, dst)
	}
}
