package migrate

import (
	"context"
	"slices"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// audit is the state that a verifier needs after the application has moved to Liana.
type audit struct {
	changed     *ChangeTracker
	checkFrozen func(context.Context) error
	// accepted holds the edges of the late writes that the user wants copied.
	accepted map[edgeID]bool
	notAdded map[edgeID]bool
}

// AcceptLateWrites lets Audit add the edges of the changes even if their vertices have no other edge.
func (f *Follower) AcceptLateWrites(changes []Change) {
	if f.accepted == nil {
		f.accepted = make(map[edgeID]bool)
	}
	for _, change := range changes {
		if id, ok := f.identify(change.Key); ok {
			f.accepted[id] = true
		}
	}
}

// Audit is like Verify with a full repair, but leaves the edges alone that have changed in Liana. It calls
// checkFrozen before each repair, and stops if that fails.
func (f *Follower) Audit(
	ctx context.Context, opts VerifyOptions, changed *ChangeTracker, checkFrozen func(context.Context) error,
	console cli.Console,
) (*Report, error) {
	if err := f.Refresh(ctx); err != nil {
		return nil, err
	}

	opts.Repair = true
	v, err := newVerifier(ctx, f.source, f.v.target, opts, console)
	if err != nil {
		return nil, err
	}
	v.audit = &audit{
		changed:     changed,
		checkFrozen: checkFrozen,
		accepted:    f.accepted,
		notAdded:    make(map[edgeID]bool),
	}

	if err := v.compareAll(ctx); err != nil {
		return nil, err
	}
	return &v.report, nil
}

// catchUpChanges makes hasChanged current, and returns the position that it has reached. Except in an audit, it
// does nothing.
func (v *verifier) catchUpChanges(ctx context.Context) (string, error) {
	if v.audit == nil {
		return "", nil
	}
	return v.audit.changed.catchUp(ctx)
}

func (v *verifier) hasChanged(id edgeID) bool {
	return v.audit != nil && v.audit.changed.has(&v.types[id.typeIndex], id)
}

// withoutChanged filters mismatches in place. It drops those whose edges have changed in Liana. The others have
// not changed up to the returned position, which is empty except in an audit.
func (v *verifier) withoutChanged(ctx context.Context, mismatches []mismatch) ([]mismatch, string, error) {
	if len(mismatches) == 0 {
		return nil, "", nil
	}

	position, err := v.catchUpChanges(ctx)
	if err != nil {
		return nil, "", err
	}
	return slices.DeleteFunc(mismatches, func(d mismatch) bool { return v.hasChanged(d.id) }), position, nil
}

// witnessEdges is the number of a list's oldest edges among which an audit looks for an unchanged one.
const witnessEdges = 100

// withoutErased drops the missing edges that an audit must not add, and lists them in the report. The frozen tables
// still have the rows of a user who has been erased. The tracker does not know all of those edges, because the
// deletion of a hidden edge is not a change. An edge is therefore added only if each of its two lists has kept
// another edge unchanged, which proves that the vertex has been neither hidden nor erased.
func (v *verifier) withoutErased(ctx context.Context, mismatches []mismatch) (kept []mismatch, _ error) {
	if v.audit == nil {
		return mismatches, nil
	}

	intact := make(map[edgeID]bool)
	isIntact := func(list edgeID) (_ bool, err error) {
		if _, known := intact[list]; !known {
			intact[list], err = v.hasUnchangedEdge(ctx, list)
		}
		return intact[list], err
	}

	for _, d := range mismatches {
		keep := true
		if d.stored == nil && !v.audit.accepted[d.id] {
			var err error
			keep, err = isIntact(edgeID{typeIndex: d.id.typeIndex, src: d.id.src})
			if keep && err == nil {
				keep, err = isIntact(edgeID{typeIndex: d.id.typeIndex, dst: d.id.dst})
			}
			if err != nil {
				return nil, err
			}
		}

		if keep {
			kept = append(kept, d)
		} else {
			v.reportNotAdded(d)
		}
	}
	return kept, nil
}

// reportNotAdded counts an edge once, although both a repair and its recheck may drop it.
func (v *verifier) reportNotAdded(d mismatch) {
	if v.audit.notAdded[d.id] {
		return
	}
	v.audit.notAdded[d.id] = true

	v.report.NotAddedCount++
	if len(v.report.NotAdded) < v.opts.MaxListed {
		v.report.NotAdded = append(v.report.NotAdded, d.Item)
	}
}

// hasUnchangedEdge reports whether a list has an edge that has not changed in Liana. list has either a source or a
// destination.
func (v *verifier) hasUnchangedEdge(ctx context.Context, list edgeID) (bool, error) {
	t := &v.types[list.typeIndex]
	req := &lianav1.ListEdgesRequest{
		Vertex:       &lianav1.Vertex{Type: t.from.name, Id: list.src},
		Type:         t.name,
		Direction:    lianav1.Direction_OUT,
		NeighborType: t.to.name,
		Order:        lianav1.Order_OLDEST_FIRST,
		PageSize:     witnessEdges,
		Consistency:  &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE},
	}
	if list.src == "" {
		req.Vertex = &lianav1.Vertex{Type: t.to.name, Id: list.dst}
		req.Direction = lianav1.Direction_IN
		req.NeighborType = t.from.name
	}

	resp, err := v.target.Graph.ListEdges(ctx, req)
	if err != nil {
		return false, err
	}
	if _, err := v.catchUpChanges(ctx); err != nil {
		return false, err
	}

	return slices.ContainsFunc(resp.GetEdges(), func(e *lianav1.Edge) bool {
		return !v.hasChanged(v.canonicalID(list.typeIndex, e.GetSrc().GetId(), e.GetDst().GetId()))
	}), nil
}
