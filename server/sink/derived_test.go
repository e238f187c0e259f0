package sink_test

import (
	"context"
	"fmt"
	"math/rand"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/sink"
	"github.com/lianadb/liana/server/sink/sinktest"
)

func TestIncompleteCounterIsPublishedOnlyWhenComplete(t *testing.T) {
	t.Parallel()
	const (
		authors = 300 // The announcement needs several steps.
		schema  = "vertices: [{name: user, metrics: [%s]}, {name: note}]\n" +
			"edges: [{name: like, from: user, to: note}, {name: published, from: user, to: note}]"
	)
	old, err := graph.ParseSchema(fmt.Appendf(nil, schema, ""))
	must(t, err)
	file, err := graph.ReadSchema(fmt.Appendf(nil, schema, "{name: received, derived: {sum: like, over: published}}"))
	must(t, err)
	next, err := old.Successor(file)
	must(t, err)
	next = next.WithNewCountersIncomplete(old)

	n := storetest.NewNode(t, true, func(c *store.Config) { c.Schema, c.Shards = old, 1 })
	n.RaiseLevel(graph.CurrentFeatureLevel)
	var ms []graph.Mutation
	for note := range uint64(2 * authors) {
		ms = append(ms,
			graph.Mutation{Op: graph.OpAdd, Type: n.EdgeType("published"), Src: note % authors, Dst: note},
			graph.Mutation{Op: graph.OpAdd, Type: n.EdgeType("like"), Src: 1, Dst: note})
	}
	n.MutateAll(ms)

	n.Store.Meta().ObserveSchema(next)
	router := n.Router()
	must(t, router.AwaitSchema(t.Context(), next.Version))
	var computed []graph.CounterRef
	for ; len(computed) == 0; time.Sleep(10 * time.Millisecond) {
		computed, err = router.ComputedCounters(t.Context(), next)
		must(t, err)
	}

	// The sink starts with a snapshot, which must omit the counter as its changes do.
	var isComplete atomic.Bool
	check := func(_ context.Context, _ uint32, events []sink.Event) error {
		for _, e := range events {
			if e.Counter != nil && (!isComplete.Load() || e.Value != 2) {
				t.Errorf("got %+v, want only the final value of a complete counter", *e.Counter)
			}
		}
		return nil
	}
	b := kafkaBackend(sinktest.StartBroker(t))
	s, _ := run(t, n.Store, sink.Config{Destination: hooked{b, check}})
	waitForStates(t, s, health.SinkPublishing)

	isComplete.Store(true)
	n.Store.Meta().ObserveSchema(next.Completed(computed))
	n.SplitRandomShard(rand.New(rand.NewSource(1)), 1)
	b.replay(t, func(c *sinktest.Copy) error {
		if len(c.Counters) != authors {
			return fmt.Errorf("got %d counters, want %d", len(c.Counters), authors)
		}
		return nil
	})
}
