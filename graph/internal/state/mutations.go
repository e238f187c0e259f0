package state

import (
	"errors"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/dedupe"
	"github.com/lianadb/liana/kv/wire"
)

// The request IDs and quota usage of edge writes are stored in the source vertex's slot, as is the
// outgoing edge. They are therefore updated atomically with the edge, and a shard split never
// separates them from it. Writers belong to the whole shard, and a split copies them.

// errPostponed means that a mutation has not been applied, because the work budget ran out during its preparation.
var errPostponed = errors.New("the mutation is postponed to a later log entry")

// applyMutate applies the leading mutations of a CmdMutate that fit in the work budget, and returns one effect
// for each of those. The proposer must submit the others again.
func (ew *edgeWriter) applyMutate(body []byte) ([]codec.MutationEffect, error) {
	d := wire.Decoder{Rest: body}
	n := d.Count()
	id := graph.WriteID{}
	res := make([]codec.MutationEffect, n)
	defer ew.recent.reset()

	for i := range n {
		if !ew.work.allows(i) {
			return res[:i], nil
		}

		codec.DecodeWriteID(&d, &id)
		mu := codec.DecodeMutation(&d)
		mu.ID = id
		if d.Err != nil {
			break
		}

		// The proposer may have routed the mutation before a split or a schema change. Failed makes it try again.
		f, ok := ew.resolve(mu.Type, mu.Src, mu.Dst)
		if !ok || !ew.meta.schema.HasZoneOf(mu.Quota) {
			res[i].Outcome = graph.Failed
			continue
		}

		ew.work.charge(1 + len(mu.Conditions))
		var err error
		res[i], err = ew.mutateOnce(f, &mu)
		if errors.Is(err, errPostponed) {
			return res[:i], nil
		}
		if err != nil {
			return nil, err
		}

		// A later mutation of this command may require that the edge is unchanged.
		if res[i].Outcome == graph.Changed {
			ew.recent.add(f.list(), f.dst, ew.log.pos)
		}

		// Even if the mutation changed nothing, the caller must wait for pending updates to reach the
		// destination vertex's shard. The mutation may be a retry, and the first attempt's update may
		// not have been delivered yet.
		shard, local := ew.meta.shardOf(f.inverseList().Vertex)
		res[i].Inverse.Shard = shard
		if !local {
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
	if ew.meta.bulk.Locks(f.def.ID) ||
		slices.ContainsFunc(mu.Conditions, func(c graph.Condition) bool { return ew.meta.bulk.Locks(c.Type) }) {
		return effectOf(graph.RejectedLoading, nil)
	}

	if !mu.ID.IsSet() {
		return ew.mutate(f, mu)
	}

	// The arguments are part of the request, so that an ID that is used again for another write is an error
	// instead of a false success.
	requests := ew.counters.requests
	buf := &ew.counters.dedupeBuf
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
	if err != nil {
		return effect, err
	}
	requests.Save(req, ew.meta.clock, effect.Append((*buf)[:0]))
	return effect, nil
}

func effectOf(outcome graph.Outcome, err error) (codec.MutationEffect, error) {
	return codec.MutationEffect{Outcome: outcome}, err
}

// edgeDraft is a mutation on its way through the rules of its edge type, which may change op and edge.
type edgeDraft struct {
	forwardEdge
	op   graph.Op
	edge edgelist.Edge
	// newest is true if the shard has assigned the time of edge.
	newest bool
	// The stored edge is read only if a rule needs it. At most one of visible and hidden is true.
	old             edgelist.Edge
	visible, hidden bool
	quota           *quotaPeriod // nil unless the mutation has a quota
}

// exists reports whether find has found a stored edge.
func (d *edgeDraft) exists() bool { return d.visible || d.hidden }

// find sets the stored edge of d.
func (ew *edgeWriter) find(d *edgeDraft) (err error) {
	if _, d.old, d.visible, err = ew.lists.get(d.list(), d.dst); err != nil {
		return err
	}
	if !d.visible {
		_, h, found, err := ew.getHidden(d.forwardEdge)
		if err != nil {
			return err
		}
		d.old = h.Edge
		d.hidden = found
	}
	// The rules encode the stored attributes again, which would drop unknown ones.
	if err := edgelist.CheckAttributes(d.old.Props); err != nil {
		return kv.Corruptionf("list %v: %w", d.list(), err)
	}
	return nil
}

// mutate applies the rules of f's edge type to a mutation, and then changes the edge unless a rule forbids it. A
// rejection is an effect, not an error, because an error stops the replica.
func (ew *edgeWriter) mutate(f forwardEdge, mu *graph.Mutation) (effect codec.MutationEffect, err error) {
	if ew.meta.rejectsAsFuture(mu.Time) {
		return effectOf(graph.RejectedFutureTime, nil)
	}

	// An edge that has expired stays stored until a sweep reaches it. The mutation must treat it as deleted.
	if ew.mayBeOverdue(f) {
		if err := ew.expire(f); err != nil {
			return effect, err
		}
	}

	// This requirement is reported as one more condition, after those of the mutation.
	if mu.UnchangedFrom != 0 {
		unchanged, err := ew.isUnchanged(f, mu.UnchangedFrom)
		if err != nil {
			return effect, err
		}
		if !unchanged {
			return codec.MutationEffect{Outcome: graph.RejectedCondition, Detail: int64(len(mu.Conditions))}, nil
		}
	}

	// Reading the stored edge opens its list, which rules out a blind add. A plain like therefore skips it.
	d := edgeDraft{forwardEdge: f, op: mu.Op}
	d.edge = edgelist.Edge{Neighbor: f.dst, Time: mu.Time, Props: mu.Props}
	if needsStoredEdge(f.def, mu) {
		if err := ew.find(&d); err != nil {
			return effect, err
		}
	}

	// An assigned time may have to exceed that of the stored edge, and the expiry in turn depends on the time.
	if mu.Time == 0 {
		if err := ew.assignTime(&d); err != nil {
			return effect, err
		}
	}
	if expireAt := d.edge.ExpireAt(); expireAt != 0 && expireAt <= d.edge.Time {
		return effectOf(graph.RejectedPastExpiry, nil)
	}
	d.edge.Props = f.def.WithDefaultExpiry(d.edge.Time, mu.Props)

	// Conditions come before the steps that can delete the edge or charge a quota, so a failed one does neither.
	effect, err = ew.checkConditions(f, mu.Conditions)
	if err != nil {
		return effect, err
	}
	if effect.Outcome != 0 {
		return effect, nil
	}

	// The proposer cannot check this, because an edge may keep a label that the schema no longer allows.
	if i := d.indexUnknownLabel(); i >= 0 {
		return codec.MutationEffect{Outcome: graph.RejectedNewLabel, Detail: int64(i)}, nil
	}

	// The previous label depends on the labels that the mutation names, which merge may replace.
	var previous string
	if f.def.Labels != graph.NoLabels {
		previous = d.previousLabel()
	}

	// After merge, d describes the whole edge, so the remaining steps are the same for all edge types.
	outcome, err := ew.merge(&d, mu)
	if err != nil {
		return effect, err
	}
	if outcome == 0 {
		if outcome, err = ew.checkJobs(&d, mu); err != nil {
			return effect, err
		}
	}
	if outcome != 0 {
		return codec.MutationEffect{Outcome: outcome, PreviousLabel: previous}, nil
	}

	effect, err = ew.applyWithQuota(&d, mu)
	if err != nil {
		return effect, err
	}
	effect.PreviousLabel = previous
	return effect, nil
}

// merge combines d with the stored edge. It returns 0 if d must be applied, and otherwise the outcome.
func (ew *edgeWriter) merge(d *edgeDraft, mu *graph.Mutation) (graph.Outcome, error) {
	switch {
	case mu.Keep != 0:
		return d.keepFields(mu), nil
	case d.def.ConflictWindow > 0:
		return ew.resolveConflict(d, mu.AllowOld)
	case d.def.Labels != graph.NoLabels:
		return d.mergeLabels(), nil
	}
	return 0, nil
}

// needsStoredEdge reports whether the rules for mu depend on the edge that it would replace.
func needsStoredEdge(def *graph.EdgeTypeDef, mu *graph.Mutation) bool {
	if def.Labels != graph.NoLabels || def.ConflictWindow > 0 || mu.Keep != 0 {
		return true
	}
	if mu.Op == graph.OpAdd {
		return isLimited(def, mu)
	}
	return mu.Op == graph.OpUpsert || mu.Op == graph.OpToggle
}

// applyWithQuota calls applyDraft, and adds the status of the mutation's quota, if any, to the effect.
func (ew *edgeWriter) applyWithQuota(d *edgeDraft, mu *graph.Mutation) (effect codec.MutationEffect, err error) {
	if mu.Quota == nil {
		return ew.applyDraft(d, mu)
	}

	if d.quota, err = ew.counters.readQuota(edgeQuotaOwner(d.list().Vertex), mu.Quota); err != nil {
		return effect, err
	}
	if effect, err = ew.applyDraft(d, mu); err != nil {
		return effect, err
	}

	switch effect.Outcome {
	case graph.Changed, graph.Unchanged, graph.RejectedQuota:
		effect.Quota = d.quota.status()
	}
	return effect, nil
}

// applyDraft deletes, updates or adds the edge, depending on the operation that the rules have left in d.
func (ew *edgeWriter) applyDraft(d *edgeDraft, mu *graph.Mutation) (codec.MutationEffect, error) {
	f := d.forwardEdge
	switch {
	case d.op == graph.OpDelete, d.op == graph.OpToggle && d.visible:
		return effectOf(ew.delete(f, deletion{time: d.edge.Time, cause: mu.Cause}))
	case mu.Op != graph.OpDelete && ew.hasExpired(d):
		return effectOf(ew.applyExpired(d, mu))
	case d.op == graph.OpUpdate && mu.Op == graph.OpDelete && d.hidden: // The delete removes only some labels.
		return effectOf(graph.Changed, ew.setHiddenProps(f, d.edge.Props))
	case d.op == graph.OpUpdate, d.op == graph.OpUpsert && d.visible:
		return effectOf(ew.updateWithinQuota(d, mu.Cause))
	}

	// Only an add is restricted by a hidden vertex. The destination may be in another shard, so the router has
	// supplied its state.
	hiddenOutcome, err := ew.checkHidden(f, d.op, mu.DstState)
	if err != nil {
		return effectOf(hiddenOutcome, err)
	}
	if hiddenOutcome == graph.RejectedHidden && ew.storesHiddenAdds(f.def) {
		return ew.storeHidden(d, mu.DstState)
	}
	if hiddenOutcome != 0 {
		return effectOf(hiddenOutcome, nil)
	}

	// An edge that already exists takes no room and no quota, so repeating a like succeeds even at a limit.
	if isLimited(f.def, mu) && !d.visible {
		rejection, err := ew.enforceLimits(f, d.quota)
		if err != nil {
			return rejection, err
		}
		if rejection.Outcome != 0 {
			return rejection, nil
		}
	}

	newest := mu.Time == 0 && f.def.ConflictWindow > 0
	outcome, err := ew.add(f, d.edge, newest, mu.Cause)
	return codec.MutationEffect{Outcome: outcome, Created: outcome == graph.Changed}, err
}
