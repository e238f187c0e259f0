package commands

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

	"github.com/lianadb/liana/cmd/liana/internal/retry"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// verification is one comparison.
type verification struct {
	flags   verifyFlags
	side    otherSide
	target  Target
	console Console
	// defaultTime is the placeholder time of source rows without one. It is not compared.
	defaultTime int64
	counters    *counterLoader
	inactive    *inactiveVertices
	// The edge types that are compared, each once.
	kinds   []comparedType
	verdict verdict
	// What differed so far, to be looked at again; at most maxSuspects.
	suspects []edgeID
	// Suspects beyond those.
	more uint64
	// Suspects that were read from the source.
	had map[edgeID]bool
}

const (
	// maxSuspects bounds what is looked at again: who has more differences has not
	// imported, or imported something else.
	maxSuspects = 10_000
	// looks is how often a difference is looked at again, and lookPause the time in which
	// a write to both sides is surely over.
	looks     = 3
	lookPause = 500 * time.Millisecond
)

// comparedType is an edge type to verify, with its mapping from the source.
type comparedType struct {
	*mapping
	symmetric bool
}

// identify names an edge as an export does: a symmetric edge has the smaller id as its source.
func (v *verification) identify(kind, src, dst uint64) edgeID {
	if v.kinds[kind].symmetric && src > dst {
		src, dst = dst, src
	}
	return edgeID{kind, src, dst}
}

func (v *verification) endpoints(id edgeID) []vertexID {
	m := v.kinds[id.kind]
	return []vertexID{{m.From, id.src}, {m.To, id.dst}}
}

func (v *verification) kind(m *mapping) int {
	return slices.IndexFunc(v.kinds, func(k comparedType) bool { return k.Type == m.Type })
}

// read hands the facts of rows to each. Counters are compared on the way.
func (v *verification) read(ctx context.Context, rows rowReader, each func(fact, *lianav1.Mutation) error) error {
	bar := v.console.newProgress("rows")
	defer bar.clear()
	var counters []*counterRow
	for n := uint64(1); ; n++ {
		row, err := rows.next(ctx)
		var bad *rowError
		switch {
		case errors.Is(err, io.EOF):
			return v.compareCounters(ctx, counters)
		case errors.As(err, &bad):
			v.verdict.Rejected++
			continue
		case err != nil:
			return err
		case row.gone:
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
		id := v.identify(uint64(v.kind(row.mapping)), m.SrcId, m.DstId)
		if err != nil || v.kinds[id.kind].symmetric && id.src == id.dst { // a symmetric type has no loops
			v.verdict.Rejected++
			if _, suspect := v.had[id]; suspect {
				v.had[id] = true // the source has it, whatever an import makes of its time
			}
			continue
		}
		f := fact{edgeID: id, time: m.Time}
		if m.Time == v.defaultTime {
			f.time = 0
		}
		if strings.Contains(row.mapping.Columns, "prop") {
			f.properties = propertiesHash(m.Properties)
		}
		if err := each(f, m); err != nil {
			return err
		}
		bar.update(n, rows.share())
	}
}

func propertiesHash(properties map[string]string) uint64 {
	return xxhash.Sum64String(propertiesText(properties)) | 1 // never 0, which says: not compared
}

// compareAll sorts both sides and merges them.
func (v *verification) compareAll(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "liana-verify-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	source, own := &factSorter{dir: dir}, &factSorter{dir: dir}
	defer source.close()
	defer own.close()
	rows, err := v.side.rows(ctx, nil, 1000)
	if err != nil {
		return err
	}
	if err := v.read(ctx, rows, func(f fact, _ *lianav1.Mutation) error { return source.add(f) }); err != nil {
		return err
	}
	a, err := source.sorted(v.flags.duplicates == "last")
	if err != nil {
		return err
	}
	reader := Reader{Admin: v.target.Admin, StallTimeout: v.target.StallTimeout, Console: v.console}
	for kind, m := range v.kinds {
		_, err := reader.Edges(ctx, m.Type, func(e *lianav1.Edge) error { return own.add(factOf(uint64(kind), e)) })
		if err != nil {
			return err
		}
	}
	b, err := own.sorted(true)
	if err != nil {
		return err
	}
	if err := v.merge(ctx, a, b); err != nil {
		return err
	}
	return v.lookAgain(ctx)
}

func factOf(kind uint64, e *lianav1.Edge) fact {
	return fact{edgeID: edgeID{kind, e.GetSrc().GetId(), e.GetDst().GetId()}, time: e.GetTime(), properties: propertiesHash(e.GetProperties())}
}

// merge walks through both sides in the order of edges.
func (v *verification) merge(ctx context.Context, source, own *factMerger) error {
	var missing []edgeID
	a, errA := source.next()
	b, errB := own.next()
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
				if err := v.suspectMissing(ctx, missing); err != nil {
					return err
				}
				missing = missing[:0]
			}
		case order > 0:
			v.suspect(b.edgeID, false)
		case v.differ(a, b) != "":
			v.suspect(a.edgeID, true)
		}
		if order <= 0 {
			v.verdict.Source++
			a, errA = source.next()
		}
		if order >= 0 {
			v.verdict.Liana++
			b, errB = own.next()
		}
	}
	for _, err := range []error{errA, errB} {
		if !errors.Is(err, io.EOF) {
			return err
		}
	}
	return v.suspectMissing(ctx, missing)
}

// suspectMissing notes edges that the export lacks. It skips those of inactive vertices first,
// because one hidden vertex can have more than maxSuspects edges.
func (v *verification) suspectMissing(ctx context.Context, ids []edgeID) (err error) {
	all := len(ids)
	if v.more > 0 { // The comparison has failed already, so further lookups are not worth their cost.
		ids = slices.DeleteFunc(ids, func(id edgeID) bool { return v.inactive.cached(v.endpoints(id)) })
	} else if ids, err = withoutInactive(ctx, v.inactive, ids, v.endpoints); err != nil {
		return err
	}
	v.verdict.Skipped += uint64(all - len(ids))
	for _, id := range ids {
		v.suspect(id, true)
	}
	return nil
}

// suspect notes an edge to be looked at again, and whether the source had it.
func (v *verification) suspect(id edgeID, had bool) {
	if len(v.suspects) >= maxSuspects {
		v.more++
		return
	}
	v.suspects, v.had[id] = append(v.suspects, id), had
}

// differ says in what two facts of an edge differ; empty: in nothing.
func (v *verification) differ(source, own fact) string {
	apart := source.time - own.time
	switch {
	case source.time != 0 && max(apart, -apart) > v.flags.tolerance.Microseconds():
		return "time"
	case source.properties != 0 && source.properties != own.properties:
		return "properties"
	}
	return ""
}

// dispute is an edge on which the sides do not agree, and what would bring Liana to the
// source's side; nil where that is not sure.
type dispute struct {
	difference
	id     edgeID
	own    *lianav1.Edge // nil if Liana does not have the edge
	remedy *lianav1.Mutation
}

// lookAgain asks both sides for the edges that differed, as they are now, and tells what
// still differs. With --repair Liana is changed until nothing does, unless so much differs that
// this is hardly what was meant: with the wrong source all edges would be deleted.
func (v *verification) lookAgain(ctx context.Context) error {
	repair := v.flags.repair && v.more == 0
	if v.flags.repair && !repair {
		v.console.complain("nothing is repaired, since more than %d edges differ: import first, or see whether edges of this type came from elsewhere too", maxSuspects)
	}
	found, settled, err := v.disputes(ctx)
	v.verdict.Settled += settled
	if repair && v.flags.dryRun {
		v.verdict.Plan, repair = planRepair(found), false
	}
	hasRemedy := func(d dispute) bool { return d.remedy != nil }
	for attempt := 0; repair && err == nil && slices.ContainsFunc(found, hasRemedy) && attempt < looks; attempt++ {
		if err = v.repair(ctx, found); err == nil {
			found, settled, err = v.disputes(ctx)
			v.verdict.Repaired += settled
		}
	}
	if err != nil {
		return err
	}
	for _, d := range found {
		v.tell(d.difference)
	}
	v.verdict.Different += v.more
	return nil
}

// disputes looks at the suspects until both sides agree or they have been looked at often
// enough. It returns those that still differ, and the number on which the sides now agree.
func (v *verification) disputes(ctx context.Context) (found []dispute, agreed uint64, err error) {
	for look := 1; look <= looks && len(v.suspects) > 0; look++ {
		if look > 1 {
			if err := retry.Sleep(ctx, lookPause); err != nil {
				return nil, 0, err
			}
		}
		found = nil
		for part := range slices.Chunk(v.suspects, lookupBatch) {
			some, err := v.look(ctx, part)
			if err != nil {
				return nil, 0, err
			}
			agreed += uint64(len(part) - len(some))
			found = append(found, some...)
		}
		if look == looks {
			all := len(found)
			found, err = withoutInactive(ctx, v.inactive, found, func(d dispute) []vertexID { return v.endpoints(d.id) })
			if err != nil {
				return nil, 0, err
			}
			v.verdict.Skipped += uint64(all - len(found))
		}
		v.suspects = nil
		for _, d := range found {
			v.suspects = append(v.suspects, d.id)
		}
	}
	return found, agreed, nil
}

func (v *verification) tell(d difference) {
	v.verdict.Different++
	if len(v.verdict.Shown) < v.flags.shown {
		v.verdict.Shown = append(v.verdict.Shown, d)
	}
}

// look reads edges from both sides and returns those on which they do not agree.
func (v *verification) look(ctx context.Context, ids []edgeID) ([]dispute, error) {
	own := make([]*lianav1.Edge, len(ids))
	work, inner := errgroup.WithContext(ctx)
	work.SetLimit(lookupCalls)
	for i, id := range ids {
		work.Go(func() (err error) { own[i], err = v.get(inner, id); return err })
	}
	if err := work.Wait(); err != nil {
		return nil, err
	}
	// Rejected rows were counted when they were first read.
	defer func(n uint64) { v.verdict.Rejected = n }(v.verdict.Rejected)
	source := make(map[edgeID][]*sourceEdge)
	for kind, m := range v.kinds {
		of := slices.DeleteFunc(slices.Clone(ids), func(id edgeID) bool { return id.kind != uint64(kind) })
		if len(of) == 0 {
			continue
		}
		if m.symmetric {
			for _, id := range slices.Clone(of) {
				of = append(of, edgeID{id.kind, id.dst, id.src})
			}
		}
		rows, err := v.side.look(ctx, m.mapping, of)
		if err != nil {
			return nil, err
		}
		err = v.read(ctx, rows, func(f fact, row *lianav1.Mutation) error {
			source[f.edgeID] = append(source[f.edgeID], &sourceEdge{f, row})
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	var out []dispute
	for i, id := range ids {
		row := v.chooseRow(source[id], own[i])
		if d := v.judge(id, row, own[i]); d != nil {
			out = append(out, dispute{*d, id, own[i], v.remedy(id, row, own[i])})
		}
	}
	return out, nil
}

// chooseRow returns the row of an edge that --duplicates selects, or nil if there is none. If a
// symmetric edge has rows in both directions, Liana may agree with either: Redis has no order
// that would say which one an import read first.
func (v *verification) chooseRow(rows []*sourceEdge, own *lianav1.Edge) *sourceEdge {
	if len(rows) == 0 {
		return nil
	}
	if v.flags.duplicates == "last" {
		slices.Reverse(rows)
	}
	i := slices.IndexFunc(rows, func(r *sourceEdge) bool { return r.row.SrcId != rows[0].row.SrcId })
	if i >= 0 && own != nil && v.differ(rows[i].fact, factOf(rows[i].kind, own)) == "" {
		return rows[i]
	}
	return rows[0]
}

// sourceEdge is an edge as the source has it, and as an import would send it.
type sourceEdge struct {
	fact
	row *lianav1.Mutation
}

// remedy makes Liana have an edge as the source has it. What the source does not know of it
// stays as Liana has it.
func (v *verification) remedy(id edgeID, source *sourceEdge, own *lianav1.Edge) *lianav1.Mutation {
	switch {
	case source == nil && v.had[id]:
		// It was read a moment ago. Maybe its row was deleted, maybe it has an id that is found
		// under its own spelling only, such as 007.
		return nil
	case source == nil:
		return &lianav1.Mutation{Op: lianav1.MutationOp_DELETE, Type: v.kinds[id.kind].Type, SrcId: id.src, DstId: id.dst}
	case own == nil:
		return source.row
	}
	source.row.Op = lianav1.MutationOp_UPDATE
	if source.time == 0 {
		source.row.Time = own.GetTime()
	}
	if source.properties == 0 {
		source.row.Properties = own.GetProperties()
	}
	return source.row
}

// get asks Liana for one edge; nil: there is none.
func (v *verification) get(ctx context.Context, id edgeID) (*lianav1.Edge, error) {
	m := v.kinds[id.kind]
	answer, err := again(ctx, v.target.Graph.GetEdge, &lianav1.GetEdgeRequest{
		Src: &lianav1.Vertex{Type: m.From, Id: id.src}, Type: m.Type, Dst: &lianav1.Vertex{Type: m.To, Id: id.dst},
		Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE}})
	if status.Code(err) == codes.NotFound {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return answer.GetEdge(), nil
}

// judge returns how the sides differ on an edge, or nil.
func (v *verification) judge(id edgeID, source *sourceEdge, own *lianav1.Edge) *difference {
	d := &difference{What: v.name(id), Source: "-", Liana: "-"}
	if source != nil {
		d.Source = momentText(source.time)
	} else if v.had[id] {
		d.Source = "not found again"
	}
	if own != nil {
		d.Liana = momentText(own.GetTime())
	}
	switch {
	case source == nil && own == nil:
		return nil
	case own == nil:
		d.Kind = "missing"
	case source == nil:
		d.Kind = "extra"
	default:
		d.Kind = v.differ(source.fact, factOf(id.kind, own))
	}
	if d.Kind == "" {
		return nil
	}
	return d
}

func momentText(micros int64) string {
	if micros == 0 {
		return "there"
	}
	return timeText(micros)
}

func (v *verification) name(id edgeID) string {
	m := v.kinds[id.kind]
	return fmt.Sprintf("%s:%d %s %s:%d", m.From, id.src, m.Type, m.To, id.dst)
}
