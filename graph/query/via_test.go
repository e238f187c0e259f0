package query_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/query"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/storetest"
)

// countedMerges counts the merges that a router requests from another node.
type countedMerges struct {
	router.Service
	n *atomic.Int64
}

func (c countedMerges) MergeLists(
	ctx context.Context, ro graph.ReadOptions, q graph.MergeQuery,
) (graph.MergedEdges, *graph.Token, error) {
	c.n.Add(1)
	return c.Service.MergeLists(ctx, ro, q)
}

// timelineQuery asks for the edges of the given type from all users whom a user follows.
func timelineQuery(node *storetest.Node, user uint64, edgeType string, pageSize int) query.ViaQuery {
	follow, _ := node.Store.Meta().Schema().EdgeType("follow")
	return query.ViaQuery{
		Via:      query.Via{List: follow.ForwardList(user)},
		Types:    []query.DirectedType{{Type: node.EdgeType(edgeType)}},
		Window:   graph.AllTime(),
		PageSize: pageSize,
	}
}

// The lists of this graph are trees with tails, and their edges have been updated and deleted.
func TestListViaEqualsSeparateLists(t *testing.T) {
	g := storetest.NewRandomGraph(t, 3000, 24)
	var requests atomic.Int64
	cfg := g.Configs[0]
	cfg.Service = func(node string) (router.Service, error) {
		s, err := g.Configs[0].Service(node)
		return countedMerges{s, &requests}, err
	}
	r := router.New(cfg)

	list := func(key graph.ListKey, w graph.Window) (edges []graph.MergedEdge) {
		page, err := r.ListEdges(t.Context(), linearizable, graph.ListQuery{List: key, Window: w, PageSize: 1000})
		graphtest.Must(t, err)
		for _, e := range page.Edges {
			edges = append(edges, graph.MergedEdge{List: key, Edge: e})
		}
		return edges
	}

	for range 40 {
		q := timelineQuery(g.Nodes[0], uint64(g.Rand.Intn(40)), "like", 1+g.Rand.Intn(60))
		q.Order = graph.Order(g.Rand.Intn(2))
		if g.Rand.Intn(3) == 0 {
			q.Window.Since = int64(g.Rand.Intn(2000))
		}

		var want []graph.MergedEdge
		for _, follow := range list(q.Via.List, graph.AllTime()) {
			likes := graph.ListKey{Vertex: g.Vertex("user", follow.Edge.Neighbor), Type: g.Like}
			want = append(want, list(likes, q.Window)...)
		}
		slices.SortFunc(want, func(a, b graph.MergedEdge) int { return q.Order.CompareMerged(&a, &b) })

		var got []graph.MergedEdge
		for more := true; more; more = q.PageToken != "" {
			page, err := r.ListVia(t.Context(), linearizable, q)
			graphtest.Must(t, err)
			got, q.PageToken = append(got, page.Edges...), page.Next

			// The other node has two shards.
			if n := requests.Swap(0); n > 1 {
				t.Fatalf("a page has sent %d requests to merge lists to one node", n)
			}
		}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Fatalf("%+v:\ngot  %v\nwant %v", q, got, want)
		}
	}
}

// One node has the newest edges, but its response ends at the limit of bytes. The page must not continue with the
// older edges of the other node.
func TestListViaStopsAtTheLimitOfBytes(t *testing.T) {
	const reader, postsPerAuthor = 1 << 20, 1500
	pair := storetest.NewPair(t)
	node := pair.Nodes[0]
	props, err := graph.EncodeProps(map[string]string{"text": string(slices.Repeat([]byte("a"), 1000))})
	graphtest.Must(t, err)

	var ms []graph.Mutation
	for i := range 2 {
		author := pair.UserOn(i)
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: node.EdgeType("follow"), Src: reader, Dst: author})
		for range postsPerAuthor {
			n := len(ms)
			ms = append(ms, graph.Mutation{
				Op: graph.OpAdd, Type: node.EdgeType("published"), Src: author, Dst: uint64(n), Time: int64(n),
			})
			if i == 1 {
				ms[n].Props = props
			}
		}
	}
	_, _, err = pair.Routers[0].Mutate(t.Context(), ms, graph.WaitBoth)
	graphtest.Must(t, err)

	q := timelineQuery(node, reader, "published", graph.MaxPageSize)
	edges, pages := 0, 0
	for more := true; more; more = q.PageToken != "" {
		page, err := pair.Routers[0].ListVia(t.Context(), linearizable, q)
		graphtest.Must(t, err)
		edges, pages, q.PageToken = edges+len(page.Edges), pages+1, page.Next
	}
	if edges != 2*postsPerAuthor || pages != 2 {
		t.Errorf("got %d edges in %d pages, want %d in 2", edges, pages, 2*postsPerAuthor)
	}
}

// BenchmarkTimeline reads the first page of 50 posts on one node. Most authors have a few posts, one in ten has 100,
// and one in 200 has 2,000.
func BenchmarkTimeline(b *testing.B) {
	const authors, pageSize = 6000, 50
	node := storetest.NewNode(b, false, nil)
	published, follow := node.EdgeType("published"), node.EdgeType("follow")
	rng := rand.New(rand.NewPCG(1, 1))

	var ms []graph.Mutation
	add := func(edgeType graph.EdgeType, src, dst uint64) {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: edgeType, Src: src, Dst: dst, Time: 1 + rng.Int64N(1e15)})
	}
	for author := range uint64(authors) {
		posts := 1 + rng.IntN(20)
		if author%200 == 0 {
			posts = 2000
		} else if author%10 == 0 {
			posts = 100
		}
		for range posts {
			add(published, author, uint64(len(ms)))
		}
	}

	sizes := []uint64{100, 600, 6000}
	for _, follows := range sizes {
		for author := range follows {
			add(follow, authors+follows, author)
		}
	}
	node.MutateAll(ms)

	r := node.Router()
	for _, follows := range sizes {
		b.Run(fmt.Sprintf("follows=%d", follows), func(b *testing.B) {
			q := timelineQuery(node, authors+follows, "published", pageSize)
			b.ReportAllocs()
			for b.Loop() {
				page, err := r.ListVia(b.Context(), graph.ReadOptions{}, q)
				if err != nil || len(page.Edges) != pageSize {
					b.Fatal(len(page.Edges), err)
				}
			}
		})
	}
}
