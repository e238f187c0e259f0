package peer

import (
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// mapSlice applies f to each element. It returns nil for an empty slice.
func mapSlice[A, B any](in []A, f func(A) B) []B {
	if len(in) == 0 {
		return nil
	}
	out := make([]B, len(in))
	for i := range in {
		out[i] = f(in[i])
	}
	return out
}

func readOptionsFromProto(o *peerv1.ReadOptions) graph.ReadOptions {
	return graph.ReadOptions{Level: graph.ReadLevel(o.GetLevel()), Token: o.GetToken()}
}

func readOptionsToProto(o graph.ReadOptions) *peerv1.ReadOptions {
	return &peerv1.ReadOptions{Level: uint32(o.Level), Token: o.Token}
}

func mutationFromProto(m *peerv1.Mutation) graph.Mutation {
	return graph.Mutation{
		Op: graph.Op(m.GetOp()), Type: graph.EdgeType(m.GetType()), Src: m.GetSrc(), Dst: m.GetDst(),
		Time: m.GetTime(), Props: m.GetProperties(),
	}
}

func mutationToProto(m graph.Mutation) *peerv1.Mutation {
	return &peerv1.Mutation{
		Op: uint32(m.Op), Type: uint32(m.Type), Src: m.Src, Dst: m.Dst, Time: m.Time, Properties: m.Props,
	}
}

func mutationResultToProto(r graph.MutationResult) *peerv1.MutationResult {
	return &peerv1.MutationResult{Outcome: uint32(r.Outcome), Changed: r.Changed, Error: encodeError(r.Err)}
}

func edgeFromProto(e *peerv1.Edge) edgelist.Edge {
	return edgelist.Edge{Peer: e.GetPeer(), Time: e.GetTime(), Props: e.GetProperties()}
}

func edgeToProto(e edgelist.Edge) *peerv1.Edge {
	return &peerv1.Edge{Peer: e.Peer, Time: e.Time, Properties: e.Props}
}

func listKeyFromProto(l *peerv1.List) graph.ListKey {
	return graph.ListKey{
		Vertex: graph.Vertex{Type: graph.VertexType(l.GetVertexType()), ID: l.GetVertexId()},
		Type:   graph.EdgeType(l.GetType()), Dir: graph.Direction(l.GetDirection()),
	}
}

func listKeyToProto(l graph.ListKey) *peerv1.List {
	return &peerv1.List{
		VertexType: uint32(l.Vertex.Type), VertexId: l.Vertex.ID, Type: uint32(l.Type), Direction: uint32(l.Dir),
	}
}

func windowFromProto(w *peerv1.Window) graph.Window {
	return graph.Window{Since: w.GetSince(), Until: w.GetUntil()}
}

func windowToProto(w graph.Window) *peerv1.Window {
	return &peerv1.Window{Since: w.Since, Until: w.Until}
}

func counterRefFromProto(c *peerv1.Counter) graph.CounterRef {
	return graph.CounterRef{
		Vertex: graph.Vertex{Type: graph.VertexType(c.GetVertexType()), ID: c.GetVertexId()},
		Metric: graph.Metric(c.GetMetric()), Key: string(c.GetKey()),
	}
}

func counterRefToProto(c graph.CounterRef) *peerv1.Counter {
	return &peerv1.Counter{
		VertexType: uint32(c.Vertex.Type), VertexId: c.Vertex.ID, Metric: uint32(c.Metric), Key: []byte(c.Key),
	}
}

func incrementFromProto(in *peerv1.Increment) graph.Increment {
	return graph.Increment{
		Counter: counterRefFromProto(in.GetCounter()), Delta: in.GetDelta(),
		Min: in.GetMin(), HasMin: in.Min != nil, Max: in.GetMax(), HasMax: in.Max != nil,
		ExpireAt: in.GetExpireAt(),
	}
}

func incrementToProto(in graph.Increment, ordinal uint32) *peerv1.Increment {
	out := &peerv1.Increment{
		Counter: counterRefToProto(in.Counter), Delta: in.Delta, ExpireAt: in.ExpireAt, Ordinal: ordinal,
	}
	if in.HasMin {
		out.Min = &in.Min
	}
	if in.HasMax {
		out.Max = &in.Max
	}
	return out
}

func incrResultToProto(r graph.IncrResult) *peerv1.IncrementResult {
	return &peerv1.IncrementResult{Value: r.Value, Changed: r.Changed, Error: encodeError(r.Err)}
}

func counterValueFromProto(v *peerv1.CounterValue) counter.Counter {
	return counter.Counter{Value: v.GetValue(), Exists: v.GetExists(), ExpireAt: v.GetExpireAt()}
}

func counterValueToProto(v graph.CounterValue) *peerv1.CounterValue {
	return &peerv1.CounterValue{Value: v.Value, Exists: v.Exists, ExpireAt: v.ExpireAt}
}

func counterEditFromProto(e *peerv1.CounterEdit) graph.CounterEdit {
	return graph.CounterEdit{
		Counter: counterRefFromProto(e.GetCounter()), Kind: counter.EditKind(e.GetKind()), If: counter.Condition(e.GetConditions()),
		Value: e.GetValue(), ExpireAt: e.GetExpireAt(), KeepExpiry: e.GetKeep(),
	}
}

func counterEditToProto(e graph.CounterEdit) *peerv1.CounterEdit {
	return &peerv1.CounterEdit{
		Counter: counterRefToProto(e.Counter), Kind: uint32(e.Kind), Conditions: uint32(e.If),
		Value: e.Value, ExpireAt: e.ExpireAt, Keep: e.KeepExpiry,
	}
}

func editResultToProto(r graph.EditResult) *peerv1.EditResult {
	return &peerv1.EditResult{
		Before: &peerv1.CounterValue{Value: r.Before.Value, Exists: r.Before.Exists, ExpireAt: r.Before.ExpireAt},
		Value:  r.Value, Outcome: uint32(r.Outcome), Changed: r.Changed, Position: r.Pos, Timeline: r.Timeline, Error: encodeError(r.Err),
	}
}
