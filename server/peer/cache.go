package peer

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// cacheCalls serves what the caches of other nodes ask: decode, call, encode.
type cacheCalls struct {
	peerv1.UnimplementedCacheServer
	local  Local
	copies CacheAdmin
}

func (c *cacheCalls) LastChanges(ctx context.Context, req *peerv1.LastChangesRequest) (*peerv1.LastChangesResponse, error) {
	at := make([]uint64, len(req.GetSlots()))
	timeline, err := c.local.LastChanges(ctx, req.GetShard(), mapSlice(req.GetSlots(), slotFromProto), at)
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.LastChangesResponse{Timeline: timeline, Positions: at}, nil
}

// slotFromProto maps out-of-range values to NumSlots, so that they cannot wrap to a valid slot.
func slotFromProto(s uint32) graph.Slot { return graph.Slot(min(s, graph.NumSlots)) }

func (c *cacheCalls) Excerpts(ctx context.Context, req *peerv1.ExcerptsRequest) (*peerv1.ExcerptsResponse, error) {
	wants := mapSlice(req.GetWants(), fillRequestFromProto)
	got := make([]graph.Fill, len(wants))
	if err := c.local.ReadFills(ctx, wants, got); err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.ExcerptsResponse{Excerpts: mapSlice(got, fillToProto)}, nil
}

// LastChanges implements router.Service.
func (c *Client) LastChanges(ctx context.Context, shard uint32, slots []graph.Slot, at []uint64) (timeline uint64, err error) {
	req := &peerv1.LastChangesRequest{Shard: shard, Slots: mapSlice(slots, func(s graph.Slot) uint32 { return uint32(s) })}
	res, err := callUnary(ctx, c, false, c.cache.LastChanges, req)
	if err != nil {
		return 0, err
	}
	copy(at, res.GetPositions())
	return res.GetTimeline(), c.checkLen(len(res.GetPositions()), len(slots))
}

// ReadFills implements router.Service.
func (c *Client) ReadFills(ctx context.Context, wants []graph.FillRequest, got []graph.Fill) error {
	res, err := callUnary(ctx, c, false, c.cache.Excerpts, &peerv1.ExcerptsRequest{Wants: mapSlice(wants, fillRequestToProto)})
	if err != nil {
		return err
	}
	if err := c.checkLen(len(res.GetExcerpts()), len(wants)); err != nil {
		return err
	}
	for i, e := range res.GetExcerpts() {
		if got[i], err = c.fillFromProto(&wants[i], e); err != nil {
			return err
		}
	}
	return nil
}

func fillRequestFromProto(w *peerv1.ExcerptWant) graph.FillRequest {
	return graph.FillRequest{
		Kind: graph.FillKind(w.GetKind()), List: graph.ListKey{
			Vertex: graph.Vertex{Type: graph.VertexType(w.GetVertexType()), ID: w.GetVertexId()},
			Type:   graph.EdgeType(w.GetType()), Dir: graph.Direction(w.GetDirection()),
		},
		MinPosition: w.GetMin(), First: w.GetFirst(), Span: w.GetSpan(), MinPeers: w.GetLeast(), Edges: int(w.GetEdges()),
	}
}

func fillRequestToProto(w graph.FillRequest) *peerv1.ExcerptWant {
	return &peerv1.ExcerptWant{
		Kind: uint32(w.Kind), VertexType: uint32(w.List.Vertex.Type), VertexId: w.List.Vertex.ID,
		Type: uint32(w.List.Type), Direction: uint32(w.List.Dir),
		Min: w.MinPosition, First: w.First, Span: w.Span, Least: w.MinPeers, Edges: uint32(w.Edges),
	}
}

func fillToProto(e graph.Fill) *peerv1.Excerpt {
	out := &peerv1.Excerpt{
		Timeline: e.Timeline, Position: e.Position, Total: e.Total, Properties: e.Props, Bits: e.Bits,
		Metrics: mapSlice(e.Metrics, func(m graph.CounterValue) *peerv1.Metric {
			return &peerv1.Metric{Metric: uint32(m.Counter.Metric), Value: m.Value, Exists: m.Exists, ExpireAt: m.ExpireAt}
		}),
		Lengths: mapSlice(e.Counts, func(l graph.ListCount) *peerv1.Length {
			return &peerv1.Length{Type: uint32(l.List.Type), Direction: uint32(l.List.Dir), Count: l.Count}
		}),
	}
	prev := int64(0)
	for _, edge := range e.Edges {
		out.Peers, out.Times = append(out.Peers, edge.Peer), append(out.Times, edge.Time-prev)
		prev = edge.Time
	}
	return out
}

// fillFromProto decodes and validates the response to the request w.
func (c *Client) fillFromProto(w *graph.FillRequest, e *peerv1.Excerpt) (graph.Fill, error) {
	out := graph.Fill{
		Timeline: e.GetTimeline(), Position: e.GetPosition(), Total: e.GetTotal(), Props: e.GetProperties(), Bits: e.GetBits(),
		Metrics: mapSlice(e.GetMetrics(), func(m *peerv1.Metric) graph.CounterValue {
			ref := graph.CounterRef{Vertex: w.List.Vertex, Metric: graph.Metric(m.GetMetric())}
			return graph.CounterValue{Counter: ref, Value: m.GetValue(), Exists: m.GetExists(), ExpireAt: m.GetExpireAt()}
		}),
		Counts: mapSlice(e.GetLengths(), func(l *peerv1.Length) graph.ListCount {
			list := graph.ListKey{Vertex: w.List.Vertex, Type: graph.EdgeType(l.GetType()), Dir: graph.Direction(l.GetDirection())}
			return graph.ListCount{List: list, Count: l.GetCount()}
		}),
	}
	if len(e.GetTimes()) != len(e.GetPeers()) || w.Kind == graph.FillPeers && e.GetTimeline() != 0 && uint64(len(e.GetBits()))*8 != w.Span {
		return out, &remoteError{c.node, fmt.Sprintf("malformed cache fill: %d peers, %d times and %d bitmap bytes", len(e.GetPeers()), len(e.GetTimes()), len(e.GetBits())), graph.ErrConnectionLost}
	}
	prev := int64(0)
	for i, peer := range e.GetPeers() {
		prev += e.GetTimes()[i]
		out.Edges = append(out.Edges, edgelist.Edge{Peer: peer, Time: prev})
	}
	return out, nil
}
