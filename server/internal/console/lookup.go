package console

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// edgeLookup holds the form that looks up one edge, and its result.
type edgeLookup struct {
	Src, Type, Dst string
	Ends           []target // the source and the destination, or nil if there was no lookup
	Found          *pb.Edge // nil if the edge does not exist
}

// lookUpEdge fills in the result of l.
func (c *Console) lookUpEdge(ctx context.Context, l *edgeLookup) error {
	src, err := parseVertex(l.Src)
	if err != nil {
		return err
	}
	dst, err := parseVertex(l.Dst)
	if err != nil {
		return err
	}

	got, err := c.graph.GetEdge(ctx, &pb.GetEdgeRequest{Src: src, Type: l.Type, Dst: dst})
	if err != nil && status.Code(err) != codes.NotFound {
		return err
	}

	l.Ends, l.Found = []target{vertexTarget(src), vertexTarget(dst)}, got.GetEdge()
	return nil
}

// lookUpCounter returns the counter with a free-form key, which need not be valid UTF-8.
func (c *Console) lookUpCounter(ctx context.Context, key string) (*pb.Counter, error) {
	got, err := c.counters.Get(ctx, &pb.GetCounterRequest{Counter: &pb.CounterRef{BinaryKey: []byte(key)}})
	if err != nil {
		return nil, err
	}
	return got.GetCounters()[0], nil
}
