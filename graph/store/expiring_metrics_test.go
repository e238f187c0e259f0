package store_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

// A clockedNode is a node whose clock a test can advance.
type clockedNode struct {
	*storetest.Node
	ahead atomic.Int64
}

func newClockedNode(t testing.TB, schemaText string, shards int) *clockedNode {
	schema, err := graph.ParseSchema([]byte(schemaText))
	graphtest.Must(t, err)

	n := new(clockedNode)
	n.Node = storetest.NewNode(t, true, func(c *store.Config) { c.Schema, c.Shards, c.Now = schema, shards, n.now })
	return n
}

func (n *clockedNode) now() time.Time { return time.Now().Add(time.Duration(n.ahead.Load())) }

// awaitRanking waits until the first ranking of the schema has the given entries.
func (n *clockedNode) awaitRanking(want ...graph.RankedVertex) {
	n.T.Helper()
	poll.UntilSuccess(n.T, "the ranking is right", func() error {
		got, err := n.Router().Ranking(n.T.Context(), n.Store.Meta().Schema().Rankings()[0], 10)
		if err == nil && !slices.Equal(got.Entries, want) {
			return fmt.Errorf("got %v, want %v", got.Entries, want)
		}
		return err
	})
}

func viewsOf(note uint64) graph.CounterRef {
	return graph.CounterRef{Vertex: periodNote(note), Metric: 1}
}

func TestMetricStoredWithExpiryHasOneValue(t *testing.T) {
	t.Parallel()
	for level := uint32(graph.FirstFeatureLevel); level <= graph.CurrentFeatureLevel; level++ {
		t.Run(fmt.Sprint("level ", level), func(t *testing.T) {
			t.Parallel()
			n := newClockedNode(t, `
vertices: [{name: note, metrics: [{name: views}]}]
edges: [{name: link, from: note, to: note}]
rankings: [{name: viewed, metric: views}]`, 2)
			n.RaiseLevel(level)

			await := func(total int64, ranked ...graph.RankedVertex) {
				t.Helper()
				n.awaitRanking(ranked...)
				poll.UntilSuccess(t, "the total is right", func() error {
					totals, err := n.Router().Totals(t.Context(), n.Store.Meta().Schema())
					if got, _ := totals.Metric(1, 1); err == nil && got != total {
						return fmt.Errorf("got %d, want %d", got, total)
					}
					return err
				})
				n.Check()
			}
			first := graph.RankedVertex{ID: 1, Count: 50}
			second := graph.RankedVertex{ID: 2, Count: 20}
			permanent := graph.RankedVertex{ID: 3, Count: 3}

			_, err := storetest.SetCounter(t.Context(), n.Store, viewsOf(3), 3, 0)
			graphtest.Must(t, err)
			await(3, permanent)

			// The totals learn of the first expiry from the change log, and of the second from a scan.
			n.SetExpiringMetric(viewsOf(1), 50, n.now().Add(time.Hour))
			n.SetExpiringMetric(viewsOf(2), 20, n.now().Add(3*time.Hour))
			await(73, first, second, permanent)
			n.ahead.Add(int64(2 * time.Hour))
			await(23, second, permanent)

			n.Reopen()
			await(23, second, permanent)
			n.ahead.Add(int64(2 * time.Hour))
			await(3, permanent)

			if got := n.Counter(viewsOf(1)) + n.Counter(viewsOf(2)); got != 0 {
				t.Errorf("the expired metrics add up to %d, want 0", got)
			}
		})
	}
}

func TestExpiredMetricLeavesItsSum(t *testing.T) {
	t.Parallel()
	n := newClockedNode(t, `
vertices:
  - {name: note, metrics: [{name: views}]}
  - {name: user, metrics: [{name: views_received, derived: {sum: views, over: published}}]}
edges: [{name: published, from: user, to: note}]`, 2)
	n.RaiseLevel(graph.CurrentFeatureLevel)
	received := graph.CounterRef{Vertex: periodUser(1), Metric: 1}

	n.SetExpiringMetric(viewsOf(1), 50, n.now().Add(time.Hour))
	n.Add(1, 1, 1, 0)
	poll.Until(t, "the author has the views", func() bool { return n.Counter(received) == 50 })

	n.ahead.Add(int64(2 * time.Hour))
	poll.Until(t, "the author has lost the views", func() bool { return n.Counter(received) == 0 })
	n.Check()
}
