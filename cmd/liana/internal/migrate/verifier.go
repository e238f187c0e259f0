package migrate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/retry"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// verifier is one comparison.
type verifier struct {
	opts    VerifyOptions
	source  LiveSource
	target  Target
	console cli.Console
	// defaultTime is the placeholder time of source rows without one. It is not compared.
	defaultTime int64
	counters    *load.CounterSync
	inactive    *inactiveVertices
	// The edge types that are compared, each once.
	types  []comparedType
	report Report
	// What differed so far, to be looked at again; at most MaxSuspects.
	suspects []edgeID
	// Suspects beyond those.
	overflow uint64
	// Suspects that were read from the source.
	seenInSource map[edgeID]bool
}

const (
	// MaxSuspects bounds what is looked at again: who has more differences has not
	// imported, or imported something else.
	MaxSuspects = 10_000
	// maxRechecks is how often a difference is looked at again, and recheckDelay the time in which
	// a write to both sides is surely over.
	maxRechecks  = 3
	recheckDelay = 500 * time.Millisecond
)

// comparedType is an edge type to verify, with its mapping from the source.
type comparedType struct {
	*Mapping
	symmetric bool
}

// canonicalID names an edge as an export does: a symmetric edge has the smaller id as its source.
func (v *verifier) canonicalID(typeIndex, src, dst uint64) edgeID {
	if v.types[typeIndex].symmetric && src > dst {
		src, dst = dst, src
	}
	return edgeID{typeIndex, src, dst}
}

func (v *verifier) endpoints(id edgeID) []vertexID {
	m := v.types[id.typeIndex]
	return []vertexID{{m.From, id.src}, {m.To, id.dst}}
}

func (v *verifier) typeIndex(m *Mapping) int {
	return slices.IndexFunc(v.types, func(k comparedType) bool { return k.Type == m.Type })
}

// readSource hands the facts of rows to each. Counters are compared on the way.
func (v *verifier) readSource(ctx context.Context, rows rowReader, each func(edgeRecord, *lianav1.Mutation) error) error {
	bar := v.console.NewProgress("rows")
	defer bar.Clear()
	var counters []*load.CounterRow
	for n := uint64(1); ; n++ {
		row, err := rows.next(ctx)
		var bad *rowError
		switch {
		case errors.Is(err, io.EOF):
			return v.compareCounters(ctx, counters)
		case errors.As(err, &bad):
			v.report.Rejected++
			continue
		case err != nil:
			return err
		case row.vanished:
			continue
		case row.counter != nil:
			if counters = append(counters, row.counter); len(counters) == 1000 {
				if err := v.compareCounters(ctx, counters); err != nil {
					return err
				}
				counters = nil
			}
			continue
		}
		m := new(lianav1.Mutation)
		err = row.mapping.apply(m, row.fields)
		id := v.canonicalID(uint64(v.typeIndex(row.mapping)), m.SrcId, m.DstId)
		if err != nil || v.types[id.typeIndex].symmetric && id.src == id.dst { // a symmetric type has no loops
			v.report.Rejected++
			if _, suspect := v.seenInSource[id]; suspect {
				v.seenInSource[id] = true // the source has it, whatever an import makes of its time
			}
			continue
		}
		f := edgeRecord{edgeID: id, time: m.Time}
		if m.Time == v.defaultTime {
			f.time = 0
		}
		if strings.Contains(row.mapping.Columns, "prop") {
			f.properties = propertiesHash(m.Properties)
		}
		if err := each(f, m); err != nil {
			return err
		}
		bar.Update(n, rows.fraction())
	}
}

func propertiesHash(properties map[string]string) uint64 {
	return xxhash.Sum64String(cli.FormatProperties(properties)) | 1 // never 0, which says: not compared
}

// compareAll sorts both sides and merges them.
func (v *verifier) compareAll(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "liana-verify-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	source, stored := &edgeSorter{dir: dir}, &edgeSorter{dir: dir}
	defer source.close()
	defer stored.close()
	rows, err := v.source.rows(ctx, nil, 1000)
	if err != nil {
		return err
	}
	if err := v.readSource(ctx, rows, func(f edgeRecord, _ *lianav1.Mutation) error { return source.add(f) }); err != nil {
		return err
	}
	a, err := source.sorted(v.opts.Duplicates == "last")
	if err != nil {
		return err
	}
	reader := export.Reader{Admin: v.target.Admin, StallTimeout: v.target.StallTimeout, Console: v.console}
	for typeIndex, m := range v.types {
		_, err := reader.Edges(ctx, m.Type, func(e *lianav1.Edge) error { return stored.add(recordOf(uint64(typeIndex), e)) })
		if err != nil {
			return err
		}
	}
	b, err := stored.sorted(true)
	if err != nil {
		return err
	}
	if err := v.merge(ctx, a, b); err != nil {
		return err
	}
	return v.resolveSuspects(ctx)
}

func recordOf(typeIndex uint64, e *lianav1.Edge) edgeRecord {
	return edgeRecord{edgeID: edgeID{typeIndex, e.GetSrc().GetId(), e.GetDst().GetId()}, time: e.GetTime(), properties: propertiesHash(e.GetProperties())}
}

// merge walks through both sides in the order of edges.
func (v *verifier) merge(ctx context.Context, source, stored *runMerger) error {
	var missing []edgeID
	a, errA := source.next()
	b, errB := stored.next()
	for errA == nil || errB == nil {
		order := 0
		switch {
		case errA == nil && errB == nil:
			order = a.edgeID.compare(b.edgeID)
		case errA == nil:
			order = -1
		default:
			order = 1
		}
		switch {
		case order < 0:
			if missing = append(missing, a.edgeID); len(missing) == lookupBatch {
				if err := v.addMissing(ctx, missing); err != nil {
					return err
				}
				missing = missing[:0]
			}
		case order > 0:
			v.addSuspect(b.edgeID, false)
		case v.differenceKind(a, b) != "":
			v.addSuspect(a.edgeID, true)
		}
		if order <= 0 {
			v.report.SourceEdges++
			a, errA = source.next()
		}
		if order >= 0 {
			v.report.LianaEdges++
			b, errB = stored.next()
		}
	}
	for _, err := range []error{errA, errB} {
		if !errors.Is(err, io.EOF) {
			return err
		}
	}
	return v.addMissing(ctx, missing)
}

// addMissing notes edges that the export lacks. It skips those of inactive vertices first,
// because one hidden vertex can have more than MaxSuspects edges.
func (v *verifier) addMissing(ctx context.Context, ids []edgeID) (err error) {
	all := len(ids)
	if v.overflow > 0 { // The comparison has failed already, so further lookups are not worth their cost.
		ids = slices.DeleteFunc(ids, func(id edgeID) bool { return v.inactive.cached(v.endpoints(id)) })
	} else if ids, err = withoutInactive(ctx, v.inactive, ids, v.endpoints); err != nil {
		return err
	}
	v.report.Skipped += uint64(all - len(ids))
	for _, id := range ids {
		v.addSuspect(id, true)
	}
	return nil
}

// addSuspect notes an edge to be looked at again, and whether the source had it.
func (v *verifier) addSuspect(id edgeID, seenInSource bool) {
	if len(v.suspects) >= MaxSuspects {
		v.overflow++
		return
	}
	v.suspects, v.seenInSource[id] = append(v.suspects, id), seenInSource
}

// differenceKind says in what two facts of an edge differ; empty: in nothing.
func (v *verifier) differenceKind(source, stored edgeRecord) string {
	delta := source.time - stored.time
	switch {
	case source.time != 0 && max(delta, -delta) > v.opts.Tolerance.Microseconds():
		return "time"
	case source.properties != 0 && source.properties != stored.properties:
		return "properties"
	}
	return ""
}

// mismatch is an edge on which the sides do not agree, and what would bring Liana to the
// source's side; nil where that is not sure.
type mismatch struct {
	Difference
	id     edgeID
	stored *lianav1.Edge // nil if Liana does not have the edge
	repair *lianav1.Mutation
}

// resolveSuspects asks both sides for the edges that differed, as they are now, and tells what
// still differs. With --repair Liana is changed until nothing does, unless so much differs that
// this is hardly what was meant: with the wrong source all edges would be deleted.
func (v *verifier) resolveSuspects(ctx context.Context) error {
	repair := v.opts.Repair && v.overflow == 0
	if v.opts.Repair && !repair {
		v.console.Logf("nothing is repaired, since more than %d edges differ: import first, or see whether edges of this type came from elsewhere too", MaxSuspects)
	}
	mismatches, resolved, err := v.recheck(ctx)
	v.report.Resolved += resolved
	if repair && v.opts.DryRun {
		v.report.Plan, repair = planRepair(mismatches), false
	}
	isRepairable := func(d mismatch) bool { return d.repair != nil }
	for attempt := 0; repair && err == nil && slices.ContainsFunc(mismatches, isRepairable) && attempt < maxRechecks; attempt++ {
		if err = v.repair(ctx, mismatches); err == nil {
			mismatches, resolved, err = v.recheck(ctx)
			v.report.Repaired += resolved
		}
	}
	if err != nil {
		return err
	}
	for _, d := range mismatches {
		v.addDifference(d.Difference)
	}
	v.report.DifferenceCount += v.overflow
	return nil
}

// recheck looks at the suspects until both sides agree or they have been looked at often
// enough. It returns those that still differ, and the number on which the sides now agree.
func (v *verifier) recheck(ctx context.Context) (mismatches []mismatch, agreed uint64, err error) {
	for attempt := 1; attempt <= maxRechecks && len(v.suspects) > 0; attempt++ {
		if attempt > 1 {
			if err := retry.Sleep(ctx, recheckDelay); err != nil {
				return nil, 0, err
			}
		}
		mismatches = nil
		for part := range slices.Chunk(v.suspects, lookupBatch) {
			differing, err := v.compareEdges(ctx, part)
			if err != nil {
				return nil, 0, err
			}
			agreed += uint64(len(part) - len(differing))
			mismatches = append(mismatches, differing...)
		}
		if attempt == maxRechecks {
			all := len(mismatches)
			mismatches, err = withoutInactive(ctx, v.inactive, mismatches, func(d mismatch) []vertexID { return v.endpoints(d.id) })
			if err != nil {
				return nil, 0, err
			}
			v.report.Skipped += uint64(all - len(mismatches))
		}
		v.suspects = nil
		for _, d := range mismatches {
			v.suspects = append(v.suspects, d.id)
		}
	}
	return mismatches, agreed, nil
}

func (v *verifier) addDifference(d Difference) {
	v.report.DifferenceCount++
	if len(v.report.Differences) < v.opts.MaxListed {
		v.report.Differences = append(v.report.Differences, d)
	}
}

// compareEdges reads edges from both sides and returns those on which they do not agree.
func (v *verifier) compareEdges(ctx context.Context, ids []edgeID) ([]mismatch, error) {
	stored := make([]*lianav1.Edge, len(ids))
	workers, groupCtx := errgroup.WithContext(ctx)
	workers.SetLimit(lookupConcurrency)
	for i, id := range ids {
		workers.Go(func() (err error) { stored[i], err = v.getEdge(groupCtx, id); return err })
	}
	if err := workers.Wait(); err != nil {
		return nil, err
	}
	// Rejected rows were counted when they were first read.
	defer func(n uint64) { v.report.Rejected = n }(v.report.Rejected)
	source := make(map[edgeID][]*sourceEdge)
	for typeIndex, m := range v.types {
		ofType := slices.DeleteFunc(slices.Clone(ids), func(id edgeID) bool { return id.typeIndex != uint64(typeIndex) })
		if len(ofType) == 0 {
			continue
		}
		if m.symmetric {
			for _, id := range slices.Clone(ofType) {
				ofType = append(ofType, edgeID{id.typeIndex, id.dst, id.src})
			}
		}
		rows, err := v.source.lookup(ctx, m.Mapping, ofType)
		if err != nil {
			return nil, err
		}
		err = v.readSource(ctx, rows, func(f edgeRecord, row *lianav1.Mutation) error {
			source[f.edgeID] = append(source[f.edgeID], &sourceEdge{f, row})
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	var out []mismatch
	for i, id := range ids {
		row := v.chooseRow(source[id], stored[i])
		if d := v.describeDifference(id, row, stored[i]); d != nil {
			out = append(out, mismatch{*d, id, stored[i], v.repairMutation(id, row, stored[i])})
		}
	}
	return out, nil
}

// chooseRow returns the row of an edge that --duplicates selects, or nil if there is none. If a
// symmetric edge has rows in both directions, Liana may agree with either: Redis has no order
// that would say which one an import read first.
func (v *verifier) chooseRow(rows []*sourceEdge, stored *lianav1.Edge) *sourceEdge {
	if len(rows) == 0 {
		return nil
	}
	if v.opts.Duplicates == "last" {
		slices.Reverse(rows)
	}
	i := slices.IndexFunc(rows, func(r *sourceEdge) bool { return r.row.SrcId != rows[0].row.SrcId })
	if i >= 0 && stored != nil && v.differenceKind(rows[i].edgeRecord, recordOf(rows[i].typeIndex, stored)) == "" {
		return rows[i]
	}
	return rows[0]
}

// sourceEdge is an edge as the source has it, and as an import would send it.
type sourceEdge struct {
	edgeRecord
	row *lianav1.Mutation
}

// repairMutation makes Liana have an edge as the source has it. What the source does not know of it
// stays as Liana has it.
func (v *verifier) repairMutation(id edgeID, source *sourceEdge, stored *lianav1.Edge) *lianav1.Mutation {
	switch {
	case source == nil && v.seenInSource[id]:
		// It was read a moment ago. Maybe its row was deleted, maybe it has an id that is found
		// under its own spelling only, such as 007.
		return nil
	case source == nil:
		return &lianav1.Mutation{Op: lianav1.MutationOp_DELETE, Type: v.types[id.typeIndex].Type, SrcId: id.src, DstId: id.dst}
	case stored == nil:
		return source.row
	}
	source.row.Op = lianav1.MutationOp_UPDATE
	if source.time == 0 {
		source.row.Time = stored.GetTime()
	}
	if source.properties == 0 {
		source.row.Properties = stored.GetProperties()
	}
	return source.row
}

// getEdge asks Liana for one edge; nil: there is none.
func (v *verifier) getEdge(ctx context.Context, id edgeID) (*lianav1.Edge, error) {
	m := v.types[id.typeIndex]
	resp, err := load.CallWithRetry(ctx, v.target.Graph.GetEdge, &lianav1.GetEdgeRequest{
		Src: &lianav1.Vertex{Type: m.From, Id: id.src}, Type: m.Type, Dst: &lianav1.Vertex{Type: m.To, Id: id.dst},
		Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE}})
	if status.Code(err) == codes.NotFound {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return resp.GetEdge(), nil
}

// describeDifference returns how the sides differ on an edge, or nil.
func (v *verifier) describeDifference(id edgeID, source *sourceEdge, stored *lianav1.Edge) *Difference {
	d := &Difference{Item: v.formatEdge(id), Source: "-", Liana: "-"}
	if source != nil {
		d.Source = formatEdgeTime(source.time)
	} else if v.seenInSource[id] {
		d.Source = "not found again"
	}
	if stored != nil {
		d.Liana = formatEdgeTime(stored.GetTime())
	}
	switch {
	case source == nil && stored == nil:
		return nil
	case stored == nil:
		d.Kind = "missing"
	case source == nil:
		d.Kind = "extra"
	default:
		d.Kind = v.differenceKind(source.edgeRecord, recordOf(id.typeIndex, stored))
	}
	if d.Kind == "" {
		return nil
	}
	return d
}

func formatEdgeTime(micros int64) string {
	if micros == 0 {
		return "there"
	}
	return cli.FormatTime(micros)
}

func (v *verifier) formatEdge(id edgeID) string {
	m := v.types[id.typeIndex]
	return fmt.Sprintf("%s:%d %s %s:%d", m.From, id.src, m.Type, m.To, id.dst)
}
