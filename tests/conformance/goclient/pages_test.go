package client_test

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/server/lianatest"
)

func TestFeedPage(t *testing.T) {
	t.Parallel()
	s := lianatest.Start(t).Session("")
	ctx, me := t.Context(), client.V("user", "1")
	must(s.AddEdge(ctx, client.E(me, "like", client.V("note", "7"))))
	must(s.AddEdge(ctx, client.E(client.V("user", "2"), "like", client.V("note", "7"))))
	must(s.AddEdge(ctx, client.E(me, "favorite", client.V("note", "9"))))
	must(s.IncrBy(ctx, client.V("note", "8").Metric("views"), 5))

	read := func(s *client.Session, viewer client.Vertex, ids ...string) string {
		var notes []client.Vertex
		for _, id := range ids {
			notes = append(notes, client.V("note", id))
		}
		page := must(s.GetVertices(ctx, notes, client.VertexQuery{
			Counts:      []client.ListKind{client.In("like"), client.In("favorite")},
			Metrics:     []string{"views"},
			Viewer:      viewer,
			ViewerEdges: []string{"like", "favorite"},
		}))

		var rows []string
		for _, note := range page {
			counts, metrics := []int64{note.Count(0), note.Count(1)}, []int64{note.Metric(0)}
			rows = append(rows, fmt.Sprint(counts, metrics, note.ViewerHas(0), note.ViewerHas(1)))
		}
		return fmt.Sprint(rows)
	}

	want(t, "[[2 0] [0] true false [0 0] [5] false false [0 1] [0] false true [2 0] [0] true false]",
		read(s, me, "7", "8", "9", "7"))
	want(t, "[[2 0] [0] false false]", read(s, client.Vertex{}, "7"))
	want(t, "[]", read(s, me))

	// A session drops a token that the server cannot parse, and tries again.
	want(t, "[[0 0] [0] false false]", read(s.Session("garbage"), me, "10"))

	tooLarge := []client.Vertex{client.V("note", "7"), client.V("note", "18446744073709551615")}
	_, err := s.GetVertices(ctx, tooLarge, client.VertexQuery{Metrics: []string{"views"}})
	wantError(t, err, client.ErrInvalid)
}

// A list of this length is a tree, whose edges are in the leaves and in the tail.
func TestPagesHaveDetailsUnlessOmitted(t *testing.T) {
	t.Parallel()
	s := lianatest.Start(t, lianatest.WithSchema(`
vertices: [{name: user}, {name: note}]
edges: [{name: reaction, from: user, to: note, labels: many}]`)).Session("")
	ctx, note := t.Context(), client.V("note", "1")

	var batch []client.Mutation
	var edges, labeled []client.Edge
	for i := range 2500 {
		e := client.E(client.V("user", fmt.Sprint(i)), "reaction", note)
		e.Time = time.Unix(1e9+int64(i), 0).UTC()
		if i%2 == 0 {
			e.Properties = map[string]string{"é": fmt.Sprint(i), "empty": ""}
		}
		if i%5 == 0 {
			e.ExpireAt = time.Now().Add(time.Hour).Truncate(time.Second).UTC()
		}
		if i%3 == 0 {
			e.Labels = []string{"fire", "👍"}
			labeled = append(labeled, e)
		}
		edges = append(edges, e)
		batch = append(batch, client.Mutation{Op: client.Add, Edge: e})
	}
	must(s.MutateEdges(ctx, batch))

	for label, stored := range map[string][]client.Edge{"": edges, "fire": labeled} {
		bare := convert(stored, func(e client.Edge) client.Edge {
			return client.Edge{Src: e.Src, Type: e.Type, Dst: e.Dst, Time: e.Time}
		})
		for omit, wanted := range map[bool][]client.Edge{false: stored, true: bare} {
			for _, order := range []client.Order{client.OldestFirst, client.IDAscending} {
				page := client.Page{Order: order, Size: len(edges), OmitDetails: omit}
				got, _, err := s.ListEdges(ctx, note.In("reaction").WithLabel(label), page)
				if err != nil || !reflect.DeepEqual(got, wanted) {
					t.Errorf("label %q, %+v: got other edges than the %d stored ones, or the error %v",
						label, page, len(wanted), err)
				}
			}
		}
	}
}
