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
	n, id := d.Count(), graph.WriteID{}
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
		f, ok := ew.resolve(mu.Type, mu.Src, mu.Dst)
		if !ok {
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
	if ew.meta.bulk.Fences(f.def.ID) ||
		slices.ContainsFunc(mu.Conditions, func(c graph.Condition) bool { return ew.meta.bulk.Fences(c.Type) }) {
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
	if err != nil {
		return effect, err
	}
	requests.Save(req, ew.meta.clock, effect.Append((*buf)[:0]))
	return effect, nil
}

func effectOf(outcome graph.Outcome, err error) (codec.MutationEffect, error) {
	return codec.MutationEffect{Outcome: outcome}, err
}

// write is a mutation on its way through the rules of its edge type, which may change op and edge.
type write struct {
	forwardEdge
	op   graph.Op
	edge edgelist.Edge
	// The stored edge is read only if a rule needs it. At most one of visible and hidden is true.
	old             edgelist.Edge
	visible, hidden bool
}

// exists reports whether find has found a stored edge.
func (w *write) exists() bool { return w.visible || w.hidden }

// find sets the stored edge of w.
func (ew *edgeWriter) find(w *write) (err error) {
	if _, w.old, w.visible, err = ew.lists.get(w.list(), w.dst); err != nil {
		return err
	}
	if !w.visible {
		_, h, found, err := ew.getHidden(w.forwardEdge)
		if err != nil {
			return err
		}
		w.old, w.hidden = h.Edge, found
	}
	// The rules encode the stored attributes again, which would drop unknown ones.
	if err := edgelist.CheckAttributes(w.old.Props); err != nil {
		return kv.Corruptionf("list %v: %w", w.list(), err)
	}
	return nil
}

func (ew *edgeWriter) mutate(f forwardEdge, mu *graph.Mutation) (effect codec.MutationEffect, err error) {
	ew.log.activity.AddOperation(graph.SlotOf(f.list().Vertex))
	if dst := graph.SlotOf(f.inverseList().Vertex); ew.meta.serves(dst) { // Otherwise its delivery counts.
		ew.log.activity.AddOperation(dst)
	}
	if ew.mayBeOverdue(f) {
		if err := ew.expire(f); err != nil {
			return effect, err
		}
	}
	if mu.UnchangedFrom != 0 {
		if unchanged, err := ew.isUnchanged(f, mu.UnchangedFrom); !unchanged || err != nil {
			return codec.MutationEffect{Outcome: graph.RejectedCondition, Detail: int64(len(mu.Conditions))}, err
		}
	}
	w := write{forwardEdge: f, op: mu.Op}
	w.edge = edgelist.Edge{Neighbor: f.dst, Time: mu.Time, Props: mu.Props}
	if needsStoredEdge(f.def, mu) {
		if err := ew.find(&w); err != nil {
			return effect, err
		}
	}
	if mu.Time == 0 {
		if err := ew.assignTime(&w); err != nil {
			return effect, err
		}
	}
	if expireAt := w.edge.ExpireAt(); expireAt != 0 && expireAt <= w.edge.Time {
		return effectOf(graph.RejectedPastExpiry, nil)
	}
	w.edge.Props = f.def.WithDefaultExpiry(w.edge.Time, mu.Props)
	if effect, err = ew.checkConditions(f, mu.Conditions); effect.Outcome != 0 || err != nil {
		return effect, err
	}
	if i := w.indexUnknownLabel(); i >= 0 {
		return codec.MutationEffect{Outcome: graph.RejectedNewLabel, Detail: int64(i)}, nil
	}
	var previous string
	if f.def.Labels != graph.NoLabels {
		previous = w.previousLabel()
	}
	if f.def.ConflictWindow > 0 {
		effect.Outcome, err = ew.resolveConflict(&w, mu.AllowOld)
	} else if f.def.Labels != graph.NoLabels {
		effect.Outcome = w.mergeLabels()
	}
	if effect.Outcome == 0 && err == nil {
		effect, err = ew.applyWrite(&w, mu)
	}
	effect.PreviousLabel = previous
	return effect, err
}

// needsStoredEdge reports whether the rules for mu depend on the edge that it would replace.
func needsStoredEdge(def *graph.EdgeTypeDef, mu *graph.Mutation) bool {
	if def.Labels != graph.NoLabels || def.ConflictWindow > 0 {
		return true
	}
	if mu.Op == graph.OpAdd {
		return isLimited(def, mu)
	}
	return mu.Op == graph.OpUpsert || mu.Op == graph.OpToggle
}

func isLimited(def *graph.EdgeTypeDef, mu *graph.Mutation) bool {
	return mu.Quota != nil || def.MaxOutDegree > 0
}

func (ew *edgeWriter) applyWrite(w *write, mu *graph.Mutation) (codec.MutationEffect, error) {
	f := w.forwardEdge
	switch {
	case w.op == graph.OpDelete, w.op == graph.OpToggle && w.visible:
		return effectOf(ew.delete(f, deletion{time: w.edge.Time}))
	case w.op == graph.OpUpdate && mu.Op == graph.OpDelete && w.hidden: // The delete removes only some labels.
		return effectOf(graph.Changed, ew.setHiddenProps(f, w.edge.Props))
	case w.op == graph.OpUpdate, w.op == graph.OpUpsert && w.visible:
		return effectOf(ew.update(f, w.edge))
	}
	if outcome, err := ew.checkHidden(f, w.op, mu.DstState); outcome != 0 || err != nil {
		return effectOf(outcome, err)
	}
	if isLimited(f.def, mu) && !w.visible {
		if rejection, err := ew.enforceLimits(f, mu.Quota); rejection.Outcome != 0 || err != nil {
			return rejection, err
		}
	}
	newest := mu.Time == 0 && f.def.ConflictWindow > 0
	outcome, err := ew.add(f, w.edge, newest)
	return codec.MutationEffect{Outcome: outcome, Created: outcome == graph.Changed}, err
}

// checkConditions returns a zero MutationEffect if all conditions hold. It reads only lists of f's source,
// so it sees an edge in the opposite direction once that edge's inverse has arrived.
func (ew *edgeWriter) checkConditions(f forwardEdge, conditions []graph.Condition) (codec.MutationEffect, error) {
	for i, c := range conditions {
		def, ok := ew.meta.schema.EdgeTypeByID(c.Type)
		if !ok {
			return effectOf(graph.Failed, nil)
		}
		if exists, err := ew.connects(def, f, c.Reverse); exists == c.Absent || err != nil {
			return codec.MutationEffect{Outcome: graph.RejectedCondition, Detail: int64(i)}, err
		}
	}
	return codec.MutationEffect{}, nil
}

// connects reports whether an edge of type def leads from f's source to its destination, or back if reverse
// is true. Hidden edges count. Otherwise a write could pass while a job is unhiding the edge that forbids it.
func (ew *edgeWriter) connects(def *graph.EdgeTypeDef, f forwardEdge, reverse bool) (bool, error) {
	inverse := reverse
	if def.Symmetric {
		inverse = f.src > f.dst
	}
	visible, hidden := def.ForwardList(f.src), graph.HiddenOut
	if inverse {
		visible, hidden = def.InverseList(f.src), graph.HiddenIn
	}
	_, e, found, err := ew.lists.get(visible, f.dst)
	if err == nil && !found && ew.lists.mayHave(def.ID, hidden) {
		_, e, found, err = ew.lists.get(visible.WithDir(hidden), f.dst)
		e = codec.DecodeEdge(hidden, e)
	}
	return found && !ew.isOverdue(e.ExpireAt()), err
}

// enforceLimits checks max_out_degree and charges a new edge to the quota, which may be nil. It
// returns a zero MutationEffect if the edge may be added. It must be the last check on a write, so
// that a rejected write never consumes quota.
func (ew *edgeWriter) enforceLimits(f forwardEdge, quota *graph.Quota) (codec.MutationEffect, error) {
	if limit := uint64(f.def.MaxOutDegree); limit > 0 {
		if ok, err := ew.makeRoom(f, limit); !ok || err != nil {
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
			ew.work.charge(1)
			degree += n
		}
	}
	return degree, nil
}

const (
	// maxRecentRecords limits how much of the change log isUnchanged reads.
	maxRecentRecords = 1 << 15
	recordsPerUnit   = 8 // of work
)

// recentChanges indexes the end of the change log, so that a batch reads it only once. It lasts for one
// command, because the work that is charged must not depend on when a replica was restarted.
type recentChanges struct {
	from graph.Position
	last map[listEntry]graph.Position // nil until the log is read
}

type listEntry struct {
	list     graph.ListKey
	neighbor uint64
}

func (r *recentChanges) reset() { r.last = nil }

func (r *recentChanges) add(list graph.ListKey, neighbor uint64, pos graph.Position) {
	if r.last != nil {
		r.last[listEntry{list, neighbor}] = pos
	}
}

func (r *recentChanges) addRow(row []byte) error {
	in := codec.ReadRow(row)
	for in.Next() {
		switch rec := &in.Rec; rec.Kind {
		case codec.RecAdd, codec.RecDelete, codec.RecUpdate:
			r.add(rec.List, rec.Neighbor, rec.Position)
		}
	}
	return in.Err()
}

// isUnchanged reports whether the change log proves that f has no change at the position from or later.
func (ew *edgeWriter) isUnchanged(f forwardEdge, from graph.Position) (bool, error) {
	next := ew.log.pos + 1
	if from <= ew.log.floor || from > next || next-from > maxRecentRecords {
		return false, nil
	}
	if ew.recent.last == nil || from < ew.recent.from {
		ew.work.charge(scanWork + int(next-from)/recordsPerUnit)
		ew.recent = recentChanges{from: from, last: map[listEntry]graph.Position{}}
		if err := ew.log.forEachRow(from, ew.recent.addRow); err != nil {
			return false, err
		}
	}
	return ew.recent.last[listEntry{f.list(), f.dst}] < from, nil
}
