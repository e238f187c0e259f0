package store_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/counter"
)

// newFutureTimesNode returns a node with links and views, and the offset of its clock.
func newFutureTimesNode(t *testing.T) (*storetest.Node, *atomic.Int64) {
	schema, err := graph.ParseSchema([]byte(`
vertices: [{name: note, metrics: [{name: views, periods: {step: 1d, keep: 7d}}]}]
edges: [{name: link, from: note, to: note}]`))
	graphtest.Must(t, err)

	offset := new(atomic.Int64)
	n := storetest.NewNode(t, true, func(c *store.Config) {
		c.Schema = schema
		c.Now = func() time.Time { return time.Now().Add(time.Duration(offset.Load())) }
	})
	return n, offset
}

// If a retry accepted the add, it would take effect after the delete that follows it in the batch.
func TestRetryOfBatchStillRejectsFutureTime(t *testing.T) {
	t.Parallel()
	n, offset := newFutureTimesNode(t)
	link := n.EdgeType("link")
	ahead := time.Now().Add(7 * time.Minute).UnixMicro()

	send := func() ([]graph.MutationResult, error) {
		ms := []graph.Mutation{
			{Op: graph.OpAdd, Type: link, Src: 1, Dst: 2, Time: ahead},
			{Op: graph.OpDelete, Type: link, Src: 1, Dst: 2},
			{Op: graph.OpAdd, Type: link, Src: 1, Dst: 3},
		}
		for i := range ms {
			ms[i].ID = graph.WriteID{Request: "batch", Ordinal: uint32(i)}
		}

		results, _, err := n.Store.Mutate(t.Context(), ms, graph.WaitBoth)
		return results, err
	}

	if _, err := send(); !errors.Is(err, graph.ErrInvalid) {
		t.Fatalf("at the first level: got %v, want ErrInvalid", err)
	}

	n.RaiseLevel(graph.FutureTimesLevel)
	for range 2 {
		results, err := send()
		if err != nil || !errors.Is(results[0].Err, graph.ErrInvalid) || !results[2].Changed {
			t.Fatalf("got %+v, %v; want only the first mutation to fail", results, err)
		}
		offset.Add(int64(3 * time.Minute))
	}

	if n.Has(link, 1, 2) {
		t.Error("the rejected edge exists")
	}
}

func TestFutureTimeFailsOnlyItsIncrement(t *testing.T) {
	t.Parallel()
	n, _ := newFutureTimesNode(t)
	n.RaiseLevel(graph.FutureTimesLevel)

	views := graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 1}, Metric: 1}
	results, err := n.Store.EditCounters(t.Context(), []graph.CounterEdit{
		{Counter: views, Kind: counter.Add, Value: 10, Time: time.Now().Add(time.Hour).UnixMicro()},
		{Counter: views, Kind: counter.Add, Value: 1, Time: time.Now().Add(4 * time.Minute).UnixMicro()},
	})
	if err != nil || !errors.Is(results[0].Err, graph.ErrInvalid) || results[1].Value != 1 {
		t.Errorf("got %+v, %v; want only the first increment to fail", results, err)
	}
}

// A node can learn of a feature level before a shard has recorded it.
func TestFutureTimeIsRejectedWhileLevelRises(t *testing.T) {
	t.Parallel()
	n, _ := newFutureTimesNode(t)
	ahead := time.Now().Add(time.Hour).UnixMicro()
	n.Store.Meta().ObserveFeatureLevel(graph.FutureTimesLevel)

	add := graph.Mutation{Op: graph.OpAdd, Type: n.EdgeType("link"), Src: 1, Dst: 2, Time: ahead}
	added, _, err := n.Store.Mutate(t.Context(), []graph.Mutation{add}, graph.WaitBoth)
	if err == nil {
		err = added[0].Err
	}
	if !errors.Is(err, graph.ErrInvalid) {
		t.Errorf("got %v, want ErrInvalid", err)
	}
}
