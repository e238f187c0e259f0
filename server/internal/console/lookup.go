package console

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// edgeLookup holds the form that looks up one edge, and its result.
type edgeLookup struct {
	Src, Type, Dst string
	Ends           []target       // the source and the destination, or nil if there was no lookup
	Found          *pb.Edge       // nil if the edge cannot be read
	Concealed      []concealedEnd // the ends whose state could explain that
}

// concealedEnd is a vertex that has hidden edges.
type concealedEnd struct{ Name, State string }

// lookUpEdge fills in the result of l.
func (c *Console) lookUpEdge(ctx context.Context, schema *graph.Schema, l *edgeLookup) error {
	src, err := parseVertex(schema, l.Src)
	if err != nil {
		return err
	}
	dst, err := parseVertex(schema, l.Dst)
	if err != nil {
		return err
	}

	got, err := c.graph.GetEdge(ctx, &pb.GetEdgeRequest{Src: src, Type: l.Type, Dst: dst})
	if err != nil && status.Code(err) != codes.NotFound {
		return err
	}

	if err != nil {
		if l.Concealed, err = c.findConcealed(ctx, src, dst); err != nil {
			return err
		}
	}

	l.Ends, l.Found = []target{vertexTarget(src), vertexTarget(dst)}, got.GetEdge()
	return nil
}

// findConcealed returns those of the vertices that have hidden edges.
func (c *Console) findConcealed(ctx context.Context, vertices ...*pb.Vertex) (ends []concealedEnd, _ error) {
	for _, v := range vertices {
		job, err := c.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: v})
		if err != nil {
			return nil, err
		}

		switch job.GetState() {
		case pb.VertexState_VERTEX_HIDING, pb.VertexState_VERTEX_HIDDEN, pb.VertexState_VERTEX_UNHIDING:
			ends = append(ends, concealedEnd{formatVertex(v), formatState(job.GetState())})
		}
	}
	return ends, nil
}

// lookUpCounter returns the counter with a free-form key, which need not be valid UTF-8.
func (c *Console) lookUpCounter(ctx context.Context, key string) (*pb.Counter, error) {
	got, err := c.counters.Get(ctx, &pb.GetCounterRequest{Counter: &pb.CounterRef{BinaryKey: []byte(key)}})
	if err != nil {
		return nil, err
	}
	return got.GetCounters()[0], nil
}
