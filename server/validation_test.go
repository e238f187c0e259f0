package server

import (
	"context"
	"math"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/proto/callmux"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// invalidRequest holds the error of a rejected request and the field that it must report.
type invalidRequest struct {
	name  string
	err   error
	field string
}

func sendInvalidRequests(t *testing.T, r *testEnv) []invalidRequest {
	ctx := testCtx(t)
	edge := func(change func(*pb.Edge)) error {
		e := like(1, 2)
		change(e)
		_, err := r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e})
		return err
	}
	batch := func(ms ...*pb.Mutation) error {
		_, err := r.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{Mutations: ms})
		return err
	}
	list := func(change func(*pb.ListEdgesRequest)) error {
		req := &pb.ListEdgesRequest{Vertex: user(1), Type: "like"}
		change(req)
		_, err := r.graph.ListEdges(ctx, req)
		return err
	}
	incr := func(ref *pb.CounterRef) error {
		_, err := r.counters.IncrBy(ctx, &pb.IncrByRequest{Increment: &pb.Increment{Counter: ref, Delta: 1}})
		return err
	}
	good := &pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: "1", DstId: "2"}
	has := func(srcs, dsts []uint64) error {
		_, err := r.graph.HasEdges(ctx,
			&pb.HasEdgesRequest{Type: "like", SrcIds: pb.FormatIDs(srcs), DstIds: pb.FormatIDs(dsts)})
		return err
	}
	counts := func(vs []*pb.Vertex, ls ...*pb.ListKind) error {
		_, err := r.graph.BatchCountEdges(ctx,
			&pb.BatchCountEdgesRequest{Vertices: pb.NewVertexBatch(vs...), Lists: ls})
		return err
	}
	countsOf := func(types, ids string, packed ...uint64) error {
		batch := &pb.VertexBatch{Types: strings.Fields(types), Ids: strings.Fields(ids), PackedIds: packed}
		_, err := r.graph.BatchCountEdges(ctx,
			&pb.BatchCountEdgesRequest{Vertices: batch, Lists: []*pb.ListKind{{Type: "like"}}})
		return err
	}
	_, noEdge := r.graph.AddEdge(ctx, &pb.AddEdgeRequest{})
	_, badWait := r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(1, 2), Wait: 7})
	_, badDelete := r.graph.DeleteEdge(ctx,
		&pb.DeleteEdgeRequest{Src: user(graph.MaxID + 1), Type: "like", Dst: note(1)})
	_, badHas := r.graph.HasEdge(ctx, &pb.HasEdgeRequest{Src: user(1), Type: "like", Dst: note(math.MaxUint64)})
	_, fresh := r.graph.HasEdge(ctx, &pb.HasEdgeRequest{
		Src: user(1), Type: "like", Dst: note(1), Consistency: &pb.Consistency{Level: pb.ReadLevel_AT_LEAST_AS_FRESH},
	})
	_, level := r.graph.HasEdge(ctx, &pb.HasEdgeRequest{
		Src: user(1), Type: "like", Dst: note(1), Consistency: &pb.Consistency{Level: 9},
	})
	_, token := r.graph.HasEdge(ctx, &pb.HasEdgeRequest{
		Src: user(1), Type: "like", Dst: note(1), Consistency: &pb.Consistency{Token: "bad"},
	})
	exporting, export := r.admin.ExportEdges(ctx, &pb.ExportEdgesRequest{Type: "x"})
	if export == nil {
		_, export = exporting.Recv()
	}
	_, longKey := r.counters.Set(ctx, &pb.SetCounterRequest{Counter: &pb.CounterRef{Key: strings.Repeat("k", 513)}})
	_, getMetric := r.counters.Get(ctx,
		&pb.GetCounterRequest{Counter: &pb.CounterRef{Vertex: note(1)}, Metrics: []string{"views", "x"}})
	_, keyMetrics := r.counters.Get(ctx,
		&pb.GetCounterRequest{Counter: &pb.CounterRef{Key: "k"}, Metrics: []string{"views"}})
	_, longID := r.counters.IncrBy(ctx, &pb.IncrByRequest{
		Increment: &pb.Increment{Counter: &pb.CounterRef{Key: "k"}}, RequestId: strings.Repeat("i", 65),
	})
	_, batchRef := r.counters.BatchGet(ctx, &pb.BatchGetCountersRequest{Counters: []*pb.CounterRef{{Key: "k"}, {}}})
	_, badIncs := r.counters.BatchIncrBy(ctx, &pb.BatchIncrByRequest{
		Increments: []*pb.Increment{
			{Counter: &pb.CounterRef{Key: "k"}}, {Counter: &pb.CounterRef{Vertex: note(1), Metric: "x"}},
		},
	})

	return []invalidRequest{
		{"no edge", noEdge, "edge.type"},
		{"unknown edge type", edge(func(e *pb.Edge) { e.Type = "liked" }), "edge.type"},
		{"src of the wrong type", edge(func(e *pb.Edge) { e.Src = note(1) }), "edge.src.type"},
		{"unknown dst type", edge(func(e *pb.Edge) { e.Dst.Type = "nope" }), "edge.dst.type"},
		{"no dst", edge(func(e *pb.Edge) { e.Dst = nil }), "edge.dst.type"},
		{"reserved id", edge(func(e *pb.Edge) { e.Src.Id = "18446744073709551615" }), "edge.src.id"},
		{"id 2^64-1", edge(func(e *pb.Edge) { e.Dst.Id = pb.FormatID(math.MaxUint64) }), "edge.dst.id"},
		{"time before 1970", edge(func(e *pb.Edge) { e.Time = -1 }), "edge.time"},
		{
			"properties", edge(func(e *pb.Edge) { e.Properties = map[string]string{"k": strings.Repeat("v", 1024)} }),
			"edge.properties",
		},
		{"wait", badWait, "wait"},
		{"delete, reserved id", badDelete, "src.id"},
		{"has, id 2^64-1", badHas, "dst.id"},
		{"fresh without token", fresh, "consistency.token"},
		{"unknown level", level, "consistency.level"},
		{"bad token", token, "consistency.token"},
		{"large batch", batch(make([]*pb.Mutation, graph.MaxBatch+1)...), "mutations"},
		{"batch, no op", batch(good, &pb.Mutation{Type: "like", SrcId: "1", DstId: "2"}), "mutations[1].op"},
		{"batch, unknown type", batch(good, good, &pb.Mutation{Op: pb.MutationOp_ADD, Type: "x"}), "mutations[2].type"},
		{
			"batch, mask of an add",
			batch(good, &pb.Mutation{
				Op: pb.MutationOp_ADD, Type: "like", UpdateMask: []pb.EdgeField{pb.EdgeField_TIME},
			}), "mutations[1].update_mask",
		},
		{
			"batch, unknown type of a condition",
			batch(&pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: "x"}, &pb.Mutation{
				Op: pb.MutationOp_ADD, Type: "like", SrcId: "1", DstId: "2", Conditions: []*pb.Condition{{Type: "x"}},
			}), "mutations[1].conditions[0].type",
		},
		{"no src_ids", has(nil, []uint64{1}), "src_ids"},
		{"mismatched src_ids", has([]uint64{1, 2}, []uint64{1, 2, 3}), "src_ids"},
		{"many dst_ids", has([]uint64{1}, make([]uint64, graph.MaxBatch+1)), "dst_ids"},
		{"dst_ids, reserved id", has([]uint64{1}, []uint64{1, graph.MaxID + 1}), "dst_ids[1]"},
		{"page_size -1", list(func(r *pb.ListEdgesRequest) { r.PageSize = -1 }), "page_size"},
		{"page_size 2^31-1", list(func(r *pb.ListEdgesRequest) { r.PageSize = math.MaxInt32 }), "page_size"},
		{"page_token", list(func(r *pb.ListEdgesRequest) { r.PageToken = "\x01\x02" }), "page_token"},
		{"order", list(func(r *pb.ListEdgesRequest) { r.Order = -3 }), "order"},
		{"direction", list(func(r *pb.ListEdgesRequest) { r.Direction = 5 }), "direction"},
		{"outgoing likes of a note", list(func(r *pb.ListEdgesRequest) { r.Vertex = note(1) }), "vertex.type"},
		{
			"incoming likes of a user", list(func(r *pb.ListEdgesRequest) { r.Direction = pb.Direction_IN }),
			"vertex.type",
		},
		{"no vertex", list(func(r *pb.ListEdgesRequest) { r.Vertex = nil }), "vertex.type"},
		{"no lists", counts([]*pb.Vertex{user(1)}), "lists"},
		{
			"too many counts",
			counts(make([]*pb.Vertex, 5001), &pb.ListKind{Type: "like"}, &pb.ListKind{Type: "follow"}), "vertices",
		},
		{
			"unknown list", counts([]*pb.Vertex{user(1)}, &pb.ListKind{Type: "like"}, &pb.ListKind{Type: "x"}),
			"lists[1].type",
		},
		{
			"vertex of another type", counts([]*pb.Vertex{user(1), note(1)}, &pb.ListKind{Type: "like"}),
			"vertices.types[1]",
		},
		{"both ids and packed_ids", countsOf("user", "1", 1), "vertices.packed_ids"},
		{"ids without a type", countsOf("", "1"), "vertices.types"},
		{"too few types", countsOf("user user", "1 2 3"), "vertices.types"},
		{"packed ids with several types", countsOf("user user", "", 1, 2), "vertices.types"},
		{"ids of another type", countsOf("note", "1"), "vertices.types[0]"},
		{"a reserved id", countsOf("user user", "1 18446744073709551615"), "vertices.ids[1]"},
		{"a reserved packed id", countsOf("user", "", 1, graph.MaxID+1), "vertices.packed_ids[1]"},
		{
			"vertex with reserved id",
			counts([]*pb.Vertex{user(1), user(graph.MaxID + 1)}, &pb.ListKind{Type: "like"},
				&pb.ListKind{Type: "follow"}), "vertices.ids[1]",
		},
		{"no counter", incr(nil), "increment.counter"},
		{"key and vertex", incr(&pb.CounterRef{Key: "k", Vertex: note(1), Metric: "views"}), "increment.counter"},
		{"unknown metric", incr(&pb.CounterRef{Vertex: note(1), Metric: "x"}), "increment.counter.metric"},
		{"no metric", incr(&pb.CounterRef{Vertex: note(1)}), "increment.counter.metric"},
		{
			"unknown vertex type", incr(&pb.CounterRef{Vertex: &pb.Vertex{Type: "x", Id: "1"}, Metric: "views"}),
			"increment.counter.vertex.type",
		},
		{"long key", longKey, "counter.key"},
		{"unknown metric of a get", getMetric, "metrics[1]"},
		{"metrics of a key", keyMetrics, "metrics"},
		{"long request id", longID, "request_id"},
		{"no counter in a batch", batchRef, "counters[1]"},
		{"unknown metric in a batch", badIncs, "increments[1].counter.metric"},
		{"unknown type of an export", export, "type"},
	}
}

// An empty batch has no results, and its response keeps the guarantees of the request's token.
func TestEmptyBatchesReturnNothing(t *testing.T) {
	ctx := testCtx(t)
	r := serveBackend(t, openGraph(t), nil)
	added, err := r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(1, 2)})
	if err != nil {
		t.Fatal(err)
	}

	for _, token := range []string{"", added.Token} {
		check := func(resp interface{ GetToken() string }, err error) {
			t.Helper()
			lostToken := token != "" && resp.GetToken() == ""
			if err != nil || lostToken {
				t.Errorf("got the %T %v and the error %v for the token %q", resp, resp, err, token)
			}
		}

		session := &pb.Consistency{Token: token}
		likes := []*pb.ListKind{{Type: "like"}}
		check(r.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{Token: token}))
		check(r.counters.BatchIncrBy(ctx, &pb.BatchIncrByRequest{Token: token}))
		check(r.counters.BatchGet(ctx, &pb.BatchGetCountersRequest{Consistency: session}))
		check(r.graph.HasEdges(ctx, &pb.HasEdgesRequest{Type: "like", SrcIds: []string{"1"}, Consistency: session}))
		check(r.graph.BatchCountEdges(ctx, &pb.BatchCountEdgesRequest{Lists: likes, Consistency: session}))
		check(r.graph.IntersectMany(ctx, &pb.IntersectManyRequest{
			A:           &pb.EdgeList{Vertex: user(1), Type: "like"},
			Type:        "like",
			Consistency: session,
		}))
	}

	job, err := r.graph.HideVertex(ctx, &pb.HideVertexRequest{Vertices: new(pb.VertexBatch)})
	if err != nil || len(job.Unfinished) > 0 {
		t.Errorf("hiding no vertices: got %v, %v", job, err)
	}
}

func TestInvalidRequestsReportField(t *testing.T) {
	f := newFakeBackend()
	for name, b := range map[string]Backend{"fake": f, "graph": openGraph(t)} {
		t.Run(name, func(t *testing.T) {
			r := serveBackend(t, b, nil)
			for _, c := range sendInvalidRequests(t, r) {
				t.Run(c.name, func(t *testing.T) {
					info := wantError(t, c.err, codes.InvalidArgument, "INVALID_FIELD", c.field)
					if info.Metadata["limit"] == "" || info.Metadata["retryable"] != "false" {
						t.Errorf("unexpected error metadata: %v", info.Metadata)
					}
				})
			}
			report, err := b.Check(testCtx(t), func(check.Progress) {})
			if err != nil {
				t.Fatal(err)
			}
			if name == "graph" && report.Edges+report.Counters != 0 {
				t.Errorf("invalid requests changed data: %+v", report)
			}
		})
	}
	if len(f.edges) != 0 || len(f.counters) != 0 {
		t.Errorf("invalid requests changed data: %v, %v", f.edges, f.counters)
	}
}

// A field that the server does not know comes from a newer client, which relies on its effect.
func TestRequestsWithUnknownFieldsAreRejected(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	mux := callmux.NewClient(r.conn, callmux.ClientConfig{StreamContext: func() context.Context { return ctx }})
	defer mux.Close()
	extend := func(m proto.Message) { m.ProtoReflect().SetUnknown([]byte{0xf8, 0x07, 1}) } // field 127
	check := func(err error) {
		t.Helper()
		wantError(t, err, codes.InvalidArgument, "INVALID_FIELD", "request")
		if !strings.Contains(err.Error(), "field number 127") {
			t.Errorf("got %v, want the number of the field", err)
		}
	}
	outer, nested := &pb.AddEdgeRequest{Edge: like(1, 2)}, &pb.AddEdgeRequest{Edge: like(1, 2)}
	extend(outer)
	extend(nested.Edge.Dst)
	for _, req := range []*pb.AddEdgeRequest{outer, nested} {
		_, err := r.graph.AddEdge(ctx, req)
		check(err)
		for sent := false; !sent && ctx.Err() == nil; time.Sleep(time.Millisecond) {
			sent, err = mux.TryInvoke(ctx, pb.Graph_AddEdge_FullMethodName, req, &pb.AddEdgeResponse{})
		}
		check(err)
	}

	add := &pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: "1", DstId: "2"}
	extend(add)
	_, err := r.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{Mutations: []*pb.Mutation{add}})
	check(err)

	filter := &pb.WatchRequest{}
	extend(filter)
	stream, err := pb.NewChangesClient(r.conn).Watch(ctx, filter)
	if err == nil {
		_, err = stream.Recv()
	}
	check(err)
	if len(r.fake.edges) != 0 {
		t.Errorf("rejected requests changed data: %v", r.fake.edges)
	}

	schema := &pb.GetSchemaRequest{} // This message has no generated decoder.
	extend(schema)
	_, err = r.admin.GetSchema(ctx, schema)
	check(err)

	probe := &healthpb.HealthCheckRequest{} // Liana does not define this service.
	extend(probe)
	if _, err := healthpb.NewHealthClient(r.conn).Check(ctx, probe); err != nil {
		t.Errorf("health check: %v", err)
	}
}

func TestDerivedMetricWritesReportField(t *testing.T) {
	for name, b := range map[string]Backend{"fake": newFakeBackend(), "graph": openGraph(t)} {
		t.Run(name, func(t *testing.T) {
			r, ctx := serveBackend(t, b, nil), testCtx(t)
			derived := &pb.CounterRef{Vertex: user(1), Metric: "likes_received"}
			inc := &pb.Increment{Counter: derived, Delta: 1}
			_, incr := r.counters.IncrBy(ctx, &pb.IncrByRequest{Increment: inc})
			_, batch := r.counters.BatchIncrBy(ctx,
				&pb.BatchIncrByRequest{Increments: []*pb.Increment{{Counter: &pb.CounterRef{Key: "k"}}, inc}})
			_, set := r.counters.Set(ctx, &pb.SetCounterRequest{Counter: derived, Value: 1})
			_, del := r.counters.Delete(ctx, &pb.DeleteCounterRequest{Counter: derived})
			for _, c := range []invalidRequest{
				{"incr", incr, "increment.counter.metric"},
				{"batch", batch, "increments[1].counter.metric"},
				{"set", set, "counter.metric"},
				{"delete", del, "counter.metric"},
			} {
				t.Run(c.name, func(t *testing.T) {
					wantError(t, c.err, codes.FailedPrecondition, "DERIVED_METRIC", c.field)
					if !strings.Contains(c.err.Error(), c.field+": likes_received: ") {
						t.Errorf("got %v, want the field and metric in the message", c.err)
					}
				})
			}
		})
	}
}
