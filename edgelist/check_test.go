package edgelist

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
)

// Each case violates one invariant of a valid list. The map key is the expected error text.
func TestCheckDetectsCorruption(t *testing.T) {
	opt := Options{SplitEntries: 8, MaxPageBytes: 16 << 10, MaxDeltas: 1, MaxChildren: 4}
	build := func() (*pageMap, *Page) {
		m := newPageMap()
		w, err := new(Scratch).OpenWriter(m, &opt)
		if err != nil {
			t.Fatal(err)
		}
		for i := range 100 {
			_, err := w.Insert(Edge{Neighbor: uint64(10 + i), Time: int64(1000 - i), Props: []byte("p")})
			if err != nil {
				t.Fatal(err)
			}
		}
		if err := w.Flush(m); err != nil {
			t.Fatal(err)
		}
		head := m.pages[PageID{}].clone()
		m.pages[PageID{}] = head
		return m, head
	}
	// editPage edits the rows of a page of kind k that is not the leftmost of its level.
	editPage := func(m *pageMap, k kind, edit func(rows *table)) {
		ids := slices.SortedFunc(maps.Keys(m.pages), func(a, b PageID) int { return cmp.Compare(a.pack(), b.pack()) })
		slices.Reverse(ids)
		for _, id := range ids {
			if p := m.pages[id]; p.kind == k && decodeRows(p).keyAt(k.order(), 0) != k.order().key(minKey().Time, 0) {
				rows := decodeRows(p)
				edit(rows)
				n, err := DecodePage(appendPage(nil, 0, 0, rows))
				if err != nil {
					t.Fatal(err)
				}
				m.pages[id] = n
				return
			}
		}
		t.Fatalf("no page of kind %d", k)
	}
	for want, corrupt := range map[string]func(m *pageMap, head *Page){
		"the head records":    func(_ *pageMap, head *Page) { head.tree.count++ },
		"the head's totals":   func(_ *pageMap, head *Page) { head.tree.withProps-- },
		"bytes of properties": func(_ *pageMap, head *Page) { head.tree.propBytes++ },
		"at height":           func(_ *pageMap, head *Page) { head.tree.roots[ByTime].height-- },
		"never allocated": func(_ *pageMap, head *Page) {
			head.tree.nextPage = uint64(head.tree.roots[ByID].num)
		},
		"is orphaned": func(m *pageMap, _ *Page) { m.pages[PageID{ByTime, 9999}] = m.pages[PageID{}] },
		"is missing": func(m *pageMap, head *Page) {
			delete(m.pages, PageID{ByID, head.tree.roots[ByID].num})
		},
		"outside the page's key range": func(m *pageMap, _ *Page) {
			editPage(m, kindIDLeaf, func(r *table) { r.cols[colID][0] = 1 })
		},
		"are out of order": func(m *pageMap, _ *Page) {
			editPage(m, kindTimeLeaf, func(r *table) { slices.Reverse(r.cols[colTime]) })
		},
		"the branch records": func(m *pageMap, _ *Page) {
			editPage(m, kindIDBranch, func(r *table) { r.cols[colCount][1]++ })
		},
		"edges, ": func(m *pageMap, _ *Page) {
			editPage(m, kindTimeLeaf, func(r *table) { *r = r.slice(1, r.n) })
		},
		"missing from the by-time tree": func(m *pageMap, _ *Page) {
			editPage(m, kindIDLeaf, func(r *table) { r.cols[colTime][1] = 5 })
		},
		"other properties in the by-time tree": func(m *pageMap, _ *Page) {
			editPage(m, kindTimeLeaf, func(r *table) {
				r.props = make([][]byte, r.n)
				r.props[0] = []byte("x")
			})
		},
		"is used twice": func(m *pageMap, _ *Page) {
			editPage(m, kindIDBranch, func(r *table) { r.cols[colChild][1] = r.cols[colChild][0] })
		},
		"does not match the parent's": func(m *pageMap, _ *Page) {
			editPage(m, kindIDBranch, func(r *table) { r.cols[colID][0]++ })
		},
		"branch has only one child": func(m *pageMap, _ *Page) {
			editPage(m, kindIDBranch, func(r *table) { *r = r.slice(0, 1) })
		},
	} {
		m, head := build()
		pages := func() ([]PageID, error) { return slices.Collect(maps.Keys(m.pages)), nil }
		if _, err := Check(m, pages); err != nil {
			t.Fatalf("Check of a valid list: %v", err)
		}
		corrupt(m, head)
		_, err := Check(m, pages)
		if !errors.Is(err, ErrCorrupt) || !strings.Contains(err.Error(), want) {
			t.Errorf("want ErrCorrupt containing %q, got %v", want, err)
		}
	}
}

func TestCheckAbsentList(t *testing.T) {
	none := func() ([]PageID, error) { return nil, nil }
	if s, err := Check(mapSource{}, none); err != nil || s.Count != 0 {
		t.Fatal(s, err)
	}
	orphan := func() ([]PageID, error) { return []PageID{{ByID, 1}}, nil }
	if _, err := Check(mapSource{}, orphan); !errors.Is(err, ErrCorrupt) {
		t.Fatalf("Check with an orphaned page: got %v, want ErrCorrupt", err)
	}
}

func TestMissingOrWrongKindPagesAreCorruption(t *testing.T) {
	opt := Options{SplitEntries: 8, MaxPageBytes: 16 << 10, MaxDeltas: 1, MaxChildren: 4}
	m := benchList(t, 100, 10, &opt)
	head := m.pages[PageID{}]
	for _, src := range []Source{mapSource{PageID{}: head}, wrongKindSource{head}} {
		l, err := Open(src)
		if err != nil {
			t.Fatal(err)
		}
		errs := map[string]error{}
		_, errs["has"] = l.Has(1)
		_, _, errs["get"] = l.Get(1)
		_, errs["window"] = l.CountWindow(1, 1<<60)
		for _, q := range []Query{
			{}, {Descending: true}, {Skip: 5}, {Order: ByTime}, {Order: ByTime, Skip: 3, Descending: true},
		} {
			it := l.Iter(q)
			if it.Next() {
				t.Errorf("query %+v returned an edge, want an error", q)
			}
			errs["list"] = it.Err()
		}
		w, err := new(Scratch).OpenWriter(src, &opt)
		if err != nil {
			t.Fatal(err)
		}
		_, errs["insert"] = w.Insert(Edge{Neighbor: 1})
		for what, err := range errs {
			if !errors.Is(err, ErrCorrupt) {
				t.Errorf("%s: %v", what, err)
			}
		}
	}
	if _, err := Open(mapSource{PageID{}: &Page{kind: kindIDLeaf}}); !errors.Is(err, ErrCorrupt) {
		t.Errorf("Open with a leaf as head: got %v, want ErrCorrupt", err)
	}
}

// wrongKindSource returns the head for every page ID.
type wrongKindSource struct{ head *Page }

func (s wrongKindSource) Page(PageID) (*Page, error) { return s.head, nil }
