package router

import (
	"cmp"
	"context"
	"slices"

	"github.com/lianadb/liana/graph"
)

// compareWithClears refines the DstState of each mutation whose destination has the state graph.VertexClearing. That
// state says neither which edges the job clears nor which times, so the destination's leader is asked about both.
func (r *Router) compareWithClears(ctx context.Context, s *graph.Schema, ms []graph.Mutation) {
	var indexes []int
	for i := range ms {
		if ms[i].DstState == graph.VertexClearing {
			indexes = append(indexes, i)
		}
	}

	now := r.meta.NowMicros()
	for part := range slices.Chunk(indexes, graph.MaxBatch/2) {
		var questions []graph.JobRequest
		for _, i := range part {
			m := &ms[i]
			time := cmp.Or(m.Time, now)
			anyTime := graph.JobRequest{Vertex: destination(s, m), Clear: graph.Clear{Type: m.Type}}
			ownTime := anyTime
			ownTime.Clear.Since = time
			ownTime.Clear.Until = time + 1
			questions = append(questions, anyTime, ownTime)
		}

		// The vertex is known to have a clear. Without an answer, that is assumed to cover the write.
		answers, err := r.getVertexJobs(ctx, questions)
		mayCover := func(question int) bool {
			return err != nil || answers[question].Err != nil || answers[question].Job.Clearing
		}

		for j, i := range part {
			switch {
			case mayCover(2*j + 1):
				ms[i].DstState = graph.VertexClearingWrite
			case !mayCover(2 * j):
				ms[i].DstState = graph.VertexActive
			}
		}
	}
}
