package conformance

import (
	"context"
	"fmt"
	"net"
	"sync"
	"testing"

	collectorpb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"
)

// A collector counts the spans that the nodes export.
type collector struct {
	collectorpb.UnimplementedTraceServiceServer
	addr string

	mu    sync.Mutex
	spans map[spanKey]int64
}

type spanKey struct{ traceparent, name string }

func startCollector(t *testing.T) *collector {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "200") // By default, a node holds its spans for 5 s.
	c := &collector{addr: listener.Addr().String(), spans: map[spanKey]int64{}}
	server := grpc.NewServer()
	collectorpb.RegisterTraceServiceServer(server, c)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return c
}

func (c *collector) Export(
	_ context.Context, req *collectorpb.ExportTraceServiceRequest,
) (*collectorpb.ExportTraceServiceResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, resource := range req.GetResourceSpans() {
		for _, scope := range resource.GetScopeSpans() {
			for _, span := range scope.GetSpans() {
				traceparent := fmt.Sprintf("00-%x-%x-01", span.GetTraceId(), span.GetParentSpanId())
				c.spans[spanKey{traceparent, span.GetName()}]++
			}
		}
	}
	return &collectorpb.ExportTraceServiceResponse{}, nil
}

func (c *collector) await(a actor, key spanKey, want int64) {
	a.t.Helper()
	a.eventually(fmt.Sprintf("the node exports %d spans of %s in the client's trace", want, key.name), func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.spans[key] >= want
	})
}

// The node's span of each call is a child of the observer's span, and the calls are still multiplexed.
func testTracing(sc *scenario, c *collector) {
	const burst = 8
	nodes := sc.cluster.Nodes[:1]
	sc.inTurn(func(a actor) {
		traceparent := fmt.Sprintf("00-%032x-%016x-01", a.firstID, a.firstID+1)
		a = a.connect(request{Addrs: []string{nodes[0].Addr}, Traceparent: traceparent})
		frames := a.metric(nodes, "liana_grpc_frames_total")
		var calls int64
		a.eventually("the client multiplexes observed calls", func() bool {
			concurrently(burst, func(int) { a.call(a.incr(1)) })
			calls += burst
			// The blocking Python client never multiplexes.
			return a.driver.Name == "python-sync" || a.metric(nodes, "liana_grpc_frames_total") > frames
		})
		a.wantError(a.edge("has", 1, "unknown", 1), "invalid", "")
		a.eventually("the observer sees the end of each call once", func() bool {
			return a.call(request{Op: "observed"}).Calls == calls+1
		})
		// A span is exported when it ends, and this watch ends at once.
		a.wantError(request{Op: "watch", Type: "unknown"}, "invalid", "")
		c.await(a, spanKey{traceparent, "liana.v1.Counters/IncrBy"}, calls)
		c.await(a, spanKey{traceparent, "liana.v1.Changes/Watch"}, 1)
	})
}
