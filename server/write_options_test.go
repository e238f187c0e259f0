package server

import (
	"context"
	"math"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

func TestWriteSucceedsIfCountIsUnavailable(t *testing.T) {
	r := newTestEnv(t, nil)
	r.fake.hook(func(f *fakeBackend) { f.onRead = func(context.Context) error { return graph.ErrNotFresh } })
	_, err := r.graph.AddEdge(testCtx(t),
		&pb.AddEdgeRequest{Edge: like(1, 2), ReturnCount: true, Wait: pb.Wait_FORWARD})
	wantError(t, err, codes.InvalidArgument, "INVALID_FIELD", "return_count")
	resp, err := r.graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: like(1, 2), ReturnCount: true})
	if err != nil || !resp.Changed || resp.Count != nil {
		t.Fatalf("got %v, %v, want a change without a count", resp, err)
	}
}

func TestLimitErrorsHaveDetails(t *testing.T) {
	r := newTestEnv(t, nil)
	exceeded := &graph.LimitError{Name: strings.Repeat("q", 320), Limit: math.MaxInt64, ResetAt: 1_800_000_000_000_000}
	r.fake.hook(func(f *fakeBackend) {
		f.onMutate = func(_ context.Context, ms []graph.Mutation) (results []graph.MutationResult, _ error) {
			for i, m := range ms {
				if m.ID.Request != "id" || m.ID.Ordinal != uint32(i) || m.Op != graph.OpUpsert || m.Quota == nil {
					return nil, graph.Invalidf("mutations", "", "unexpected mutation %+v", m)
				}
				status := graph.QuotaStatus{ResetAt: exceeded.ResetAt}
				results = append(results, graph.MutationResult{Outcome: graph.Failed, Quota: status, Err: exceeded})
			}
			return results, nil
		}
	})
	quota := &pb.Quota{Name: "q", Limit: 1, PeriodSeconds: 1}
	_, err := r.graph.AddEdge(testCtx(t),
		&pb.AddEdgeRequest{Edge: like(1, 2), Upsert: true, Quota: quota, RequestId: "id"})
	meta := wantError(t, err, codes.FailedPrecondition, "QUOTA_EXCEEDED", "").GetMetadata()
	if meta["quota"] != exceeded.Name || meta["limit"] != "9223372036854775807" ||
		meta["reset_at"] != "1800000000000000" || meta["remaining"] != "0" || meta["retryable"] != "false" {
		t.Errorf("unexpected metadata %v", meta)
	}
	batch := &pb.MutateEdgesRequest{RequestId: "id"}
	for range graph.MaxBatch { // The largest response must fit the client's message limit.
		batch.Mutations = append(batch.Mutations,
			&pb.Mutation{Op: pb.MutationOp_UPSERT, Type: "like", SrcId: "1", DstId: "2", Quota: quota})
	}
	resp, err := r.graph.MutateEdges(testCtx(t), batch)
	if err != nil {
		t.Fatal(err)
	}
	e := resp.Errors[0]
	if e.Reason != "QUOTA_EXCEEDED" || e.Retryable || e.Limit != exceeded.Limit || e.ResetAt != exceeded.ResetAt {
		t.Errorf("unexpected batch error %v", e)
	}
}
