package state_test

import (
	"errors"
	"math"
	"math/big"
	"math/rand/v2"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest"
)

func (s *viewsShard) setViews(note uint64, value int64) {
	s.t.Helper()
	graphtest.Must(s.t, s.edit(graph.CounterEdit{Counter: noteViews(note), Kind: counter.Put, Value: value})[0].Err)
}

func (s *viewsShard) excessRows() (n int) {
	graphtest.Commit(s.t, s.Machine)
	first, end := codec.SlotSpan(0, graph.NumSlots-1)
	graphtest.Must(s.t, kv.ForEach(s.store, kv.Span{Lower: first, Upper: end}, func(key, _ []byte) error {
		if _, ok := codec.ParseExcessKey(key); ok {
			n++
		}
		return nil
	}))
	return n
}

func TestDerivedSumIsExactOrRefused(t *testing.T) {
	values := []int64{math.MinInt64, math.MinInt64 + 1, -5, 0, 5, math.MaxInt64 - 1, math.MaxInt64}
	rng := rand.New(rand.NewPCG(1, 2))

	s := newViewsShard(t, kvtest.NewMem(graph.Merger()), sevenPeriods)
	views := [4]int64{math.MaxInt64, math.MaxInt64}
	var isPublished [len(views)]bool
	for note, value := range views {
		s.setViews(uint64(note), value) // Level 1 has stored these.
	}
	s.raiseLevel()

	for step := range 400 {
		// The fan-outs collect several changes, whose sum can have 65 bits.
		for range 1 + rng.IntN(4) {
			switch note := rng.Uint64N(uint64(len(views))); {
			case rng.IntN(3) > 0:
				views[note] = values[rng.IntN(len(values))]
				s.setViews(note, views[note])
			case isPublished[note]:
				unpublish := graph.Mutation{Op: graph.OpDelete, Type: 1, Src: authorViews.Vertex.ID, Dst: note}
				s.apply(graphtest.MutateCommand(unpublish))
				isPublished[note] = false
			default:
				s.publish(note)
				isPublished[note] = true
			}
		}
		s.sendSums()

		want := new(big.Int)
		for note, value := range views {
			if isPublished[note] {
				want.Add(want, big.NewInt(value))
			}
		}

		got, err := s.Views().Peek().Counter(&authorViews)
		read := s.edit(graph.CounterEdit{Counter: authorViews, Kind: counter.Read})[0]
		if want.IsInt64() && want.Int64() != graph.Overflowed {
			if got.Value != want.Int64() || read.Value != want.Int64() || err != nil || read.Err != nil {
				t.Fatalf("step %d: got %d, error %v and %+v, want %v", step, got.Value, err, read, want)
			}
		} else if !errors.Is(err, graph.ErrOverflow) || !errors.Is(read.Err, graph.ErrOverflow) {
			t.Fatalf("step %d: got %d, error %v and %+v, want a refusal of %v", step, got.Value, err, read, want)
		}

		if rows := s.excessRows(); (rows == 0) != want.IsInt64() {
			t.Fatalf("step %d: the sum %v has %d rows of excess", step, want, rows)
		}
	}
}

func TestDerivedSumWrapsAtFirstLevel(t *testing.T) {
	s := newViewsShard(t, kvtest.NewMem(graph.Merger()), sevenPeriods)
	s.publish(1, 2)
	s.setViews(1, math.MaxInt64)
	s.setViews(2, 5)
	s.sendSums()

	got, err := s.Views().Peek().Counter(&authorViews)
	if rows := s.excessRows(); got.Value != math.MinInt64+4 || err != nil || rows != 0 {
		t.Errorf("got %d, error %v and %d rows of excess, want what a node of that level stores", got.Value, err, rows)
	}
}
