package store_test

import (
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

// The likes of a note reach its many authors in several entries, also across a restart and in a backup.
func TestLikesReachManyOwnersInSteps(t *testing.T) {
	t.Parallel()
	const authors, note = 3500, 7
	// At this rate, at most one step runs before the restart.
	node := storetest.NewNode(t, false, func(c *store.Config) { c.JobEdgesPerSecond = 1 })
	var published []graph.Mutation
	for author := range uint64(authors) {
		m := graph.Mutation{Op: graph.OpAdd, Type: node.EdgeType("published"), Src: author, Dst: note}
		published = append(published, m)
	}
	node.Mutate(published...)
	allHave := func(likes int64) bool {
		for author := range uint64(authors) {
			if node.Counter(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: author}, Metric: 1}) != likes {
				return false
			}
		}
		return true
	}
	node.Add(node.EdgeType("like"), 1, note, 0)
	node.Add(node.EdgeType("like"), 2, note, 0)
	saved := takeBackup(node, 1)
	shard := node.Store.Meta().ShardOf(graph.SlotOf(graph.Vertex{Type: 2, ID: note}))
	if len(node.Store.Replicas.Get(shard).Views.Peek().FanOuts) != 1 {
		t.Fatal("the likes have reached all authors at once")
	}

	node.Add(node.EdgeType("like"), 3, note, 0)
	node.Config.JobEdgesPerSecond = 0
	node.Reopen()
	poll.Until(t, "all authors have three likes", func() bool { return allHave(3) })

	node = restoreLike(node, verifiedArchive(t, saved), 1<<20)
	if !allHave(2) {
		t.Error("some authors lack the two likes of the backup")
	}
}
