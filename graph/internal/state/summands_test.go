package state_test

import (
	"errors"
	"math"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest"
)

func TestValuesThatCouldWrapASumAreRefused(t *testing.T) {
	s := newViewsShard(t, kvtest.NewMem(graph.Merger()), sevenPeriods)
	s.publish(1, 2, 3)
	s.edit(graph.CounterEdit{Counter: noteViews(3), Kind: counter.Put, Value: math.MaxInt64})
	s.raiseLevel()

	for i, step := range []struct {
		note    uint64
		kind    counter.EditKind
		value   int64
		refused bool
	}{
		{1, counter.Put, math.MaxInt64, true},
		{1, counter.Add, math.MaxInt64, true},
		{1, counter.Put, -graph.MaxSummand - 1, true},
		{1, counter.Add, graph.MaxSummand, false},
		{1, counter.Add, 1, true},
		{1, counter.Put, 0, false},
		{1, counter.Add, 1, true}, // The period is still at the limit.
		{2, counter.Add, 5, false},
		{3, counter.Put, math.MaxInt64 - 1, false}, // A value from before the limit can be corrected.
		{3, counter.Add, 1, true},
		{3, counter.Put, 2, false},
	} {
		res := s.edit(graph.CounterEdit{Counter: noteViews(step.note), Kind: step.kind, Value: step.value})[0]
		if errors.Is(res.Err, graph.ErrSummandTooLarge) != step.refused || res.Changed == step.refused {
			t.Errorf("step %d: got %+v, want refused = %v", i, res, step.refused)
		}
	}

	s.sendSums()
	if got, err := s.Views().Peek().Counter(&authorViews); got.Value != 7 || err != nil {
		t.Errorf("the author has %d views and error %v, want 7", got.Value, err)
	}
}
