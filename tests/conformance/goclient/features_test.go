package client_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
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
  - {name: block, from: user, to: user, inverse: blocked_by}
rankings: [{name: blocked, count: blocked_by, window: 24h}]`))
	c := newClient(t, client.Config{Addrs: []string{srv.Addr}})
	t.Run("label writes", func(t *testing.T) { testLabelWrites(t, c.Session("")) })
	t.Run("label reads", func(t *testing.T) { testLabelReads(t, c.Session("")) })
	t.Run("update mask", func(t *testing.T) { testUpdateMask(t, c.Session("")) })
	t.Run("quota status", func(t *testing.T) { testQuotaStatus(t, c.Session("")) })
	t.Run("clear and expire", func(t *testing.T) { testClearAndExpire(t, c) })
	t.Run("conditions", func(t *testing.T) { testConditions(t, c.Session("")) })
	t.Run("ranking", func(t *testing.T) { testRanking(t, c) })
	t.Run("late events", func(t *testing.T) { testLateEvents(t, c.Session("")) })
	t.Run("unsupported", func(t *testing.T) { testUnsupportedArguments(t, c) })
}

func testLabelWrites(t *testing.T, s *client.Session) {
	ctx, e := t.Context(), client.E(client.V("user", "ann"), "reaction", client.V("note", "1"))
	e.ExpireAt = time.Now().Add(time.Hour).Truncate(time.Second).UTC()
	want(t, "{true true -1  <nil>}", must(s.AddEdge(ctx, e.WithLabels("heart", "fire"))))
	want(t, "{true true -1  <nil>} {true false -1 fire <nil>}",
		must(s.ToggleEdge(ctx, e.WithLabels("wow"))), must(s.ToggleEdge(ctx, e.WithLabels("fire"))))
	want(t, "{true false -1 wow <nil>}", must(s.DeleteEdge(ctx, e.WithLabels("wow"))))
	want(t, "[{true  <nil>} {true heart <nil>}]", must(s.MutateEdges(ctx, []client.Mutation{
		{Op: client.Add, Edge: e.WithLabels("sad")}, {Op: client.Delete, Edge: e.WithLabels("heart")},
	})))
	got := must(s.GetEdge(ctx, e))
	want(t, "[sad] "+e.ExpireAt.String(), got.Labels, got.ExpireAt)
	full := e.WithLabels(convert([]byte("abcdefghijklmnop"), func(b byte) string { return string(b) })...)
	wantError(t, errorOf(s.AddEdge(ctx, full)), client.ErrLabelLimit)
}

func testLabelReads(t *testing.T, s *client.Session) {
	ctx, note, expiry := t.Context(), client.V("note", "2"), time.Unix(4e9, 0).UTC()
	for i, labels := range [][]string{{"fire", "heart"}, {"fire"}, {"wow"}} {
		must(s.AddEdge(ctx, client.Edge{
			Src: client.V("user", fmt.Sprint(i)), Type: "reaction", Dst: note, Time: time.Unix(1e9+int64(i), 0),
			Labels: labels, ExpireAt: expiry,
		}))
	}
	all := note.In("reaction")
	fire := all.WithLabel("fire")
	want(t, "2 [2] {[{fire 2}] 2}", must(s.CountEdges(ctx, fire)),
		must(s.BatchCountEdges(ctx, fire, []client.Vertex{note})),
		must(s.TopLabels(ctx, all, 1)))
	want(t, "[[fire] [fire heart]]", convert(collect(s.Edges(ctx, fire, client.NewestFirst)),
		func(e client.Edge) []string { return e.Labels }))
	page := must(s.GetVertices(ctx, []client.Vertex{client.V("note", "3"), note}, client.VertexQuery{
		TopLabels: []client.ListTop{client.In("reaction").Top(2)},
		NewestNeighbors: []client.ListTop{
			client.In("reaction").Top(2), client.ListKind{Type: "reaction", Incoming: true, Label: "heart"}.Top(2),
		},
		Viewer: client.V("user", "0"), ViewerEdges: []string{"reaction"}, IncludeDetails: true,
	}))
	show := func(d client.VertexData) string {
		var top []client.LabelCount
		for label, count := range d.TopLabels(0) {
			top = append(top, client.LabelCount{Label: label, Count: count})
		}
		return fmt.Sprint(top, d.OtherLabels(0), d.NewestNeighbors(0), d.NewestNeighbors(1), d.ViewerEdge(0).Labels)
	}
	want(t, "[] 0 [] [] []", show(page[0]))
	want(t, "[{fire 2} {heart 1}] 1 [user:2 user:1] [user:0] [fire heart]", show(page[1]))
	want(t, expiry.String(), page[1].ViewerEdge(0).ExpireAt)
}

func testClearAndExpire(t *testing.T, c *client.Client) {
	ctx, user := t.Context(), client.V("user", "spammer")
	edge := func(id string, seconds int64) client.Edge {
		e := client.E(user, "reaction", client.V("note", id)).WithLabels("l" + id)
		e.Time = time.Unix(seconds, 0)
		return e
	}
	expired, old := edge("12", 1.3e9), user.Out("reaction")
	old.Until = time.Unix(1.2e9, 0)
	for _, e := range []client.Edge{edge("10", 1.1e9), edge("11", 1.2e9)} {
		must(c.AddEdge(ctx, e))
	}
	for created := false; !created; { // On a busy machine, the edge can expire before the write is applied.
		expired.ExpireAt = time.Now().Add(200 * time.Millisecond)
		created = must(c.AddEdge(ctx, expired)).Changed
	}
	must(c.ClearEdges(ctx, old))
	want(t, "<nil> false", c.WaitForClear(ctx, old), must(c.GetVertexJob(ctx, user)).Running())
	must(c.ClearEdges(ctx, old))
	want(t, "false", must(c.WaitForJob(ctx, user)).Running())
	want(t, "[false true]", must(c.Linearizable().HasEdges(ctx, []client.Edge{edge("10", 0), edge("11", 0)})))
	deleted := map[string]client.Cause{}
	query := client.WatchQuery{FromOldest: true, Vertex: user, Kinds: []client.ChangeKind{client.EdgeDeleted}}
	for batch, err := range c.Watch(ctx, query) {
		for _, change := range must(batch, err).Changes {
			deleted[fmt.Sprint(change.OldLabels)] = change.Cause
		}
		if len(deleted) == 2 || t.Failed() {
			break
		}
	}
	want(t, "map[[l10]:JOB [l12]:EXPIRY]", deleted)
}

func testConditions(t *testing.T, s *client.Session) {
	ctx, ann, bob := t.Context(), client.V("user", "ann"), client.V("user", "bob")
	follow, blocked := client.E(ann, "follow", bob), client.If(client.Absent("blocked_by"))
	must(s.AddEdge(ctx, client.E(bob, "block", ann)))
	wantError(t, errorOf(s.AddEdge(ctx, follow, blocked, client.If(client.Absent("block")))), client.ErrConditionFailed)
	wantError(t, errorOf(s.ToggleEdge(ctx, follow, blocked)), client.ErrConditionFailed)
	wantError(t, errorOf(s.UpdateEdge(ctx, follow, blocked, client.WithUpdateMask(client.FieldTime))),
		client.ErrConditionFailed)
	wantError(t, errorOf(s.DeleteEdge(ctx, follow, blocked)), client.ErrConditionFailed)
	results, err := s.MutateEdges(ctx, []client.Mutation{
		{Op: client.Add, Edge: follow, If: []client.Condition{client.Exists("block")}},
		{Op: client.Add, Edge: follow, If: []client.Condition{{Type: "block", Reverse: true}}},
	})
	wantError(t, err, client.ErrConditionFailed)
	want(t, "[{false  <nil>} {true  <nil>}]", results)
}

// The ranking must include the block that testConditions added.
func testRanking(t *testing.T, c *client.Client) {
	var ranking client.Ranking
	for deadline := time.Now().Add(time.Minute); len(ranking.Entries) == 0 && time.Now().Before(deadline); {
		time.Sleep(10 * time.Millisecond)
		ranking = must(c.GetRanking(t.Context(), "blocked", 10))
	}
	want(t, "[{user:ann 1}] true", ranking.Entries, (time.Since(ranking.Since)-24*time.Hour).Abs() < 2*time.Hour)
	wantError(t, errorOf(c.GetRanking(t.Context(), "blocked", -1)), client.ErrInvalid)
}

func testLateEvents(t *testing.T, s *client.Session) {
	ctx, e := t.Context(), client.E(client.V("user", "ann"), "vote", client.V("note", "1"))
	e.Time = time.Now().Add(-2 * time.Hour)
	before, old := e.Time.Add(-time.Second), client.AllowOld()
	wantError(t, errorOf(s.AddEdge(ctx, e)), client.ErrWriteTooOld)
	want(t, "{true true -1  <nil>} {false false -1 up <nil>}", must(s.AddEdge(ctx, e.WithLabels("up"), old)),
		must(s.DeleteEdge(ctx, e, client.DeleteAt(before), old)))
	want(t, "{false false -1 up <nil>}", must(s.AddEdge(ctx, e.WithLabels("up"), old)))
	want(t, "[{false up <nil>} {true up <nil>}]", must(s.MutateEdges(ctx, []client.Mutation{
		{Op: client.Delete, Edge: e, DeleteAt: before}, {Op: client.Delete, Edge: e, DeleteAt: e.Time},
	}, old)))

	// An update with the current time would win against the delete.
	e.Time = time.Time{}
	wantError(t, errorOf(s.UpdateEdge(ctx, e)), client.ErrInvalid)
	wantError(t, errorOf(s.MutateEdges(ctx, []client.Mutation{{Op: client.Update, Edge: e}})), client.ErrInvalid)
	wantError(t, errorOf(s.GetEdge(ctx, e)), client.ErrNotFound)
}

// Ignoring one of these arguments would return or delete more than the caller asked for.
func testUnsupportedArguments(t *testing.T, c *client.Client) {
	ctx, ann, condition := t.Context(), client.V("user", "ann"), client.If(client.Exists("block"))
	all, e := ann.Out("reaction"), client.E(ann, "follow", client.V("user", "eve"))
	hearts := all.WithLabel("heart")
	_, errTraverse := c.Traverse(ctx, client.Traversal{
		Start: ann, Steps: []client.Step{{Edges: client.ListKind{Type: "reaction", Label: "heart"}}},
	})
	errs := []error{
		errTraverse, errorOf(c.IntersectMany(ctx, all, hearts, []client.Vertex{ann}, client.SetLimits{})),
		errorOf(c.TopLabels(ctx, all, 0)), errorOf(c.ClearEdges(ctx, hearts)),
		errorOf(c.ClearEdges(ctx, client.List{Vertex: ann, Type: "reaction", Until: time.Unix(0, 0)})),
		errorOf(c.AddEdge(ctx, e, client.DeleteAt(time.Now()))), errorOf(c.MutateEdges(ctx, nil, condition)),
		errorOf(c.IncrBy(ctx, client.Counter{Key: "k"}, 1, condition)), nil,
	}
	for _, err := range c.Members(ctx, client.Difference(all, hearts)) {
		errs[len(errs)-1] = err
	}
	for i, err := range errs {
		wantError(t, fmt.Errorf("case %d: %w", i, err), client.ErrInvalid)
	}
}

func testUpdateMask(t *testing.T, s *client.Session) {
	ctx := t.Context()
	e := client.E(client.V("user", "mask"), "reaction", client.V("note", "900")).WithLabels("wow")
	e.Time = time.Unix(5, 0).UTC() // An update that ignores this time needs no Allow1970.
	must(s.AddEdge(ctx, e, client.Allow1970()))

	e.Properties = map[string]string{"a": "1"}
	must(s.UpdateEdge(ctx, e.WithLabels("ignored"), client.WithUpdateMask(client.FieldProperties)))
	want(t, fmt.Sprint(e), must(s.GetEdge(ctx, e)))

	relabel := client.Mutation{Op: client.Update, Edge: e.WithLabels("fire")}
	relabel.Edge.Properties = nil
	relabel.UpdateMask = []client.EdgeField{client.FieldLabels}
	must(s.MutateEdges(ctx, []client.Mutation{relabel}))
	want(t, fmt.Sprint(e.WithLabels("fire")), must(s.GetEdge(ctx, e)))

	e.Time = time.Time{}
	upsert := client.Mutation{Op: client.Upsert, Edge: e, UpdateMask: relabel.UpdateMask}
	wantError(t, errorOf(s.MutateEdges(ctx, []client.Mutation{upsert})), client.ErrInvalid)
	wantError(t, errorOf(s.UpdateEdge(ctx, e, client.WithUpdateMask())), client.ErrInvalid)
	wantError(t, errorOf(s.UpdateEdge(ctx, e, client.WithUpdateMask(9))), client.ErrInvalid)
}

func testQuotaStatus(t *testing.T, s *client.Session) {
	ctx := t.Context()
	quota := client.Quota{Name: "q", Limit: 3, Period: 366 * 24 * time.Hour}
	edge := func(id string) client.Edge {
		return client.E(client.V("user", "quota"), "follow", client.V("user", id))
	}

	first := must(s.AddEdge(ctx, edge("q1"), client.WithQuota(quota))).Quota
	second := must(s.ToggleEdge(ctx, edge("q2"), client.WithQuota(quota))).Quota
	want(t, "2 1 true", first.Remaining, second.Remaining, first.ResetAt.After(time.Now()))

	results, err := s.MutateEdges(ctx, []client.Mutation{
		{Op: client.Add, Edge: edge("q3")},
		{Op: client.Add, Edge: edge("q1"), Quota: quota},
		{Op: client.Add, Edge: edge("q4"), Quota: quota},
		{Op: client.Add, Edge: edge("q5"), Quota: quota},
	})
	wantError(t, err, client.ErrQuotaExceeded)
	exhausted := &client.QuotaStatus{ResetAt: first.ResetAt}
	want(t, fmt.Sprint(nil, second, exhausted, exhausted),
		results[0].Quota, results[1].Quota, results[2].Quota, results[3].Quota)
	rejected, _ := s.AddEdge(ctx, edge("q5"), client.WithQuota(quota))
	want(t, fmt.Sprint(exhausted), rejected.Quota)

	reaction := client.E(client.V("user", "quota"), "reaction", client.V("note", "99"))
	must(s.AddEdge(ctx, reaction.WithLabels("free")))
	must(s.AddEdge(ctx, reaction.WithLabels("free"), client.WithQuota(quota)))
	wantError(t, errorOf(s.AddEdge(ctx, reaction.WithLabels("new"), client.WithQuota(quota))), client.ErrQuotaExceeded)
	must(s.DeleteEdge(ctx, reaction))

	key := client.Counter{Key: "quota"}
	want(t, "1", must(s.IncrBy(ctx, key, 2, client.WithQuota(quota))).Quota.Remaining)
	tooMuch, err := s.IncrBy(ctx, key, 2, client.WithQuota(quota))
	wantError(t, err, client.ErrQuotaExceeded)
	batch, err := s.BatchIncrBy(ctx, []client.Increment{{Counter: key, Delta: 2, Quota: quota}})
	want(t, "1 1 1", tooMuch.Quota.Remaining, batch[0].Quota.Remaining,
		err.(*client.BatchError).Items[0].(*client.Error).Metadata["remaining"])
}
