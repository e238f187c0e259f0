package node_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

func TestFinishedJobsAreListed(t *testing.T) {
	n, ctx := startStringNode(t, stringIDConfig(t)), testContext(t)
	// waitForJob waits until a job is listed as "kind: target".
	waitForJob := func(want string) *toolsv1.FinishedJob {
		t.Helper()
		t.Logf("waiting for %q", want)
		for ; ; time.Sleep(10 * time.Millisecond) {
			jobs := checked(toolsv1.NewActivityClient(n.conn).ListFinishedJobs(ctx,
				&toolsv1.ListFinishedJobsRequest{}))(t).GetJobs()
			if i := slices.IndexFunc(jobs, func(j *toolsv1.FinishedJob) bool {
				return strings.HasPrefix(j.GetKind()+": "+j.GetVertex().GetId()+j.GetDescription(), want)
			}); i >= 0 {
				return jobs[i]
			}
		}
	}
	putSchema := func(oldNew ...string) {
		req := &pb.PutSchemaRequest{Yaml: strings.NewReplacer(oldNew...).Replace(stringIDSchema), Confirm: true}
		checked(pb.NewAdminClient(n.conn).PutSchema(ctx, req))(t)
	}
	n.add(t, userOf("ann"), "like", noteOf("a"))
	n.add(t, userOf("bob"), "like", noteOf("a"))

	checked(n.HideVertex(ctx, &pb.HideVertexRequest{Vertex: userOf("ann")}))(t)
	waitForJob("hide vertex: ann")
	checked(n.UnhideVertex(ctx, &pb.UnhideVertexRequest{Vertex: userOf("ann")}))(t)
	waitForJob("unhide vertex: ann")
	checked(n.DeleteVertex(ctx, &pb.DeleteVertexRequest{Vertex: userOf("ann")}))(t)
	job := waitForJob("delete vertex: ann")
	if job.GetEdges() != 1 || job.GetStartTime() == 0 || job.GetEndTime() < job.GetStartTime() {
		t.Errorf("got %v, want one edge, a start time and an end time", job)
	}
	n.add(t, userOf("cy"), "like", noteOf("b"))
	checked(n.ClearEdges(ctx, &pb.ClearEdgesRequest{Vertex: userOf("cy"), Type: "like"}))(t)
	if got := waitForJob("clear edges: cy").GetDescription(); got != "outgoing like" {
		t.Errorf("the cleared list is %q, want outgoing like", got)
	}
	const wrote = "edges:\n  - {name: wrote, from: user, to: note}"
	putSchema("edges:", wrote)
	n.add(t, userOf("bob"), "wrote", noteOf("a"))
	putSchema("edges:", wrote, "user, ids: string",
		"user, ids: string, metrics: [{name: reach, derived: {sum: like, over: wrote}}]")
	waitForJob("backfill counter: user reach")
	putSchema()
	waitForJob("delete dropped data: edge type wrote")
	receiveAll(t,
		checked(pb.NewClusterClient(n.conn).SplitShard(ctx, &pb.SplitShardRequest{At: graph.NumSlots / 4}))(t))
	waitForJob("split shard: shard 0: slots from 1024 became shard 2")
}
