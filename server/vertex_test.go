package server

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/kvtest/polltest"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

func TestVertexJobs(t *testing.T) {
	r, ctx := serveBackend(t, openGraph(t), nil), testCtx(t)
	addSocialGraph(t, r)
	waitForState := func(v *pb.Vertex, want pb.VertexState) *pb.VertexJob {
		t.Helper()
		for start := time.Now(); ; time.Sleep(5 * time.Millisecond) {
			j, err := r.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: v})
			if err != nil {
				t.Fatal(err)
			}
			if j.State == want {
				return j
			}
			if time.Since(start) > time.Minute {
				t.Fatalf("%v, want %v", j, want)
			}
		}
	}
	likes := func(want uint64) {
		t.Helper()
		c, err := r.graph.CountEdges(ctx,
			&pb.CountEdgesRequest{Vertex: note(5), Type: "like", Direction: pb.Direction_IN})
		if err != nil || c.Count != want {
			t.Errorf("%v likes, %v, want %d", c, err, want)
		}
	}
	j, err := r.graph.HideVertex(ctx, &pb.HideVertexRequest{Vertex: note(5)})
	if err != nil || j.State != pb.VertexState_VERTEX_HIDING || j.Total != 4 || j.Vertex.GetId() != "5" {
		t.Fatalf("HideVertex = %v, %v; want a running job with 4 edges", j, err)
	}
	waitForState(note(5), pb.VertexState_VERTEX_HIDDEN)
	likes(0)
	if _, err := r.graph.UnhideVertex(ctx, &pb.UnhideVertexRequest{Vertex: note(5)}); err != nil {
		t.Fatal(err)
	}
	waitForState(note(5), pb.VertexState_VERTEX_ACTIVE)
	likes(4)
	if _, err := r.graph.DeleteVertex(ctx, &pb.DeleteVertexRequest{Vertex: user(2)}); err != nil {
		t.Fatal(err)
	}
	waitForState(user(2), pb.VertexState_VERTEX_ACTIVE)
	likes(3)
	all, err := r.graph.ListJobs(ctx, &pb.ListJobsRequest{})
	if err != nil || len(all.Vertices)+len(all.Backfills) > 0 {
		t.Errorf("ListJobs = %v, %v; want no jobs", all, err)
	}
	for _, v := range []*pb.Vertex{nil, {Type: "nobody", Id: "1"}, {Type: "user"}} {
		_, err := r.graph.DeleteVertex(ctx, &pb.DeleteVertexRequest{Vertex: v})
		if status.Code(err) != codes.InvalidArgument {
			t.Errorf("DeleteVertex(%v) = %v, want InvalidArgument", v, err)
		}
	}
}

func TestRestrictedKeyFollowsItsClear(t *testing.T) {
	r := serveBackend(t, openGraph(t), nil)
	addSocialGraph(t, r)
	keys := newKeyring(t, r.Server)
	ctx := withKey(testCtx(t), keys.likes)
	job, err := r.graph.ClearEdges(ctx,
		&pb.ClearEdgesRequest{Vertex: note(5), Type: "like", Direction: pb.Direction_IN})
	for err == nil && job.Clearing {
		time.Sleep(5 * time.Millisecond)
		job, err = r.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: note(5), Type: "like"})
	}
	if err != nil {
		t.Fatal(err)
	}
	c, err := r.graph.CountEdges(ctx, &pb.CountEdgesRequest{Vertex: note(5), Type: "like", Direction: pb.Direction_IN})
	if err != nil || c.Count != 0 {
		t.Errorf("got %v, %v after the clear; want no likes", c, err)
	}
	_, err = r.graph.HideVertex(withKey(testCtx(t), keys.write), &pb.HideVertexRequest{Vertex: user(2)})
	if err != nil {
		t.Fatal(err)
	}
	job, err = r.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: user(2), Type: "like"})
	if err != nil || job.State != 0 || job.StartTime != 0 || job.Total != 0 {
		t.Errorf("got %v, %v for a hidden vertex; want no state and no job", job, err)
	}
	for _, name := range []string{"", "follow"} {
		_, err := r.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: user(2), Type: name})
		if status.Code(err) != codes.PermissionDenied {
			t.Errorf("type %q: got %v, want PermissionDenied", name, err)
		}
	}
}

func TestJobsOfAListOfVertices(t *testing.T) {
	r, ctx := serveBackend(t, openGraph(t), nil), testCtx(t)
	addSocialGraph(t, r)
	list := pb.NewVertexBatch(user(999), note(5), user(2))

	job, err := r.graph.UnhideVertex(ctx, &pb.UnhideVertexRequest{Vertices: list})
	if err != nil || job.State != pb.VertexState_VERTEX_ACTIVE || len(job.Unfinished) > 0 {
		t.Fatalf("got %v, %v for active vertices; want no job", job, err)
	}

	hide := &pb.HideVertexRequest{Vertices: list, Writer: &pb.WriterCall{IdLow: 1, Sequence: 1}}
	started, err := r.graph.HideVertex(ctx, hide)
	if err != nil || started.State != pb.VertexState_VERTEX_HIDING || len(started.Unfinished) != 3 {
		t.Fatalf("got %v, %v; want three running jobs", started, err)
	}
	poll := polltest.Poller{Interval: 5 * time.Millisecond, Timeout: time.Minute}
	poll.UntilSuccess(t, "the vertices are hidden", func() error {
		job, err := r.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertices: list})
		if job.GetState() != pb.VertexState_VERTEX_HIDDEN || len(job.Unfinished) > 0 {
			return fmt.Errorf("got %v, %v", job, err)
		}
		return nil
	})

	// A delayed attempt must not undo a later call.
	if _, err := r.graph.UnhideVertex(ctx, &pb.UnhideVertexRequest{Vertex: note(5)}); err != nil {
		t.Fatal(err)
	}
	if again, err := r.graph.HideVertex(ctx, hide); err != nil || !proto.Equal(again, started) {
		t.Errorf("the retry returned %v, %v; want %v", again, err, started)
	}
	job, err = r.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: note(5)})
	if err != nil || job.State == pb.VertexState_VERTEX_HIDING || job.State == pb.VertexState_VERTEX_HIDDEN {
		t.Errorf("got %v, %v after the retry; want a vertex that is not hidden", job, err)
	}

	for _, req := range []*pb.DeleteVertexRequest{
		{Vertices: &pb.VertexBatch{Types: []string{"user"}, PackedIds: make([]uint64, graph.MaxBatch+1)}},
		{Vertices: pb.NewVertexBatch(user(2), &pb.Vertex{Type: "unknown", Id: "1"})},
		{Vertices: &pb.VertexBatch{Types: []string{"user", "user"}, Ids: []string{"1", "2", "3"}}},
		{Vertices: &pb.VertexBatch{Types: []string{"user"}, Ids: []string{"1", "2"}, PackedIds: []uint64{1}}},
		{Vertices: list, Vertex: user(2)},
		{Vertices: &pb.VertexBatch{Types: []string{"unknown"}}},
	} {
		if _, err := r.graph.DeleteVertex(ctx, req); status.Code(err) != codes.InvalidArgument {
			t.Errorf("got %v for %d vertices, want InvalidArgument", err, req.Vertices.Len())
		}
	}
}

func TestBadIDFailsOnlyItsVertex(t *testing.T) {
	r, ctx := serveBackend(t, openGraph(t), nil), testCtx(t)
	addSocialGraph(t, r)

	for _, list := range []*pb.VertexBatch{
		pb.NewVertexBatch(&pb.Vertex{Type: "user", Id: "x"}, note(5), user(999)),
		{Types: []string{"user"}, PackedIds: []uint64{graph.MaxID + 1, 2, 998}},
	} {
		job, err := r.graph.HideVertex(ctx, &pb.HideVertexRequest{Vertices: list})
		if err != nil {
			t.Fatal(err)
		}

		got := &pb.VertexJob{Rejected: job.Rejected, Unfinished: job.Unfinished, WithoutEdges: job.WithoutEdges}
		want := &pb.VertexJob{
			Rejected:     []*pb.RejectedVertex{{Index: 0, Reason: "INVALID_FIELD"}},
			Unfinished:   []uint32{1, 2},
			WithoutEdges: []uint32{2},
		}
		if !proto.Equal(got, want) {
			t.Errorf("hiding {%v}: got {%v}, want {%v}", list, got, want)
		}
	}
}
