package spring

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	collectorpb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"
)

type spanID struct{ trace, span string }

type span struct {
	name   string // with the name of the service as a prefix
	parent spanID
}

// collector receives the spans of the service and of the nodes over OTLP.
type collector struct {
	collectorpb.UnimplementedTraceServiceServer
	addr string

	mu    sync.Mutex
	spans map[spanID]span
}

func startCollector(t *testing.T) *collector {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	c := &collector{addr: listener.Addr().String(), spans: map[spanID]span{}}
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
		var service string
		for _, attribute := range resource.GetResource().GetAttributes() {
			if attribute.GetKey() == "service.name" {
				service = attribute.GetValue().GetStringValue()
			}
		}
		for _, scope := range resource.GetScopeSpans() {
			for _, s := range scope.GetSpans() {
				id := spanID{string(s.GetTraceId()), string(s.GetSpanId())}
				parent := spanID{id.trace, string(s.GetParentSpanId())}
				c.spans[id] = span{service + ": " + s.GetName(), parent}
			}
		}
	}
	return &collectorpb.ExportTraceServiceResponse{}, nil
}

// paths returns, for each span, its name after those of its ancestors.
func (c *collector) paths() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var paths []string
	for _, s := range c.spans {
		path := s.name
		for up := c.spans[s.parent]; up.name != ""; up = c.spans[up.parent] {
			path = up.name + " > " + path
		}
		paths = append(paths, path)
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// frames returns the number of multiplexed messages that the nodes have received.
func (s *system) frames(t *testing.T) (total float64) {
	for _, n := range s.cluster.Nodes {
		frames, err := n.Metric("liana_grpc_frames_total")
		must(t, err)
		total += frames
	}
	return total
}

// No earlier part requests an author, so the trace can only be from this request.
func (s *system) testTrace(t *testing.T) {
	before := s.frames(t)
	must(t, s.user("").get("/authors/1", new(any)))
	if s.frames(t) == before {
		t.Error("the traced call was not multiplexed")
	}
	const method = "liana.v1.Counters/BatchGet"
	const want = "likes: http get /authors/{id} > likes: " + method + " > lianad: " + method
	poll.UntilSuccess(t, "one trace spans the handler, the client and the node", func() error {
		if got := s.collector.paths(); !slices.Contains(got, want) {
			return fmt.Errorf("want %s, got:\n%s", want, strings.Join(got, "\n"))
		}
		return nil
	})
}
