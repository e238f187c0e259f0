package client_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/lianadb/liana/graph/client"
	"github.com/lianadb/liana/server/lianatest"
)

func TestEdgeFeatures(t *testing.T) {
	t.Parallel()
	srv := lianatest.Start(t, lianatest.WithSchema(`
vertices: [{name: user, ids: string}, {name: note}]
edges:
  - {name: reaction, from: user, to: note, labels: many}
  - {name: vote, from: user, to: note, labels: one, conflicts: {by_time: 1h}}
  - {name: follow, from: user, to: user}
  - {name: block, from: user, to: user, inverse: blocked_by}`))
	c := newClient(t, client.Config{Addrs: []string{srv.Addr}})
	t.Run("label writes", func(t *testing.T) { testLabelWrites(t, c.Session("")) })
	t.Run("conditions", func(t *testing.T) { testConditions(t, c.Session("")) })
	t.Run("late events", func(t *testing.T) { testLateEvents(t, c.Session("")) })
	t.Run("unsupported", func(t *testing.T) { testUnsupportedArguments(t, c) })
}

func testLabelWrites(t *testing.T, s *client.Session) {
	ctx, e := t.Context(), client.E(client.V("user", "ann"), "reaction", client.V("note", "1"))
	e.ExpireAt = time.Now().Add(time.Hour).Truncate(time.Second).UTC()
	want(t, "{true true -1 }", must(s.AddEdge(ctx, e.WithLabels("heart", "fire"))))
	want(t, "{true true -1 } {true false -1 fire}",
		must(s.ToggleEdge(ctx, e.WithLabels("wow"))), must(s.ToggleEdge(ctx, e.WithLabels("fire"))))
	want(t, "{true false -1 wow}", must(s.DeleteEdge(ctx, e.WithLabels("wow"))))
	want(t, "[{true } {true heart}]", must(s.Mutate(ctx, []client.Mutation{
		{Op: client.Add, Edge: e.WithLabels("sad")}, {Op: client.Delete, Edge: e.WithLabels("heart")},
	})))
	got := must(s.GetEdge(ctx, e))
	want(t, "[sad] "+e.ExpireAt.String(), got.Labels, got.ExpireAt)
	full := e.WithLabels(client.Convert([]byte("abcdefghijklmnop"), func(b byte) string { return string(b) })...)
	wantError(t, errorOf(s.AddEdge(ctx, full)), client.ErrLabelLimit)
}

func testConditions(t *testing.T, s *client.Session) {
	ctx, ann, bob := t.Context(), client.V("user", "ann"), client.V("user", "bob")
	follow, blocked := client.E(ann, "follow", bob), client.If(client.Absent("blocked_by"))
	must(s.AddEdge(ctx, client.E(bob, "block", ann)))
	wantError(t, errorOf(s.AddEdge(ctx, follow, blocked, client.If(client.Absent("block")))), client.ErrConditionFailed)
	wantError(t, errorOf(s.ToggleEdge(ctx, follow, blocked)), client.ErrConditionFailed)
	wantError(t, errorOf(s.UpdateEdge(ctx, follow, blocked)), client.ErrConditionFailed)
	wantError(t, errorOf(s.DeleteEdge(ctx, follow, blocked)), client.ErrConditionFailed)
	results, err := s.Mutate(ctx, []client.Mutation{
		{Op: client.Add, Edge: follow, If: []client.Condition{client.Exists("block")}},
		{Op: client.Add, Edge: follow, If: []client.Condition{{Type: "block", Reverse: true}}},
	})
	wantError(t, err, client.ErrConditionFailed)
	want(t, "[{false } {true }]", results)
}

func testLateEvents(t *testing.T, s *client.Session) {
	ctx, e := t.Context(), client.E(client.V("user", "ann"), "vote", client.V("note", "1"))
	e.Time = time.Now().Add(-2 * time.Hour)
	before, old := e.Time.Add(-time.Second), client.AllowOld()
	wantError(t, errorOf(s.AddEdge(ctx, e)), client.ErrWriteTooOld)
	want(t, "{true true -1 } {false false -1 up}", must(s.AddEdge(ctx, e.WithLabels("up"), old)),
		must(s.DeleteEdge(ctx, e, client.DeleteAt(before), old)))
	want(t, "{false false -1 up}", must(s.UpdateEdge(ctx, e.WithLabels("up"), old)))
	want(t, "[{false up} {true up}]", must(s.Mutate(ctx, []client.Mutation{
		{Op: client.Delete, Edge: e, DeleteAt: before}, {Op: client.Delete, Edge: e, DeleteAt: e.Time},
	}, old)))
}

// Ignoring one of these arguments would return or delete more than the caller asked for.
func testUnsupportedArguments(t *testing.T, c *client.Client) {
	ctx, ann, condition := t.Context(), client.V("user", "ann"), client.If(client.Exists("block"))
	all, e := ann.Out("reaction"), client.E(ann, "follow", client.V("user", "eve"))
	hearts := all.WithLabel("heart")
	_, _, errTraverse := c.Traverse(ctx, client.Traversal{
		Start: ann, Steps: []client.Step{{Edges: client.ListKind{Type: "reaction", Label: "heart"}}},
	})
	errs := []error{
		errTraverse, errorOf(c.IntersectMany(ctx, all, hearts, []client.Vertex{ann}, 1)),
		errorOf(c.TopLabels(ctx, all, 0)), errorOf(c.ClearEdges(ctx, hearts)),
		errorOf(c.ClearEdges(ctx, client.List{Vertex: ann, Type: "reaction", Until: time.Unix(0, 0)})),
		errorOf(c.AddEdge(ctx, e, client.DeleteAt(time.Now()))), errorOf(c.Mutate(ctx, nil, condition)),
		errorOf(c.Incr(ctx, client.Counter{Key: "k"}, 1, condition)), nil,
	}
	for _, err := range c.Difference(ctx, all, hearts) {
		errs[len(errs)-1] = err
	}
	for i, err := range errs {
		wantError(t, fmt.Errorf("case %d: %w", i, err), client.ErrInvalid)
	}
}
