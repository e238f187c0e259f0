package store_test

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv/counter"
)

func TestWindowIsRightOrRefused(t *testing.T) {
	t.Parallel()
	n := newClockedNode(t, `
vertices: [{name: note, metrics: [{name: views, periods: {step: 1d, keep: 30d}}]}]
edges: [{name: link, from: note, to: note}]
rankings: [{name: viewed, metric: views, window: 7d}]`, 1)
	n.RaiseLevel(graph.CurrentFeatureLevel)
	schema := n.Store.Meta().Schema()

	addToDay := func(note uint64, daysAgo time.Duration, value int64) {
		c := viewsOf(note)
		c.Period = schema.PeriodsOf(1, 1).PeriodOf(n.now().Add(-daysAgo * oneDay).UnixMicro())
		edit := graph.CounterEdit{Counter: c, Kind: counter.Add, Value: value}

		results, err := n.Store.EditCounters(t.Context(), []graph.CounterEdit{edit})
		graphtest.Must(t, err)
		graphtest.Must(t, results[0].Err)
	}
	readWindow := func() (int64, error) {
		views, _ := schema.Metric(1, "views")
		q := graph.CounterLookup(viewsOf(1))
		q.Kind = graph.LookupPeriods
		q.Periods, _ = views.ResolveWindow(graph.AllTime(), n.now().UnixMicro())

		results := make([]graph.LookupResult, 1)
		_, err := n.Store.Lookup(t.Context(), graph.ReadOptions{}, []graph.Lookup{q}, graph.AllTime(), results)
		return results[0].Value, err
	}

	addToDay(2, 1, 9)
	addToDay(1, 3, 5)
	n.awaitRanking(graph.RankedVertex{ID: 2, Count: 9}, graph.RankedVertex{ID: 1, Count: 5})

	addToDay(1, 2, math.MaxInt64)
	if sum, err := readWindow(); !errors.Is(err, graph.ErrOverflow) {
		t.Errorf("got %d and error %v, want ErrOverflow", sum, err)
	}
	poll.Until(t, "the ranking is refused", func() bool {
		_, err := n.Router().Ranking(t.Context(), schema.Rankings()[0], 10)
		return errors.Is(err, graph.ErrOverflow)
	})

	// The sum fits again, although that of its first two periods does not.
	addToDay(1, 1, -10)
	if sum, err := readWindow(); sum != math.MaxInt64-5 || err != nil {
		t.Errorf("got %d and error %v, want %d", sum, err, int64(math.MaxInt64-5))
	}
	n.awaitRanking(graph.RankedVertex{ID: 1, Count: math.MaxInt64 - 5}, graph.RankedVertex{ID: 2, Count: 9})
}

func TestCostlyEditsContinueInLaterEntries(t *testing.T) {
	t.Parallel()
	n := newClockedNode(t, `
vertices: [{name: note, metrics: [{name: views, periods: {step: 1h, keep: 100d}}]}]
edges: [{name: link, from: note, to: note}]`, 2)

	editAll := func(kind counter.EditKind) []graph.EditResult {
		edits := make([]graph.CounterEdit, 300)
		for i := range edits {
			edits[i] = graph.CounterEdit{Counter: viewsOf(uint64(i)), Kind: kind, Value: int64(i + 1)}
		}
		results, err := n.Store.EditCounters(t.Context(), edits)
		graphtest.Must(t, err)
		return results
	}

	// These notes have no index of their periods, so about 50 deletions use up the budget of an entry.
	editAll(counter.Add)
	n.RaiseLevel(graph.CurrentFeatureLevel)
	for i, res := range editAll(counter.Remove) {
		if res.Err != nil || res.Before.Value != int64(i+1) || n.Counter(viewsOf(uint64(i))) != 0 {
			t.Fatalf("note %d: got %+v, want the deletion of %d views", i, res, i+1)
		}
	}
}
