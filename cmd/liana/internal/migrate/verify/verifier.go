package verify

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/extsort"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// verifier is the state of one call of Run.
type verifier struct {
	opts    Options
	source  datasource.LiveSource
	target  datasource.Target
	console cli.Console
	// defaultTime is the timestamp given to source rows that have none. Comparisons ignore this timestamp.
	defaultTime int64
	counters    *load.CounterSync
	inactive    *inactiveVertices
	// hidden holds the hidden vertices of the compared types, in a full comparison.
	hidden map[vertexID]bool
	// types lists the distinct edge types to compare.
	types []comparedType
	// tallies has one element for each element of types.
	tallies []typeTally
	report  Report
	// shardedBy is Info.ShardedBy.
	shardedBy string
	// batch describes the edges that are being rechecked or repaired. See beginBatch.
	batch  map[edgeID]*edgeState
	saved  savedEdges
	schema *graph.Schema
}

// edgeState is what a verifier knows about the rows of one edge in its batch.
type edgeState struct {
	// tables lists the tables in which the scan has found the edge. compareEdges asks them first.
	tables []int
	// hasRow is true if a row of the edge has been read, and hasInvalidRow if one of them was invalid.
	hasRow, hasInvalidRow bool
	// unfindable is true if the scan has seen a row of the edge that no lookup can find.
	unfindable bool
	// lost is true if the last repair has lost against a write or delete that is at least as new.
	lost bool
}

// mayHaveRow reports whether the source may have a row of an edge for which a lookup has just found no valid one.
func (s *edgeState) mayHaveRow() bool { return s.hasInvalidRow || s.unfindable }

// state returns the state of an edge. Changes to that of an edge outside the batch have no effect.
func (v *verifier) state(id edgeID) *edgeState {
	if s := v.batch[id]; s != nil {
		return s
	}
	return new(edgeState)
}

const (
	// MaxSuspects is the number of differences that are rechecked at once.
	MaxSuspects = 10_000
	// pageRows is the number of rows that the scan of the source reads at once.
	pageRows = 5000
	// A difference is rechecked up to maxRechecks times. recheckDelay gives the application time to
	// finish writing to both the source and Liana.
	maxRechecks  = 3
	recheckDelay = 500 * time.Millisecond
)

// comparedType is an edge type to verify, restricted to one of its destination types.
type comparedType struct {
	name     string
	from, to string
	def      graph.EdgeTypeDef
	// These fields say which attributes the source provides. The others are neither compared nor repaired.
	properties, labels, expiry bool
	// rowPerLabel is true if an edge has one row for each label.
	rowPerLabel bool
}

func (t *comparedType) variant() datasource.Variant {
	return datasource.Variant{EdgeType: t.name, DstType: t.to}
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
	return []vertexID{{m.from, id.src}, {m.to, id.dst}}
}

// typeIndex returns an index into v.types, or -1 if such edges are not compared.
func (v *verifier) typeIndex(edgeType, dstType string) int {
	return slices.IndexFunc(v.types, func(t comparedType) bool { return t.name == edgeType && t.to == dstType })
}

// protectInvalidRow keeps a repair from deleting an edge whose source row exists but is invalid. m
// holds the fields that could be parsed.
func (v *verifier) protectInvalidRow(r datasource.Row, m *lianav1.Mutation) {
	for _, dst := range r.Mapping.PossibleDestinations(m, r.Fields) {
		state := v.state(v.canonicalID(v.typeIndex(m.Type, dst.Type), m.SrcId, dst.Id))
		state.hasRow = true
		state.hasInvalidRow = true
	}
}

// readSource passes every valid edge in rows to the callback. Rows that hold counters are compared
// with Liana's counters instead.
func (v *verifier) readSource(
	ctx context.Context, rows datasource.RowReader, each func(edgeRecord, *lianav1.Mutation) error,
) error {
	bar := v.console.NewProgress("rows")
	defer bar.Clear()

	var counters []*load.CounterRow
	for n := uint64(1); ; n++ {
		row, err := rows.Next(ctx)
		switch {
		case errors.Is(err, io.EOF):
			return v.compareCounters(ctx, counters)
		case datasource.IsRowError(err) && !datasource.IsWrappedID(err):
			v.report.Rejected++
			continue
		case err != nil:
			return err
		case row.Vanished:
			continue
		case row.Counter != nil:
			counters = append(counters, row.Counter)
			if len(counters) == 1000 {
				if err := v.compareCounters(ctx, counters); err != nil {
					return err
				}
				counters = nil
			}
			continue
		}

		m := new(lianav1.Mutation)
		err = row.Mapping.Apply(m, row.Fields)
		if datasource.IsWrappedID(err) { // A lookup would miss the row, so a repair would delete its edge.
			return err
		}

		props, propsErr := load.EncodeAttributes(m)
		forbiddenSelfLoop := row.Mapping.Def().Symmetric && m.SrcId == m.DstId
		if err != nil || propsErr != nil || forbiddenSelfLoop {
			v.report.Rejected++
			v.protectInvalidRow(row, m)
			continue
		}

		if m.Time != 0 {
			props = row.Mapping.Def().WithDefaultExpiry(m.Time, props)
		}
		record := edgeRecord{
			edgeID:     v.canonicalID(v.typeIndex(m.Type, m.DstType), m.SrcId, m.DstId),
			time:       m.Time,
			props:      string(props),
			table:      row.Table,
			unfindable: !row.Mapping.CanLookUp(m, row.Fields),
		}
		if err := each(record, m); err != nil {
			return err
		}
		bar.Update(n, rows.Fraction())
	}
}

// compareAll compares every edge of the source with Liana, using an on-disk sort-merge join.
//
// It reads Liana first, which keeps the rechecks of concurrent writes cheap. An edge that is added meanwhile has
// a row, which names its table. An edge that is deleted meanwhile is gone from Liana, and needs no lookup.
func (v *verifier) compareAll(ctx context.Context) error {
	join := edgeJoin{Sorter: extsort.New("", joinRunBytes), byDst: v.shardedBy == "dst"}
	defer join.Reset()
	if err := v.listHidden(ctx); err != nil {
		return err
	}
	if err := v.readStored(ctx, join); err != nil {
		return err
	}

	err := v.scanSource(ctx, func(f edgeRecord, _ *lianav1.Mutation) error {
		v.tallies[f.typeIndex].addSource(f.edgeID)
		return join.add(sourceSide, f)
	})
	if err != nil {
		return err
	}

	suspects := newSuspectQueue()
	defer suspects.close()
	if err := v.findSuspects(join, suspects); err != nil {
		return err
	}
	join.Reset()
	return v.resolveSuspects(ctx, suspects)
}

// readStored exports the edges of the types in v.types from Liana and adds them to the join.
func (v *verifier) readStored(ctx context.Context, join edgeJoin) error {
	reader := v.target.ExportReader(v.console)
	exported := make(map[string]bool)
	for _, t := range v.types {
		if exported[t.name] {
			continue
		}

		exported[t.name] = true
		_, err := reader.Edges(ctx, t.name, export.IncludeHidden, func(e *lianav1.Edge) error {
			i := v.typeIndex(t.name, e.GetDst().GetType())
			if i < 0 {
				return nil
			}
			return join.add(storedSide, v.recordOf(i, e))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// findSuspects queues the edges that differ between the source and Liana for a recheck. It fails if Liana has
// edges of a type of which the source has none, because a repair would delete them all.
func (v *verifier) findSuspects(join edgeJoin, suspects *suspectQueue) error {
	extras := &extraLocator{v: v, queue: suspects}
	err := join.each(v.merge, func(p edgePair) error {
		tally := &v.tallies[p.typeIndex]
		if tally.source == 0 {
			t := &v.types[p.typeIndex]
			return fmt.Errorf("nothing was compared or repaired, "+
				"because the source has no valid %s edges to a %s, but Liana does; "+
				"check the keys to and where, or the patterns of the Redis keys", t.name, t.to)
		}

		source := p.sides[sourceSide]
		stored := p.sides[storedSide]
		if stored != nil {
			v.report.LianaEdges++
			tally.stored++
		}
		if source != nil {
			v.report.SourceEdges++
		}

		if v.isHidden(p.edgeID) {
			v.compareHidden(p.edgeID, source, stored)
			return nil
		}
		if err := extras.observe(p); err != nil || source == nil {
			return err
		}

		isMissing := stored == nil && !v.hasExpired(source)
		differs := stored != nil && v.differenceKind(*source, *stored) != ""
		if isMissing && source.unfindable { // A recheck would find the edge on neither side, and accept that.
			v.addDifference(Difference{
				Kind:   "missing",
				Item:   v.formatEdge(p.edgeID),
				Source: "cannot be looked up; import again",
				Liana:  "-",
			})
			return nil
		}
		if isMissing || differs {
			return suspects.add(suspectOf(source))
		}
		return nil
	})
	if err != nil {
		return err
	}
	return extras.flush()
}

// mismatch is an edge that differs between the source and Liana. repair is nil if there is no safe fix.
type mismatch struct {
	Difference
	id     edgeID
	stored *lianav1.Edge // nil if Liana does not have the edge
	repair *lianav1.Mutation
}

// resolveSuspects rechecks all suspects and reports those that still differ. Only these count toward the limits
// of a repair, which are checked before it changes anything.
func (v *verifier) resolveSuspects(ctx context.Context, suspects *suspectQueue) error {
	before := v.report // It may list counters, which are not repaired.
	confirmed := newSuspectQueue()
	defer confirmed.close()
	err := v.eachBatch(suspects, "differences", func(batch []suspect) error { return v.confirm(ctx, batch, confirmed) })
	if err != nil {
		return err
	}

	if err := v.checkRepair(); err != nil {
		return err
	}
	if !v.opts.Repair || v.opts.DryRun {
		return nil
	}

	v.report.DifferenceCount = before.DifferenceCount
	v.report.Differences = before.Differences
	return v.eachBatch(confirmed, "repairs", func(batch []suspect) error { return v.repairBatch(ctx, batch) })
}

// eachBatch is like suspectQueue.eachBatch, but shows the progress.
func (v *verifier) eachBatch(queue *suspectQueue, noun string, fn func([]suspect) error) error {
	bar := v.console.NewProgress(noun)
	defer bar.Clear()

	done := 0
	return queue.eachBatch(func(batch []suspect) error {
		bar.Clear()
		done += len(batch)
		defer bar.Update(uint64(done), float64(done)/float64(queue.len))
		return fn(batch)
	})
}

// beginBatch forgets the previous batch, and returns the edges of the next one.
func (v *verifier) beginBatch(batch []suspect) (ids []edgeID) {
	clear(v.batch)
	for _, s := range batch {
		ids = append(ids, s.edgeID)
		v.batch[s.edgeID] = &edgeState{tables: s.table.Indexes(), hasRow: s.inSource, unfindable: s.unfindable}
	}
	return ids
}

// confirm rechecks a batch, reports the edges that still differ, and adds them to confirmed. Once it has
// confirmed many, and no repair will follow, it only counts the remaining suspects.
func (v *verifier) confirm(ctx context.Context, batch []suspect, confirmed *suspectQueue) error {
	all := len(batch)
	batch = slices.DeleteFunc(batch, func(s suspect) bool { return v.inactive.cached(v.endpoints(s.edgeID)) })
	v.report.Skipped += uint64(all - len(batch))

	mayRepair := v.opts.Repair && (v.opts.TrustSource || len(v.reasonsToRefuseRepair()) == 0)
	if v.opts.Full && confirmed.len >= MaxSuspects && !mayRepair {
		v.report.Plan = nil
		for _, s := range batch {
			v.report.DifferenceCount++
			if !s.inSource {
				v.tallies[s.typeIndex].addExtra(s.edgeID)
			}
		}
		return nil
	}

	ids, err := v.withoutDeleted(ctx, v.beginBatch(batch))
	if err != nil {
		return err
	}
	mismatches, resolved, err := v.recheck(ctx, ids, v.isOrphan)
	if err != nil {
		return err
	}

	v.report.Resolved += resolved
	if v.report.Plan != nil {
		v.report.Plan.add(mismatches)
	}

	differs := make(map[edgeID]bool)
	for _, d := range mismatches {
		differs[d.id] = true
		v.tallies[d.id.typeIndex].addMismatch(d)
		v.addDifference(d.Difference)
	}
	for _, s := range batch {
		if !differs[s.edgeID] {
			continue
		}
		if err := confirmed.add(s); err != nil {
			return err
		}
	}
	return nil
}

// withoutDeleted filters suspects in place. It drops those that only Liana had, and that it no longer has. Their
// lookups are the most expensive ones, because no row names their table.
func (v *verifier) withoutDeleted(ctx context.Context, ids []edgeID) ([]edgeID, error) {
	extras := slices.DeleteFunc(slices.Clone(ids), func(id edgeID) bool { return v.state(id).hasRow })
	stored, err := v.getEdges(ctx, extras)
	if err != nil {
		return nil, err
	}

	v.report.Resolved += uint64(len(extras) - len(stored))
	return slices.DeleteFunc(ids, func(id edgeID) bool { return !v.state(id).hasRow && stored[id] == nil }), nil
}

// isOrphan reports whether the scan found no row at all with the value that a suspect has in the column of
// sharded_by. The table of such an edge is unknown, so each lookup asks every table.
func (v *verifier) isOrphan(id edgeID) bool {
	return v.hasFixedTable(id) && !v.state(id).hasRow && len(v.state(id).tables) == 0
}

func idsOf(mismatches []mismatch) (ids []edgeID) {
	for _, d := range mismatches {
		ids = append(ids, d.id)
	}
	return ids
}

// recheck rereads edges from the source and Liana, up to maxRechecks times. It returns those that still differ,
// and the number that now match. It skips the edges of hidden or otherwise inactive vertices.
//
// If postpones is not nil, it selects edges that only Liana had. The early attempts read only Liana for these, so a
// row that has appeared meanwhile is found by the last attempt.
func (v *verifier) recheck(
	ctx context.Context, ids []edgeID, postpones func(edgeID) bool,
) (mismatches []mismatch, matched uint64, err error) {
	err = compareRepeatedly(ctx, ids, func(all []edgeID, attempt int) (_ []edgeID, err error) {
		var ids, postponed []edgeID
		for _, id := range all {
			if attempt < maxRechecks && postpones != nil && postpones(id) {
				postponed = append(postponed, id)
			} else {
				ids = append(ids, id)
			}
		}
		if postponed, err = v.withoutDeleted(ctx, postponed); err != nil {
			return nil, err
		}

		if mismatches, err = v.compareEdges(ctx, ids); err != nil {
			return nil, err
		}
		matched += uint64(len(ids) - len(mismatches))

		// This check takes a call for each vertex, so it waits until the other differences have gone.
		if attempt == maxRechecks {
			all := len(mismatches)
			endpoints := func(d mismatch) []vertexID { return v.endpoints(d.id) }
			mismatches, err = withoutInactive(ctx, v.inactive, mismatches, endpoints)
			if err != nil {
				return nil, err
			}
			v.report.Skipped += uint64(all - len(mismatches))
		}
		return append(idsOf(mismatches), postponed...), err
	})
	return mismatches, matched, err
}

// compareRepeatedly calls compare with items, and after recheckDelay again with the items that it
// reports as differing, up to maxRechecks times in all. The first attempt is number 1.
func compareRepeatedly[T any](ctx context.Context, items []T, compare func([]T, int) ([]T, error)) (err error) {
	for attempt := 1; attempt <= maxRechecks && len(items) > 0; attempt++ {
		if attempt > 1 {
			if err := wait.Sleep(ctx, recheckDelay); err != nil {
				return err
			}
		}
		if items, err = compare(items, attempt); err != nil {
			return err
		}
	}
	return nil
}

func (v *verifier) addDifference(d Difference) {
	v.report.DifferenceCount++
	if len(v.report.Differences) < v.opts.MaxListed {
		v.report.Differences = append(v.report.Differences, d)
	}
}

func (v *verifier) formatEdge(id edgeID) string {
	m := v.types[id.typeIndex]
	return fmt.Sprintf("%s:%s %s %s:%s", m.from, cli.Escape(id.src), m.name, m.to, cli.Escape(id.dst))
}
