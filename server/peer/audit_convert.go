package peer

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

func wireEnd(e store.EdgeEnd) *peerv1.EdgeEnd {
	return &peerv1.EdgeEnd{Type: uint32(e.Type), Src: e.Src, Dst: e.Dst, AtSource: e.AtSource, Content: e.Content, Hidden: e.Hidden}
}

func edgeEnd(e *peerv1.EdgeEnd) store.EdgeEnd {
	return store.EdgeEnd{
		EdgeName: graph.EdgeName{Type: graph.EdgeType(e.GetType()), Src: e.GetSrc(), Dst: e.GetDst(), Hidden: e.GetHidden()},
		AtSource: e.GetAtSource(), Content: e.GetContent(),
	}
}

func wirePart(p store.DerivedPart) *peerv1.DerivedPart {
	return &peerv1.DerivedPart{VertexType: uint32(p.Owner.Type), VertexId: p.Owner.ID, Metric: uint32(p.Metric), Sum: p.Sum, Value: p.Value}
}

func derivedPart(p *peerv1.DerivedPart) store.DerivedPart {
	return store.DerivedPart{
		Owner:  graph.Vertex{Type: graph.VertexType(p.GetVertexType()), ID: p.GetVertexId()},
		Metric: graph.Metric(p.GetMetric()), Sum: p.GetSum(), Value: p.GetValue(),
	}
}

// A counter that is wrong is told as a part of one: both name it, its value and its sum.

func wireFault(f store.DerivedFault) *peerv1.DerivedPart { return wirePart(store.DerivedPart(f)) }

func derivedFault(p *peerv1.DerivedPart) store.DerivedFault {
	return store.DerivedFault(derivedPart(p))
}

func wireTotals(f store.TotalsFault) *peerv1.Totals {
	return &peerv1.Totals{Shard: f.Shard, Type: uint32(f.Type), Lacks: f.Lacks[:]}
}

func totalsFault(t *peerv1.Totals) store.TotalsFault {
	f := store.TotalsFault{Shard: t.GetShard(), Type: graph.EdgeType(t.GetType())}
	copy(f.Lacks[:], t.GetLacks())
	return f
}
