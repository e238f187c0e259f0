package edgelist

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// newTailedList returns a flushed writer whose list has the given numbers of edges in its trees and in its tail.
// The IDs and times of both groups are interleaved.
func newTailedList(t testing.TB, opt Options, inTrees, inTail int) (*Writer, *memStore, model) {
	store, m := newStore(1, 100), model{}
	w, err := new(Scratch).OpenWriter(store, &opt)
	must(t, err)
	rng := rand.New(rand.NewPCG(1, 1))
	for i, id := range rng.Perm(inTrees + inTail) {
		e := Edge{Neighbor: uint64(id), Time: rng.Int64N(int64(inTrees))}
		m[e.Neighbor] = e
		insert := w.Insert
		if i >= inTrees {
			insert = w.InsertNew
		}
		_, err := insert(e)
		must(t, err)
	}
	must(t, w.Flush(store))
	w, err = new(Scratch).OpenWriter(store, &opt)
	must(t, err)
	if w.TailLen() != inTail {
		t.Fatalf("the tail has %d edges, want %d", w.TailLen(), inTail)
	}
	return w, store, m
}

func tinyOptions() Options {
	return Options{SplitEntries: 4, MaxChildren: 4, MaxDeltas: 4, MaxPageBytes: 16 << 10}
}

func TestEverySkipAndRangeIncludesTheTail(t *testing.T) {
	for _, inTail := range []int{1, 10, 60} {
		w, _, m := newTailedList(t, tinyOptions(), 30, inTail)
		for variant := range 16 {
			q := Query{Order: Order(variant & 1), Descending: variant&2 != 0}
			if variant&4 != 0 {
				q.From = &Key{Time: 14, ID: 20}
			}
			if variant&8 != 0 {
				q.Since, q.Until = 5, 25
			}
			for q.Skip = 0; q.Skip <= w.Count(); q.Skip++ {
				compareEdges(t, fmt.Sprintf("%+v", q), collect(t, &w.List, q, math.MaxInt), m.query(q))
			}
		}
		for last := range w.Count() { // The IDs are consecutive.
			got, err := w.CountNeighbors(last/2, last)
			if want := last - last/2 + 1; got != want || err != nil {
				t.Errorf("CountNeighbors(%d, %d) = %d, %v; want %d", last/2, last, got, err, want)
			}
		}
	}
}

// The trees can lose all their edges while the tail is too long for the list to be packed.
func TestTailOutlivesTheEdgesOfTheTrees(t *testing.T) {
	w, store, m := newTailedList(t, tinyOptions(), 30, maxTailDeltas+10)
	for id := range m {
		if !w.head.hasNeighbor(id) {
			_, _, err := w.Delete(id)
			must(t, err)
			delete(m, id)
		}
	}
	for _, mergeTail := range []bool{false, true} {
		if mergeTail {
			must(t, w.MergeTail())
		}
		must(t, w.Flush(store))
		store.check(t)
		q := Query{Order: ByTime, Descending: true, Skip: 3}
		compareEdges(t, "newest", collect(t, &w.List, q, math.MaxInt), m.query(q))
	}
}

func TestLoadTailMergePagesPredictsTheReads(t *testing.T) {
	w, store, m := newTailedList(t, DefaultOptions(), 32_000, 300)

	// Both the trees and the tail get edges of a label whose index has many pages.
	props := Attributes{Labels: []string{"common"}}.Encode()
	for i := range uint64(5000) {
		e := Edge{Neighbor: 100_000 + i*7919%5000, Time: int64(i * 13 % 5000), Props: props}
		m[e.Neighbor] = e
		insert := w.Insert
		if i >= 4900 {
			insert = w.InsertNew
		}
		_, err := insert(e)
		must(t, err)
	}
	must(t, w.Flush(store))
	w, err := new(Scratch).OpenWriter(store, &w.opt)
	must(t, err)

	predicted := &recordingSource{store, nil}
	for part := range w.TailMergeParts() {
		w.LoadTailMergePages(predicted, part)
	}

	read := &recordingSource{store, nil}
	w.base = read
	must(t, w.MergeTail())
	must(t, w.Flush(store))

	for _, id := range read.ids {
		if !slices.Contains(predicted.ids, id) {
			t.Errorf("LoadTailMergePages did not load page %s", id)
		}
	}
	if tail := store.check(t).Tail; tail != 0 {
		t.Errorf("MergeTail left %d edges in the tail", tail)
	}
	compareEdges(t, "all", collect(t, &w.List, Query{}, math.MaxInt), m.query(Query{}))
}

func TestDuplicateIsReportedAndMerged(t *testing.T) {
	w, store, _ := newTailedList(t, DefaultOptions(), 32_000, 0)
	_, err := w.InsertNew(Edge{Neighbor: 7, Time: 99})
	must(t, err)
	must(t, w.Flush(store))
	if stats := store.check(t); stats.Duplicates != 1 || stats.Duplicate != 7 {
		t.Errorf("Check found %d duplicates and neighbor %d, want 1 and 7", stats.Duplicates, stats.Duplicate)
	}

	must(t, w.MergeTail())
	must(t, w.Flush(store))
	if got := w.TakeDuplicates(); !slices.Equal(got, []uint64{7}) {
		t.Errorf("TakeDuplicates() = %v, want [7]", got)
	}
	if stats := store.check(t); stats.Duplicates != 0 || stats.Count != 32_000 {
		t.Errorf("got %d duplicates and %d edges after the tail merge, want 0 and 32000", stats.Duplicates, stats.Count)
	}
}

// The writer claims that every edge is new. The list must have the same edges as if it had looked them up.
func TestDuplicatesSupersedeOlderCopies(t *testing.T) {
	testscale.SkipRace(t, "the test has one goroutine")
	for seed := range testscale.RaiseForLong[uint64](12, 400) {
		rng := rand.New(rand.NewPCG(seed, 2))
		opt, store, m := tinyOptions(), newStore(1, 100), model{}
		opt.SplitEntries = 4 << (seed % 4)
		w, err := new(Scratch).OpenWriter(store, &opt)
		must(t, err)

		for step := range 400 {
			e := Edge{Neighbor: rng.Uint64N(60), Time: rng.Int64N(5)}
			if label := []string{"", "common", "common", "rare"}[rng.IntN(4)]; label != "" {
				e.Props = Attributes{Labels: []string{label}}.Encode()
			}
			shrinking := step%200 >= 120

			switch op := rng.IntN(20); {
			case op == 0:
				must(t, w.MergeTail())
				if w.Count() != uint64(len(m)) {
					t.Fatalf("seed %d: %d edges after a tail merge, want %d", seed, w.Count(), len(m))
				}
			case op == 1:
				e.Props = Attributes{Labels: []string{strings.Repeat("a", 40), strings.Repeat("b", 40)}}.Encode()
				fallthrough
			case op < 14 && !shrinking:
				inserted, err := w.InsertNew(e)
				must(t, err)
				if !inserted {
					_, _, err = w.Update(e)
					must(t, err)
				}
				m[e.Neighbor] = e
			default:
				_, _, err = w.Delete(e.Neighbor)
				must(t, err)
				delete(m, e.Neighbor)
			}

			must(t, w.Flush(store))
			store.check(t)
			compareWithLabels(t, &w.List, m)
		}
	}
}

// compareWithLabels compares a list and its subsets by label with a model.
func compareWithLabels(t *testing.T, l *List, m model) {
	t.Helper()
	for _, label := range []string{"", "common", "rare"} {
		list, want := l, m
		if label != "" {
			var err error
			list, err = l.WithLabel(label)
			must(t, err)
			want = maps.Clone(m)
			maps.DeleteFunc(want, func(_ uint64, e Edge) bool { return !labelsOf(e.Props).has([]byte(label)) })
		}

		for _, q := range []Query{{}, {Order: ByTime, Descending: true}, {Order: ByTime, Since: 1, Until: 3}} {
			compareEdges(t, fmt.Sprintf("%q, %+v", label, q), collect(t, list, q, math.MaxInt), want.query(q))
			q.Skip = 5
			collect(t, list, q, math.MaxInt) // The offset is inexact, but the read must succeed.
		}
		for neighbor := range uint64(60) {
			_, wantFound := want[neighbor]
			if _, found, err := list.Get(neighbor); err != nil || found != wantFound {
				t.Fatalf("label %q: Get(%d) = %t, %v; want %t", label, neighbor, found, err, wantFound)
			}
		}
	}
}

func BenchmarkReadWithTail(b *testing.B) {
	for _, inTail := range []int{0, 256} {
		w, _, _ := newTailedList(b, DefaultOptions(), 200_000, inTail)
		for _, skip := range []uint64{0, 100_000} {
			b.Run(fmt.Sprintf("tail=%d/skip=%d", inTail, skip), func(b *testing.B) {
				for b.Loop() {
					it := w.Iter(Query{Order: ByTime, Descending: true, Skip: skip})
					for range 20 {
						it.Next()
					}
				}
			})
		}
	}
}

func TestPageWithPropsReadsEachPageOnce(t *testing.T) {
	opt, store := tinyOptions(), newStore(1, 100)
	opt.SplitEntries, opt.MaxChildren = 16, 16
	w, err := new(Scratch).OpenWriter(store, &opt)
	must(t, err)
	rng := rand.New(rand.NewPCG(1, 1))
	for i, id := range rng.Perm(1500) {
		a := Attributes{Labels: []string{fmt.Sprint("label", id%2)}, Data: fmt.Append(nil, id)}
		insert := w.Insert
		if i >= 1490 {
			insert = w.InsertNew
		}
		_, err := insert(Edge{Neighbor: uint64(id), Time: rng.Int64N(1000), Props: a.Encode()})
		must(t, err)
	}
	must(t, w.Flush(store))

	src := &recordingSource{store, nil}
	whole, err := Open(src)
	must(t, err)
	labeled, err := whole.WithLabel("label1")
	must(t, err)

	for name, list := range map[string]*List{"whole": whole, "labeled": labeled} {
		src.ids = nil
		edges := collect(t, list, Query{Order: ByTime}, math.MaxInt)
		if uint64(len(edges)) != list.Count() {
			t.Fatalf("%s: got %d edges, want %d", name, len(edges), list.Count())
		}
		for _, e := range edges {
			if got := string(ParseAttributes(e.Props).Data); got != fmt.Sprint(e.Neighbor) {
				t.Fatalf("%s: the edge to %d has the data %q", name, e.Neighbor, got)
			}
		}

		seen := map[PageID]bool{}
		for _, id := range src.ids {
			if seen[id] {
				t.Fatalf("%s: page %s was read twice", name, id)
			}
			seen[id] = true
		}
	}
}
