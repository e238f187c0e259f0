package e2e

import (
	"bytes"
	"context"
	"net"
	"regexp"
	"sync"
	"syscall"
	"testing"

	"github.com/redis/go-redis/v9"
	collectorpb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"

	"github.com/lianadb/liana/server/testenv"
)

// collector is a fake OpenTelemetry collector.
type collector struct {
	collectorpb.UnimplementedTraceServiceServer
	addr string

	mu    sync.Mutex
	spans []*tracepb.Span
}

func startCollector(t *testing.T) *collector {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c, s := &collector{addr: l.Addr().String()}, grpc.NewServer(grpc.WaitForHandlers(true))
	collectorpb.RegisterTraceServiceServer(s, c)
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	t.Cleanup(func() {
		s.Stop()
		<-served
	})
	return c
}

func (c *collector) Export(
	_ context.Context, req *collectorpb.ExportTraceServiceRequest,
) (*collectorpb.ExportTraceServiceResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range req.GetResourceSpans() {
		for _, s := range r.GetScopeSpans() {
			c.spans = append(c.spans, s.GetSpans()...)
		}
	}
	return &collectorpb.ExportTraceServiceResponse{}, nil
}

// parentOf returns the parent of a span, or nil for a root span.
func (c *collector) parentOf(s *tracepb.Span) *tracepb.Span {
	for _, p := range c.spans {
		if bytes.Equal(p.GetSpanId(), s.GetParentSpanId()) && bytes.Equal(p.GetTraceId(), s.GetTraceId()) {
			return p
		}
	}
	return nil
}

// One trace spans a request from the gateway to the Raft log of the shard leader. The slow call log
// lists the same steps.
func TestTracesAndSlowCallLogListSteps(t *testing.T) {
	c := startCollector(t)
	cfg := testenv.WriteFile(t, "liana.yaml",
		"slow_call_threshold: 1ns\ntracing:\n  endpoint: "+c.addr+"\n  sample_ratio: 1\n")
	storage := startDaemon(t, t.TempDir(), "--config", cfg)
	gateway := launch(t,
		testenv.StartArgs(t.TempDir(), "--config", cfg, "--join", storage.info["peer"], "--roles", "gateway")...,
	).daemon()
	gateway.addLike(1, 7)
	storage.addLike(2, 7)
	r := redis.NewClient(&redis.Options{Addr: storage.info["resp"]})
	defer r.Close()
	if err := r.Incr(context.Background(), "k").Err(); err != nil {
		t.Fatal(err)
	}
	for _, d := range []*daemon{gateway, storage} {
		d.signal(syscall.SIGTERM)
		d.wantExit(exitOK)
	}
	if log := storage.stderr.String(); !regexp.MustCompile(
		`slow call.*AddEdge.*steps_ms="storage \d+\.\d-\d+\.\d, log \d+\.\d-\d+\.\d, inverses `).MatchString(log) {
		t.Errorf("no steps in the log of slow calls:\n%s", log)
	}
	log := storage.stderr.String()
	incr := `slow call.*method="resp incr".*steps_ms="storage \d+\.\d-\d+\.\d, log \d+\.\d-\d+\.\d".*commands=1`
	if !regexp.MustCompile(incr).MatchString(log) {
		t.Errorf("no steps of a Redis command in the log of slow calls:\n%s", log)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	remoteSpans := 0
	for _, s := range c.spans {
		if s.GetName() != "log" {
			continue
		}
		path := ""
		for up := s; up != nil; up = c.parentOf(up) {
			path = up.GetName() + " > " + path
		}
		if regexp.MustCompile(`^liana\.v1\.Graph/AddEdge > [0-9a-f-]{36} > log > $`).MatchString(path) {
			remoteSpans++
		}
	}
	if remoteSpans != 1 {
		t.Errorf("got %d remote log spans under the gateway's request, want 1; spans: %v", remoteSpans, c.spans)
	}
}
