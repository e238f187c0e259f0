package state

import (
	"cmp"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/dedupe"
	"github.com/lianadb/liana/kv/wire"
)

// The request IDs and quota usage of edge writes are stored in the source vertex's slot, as is the
// outgoing edge. They are therefore updated atomically with the edge, and a shard split never
// separates them from it. Writers belong to the whole shard, and a split copies them.

func (ew *edgeWriter) applyMutate(body []byte) ([]codec.MutationEffect, error) {
	d := wire.Decoder{Rest: body}
	n, id := d.Count(), graph.WriteID{}
	res := make([]codec.MutationEffect, n)
	for i := range n {
		codec.DecodeWriteID(&d, &id)
		mu := codec.DecodeMutation(&d)
		if mu.ID = id; d.Err != nil {
			break
		}
		f, ok := ew.resolve(mu.Type, mu.Src, mu.Dst)
		if !ok {
			res[i].Outcome = graph.Failed
			continue
		}
		var err error
		if res[i], err = ew.mutateOnce(f, &mu); err != nil {
			return nil, err
		}
		// Even if the mutation changed nothing, the caller must wait for pending updates to reach the
		// destination vertex's shard. The mutation may be a retry, and the first attempt's update may
		// not have been delivered yet.
		shard, local := ew.meta.shardOf(f.inverseList().Vertex)
		if res[i].Inverse.Shard = shard; !local {
			res[i].Inverse.Position = ew.streams.get(shard).Last
		}
	}
	return res, d.Finish()
}

// mutateOnce applies a mutation, or returns the saved result if the mutation is a retry. Rejections
// are saved too. Otherwise a rejected mutation could succeed when its batch is retried, and so take
// effect after the later mutations in that batch.
func (ew *edgeWriter) mutateOnce(f forwardEdge, mu *graph.Mutation) (codec.MutationEffect, error) {
	// This rejection is temporary, so it is not saved as the result of the write.
	if ew.meta.bulk.Fences(f.def.ID) {
		return effectOf(graph.RejectedLoading, nil)
	}
	if !mu.ID.IsSet() {
		return ew.mutate(f, mu)
	}
	requests, buf := ew.counters.requests, &ew.counters.dedupeBuf
	*buf = codec.AppendMutationArgs((*buf)[:0], *mu)
	req := dedupe.NewRequest(uint16(graph.SlotOf(f.list().Vertex)), mu.ID, *buf)
	switch status, saved, err := requests.Find(req, ew.meta.clock); {
	case err != nil:
		return codec.MutationEffect{}, err
	case status == dedupe.Reused:
		return effectOf(graph.RejectedIDReused, nil)
	case status == dedupe.TooOld:
		return effectOf(graph.RejectedIDTooOld, nil)
	case status == dedupe.Expired:
		return effectOf(graph.RejectedExpired, nil)
	case status == dedupe.Retry:
		return codec.DecodeMutationEffect(saved)
	}
	effect, err := ew.mutate(f, mu)
	requests.Save(req, ew.meta.clock, effect.Append((*buf)[:0]))
	return effect, err
}

func effectOf(outcome graph.Outcome, err error) (codec.MutationEffect, error) {
	return codec.MutationEffect{Outcome: outcome}, err
}

func (ew *edgeWriter) mutate(f forwardEdge, mu *graph.Mutation) (codec.MutationEffect, error) {
	ew.log.activity.AddOperation(graph.SlotOf(f.list().Vertex))
	if dst := graph.SlotOf(f.inverseList().Vertex); ew.meta.serves(dst) { // Otherwise its delivery counts.
		ew.log.activity.AddOperation(dst)
	}
	e := edgelist.Edge{Neighbor: f.dst, Time: cmp.Or(mu.Time, ew.meta.clock.Now), Props: mu.Props}
	limited := mu.Quota != nil || f.def.MaxOutDegree > 0
	exists := false
	if mu.Op == graph.OpUpsert || mu.Op == graph.OpToggle || mu.Op == graph.OpAdd && limited {
		// Other writes skip this lookup.
		var err error
		if _, _, exists, err = ew.lists.get(f.list(), f.dst); err != nil {
			return codec.MutationEffect{}, err
		}
	}
	switch {
	case mu.Op == graph.OpDelete, mu.Op == graph.OpToggle && exists:
		return effectOf(ew.delete(f))
	case mu.Op == graph.OpUpdate, mu.Op == graph.OpUpsert && exists:
		return effectOf(ew.update(f, e))
	}
	if outcome, err := ew.checkHidden(f, mu); outcome != 0 || err != nil {
		return effectOf(outcome, err)
	}
	if limited && !exists {
		if rejection, err := ew.enforceLimits(f, mu.Quota); rejection.Outcome != 0 || err != nil {
			return rejection, err
		}
	}
	outcome, err := ew.add(f, e)
	return codec.MutationEffect{Outcome: outcome, Created: outcome == graph.Changed}, err
}

// enforceLimits checks max_out_degree and charges a new edge to the quota, which may be nil. It
// returns a zero MutationEffect if the edge may be added. It must be the last check on a write, so
// that a rejected write never consumes quota.
func (ew *edgeWriter) enforceLimits(f forwardEdge, quota *graph.Quota) (codec.MutationEffect, error) {
	if limit := f.def.MaxOutDegree; limit > 0 {
		if degree, err := ew.outDegree(f); degree >= uint64(limit) || err != nil {
			return codec.MutationEffect{Outcome: graph.RejectedDegree, Detail: int64(limit)}, err
		}
	}
	if quota != nil {
		owner := edgeQuotaOwner(f.list().Vertex)
		if resetAt, err := ew.counters.consumeQuota(owner, quota, 1); resetAt != 0 || err != nil {
			return codec.MutationEffect{Outcome: graph.RejectedQuota, Detail: resetAt}, err
		}
	}
	return codec.MutationEffect{}, nil
}

// outDegree counts the source vertex's outgoing edges of f's edge type, across all destination
// vertex types. It includes hidden edges, so that unhiding them later cannot exceed max_out_degree.
func (ew *edgeWriter) outDegree(f forwardEdge) (degree uint64, err error) {
	for _, def := range f.def.Variants() {
		for _, dir := range [...]graph.Direction{graph.Out, graph.HiddenOut} {
			if !ew.lists.mayHave(def.ID, dir) {
				continue
			}
			n, err := ew.lists.count(def.ForwardList(f.src).WithDir(dir))
			if err != nil {
				return 0, err
			}
			degree += n
		}
	}
	return degree, nil
}
