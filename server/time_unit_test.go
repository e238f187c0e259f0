package server

import (
	"math"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

func errorOnly[T any](_ T, err error) error { return err }

// Every field that takes an edge time or a window rejects seconds, milliseconds and nanoseconds.
func TestTimesInOtherUnitsAreRejected(t *testing.T) {
	r, ctx := serveBackend(t, openGraph(t), nil), testCtx(t)
	var at int64
	var allow bool
	edge := func() *pb.Edge { return &pb.Edge{Src: user(1), Type: "like", Dst: note(1), Time: at} }
	batch := func() *pb.MutateEdgesResponse {
		all := []pb.EdgeField{pb.EdgeField_ALL_FIELDS}
		resp, err := r.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{Allow1970: allow, Mutations: []*pb.Mutation{
			{Op: pb.MutationOp_UPSERT, Type: "like", SrcId: "1", DstId: "3", Time: at},
			{Op: pb.MutationOp_UPDATE, Type: "like", SrcId: "1", DstId: "3", Time: at, UpdateMask: all},
		}})
		if err != nil {
			t.Fatalf("batch with time %d: %v", at, err)
		}
		return resp
	}
	since := func() *pb.Window { return &pb.Window{Since: &at, Allow1970: allow} }
	until := func() *pb.Window { return &pb.Window{Until: &at, Allow1970: allow} }
	likes := func(w *pb.Window) *pb.EdgeList { return &pb.EdgeList{Vertex: user(1), Type: "like", Window: w} }
	users := []*pb.Vertex{user(1)}
	calls := []struct {
		field string
		call  func() error
	}{
		{"edge.time", func() error {
			return errorOnly(r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: edge(), Allow1970: allow}))
		}},
		{"edge.time", func() error {
			req := &pb.UpdateEdgeRequest{Edge: edge(), Allow1970: allow}
			req.Edge.Properties = map[string]string{"k": "v"} // The update needs a field even if the time is 0.
			return errorOnly(r.graph.UpdateEdge(ctx, req))
		}},
		{"edge.time", func() error {
			return errorOnly(r.graph.ToggleEdge(ctx, &pb.ToggleEdgeRequest{Edge: edge(), Allow1970: allow}))
		}},
		{"window.since", func() error {
			return errorOnly(r.graph.CountEdges(ctx,
				&pb.CountEdgesRequest{Vertex: user(1), Type: "like", Window: since()}))
		}},
		{"window.until", func() error {
			return errorOnly(r.graph.BatchCountEdges(ctx, &pb.BatchCountEdgesRequest{
				Vertices: pb.NewVertexBatch(users...), Lists: []*pb.ListKind{{Type: "like"}}, Window: until(),
			}))
		}},
		{"window.until", func() error {
			return errorOnly(r.graph.ListEdges(ctx,
				&pb.ListEdgesRequest{Vertex: user(1), Type: "like", Window: until()}))
		}},
		{"b.window.since", func() error {
			return errorOnly(r.graph.CombineLists(ctx,
				&pb.CombineListsRequest{Op: pb.SetOp_INTERSECTION, A: likes(nil), B: likes(since())}))
		}},
		{"window.since", func() error {
			return errorOnly(r.graph.IntersectMany(ctx, &pb.IntersectManyRequest{
				A: likes(nil), Vertices: pb.NewVertexBatch(users...), Type: "like", Window: since(),
			}))
		}},
		{"steps[0].window.until", func() error {
			stream, err := r.graph.Traverse(ctx,
				&pb.TraverseRequest{Start: user(1), Steps: []*pb.Step{{Type: "like", Window: until()}}})
			if err != nil {
				return err
			}
			return errorOnly(stream.Recv())
		}},
	}
	now := time.Now()
	for _, at = range []int64{-1, 1, now.Unix(), now.UnixMilli(), graph.StartOf1971 - 1, now.UnixNano()} {
		allow = at == now.UnixNano() // It does not apply to the future.
		for _, c := range calls {
			wantError(t, c.call(), codes.InvalidArgument, "INVALID_FIELD", c.field)
		}

		resp := batch()
		wantInvalidItem(t, resp.GetErrors(), 0, "time")
		wantInvalidItem(t, resp.GetErrors(), 1, "time")
	}
	open := &pb.Window{Since: new(int64(math.MinInt64)), Until: new(int64(math.MaxInt64))}
	count, err := r.graph.CountEdges(ctx, &pb.CountEdgesRequest{
		Vertex: user(1), Type: "like", Window: open, Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
	})
	if err != nil || count.Count != 0 {
		t.Fatalf("after rejected writes, CountEdges = %v, %v; want 0", count, err)
	}
	for _, at = range []int64{0, now.UnixMilli(), graph.StartOf1971, now.UnixMicro()} {
		allow = at == now.UnixMilli()
		for i, c := range calls {
			if err := c.call(); err != nil {
				t.Errorf("call %d with time %d: %v", i, at, err)
			}
		}
		if failures := batch().GetErrors(); len(failures) > 0 {
			t.Errorf("batch with time %d: %v", at, failures)
		}
	}
}

func TestExpiryInOtherUnitsIsRejected(t *testing.T) {
	r, ctx := serveBackend(t, openGraph(t), nil), testCtx(t)
	key, later := &pb.CounterRef{Key: "k"}, time.Now().Add(time.Hour)
	for _, at := range []int64{later.Unix(), later.UnixMilli(), later.UnixNano()} {
		for _, id := range []string{"", pb.FormatID(uint64(at))} {
			_, err := r.counters.Set(ctx, &pb.SetCounterRequest{Counter: key, Value: 1, ExpireAt: at, RequestId: id})
			wantError(t, err, codes.InvalidArgument, "INVALID_FIELD", "expire_at")
			if id != "" {
				id += "+"
			}
			_, err = r.counters.IncrBy(ctx,
				&pb.IncrByRequest{Increment: &pb.Increment{Counter: key, Delta: 1, ExpireAt: at}, RequestId: id})
			wantError(t, err, codes.InvalidArgument, "INVALID_FIELD", "increment.expire_at")
		}
	}
}
