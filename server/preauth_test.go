package server

import (
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// gRPC buffers an incomplete request indefinitely without calling the application. An
// unauthenticated client must not be able to use that to exhaust memory.
func TestPreAuthByteLimit(t *testing.T) {
	r := newTestEnv(t, nil)
	k := newKeyring(t, r.Server)
	ctx := testCtx(t)
	large := &healthpb.HealthCheckRequest{Service: strings.Repeat("x", 3<<20)}

	conn := dial(t, r.Server)
	health := healthpb.NewHealthClient(conn)
	if _, err := health.Check(ctx, large); status.Code(err) != codes.Unavailable {
		t.Errorf("3 MB without a key: got %v, want Unavailable", err)
	}
	watch, err := health.Watch(ctx, &healthpb.HealthCheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := watch.Recv(); err != nil {
		t.Errorf("health watch: %v", err)
	}
	// An open health watch must not prevent the response to a later call.
	batch := &pb.HasEdgesRequest{Type: "like", SrcIds: []string{"1"}, DstIds: pb.FormatIDs(make([]uint64, 300_000))}
	_, err = pb.NewGraphClient(conn).HasEdges(ctx, batch)
	wantError(t, err, codes.Unauthenticated, "API_KEY_MISSING", "")

	if _, err := pb.NewGraphClient(conn).HasEdge(withKey(ctx, k.read),
		&pb.HasEdgeRequest{Src: user(1), Type: "like", Dst: note(1)}); err != nil {
		t.Fatal(err)
	}
	if _, err := health.Check(ctx, large); status.Code(err) != codes.NotFound {
		t.Errorf("3 MB on a connection with a key: %v", err)
	}
}

func TestPreAuthCallLimit(t *testing.T) {
	r := newTestEnv(t, nil)
	k := newKeyring(t, r.Server)
	ctx := testCtx(t)
	conn := dial(t, r.Server)
	call := func() error {
		s, err := reflectionpb.NewServerReflectionClient(conn).ServerReflectionInfo(ctx)
		if err != nil {
			t.Fatal(err)
		}
		// Recv reports the error.
		_ = s.Send(&reflectionpb.ServerReflectionRequest{
			MessageRequest: &reflectionpb.ServerReflectionRequest_ListServices{},
		})
		_, err = s.Recv()
		return err
	}
	for i := range maxPreAuthCalls {
		if err := call(); err != nil {
			t.Fatalf("call %d: %v", i, err)
		}
	}
	wantError(t, call(), codes.ResourceExhausted, "OVERLOADED", "")
	if _, err := pb.NewGraphClient(conn).HasEdge(withKey(ctx, k.read),
		&pb.HasEdgeRequest{Src: user(1), Type: "like", Dst: note(1)}); err != nil {
		t.Fatal(err)
	}
	if err := call(); err != nil {
		t.Errorf("on a connection with a key: %v", err)
	}
}

// Probes may repeat indefinitely on one connection, or check all services concurrently.
func TestHealthProbesStayWithinPreAuthLimits(t *testing.T) {
	r := newTestEnv(t, nil)
	newKeyring(t, r.Server)
	ctx := testCtx(t)
	// A fixed window disables the client's pings, so the test cannot depend on them to release
	// reserved bytes.
	health := healthpb.NewHealthClient(dial(t, r.Server, grpc.WithInitialConnWindowSize(1<<20),
		grpc.WithInitialWindowSize(1<<20)))
	for i := range 4000 {
		if _, err := health.Check(ctx, &healthpb.HealthCheckRequest{}); err != nil {
			t.Fatalf("probe %d: %v", i, err)
		}
	}
	services := r.grpc.GetServiceInfo()
	for range 20 {
		var wg sync.WaitGroup
		for service := range services {
			wg.Go(func() {
				_, err := health.Check(ctx, &healthpb.HealthCheckRequest{Service: service})
				if err != nil && status.Code(err) != codes.NotFound {
					t.Errorf("%s: %v", service, err)
				}
			})
		}
		wg.Wait()
	}
}
