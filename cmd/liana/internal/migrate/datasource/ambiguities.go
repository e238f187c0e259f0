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
}

// sample describes the first rows of a sourcePart.
type sample struct {
	rows, valid int
	firstError  error // the reason that the first invalid row was rejected
	// times counts the rows that have a time of their own, and early those whose time is in 1970.
	times, early int
	earlyTime    int64
	edges        []*lianav1.Mutation // the first valid edges
	// wrapped counts the rows that were rejected because an ID has a wrapper, and wrapperError is the first reason.
	wrapped      int
	wrapperError error
}

// needsMore reports whether the sample is still too small to judge part.
func (s *sample) needsMore(part sourcePart) bool {
	if s.rows >= maxSampleRows || s.times >= sampleTimes || s.wrapped >= sampleTimes {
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
		s.addError(err)
		switch {
		case err != nil:
		case r.Counter != nil:
			s.valid++
		case !r.Vanished:
			s.addEdge(r)
		}
	}
	return s, ctx.Err()
}

// addError records why a row was rejected. err may be nil.
func (s *sample) addError(err error) {
	if s.firstError == nil {
		s.firstError = err
	}
	if IsWrappedID(err) {
		s.wrapped++
		if s.wrapperError == nil {
			s.wrapperError = err
		}
	}
}

func (s *sample) addEdge(r Row) {
	m := new(lianav1.Mutation)
	err := r.Mapping.Apply(m, r.Fields)
	s.addError(err)

	isValid := err == nil
	if IsWrappedID(err) { // The wrapper must not hide an ambiguity about the time.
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
func (s sample) ambiguities(part sourcePart, info Info) (ambiguities []string) {
	if s.wrapped > 0 && 100*s.wrapped >= wrappedPercent*s.rows {
		ambiguities = append(ambiguities, fmt.Sprintf("the IDs appear to have a wrapper in %d of the first %s: %v",
			s.wrapped, cli.Plural(s.rows, "row"), s.wrapperError))
	}
	if 2*s.early > s.times {
		ambiguities = append(ambiguities, fmt.Sprintf(
			"the times are in 1970: as %s, one is %s; check the unit (%s), format a spreadsheet's column as dates, "+
				"or use %s if the times are correct",
			timeUnits[part.timeRole].name, cli.FormatTime(s.earlyTime), info.UnitAdvice,
			info.ids.syntax.enable("allow-1970")))
	}
	if len(ambiguities) > 0 || part.name == "" || s.valid > 0 {
		return ambiguities
	}

	if s.rows == 0 {
		return []string{part.name + " matches nothing; check it for a typo, and check the address of the source"}
	}
	reason := fmt.Sprintf("%s matches %s, but none is valid; check the columns and types",
		part.name, cli.Plural(s.rows, "row"))
	if s.firstError != nil {
		reason += fmt.Sprintf(" (%v)", s.firstError)
	}
	return []string{reason}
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

	if err := info.ids.census.take(ctx, out.Schema, info.parts); err != nil {
		return out, err
	}

	var ambiguities []string
	for _, part := range info.parts {
		s, err := readSample(ctx, part, min(pageRows, samplePageRows))
		if err != nil {
			return out, err
		}
		ambiguities = append(ambiguities, s.ambiguities(part, info)...)
		out.edges = append(out.edges, s.edges...)
	}

	own, err := info.ambiguities(ctx)
	if err != nil {
		return out, err
	}
	ambiguities = append(own, ambiguities...)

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
	case add && !info.HasCounters:
		return Inspection{}, cli.Usagef("--add: applies only to counters, but the source has none")
	case add && info.addConflict != "":
		return Inspection{}, cli.Usagef("--add: %s", info.addConflict)
	}
	out, err := Prepare(ctx, source, target, duplicates, pageRows)
	if err != nil {
		return out, err
	}

	ambiguities := missingTimeAmbiguities(out, info)
	if info.storedAmbiguities != nil {
		stored, err := info.storedAmbiguities(ctx, target)
		if err != nil {
			return out, err
		}
		ambiguities = append(ambiguities, stored...)
	}
	if err := ambiguityError(ctx, source, ambiguities...); err != nil {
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

	s := source.Info().ids.syntax
	return ambiguityError(ctx, source, fmt.Sprintf(
		"%d of the first %s already exist with another time or other properties, labels or expiry; "+
			"use %s to keep the stored edges, or %s to overwrite them",
		differing, cli.Plural(len(edges), "edge"), s.setting("duplicates", "first"), s.setting("duplicates", "last")))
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

// ambiguityError returns an error that lists the ambiguities and shows how the first rows would be read. Each
// ambiguity is a clause that can follow "because". The error is nil if there are none.
func ambiguityError(ctx context.Context, source Source, ambiguities ...string) error {
	if len(ambiguities) == 0 {
		return nil
	}

	text := "nothing was written, because " + strings.Join(ambiguities, "\nand because ")
	if preview, err := ReadPreview(ctx, source, false); err == nil && len(preview.Rows) > 0 {
		text += "\nthe first rows would be read as follows:"
		for _, row := range preview.Rows {
			row.Rejected, _, _ = strings.Cut(row.Rejected, "; ") // Advice for one row may not suit all of them.
			text += fmt.Sprintf("\n  %s %d: %s", preview.RowNoun, row.Number, row)
		}
	}
	return errors.New(text)
}
