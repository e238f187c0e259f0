package store_test

import (
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

// A clear is ordered with the writes of another shard, whichever of the two has the later log time.
func TestClearAcrossShardsWithDifferentLogTimes(t *testing.T) {
	t.Parallel()
	schema, err := graph.ParseSchema([]byte(`
vertices: [{name: user, id: 1}]
edges: [{name: follow, id: 1, from: user, to: user, conflicts: {by_time: 7d}}]
`))
	graphtest.Must(t, err)
	start := time.Now()
	for source := range 2 {
		pair := storetest.NewPair(t, func(node int, c *store.Config) {
			c.Schema = schema
			c.Now = func() time.Time { return start.Add(time.Duration(node) * 30 * time.Second) }
		})
		router := pair.Routers[0]
		fan, star := pair.UserOn(source), graph.Vertex{Type: 1, ID: pair.UserOn(1 - source)}
		followAndClear := func(before int64, times ...int64) (follows bool) {
			var add []graph.Mutation
			for _, at := range times {
				add = append(add, graph.Mutation{Op: graph.OpAdd, Type: 1, Src: fan, Dst: star.ID, Time: at})
			}
			_, _, err := router.Mutate(t.Context(), add, graph.WaitBoth)
			graphtest.Must(t, err)
			list := graph.Clear{Type: 1, Dir: graph.In, Until: before}
			_, err = storetest.VertexJob(t.Context(), router,
				graph.JobRequest{Op: graph.VertexClear, Vertex: star, Clear: list})
			graphtest.Must(t, err)
			poll.Until(t, "the clear has ended", func() bool {
				job, err := storetest.VertexJob(t.Context(), router,
					graph.JobRequest{Op: graph.VertexGet, Vertex: star})
				return err == nil && !job.Clearing
			})
			return pair.Nodes[source].Has(1, fan, star.ID)
		}
		if followAndClear(0, 0) {
			t.Errorf("source on node %d: a follow has survived a later clear", source)
		}
		// This follower has no tombstone of its own. The second clear only waits for all deliveries.
		home := pair.Nodes[source].Store.Meta().Owners().OfShard(uint32(source))
		fan = graphtest.IDInSlots(1, home.First, home.Last, 10)
		longAgo := start.Add(-time.Hour).UnixMicro()
		if !followAndClear(longAgo, 0) {
			t.Errorf("source on node %d: an earlier clear has removed a follow", source)
		}
		// The first of these adds loses against the clear, so the star's shard requests a delete up to the time of
		// the clear. The second add survives that request only because of codec.Barrier.EdgeTime.
		fan = graphtest.IDInSlots(1, home.First, home.Last, 20)
		if !followAndClear(longAgo, start.Add(-time.Minute).UnixMicro(), 0) {
			t.Errorf("source on node %d: a late delete request has removed a newer follow", source)
		}
	}
}
