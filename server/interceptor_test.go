package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/kv/kvtest/polltest"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/freeport"
)

var poll = polltest.Poller{Interval: time.Millisecond, Timeout: time.Minute}

var hasRequest = &pb.HasEdgeRequest{Src: user(1), Type: "like", Dst: note(1)}

// A nil pointer in an error does not panic until the interceptor converts the error to a status.
func TestPanicInErrorFailsOnlyItsCall(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	var broken *graph.InvalidError
	r.fake.hook(func(f *fakeBackend) {
		f.onRead = func(context.Context) error { return broken }
		f.onCheck = func(context.Context, func(check.Progress)) (check.Report, error) { return check.Report{}, broken }
	})
	_, err := r.graph.HasEdge(ctx, hasRequest)
	wantError(t, err, codes.Internal, "INTERNAL", "")
	checkStream, err := r.admin.Check(ctx, &pb.CheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	_, err = checkStream.Recv()
	wantError(t, err, codes.Internal, "INTERNAL", "")
}

func TestPanicFailsOnlyItsCall(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	r.fake.hook(func(f *fakeBackend) { f.onRead = func(context.Context) error { panic("injected") } })
	_, err := r.graph.HasEdge(ctx, hasRequest)
	wantError(t, err, codes.Internal, "INTERNAL", "")
	if strings.Contains(err.Error(), "injected") || !strings.Contains(err.Error(), "reference") {
		t.Errorf("got client error %q, want a log reference without internal details", err)
	}
	r.fake.hook(func(f *fakeBackend) {
		f.onRead = nil
		f.onCheck = func(context.Context, func(check.Progress)) (check.Report, error) { panic("injected") }
	})
	checkStream, err := r.admin.Check(ctx, &pb.CheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	_, err = checkStream.Recv()
	wantError(t, err, codes.Internal, "INTERNAL", "")
	r.fake.hook(func(f *fakeBackend) { f.onCheck = nil })
	if _, err = r.graph.HasEdge(ctx, hasRequest); err != nil {
		t.Errorf("after the panics: %v", err)
	}
	if checkStream, err = r.admin.Check(ctx, &pb.CheckRequest{}); err == nil {
		_, err = checkStream.Recv()
	}
	if err != nil {
		t.Errorf("a check after the panics: %v", err)
	}
}

func TestUnknownErrorIsHiddenFromClient(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	r.fake.hook(func(f *fakeBackend) { f.onRead = func(context.Context) error { return errInjected } })
	_, err := r.graph.HasEdge(ctx, hasRequest)
	wantError(t, err, codes.Internal, "INTERNAL", "")
	if strings.Contains(err.Error(), "secret") {
		t.Errorf("got client error %q, want a log reference without internal details", err)
	}
}

func TestConcurrentCallLimit(t *testing.T) {
	r, ctx := newTestEnv(t, func(c *Config) { c.Limits.MaxCalls = 2 }), testCtx(t)
	release := make(chan struct{})
	r.fake.hook(func(f *fakeBackend) { f.onRead = func(context.Context) error { <-release; return nil } })
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			if _, err := r.graph.HasEdge(ctx, hasRequest); err != nil {
				t.Errorf("a call within the limit: %v", err)
			}
		})
	}
	poll.Until(t, "two calls", func() bool { return r.interceptor.shared.calls.Used() == 2 })
	_, err := r.graph.HasEdge(ctx, hasRequest)
	if info := wantError(t, err, codes.ResourceExhausted, "OVERLOADED", ""); info.Metadata["retryable"] != "true" {
		t.Errorf("unexpected error metadata: %v", info.Metadata)
	}
	// Health checks are exempt from the limit.
	if _, err := healthpb.NewHealthClient(r.conn).Check(ctx, &healthpb.HealthCheckRequest{}); err != nil {
		t.Errorf("health: %v", err)
	}
	close(release)
	wg.Wait()
	if _, err := r.graph.HasEdge(ctx, hasRequest); err != nil {
		t.Errorf("call after the load ended: %v", err)
	}
}

func TestConcurrentStreamLimit(t *testing.T) {
	r, ctx := newTestEnv(t, func(c *Config) { c.Limits.MaxStreams = 1 }), testCtx(t)
	openWatch(ctx, t, r.conn)
	second, err := pb.NewChangesClient(r.conn).Watch(ctx, &pb.WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	_, err = second.Recv()
	wantError(t, err, codes.ResourceExhausted, "OVERLOADED", "")
}

// Health watches need no key, so they must not use up the limit for data streams.
func TestHealthWatchesHaveSeparateLimit(t *testing.T) {
	r, ctx := newTestEnv(t, func(c *Config) { c.Limits.MaxStreams, c.Limits.MaxConnections = 1, 2 }), testCtx(t)
	watch := func() error {
		w, err := healthpb.NewHealthClient(r.conn).Watch(ctx, &healthpb.HealthCheckRequest{})
		if err == nil {
			_, err = w.Recv()
		}
		return err
	}
	for range 2 {
		if err := watch(); err != nil {
			t.Fatal(err)
		}
	}
	wantError(t, watch(), codes.ResourceExhausted, "OVERLOADED", "")
	openWatch(ctx, t, r.conn)
}

func TestConcurrentScanLimit(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	release := make(chan struct{})
	r.fake.hook(func(f *fakeBackend) {
		f.onCheck = func(_ context.Context, progress func(check.Progress)) (check.Report, error) {
			progress(check.Progress{})
			<-release
			return check.Report{}, nil
		}
	})
	for i := range maxScans + 1 {
		checkStream, err := r.admin.Check(ctx, &pb.CheckRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err = checkStream.Recv(); i < maxScans && err != nil {
			t.Fatal(err)
		} else if i == maxScans {
			wantError(t, err, codes.ResourceExhausted, "TOO_MANY_SCANS", "")
		}
	}
	close(release)
}

func TestEveryCallHasADeadline(t *testing.T) {
	r, ctx := newTestEnv(t, func(c *Config) { c.Limits.RequestTimeout = 30 * time.Millisecond }), testCtx(t)
	r.fake.hook(func(f *fakeBackend) {
		f.onRead = func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
		f.onMutate = func(ctx context.Context, _ []graph.Mutation) ([]graph.MutationResult, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
	})
	_, err := r.graph.HasEdge(context.Background(), hasRequest)
	wantError(t, err, codes.DeadlineExceeded, "DEADLINE_EXCEEDED", "")
	_, err = r.graph.HasEdge(ctx, hasRequest) // The client's deadline is later than the limit.
	wantError(t, err, codes.DeadlineExceeded, "DEADLINE_EXCEEDED", "")
	_, err = r.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{Mutations: bigBatch(1)})
	wantError(t, err, codes.DeadlineExceeded, "DEADLINE_EXCEEDED", "")
}

func TestInversePendingReportsForwardResult(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	r.fake.hook(func(f *fakeBackend) {
		f.onMutate = func(context.Context, []graph.Mutation) ([]graph.MutationResult, error) {
			err := fmt.Errorf("shard 2: %w: %w", graph.ErrInversePending, context.DeadlineExceeded)
			quota := graph.QuotaStatus{Remaining: 3, ResetAt: 4}
			return []graph.MutationResult{{Outcome: graph.InversePending, Changed: true, Quota: quota, Err: err}}, nil
		}
	})
	_, err := r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(1, 1)})
	info := wantError(t, err, codes.Aborted, "INVERSE_PENDING", "")
	want := hookToken()
	want.Cluster = consistency.TagOf("c")
	if info.Metadata["changed"] != "true" || info.Metadata["token"] != want.Encode() ||
		info.Metadata["remaining"] != "3" || info.Metadata["reset_at"] != "4" {
		t.Errorf("unexpected error metadata: %v", info.Metadata)
	}
	session := graph.Token{Cluster: want.Cluster, Seen: []graph.SlotPosition{{Slot: 5, Position: 6}}}
	_, err = r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(1, 1), Token: session.Encode()})
	session.Pending = hookToken().Pending
	if info := wantError(t, err, codes.Aborted, "INVERSE_PENDING", ""); info.Metadata["token"] != session.Encode() {
		t.Errorf("unexpected error metadata: %v", info.Metadata)
	}
	resp, err := r.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{
		Mutations: []*pb.Mutation{{Op: pb.MutationOp_ADD, Type: "like", SrcId: "1", DstId: "2"}},
	})
	if err != nil || resp.Outcomes[0] != pb.Outcome_INVERSE_PENDING || resp.Errors[0].Reason != "INVERSE_PENDING" {
		t.Errorf("batch: %v, %v", resp, err)
	}
}

func TestStartingServerIsLiveButNotReady(t *testing.T) {
	s, err := Listen(net.Listen, testConfig(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	conn, ctx := dial(t, s), testCtx(t)
	defer stop(t, s)
	health := healthpb.NewHealthClient(conn)
	serving := func(service string) healthpb.HealthCheckResponse_ServingStatus {
		h, err := health.Check(ctx, &healthpb.HealthCheckRequest{Service: service})
		if err != nil {
			t.Fatal(err)
		}
		return h.Status
	}
	if got := serving(""); got != healthpb.HealthCheckResponse_NOT_SERVING {
		t.Errorf("health = %v, want NOT_SERVING", got)
	}
	_, err = pb.NewGraphClient(conn).HasEdge(ctx, hasRequest)
	wantError(t, err, codes.Unavailable, "NOT_READY", "")
	if code, _ := get(t, s, "/healthz"); code != 200 {
		t.Errorf("/healthz returned %d, want 200", code)
	}
	if code, body := get(t, s, "/readyz"); code != 503 || !strings.Contains(body, "starting") {
		t.Errorf("/readyz returned %d %s, want 503 with the reason", code, body)
	}

	f := newFakeBackend()
	f.notReady = errors.New("shard 2 has no leader")
	s.Attach(Attachment{Cluster: fakeCluster{}, Backend: f})
	if code, body := get(t, s, "/readyz"); code != 503 || !strings.Contains(body, "shard 2 has no leader") ||
		!strings.Contains(body, `"fault":"injected"`) {
		t.Errorf("/readyz returned %d %s, want 503 with the reason", code, body)
	}
	select {
	case <-s.Ready():
		t.Error("the server became ready without a leader")
	case <-time.After(3 * readyInterval):
	}
	f.hook(func(f *fakeBackend) { f.notReady = nil })
	<-s.Ready()
	for _, service := range []string{"", "liana.v1.Graph", "liana.v1.Counters", "liana.v1.Admin"} {
		if got := serving(service); got != healthpb.HealthCheckResponse_SERVING {
			t.Errorf("health of %q = %v, want SERVING", service, got)
		}
	}
	f.hook(func(f *fakeBackend) { f.notReady = errors.New("shard 1 has no leader") })
	poll.Until(t, "NOT_SERVING", func() bool {
		return serving("liana.v1.Graph") == healthpb.HealthCheckResponse_NOT_SERVING
	})
	if code, _ := get(t, s, "/healthz"); code != 200 {
		t.Errorf("/healthz returned %d, want 200", code)
	}
}

func TestListenFailureReleasesOtherPorts(t *testing.T) {
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	cfg := testConfig()
	cfg.HTTPAddr = busy.Addr().String()
	cfg.GRPCAddr = freeport.Addr()
	_, err = Listen(net.Listen, cfg, slog.New(slog.DiscardHandler))
	if err == nil || !strings.Contains(err.Error(), "http_addr") {
		t.Fatalf("unexpected error: %v", err)
	}
	again, err := net.Listen("tcp", cfg.GRPCAddr)
	if err != nil {
		t.Fatalf("the other port stayed bound: %v", err)
	}
	again.Close()
}

func TestOversizedMessageIsRejected(t *testing.T) {
	r, ctx := newTestEnv(t, func(c *Config) { c.Limits.MaxMessageBytes = minMessageBytes }), testCtx(t)
	ms := make([]*pb.Mutation, 5000)
	for i := range ms {
		ms[i] = &pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: "1", DstId: pb.FormatID(uint64(i + 1))}
	}
	_, err := r.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{Mutations: ms})
	if status.Code(err) != codes.ResourceExhausted {
		t.Errorf("unexpected error: %v", err)
	}
	if _, err := r.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{Mutations: ms[:1000]}); err != nil {
		t.Errorf("a message under the limit: %v", err)
	}
	if len(r.fake.edges) != 1000 {
		t.Errorf("unexpected number of edges: %d", len(r.fake.edges))
	}
}

// A handler must time out first, because at the client's deadline gRPC resets the stream and drops the response.
func TestHandlerDeadlinePrecedesClientDeadline(t *testing.T) {
	r := newTestEnv(t, nil)
	deadlines := make(chan time.Time, 1)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	info := &grpc.UnaryServerInfo{FullMethod: healthpb.Health_Check_FullMethodName}
	_, err := r.interceptor.unary(ctx, nil, info, func(ctx context.Context, _ any) (any, error) {
		deadline, _ := ctx.Deadline()
		deadlines <- deadline
		return nil, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	client, _ := ctx.Deadline()
	if margin := client.Sub(<-deadlines); margin <= 0 || margin > time.Second {
		t.Errorf("the handler's deadline is %v before the client's", margin)
	}
}
