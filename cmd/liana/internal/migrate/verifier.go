package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/extsort"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// verifier is the state of one Verify call.
type verifier struct {
	opts    VerifyOptions
	source  LiveSource
	target  Target
	console cli.Console
	// defaultTime is the timestamp given to source rows that have none. Comparisons ignore this timestamp.
	defaultTime int64
	counters    *load.CounterSync
	inactive    *inactiveVertices
	// types lists the distinct edge types to compare.
	types []comparedType
	// tallies has one element for each element of types.
	tallies []typeTally
	report  Report
	// suspects holds the edges that may differ between the source and Liana, and must be rechecked.
	suspects []edgeID
	// found counts the suspects of a full comparison. queued holds those that may be rechecked, indexed by
	// sourceSide if the source has the edge, and by storedSide if only Liana has it.
	found  int
	queued [2]edgeJoin
	// seenInSource records, for each edge in v.suspects, whether a row for that edge was seen in the source.
	seenInSource map[edgeID]bool
	// hasInvalidRow and lost mark the suspects that have an invalid row, and those whose repair had no effect.
	hasInvalidRow, lost map[edgeID]bool
	// deleteHidden makes compareEdges also return a deletion, with an empty Difference, for an edge that
	// neither side shows. If the edge is hidden, it would otherwise return when its vertex is unhidden.
	deleteHidden bool
}

const (
	// MaxSuspects is the number of differences that are rechecked and repaired at once. It is also the
	// default of VerifyOptions.MaxRepairs, because a larger number suggests that the data was never
	// imported or that the wrong source was given.
	MaxSuspects = 10_000
	// A difference is rechecked up to maxRechecks times. recheckDelay gives the application time to
	// finish writing to both the source and Liana.
	maxRechecks  = 3
	recheckDelay = 500 * time.Millisecond
)

// comparedType is an edge type to verify, restricted to one of its destination types.
type comparedType struct {
	name     string
	from, to endpoint
	def      graph.EdgeTypeDef
	// These fields say which attributes the source provides. The others are neither compared nor repaired.
	properties, labels, expiry bool
	// united is true if an edge has one row for each label.
	united bool
}

// canonicalID returns the ID of an edge. For a symmetric edge type, swapping src and dst gives the same ID.
func (v *verifier) canonicalID(typeIndex int, src, dst string) edgeID {
	if v.types[typeIndex].def.Symmetric && compareIDs(src, dst) > 0 {
		src, dst = dst, src
	}
	return edgeID{typeIndex, src, dst}
}

func (v *verifier) endpoints(id edgeID) []vertexID {
	m := v.types[id.typeIndex]
	return []vertexID{{m.from.name, id.src}, {m.to.name, id.dst}}
}

// typeIndex returns an index into v.types, or -1 if such edges are not compared.
func (v *verifier) typeIndex(edgeType, dstType string) int {
	return slices.IndexFunc(v.types, func(t comparedType) bool { return t.name == edgeType && t.to.name == dstType })
}

// protectInvalidRow keeps a repair from deleting an edge whose source row exists but is invalid. m
// holds the fields that could be parsed. If the row's destination type is not recognized, the edge
// is protected for every possible destination type.
func (v *verifier) protectInvalidRow(r row, m *lianav1.Mutation) {
	columns := &r.mapping.vertices
	for _, to := range columns.to {
		dst, err := columns.parseID("dst", to, r.fields[columns.dst])
		otherType := m.DstType != "" && m.DstType != to.name
		if err != nil || otherType {
			continue
		}
		id := v.canonicalID(v.typeIndex(m.Type, to.name), m.SrcId, dst)
		if _, suspect := v.seenInSource[id]; suspect {
			v.seenInSource[id], v.hasInvalidRow[id] = true, true
		}
	}
}

// readSource passes every valid edge in rows to the callback. Rows that hold counters are compared
// with Liana's counters instead.
func (v *verifier) readSource(
	ctx context.Context, rows rowReader, each func(edgeRecord, *lianav1.Mutation) error,
) error {
	bar := v.console.NewProgress("rows")
	defer bar.Clear()

	var counters []*load.CounterRow
	for n := uint64(1); ; n++ {
		row, err := rows.next(ctx)
		switch {
		case errors.Is(err, io.EOF):
			return v.compareCounters(ctx, counters)
		case isRowError(err):
			v.report.Rejected++
			continue
		case err != nil:
			return err
		case row.vanished:
			continue
		case row.counter != nil:
			counters = append(counters, row.counter)
			if len(counters) == 1000 {
				if err := v.compareCounters(ctx, counters); err != nil {
					return err
				}
				counters = nil
			}
			continue
		}

		m := new(lianav1.Mutation)
		err = row.mapping.apply(m, row.fields)
		props, propsErr := load.EncodeAttributes(m)
		forbiddenSelfLoop := row.mapping.def.Symmetric && m.SrcId == m.DstId
		if err != nil || propsErr != nil || forbiddenSelfLoop {
			v.report.Rejected++
			v.protectInvalidRow(row, m)
			continue
		}

		if m.Time != 0 {
			props = row.mapping.def.WithDefaultExpiry(m.Time, props)
		}
		f := edgeRecord{v.canonicalID(v.typeIndex(m.Type, m.DstType), m.SrcId, m.DstId), m.Time, string(props)}
		if err := each(f, m); err != nil {
			return err
		}
		bar.Update(n, rows.fraction())
	}
}

// compareAll compares every edge of the source with Liana, using an on-disk sort-merge join.
func (v *verifier) compareAll(ctx context.Context) error {
	join := edgeJoin{extsort.New("", joinRunBytes)}
	defer join.Reset()
	for side := range v.queued {
		v.queued[side] = edgeJoin{extsort.New("", queueRunBytes)}
		defer v.queued[side].Reset()
	}

	rows, err := v.source.rows(ctx, nil, 1000)
	if err != nil {
		return err
	}
	err = v.readSource(ctx, rows, func(f edgeRecord, _ *lianav1.Mutation) error {
		v.tallies[f.typeIndex].addSource(f.edgeID)
		return join.add(sourceSide, f)
	})
	if err != nil {
		return err
	}

	if err := v.readStored(ctx, join); err != nil {
		return err
	}

	if err := v.findSuspects(ctx, join); err != nil {
		return err
	}
	join.Reset()
	return v.resolveQueued(ctx)
}

// readStored exports the edges of the types in v.types from Liana and adds them to the join. It
// fails if Liana has edges of a type of which the source has none, because a repair would delete them all.
func (v *verifier) readStored(ctx context.Context, join edgeJoin) error {
	reader := export.Reader{Admin: v.target.Admin, StallTimeout: v.target.StallTimeout, Console: v.console}
	exported := make(map[string]bool)
	for _, t := range v.types {
		if exported[t.name] {
			continue
		}

		exported[t.name] = true
		_, err := reader.Edges(ctx, t.name, func(e *lianav1.Edge) error {
			switch i := v.typeIndex(t.name, e.GetDst().GetType()); {
			case i < 0:
				return nil
			case v.tallies[i].source == 0:
				return fmt.Errorf("nothing was compared or repaired, "+
					"because the source has no valid %s edges to a %s, but Liana does; "+
					"check --to, --where and the key patterns", t.name, v.types[i].to.name)
			default:
				return join.add(storedSide, v.recordOf(i, e))
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// findSuspects queues the edges that differ between the source and Liana for a recheck.
func (v *verifier) findSuspects(ctx context.Context, join edgeJoin) error {
	var missing []edgeID
	if err := join.each(v.merge, func(p edgePair) (err error) {
		source := p.sides[sourceSide]
		stored := p.sides[storedSide]
		if source != nil {
			v.report.SourceEdges++
		}

		if stored == nil {
			if v.hasExpired(source) {
				return nil
			}
			missing = append(missing, p.edgeID)
			if len(missing) == lookupBatch {
				missing, err = missing[:0], v.addMissing(ctx, missing)
			}
			return err
		}

		v.report.LianaEdges++
		v.tallies[p.typeIndex].stored++
		if source == nil {
			v.tallies[p.typeIndex].addExtra(p.edgeID)
			return v.addSuspect(p.edgeID, storedSide)
		}

		if v.differenceKind(*source, *stored) != "" {
			return v.addSuspect(p.edgeID, sourceSide)
		}
		return nil
	}); err != nil {
		return err
	}
	return v.addMissing(ctx, missing)
}

// addMissing schedules a recheck of edges that are in the source but not in Liana's export. It
// skips the edges of hidden or otherwise inactive vertices, because one such vertex could use up
// the limit on repairs.
func (v *verifier) addMissing(ctx context.Context, ids []edgeID) (err error) {
	all := len(ids)
	if v.found > max(v.opts.MaxRepairs, MaxSuspects) { // No repair will run, and a recheck repeats the lookups.
		ids = slices.DeleteFunc(ids, func(id edgeID) bool { return v.inactive.cached(v.endpoints(id)) })
	} else if ids, err = withoutInactive(ctx, v.inactive, ids, v.endpoints); err != nil {
		return err
	}
	v.report.Skipped += uint64(all - len(ids))
	for _, id := range ids {
		err = cmp.Or(err, v.addSuspect(id, sourceSide))
	}
	return err
}

func (v *verifier) addSuspect(id edgeID, side byte) error {
	v.found++
	return v.queued[side].add(side, edgeRecord{edgeID: id})
}

// resolveQueued resolves the suspects of a full comparison in batches, so memory use does not depend on
// their number. Without a repair, it only counts the suspects after the first batch that has a difference.
func (v *verifier) resolveQueued(ctx context.Context) error {
	if err := v.limitRepair(); err != nil {
		return err
	}

	total := v.found
	done := 0
	bar := v.console.NewProgress("differences")
	defer bar.Clear()

	// Deletions come first, because they make room in lists that have reached max_out_degree.
	for _, side := range []int{storedSide, sourceSide} {
		if err := v.queued[side].each(nil, func(p edgePair) error {
			done++
			if !v.opts.Repair && done > MaxSuspects && v.report.DifferenceCount > 0 {
				v.report.DifferenceCount++
				return nil
			}

			v.suspects = append(v.suspects, p.edgeID)
			v.seenInSource[p.edgeID] = side == sourceSide
			if len(v.suspects) < MaxSuspects && done < total {
				return nil
			}

			bar.Clear()
			defer bar.Update(uint64(done), float64(done)/float64(total))
			return v.resolveSuspects(ctx)
		}); err != nil {
			return err
		}
	}
	return nil
}

// mismatch is an edge that differs between the source and Liana. repair is nil if there is no safe fix.
type mismatch struct {
	Difference
	id     edgeID
	stored *lianav1.Edge // nil if Liana does not have the edge
	repair *lianav1.Mutation
	hasRow bool // whether the source has a valid row, which may have expired
}

// isVisible reports whether reads show the mismatch. Otherwise neither side shows the edge, and the repair
// deletes it in case it is hidden. See verifier.deleteHidden.
func (d mismatch) isVisible() bool { return d.Kind != "" }

// resolveSuspects rechecks the edges in v.suspects, repairs them if requested, and reports those that still
// differ. It then forgets them.
func (v *verifier) resolveSuspects(ctx context.Context) error {
	repair := v.opts.Repair
	mismatches, resolved, err := v.recheck(ctx)
	v.report.Resolved += resolved
	if repair && err == nil && v.found <= MaxSuspects { // limitRepair has checked a repair of several batches.
		v.recount(mismatches)
		err = v.checkRepair()
	}

	if repair && v.opts.DryRun {
		v.report.Plan.add(mismatches)
		repair = false
	}

	isRepairable := func(d mismatch) bool { return d.repair != nil }
	for attempt := 0; repair && err == nil && slices.ContainsFunc(mismatches, isRepairable) &&
		attempt < maxRechecks; attempt++ {
		if err = v.repair(ctx, mismatches); err == nil {
			mismatches, resolved, err = v.recheck(ctx)
			v.report.Repaired += resolved
		}
	}
	if err != nil {
		return err
	}

	for _, d := range mismatches {
		if v.lost[d.id] {
			v.report.Lost++
			d.Liana += " (wins over the repair)"
		}
		v.addDifference(d.Difference)
	}

	v.suspects = nil
	clear(v.seenInSource)
	clear(v.hasInvalidRow)
	clear(v.lost)
	return nil
}

// recheck rereads the edges in v.suspects from the source and Liana, up to maxRechecks times. It
// returns those that still differ, and the number that now match.
func (v *verifier) recheck(ctx context.Context) (mismatches []mismatch, matched uint64, err error) {
	err = compareRepeatedly(ctx, v.suspects, func(ids []edgeID, attempt int) (_ []edgeID, err error) {
		mismatches = nil
		for part := range slices.Chunk(ids, lookupBatch) {
			differing, err := v.compareEdges(ctx, part)
			if err != nil {
				return nil, err
			}
			matched += uint64(len(part) - len(differing))
			mismatches = append(mismatches, differing...)
		}

		if attempt == maxRechecks {
			all := len(mismatches)
			endpoints := func(d mismatch) []vertexID { return v.endpoints(d.id) }
			mismatches, err = withoutInactive(ctx, v.inactive, mismatches, endpoints)
			v.report.Skipped += uint64(all - len(mismatches))
		}

		v.suspects = nil
		for _, d := range mismatches {
			v.suspects = append(v.suspects, d.id)
		}
		return v.suspects, err
	})
	return mismatches, matched, err
}

// compareRepeatedly calls compare with items, and after recheckDelay again with the items that it
// reports as differing, up to maxRechecks times in all. The first attempt is number 1.
func compareRepeatedly[T any](ctx context.Context, items []T, compare func([]T, int) ([]T, error)) (err error) {
	for attempt := 1; err == nil && attempt <= maxRechecks && len(items) > 0; attempt++ {
		if attempt > 1 {
			err = wait.Sleep(ctx, recheckDelay)
		}
		if err == nil {
			items, err = compare(items, attempt)
		}
	}
	return err
}

func (v *verifier) addDifference(d Difference) {
	v.report.DifferenceCount++
	if len(v.report.Differences) < v.opts.MaxListed {
		v.report.Differences = append(v.report.Differences, d)
	}
}

// compareEdges reads the given edges from the source and from Liana, and returns those that differ.
func (v *verifier) compareEdges(ctx context.Context, ids []edgeID) ([]mismatch, error) {
	// These rows may already have been counted as rejected, so undo any change to that count on return.
	defer func(n uint64) { v.report.Rejected = n }(v.report.Rejected)

	source := make(map[edgeID][]sourceEdge)
	stored := make(map[edgeID]*lianav1.Edge)
	for typeIndex, m := range v.types {
		ofType := slices.DeleteFunc(slices.Clone(ids), func(id edgeID) bool { return id.typeIndex != typeIndex })
		if len(ofType) == 0 {
			continue
		}

		if err := v.getEdges(ctx, m, ofType, stored); err != nil {
			return nil, err
		}

		if m.def.Symmetric {
			for _, id := range slices.Clone(ofType) {
				ofType = append(ofType, edgeID{id.typeIndex, id.dst, id.src})
			}
		}
		rows, err := v.source.lookup(ctx, m, ofType)
		if err != nil {
			return nil, err
		}
		err = v.readSource(ctx, rows, func(f edgeRecord, row *lianav1.Mutation) error {
			if f.typeIndex == typeIndex {
				source[f.edgeID] = append(source[f.edgeID], sourceEdge{&f, row.SrcId != f.src})
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}

	var out []mismatch
	for _, id := range ids {
		row := v.mergeRows(source[id], stored[id])
		if d := v.describeDifference(id, row, stored[id]); d != nil {
			out = append(out, mismatch{*d, id, stored[id], v.repairMutation(id, row, stored[id]), len(source[id]) > 0})
			continue
		}

		absentFromSource := row == nil && !v.seenInSource[id]
		if v.deleteHidden && absentFromSource && v.types[id.typeIndex].def.ConflictWindow == 0 {
			out = append(out, mismatch{id: id, repair: v.repairMutation(id, nil, nil)})
		}
	}
	return out, nil
}

// getEdges reads edges of type m from Liana into stored. It omits those that do not exist or are overdue.
func (v *verifier) getEdges(ctx context.Context, m comparedType, ids []edgeID, stored map[edgeID]*lianav1.Edge) error {
	req := &lianav1.HasEdgesRequest{
		Type:           m.name,
		DstType:        m.to.name,
		IncludeDetails: true,
		Consistency:    &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE},
	}
	for _, id := range ids {
		req.SrcIds = append(req.SrcIds, id.src)
		req.DstIds = append(req.DstIds, id.dst)
	}

	resp, err := v.target.Graph.HasEdges(ctx, req)
	details := resp.GetDetails()
	for i, exists := range resp.GetExists() {
		if !exists {
			continue
		}

		e := details[0]
		id := ids[i]
		e.Src = &lianav1.Vertex{Type: m.from.name, Id: id.src}
		e.Dst = &lianav1.Vertex{Type: m.to.name, Id: id.dst}
		details = details[1:]
		e.Type = m.name
		if !hasExpired(&m.def, 0, e.ExpireAt) {
			stored[id] = e
		}
	}
	return err
}

func (v *verifier) formatEdge(id edgeID) string {
	m := v.types[id.typeIndex]
	return fmt.Sprintf("%s:%s %s %s:%s", m.from.name, cli.Escape(id.src), m.name, m.to.name, cli.Escape(id.dst))
}
