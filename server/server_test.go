package server

import (
	"context"
	"io"
	"log/slog"
	"math"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// Limits that the handlers are expected to enforce.
const (
	maxScans          = 2
	exportMessageRows = 1000
	maxKeyBytes       = 3 << 20
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testEnv is a running server with connected clients.
type testEnv struct {
	*Server
	fake     *fakeBackend
	conn     *grpc.ClientConn
	graph    pb.GraphClient
	counters pb.CountersClient
	admin    pb.AdminClient
}

func testConfig() Config {
	cfg := Defaults()
	cfg.GRPCAddr, cfg.HTTPAddr, cfg.RESPAddr, cfg.PeerAddr = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	return cfg
}

// newTestEnv serves a fakeBackend until the test ends. change, if non-nil, edits the configuration.
func newTestEnv(t *testing.T, change func(*Config)) *testEnv {
	t.Helper()
	f := newFakeBackend()
	r := serveBackend(t, f, change)
	r.fake = f
	return r
}

// serveBackend serves b until the end of the test.
func serveBackend(t *testing.T, b Backend, change func(*Config)) *testEnv {
	t.Helper()
	cfg := testConfig()
	if change != nil {
		change(&cfg)
	}
	s, err := Listen(net.Listen, cfg, slog.New(slog.NewTextHandler(testWriter{t}, nil)))
	if err != nil {
		t.Fatal(err)
	}
	a := Attachment{Cluster: fakeCluster{}, Backend: b, Node: Node{Version: "test", ClusterID: "c", NodeID: "n"}}
	if f, is := b.(*fakeBackend); is {
		a.Backup = fakeExporter{fakeBackend: f}
	}
	s.Attach(a)
	r := &testEnv{Server: s}
	r.conn = dial(t, s)
	r.graph, r.counters, r.admin = pb.NewGraphClient(r.conn), pb.NewCountersClient(r.conn), pb.NewAdminClient(r.conn)
	t.Cleanup(func() {
		if s.interceptor.stopping.Err() == nil {
			stop(t, s)
		}
	})
	select {
	case <-s.Ready():
	case <-time.After(time.Minute):
		t.Fatal("not ready")
	}
	return r
}

func dial(t *testing.T, s *Server, options ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(s.GRPCAddr(),
		append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

func TestIdleConnectionDoesNotDelayStop(t *testing.T) {
	t.Parallel()
	r := serveBackend(t, openGraph(t), nil)
	silent, err := net.Dial("tcp", r.GRPCAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	time.Sleep(20 * time.Millisecond) // Give the server a chance to accept the connection.
	start := time.Now()
	stop(t, r.Server)
	if elapsed := time.Since(start); elapsed > 5*time.Second { // The handshake timeout is 10 s.
		t.Errorf("Stop took too long: %v", elapsed)
	}
}

func stop(t *testing.T, s *Server) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := s.Stop(ctx); err != nil {
		t.Errorf("stop: %v", err)
	}
}

// testWriter sends the server's log to t.Log. The server stops before the test ends.
type testWriter struct{ t *testing.T }

func (w testWriter) Write(b []byte) (int, error) {
	w.t.Log(strings.TrimSpace(string(b)))
	return len(b), nil
}

// promptLimit bounds operations that should not wait. It is generous, but below the request
// timeout.
const promptLimit = 15 * time.Second

func testCtx(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func user(id uint64) *pb.Vertex { return &pb.Vertex{Type: "user", Id: pb.FormatID(id)} }
func note(id uint64) *pb.Vertex { return &pb.Vertex{Type: "note", Id: pb.FormatID(id)} }

const likeTime = 1_700_000_000_000_000

func like(src, dst uint64) *pb.Edge {
	return &pb.Edge{Src: user(src), Type: "like", Dst: note(dst), Time: likeTime}
}

// wantError checks the code, domain, reason and field of a gRPC error.
func wantError(t *testing.T, err error, code codes.Code, reason, field string) *errdetails.ErrorInfo {
	t.Helper()
	st := status.Convert(err)
	if err == nil || st.Code() != code {
		t.Fatalf("got %v, want %v", err, code)
	}
	for _, d := range st.Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			if info.Domain != "liana.dev" || info.Reason != reason || info.Metadata["field"] != field {
				t.Fatalf("%v: domain %q reason %q field %q, want reason %q field %q",
					err, info.Domain, info.Reason, info.Metadata["field"], reason, field)
			}
			return info
		}
	}
	t.Fatalf("%v has no ErrorInfo", err)
	return nil
}

func TestEdgesRoundTrip(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	e := like(1, 2)
	e.Properties = map[string]string{"client": "web", "": ""}
	_, err := r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e})
	wantError(t, err, codes.InvalidArgument, "INVALID_FIELD", "edge.properties")
	delete(e.Properties, "")

	add, err := r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e, Wait: pb.Wait_FORWARD})
	if err != nil || !add.Changed || add.Token == "" {
		t.Fatalf("AddEdge = %v, %v; want a change and a token", add, err)
	}
	if add, err = r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e}); err != nil || add.Changed {
		t.Fatalf("repeated AddEdge = %v, %v; want no change", add, err)
	}
	e.Time = likeTime + 1000
	if up, err := r.graph.UpdateEdge(ctx, &pb.UpdateEdgeRequest{Edge: e}); err != nil || !up.Changed {
		t.Fatalf("UpdateEdge = %v, %v; want a change", up, err)
	}
	_, err = r.graph.UpdateEdge(ctx, &pb.UpdateEdgeRequest{Edge: like(1, 3)})
	wantError(t, err, codes.NotFound, "EDGE_NOT_FOUND", "")

	has, err := r.graph.HasEdge(ctx, &pb.HasEdgeRequest{Src: user(1), Type: "like", Dst: note(2)})
	if err != nil || !has.Exists {
		t.Fatalf("HasEdge = %v, %v; want true", has, err)
	}
	got, err := r.graph.GetEdge(ctx, &pb.GetEdgeRequest{Src: user(1), Type: "like", Dst: note(2)})
	if err != nil || got.Edge.Time != likeTime+1000 || got.Edge.Properties["client"] != "web" ||
		got.Edge.Dst.Id != "2" {
		t.Fatalf("GetEdge = %v, %v; want the updated edge", got, err)
	}
	_, err = r.graph.GetEdge(ctx, &pb.GetEdgeRequest{Src: user(1), Type: "like", Dst: note(9)})
	wantError(t, err, codes.NotFound, "EDGE_NOT_FOUND", "")
	del := &pb.DeleteEdgeRequest{Src: user(1), Type: "like", Dst: note(2)}
	if d, err := r.graph.DeleteEdge(ctx, del); err != nil || !d.Changed {
		t.Fatalf("delete = %v, %v; want a change", d, err)
	}
	if d, err := r.graph.DeleteEdge(ctx, del); err != nil || d.Changed {
		t.Fatalf("repeated DeleteEdge = %v, %v; want no change", d, err)
	}
}

func TestHasEdgesIncludesDetails(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	first, second := like(1, 10), like(2, 11)
	first.Time, second.Time, second.Properties = likeTime, likeTime+1, map[string]string{"client": "web"}
	for _, e := range []*pb.Edge{first, second} {
		if _, err := r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e}); err != nil {
			t.Fatal(err)
		}
	}
	req := &pb.HasEdgesRequest{
		Type: "like", SrcIds: []string{"2", "2", "1"}, DstIds: []string{"11", "10", "10"}, IncludeDetails: true,
	}
	resp, err := r.graph.HasEdges(ctx, req)
	if d := resp.GetDetails(); err != nil || len(d) != 2 || resp.Exists[1] || d[0].Time != second.Time ||
		d[0].Properties["client"] != "web" || d[1].Time != first.Time || len(d[1].Properties) != 0 {
		t.Errorf("HasEdges = %v, %v; want the second edge and then the first", resp, err)
	}
	req.SrcIds, req.DstIds = []string{"1"}, pb.FormatIDs(make([]uint64, 1001))
	_, err = r.graph.HasEdges(ctx, req)
	wantError(t, err, codes.InvalidArgument, "INVALID_FIELD", "dst_ids")
}

func TestReadsSeeBothDirections(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	for _, e := range []*pb.Edge{like(1, 10), like(1, 11), like(2, 10)} {
		if _, err := r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e}); err != nil {
			t.Fatal(err)
		}
	}
	many, err := r.graph.HasEdges(ctx, &pb.HasEdgesRequest{
		Type: "like", SrcIds: []string{"1"}, DstIds: []string{"11", "12", "10"},
	})
	if err != nil || len(many.Exists) != 3 || !many.Exists[0] || many.Exists[1] || !many.Exists[2] {
		t.Fatalf("HasEdges with one source = %v, %v; want [true false true]", many, err)
	}
	many, err = r.graph.HasEdges(ctx, &pb.HasEdgesRequest{
		Type: "like", SrcIds: []string{"2", "2"}, DstIds: []string{"11", "10"},
	})
	if err != nil || many.Exists[0] || !many.Exists[1] {
		t.Fatalf("HasEdges with pairs = %v, %v; want [false true]", many, err)
	}
	count, err := r.graph.CountEdges(ctx,
		&pb.CountEdgesRequest{Vertex: note(10), Type: "like", Direction: pb.Direction_IN})
	if err != nil || count.Count != 2 {
		t.Fatalf("CountEdges = %v, %v; want 2", count, err)
	}
	counts, err := r.graph.BatchCountEdges(ctx, &pb.BatchCountEdgesRequest{
		Vertices: pb.NewVertexBatch(user(1), user(2)), Lists: []*pb.ListKind{{Type: "like"}, {Type: "favorite"}},
	})
	if err != nil || len(counts.Counts) != 4 || counts.Counts[0] != 2 || counts.Counts[2] != 1 ||
		counts.Counts[3] != 0 {
		t.Fatalf("BatchCountEdges = %v, %v; want [2 0 1 0]", counts, err)
	}
	same, err := r.graph.BatchCountEdges(ctx, &pb.BatchCountEdgesRequest{
		Vertices: &pb.VertexBatch{Types: []string{"user", "user"}, Ids: []string{"1", "2"}},
		Lists:    []*pb.ListKind{{Type: "like"}, {Type: "favorite"}},
	})
	if err != nil || !slices.Equal(same.Counts, counts.Counts) {
		t.Fatalf("counts by type and ids: %v, %v", same, err)
	}
	page, err := r.graph.ListEdges(ctx,
		&pb.ListEdgesRequest{Vertex: note(10), Type: "like", Direction: pb.Direction_IN, PageSize: 1})
	if err != nil || len(page.Edges) != 1 || page.NextPageToken == "" {
		t.Fatalf("ListEdges = %v, %v; want one edge and a page token", page, err)
	}
	e := page.Edges[0]
	if e.Src.Type != "user" || e.Src.Id != "1" || e.Dst.Type != "note" || e.Dst.Id != "10" || e.Type != "like" {
		t.Fatalf("edge of an IN list: %v", e)
	}
	until := int64(likeTime)
	count, err = r.graph.CountEdges(ctx, &pb.CountEdgesRequest{
		Vertex: note(10), Type: "like", Direction: pb.Direction_IN, Window: &pb.Window{Until: &until},
	})
	if err != nil || count.Count != 0 {
		t.Fatalf("CountEdges in an earlier window = %v, %v; want 0", count, err)
	}
}

func TestCountersRoundTrip(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	views := &pb.CounterRef{Vertex: note(1), Metric: "views"}
	limit := int64(5)
	incr, err := r.counters.IncrBy(ctx,
		&pb.IncrByRequest{Increment: &pb.Increment{Counter: views, Delta: 5, Max: &limit}})
	if err != nil || incr.Value != 5 || !incr.Changed || incr.Token == "" {
		t.Fatalf("IncrBy = %v, %v; want 5", incr, err)
	}
	incr, err = r.counters.IncrBy(ctx, &pb.IncrByRequest{
		Increment: &pb.Increment{Counter: views, Delta: 1, Max: &limit},
	})
	if err != nil || incr.Value != 5 || incr.Changed {
		t.Fatalf("increment beyond max: %v, %v", incr, err)
	}
	_, err = r.counters.IncrBy(ctx, &pb.IncrByRequest{Increment: &pb.Increment{Counter: views, Delta: math.MaxInt64}})
	if info := wantError(t, err, codes.OutOfRange, "OVERFLOW", "increment.delta"); info.Metadata["limit"] == "" {
		t.Errorf("unexpected error metadata: %v", info.Metadata)
	}
	expireAt := time.Now().Add(time.Hour).UnixMicro()
	batch, err := r.counters.BatchIncrBy(ctx, &pb.BatchIncrByRequest{Increments: []*pb.Increment{
		{Counter: &pb.CounterRef{Key: "k"}, Delta: 1, ExpireAt: expireAt}, {Counter: views, Delta: math.MaxInt64},
		{Counter: &pb.CounterRef{Key: "k"}, Delta: 1},
	}})
	if err != nil || batch.Results[0].Value != 1 || batch.ErrorAt(1).GetReason() != "OVERFLOW" ||
		len(batch.Errors) != 1 || batch.Results[2].Value != 2 {
		t.Fatalf("batch: %v, %v", batch, err)
	}
	get, err := r.counters.Get(ctx, &pb.GetCounterRequest{Counter: &pb.CounterRef{Vertex: note(1)}})
	if err != nil || len(get.Counters) != 3 || get.Counters[0].Counter.Metric != "views" ||
		get.Counters[0].Value != 5 ||
		get.Counters[0].ExpireAt != 0 || get.Counters[1].Exists {
		t.Fatalf("all metrics: %v, %v", get, err)
	}
	get, err = r.counters.Get(ctx, &pb.GetCounterRequest{Counter: &pb.CounterRef{Key: "k"}})
	if err != nil || get.Counters[0].ExpireAt != expireAt {
		t.Fatalf("expiring counter: %v, %v", get, err)
	}
	get, err = r.counters.Get(ctx, &pb.GetCounterRequest{Counter: views, Metrics: []string{"shares"}})
	if err != nil || len(get.Counters) != 2 || get.Counters[1].Counter.Metric != "shares" {
		t.Fatalf("metric and metrics: %v, %v", get, err)
	}
	get, err = r.counters.Get(ctx, &pb.GetCounterRequest{
		Counter: &pb.CounterRef{Vertex: &pb.Vertex{Type: "comment", Id: "1"}},
	})
	if err != nil || len(get.Counters) != 0 {
		t.Fatalf("a type without metrics: %v, %v", get, err)
	}
	bg, err := r.counters.BatchGet(ctx,
		&pb.BatchGetCountersRequest{Counters: []*pb.CounterRef{{Key: "k"}, views, {Key: "absent"}}})
	if err != nil || bg.Counters[0].Value != 2 || bg.Counters[1].Value != 5 || bg.Counters[2].Exists ||
		bg.Counters[2].Counter.Key != "absent" {
		t.Fatalf("batch get: %v, %v", bg, err)
	}
	if _, err = r.counters.Set(ctx, &pb.SetCounterRequest{Counter: views, Value: -3}); err != nil {
		t.Fatal(err)
	}
	del, err := r.counters.Delete(ctx, &pb.DeleteCounterRequest{Counter: views})
	if err != nil || !del.Changed {
		t.Fatalf("delete = %v, %v; want a change", del, err)
	}
}

func TestAdmin(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	schema, err := r.admin.GetSchema(ctx, &pb.GetSchemaRequest{})
	if err != nil || !strings.Contains(schema.Yaml, "name: like") || schema.Version == 0 {
		t.Fatalf("schema: %v, %v", schema, err)
	}
	st, err := r.admin.GetStatus(ctx, &pb.GetStatusRequest{})
	if err != nil || st.Version != "test" || st.ClusterId != "c" || len(st.Shards) != 2 ||
		st.Shards[1].Fault != "injected" || st.Shards[1].FirstSlot != 2048 {
		t.Fatalf("status: %v, %v", st, err)
	}
	checkStream, err := r.admin.Check(ctx, &pb.CheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	first, err := checkStream.Recv()
	if err != nil || first.Done || first.ListsTotal != 2 {
		t.Fatalf("first Check message = %v, %v; want progress", first, err)
	}
	if last, err := checkStream.Recv(); err != nil || !last.Done || last.Edges != 6 {
		t.Fatalf("last Check message = %v, %v; want a report with 6 edges", last, err)
	}
	whole, err := r.admin.Check(ctx, &pb.CheckRequest{Cluster: true})
	if err != nil {
		t.Fatal(err)
	}
	if last, err := whole.Recv(); err != nil || last.Edges != 60 {
		t.Fatalf("cluster check = %v, %v; want the report of the cluster", last, err)
	}
	for i := range uint64(2500) {
		r.fake.seed(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1, Dst: i + 1, Props: []byte("\x01k\x01v")})
	}
	export, err := r.admin.ExportEdges(ctx, &pb.ExportEdgesRequest{Type: "like"})
	if err != nil {
		t.Fatal(err)
	}
	total := 0
	for {
		m, err := export.Recv()
		if err == io.EOF {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if e := m.Edges[0]; e.Src.Type != "user" || e.Properties["k"] != "v" {
			t.Fatalf("unexpected exported edge: %v", e)
		}
		total += len(m.Edges)
	}
	if total != 2500 {
		t.Errorf("exported %d edges, want 2500", total)
	}
}
