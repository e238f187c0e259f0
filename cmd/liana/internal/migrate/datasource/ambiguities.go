package datasource

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// A sample ends after sampleTimes rows that have a time, or after maxSampleRows rows.
	sampleTimes, maxSampleRows = 1000, 100_000
	// sampleEdges is the number of rows of a sample that are compared with the stored edges.
	sampleEdges = 20
	// samplePageRows is small because --where may be slow.
	samplePageRows = 100
	// wrappedPercent is the share of wrapped IDs from which they are an ambiguity, and not merely invalid rows.
	wrappedPercent = 10
	// concurrentReads limits the calls of StoredEdges.
	concurrentReads = 16
)

// sourcePart is a selection that must not be empty, such as a table or one Redis key pattern.
type sourcePart struct {
	// name describes the selection in errors. If it is empty, the part may have no valid rows.
	name string
	// rows reads the part from its start, without consuming standard input.
	rows func(ctx context.Context, pageRows int) RowReader
	// timeRole gives the unit of the times in the part. It is empty if there are none.
	timeRole string
	// useRole returns the setting that selects the unit of another time role.
	useRole func(role string) Setting
	// notTimes, if not empty, are the remedies for values that are not times in any unit.
	notTimes []Remedy
	// delimiter is the single character between the fields of a file, or "".
	delimiter string
}

// sample describes the first rows of a sourcePart.
type sample struct {
	rows, valid int
	firstError  error // the reason that the first invalid row was rejected
	// times counts the rows that have a time of their own, and early those whose time is in 1970.
	times, early int
	earlyTime    int64
	edges        []*lianav1.Mutation // the first valid edges
	// wrapped holds the IDs that were rejected because of their wrappers.
	wrapped []string
}

// needsMore reports whether the sample is still too small to judge part.
func (s *sample) needsMore(part sourcePart) bool {
	if s.rows >= maxSampleRows || s.times >= sampleTimes || len(s.wrapped) >= sampleTimes {
		return false
	}
	return part.timeRole != "" || s.valid < sampleEdges
}

func readSample(ctx context.Context, part sourcePart, pageRows int) (s sample, err error) {
	rows := part.rows(ctx, pageRows)
	for s.needsMore(part) && ctx.Err() == nil {
		r, err := rows.Next(ctx)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil && !IsRowError(err) {
			return s, err
		}

		s.rows++
		if s.firstError == nil {
			s.firstError = err
		}
		if wrapped, ok := errors.AsType[*wrappedIDError](err); ok {
			s.wrapped = append(s.wrapped, wrapped.text)
		}
		if err != nil || r.Vanished {
			continue
		}
		if r.Counter != nil {
			s.valid++
			continue
		}

		s.addEdge(r)
	}
	return s, ctx.Err()
}

func (s *sample) addEdge(r Row) {
	m := new(lianav1.Mutation)
	err := r.Mapping.Apply(m, r.Fields)
	if s.firstError == nil {
		s.firstError = err
	}

	isValid := err == nil
	if IsWrappedID(err) { // The wrapper must not hide an ambiguity about the time.
		s.wrapped = append(s.wrapped, r.Mapping.vertices.wrappedIDs(r.Fields)...)
		err = r.Mapping.applyColumns(m, r.Fields)
	}

	if early, ok := errors.AsType[*earlyTimeError](err); ok {
		s.times++
		s.early++
		s.earlyTime = early.micros
	}
	if err != nil {
		return
	}

	if m.Time == r.Mapping.defaultTime {
		m.Time = 0
	} else if m.Time != 0 {
		s.times++
	}
	if !isValid {
		return
	}

	s.valid++
	if len(s.edges) < sampleEdges {
		s.edges = append(s.edges, m)
	}
}

// ambiguities returns the ambiguities about the sampled part.
func (s sample) ambiguities(part sourcePart) (ambiguities []Ambiguity) {
	if len(s.wrapped) > 0 && 100*len(s.wrapped) >= wrappedPercent*s.rows {
		ambiguities = append(ambiguities, s.wrapperAmbiguity(part))
	}
	if 2*s.early > s.times {
		ambiguities = append(ambiguities, s.timeAmbiguity(part))
	}
	if len(ambiguities) > 0 || part.name == "" || s.valid > 0 {
		return ambiguities
	}

	if s.rows == 0 {
		reason := part.name + " matches nothing; check it for a typo, and check the address of the source"
		return []Ambiguity{{Reason: reason}}
	}
	reason := fmt.Sprintf("%s matches %s, but none is valid; check the columns and types",
		part.name, cli.Plural(s.rows, "row"))
	if s.firstError != nil {
		reason += fmt.Sprintf(" (%v)", s.firstError)
	}
	return []Ambiguity{{Reason: reason}}
}

func (s sample) wrapperAmbiguity(part sourcePart) Ambiguity {
	ambiguity := wrapperAmbiguity(s.wrapped)
	lacksSpace := func(text string) bool { return outerWrapper(text) != " "+idPlaceholder }
	if part.delimiter != "" && !slices.ContainsFunc(s.wrapped, lacksSpace) {
		// Removing the space from the IDs alone would leave it in labels.
		ambiguity.Reason = "the IDs start with a space"
		ambiguity.Remedies[0].Unlikely = true
		ambiguity.Remedies = slices.Insert(ambiguity.Remedies, 0,
			remedy("a space follows each delimiter", "delimiter", escapeTemplate(part.delimiter)+" "))
	}
	return ambiguity
}

func (s sample) timeAmbiguity(part sourcePart) Ambiguity {
	remedies := part.notTimes
	for _, role := range []string{"time_us", "time_ms", "time_s"} {
		unit := timeUnits[role]
		factor := unit.nanos / timeUnits[part.timeRole].nanos
		if factor > 1 && s.earlyTime <= time.Now().Add(maxFutureTime).UnixMicro()/factor &&
			s.earlyTime*factor >= MinPlausibleTime {
			example := cli.FormatTime(s.earlyTime * factor)
			remedies = []Remedy{{
				If:       fmt.Sprintf("the times are %s (one is about %s)", unit.name, example),
				Settings: []Setting{part.useRole(role)},
			}}
		}
	}

	return Ambiguity{
		Reason: fmt.Sprintf("the times are in 1970: as %s, one is %s",
			timeUnits[part.timeRole].name, cli.FormatTime(s.earlyTime)),
		Remedies: append(remedies, remedy("the times in 1970 are correct", "allow-1970", "true").unlikely()),
	}
}

// Inspection is what Prepare learned about a source.
type Inspection struct {
	Schema *graph.Schema
	// edges holds the first valid edges. Their time is 0 if the source has none.
	edges []*lianav1.Mutation
}

// Prepare binds a source to the schema, and returns an error if there is any ambiguity about it.
func Prepare(
	ctx context.Context, source Source, target Target, duplicates string, pageRows int,
) (out Inspection, err error) {
	info := source.Info()
	if out.Schema, err = bindSchema(ctx, target, info); err != nil {
		return out, err
	}
	for _, m := range info.Mappings {
		m.duplicates = duplicates
	}

	var ambiguities []Ambiguity
	for _, part := range info.parts {
		s, err := readSample(ctx, part, min(pageRows, samplePageRows))
		if err != nil {
			return out, err
		}
		ambiguities = append(ambiguities, s.ambiguities(part)...)
		out.edges = append(out.edges, s.edges...)
	}

	if info.ambiguities != nil {
		own, err := info.ambiguities(ctx, out.edges)
		if err != nil {
			return out, err
		}
		ambiguities = append(own, ambiguities...)
	}

	if info.resolveDuplicates != nil {
		more, err := info.resolveDuplicates(ctx, duplicates)
		if err != nil && len(ambiguities) == 0 { // Otherwise the error may be a consequence of an ambiguity.
			return out, err
		}
		ambiguities = append(ambiguities, more...)
	}
	return out, ambiguityError(ctx, source, ambiguities...)
}

// PrepareImport is like Prepare, but also checks that the source can be imported. add says that its counters would
// be added instead of set.
func PrepareImport(
	ctx context.Context, source Source, target Target, duplicates string, add bool, pageRows int,
) (Inspection, error) {
	info := source.Info()
	switch {
	case duplicates != "" && len(info.duplicates) == 0:
		return Inspection{}, cli.Usagef("duplicates: this source must have only one row for each vertex")
	case duplicates != "" && !slices.Contains(info.duplicates, duplicates):
		return Inspection{}, cli.Usagef("--duplicates: for this source, want one of %s; got %q",
			strings.Join(info.duplicates, ", "), duplicates)
	case add && info.ReadCounters == nil:
		return Inspection{}, cli.Usagef("--add: applies only to counters, but the source has none")
	case add && info.addConflict != "":
		return Inspection{}, cli.Usagef("--add: %s", info.addConflict)
	}
	out, err := Prepare(ctx, source, target, duplicates, pageRows)
	if err != nil {
		return out, err
	}
	return out, checkMetrics(out.Schema, info.metrics, true)
}

// CheckOverwrite returns an error if most of the first edges are already stored with another time
// or other attributes. The user is then probably correcting an earlier import, and by default this
// one would change nothing.
func (in Inspection) CheckOverwrite(ctx context.Context, source Source, target Target) error {
	var edges []*lianav1.Mutation
	seen := make(map[edgeName]bool)
	for _, m := range in.edges {
		def, _ := in.Schema.EdgeType(m.Type)
		addsLabels := def.Labels == graph.ManyLabels && len(m.Labels) > 0
		if def.ConflictWindow > 0 || addsLabels {
			continue // Such a row can change a stored edge.
		}
		hasData := m.Time != 0 || len(m.Properties) > 0 || len(m.Labels) > 0 || m.ExpireAt != 0
		if name := nameOf(m, def.Symmetric); !seen[name] && hasData {
			seen[name] = true
			edges = append(edges, m)
		}
	}

	stored, err := StoredEdges(ctx, target, in.Schema, edges)
	if err != nil {
		return err
	}

	var differing int
	for i, m := range edges {
		if stored[i] != nil && contradicts(m, stored[i]) {
			differing++
		}
	}
	if 2*differing <= len(edges) {
		return nil
	}
	return ambiguityError(ctx, source, Ambiguity{
		Reason: fmt.Sprintf("%d of the first %s already exist with another time or other properties, labels or expiry",
			differing, cli.Plural(len(edges), "edge")),
		Remedies: []Remedy{
			remedy("the stored edges should stay as they are", "duplicates", "first"),
			remedy("the rows should overwrite the stored edges", "duplicates", "last"),
		},
	})
}

// contradicts reports whether m sets a time or an attribute that differs from the stored edge's.
func contradicts(m *lianav1.Mutation, stored *lianav1.Edge) bool {
	delta := time.Duration(m.Time-stored.Time) * time.Microsecond
	otherTime := m.Time != 0 && delta.Abs() > time.Second
	otherProperties := len(m.Properties) > 0 && !maps.Equal(m.Properties, stored.Properties)
	otherLabels := len(m.Labels) > 0 && !slices.Equal(m.Labels, stored.Labels)
	otherExpiry := m.ExpireAt != 0 && m.ExpireAt != stored.ExpireAt
	return otherTime || otherProperties || otherLabels || otherExpiry
}

// StoredEdges returns the edge that Liana has for each mutation, or nil if it has none.
func StoredEdges(
	ctx context.Context, target Target, schema *graph.Schema, ms []*lianav1.Mutation,
) ([]*lianav1.Edge, error) {
	stored := make([]*lianav1.Edge, len(ms))
	workers, ctx := errgroup.WithContext(ctx)
	workers.SetLimit(concurrentReads)

	for i, m := range ms {
		def, _ := schema.EdgeType(m.Type)
		workers.Go(func() error {
			resp, err := target.Graph.GetEdge(ctx, &lianav1.GetEdgeRequest{
				Src:         &lianav1.Vertex{Type: schema.VertexTypeName(def.From), Id: m.SrcId},
				Type:        m.Type,
				Dst:         &lianav1.Vertex{Type: m.DstType, Id: m.DstId},
				Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE},
			})
			stored[i] = resp.GetEdge()
			if load.IsRejected(err) { // The edge does not exist, or cannot exist.
				return nil
			}
			return err
		})
	}
	return stored, workers.Wait()
}

// ambiguityError returns an *AmbiguityError that shows how the first rows would be read. It returns nil if there are no
// ambiguities.
func ambiguityError(ctx context.Context, source Source, ambiguities ...Ambiguity) error {
	if len(ambiguities) == 0 {
		return nil
	}

	refusal := &AmbiguityError{Ambiguities: ambiguities}
	if preview, err := ReadPreview(ctx, source, false); err == nil && len(preview.Rows) > 0 {
		refusal.Rows = "\nthe first rows would be read as follows:"
		for _, row := range preview.Rows {
			row.Rejected, _, _ = strings.Cut(row.Rejected, "; ") // Advice for one row may not suit all of them.
			refusal.Rows += fmt.Sprintf("\n  %s %d: %s", preview.RowNoun, row.Number, row)
		}
	}
	return refusal
}
