package server

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/internal/activity"
)

// mirrorPeer is a peer that reports the same activity as the local node.
type mirrorPeer struct {
	toolsv1.ActivityClient
	local toolsv1.ActivityServer
}

func (p mirrorPeer) GetActivity(
	ctx context.Context, req *toolsv1.GetActivityRequest, _ ...grpc.CallOption,
) (*toolsv1.GetActivityResponse, error) {
	r, err := p.local.GetActivity(ctx, req)
	if err == nil {
		r.Nodes[0].Node = "b"
	}
	return r, err
}

func (p mirrorPeer) ListHotVertices(
	ctx context.Context, req *toolsv1.ListHotVerticesRequest, _ ...grpc.CallOption,
) (*toolsv1.ListHotVerticesResponse, error) {
	return p.local.ListHotVertices(ctx, req)
}

func (p mirrorPeer) ListFinishedJobs(
	context.Context, *toolsv1.ListFinishedJobsRequest, ...grpc.CallOption,
) (*toolsv1.ListFinishedJobsResponse, error) {
	job := &toolsv1.FinishedJob{Id: "job of b", EndTime: time.Now().UnixMicro()}
	return &toolsv1.ListFinishedJobsResponse{Jobs: []*toolsv1.FinishedJob{job}}, nil
}

func (p mirrorPeer) ListLongest(
	ctx context.Context, req *toolsv1.ListLongestRequest, _ ...grpc.CallOption,
) (*toolsv1.ListLongestResponse, error) {
	return p.local.ListLongest(ctx, req)
}

func (p mirrorPeer) GetListShape(
	context.Context, *toolsv1.GetListShapeRequest, ...grpc.CallOption,
) (*toolsv1.GetListShapeResponse, error) {
	return &toolsv1.GetListShapeResponse{Count: 55}, nil
}

// unreachableConn fails every call.
type unreachableConn struct{ grpc.ClientConnInterface }

func (unreachableConn) Invoke(context.Context, string, any, any, ...grpc.CallOption) error {
	return status.Error(codes.Unavailable, "unreachable")
}

func TestSampleCountsWritesOfBatches(t *testing.T) {
	r := newTestEnv(t, nil)
	like := &pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: "1", DstId: "2"}
	likes := slices.Repeat([]*pb.Mutation{like}, 10)
	_, err := r.graph.MutateEdges(testCtx(t), &pb.MutateEdgesRequest{Mutations: likes})
	if err != nil {
		t.Fatal(err)
	}
	view := &pb.Increment{Counter: &pb.CounterRef{Vertex: note(1), Metric: "views"}, Delta: 1}
	_, err = r.counters.BatchIncrBy(testCtx(t), &pb.BatchIncrByRequest{Increments: []*pb.Increment{view, view, view}})
	if err != nil {
		t.Fatal(err)
	}

	if got := r.interceptor.sample(time.Now()).ExtraWrites; got != 9+2 {
		t.Errorf("got %d extra writes, want 11", got)
	}
}

func TestActivityMergesAllNodes(t *testing.T) {
	r := newTestEnv(t, nil)
	a := *r.attached.Load()
	a.ActivityPeers = func() map[string]toolsv1.ActivityClient {
		return map[string]toolsv1.ActivityClient{"b": mirrorPeer{local: r.Activity()}}
	}
	r.Attach(a)
	for range 3 {
		if _, err := r.graph.HasEdge(testCtx(t), hasRequest); err != nil {
			t.Fatal(err)
		}
	}
	now := time.Now()
	r.recorder.Record(r.interceptor.sample(now.Add(activity.SampleInterval)))
	r.recorder.RecordHotVertices(now, []*toolsv1.HotVertex{{Key: "views", Reads: 7, Writes: 3}})
	c := toolsv1.NewActivityClient(r.conn)

	resp, err := c.GetActivity(testCtx(t), &toolsv1.GetActivityRequest{})
	if err != nil || len(resp.GetNodes()) != 2 || resp.GetNodes()[0].GetNode() != "b" {
		t.Fatalf("activity: %v, %v", resp, err)
	}
	node := resp.GetNodes()[1]
	// The server's own periodic sample may have recorded the reads in an earlier point.
	if !slices.ContainsFunc(node.GetPoints(), func(p *toolsv1.ActivityPoint) bool {
		return p.GetReads().GetRate() > 0 && p.GetReads().GetP99() > 0 && p.GetWrites().GetRate() == 0
	}) {
		t.Errorf("got the points %v, want one with reads and no writes", node.GetPoints())
	}
	m := node.GetMethods()
	if len(m) == 0 || m[0].GetMethod() != "liana.v1.Graph/HasEdge" || !node.GetReady() || node.GetMemoryBytes() == 0 {
		t.Errorf("node: %v", node)
	}
	hot, err := c.ListHotVertices(testCtx(t), &toolsv1.ListHotVerticesRequest{Minutes: 2})
	if err != nil {
		t.Fatal(err)
	}
	isMerged := func(v *toolsv1.HotVertex) bool {
		return v.GetKey() == "views" && v.GetReads() == 14 && v.GetWrites() == 3
	}
	if !slices.ContainsFunc(hot.GetHotVertices(), isMerged) {
		t.Errorf("got %v, want 14 reads and 3 writes of views", hot)
	}
	longest, err := c.ListLongest(testCtx(t), &toolsv1.ListLongestRequest{})
	if err != nil || len(longest.GetLists()) != 1 || longest.GetLists()[0].GetDirection() != pb.Direction_IN {
		t.Errorf("ListLongest = %v, %v; want one incoming list", longest, err)
	}
	for id, want := range map[uint64]uint64{7: 1234, 8: 55} { // Only the peer has the second list.
		shape, err := c.GetListShape(testCtx(t), &toolsv1.GetListShapeRequest{
			Vertex: &pb.Vertex{Type: "note", Id: pb.FormatID(id)}, Type: "like", Direction: pb.Direction_IN,
		})
		if err != nil || shape.GetCount() != want {
			t.Errorf("note %d: %v, %v", id, shape, err)
		}
	}
}

func TestActivityReportsUnreachableNodesAndInvalidRequests(t *testing.T) {
	r := newTestEnv(t, nil)
	a := *r.attached.Load()
	a.ActivityPeers = func() map[string]toolsv1.ActivityClient {
		return map[string]toolsv1.ActivityClient{"c": toolsv1.NewActivityClient(unreachableConn{})}
	}
	r.Attach(a)
	c := toolsv1.NewActivityClient(r.conn)
	resp, err := c.GetActivity(testCtx(t), &toolsv1.GetActivityRequest{})
	if err != nil || len(resp.GetNodes()) != 1 || len(resp.GetUnreachableNodes()) != 1 {
		t.Errorf("activity: %v, %v", resp, err)
	}
	_, long := c.GetActivity(testCtx(t), &toolsv1.GetActivityRequest{Minutes: 61})
	_, hot := c.ListHotVertices(testCtx(t), &toolsv1.ListHotVerticesRequest{Minutes: 361})
	_, many := c.ListLongest(testCtx(t), &toolsv1.ListLongestRequest{Limit: 101})
	for _, err := range []error{long, hot, many} {
		if status.Code(err) != codes.InvalidArgument {
			t.Errorf("got %v, want InvalidArgument", err)
		}
	}
}

// The history must be copied in the background, because nobody may look at it before the node fails.
func TestHistoryOfFailedNodeIsKept(t *testing.T) {
	r, other := newTestEnv(t, nil), newTestEnv(t, nil)
	var down atomic.Bool
	a := *r.attached.Load()
	a.ActivityPeers = func() map[string]toolsv1.ActivityClient {
		if down.Load() {
			return map[string]toolsv1.ActivityClient{"b": toolsv1.NewActivityClient(unreachableConn{})}
		}
		return map[string]toolsv1.ActivityClient{"b": mirrorPeer{local: other.Activity()}}
	}
	r.Attach(a)
	ctx, now := testCtx(t), time.Now()
	other.recorder.Record(other.interceptor.sample(now.Add(activity.SampleInterval)))
	other.recorder.RecordHotVertices(now, []*toolsv1.HotVertex{{Key: "only on b", Reads: 1000}})
	other.services.RecordHotVertices(ctx, now)
	r.services.CopyPeerActivity(ctx)
	down.Store(true)

	c := toolsv1.NewActivityClient(r.conn)
	resp, err := c.GetActivity(ctx, &toolsv1.GetActivityRequest{})
	if err != nil || len(resp.GetNodes()) != 1 || len(resp.GetLastKnown()) != 1 ||
		len(resp.GetLastKnown()[0].GetPoints()) == 0 {
		t.Errorf("GetActivity = %v, %v; want the points of b as last known", resp, err)
	}
	hot, err := c.ListHotVertices(ctx, &toolsv1.ListHotVerticesRequest{})
	names := map[string]bool{}
	for _, v := range hot.GetHotVertices() {
		names[v.GetKey()+v.GetVertex().GetId()] = true
	}
	want := map[string]bool{"only on b": true, "7": true, "invalid \uFFFD": true}
	if err != nil || !maps.Equal(names, want) {
		t.Errorf("got hot vertices %v, %v; want %v", names, err, want)
	}
	jobs, err := c.ListFinishedJobs(ctx, &toolsv1.ListFinishedJobsRequest{})
	if err != nil || len(jobs.GetJobs()) != 1 || len(jobs.GetUnreachableNodes()) != 1 {
		t.Errorf("ListFinishedJobs = %v, %v; want the job of the unreachable node", jobs, err)
	}
}

func TestSinkLagIsReportedInSeconds(t *testing.T) {
	shard := health.Sink{Shard: 3, Lag: 1500 * time.Millisecond, Stalled: 9 * time.Second}
	if got, want := sinkLag([]health.Sink{shard}), map[uint32]float64{3: 1.5}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
