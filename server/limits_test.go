package server

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// bigBatch returns about 40,000 bytes of mutations.
func bigBatch(src uint64) []*pb.Mutation {
	ms := make([]*pb.Mutation, 50)
	for i := range ms {
		ms[i] = &pb.Mutation{
			Op: pb.MutationOp_ADD, Type: "like", SrcId: pb.FormatID(src), DstId: pb.FormatID(uint64(i + 1)),
			Properties: map[string]string{"k": strings.Repeat("v", 750)},
		}
	}
	return ms
}

// newEnvWithRoomForOneBatch starts a server whose byte budget fits only one bigBatch. Batches from
// source 1 block until release is closed, and batches from source 13 panic.
func newEnvWithRoomForOneBatch(t *testing.T) (r *testEnv, release chan struct{}) {
	r = newTestEnv(t, func(c *Config) {
		c.Limits.MaxMessageBytes, c.Limits.MaxCallBytes = minMessageBytes, minMessageBytes
	})
	release = make(chan struct{})
	r.fake.hook(func(f *fakeBackend) {
		f.onMutate = func(ctx context.Context, ms []graph.Mutation) ([]graph.MutationResult, error) {
			switch ms[0].Src {
			case 1:
				select {
				case <-release:
				case <-ctx.Done():
				}
			case 13:
				panic("injected")
			}
			return make([]graph.MutationResult, len(ms)), nil
		}
	})
	return r, release
}

func TestRequestByteLimit(t *testing.T) {
	r, release := newEnvWithRoomForOneBatch(t)
	ctx := testCtx(t)
	big := func(src uint64) error {
		_, err := r.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{Mutations: bigBatch(src)})
		return err
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := big(1); err != nil {
			t.Errorf("a call within the limit: %v", err)
		}
	})
	poll.Until(t, "the first call", func() bool { return r.interceptor.shared.requestBytes.Used() > minMessageBytes/2 })
	info := wantError(t, big(2), codes.ResourceExhausted, "OVERLOADED", "")
	if info.Metadata["retryable"] != "true" {
		t.Errorf("unexpected error metadata: %v", info.Metadata)
	}
	if _, err := r.graph.HasEdge(ctx, hasRequest); err != nil {
		t.Errorf("a small call: %v", err)
	}
	if _, err := healthpb.NewHealthClient(r.conn).Check(ctx, &healthpb.HealthCheckRequest{}); err != nil {
		t.Errorf("health: %v", err)
	}
	close(release)
	wg.Wait()
	if err := big(2); err != nil {
		t.Errorf("call after the load ended: %v", err)
	}
	wantError(t, big(13), codes.Internal, "INTERNAL", "")
	poll.Until(t, "all request bytes to be released, even after a panic",
		func() bool { return r.interceptor.shared.requestBytes.Used() == 0 })
}

// openStalledExport starts an export that exceeds the flow control window and reads only its first
// message. It tries again, because on a busy machine even that message can exceed a short timeout.
func openStalledExport(t *testing.T, r *testEnv) (stream pb.Admin_ExportEdgesClient) {
	t.Helper()
	poll.UntilSuccess(t, "the first message of an export", func() (err error) {
		if stream, err = r.admin.ExportEdges(testCtx(t), &pb.ExportEdgesRequest{}); err != nil {
			return err
		}
		_, err = stream.Recv()
		return err
	})
	return stream
}

func addManyEdges(f *fakeBackend) {
	for i := range uint64(50_000) {
		f.seed(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: i + 1, Dst: 1, Time: 1 << 60})
	}
}

// Clients that stop reading must not block other checks and exports indefinitely.
func TestSlowConsumerIsDisconnected(t *testing.T) {
	t.Parallel()
	r := newTestEnv(t, func(c *Config) { c.Limits.RequestTimeout = time.Second })
	addManyEdges(r.fake)
	first, second := openStalledExport(t, r), openStalledExport(t, r)
	poll.Until(t, "a check to be admitted", func() bool {
		checkStream, err := r.admin.Check(testCtx(t), &pb.CheckRequest{})
		if err == nil {
			_, err = checkStream.Recv()
		}
		return err == nil
	})

	// Reading an export before its timeout would let it finish.
	poll.Until(t, "both exports to end", func() bool { return r.interceptor.shared.streams.Used() == 0 })
	for _, s := range []pb.Admin_ExportEdgesClient{first, second} {
		var err error
		for err == nil {
			_, err = s.Recv()
		}
		wantError(t, err, codes.DeadlineExceeded, "SLOW_CONSUMER", "")
	}
}

func TestStopDoesNotWaitForSlowConsumer(t *testing.T) {
	r := newTestEnv(t, nil)
	addManyEdges(r.fake)
	stream := openStalledExport(t, r)
	start := time.Now()
	stopped := make(chan struct{})
	go func() {
		stop(t, r.Server)
		close(stopped)
	}()
	<-r.interceptor.stopping.Done()
	poll.Until(t, "the export handler to return", func() bool { return r.interceptor.shared.streams.Used() == 0 })
	var err error
	for err == nil { // gRPC keeps the connection until the client has drained the stream.
		_, err = stream.Recv()
	}
	wantError(t, err, codes.Unavailable, "STOPPING", "")
	<-stopped
	if elapsed := time.Since(start); elapsed > promptLimit {
		t.Errorf("Stop took too long: %v", elapsed)
	}
}
