package edgelist

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/lianadb/liana/kv/kvtest/testscale"
)

type taggedKey struct {
	Key
	tag uint16
}

func TestMergeMatchesModel(t *testing.T) {
	opt := DefaultOptions()
	opt.SplitEntries, opt.MaxChildren = 6, 4
	for seed := range testscale.LowerForShort[uint64](100, 10) {
		rng := rand.New(rand.NewPCG(seed, 0))
		randomKey := func() Key { return Key{Time: rng.Int64N(3), ID: rng.Uint64N(40)} }
		var parts []Part
		var all []taggedKey
		for _, tag := range rng.Perm(5)[:rng.IntN(5)] {
			pages := newPageMap()
			w, err := new(Scratch).OpenWriter(pages, &opt)
			for _, id := range rng.Perm(40)[:[]int{0, 4, 35}[rng.IntN(3)]] {
				k := Key{Time: randomKey().Time, ID: uint64(id)}
				_, insertErr := w.Insert(Edge{Neighbor: k.ID, Time: k.Time})
				all, err = append(all, taggedKey{k, uint16(tag)}), cmp.Or(err, insertErr)
			}
			if err = cmp.Or(err, w.Flush(pages)); err != nil {
				t.Fatal(err)
			}
			parts = append(parts, openPart(t, pages, uint16(tag)))
		}
		for range 100 {
			q := Query{
				Order: Order(rng.IntN(2)), Descending: rng.IntN(2) == 0,
				Skip: rng.Uint64N(2) * rng.Uint64N(uint64(len(all))+2),
			}
			from := taggedKey{randomKey(), uint16(rng.IntN(5))}
			if rng.IntN(2) == 0 {
				q.From = &from.Key
			}
			if rng.IntN(3) == 0 {
				q.Since, q.Until = rng.Int64N(2), 2+rng.Int64N(2)
			}
			compare := func(a, b taggedKey) int {
				if q.Descending {
					a, b = b, a
				}
				return cmp.Or(q.Order.compare(a.Key, b.Key), cmp.Compare(a.tag, b.tag))
			}
			want := slices.DeleteFunc(slices.SortedFunc(slices.Values(all), compare), func(k taggedKey) bool {
				onEarlierPage := q.From != nil && compare(k, from) <= 0
				return !q.contains(k.Time) || onEarlierPage
			})
			want = want[min(int(q.Skip), len(want)):]
			var got []taggedKey
			it := Merge(parts, q, from.tag)
			for it.Next() {
				got = append(got, taggedKey{Key{Time: it.Edge().Time, ID: it.Edge().Neighbor}, it.Tag()})
			}
			if it.Err() != nil || !slices.Equal(got, want) {
				t.Fatalf("seed %d, %+v from %v: got %v, %v; want %v", seed, q, from, got, it.Err(), want)
			}
		}
	}
}

func openPart(t *testing.T, src Source, tag uint16) Part {
	t.Helper()
	l, err := Open(src)
	if err != nil {
		t.Fatal(err)
	}
	return Part{List: l, Tag: tag}
}

func TestMergeSkipsWithoutScanning(t *testing.T) {
	opt := DefaultOptions()
	opt.SplitEntries = 4
	src := &countingSource{Source: benchList(t, 10_000, 1000, &opt)}
	it := Merge([]Part{openPart(t, src, 1), openPart(t, src, 2)}, Query{Order: ByTime, Skip: 19_001}, 0)
	if !it.Next() || it.Edge().Neighbor != scatteredID(9500) || it.Tag() != 2 {
		t.Fatalf("the iterator is not at edge 9500 of list 2: %v", it.Err())
	}
	if src.loads > 250 { // A scan loads more than 4,750 leaves.
		t.Errorf("loaded %d pages, want at most 250", src.loads)
	}
}

func TestMergeNamesCorruptList(t *testing.T) {
	opt := DefaultOptions()
	opt.SplitEntries = 4
	intact, damaged := benchList(t, 30, 30, &opt), benchList(t, 30, 30, &opt)
	a, b := openPart(t, intact, 1), openPart(t, damaged, 2)
	clear(damaged.pages)
	for _, parts := range [][]Part{{a, b}, {b, a}, {b}} {
		for skip := range uint64(2) {
			it := Merge(parts, Query{Skip: skip}, 0)
			if it.Next() || !errors.Is(it.Err(), ErrCorrupt) || it.Tag() != 2 {
				t.Errorf("skip %d: got %v in list %d, want ErrCorrupt in list 2", skip, it.Err(), it.Tag())
			}
		}
	}
}
