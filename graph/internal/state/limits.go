package state

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

func isLimited(def *graph.EdgeTypeDef, mu *graph.Mutation) bool {
	return mu.Quota != nil || def.MaxOutDegree > 0
}

// enforceLimits checks max_out_degree and charges a new edge to the quota, which may be nil. It
// returns a zero MutationEffect if the edge may be added. It must be the last check on a write, so
// that a rejected write never consumes quota.
func (ew *edgeWriter) enforceLimits(f forwardEdge, quota *quotaPeriod) (codec.MutationEffect, error) {
	if limit := uint64(f.def.MaxOutDegree); limit > 0 {
		ok, err := ew.makeRoom(f, limit)
		if err != nil {
			return codec.MutationEffect{}, err
		}
		if !ok {
			return codec.MutationEffect{Outcome: graph.RejectedDegree, Detail: int64(limit)}, nil
		}
	}

	if quota != nil {
		ok, err := ew.counters.chargeQuota(quota, 1)
		if err != nil {
			return codec.MutationEffect{}, err
		}
		if !ok {
			return codec.MutationEffect{Outcome: graph.RejectedQuota}, nil
		}
	}

	return codec.MutationEffect{}, nil
}

// updateWithinQuota updates a visible edge. A new label is charged to the quota as a new edge is. Otherwise a user
// could evade a limit on downvotes by upvoting first.
func (ew *edgeWriter) updateWithinQuota(d *edgeDraft, cause graph.Cause) (graph.Outcome, error) {
	if d.quota != nil && d.addsLabel() {
		ok, err := ew.counters.chargeQuota(d.quota, 1)
		if err != nil {
			return 0, err
		}
		if !ok {
			return graph.RejectedQuota, nil
		}
	}

	return ew.update(d.forwardEdge, d.edge, cause)
}

// outDegree counts the source vertex's outgoing edges of f's edge type, across all destination
// vertex types. It omits hidden edges, because a user cannot see them to make room. Unhiding them
// can therefore leave a vertex above max_out_degree, as lowering that limit can.
func (ew *edgeWriter) outDegree(f forwardEdge) (degree uint64, err error) {
	for _, def := range f.def.Variants() {
		if !ew.lists.mayHave(def.ID, graph.Out) {
			continue
		}

		n, err := ew.lists.count(def.ForwardList(f.src))
		if err != nil {
			return 0, err
		}
		ew.work.charge(1)
		degree += n
	}
	return degree, nil
}

// makeRoom reports whether f's source has fewer than limit edges of f's type that are not overdue. If the source
// is at the limit, makeRoom sweeps its slot until there is room or nothing is due. A search of the source's lists
// would be repeated by every rejected write, whereas a sweep only does the work of a later CmdExpire.
// makeRoom returns errPostponed if the work budget runs out first.
func (ew *edgeWriter) makeRoom(f forwardEdge, limit uint64) (bool, error) {
	slot := uint16(graph.SlotOf(f.list().Vertex))
	for sweeps := 0; ; sweeps++ {
		degree, err := ew.outDegree(f)
		if err != nil {
			return false, err
		}
		if degree < limit {
			return true, nil
		}

		if !ew.work.allows(sweeps) {
			return false, errPostponed
		}
		due, err := ew.counters.edgeQueues.sweepSlot(slot)
		if err != nil {
			return false, err
		}
		if due == 0 {
			return false, nil
		}

		if _, err := ew.expireDue(); err != nil {
			return false, err
		}
		ew.work.charge(scanWork)
	}
}
