package store_test

import (
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/storetest"
)

func TestDeletionIsRememberedFromItsFeatureLevel(t *testing.T) {
	t.Parallel()
	n := storetest.NewPair(t).Nodes[0]
	slots := n.Store.Meta().Owners().OfShard(0)
	user := graph.Vertex{Type: 1, ID: graphtest.IDInSlots(1, slots.First, slots.Last, 1)}

	run := func(op graph.VertexOp) int64 {
		job, err := storetest.VertexJob(t.Context(), n.Store, graph.JobRequest{Op: op, Vertex: user})
		graphtest.Must(t, err)
		waitForJobs(n)
		return job.StartTime
	}

	run(graph.VertexDelete)
	if got := run(graph.VertexGetDeletion); got != 0 {
		t.Errorf("got the time %d at the first level, want no record", got)
	}

	n.RaiseLevel(graph.DeletionRecordLevel)
	want := run(graph.VertexDelete)
	if got := run(graph.VertexGetDeletion); got != want || got == 0 {
		t.Errorf("got the time %d, want %d", got, want)
	}
}
