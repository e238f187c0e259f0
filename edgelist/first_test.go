package edgelist

import (
	"cmp"
	"math/rand/v2"
	"testing"
)

func TestFirstMatchesIterator(t *testing.T) {
	opt := DefaultOptions()
	opt.SplitEntries, opt.MaxChildren = 6, 4
	for seed := range uint64(60) {
		rng := rand.New(rand.NewPCG(seed, 0))
		randomKey := func() Key { return Key{Time: rng.Int64N(7) - 3, ID: rng.Uint64N(40)} }

		pages := newPageMap()
		w, err := new(Scratch).OpenWriter(pages, &opt)
		for _, id := range rng.Perm(40)[:[]int{0, 4, 35}[seed%3]] {
			_, insertErr := w.Insert(Edge{Neighbor: uint64(id), Time: randomKey().Time})
			err = cmp.Or(err, insertErr)
		}
		if err = cmp.Or(err, w.Flush(pages)); err != nil {
			t.Fatal(err)
		}
		list := openPart(t, pages, 0).List

		for range 100 {
			q := Query{Order: ByTime, Descending: rng.IntN(4) > 0, IncludeFrom: rng.IntN(2) == 0}
			if rng.IntN(2) == 0 {
				q.From = new(randomKey())
			}
			if rng.IntN(3) == 0 {
				q.Since, q.Until = randomKey().Time, randomKey().Time
			}

			it := list.Iter(q)
			exists := it.Next()
			want := Key{Time: it.Edge().Time, ID: it.Edge().Neighbor}
			got, ok, err := list.First(q)
			isWrong := ok && got != want
			if err != nil || ok != exists || isWrong {
				t.Fatalf("seed %d, %+v: got %v, %t, %v, want %v, %t", seed, q, got, ok, err, want, exists)
			}
		}
	}
}
