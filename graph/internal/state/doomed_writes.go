package state

import (
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
)

// A shard does not acknowledge a write whose result is about to be deleted. It rejects a write that a running job
// would undo, and does not store an edge that has already expired.

// doomedWritesLevel is the feature level from which the rules in this file apply.
const doomedWritesLevel = 2

// wouldBeDeleted reports whether e writes a metric of a vertex that is being deleted.
func (cs *counterSet) wouldBeDeleted(e *graph.CounterEdit) bool {
	isWrite := e.Kind == counter.Add || e.Kind == counter.Put
	return isWrite && e.Counter.Key == "" && cs.meta.featureLevel >= doomedWritesLevel &&
		cs.marks.state(e.Counter.Vertex) == graph.VertexDeleting
}

// checkJobs returns 0 unless a running job would delete the edge that d leaves, and otherwise the rejection.
func (ew *edgeWriter) checkJobs(d *edgeDraft, mu *graph.Mutation) (graph.Outcome, error) {
	mayHaveJob := ew.marks.jobs.count > 0 || mu.DstState != graph.VertexActive
	deletes := d.op == graph.OpDelete || mu.Op == graph.OpDelete // A delete of some labels has become an update.
	if !mayHaveJob || deletes || ew.meta.featureLevel < doomedWritesLevel {
		return 0, nil
	}

	src := ew.marks.byVertex[d.list().Vertex]
	dst := ew.marks.byVertex[d.inverseList().Vertex]
	remote := mu.DstState
	if _, isLocal := ew.meta.shardOf(d.inverseList().Vertex); isLocal {
		remote = graph.VertexActive // The mark is more recent than what the router knew.
	}
	if !src.Running() && !dst.Running() && remote == graph.VertexActive {
		return 0, nil
	}

	stored := edgeDraft{forwardEdge: d.forwardEdge}
	if err := ew.find(&stored); err != nil {
		return 0, err
	}

	togglesOff := d.op == graph.OpToggle && stored.visible
	updatesNothing := d.op == graph.OpUpdate && !stored.visible
	if togglesOff || updatesNothing {
		return 0, nil
	}

	// checkHidden rejects the writes that would add an edge.
	if stored.visible && slices.Contains([]graph.VertexState{src.State, dst.State, remote}, graph.VertexDeleting) {
		return graph.RejectedDeleting, nil
	}

	// If conflicts are resolved by time, a clear is meant to defeat the older writes, whenever they arrive.
	if d.def.ConflictWindow > 0 {
		return 0, nil
	}

	time := d.edge.Time
	if d.op == graph.OpAdd && stored.exists() {
		time = stored.old.Time
	}

	// The router has compared only the time of the write with the clear of a remote destination.
	keepsStoredTime := stored.exists() && time == stored.old.Time
	remoteMayCover := remote == graph.VertexClearing && keepsStoredTime
	remoteCovers := remote == graph.VertexClearingWrite
	if remoteCovers || remoteMayCover {
		return graph.RejectedBusy, nil
	}

	if src.Clears(d.def, d.list().Dir, time) || dst.Clears(d.def, d.inverseList().Dir, time) {
		return graph.RejectedBusy, nil
	}
	return 0, nil
}

// hasExpired reports whether d would store an edge whose expiry has passed.
func (ew *edgeWriter) hasExpired(d *edgeDraft) bool {
	return ew.meta.featureLevel >= doomedWritesLevel && ew.isOverdue(d.edge.ExpireAt())
}

// applyExpired applies a write of an edge that has already expired, such as a late event in a stream. It is no error,
// because the stream could not get past it.
func (ew *edgeWriter) applyExpired(d *edgeDraft, mu *graph.Mutation) (graph.Outcome, error) {
	switch {
	case mu.Op == graph.OpUpdate:
		return graph.RejectedPastExpiry, nil

	case d.def.ConflictWindow > 0:
		// The write is newer than any stored edge. Had it arrived in time, it would have replaced that edge, and then
		// expired. The result of such a type must not depend on the order of arrival.
		return ew.delete(d.forwardEdge, deletion{time: d.edge.Time, cause: mu.Cause})
	}
	return graph.Unchanged, nil
}
