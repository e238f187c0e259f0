package api

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

func TestFailedListReportsThatItMayHaveStarted(t *testing.T) {
	for _, c := range []struct {
		op   graph.VertexOp
		errs []error
		want error
	}{
		{graph.VertexHide, []error{nil, graph.ErrDeleting, graph.ErrVertexBusy}, nil},
		{graph.VertexHide, []error{graph.ErrDeleting, graph.ErrTooManyJobs}, graph.ErrTooManyJobs},
		{graph.VertexHide, []error{graph.ErrTooManyJobs, nil}, rpcerr.ErrPartlyAccepted},
		{graph.VertexHide, []error{kv.ErrNotLeader, kv.ErrOutcomeUnknown, kv.ErrNotLeader}, kv.ErrOutcomeUnknown},
		{graph.VertexGet, []error{nil, kv.ErrNotLeader}, kv.ErrNotLeader},
	} {
		var results []graph.JobResult
		for _, err := range c.errs {
			results = append(results, graph.JobResult{Err: err})
		}

		got := jobsError(c.op, results)
		if !errors.Is(got, c.want) || graph.IsOutcomeUnknown(got) != graph.IsOutcomeUnknown(c.want) {
			t.Errorf("%v: got %v, want %v", c.errs, got, c.want)
		}
	}
}

func TestListJobCoversTheRunningVertices(t *testing.T) {
	got := encodeListJob([]graph.JobResult{
		{Job: graph.VertexJob{State: graph.VertexHidden, StartTime: 1, Total: 100, Done: 100}},
		{Job: graph.VertexJob{State: graph.VertexHiding, StartTime: 9, Total: 5, Done: 1, Caller: "a"}},
		{Job: graph.VertexJob{State: graph.VertexDeleting, StartTime: 2, Total: 50}, Err: graph.ErrDeleting},
		{Job: graph.VertexJob{State: graph.VertexHiding, StartTime: 7, Total: 3, Done: 2, Caller: "b"}},
	})
	want := &pb.VertexJob{
		State:      pb.VertexState_VERTEX_HIDING,
		StartTime:  7,
		Total:      8,
		Done:       3,
		Caller:     "a",
		Unfinished: []uint32{1, 3},
		Rejected:   []*pb.RejectedVertex{{Index: 2, Reason: "VERTEX_DELETING"}},
	}
	if !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
