package peer

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

func entryToProto(e check.Entry) *peerv1.EdgeEntry {
	return &peerv1.EdgeEntry{
		Type:    uint32(e.Type),
		Src:     e.Src,
		Dst:     e.Dst,
		Forward: e.Forward,
		Hash:    e.Hash,
		Hidden:  e.Hidden,
	}
}

func entryFromProto(e *peerv1.EdgeEntry) check.Entry {
	return check.Entry{
		EdgeName: graph.EdgeName{
			Type:   graph.EdgeType(e.GetType()),
			Src:    e.GetSrc(),
			Dst:    e.GetDst(),
			Hidden: e.GetHidden(),
		},
		Forward: e.GetForward(),
		Hash:    e.GetHash(),
	}
}

func derivedPartToProto(p check.DerivedPart) *peerv1.DerivedPart {
	return &peerv1.DerivedPart{
		VertexType: uint32(p.Owner.Type),
		VertexId:   p.Owner.ID,
		Metric:     uint32(p.Metric),
		Period:     uint32(p.Period),
		Sum:        p.Sum,
		Value:      p.Value,
		Wraps:      p.Wraps,
	}
}

func derivedPartFromProto(p *peerv1.DerivedPart) check.DerivedPart {
	return check.DerivedPart{
		Owner:  vertexFromProto(p),
		Metric: graph.Metric(p.GetMetric()),
		Period: graph.Period(p.GetPeriod()),
		Sum:    p.GetSum(),
		Value:  p.GetValue(),
		Wraps:  p.GetWraps(),
	}
}

func totalsFaultToProto(f check.TotalsFault) *peerv1.Totals {
	return &peerv1.Totals{Shard: f.Shard, Type: uint32(f.Type), Deltas: f.Deltas[:]}
}

func totalsFaultFromProto(t *peerv1.Totals) check.TotalsFault {
	f := check.TotalsFault{Shard: t.GetShard(), Type: graph.EdgeType(t.GetType())}
	copy(f.Deltas[:], t.GetDeltas())
	return f
}
