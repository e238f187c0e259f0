package store_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

// across returns a user and a note that lie in different shards of w.
func across(w *storetest.Node) (user, note uint64) {
	user, note = 1, 1
	for w.Store.Meta().ShardOf(graph.SlotOf(graph.Vertex{Type: 1, ID: user})) == w.Store.Meta().ShardOf(graph.SlotOf(graph.Vertex{Type: 2, ID: note})) {
		note++
	}
	return user, note
}

// CACHE T1: the token of a BOTH write covers both ends.
func TestTokenOfBothCoversBothEnds(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	user, note := across(w)
	_, text, err := w.Store.Mutate(context.Background(), []graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: user, Dst: note}}, graph.WaitBoth)
	graphtest.Must(t, err)
	tok, err := graph.ParseToken(text)
	graphtest.Must(t, err)
	if tok.Position(graph.SlotOf(graph.Vertex{Type: 1, ID: user})) == 0 || tok.Position(graph.SlotOf(graph.Vertex{Type: 2, ID: note})) == 0 || len(tok.Pending) != 0 {
		t.Errorf("token %+v", tok)
	}
	var n [1]uint64
	_, err = w.Store.CountEdges(context.Background(), graph.ReadOptions{Token: text}, []graph.ListKey{{Vertex: graph.Vertex{Type: 2, ID: note}, Type: 1, Dir: graph.In}}, graph.AllTime(), n[:])
	graphtest.Must(t, err)
	if n[0] != 1 {
		t.Errorf("count %d under the token", n[0])
	}
}

// CACHE T2: the token of a FORWARD write makes a read of the other end wait
// for the delivery.
func TestTokenOfForwardWaitsForTheInverse(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	user, note := across(w)
	for i := range 200 {
		op := graph.OpAdd
		if i%2 == 1 {
			op = graph.OpDelete
		}
		_, text, err := w.Store.Mutate(context.Background(), []graph.Mutation{{Op: op, Type: 1, Src: user, Dst: note}}, graph.WaitForward)
		graphtest.Must(t, err)
		tok, err := graph.ParseToken(text)
		graphtest.Must(t, err)
		if len(tok.Pending) != 1 {
			t.Fatalf("token %+v: the inverse is pending", tok)
		}
		var n [1]uint64
		_, err = w.Store.CountEdges(context.Background(), graph.ReadOptions{Token: text}, []graph.ListKey{{Vertex: graph.Vertex{Type: 2, ID: note}, Type: 1, Dir: graph.In}}, graph.AllTime(), n[:])
		graphtest.Must(t, err)
		if n[0] != uint64(1-i%2) {
			t.Fatalf("step %d: count %d under the token", i, n[0])
		}
	}
}

// CACHE T3: an answer with changed = false has a token too, of positions that
// a quiet slot has reached.
func TestTokenOfUnchangedIsReached(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	user, note := across(w)
	w.Add(1, user, note, 5)
	for i := range uint64(20) {
		w.Add(1, user+100+i, note+100, 5) // others move on
	}
	_, text, err := w.Store.Mutate(context.Background(), []graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: user, Dst: note}}, graph.WaitBoth)
	graphtest.Must(t, err)
	tok, err := graph.ParseToken(text)
	graphtest.Must(t, err)
	slot := graph.SlotOf(graph.Vertex{Type: 1, ID: user})
	if p := tok.Position(slot); p == 0 || p > lastChange(w, slot) {
		t.Errorf("position %d of slot %d, its last change is %d", p, slot, lastChange(w, slot))
	}
}

// CACHE T4: reads return tokens, and a token ahead of the shard waits and then fails.
func TestTokensOfReadsAndOfTheFuture(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.TokenWaitTimeout = 50 * time.Millisecond })
	w.Add(1, 1, 2, 5)
	ctx := context.Background()
	var has [1]bool
	text, err := w.Store.HasEdges(ctx, graph.ReadOptions{}, 1, []uint64{1}, []uint64{2}, has[:])
	graphtest.Must(t, err)
	tok, err := graph.ParseToken(text)
	graphtest.Must(t, err)
	slot := graph.SlotOf(graph.Vertex{Type: 1, ID: 1})
	if tok.Position(slot) == 0 {
		t.Errorf("a read's token: %+v", tok)
	}
	tok.Seen[0].Pos += 1000
	_, err = w.Store.HasEdges(ctx, graph.ReadOptions{Token: tok.Encode()}, 1, []uint64{1}, []uint64{2}, has[:])
	if !errors.Is(err, graph.ErrNotFresh) {
		t.Errorf("a token from the future: %v", err)
	}
	w.Store.SetTokenWaitTimeout(time.Minute)
	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() { // the shard catches up with it
		for from := range uint64(15) {
			var ms []graph.Mutation
			for i := range uint64(100) {
				ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1, Dst: from*100 + i + 10})
			}
			_, _, _ = w.Store.Mutate(context.Background(), ms, graph.WaitForward)
		}
	})
	if _, err = w.Store.HasEdges(ctx, graph.ReadOptions{Token: tok.Encode()}, 1, []uint64{1}, []uint64{2}, has[:]); err != nil {
		t.Errorf("a token that the shard reaches: %v", err)
	}
	tok.Timeline++
	if _, err = w.Store.HasEdges(ctx, graph.ReadOptions{Token: tok.Encode()}, 1, []uint64{1}, []uint64{2}, has[:]); !errors.Is(err, graph.ErrOldTimeline) {
		t.Errorf("a token of another timeline: %v", err)
	}
	text = tok.Encode()
	for _, bad := range []string{"x", text[:len(text)-2], "B" + text[1:], string(make([]byte, 1<<16))} {
		var inv *graph.InvalidError
		if _, err = w.Store.HasEdges(ctx, graph.ReadOptions{Token: bad}, 1, []uint64{1}, []uint64{2}, has[:]); !errors.As(err, &inv) {
			t.Errorf("token %.20q: %v", bad, err)
		}
	}
}

// A token has room for 32 slots; past that it asks for linearizable reads.
func TestTokenOverflowAsksForLinearizableReads(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	var ms []graph.Mutation
	for i := range uint64(200) {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: 1, Src: i + 1, Dst: i + 1000})
	}
	_, text, err := w.Store.Mutate(context.Background(), ms, graph.WaitBoth)
	graphtest.Must(t, err)
	tok, err := graph.ParseToken(text)
	graphtest.Must(t, err)
	if !tok.Overflow || len(tok.Seen) > graph.MaxTokenSlots {
		t.Fatalf("token %+v", tok)
	}
	before := w.Store.Replicas.Status()
	var has [1]bool
	for i := range uint64(200) {
		_, err = w.Store.HasEdges(context.Background(), graph.ReadOptions{Token: text}, 1, []uint64{i + 1}, []uint64{i + 1000}, has[:])
		graphtest.Must(t, err)
		if !has[0] {
			t.Fatalf("edge of %d is not seen", i+1)
		}
	}
	rounds := uint64(0)
	for i, st := range w.Store.Replicas.Status() {
		rounds += st.Raft.ReadIndexRounds - before[i].Raft.ReadIndexRounds
	}
	if rounds == 0 {
		t.Error("no read confirmed leadership")
	}
}

func TestLinearizableReadsSeeAcknowledgedWrites(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	var has [1]bool
	for i := range uint64(50) {
		w.Add(1, 1, i+1, 5)
		_, err := w.Store.HasEdges(context.Background(), graph.ReadOptions{Level: graph.Linearizable}, 1, []uint64{1}, []uint64{i + 1}, has[:])
		graphtest.Must(t, err)
		if !has[0] {
			t.Fatalf("edge %d is not seen", i+1)
		}
	}
}

// Positions go on after a restart, so tokens from before it still hold.
func TestTokensHoldAcrossARestart(t *testing.T) {
	w := storetest.NewNode(t, false, nil)
	user, note := across(w)
	_, text, err := w.Store.Mutate(context.Background(), []graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: user, Dst: note}}, graph.WaitForward)
	graphtest.Must(t, err)
	w.Reopen()
	var n [1]uint64
	_, err = w.Store.CountEdges(context.Background(), graph.ReadOptions{Token: text}, []graph.ListKey{{Vertex: graph.Vertex{Type: 2, ID: note}, Type: 1, Dir: graph.In}}, graph.AllTime(), n[:])
	graphtest.Must(t, err)
	if n[0] != 1 {
		t.Errorf("count %d", n[0])
	}
}

func TestSchemaGrowsAndNeverShrinks(t *testing.T) {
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
	w := storetest.NewNode(t, false, func(c *store.Config) { c.Schema = parse(base) })
	w.Add(1, 1, 2, 5)
	res, _, err := incrBy(context.Background(), w, []graph.Increment{{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 1}, Metric: 1}, Delta: 11}}, "")
	graphtest.Must(t, err)
	if res[0].Changed || res[0].Err != nil {
		t.Errorf("past the metric's cap: %+v", res[0])
	}
	// update applies a schema as the cluster does, and waits until every shard has stored it.
	update := func(text string) {
		next, err := w.Store.Meta().Schema().Successor(parse(text))
		graphtest.Must(t, err)
		w.Store.Meta().ObserveSchema(next)
		for _, r := range w.Store.Replicas.All() {
			storetest.Eventually(t, "the shard has the schema", func() bool { return r.Views.Peek().Schema.Version == next.Version })
		}
	}
	update(base)
	w.Reopen()
	if v := w.Store.Meta().Schema().Version; v != 1 {
		t.Errorf("the same schema again made version %d", v)
	}
	update(`
vertices: [{name: user, id: 1, metrics: [{name: score, id: 1, max: 20}]}, {name: note, id: 2}]
edges: [{name: like, id: 1, from: user, to: note}, {name: follow, id: 2, from: user, to: user}]
`)
	w.Reopen()
	if v := w.Store.Meta().Schema().Version; v != 2 {
		t.Errorf("a larger schema made version %d", v)
	}
	w.Add(2, 1, 3, 5)
	w.Reopen()
	if _, ok := w.Store.Meta().Schema().EdgeType("follow"); !ok || !w.Has(2, 1, 3) {
		t.Error("the stored schema is not kept")
	}
	for _, bad := range []string{
		base,
		`{vertices: [{name: user, id: 1}, {name: note, id: 2}], edges: [{name: like, id: 1, from: user, to: user}, {name: follow, id: 2, from: user, to: user}]}`,
	} {
		if _, err := w.Store.Meta().Schema().Successor(parse(bad)); !errors.Is(err, graph.ErrSchema) {
			t.Errorf("schema %q: %v", bad, err)
		}
	}
}
