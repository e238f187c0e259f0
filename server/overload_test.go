package server

import (
	"bufio"
	"context"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/proto/clocktest"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/capacity"
)

func TestOverloadIsRetryableOnEveryProtocol(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	r.fake.hook(func(f *fakeBackend) {
		f.onMutate = func(context.Context, []graph.Mutation) ([]graph.MutationResult, error) {
			return nil, admission.ErrOverloaded
		}
		f.onEdit = func([]graph.CounterEdit) ([]graph.EditResult, error) { return nil, admission.ErrOverloaded }
	})
	_, err := r.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{Mutations: bigBatch(1)})
	wantError(t, err, codes.ResourceExhausted, "OVERLOADED", "")

	got := doHTTP(t, r.Server, "POST", "/v1/edges", likeJSON)
	wantHTTPError(t, got, 429, "OVERLOADED", "")
	if got.header.Get("Retry-After") != "1" || got.field("details", 1, "retry_delay") != "1s" {
		t.Errorf("no RetryInfo: %v %s", got.header, got.text)
	}

	conn, err := net.Dial("tcp", r.RESPAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := conn.Write([]byte("INCR k\r\n")); err != nil {
		t.Fatal(err)
	}
	if line, err := bufio.NewReader(conn).ReadString('\n'); !strings.HasPrefix(line, "-TRYAGAIN ") {
		t.Errorf("Redis protocol: %q, %v", line, err)
	}
}

func TestFrequentRejectionsAreDelayedWithoutHoldingCapacity(t *testing.T) {
	metrics := newCallMetrics(newRegistry())
	clocktest.Run(t, func(t *testing.T) {
		c := newTestInterceptor(t, Defaults(), metrics)
		c.serving.Store(true)
		ctx := context.WithValue(t.Context(), callerKey{}, (*auth.Caller)(nil))
		info := &grpc.UnaryServerInfo{FullMethod: pb.Graph_MutateEdges_FullMethodName}
		reject := func(context.Context, any) (any, error) { return nil, admission.ErrOverloaded }
		const writers = 200
		responses := make(chan error, writers)
		for range writers {
			go func() {
				_, err := c.unary(ctx, &pb.MutateEdgesRequest{Mutations: bigBatch(1)}, info, reject)
				responses <- err
			}()
		}
		synctest.Wait()
		if n := len(responses); n == 0 || n > writers/2 {
			t.Errorf("%d of %d rejections were immediate, want only the first ones", n, writers)
		}
		if calls, bytes := c.shared.calls.Used(), c.shared.requestBytes.Used(); calls != 0 || bytes != 0 {
			t.Errorf("delayed rejections hold %d calls and %d bytes", calls, bytes)
		}
		start := time.Now()
		c.stop()
		for range writers {
			wantError(t, <-responses, codes.ResourceExhausted, "OVERLOADED", "")
		}
		if elapsed := time.Since(start); elapsed != 0 {
			t.Errorf("delayed rejections held up the shutdown for %v", elapsed)
		}
	})
}

func TestWritesLeaveRoomForPointReads(t *testing.T) {
	r, ctx := newTestEnv(t, func(c *Config) { c.Limits.MaxCalls = 8 }), testCtx(t)
	release, settled := make(chan struct{}), make(chan struct{}, 16)
	r.fake.hook(func(f *fakeBackend) {
		f.onMutate = func(context.Context, []graph.Mutation) ([]graph.MutationResult, error) {
			settled <- struct{}{}
			<-release
			return make([]graph.MutationResult, 1), nil
		}
	})
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(release)
	for range 8 {
		wg.Go(func() {
			_, _ = r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(1, 2)})
			settled <- struct{}{}
		})
		<-settled // The write is blocked or was rejected.
	}
	others := r.interceptor.shared.requestBytes.Share(capacity.Group("others"), capacity.Write)
	others.Force(int64(r.cfg.Limits.MaxCallBytes))
	if _, err := r.graph.HasEdge(ctx, hasRequest); err != nil {
		t.Errorf("point read while writes exhaust the limits: %v", err)
	}
}
