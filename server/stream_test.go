package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

func sendBatch(t *testing.T, s pb.Graph_StreamMutationsClient, sequence uint64, edges ...*pb.Edge) {
	t.Helper()
	req := &pb.StreamMutationsRequest{Sequence: sequence}
	for _, e := range edges {
		req.Mutations = append(req.Mutations, &pb.Mutation{
			Op: pb.MutationOp_ADD, Type: e.Type, SrcId: e.Src.GetId(), DstId: e.Dst.GetId(), Time: e.Time,
		})
	}
	if err := s.Send(req); err != nil && !errors.Is(err, io.EOF) { // After EOF, Recv returns the error.
		t.Fatal(err)
	}
}

func TestStreamAppliesBatchesInOrder(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	var last atomic.Uint64
	var running atomic.Int32
	r.fake.hook(func(f *fakeBackend) {
		f.onMutate = func(_ context.Context, ms []graph.Mutation) ([]graph.MutationResult, error) {
			if running.Add(1) != 1 {
				t.Error("two batches of a stream ran concurrently")
			}
			for _, m := range ms {
				if before := last.Swap(m.Dst); m.Dst != before+1 {
					t.Errorf("batch %d after %d", m.Dst, before)
				}
			}
			running.Add(-1)
			return slices.Repeat([]graph.MutationResult{{Outcome: graph.Changed, Changed: true}}, len(ms)), nil
		}
	})
	stream, err := r.graph.StreamMutations(ctx)
	if err != nil {
		t.Fatal(err)
	}
	const n = 2000
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := range uint64(n) {
			sendBatch(t, stream, 100+i, like(1, i+1))
		}
		if err := stream.CloseSend(); err != nil {
			t.Error(err)
		}
	})
	for i := range uint64(n) {
		resp, err := stream.Recv()
		if err != nil || resp.Sequence != 100+i || resp.Outcomes[0] != pb.Outcome_CHANGED {
			t.Fatalf("response %d: %v, %v", i, resp, err)
		}
	}
	if _, err := stream.Recv(); err != io.EOF {
		t.Errorf("end: %v", err)
	}
	wg.Wait()
}

// Batches 1 to 4 arrive while batch 0 is being written. Batch n has n+1 mutations, and the backend
// fails the last of them.
func TestStreamCommitsWaitingBatchesTogether(t *testing.T) {
	for name, c := range map[string]struct {
		edit       func(third *pb.StreamMutationsRequest)
		wantWrites []int
		wantAcks   uint64
	}{
		"valid":           {func(*pb.StreamMutationsRequest) {}, []int{1, 14}, 5},
		"other wait mode": {func(r *pb.StreamMutationsRequest) { r.Wait = pb.Wait_FORWARD }, []int{1, 5, 4, 5}, 5},
		"invalid":         {func(r *pb.StreamMutationsRequest) { r.Mutations[1].DstId = "x" }, []int{1, 2, 3}, 3},
	} {
		t.Run(name, func(t *testing.T) {
			r := newTestEnv(t, nil)
			release, writes := make(chan struct{}), make(chan int, 10)
			r.fake.hook(func(f *fakeBackend) {
				f.onMutate = func(_ context.Context, ms []graph.Mutation) ([]graph.MutationResult, error) {
					writes <- len(ms)
					<-release
					results := slices.Repeat([]graph.MutationResult{{Outcome: graph.Changed}}, len(ms))
					for i, m := range ms {
						if m.ID.Sequence != m.Src+1 || uint64(m.ID.Ordinal) != m.Dst {
							t.Errorf("mutation %d of batch %d has the ID %+v", m.Dst, m.Src, m.ID)
						}
						if m.Src == m.Dst {
							results[i] = graph.MutationResult{Outcome: graph.Failed, Err: graph.ErrHidden}
						}
						results[i].Quota = graph.QuotaStatus{Remaining: int64(m.Dst), ResetAt: int64(m.Src + 1)}
					}
					return results, nil
				}
			})
			stream, err := r.graph.StreamMutations(testCtx(t))
			if err != nil {
				t.Fatal(err)
			}
			var sent int64
			for n := range uint64(6) { // Batch 5 is invalid. Once it has arrived, the others are queued.
				req := &pb.StreamMutationsRequest{Sequence: n, Writer: &pb.WriterCall{IdLow: n + 1, Sequence: n + 1}}
				for i := range (n + 1) % 6 {
					req.Mutations = append(req.Mutations,
						&pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: fmt.Sprint(n), DstId: fmt.Sprint(i)})
				}
				switch n {
				case 3:
					c.edit(req)
				case 5:
					req.Token = "bad"
				}
				if err := stream.Send(req); err != nil {
					t.Fatal(err)
				}
				sent += int64(proto.Size(req))
				poll.Until(t, "the batch", func() bool {
					return len(writes) == 1 && r.interceptor.shared.requestBytes.Used() == sent
				})
			}
			close(release)
			for n := range c.wantAcks {
				resp, err := stream.Recv()
				if err != nil || resp.Sequence != n || len(resp.Outcomes) != int(n+1) ||
					resp.Outcomes[n] != pb.Outcome_FAILED ||
					len(resp.Errors) != 1 || resp.Errors[0].Index != uint32(n) {
					t.Fatalf("response %d: %v, %v", n, resp, err)
				}
				last := resp.Quotas[uint32(n)]
				if len(resp.Quotas) != int(n+1) || last.GetRemaining() != int64(n) || last.GetResetAt() != int64(n+1) {
					t.Errorf("response %d has the quotas %v", n, resp.Quotas)
				}
			}
			_, err = stream.Recv()
			field := map[uint64]string{3: "mutations[1].dst_id", 5: "token"}[c.wantAcks]
			if got := wantError(t, err, codes.InvalidArgument, "INVALID_FIELD",
				field).Metadata["sequence"]; got != fmt.Sprint(c.wantAcks) {
				t.Errorf("batch %s was rejected, want %d", got, c.wantAcks)
			}
			var got []int
			for len(writes) > 0 {
				got = append(got, <-writes)
			}
			if !slices.Equal(got, c.wantWrites) {
				t.Errorf("got writes of %v mutations, want %v", got, c.wantWrites)
			}
			poll.Until(t, "the release of all memory",
				func() bool { return r.interceptor.shared.requestBytes.Used() == 0 })
		})
	}
}

// Flow control blocks a fast client. The server holds the current group of batches, the next one, and the
// contents of the flow control window.
func TestStreamAppliesBackpressure(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	release, started := make(chan struct{}), make(chan struct{}, 1000)
	r.fake.hook(func(f *fakeBackend) {
		f.onMutate = func(_ context.Context, ms []graph.Mutation) ([]graph.MutationResult, error) {
			started <- struct{}{}
			<-release
			return make([]graph.MutationResult, len(ms)), nil
		}
	})
	stream, err := r.graph.StreamMutations(ctx)
	if err != nil {
		t.Fatal(err)
	}
	edges := make([]*pb.Edge, 1000)
	for i := range edges {
		edges[i] = like(1, uint64(i+1))
	}
	var sent atomic.Int32
	var wg sync.WaitGroup
	const n = 200
	wg.Go(func() {
		for i := range uint64(n) {
			sendBatch(t, stream, i, edges...)
			sent.Add(1)
		}
	})
	<-started
	time.Sleep(200 * time.Millisecond)
	if got := sent.Load(); got >= n/2 {
		t.Errorf("the client sent %d batches while the first was blocked", got)
	}
	close(release)
	for range n {
		if _, err := stream.Recv(); err != nil {
			t.Fatal(err)
		}
	}
	wg.Wait()
}

func TestRejectedBatchEndsStream(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	stream, err := r.graph.StreamMutations(ctx)
	if err != nil {
		t.Fatal(err)
	}
	sendBatch(t, stream, 1, like(1, 1))
	sendBatch(t, stream, 2, like(1, 2), like(1, graph.MaxID+1))
	sendBatch(t, stream, 3, like(1, 3))
	if resp, err := stream.Recv(); err != nil || resp.Sequence != 1 {
		t.Fatalf("first response = %v, %v; want sequence 1", resp, err)
	}
	_, err = stream.Recv()
	info := wantError(t, err, codes.InvalidArgument, "INVALID_FIELD", "mutations[1].dst_id")
	if info.Metadata["sequence"] != "2" {
		t.Errorf("unexpected error metadata: %v", info.Metadata)
	}
	if len(r.fake.edges) != 1 {
		t.Errorf("got %d edges, want 1: batches after a rejected one must not be applied", len(r.fake.edges))
	}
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
	busy, err := r.graph.StreamMutations(ctx)
	if err != nil {
		t.Fatal(err)
	}
	sendBatch(t, busy, 1, like(1, 1))
	checkStream, err := r.admin.Check(ctx, &pb.CheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	var idle []pb.Graph_StreamMutationsClient
	for range 50 {
		s, err := r.graph.StreamMutations(ctx)
		if err != nil {
			t.Fatal(err)
		}
		idle = append(idle, s)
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
	for range 22 {
		<-entered
	}
	sendBatch(t, busy, 2, like(1, 2)) // This batch is read ahead but never applied.
	poll.Until(t, "all streams", func() bool {
		return r.interceptor.shared.streams.Used() == 52 && r.interceptor.shared.publicStreams.Used() == 2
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
	if resp, err := busy.Recv(); err != nil || resp.Sequence != 1 {
		t.Errorf("the batch in flight: %v, %v", resp, err)
	}
	_, err = busy.Recv()
	wantError(t, err, codes.Unavailable, "STOPPING", "")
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
