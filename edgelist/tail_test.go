package edgelist

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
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
	for _, write := range []func(Sink) error{w.Flush, w.Drain} {
		must(t, write(store))
		store.check(t)
		q := Query{Order: ByTime, Descending: true, Skip: 3}
		compareEdges(t, "newest", collect(t, &w.List, q, math.MaxInt), m.query(q))
	}
}

func TestDrainReadsIDLeavesOnlyToSplitThem(t *testing.T) {
	w, store, m := newTailedList(t, DefaultOptions(), 32_000, 300)
	before := store.check(t)
	predicted := &recordingSource{store, nil}
	w.LoadDrainPages(predicted)
	read := &recordingSource{store, nil}
	w.base = read
	must(t, w.Drain(store))
	leaves := 0
	for _, id := range read.ids {
		if !slices.Contains(predicted.ids, id) {
			t.Errorf("LoadDrainPages did not load page %s", id)
		}
		if store.cache[id].IsIDLeaf() {
			leaves++
		}
	}
	after := store.check(t)
	splits := after.Trees[ByID].Leaves - before.Trees[ByID].Leaves
	if leaves != splits || splits == 0 || after.Tail != 0 {
		t.Errorf("Drain read %d by-id leaves, split %d and left %d edges in the tail", leaves, splits, after.Tail)
	}
	compareEdges(t, "all", collect(t, &w.List, Query{}, math.MaxInt), m.query(Query{}))
}

func TestCheckFindsEdgeInBothTailAndTree(t *testing.T) {
	w, store, _ := newTailedList(t, tinyOptions(), 30, 0)
	_, err := w.InsertNew(Edge{Neighbor: 7, Time: 99})
	must(t, err)
	must(t, w.Flush(store))
	_, err = Check(store, store.ids)
	if !errors.Is(err, ErrCorrupt) || !strings.Contains(err.Error(), "neighbor 7 is both in the tail") {
		t.Errorf("Check returned %v, want an error about neighbor 7", err)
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
