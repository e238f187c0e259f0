package check_test

import (
	"errors"
	"fmt"
	"math"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

func TestRepairFindsSumThatWrappedAtFirstLevel(t *testing.T) {
	schema, err := graph.ParseSchema([]byte(`
vertices:
  - {name: user, metrics: [{name: received, derived: {sum: views, over: published}}]}
  - {name: note, metrics: [{name: views}]}
edges: [{name: published, from: user, to: note}]`))
	graphtest.Must(t, err)
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Schema, c.Shards = schema, 3 })
	sum := graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: author}, Metric: 1}

	const notes = 8
	setViews := func(value int64) {
		for note := range uint64(notes) {
			views := graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: note}, Metric: 1}
			_, err := storetest.SetCounter(t.Context(), node.Store, views, value, 0)
			graphtest.Must(t, err)
		}
	}
	read := func() (int64, error) {
		v, err := node.Store.Replicas.CurrentView(node.Store.Meta().ShardOf(sum.Slot()))
		graphtest.Must(t, err)
		defer v.Release()

		c, err := v.Counter(&sum)
		return c.Value, err
	}

	setViews(math.MaxInt64)
	for note := range uint64(notes) {
		node.Add(node.EdgeType("published"), author, note, 1)
	}
	waitForDeliveries(t, node.Store)
	node.Check() // The nodes of this level could not apply the repair.

	node.RaiseLevel(graph.ExactSumsLevel)
	report, err := node.Store.Checker.Check(t.Context(), nil)
	graphtest.Must(t, err)
	if len(report.Repairs.Derived) != 1 {
		t.Fatalf("got the report %+v, want one wrong counter", report)
	}
	_, err = node.Store.Checker.Repair(t.Context(), &report)
	graphtest.Must(t, err)

	node.Check()
	if got, err := read(); !errors.Is(err, graph.ErrSumOverflowed) {
		t.Fatalf("got %d and error %v, want a refusal", got, err)
	}

	setViews(-3)
	poll.UntilSuccess(t, "the sum fits again", func() error {
		if got, err := read(); got != -3*notes {
			return fmt.Errorf("got %d and error %v", got, err)
		}
		return nil
	})
	node.Check()
}
