package server

import (
	"context"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// openWatch starts a watch and waits for its first message.
func openWatch(ctx context.Context, t *testing.T, conn grpc.ClientConnInterface) pb.Changes_WatchClient {
	t.Helper()
	stream, err := pb.NewChangesClient(conn).Watch(ctx, &pb.WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); err != nil {
		t.Fatal(err)
	}
	return stream
}

// The server stops while it has idle streams, long-running streams and writes in flight.
func TestStopCompletesCallsAndEndsStreams(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	release, entered := make(chan struct{}), make(chan struct{}, 100)
	r.fake.hook(func(f *fakeBackend) {
		f.onMutate = func(_ context.Context, ms []graph.Mutation) ([]graph.MutationResult, error) {
			entered <- struct{}{}
			<-release
			return []graph.MutationResult{{Outcome: graph.Changed, Changed: true}}, nil
		}
		f.onCheck = func(ctx context.Context, _ func(check.Progress)) (check.Report, error) {
			entered <- struct{}{}
			<-ctx.Done()
			return check.Report{}, ctx.Err()
		}
	})
	var wg sync.WaitGroup
	for i := range uint64(20) { // writes in flight
		wg.Go(func() {
			if resp, err := r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(i+1, 1)}); err != nil || !resp.Changed {
				t.Errorf("a write in flight: %v, %v", resp, err)
			}
		})
	}
	checkStream, err := r.admin.Check(ctx, &pb.CheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	var idle []pb.Changes_WatchClient
	for range 50 {
		idle = append(idle, openWatch(ctx, t, r.conn))
	}
	watch, err := healthpb.NewHealthClient(r.conn).Watch(ctx, &healthpb.HealthCheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if h, err := watch.Recv(); err != nil || h.Status != healthpb.HealthCheckResponse_SERVING {
		t.Fatalf("health: %v, %v", h, err)
	}
	reflect, err := reflectionpb.NewServerReflectionClient(r.conn).ServerReflectionInfo(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for range 21 {
		<-entered
	}
	poll.Until(t, "all streams", func() bool {
		return r.interceptor.shared.streams.Used() == 51 && r.interceptor.shared.publicStreams.Used() == 2
	})

	stopped := make(chan error, 1)
	start := time.Now()
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		stopped <- r.Stop(ctx)
	}()
	if h, err := watch.Recv(); err != nil || h.Status != healthpb.HealthCheckResponse_NOT_SERVING {
		t.Errorf("health while stopping: %v, %v", h, err)
	}
	for _, s := range idle {
		_, err := s.Recv()
		wantError(t, err, codes.Unavailable, "STOPPING", "")
	}
	_, err = checkStream.Recv()
	wantError(t, err, codes.Unavailable, "STOPPING", "")
	_, err = reflect.Recv()
	wantError(t, err, codes.Unavailable, "STOPPING", "")
	_, err = watch.Recv()
	wantError(t, err, codes.Unavailable, "STOPPING", "")
	select {
	case err := <-stopped:
		t.Fatalf("stopped with writes in flight: %v", err)
	case <-time.After(50 * time.Millisecond):
	}
	close(release)
	wg.Wait()
	if err := <-stopped; err != nil {
		t.Errorf("stop: %v", err)
	}
	if elapsed := time.Since(start); elapsed > promptLimit {
		t.Errorf("Stop took too long: %v", elapsed)
	}
	if _, err := r.graph.HasEdge(ctx, hasRequest); status.Code(err) != codes.Unavailable {
		t.Errorf("call after Stop: got %v, want Unavailable", err)
	}
}

func TestStopTimeoutCancelsCalls(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	r.fake.hook(func(f *fakeBackend) {
		f.onRead = func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
	})
	var wg sync.WaitGroup
	wg.Go(func() {
		if _, err := r.graph.HasEdge(ctx, hasRequest); err == nil {
			t.Error("the call succeeded, want it canceled")
		}
	})
	poll.Until(t, "the call", func() bool { return r.interceptor.shared.calls.Used() == 1 })
	short, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	if err := r.Stop(short); err == nil {
		t.Error("Stop returned nil although it canceled a call")
	}
	wg.Wait()
}
