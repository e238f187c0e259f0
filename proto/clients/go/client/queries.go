package client

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"google.golang.org/grpc"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// errLabelFilter prevents a query from silently ignoring a label that its request cannot carry.
var errLabelFilter = fmt.Errorf("liana: %w: set operations and traversals cannot filter by label", ErrInvalid)

// Member is a vertex in the result of a set operation.
type Member struct {
	Vertex Vertex
	// TimeA and TimeB are the times of the vertex's edges in lists a and b. Each is zero if that list
	// lacks the vertex.
	TimeA, TimeB time.Time
}

func fromMembers(members []*pb.SetMember) []Member {
	return convert(members, func(m *pb.SetMember) Member {
		return Member{Vertex{m.Type, m.Id}, fromMicros(m.GetATime()), fromMicros(m.GetBTime())}
	})
}

// Intersect iterates over the vertices that are in both lists. They are ordered by the time of
// their edges in the shorter list, newest first.
func (c *Client) Intersect(ctx context.Context, a, b List) iter.Seq2[Member, error] {
	return c.combine(ctx, pb.SetOp_INTERSECTION, a, b)
}

// Difference iterates over the vertices that are in a but not in b, newest first.
func (c *Client) Difference(ctx context.Context, a, b List) iter.Seq2[Member, error] {
	return c.combine(ctx, pb.SetOp_DIFFERENCE, a, b)
}

// Union iterates over the vertices that are in either list. The lists must not have a time range.
func (c *Client) Union(ctx context.Context, a, b List) iter.Seq2[Member, error] {
	return c.combine(ctx, pb.SetOp_UNION, a, b)
}

func (c *Client) combine(ctx context.Context, op pb.SetOp, a, b List) iter.Seq2[Member, error] {
	return paginate(func(token string, size int32) ([]Member, string, error) {
		if a.Label != "" || b.Label != "" {
			return nil, "", errLabelFilter
		}
		req := &pb.CombineListsRequest{Op: op, A: a.proto(), B: b.proto(), PageToken: token, PageSize: size}
		resp, err := read(ctx, c, c.graph.CombineLists, req, &req.Consistency)
		return fromMembers(resp.GetMembers()), resp.GetNextPageToken(), err
	})
}

// Intersection holds the newest members of an intersection.
type Intersection struct {
	Members []Member
	// More is true if there may be more members.
	More bool
}

// IntersectMany computes one intersection of lists a and b for each of up to 1,000 vertices, using
// that vertex as b.Vertex. limit caps the members of each result. For example, it finds the friends
// who liked each note of a feed.
func (c *Client) IntersectMany(ctx context.Context, a, b List, vertices []Vertex, limit int) ([]Intersection, error) {
	if b.NeighborType != "" {
		return nil, fmt.Errorf("liana: %w: b.NeighborType is not supported; set a.NeighborType instead", ErrInvalid)
	}
	if a.Label != "" || b.Label != "" {
		return nil, errLabelFilter
	}
	if len(vertices) == 0 {
		return nil, nil
	}
	req := &pb.IntersectManyRequest{
		A: a.proto(), Vertices: vertexBatch(vertices), Type: b.Type, Direction: direction(b.Incoming),
		Window: window(b.Since, b.Until, b.Allow1970), Limit: toInt32(limit),
	}
	resp, err := read(ctx, c, c.graph.IntersectMany, req, &req.Consistency)
	return convert(resp.GetResults(), func(r *pb.IntersectManyResult) Intersection {
		return Intersection{fromMembers(r.Members), r.More}
	}), err
}

// Traversal describes a breadth-first search.
type Traversal struct {
	Start Vertex
	// Steps has one element per hop. If Depth exceeds len(Steps), the last step repeats.
	Steps []Step
	Depth int
	// Limit is the maximum number of vertices to return. The default is 10,000.
	Limit int
	// MaxEdges is the maximum number of edges to read. The default is 1,000,000.
	MaxEdges int
}

// Step selects the edges that one hop follows. It cannot filter them by label.
type Step struct {
	Edges        ListKind
	Order        Order
	Since, Until time.Time
	// Allow1970 accepts a Since or Until before 1971.
	Allow1970 bool
	// Limit is the maximum number of edges to follow from each vertex. The default is 1,000.
	Limit int
}

func (s Step) proto() *pb.Step {
	return &pb.Step{
		Type: s.Edges.Type, Direction: direction(s.Edges.Incoming), NeighborType: s.Edges.NeighborType,
		Order: pb.Order(s.Order), Window: window(s.Since, s.Until, s.Allow1970), Limit: toInt32(s.Limit),
	}
}

// Reached is a vertex that a traversal found after Depth hops, as a neighbor of From.
type Reached struct {
	Vertex, From Vertex
	Depth        int
}

// Traverse returns each reachable vertex once, sorted by depth, and reports whether a limit
// truncated the result.
func (c *Client) Traverse(ctx context.Context, t Traversal) (vertices []Reached, truncated bool, err error) {
	if slices.ContainsFunc(t.Steps, func(s Step) bool { return s.Edges.Label != "" }) {
		return nil, false, errLabelFilter
	}
	req := &pb.TraverseRequest{
		Start: t.Start.proto(), Steps: convert(t.Steps, Step.proto),
		Depth: toInt32(t.Depth), Limit: toInt32(t.Limit), MaxEdges: toInt32(t.MaxEdges),
	}
	// An interrupted Traverse stream cannot be resumed, so each retry restarts the traversal from the
	// beginning.
	collect := func(
		ctx context.Context, req *pb.TraverseRequest, _ ...grpc.CallOption,
	) (end *pb.TraverseEnd, err error) {
		for call := c.conn.newCall(pb.Graph_Traverse_FullMethodName, nil); ; {
			vertices, end, err = c.traverseOnce(ctx, req)
			if e, ok := asError(err); !ok || !e.temporary() || !call.wait(ctx, e) {
				return end, err
			}
		}
	}
	end, err := read(ctx, c, collect, req, &req.Consistency)
	return vertices, len(end.GetTruncations()) > 0, err
}

func (c *Client) traverseOnce(ctx context.Context, req *pb.TraverseRequest) ([]Reached, *pb.TraverseEnd, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var vertices []Reached
	stream, err := c.graph.Traverse(ctx, req)
	for err == nil {
		var resp *pb.TraverseResponse
		resp, err = stream.Recv()
		for _, v := range resp.GetVertices() {
			vertices = append(vertices, Reached{fromVertex(v.Vertex), fromVertex(v.From), int(v.Depth)})
		}
		if resp.GetEnd() != nil {
			_, _ = stream.Recv() // Wait for the status, so that the server does not count a canceled call.
			return vertices, resp.End, nil
		}
	}
	return nil, nil, err
}
