package query_test

import (
	"context"
	"math/rand"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/query"
)

// watchedSearches counts the vertices that queries search for, and calls before ahead of each search.
type watchedSearches struct {
	query.Lister
	searched int
	before   func()
}

func (w *watchedSearches) FindNeighbors(
	ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, neighbors []uint64, found []graph.FoundNeighbors,
) (*graph.Token, error) {
	if w.before != nil {
		w.before()
	}
	w.searched += len(lists) * len(neighbors)
	return w.Lister.FindNeighbors(ctx, ro, lists, neighbors, found)
}

func (s *savedLists) watchSearches() *watchedSearches {
	w := &watchedSearches{Lister: s.Lister}
	s.Lister = w
	return w
}

// sizeOfDifference adds up the pages of a count. It returns their number too.
func (s *savedLists) sizeOfDifference(a, b query.SetSide, maxEdges int) (size, pages int) {
	s.t.Helper()
	q := query.SetQuery{Op: query.Difference, A: a, B: b, CountOnly: true, MaxEdges: maxEdges}
	for ; pages == 0 || q.PageToken != ""; pages++ {
		page := s.page(q)
		size += page.Count
		q.PageToken = page.Next
	}
	return size, pages
}

func TestSizeOfDifferenceReadsOnlyTheShortList(t *testing.T) {
	const long, short, empty = 1, 2, 3
	s := newSavedLists(t)
	s.set(long, notes(1, 3000, ascending))
	s.set(short, notes(2991, 3020, descending))

	for b, want := range map[uint64]int{short: 2990, empty: 3000} {
		size, pages := s.sizeOfDifference(s.side(long), s.side(b), 100)
		if size != want || pages != 1 || s.scanned[long] != 0 {
			t.Errorf("less list %d: got %d in %d pages after scanning %v, want %d in one page",
				b, size, pages, s.scanned, want)
		}
	}
}

func TestSizeOfDifferenceMatchesModel(t *testing.T) {
	rng := rand.New(rand.NewSource(1))
	s := newSavedLists(t)
	for user, edges := range []int{120, 25} {
		times := map[graph.Vertex]int64{}
		for range edges {
			v := graph.Vertex{Type: noteType + graph.VertexType(rng.Intn(2)), ID: rng.Uint64() % 80}
			times[v] = 1 + rng.Int63n(100)
		}
		s.set(uint64(user), times)
	}

	randomSide := func(user uint64) query.SetSide {
		side := s.side(user)
		if rng.Intn(2) == 0 {
			side.Window = graph.Window{Since: rng.Int63n(50), Until: 50 + rng.Int63n(50)}
		}
		return side
	}
	for range 60 {
		first := uint64(rng.Intn(4) / 3)
		a, b := randomSide(first), randomSide(1-first)
		[]*query.SetSide{&a, &b}[rng.Intn(2)].NeighborType = []graph.VertexType{0, noteType, clipType}[rng.Intn(3)]
		maxEdges := []int{0, 1 + rng.Intn(40)}[rng.Intn(2)]

		want := len(s.want(a, a)) - len(s.want(a, b))
		if got, _ := s.sizeOfDifference(a, b, maxEdges); got != want {
			t.Fatalf("%+v less %+v with at most %d edges: got %d, want %d", a, b, maxEdges, got, want)
		}
	}
}

// A vertex of B is never in the difference, so its size must not change when such a vertex enters A.
func TestSizeOfDifferenceWhileCommonVerticesChange(t *testing.T) {
	for changes := range int64(8) {
		s := newSavedLists(t)
		s.set(1, notes(1, 100, ascending))
		s.set(2, notes(101, 120, ascending))

		added := int64(0)
		s.watchSearches().before = func() {
			if added < changes {
				added++
				s.set(1, notes(100+added, 100+added, ascending))
			}
		}

		if got, _ := s.sizeOfDifference(s.side(1), s.side(2), 0); got != 100 {
			t.Errorf("with %d changes: got %d, want 100", changes, got)
		}
	}
}

func TestIntersectManySearchesOnlyUntilItHasItsMembers(t *testing.T) {
	const viewer, dense, sparse = 1, 2, 3
	s := newSavedLists(t)
	s.set(viewer, notes(1, 2000, descending))
	s.set(dense, notes(1, 2500, ascending))
	s.set(sparse, notes(100, 2600, ascending))
	searches := s.watchSearches()

	q := query.ManyQuery{A: s.side(viewer), Window: graph.AllTime()}
	q.Lists = []graph.ListKey{s.side(dense).List, s.side(sparse).List}
	results, _, err := query.IntersectMany(t.Context(), s.node.Store.Meta(), s, linearizable, q)
	graphtest.Must(t, err)

	for i, first := range []uint64{1, 100} {
		if r := results[i]; len(r.Members) != 3 || r.Members[0].ID != first || !r.More {
			t.Errorf("list %d: got %+v, want 3 members from %d on, and more", i, r, first)
		}
	}

	// Both lists take part in the first round, and only the sparse one in the second.
	if want := 2*16 + 128; searches.searched != want {
		t.Errorf("searched for %d vertices, want %d", searches.searched, want)
	}
}
