package tiers

import (
	"reflect"
	"testing"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/kvtest/polltest"
)

// The cache must either apply a field of a query, or leave the query to storage. A new field fails this test until
// it has a case that changes the page.
func TestCacheIgnoresNoQueryField(t *testing.T) {
	schema, err := graph.ParseSchema([]byte(`
vertices: [{name: user}, {name: note}, {name: comment}]
edges: [{name: rate, from: user, to: [note, comment], labels: one}]
`))
	must(t, err)
	def, _ := schema.EdgeType("rate")

	node := storetest.NewNode(t, true, func(c *store.Config) { c.Schema = schema })
	router := node.Router()
	storage := NewStorage(router)
	follower := cache.NewLogFollower(storage, time.Hour, 0)
	reader := NewReader(router, cache.NewReader(storage, stalestTier{storage, map[cache.Key]cache.Entry{}}, follower))

	// The cache serves only edges without attributes, so the first user has no labels.
	var mutations []graph.Mutation
	for i := range uint64(6) {
		plain := graph.Mutation{Op: graph.OpAdd, Type: def.ID, Src: 1, Dst: i + 1, Time: int64(i+1) * 1e12}
		labeled := plain
		labeled.Src = 2
		labeled.Props = edgelist.Attributes{Labels: []string{"up"}}.Encode()
		mutations = append(mutations, plain, labeled)
	}
	_, _, err = router.Mutate(t.Context(), mutations, graph.WaitBoth)
	must(t, err)

	// The newest edge of the first user is hidden.
	hide := graph.JobRequest{Op: graph.VertexHide, Vertex: def.InverseList(6).Vertex}
	_, err = storetest.VertexJob(t.Context(), router, hide)
	must(t, err)
	poll := polltest.Poller{Interval: time.Millisecond, Timeout: time.Minute}
	poll.Until(t, "the edge is hidden", func() bool { return !node.Has(def.ID, 1, 6) && !node.Has(def.ID, 2, 6) })
	_, token, err := router.Mutate(t.Context(), []graph.Mutation{
		{Op: graph.OpAdd, Type: def.ID, Src: 1, Dst: 7, Time: 1},
		{Op: graph.OpAdd, Type: def.ID, Src: 2, Dst: 7, Time: 1},
	}, graph.WaitBoth)
	must(t, err)

	options := graph.ReadOptions{Token: token}
	base := graph.ListQuery{List: def.ForwardList(1), PageSize: 3, Window: graph.AllTime()}
	basePage, err := router.ListEdges(t.Context(), options, base)
	must(t, err)

	bare := graph.ListQuery{List: def.ForwardList(2), PageSize: 4, Window: graph.AllTime(), OmitProps: true}
	for _, query := range []graph.ListQuery{base, bare} {
		for range 2 { // The first read makes the follower track the slot.
			must(t, follower.PollOnce(t.Context()))
			_, err := reader.ListEdges(t.Context(), options, query)
			must(t, err)
		}
		if _, ok := reader.cachedPage(t.Context(), options, query); !ok {
			t.Fatalf("the cache does not serve the query %+v", query)
		}
	}

	changes := map[string]func(*graph.ListQuery){
		"List":          func(q *graph.ListQuery) { q.List = def.ForwardList(2) },
		"Order":         func(q *graph.ListQuery) { q.Order = graph.OldestFirst },
		"PageSize":      func(q *graph.ListQuery) { q.PageSize = 2 },
		"PageToken":     func(q *graph.ListQuery) { q.PageToken = basePage.Next },
		"Skip":          func(q *graph.ListQuery) { q.Skip = 1 },
		"Window":        func(q *graph.ListQuery) { q.Window = graph.Window{Since: 2e12, Until: 4e12} },
		"Label":         func(q *graph.ListQuery) { q.Label = "up" },
		"NeighborTypes": func(q *graph.ListQuery) { q.NeighborTypes = []graph.VertexType{3} },
		"OmitProps":     func(q *graph.ListQuery) { *q = bare },
		"IncludeHidden": func(q *graph.ListQuery) { q.IncludeHidden = true },
	}
	for field := range reflect.TypeFor[graph.ListQuery]().Fields() {
		t.Run(field.Name, func(t *testing.T) {
			change := changes[field.Name]
			if change == nil {
				t.Fatal("apply this field in the store's readPage and in cachedPage, and add a case to this test")
			}
			query := base
			change(&query)

			want, err := router.ListEdges(t.Context(), options, query)
			must(t, err)
			if reflect.DeepEqual(want.Edges, basePage.Edges) {
				t.Fatal("the case does not change the page: apply this field in graph/store/read_edges.go")
			}

			got, err := reader.ListEdges(t.Context(), options, query)
			must(t, err)
			bothEmpty := len(got.Edges) == 0 && len(want.Edges) == 0
			if !bothEmpty && !reflect.DeepEqual(got.Edges, want.Edges) {
				t.Errorf("got %v through the cache, want %v; make cachedPage apply this field or return false",
					got.Edges, want.Edges)
			}
		})
	}
}
