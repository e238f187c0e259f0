package router

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
)

// awaitMarks waits until all nodes know of the new jobs that delete incoming edges. Another node could otherwise accept
// a write that follows this call, and the job would delete it. The jobs have started, so a short deadline only
// shortens the wait.
func (r *Router) awaitMarks(ctx context.Context, reqs []graph.JobRequest, results []graph.JobResult) {
	schema := r.meta.Schema()
	for i := range reqs {
		if results[i].Err != nil || !deletesIncoming(schema, &reqs[i]) {
			continue
		}

		delay := r.cfg.Local.MarkDelay()
		if end, ok := ctx.Deadline(); ok {
			delay = min(delay, time.Until(end)/2)
		}
		_ = wait.Sleep(ctx, delay)
		return
	}
}

// deletesIncoming reports whether the job that req starts deletes edges that lead to its vertex.
func deletesIncoming(s *graph.Schema, req *graph.JobRequest) bool {
	if req.Op != graph.VertexDelete {
		return req.Clear.CoversIncoming(s)
	}
	return slices.ContainsFunc(s.EdgeTypes(), func(def *graph.EdgeTypeDef) bool { return def.To == req.Vertex.Type })
}

// compareWithClears refines the DstState of each mutation whose destination has the state graph.VertexClearing. That
// state says neither which edges the job clears nor which times, so the destination's leader is asked about both. It
// returns an error if that leader cannot be reached.
func (r *Router) compareWithClears(ctx context.Context, s *graph.Schema, ms []graph.Mutation) error {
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
			at := cmp.Or(m.Time, now)
			anyTime := graph.JobRequest{Vertex: destination(s, m), Clear: graph.Clear{Type: m.Type}}
			ownTime := anyTime
			ownTime.Clear.Since = at
			ownTime.Clear.Until = at + 1
			questions = append(questions, anyTime, ownTime)
		}

		answers, err := r.getVertexJobs(ctx, questions)
		if err != nil {
			return err
		}
		for _, answer := range answers {
			if graph.CanRetryRead(answer.Err) {
				return answer.Err
			}
		}

		// A leader that fails in another way must not fail the unrelated mutations of the batch.
		mayCover := func(question int) bool { return answers[question].Err != nil || answers[question].Job.Clearing }

		for j, i := range part {
			switch {
			case mayCover(2*j + 1):
				ms[i].DstState = graph.VertexClearingWrite
			case !mayCover(2 * j):
				ms[i].DstState = graph.VertexActive
			}
		}
	}
	return nil
}
