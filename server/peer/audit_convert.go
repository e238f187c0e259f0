package peer

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

func wireEnd(e check.Entry) *peerv1.EdgeEnd {
	return &peerv1.EdgeEnd{Type: uint32(e.Type), Src: e.Src, Dst: e.Dst, AtSource: e.Forward, Content: e.Hash, Hidden: e.Hidden}
}

func edgeEnd(e *peerv1.EdgeEnd) check.Entry {
	return check.Entry{
		EdgeName: graph.EdgeName{Type: graph.EdgeType(e.GetType()), Src: e.GetSrc(), Dst: e.GetDst(), Hidden: e.GetHidden()},
		Forward:  e.GetAtSource(), Hash: e.GetContent(),
	}
}

func wirePart(p check.DerivedPart) *peerv1.DerivedPart {
	return &peerv1.DerivedPart{VertexType: uint32(p.Owner.Type), VertexId: p.Owner.ID, Metric: uint32(p.Metric), Sum: p.Sum, Value: p.Value}
}

func derivedPart(p *peerv1.DerivedPart) check.DerivedPart {
	return check.DerivedPart{
		Owner:  graph.Vertex{Type: graph.VertexType(p.GetVertexType()), ID: p.GetVertexId()},
		Metric: graph.Metric(p.GetMetric()), Sum: p.GetSum(), Value: p.GetValue(),
	}
}

// A counter that is wrong is told as a part of one: both name it, its value and its sum.

func wireFault(f check.DerivedFault) *peerv1.DerivedPart { return wirePart(check.DerivedPart(f)) }

func derivedFault(p *peerv1.DerivedPart) check.DerivedFault {
	return check.DerivedFault(derivedPart(p))
}

func wireTotals(f check.TotalsFault) *peerv1.Totals {
	return &peerv1.Totals{Shard: f.Shard, Type: uint32(f.Type), Lacks: f.Deltas[:]}
}

func totalsFault(t *peerv1.Totals) check.TotalsFault {
	f := check.TotalsFault{Shard: t.GetShard(), Type: graph.EdgeType(t.GetType())}
	copy(f.Deltas[:], t.GetLacks())
	return f
}
