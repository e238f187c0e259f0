package node_test

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

const clearSchema = `
vertices:
  - {name: user, ids: string}
  - {name: note, ids: string}
  - {name: comment}
edges:
  - {name: like, from: user, to: [note, comment], inverse: liked_by}
  - {name: follow, from: user, to: user, conflicts: {by_time: 7d}}
`

func TestClearEdges(t *testing.T) {
	cfg, ctx := stringIDConfig(t), testContext(t)
	checked(0, os.WriteFile(cfg.Schema, []byte(clearSchema), 0o600))(t)
	n, hourAgo := startStringNode(t, cfg), time.Now().Add(-time.Hour).UnixMicro()
	add := func(src *pb.Vertex, edgeType string, dst *pb.Vertex, time int64) {
		t.Helper()
		checked(n.AddEdge(ctx, &pb.AddEdgeRequest{Edge: &pb.Edge{Src: src, Type: edgeType, Dst: dst, Time: time}}))(t)
	}
	count := func(v *pb.Vertex, edgeType string, dir pb.Direction) uint64 {
		t.Helper()
		req := &pb.CountEdgesRequest{Vertex: v, Type: edgeType, Direction: dir}
		return checked(n.CountEdges(ctx, req))(t).GetCount()
	}
	await := func(job *pb.VertexJob, err error) {
		t.Helper()
		for checked(job, err)(t); job.Clearing || job.State != pb.VertexState_VERTEX_ACTIVE; {
			time.Sleep(5 * time.Millisecond)
			job = checked(n.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: job.Vertex}))(t)
		}
	}
	ann, note, comment := userOf("ann"), noteOf("a"), &pb.Vertex{Type: "comment", Id: "1"}
	expect := func(when, want string) {
		t.Helper()
		got := fmt.Sprint(count(ann, "like", pb.Direction_OUT), count(note, "like", pb.Direction_IN),
			count(comment, "like", pb.Direction_IN))
		if got != want {
			t.Errorf("%s: the user, the note and the comment have %s likes, want %s", when, got, want)
		}
	}
	add(ann, "like", note, hourAgo)
	add(ann, "like", comment, hourAgo-1)
	add(ann, "like", noteOf("bb"), hourAgo-1)
	add(userOf("b"), "like", note, time.Now().Add(time.Minute).UnixMicro())
	add(userOf("cc"), "like", note, 0)

	job, err := n.ClearEdges(ctx, &pb.ClearEdgesRequest{Vertex: ann, Type: "like", Until: hourAgo})
	if !job.GetClearing() || job.GetTotal() != 2 {
		t.Fatalf("got %v, %v; want a job that clears two edges", job, err)
	}
	await(job, err)
	expect("after clearing old likes", "1 3 0")
	job, err = n.ClearEdges(ctx, &pb.ClearEdgesRequest{Vertex: note, Type: "liked_by", Direction: pb.Direction_IN})
	add(userOf("dd"), "like", note, time.Now().Add(time.Second).UnixMicro())
	await(job, err)
	expect("after clearing the note", "0 1 0")
	finished := checked(toolsv1.NewActivityClient(n.conn).ListFinishedJobs(ctx,
		&toolsv1.ListFinishedJobsRequest{}))(t).GetJobs()
	if len(finished) != 2 || finished[0].Kind != "clear edges" || finished[0].Edges != 3 {
		t.Errorf("got finished jobs %v, want two clears, of which the last deleted three edges", finished)
	}

	for want, req := range map[string]*pb.ClearEdgesRequest{
		"before 1971":            {Vertex: ann, Type: "like", Until: hourAgo / 1000},
		"5 minutes":              {Vertex: ann, Type: "like", Until: hourAgo * 1000},
		"the opposite direction": {Vertex: note, Type: "like"},
	} {
		if _, err := n.ClearEdges(ctx, req); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v: got %v, want an error with %q", req, err, want)
		}
	}
	job, err = n.withoutWriter.ClearEdges(ctx, &pb.ClearEdgesRequest{Vertex: userOf("unknown"), Type: "like"})
	if err != nil || job.Clearing {
		t.Errorf("clear of an unknown vertex: got %v, %v; want no job", job, err)
	}

	// Jobs on unknown string IDs defeat the older follows that arrive afterward.
	deletion := checked(n.withoutWriter.DeleteVertex(ctx, &pb.DeleteVertexRequest{Vertex: userOf("gone")}))(t)
	await(n.withoutWriter.ClearEdges(ctx, &pb.ClearEdgesRequest{Vertex: userOf("quiet"), Type: "follow"}))
	await(deletion, nil)
	for _, user := range []*pb.Vertex{userOf("gone"), userOf("quiet")} {
		add(user, "follow", ann, hourAgo)
		add(user, "follow", userOf("b"), 0)
		if got := count(user, "follow", pb.Direction_OUT); got != 1 {
			t.Errorf("%v follows %d users, want only the new one", user, got)
		}
	}
	export := checked(pb.NewAdminClient(n.conn).ExportCounters(ctx, &pb.ExportCountersRequest{}))(t)
	for _, res := range receiveAll(t, export) {
		if len(res.GetCounters()) > 0 {
			t.Errorf("the export has tombstones: %v", res)
		}
	}
}

// A clear of an unknown string ID has nothing to delete, but its shard must still remember the call.
func TestDelayedClearOfNewStringIDKeepsLaterEdges(t *testing.T) {
	n, ctx := startStringNode(t, stringIDConfig(t)), testContext(t)
	user := userOf("new")
	req := &pb.ClearEdgesRequest{Vertex: user, Type: "like", Writer: &pb.WriterCall{IdLow: 1, Sequence: 1}}
	checked(n.withoutWriter.ClearEdges(ctx, req))(t)

	awaitJob := func() {
		poll.Until(t, "the clear has finished", func() bool {
			return !checked(n.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: user}))(t).GetClearing()
		})
	}
	awaitJob()
	checked(n.AddEdge(ctx, &pb.AddEdgeRequest{Edge: &pb.Edge{Src: user, Type: "like", Dst: noteOf("a")}}))(t)

	// Another attempt of the same call arrives late.
	checked(n.withoutWriter.ClearEdges(ctx, req))(t)
	awaitJob()
	if got := checked(n.CountEdges(ctx, &pb.CountEdgesRequest{Vertex: user, Type: "like"}))(t).GetCount(); got != 1 {
		t.Errorf("the user has %d likes, want the one that followed the clear", got)
	}
}
