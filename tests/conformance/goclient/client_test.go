package client_test

import (
	"fmt"
	"iter"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/server/lianatest"
)

func collect[T any](seq iter.Seq2[T, error]) (all []T) {
	for v, err := range seq {
		all = append(all, must(v, err))
	}
	return all
}

func TestAPI(t *testing.T) {
	t.Parallel()
	srv := lianatest.Start(t, lianatest.WithSchema(`
vertices: [{name: user, ids: string, metrics: [{name: visits}]}, {name: note, metrics: [{name: views}]}, {name: comment}]
edges:
  - {name: like, from: user, to: [note, comment], inverse: liked_by}
  - {name: follow, from: user, to: user, inverse: followed_by, max_out_degree: 1}`))
	c := newClient(t, client.Config{Addrs: []string{srv.Addr}})
	t.Run("edges", func(t *testing.T) { testEdges(t, c.Session("")) })
	t.Run("lists", func(t *testing.T) { testLists(t, c.Session("")) })
	t.Run("counters", func(t *testing.T) { testCounters(t, c.Session("")) })
	t.Run("counter retries", func(t *testing.T) { testCounterRetries(t, c.Session("")) })
	t.Run("source type", func(t *testing.T) { testMutateChecksSourceType(t, c.Session("")) })
	t.Run("cookie", func(t *testing.T) { testCookie(t, c) })
}

func testEdges(t *testing.T, s *client.Session) {
	ctx, ann := t.Context(), client.V("user", "ann")
	e := client.E(ann, "like", client.V("comment", "1"))
	wantError(t, errorOf(s.UpdateEdge(ctx, e, client.WithUpdateMask(client.FieldTime))), client.ErrNotFound)
	for range 2 {
		want(t, "{true true 1  <nil>}", must(s.AddEdge(ctx, e, client.ReturnCount(), client.WithRequestID("first"))))
	}
	want(t, "{false false -1  <nil>}", must(s.AddEdge(ctx, e, client.ForwardOnly())))
	e.Time, e.Properties = time.Unix(5, 0).UTC(), map[string]string{"emoji": "heart"}
	wantError(t, errorOf(s.AddEdge(ctx, e, client.WithUpsert())), client.ErrInvalid)
	want(t, "{true false -1  <nil>} {false false -1  <nil>}",
		must(s.AddEdge(ctx, e, client.WithUpsert(), client.Allow1970())),
		must(s.UpdateEdge(ctx, e, client.Allow1970())))
	want(t, fmt.Sprint(e), must(s.Linearizable().GetEdge(ctx, client.E(e.Src, e.Type, e.Dst))))
	want(t, "true [true false]", must(s.HasEdge(ctx, e)),
		must(s.HasEdges(ctx, []client.Edge{e, client.E(client.V("user", "x"), "like", e.Dst)})))
	want(t, "{true false 0  <nil>} {true true -1  <nil>}", must(s.DeleteEdge(ctx, e, client.ReturnCount())),
		must(s.ToggleEdge(ctx, e, client.Allow1970())))
	wantError(t, errorOf(s.DeleteEdge(ctx, e, client.WithQuota(client.Quota{Limit: 1}))), client.ErrInvalid)
	wantError(t, errorOf(s.AddEdge(ctx, client.E(ann, "like", client.V("note", "x")))), client.ErrInvalid)

	results, err := s.MutateEdges(ctx, []client.Mutation{
		{Op: client.Add, Edge: client.E(ann, "follow", client.V("user", "x"))},
		{Op: client.Add, Edge: client.E(ann, "follow", client.V("user", "y"))}, {Op: client.Delete, Edge: e},
	})
	wantError(t, err, client.ErrListFull)
	want(t, "[{true  <nil>} {false  <nil>} {true  <nil>}] 1", results,
		err.(*client.BatchError).Items[1].(*client.Error).Metadata["limit"])

	must(s.HideVertex(ctx, ann))
	wantError(t, errorOf(s.AddEdge(ctx, e, client.Allow1970())), client.ErrVertexInactive)
	want(t, "user:ann user:ann user:ann",
		must(s.GetVertexJob(ctx, ann)).Vertex, must(s.UnhideVertex(ctx, ann)).Vertex,
		must(s.DeleteVertex(ctx, ann)).Vertex)
	must(s.ListJobs(ctx))
}

func testLists(t *testing.T, s *client.Session) {
	ctx, bob, eve, note := t.Context(), client.V("user", "bob"), client.V("user", "eve"), client.V("note", "1")
	batch := []client.Mutation{{Op: client.Add, Edge: client.E(eve, "like", note)},
		{Op: client.Add, Edge: client.E(eve, "like", client.V("comment", "2"))}}
	for i := int64(1); i <= 150; i++ {
		batch = append(batch, client.Mutation{Op: client.Add,
			Edge: client.Edge{Src: bob, Type: "like", Dst: client.V("note", fmt.Sprint(i)), Time: time.Unix(i, 0)}})
	}
	must(s.MutateEdges(ctx, batch, client.Allow1970()))
	a, b := bob.Out("like"), eve.Out("like")
	all := collect(s.Edges(ctx, a, client.OldestFirst))
	want(t, "150 note:150", len(all), all[149].Dst)
	page, next, err := s.ListEdges(ctx, a, client.Page{Size: 1, Skip: 2})
	want(t, "note:148 true", must(page, err)[0].Dst, next != "")
	want(t, "3 2", must(s.CountEdges(ctx, client.List{
		Vertex: bob, Type: "like", Since: time.Unix(2, 0), Until: time.Unix(5, 0), Allow1970: true,
	})),
		must(s.CountEdges(ctx, note.Out("liked_by"))))
	want(t,
		"[0 1]",
		must(s.BatchCountEdges(ctx, client.List{Type: "like", NeighborType: "comment"}, []client.Vertex{bob, eve})))
	want(t, "note:1 149 151", collect(s.Members(ctx, client.Intersect(a, b)))[0].Vertex,
		len(collect(s.Members(ctx, client.Difference(a, b)))),
		len(collect(s.Members(ctx, client.Union(a, b)))))
	want(t, "note:1",
		must(s.IntersectMany(ctx, a, client.List{Type: "like"}, []client.Vertex{eve},
			client.SetLimits{}))[0].Members[0].Vertex)
	found := must(s.GetEdges(ctx, []client.Edge{
		client.E(bob, "like", client.V("note", "9999")), client.E(bob, "like", client.V("note", "1")),
	}))
	want(t, "<nil> note:1 false", found[0], found[1].Dst, found[1].Time.IsZero())
	reached, err := s.Traverse(ctx, client.Traversal{Start: eve,
		Steps: []client.Step{{Edges: client.Out("like")}, {Edges: client.In("like")}}})
	want(t, "[{user:bob note:1 2}] false", must(reached, err).Vertices[2:], len(reached.Truncations) > 0)
	for _, err = range s.Edges(ctx, bob.Out("unknown"), client.NewestFirst) {
	}
	wantError(t, err, client.ErrInvalid)
}

func testCounters(t *testing.T, s *client.Session) {
	ctx, views, key := t.Context(), client.V("note", "1").Metric("views"), client.Counter{Key: "k"}
	expiry := time.Now().Add(time.Hour).Truncate(time.Second)
	want(t, "{2 true <nil>} <nil>", must(s.IncrBy(ctx, views, 2)), s.SetCounter(ctx, key, 7, expiry))
	results, err := s.BatchIncrBy(ctx, []client.Increment{
		{Counter: views, Delta: 1}, {Counter: key, Delta: 1, Max: new(int64(7))},
		{Counter: key, Delta: 2, Quota: client.Quota{Name: "q", Limit: 1, Period: time.Hour}},
	})
	wantError(t, err, client.ErrQuotaExceeded)
	want(t, "[{3 true <nil>} {7 false <nil>}] map[views:3]", results[:2], must(s.GetMetrics(ctx, views.Vertex)))
	want(t, "true", must(s.GetCounters(ctx, []client.Counter{key}))[0].ExpireAt.Equal(expiry))
	want(t, "true 0", must(s.DeleteCounter(ctx, key)), must(s.GetCounter(ctx, key)))

	binary := client.Counter{Key: "\xff"}
	want(t, "{5 true <nil>}", must(s.IncrBy(ctx, binary, 5, client.WithReceipt("r"))))
	wantError(t, errorOf(s.IncrBy(ctx, binary, 5, client.WithReceipt("r"))), client.ErrConditionFailed)
	want(t, "{5 false <nil>}", must(s.IncrBy(ctx, binary, 1, client.WithMax(5))))
	want(t, "{5 false <nil>}", must(s.IncrBy(ctx, binary, -1, client.WithMin(5))))

	// A lifetime of less than a second must not become 0, which means forever.
	visit := []client.WriteOption{client.WithReceipt("visitor"), client.WithReceiptTTL(time.Millisecond)}
	must(s.IncrBy(ctx, binary, 1, visit...))
	polltest.Poller{Interval: 50 * time.Millisecond, Timeout: time.Minute}.UntilSuccess(t, "the receipt expires",
		func() error { return errorOf(s.IncrBy(ctx, binary, 1, visit...)) })
	want(t, "7", must(s.GetCounter(ctx, binary)))

	var changes []string
	for batch, err := range s.Watch(ctx, client.WatchQuery{FromOldest: true, UntilCaughtUp: true}) {
		for _, c := range must(batch, err).Changes {
			if c.Counter == key {
				changes = append(changes, fmt.Sprint(c.Value, c.Delta, c.Deleted, c.ExpireAt.Equal(expiry)))
			}
		}
	}
	want(t, "[7 7 false true 0 -7 true false]", changes)
}

// The cookie covers concurrent writes whose inverse edges may still be pending.
func testCookie(t *testing.T, c *client.Client) {
	w, r, note := httptest.NewRecorder(), httptest.NewRequest("POST", "/", nil), client.V("note", "999")
	r.AddCookie(&http.Cookie{Name: client.CookieName, Value: "damaged"})
	http.SetCookie(w, &http.Cookie{Name: "login", Value: "1"})
	s := c.HTTPSession(w, r)
	var wg sync.WaitGroup
	for i := range 40 {
		wg.Go(func() {
			must(s.AddEdge(t.Context(), client.E(client.V("user", strconv.Itoa(i)), "like", note),
				client.ForwardOnly()))
		})
	}
	wg.Wait()
	cookies := w.Result().Cookies()
	want(t, "2 true <nil>", len(cookies), cookies[1].Value == s.Token(), s.Close())
	w, r = httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil)
	r.AddCookie(cookies[1])
	next := c.HTTPSession(w, r)
	want(t, s.Token(), next.Token())
	want(t, "40 map[]", must(next.CountEdges(t.Context(), note.In("like"))), w.Header())
}

// Repeating SetCounter or DeleteCounter must not erase the increments since the first attempt.
func testCounterRetries(t *testing.T, s *client.Session) {
	ctx, never := t.Context(), time.Time{}
	for _, c := range []client.Counter{{Key: "retried"}, client.V("user", "unknown").Metric("visits")} {
		id := func(name string) client.WriteOption { return client.WithRequestID(c.Key + name) }
		for _, value := range []string{"1", "2"} {
			want(t, "false <nil> true "+value, must(s.DeleteCounter(ctx, c, id("absent"))),
				s.SetCounter(ctx, c, 7, never, id("set")),
				must(s.DeleteCounter(ctx, c, id("present"))), must(s.IncrBy(ctx, c, 1)).Value)
		}
		want(t, "REQUEST_ID_REUSED", reasonOf(s.SetCounter(ctx, c, 8, never, id("set"))))
		want(t, "REQUEST_ID_REUSED", reasonOf(errorOf(s.DeleteCounter(ctx, c, id("set")))))
		tooLong := id(strings.Repeat("x", 65))
		wantError(t, s.SetCounter(ctx, c, 8, never, tooLong), client.ErrInvalid)
		wantError(t, errorOf(s.DeleteCounter(ctx, c, tooLong)), client.ErrInvalid)
		wantError(t, s.SetCounter(ctx, c, 8, time.Unix(1, 0)), client.ErrInvalid)
		want(t, "2", must(s.GetCounter(ctx, c)))
	}
}

func testMutateChecksSourceType(t *testing.T, s *client.Session) {
	e := client.E(client.V("note", "77"), "like", client.V("note", "78"))
	wantError(t, errorOf(s.MutateEdges(t.Context(), []client.Mutation{{Op: client.Add, Edge: e}})), client.ErrInvalid)
	e.Src.Type = "user"
	want(t, "false", must(s.HasEdge(t.Context(), e)))
}

// The server chooses the encoding of each page. The caller must get the same edges either way.
func TestListEdgesInBothEncodings(t *testing.T) {
	t.Parallel()
	srv := lianatest.Start(t, lianatest.WithSchema(`
vertices: [{name: user}, {name: note}, {name: comment}, {name: tag, ids: string}]
edges: [{name: like, from: user, to: [note, comment, tag], inverse: liked_by}]`))
	c, user := newClient(t, client.Config{Addrs: []string{srv.Addr}}), client.V("user", "9")
	var edges []client.Edge
	for i, dstType := range []string{"note", "comment", "comment", "tag", "note"} {
		edges = append(edges, client.Edge{
			Src: user, Type: "like", Dst: client.V(dstType, fmt.Sprint(i)), Time: time.Unix(int64(i+1), 0).UTC(),
		})
	}
	edges[4].Properties = map[string]string{"emoji": "heart"}
	for _, e := range edges {
		must(c.AddEdge(t.Context(), e, client.Allow1970()))
	}
	for i := range edges {
		for j := i + 1; j <= len(edges); j++ {
			page, _, err := c.ListEdges(t.Context(), user.Out("like"),
				client.Page{Order: client.OldestFirst, Skip: uint64(i), Size: j - i})
			want(t, fmt.Sprint(edges[i:j]), must(page, err))
		}
		want(t, fmt.Sprint(edges[i:i+1]),
			collect(c.Edges(t.Context(), edges[i].Dst.Out("liked_by"), client.NewestFirst)))
	}
}
