package edgelist

import (
	"bytes"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

type builtPages map[PageID]*Page

func (p builtPages) Page(id PageID) (*Page, error) { return p[id], nil }

func (p builtPages) put(id PageID, value []byte) (err error) {
	p[id], err = DecodePage(bytes.Clone(value))
	return err
}

func TestBuilderBuildsValidListsOfEveryLength(t *testing.T) {
	rng, pages := rand.New(rand.NewPCG(1, 2)), builtPages{}
	tiny := DefaultOptions()
	tiny.SplitEntries, tiny.MaxChildren = 4, 4
	for _, opt := range []Options{tiny, DefaultOptions()} {
		b := NewBuilder(opt, pages.put)
		for n := range 150 {
			clear(pages)
			var err error
			edges := make([]Edge, n)
			for i := range edges {
				edges[i] = Edge{
					Neighbor: uint64(3 * i), Time: rng.Int64N(40),
					Props: bytes.Repeat([]byte{byte(i)}, MaxProps>>rng.UintN(12)),
				}
				err = errors.Join(err, b.Add(edges[i]))
			}
			byTime := slices.Clone(edges)
			slices.SortStableFunc(byTime, func(a, b Edge) int { return int(a.Time - b.Time) })
			if b.IsTree() {
				for _, e := range byTime {
					err = errors.Join(err, b.AddByTime(e))
				}
			}
			if err = errors.Join(err, b.Finish(9)); err != nil {
				t.Fatal(err)
			}
			s, err := Check(pages, func() ([]PageID, error) { return slices.Collect(maps.Keys(pages)), nil })
			if err != nil || s.Count != uint64(n) || s.Version != 9 ||
				s.MaxLeafEntries > opt.SplitEntries || s.MaxBranchEntries > opt.MaxChildren ||
				s.MaxPageBytes > opt.MaxPageBytes {
				t.Fatalf("%d edges: got %+v and error %v", n, s, err)
			}
			list, _ := Open(pages)
			for _, want := range edges {
				got, ok, err := list.Get(want.Neighbor)
				if !ok || got.Time != want.Time || !bytes.Equal(got.Props, want.Props) {
					t.Fatalf("%d edges: got %v and error %v, want %v", n, got, err, want)
				}
			}
		}
		if b.Add(Edge{Neighbor: 1}) != nil || b.Add(Edge{Neighbor: 1}) == nil {
			t.Error("want only the duplicate edge to be rejected")
		}
	}
}
