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

// A Combination is a set operation on two lists. [Intersect], [Difference] and [Union] return one.
type Combination struct {
	op   pb.SetOp
	a, b List
}

// Intersect selects the vertices that are in both lists. They are ordered by the time of their edges in
// list a, newest first.
func Intersect(a, b List) Combination { return Combination{pb.SetOp_INTERSECTION, a, b} }

// Difference selects the vertices that are in a but not in b, newest first.
func Difference(a, b List) Combination { return Combination{pb.SetOp_DIFFERENCE, a, b} }

// Union selects the vertices that are in either list. The lists must not have a time range.
func Union(a, b List) Combination { return Combination{pb.SetOp_UNION, a, b} }

// SetLimits limits a set operation. A zero field selects its default.
type SetLimits struct {
	// Members is the maximum size of a result. It is up to 10,000 in CombineLists (default 100), and up to 1,000
	// in IntersectMany (default 3).
	Members int
	// MaxEdges is the maximum number of edges that one call scans, up to 1,000,000 (default 100,000).
	MaxEdges int
	// IncludeCounts makes IntersectMany return the size of each intersection, for which it scans further. To count
	// another set, use CountMembers.
	IncludeCounts bool
}

// MemberPage is one page of a Combination.
type MemberPage struct {
	// Members may be empty before the last page, if the call reached SetLimits.MaxEdges.
	Members []Member
	// Next is the token of the next page, or "" after the last page.
	Next string
}

// CombineLists returns one page of a set operation. pageToken is MemberPage.Next of the previous page, or ""
// for the first page.
func (c *Client) CombineLists(
	ctx context.Context, q Combination, pageToken string, limits SetLimits,
) (MemberPage, error) {
	resp, err := c.combine(ctx, q, pageToken, limits, false)
	return MemberPage{fromMembers(resp.GetMembers()), resp.GetNextPageToken()}, err
}

// MemberCount is the size of an intersection or a difference.
type MemberCount struct {
	Count int64
	// LimitReached is true if the call reached SetLimits.MaxEdges, so that there may be more members. A call with
	// the token Next counts those.
	LimitReached bool
	Next         string
}

// CountMembers returns the size of an intersection or a difference, such as the number of mutual followers. pageToken
// is "", or MemberCount.Next of the previous call. It ignores limits.Members.
func (c *Client) CountMembers(
	ctx context.Context, q Combination, pageToken string, limits SetLimits,
) (MemberCount, error) {
	resp, err := c.combine(ctx, q, pageToken, limits, true)
	return MemberCount{resp.GetCount(), resp.GetLimitReached(), resp.GetNextPageToken()}, err
}

func (c *Client) combine(
	ctx context.Context, q Combination, pageToken string, limits SetLimits, countOnly bool,
) (*pb.CombineListsResponse, error) {
	if q.a.Label != "" || q.b.Label != "" {
		return nil, errLabelFilter
	}
	req := &pb.CombineListsRequest{
		Op:        q.op,
		A:         q.a.proto(),
		B:         q.b.proto(),
		PageToken: pageToken,
		PageSize:  toInt32(limits.Members),
		MaxEdges:  toInt32(limits.MaxEdges),
		CountOnly: countOnly,
	}
	return read(ctx, c, c.graph.CombineLists, req, &req.Consistency)
}

// Members iterates over the result of a set operation and fetches pages as needed. An error ends the iteration.
func (c *Client) Members(ctx context.Context, q Combination) iter.Seq2[Member, error] {
	return paginate(func(token string, size int32) ([]Member, string, error) {
		page, err := c.CombineLists(ctx, q, token, SetLimits{Members: int(size)})
		return page.Members, page.Next, err
	})
}

// Intersection holds the newest members of an intersection.
type Intersection struct {
	Members []Member
	// More is true if there may be more members.
	More bool
	// Count is the size of the intersection, if the call sets SetLimits.IncludeCounts.
	Count int64
	// LimitReached is true if SetLimits.MaxEdges has ended the count, so that the intersection may be larger.
	LimitReached bool
}

// IntersectMany computes one intersection of lists a and b for each of up to 1,000 vertices, using
// that vertex as b.Vertex. For example, it finds the friends who liked each note of a feed.
func (c *Client) IntersectMany(
	ctx context.Context, a, b List, vertices []Vertex, limits SetLimits,
) ([]Intersection, error) {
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
		A:             a.proto(),
		Vertices:      vertexBatch(vertices),
		Type:          b.Type,
		Direction:     direction(b.Incoming),
		Window:        window(b.Since, b.Until, b.Allow1970),
		Limit:         toInt32(limits.Members),
		MaxEdges:      toInt32(limits.MaxEdges),
		IncludeCounts: limits.IncludeCounts,
	}

	resp, err := read(ctx, c, c.graph.IntersectMany, req, &req.Consistency)
	return convert(resp.GetResults(), func(r *pb.IntersectManyResult) Intersection {
		return Intersection{fromMembers(r.Members), r.More, r.Count, r.LimitReached}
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
		Type:         s.Edges.Type,
		Direction:    direction(s.Edges.Incoming),
		NeighborType: s.Edges.NeighborType,
		Order:        pb.Order(s.Order),
		Window:       window(s.Since, s.Until, s.Allow1970),
		Limit:        toInt32(s.Limit),
	}
}

// Reached is a vertex that a traversal found after Depth hops, as a neighbor of From.
type Reached struct {
	Vertex, From Vertex
	Depth        int
}

// TraversalResult holds the vertices that a traversal found.
type TraversalResult struct {
	// Vertices has each reachable vertex once, sorted by depth.
	Vertices []Reached
	// Truncations is empty if the result is complete.
	Truncations []Truncation
	EdgesRead   int64
	// These are the limits that applied, with defaults filled in.
	StepLimits      []int
	Limit, MaxEdges int
}

// Truncation reports that a traversal reached a limit at the hop Depth.
type Truncation struct {
	Limit TraversalLimit
	Depth int
	// Vertices is the number of vertices whose edges were not read completely at that hop.
	Vertices int
}

// TraversalLimit identifies a limit of a traversal.
type TraversalLimit int32

// These constants stand for Step.Limit, Traversal.Limit and Traversal.MaxEdges.
const (
	StepLimit   = TraversalLimit(pb.TraverseTruncation_STEP_LIMIT)
	VertexLimit = TraversalLimit(pb.TraverseTruncation_VERTICES)
	EdgeLimit   = TraversalLimit(pb.TraverseTruncation_MAX_EDGES)
)

func (l TraversalLimit) String() string { return pb.TraverseTruncation_Limit(l).String() }

// Traverse runs a breadth-first search.
func (c *Client) Traverse(ctx context.Context, t Traversal) (TraversalResult, error) {
	if slices.ContainsFunc(t.Steps, func(s Step) bool { return s.Edges.Label != "" }) {
		return TraversalResult{}, errLabelFilter
	}

	req := &pb.TraverseRequest{
		Start:    t.Start.proto(),
		Steps:    convert(t.Steps, Step.proto),
		Depth:    toInt32(t.Depth),
		Limit:    toInt32(t.Limit),
		MaxEdges: toInt32(t.MaxEdges),
	}

	call := c.conn.newCall(pb.Graph_Traverse_FullMethodName, nil)
	var vertices []Reached
	collect := func(
		ctx context.Context, req *pb.TraverseRequest, _ ...grpc.CallOption,
	) (end *pb.TraverseEnd, err error) {
		vertices, end, err = call.traverse(ctx, req)
		return end, err
	}

	observeEnd := call.observe(ctx)
	end, err := read(ctx, c, collect, req, &req.Consistency)
	if observeEnd != nil {
		observeEnd(err)
	}
	if err != nil {
		return TraversalResult{}, err
	}

	truncations := convert(end.Truncations, func(t *pb.TraverseTruncation) Truncation {
		return Truncation{TraversalLimit(t.Limit), int(t.Depth), int(t.Vertices)}
	})
	return TraversalResult{
		Vertices:    vertices,
		Truncations: truncations,
		EdgesRead:   int64(end.EdgesRead),
		Limit:       int(end.Limit),
		MaxEdges:    int(end.MaxEdges),
		StepLimits:  convert(end.StepLimits, func(n int32) int { return int(n) }),
	}, nil
}

// traverse makes all attempts of a traversal. An interrupted stream cannot be resumed, so each retry starts
// from the beginning.
func (c *call) traverse(ctx context.Context, req *pb.TraverseRequest) (_ []Reached, _ *pb.TraverseEnd, err error) {
	if err := c.conn.limit.enter(c.conn.cfg.MaxWaitingCalls); err != nil {
		return nil, nil, err
	}
	defer func() { c.conn.limit.leave(err) }()

	for {
		vertices, end, err := c.traverseOnce(ctx, req)
		if e, ok := asError(err); !ok || !e.temporary() || !c.wait(ctx, e) {
			return vertices, end, err
		}
	}
}

func (c *call) traverseOnce(ctx context.Context, req *pb.TraverseRequest) ([]Reached, *pb.TraverseEnd, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	s := &stream{call: c, ctx: ctx, desc: &grpc.StreamDesc{ServerStreams: true}}
	if err := s.open(); err != nil {
		return nil, nil, err
	}
	if err := s.SendMsg(req); err != nil {
		return nil, nil, err
	}
	_ = s.CloseSend() // RecvMsg reports any error.

	var vertices []Reached
	for {
		var resp pb.TraverseResponse
		if err := s.RecvMsg(&resp); err != nil {
			return nil, nil, err
		}

		for _, v := range resp.Vertices {
			vertices = append(vertices, Reached{fromVertex(v.Vertex), fromVertex(v.From), int(v.Depth)})
		}
		if resp.End != nil {
			// Wait for the status, so that the server does not count a canceled call.
			_ = s.RecvMsg(new(pb.TraverseResponse))
			return vertices, resp.End, nil
		}
	}
}
