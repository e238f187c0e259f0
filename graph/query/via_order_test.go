package query_test

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/query"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

// A timelineModel is a timeline of likes and favorites. It has so few times and notes that many edges tie, even
// between the lists of one user.
type timelineModel struct {
	t      *testing.T
	rng    *rand.Rand
	router *router.Router
	query  query.ViaQuery
	times  map[timelineEdge]int64
}

type timelineEdge struct {
	note, user uint64
	edgeType   graph.EdgeType
}

type timelineItem struct {
	time int64
	timelineEdge
}

const timelineUsers = 30

// useSmallPages turns the longer lists of a timelineModel into trees.
func useSmallPages(c *store.Config) {
	c.Lists = edgelist.DefaultOptions()
	c.Lists.SplitEntries = 8
}

func newTimelineModel(t *testing.T, node *storetest.Node, r *router.Router) *timelineModel {
	const viewer = 1000
	m := &timelineModel{t: t, rng: rand.New(rand.NewPCG(1, 2)), router: r, times: map[timelineEdge]int64{}}
	m.query = timelineQuery(node, viewer, "like", 0)
	m.query.Types = append(m.query.Types, query.DirectedType{Type: node.EdgeType("favorite")})

	follow := node.EdgeType("follow")
	var follows []graph.Mutation
	for user := range uint64(timelineUsers) {
		follows = append(follows, graph.Mutation{Op: graph.OpAdd, Type: follow, Src: viewer, Dst: user})
	}
	m.mutate(follows)
	return m
}

func (m *timelineModel) mutate(ms []graph.Mutation) {
	if len(ms) == 0 {
		return
	}
	_, _, err := m.router.Mutate(m.t.Context(), ms, graph.WaitBoth)
	graphtest.Must(m.t, err)
}

// add adds up to n random edges with times from since to since+3. Users with higher IDs have fewer notes.
func (m *timelineModel) add(n int, since int64) {
	var ms []graph.Mutation
	for range n {
		user := m.rng.Uint64N(timelineUsers)
		e := timelineEdge{m.rng.Uint64N(timelineUsers - user), user, m.query.Types[m.rng.IntN(2)].Type}
		if _, exists := m.times[e]; !exists {
			m.times[e] = since + m.rng.Int64N(4)
			ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: e.edgeType, Src: user, Dst: e.note, Time: m.times[e]})
		}
	}
	m.mutate(ms)
}

// deleteNewest deletes the n newest edges.
func (m *timelineModel) deleteNewest(n int) {
	var ms []graph.Mutation
	for _, item := range m.items(graph.NewestFirst, graph.AllTime())[:n] {
		delete(m.times, item.timelineEdge)
		ms = append(ms, graph.Mutation{Op: graph.OpDelete, Type: item.edgeType, Src: item.user, Dst: item.note})
	}
	m.mutate(ms)
}

// items returns the expected timeline. It does not use graph.Order.CompareMerged, which is under test.
func (m *timelineModel) items(order graph.Order, w graph.Window) (items []timelineItem) {
	for e, time := range m.times {
		if time >= w.Since && time < w.Until {
			items = append(items, timelineItem{time, e})
		}
	}

	slices.SortFunc(items, func(a, b timelineItem) int {
		return cmp.Or(cmp.Compare(a.time, b.time), cmp.Compare(a.note, b.note), cmp.Compare(a.user, b.user),
			cmp.Compare(a.edgeType, b.edgeType))
	})
	if order == graph.NewestFirst {
		slices.Reverse(items)
	}
	return items
}

// check compares up to maxPages pages with the model.
func (m *timelineModel) check(order graph.Order, w graph.Window, pageSize, maxPages int) {
	m.t.Helper()
	q := m.query
	q.Order, q.Window, q.PageSize = order, w, pageSize

	remaining := m.items(order, w)
	for i := 0; i < maxPages && len(remaining) > 0; i++ {
		page, err := m.router.ListVia(m.t.Context(), linearizable, q)
		graphtest.Must(m.t, err)

		var got []timelineItem
		for _, e := range page.Edges {
			got = append(got, timelineItem{e.Edge.Time, timelineEdge{e.Edge.Neighbor, e.List.Vertex.ID, e.List.Type}})
		}

		want := remaining[:min(pageSize, len(remaining))]
		remaining = remaining[len(want):]
		if !slices.Equal(got, want) || (page.Next == "") != (len(remaining) == 0) {
			m.t.Fatalf("order %v, window %v, page %d:\ngot  %v with the token %q\nwant %v and %d more edges",
				order, w, i, got, page.Next, want, len(remaining))
		}
		q.PageToken = page.Next
	}
}

func TestListViaOrdersTies(t *testing.T) {
	pair := storetest.NewPair(t, func(_ int, c *store.Config) { useSmallPages(c) })
	m := newTimelineModel(t, pair.Nodes[0], pair.Routers[0])

	// With the first edges, most lists have only one. The end of a page is then often the start of a list.
	for _, edges := range []int{12, 200} {
		m.add(edges, 1)
		for _, order := range []graph.Order{graph.NewestFirst, graph.OldestFirst} {
			for _, pageSize := range []int{1, 2, 7} {
				m.check(order, graph.AllTime(), pageSize, len(m.times))
				m.check(order, graph.Window{Since: 2, Until: 4}, pageSize, len(m.times))
			}
		}
	}
}

// A node caches the newest time of each list that it has stored. An outdated time would leave out edges.
func TestListViaSeesChangesOfTheNewestEdges(t *testing.T) {
	node := storetest.NewNode(t, true, useSmallPages)
	m := newTimelineModel(t, node, node.Router())
	m.add(300, 1)

	for step := range int64(60) {
		if m.rng.IntN(3) == 0 {
			m.deleteNewest(3)
		} else {
			m.add(4, 10*(step+1))
		}
		m.check(graph.NewestFirst, graph.AllTime(), 3, 2)

		if m.rng.IntN(2) == 0 {
			node.WrittenState()
			m.check(graph.NewestFirst, graph.AllTime(), 3, 2)
		}
	}
}
