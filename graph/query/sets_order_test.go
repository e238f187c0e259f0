package query_test

import (
	"cmp"
	"context"
	"fmt"
	"math/rand"
	"slices"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/query"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

// savedLists holds what some users have saved, in a node and in a model. It counts the edges that queries scan.
type savedLists struct {
	query.Lister
	t     *testing.T
	node  *storetest.Node
	times map[uint64]map[graph.Vertex]int64 // by user and saved vertex

	scanned    map[uint64]int // by user
	beforeScan func()         // runs once, if it is not nil
}

const noteType, clipType graph.VertexType = 2, 3

func newSavedLists(t *testing.T) *savedLists {
	schema, err := graph.ParseSchema([]byte(`
vertices: [{name: user}, {name: note}, {name: clip}]
edges: [{name: save, from: user, to: [note, clip]}]`))
	graphtest.Must(t, err)
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Schema, c.Shards = schema, 1 })

	return &savedLists{
		Lister: node.Router(), t: t, node: node,
		times: map[uint64]map[graph.Vertex]int64{}, scanned: map[uint64]int{},
	}
}

func (s *savedLists) ReadLists(
	ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun,
) (*graph.Token, error) {
	if f := s.beforeScan; f != nil {
		s.beforeScan = nil
		f()
	}

	token, err := s.Lister.ReadLists(ctx, ro, reads, runs)
	for i := range reads {
		s.scanned[reads[i].List.Vertex.ID] += len(runs[i].Neighbors)
	}
	return token, err
}

// set gives the user's edges to the vertices the given times. The time 0 deletes an edge.
func (s *savedLists) set(user uint64, times map[graph.Vertex]int64) {
	if s.times[user] == nil {
		s.times[user] = map[graph.Vertex]int64{}
	}

	def, _ := s.node.Store.Meta().Schema().EdgeTypeByID(s.node.EdgeType("save"))
	var ms []graph.Mutation
	for v, time := range times {
		variant, _ := def.Variant(v.Type)
		m := graph.Mutation{Op: graph.OpUpsert, Type: variant.ID, Src: user, Dst: v.ID, Time: time}
		s.times[user][v] = time
		if time == 0 {
			m.Op = graph.OpDelete
			delete(s.times[user], v)
		}
		ms = append(ms, m)
	}
	s.node.MutateAll(ms)
}

// notes returns the notes from first to last, each with the time that timeOf gives for its ID.
func notes(first, last int64, timeOf func(id int64) int64) map[graph.Vertex]int64 {
	times := map[graph.Vertex]int64{}
	for id := first; id <= last; id++ {
		times[graph.Vertex{Type: noteType, ID: uint64(id)}] = timeOf(id)
	}
	return times
}

func ascending(id int64) int64  { return id }
func descending(id int64) int64 { return 1_000_000 - id }
func deleted(int64) int64       { return 0 }

func (s *savedLists) side(user uint64) query.SetSide {
	list := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: user}, Type: s.node.EdgeType("save")}
	return query.SetSide{List: list, Window: graph.AllTime()}
}

// want computes an intersection from the model.
func (s *savedLists) want(a, b query.SetSide) (members []query.SetMember) {
	find := func(side query.SetSide, v graph.Vertex) (int64, bool) {
		time, ok := s.times[side.List.Vertex.ID][v]
		return time, ok && time >= side.Window.Since && time < side.Window.Until &&
			cmp.Or(side.NeighborType, v.Type) == v.Type
	}
	for v := range s.times[a.List.Vertex.ID] {
		m := query.SetMember{Type: v.Type, ID: v.ID}
		m.TimeA, m.InA = find(a, v)
		m.TimeB, m.InB = find(b, v)
		if m.InA && m.InB {
			members = append(members, m)
		}
	}

	slices.SortFunc(members, func(x, y query.SetMember) int {
		return -slices.Compare(
			[]int64{x.TimeA, int64(x.ID), int64(x.Type)}, []int64{y.TimeA, int64(y.ID), int64(y.Type)})
	})
	return members
}

// page reads one page, and checks that it stays within its limits.
func (s *savedLists) page(q query.SetQuery) query.SetPage {
	s.t.Helper()
	clear(s.scanned)
	page, err := query.Combine(s.t.Context(), s.node.Store.Meta(), s, linearizable, q)
	graphtest.Must(s.t, err)

	scanned := s.scanned[q.A.List.Vertex.ID] + s.scanned[q.B.List.Vertex.ID]
	if len(page.Members) > q.PageSize || scanned > cmp.Or(q.MaxEdges, query.DefaultSetEdges) {
		s.t.Fatalf("%+v: got %d members from %d scanned edges", q, len(page.Members), scanned)
	}
	return page
}

// checkPages compares the pages of q with the model. It calls between after each page.
func (s *savedLists) checkPages(q query.SetQuery, between func()) {
	s.t.Helper()
	var got []query.SetMember
	for {
		page := s.page(q)
		got = append(got, page.Members...)
		between()

		if page.Next == "" {
			break
		}
		if page.Next == q.PageToken {
			s.t.Fatalf("%+v: the page did not advance", q)
		}
		q.PageToken = page.Next
	}

	if want := s.want(q.A, q.B); !slices.Equal(got, want) {
		s.t.Fatalf("%+v:\ngot  %v\nwant %v", q, got, want)
	}
}

func (s *savedLists) intersectMany(a, b query.SetSide, limit, maxEdges int) query.ManyResult {
	s.t.Helper()
	clear(s.scanned)
	q := query.ManyQuery{A: a, Lists: []graph.ListKey{b.List}, Window: b.Window, Limit: limit, MaxEdges: maxEdges}
	results, _, err := query.IntersectMany(s.t.Context(), s.node.Store.Meta(), s, linearizable, q)
	graphtest.Must(s.t, err)

	// The result must be a prefix of the intersection, and must say so if it is not all of it.
	got, want := results[0], s.want(a, b)
	isPrefix := slices.Equal(got.Members, want[:min(len(want), len(got.Members))])
	hidesRest := len(got.Members) < len(want) && !got.More
	if !isPrefix || hidesRest {
		s.t.Fatalf("%+v:\ngot  %+v\nwant %v", q, got, want)
	}
	if scanned := s.scanned[a.List.Vertex.ID] + s.scanned[b.List.Vertex.ID]; scanned > maxEdges {
		s.t.Fatalf("%+v: scanned %d edges", q, scanned)
	}
	return got
}

// Unrelated edges come and go between the pages, so that either list may be the shorter one.
func TestIntersectionHasOrderOfFirstList(t *testing.T) {
	s, rng := newSavedLists(t), rand.New(rand.NewSource(1))
	for user := uint64(1); user <= 2; user++ {
		times := map[graph.Vertex]int64{}
		for range 60 { // Many edges have the same time, and some also have the same ID.
			v := graph.Vertex{Type: noteType + graph.VertexType(rng.Intn(2)), ID: rng.Uint64() % 20}
			times[v] = 1 + rng.Int63n(4)
		}
		s.set(user, times)
	}

	randomSide := func(user uint64) query.SetSide {
		side := s.side(user)
		if rng.Intn(3) == 0 {
			side.Window = graph.Window{Since: 1 + rng.Int63n(2), Until: 3 + rng.Int63n(3)}
		}
		return side
	}
	var pagesByB, pages int
	for range 40 {
		first := 1 + rng.Uint64()%2
		q := query.SetQuery{
			Op: query.Intersect, A: randomSide(first), B: randomSide(3 - first),
			PageSize: 1 + rng.Intn(8), MaxEdges: []int{0, 0, 1 + rng.Intn(60)}[rng.Intn(3)],
		}
		q.A.NeighborType = []graph.VertexType{0, 0, noteType, clipType}[rng.Intn(4)]

		s.checkPages(q, func() {
			pages++
			pagesByB += min(1, s.scanned[3-first])
			user := 1 + rng.Int63n(2)
			s.set(uint64(user), notes(100*user, 100*user+20, func(int64) int64 { return int64(pages%2) * 2 }))
		})
		s.intersectMany(q.A, q.B, q.PageSize, cmp.Or(q.MaxEdges, query.MaxSetEdges))
	}

	if pagesByB == 0 || pagesByB == pages {
		t.Errorf("%d of %d pages scanned the second list, want some but not all", pagesByB, pages)
	}
}

func TestIntersectionScansCheaperList(t *testing.T) {
	const long, short, oldest, newest = 1, 2, 3, 4
	s := newSavedLists(t)
	s.set(long, notes(1, 6000, ascending))
	s.set(short, notes(1, 10, descending))
	s.set(oldest, notes(1, 1500, descending))
	s.set(newest, notes(4501, 6000, descending))

	for _, c := range []struct {
		a, b                             uint64
		maxEdges, scannedOfA, scannedOfB int
	}{
		{a: long, b: short, scannedOfB: 10},
		{a: short, b: long, scannedOfA: 10},
		{a: long, b: newest, scannedOfA: 24},
		{a: long, b: oldest, scannedOfA: 1500, scannedOfB: 1500},
		{a: long, b: oldest, maxEdges: 2000, scannedOfA: 499, scannedOfB: 1500},
	} {
		q := query.SetQuery{Op: query.Intersect, A: s.side(c.a), B: s.side(c.b), PageSize: 5, MaxEdges: c.maxEdges}
		page := s.page(q)
		if !slices.Equal(page.Members, s.want(q.A, q.B)[:5]) ||
			s.scanned[c.a] != c.scannedOfA || s.scanned[c.b] != c.scannedOfB {
			t.Errorf("%+v: got %v after scanning %v", c, page.Members, s.scanned)
		}

		q.PageSize = 400
		s.checkPages(q, func() {})
	}

	got := s.intersectMany(s.side(long), s.side(short), 3, 100)
	if len(got.Members) != 3 || fmt.Sprint(s.scanned) != "map[2:10]" {
		t.Errorf("got %+v after scanning %v, want 3 members from the short list", got, s.scanned)
	}
}

// The edges that a truncated read of B has missed are those that come first in A.
func TestIntersectionWithListThatGrowsAfterItIsCounted(t *testing.T) {
	s := newSavedLists(t)
	s.set(1, notes(1, 100, descending))
	s.set(2, notes(1, 5, ascending))
	grow := func() { s.set(2, notes(6, 50, ascending)) }

	s.beforeScan = grow
	s.checkPages(query.SetQuery{Op: query.Intersect, A: s.side(1), B: s.side(2), PageSize: 10, MaxEdges: 20}, func() {})

	s.set(2, notes(6, 50, deleted))
	s.beforeScan = grow
	s.intersectMany(s.side(1), s.side(2), 10, 20)
}
