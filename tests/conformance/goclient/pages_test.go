package client_test

import (
	"fmt"
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/server/lianatest"
)

func TestReadFeed(t *testing.T) {
	t.Parallel()
	s := lianatest.Start(t).Session("")
	ctx, me := t.Context(), client.V("user", "1")
	must(s.AddEdge(ctx, client.E(me, "like", client.V("note", "7"))))
	must(s.AddEdge(ctx, client.E(client.V("user", "2"), "like", client.V("note", "7"))))
	must(s.AddEdge(ctx, client.E(me, "favorite", client.V("note", "9"))))
	must(s.IncrBy(ctx, client.V("note", "8").Metric("views"), 5))

	query := client.PrepareFeed("note", client.FeedColumns{
		Counts:      []client.ListKind{client.In("like"), client.In("favorite")},
		Metrics:     []string{"views"},
		ViewerEdges: []string{"like", "favorite"},
	})
	var page client.FeedPage
	read := func(s *client.Session, viewer client.Vertex, ids ...uint64) string {
		err := s.ReadFeed(ctx, query, viewer, ids, &page)
		return fmt.Sprint(page.Counts, page.Metrics, page.ViewerEdges, err)
	}

	want(t, "[[2 0 0 2] [0 0 1 0]] [[0 5 0 0]] [[true false false true] [false false true false]] <nil>",
		read(s, me, 7, 8, 9, 7))
	want(t, "[[2] [0]] [[0]] [[false] [false]] <nil>", read(s, client.Vertex{}, 7))
	want(t, "[[] []] [[]] [[] []] <nil>", read(s, me))

	// A session drops a token that the server cannot parse, and tries again.
	want(t, "[[0]] [[false] [false]] <nil>", read(s.Session("garbage"), me, 10)[len("[[0] [0]] "):])

	wantError(t, s.ReadFeed(ctx, query, me, []uint64{7, math.MaxUint64}, &page), client.ErrInvalid)
	want(t, "[] [] []", page.Counts, page.Metrics, page.ViewerEdges)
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
