package datasource

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/sqltable"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// metricMapping says which column of a table, or which field of a Redis hash, holds a metric.
type metricMapping struct{ option, vertex, metric, field string }

func (m metricMapping) sameMetric(other metricMapping) bool {
	return m.vertex == other.vertex && m.metric == other.metric
}

// checkMetrics returns an error if the schema lacks one of the metrics, or if write is true and one is derived.
func checkMetrics(schema *graph.Schema, metrics []metricMapping, write bool) error {
	for _, m := range metrics {
		t, _ := schema.VertexType(m.vertex)
		switch def, ok := schema.Metric(t, m.metric); {
		case !ok:
			example := "views=viewnum"
			if m.option == "columns" {
				example = "metric:views=view_count"
			}
			return fmt.Errorf(`%s: the schema has no vertex type %q with a metric %q; see "liana schema get", `+
				"and put the metric before the name in the source, as in %s", m.option, m.vertex, m.metric, example)
		case write && def.Derived:
			return fmt.Errorf("%s: Liana computes %s:%s from the edges, so it cannot be imported; "+
				`omit it here, and compare it with "liana migrate verify"`, m.option, m.vertex, m.metric)
		}
	}
	return nil
}

// groupedValue matches a number such as 12,000 in the notation of any country.
var groupedValue = regexp.MustCompile(`^-?\d{1,3}([,.'’\p{Zs}]\d{3})+$`)

func parseCounterValue(text string) (int64, error) {
	value, err := strconv.ParseInt(text, 10, 64)
	if err != nil && groupedValue.MatchString(text) {
		return 0, fmt.Errorf("%q has thousands separators or a fraction; write the column as plain integers", text)
	}
	if err != nil && looksLikeFloat(text) {
		return 0, fmt.Errorf("%q %s", text, floatDamage)
	}
	if err != nil {
		return 0, fmt.Errorf("%q is not a 64-bit integer", text)
	}
	return value, nil
}

// hasCounters reports whether the table holds counters instead of edges. The options must have been compiled.
func (o *TableOptions) hasCounters() bool { return len(o.metrics) > 0 }

// compileCounters is the part of Compile for a table of counters. roles has the role of each of o.sqlColumns.
func (o *TableOptions) compileCounters(roles []string) error {
	var ids, values, days []sqltable.Column
	for i, role := range roles {
		metric, isMetric := strings.CutPrefix(role, "metric:")
		if role == "vertex_id" {
			ids = append(ids, o.sqlColumns[i])
		} else if role == "day" {
			days = append(days, o.sqlColumns[i])
		} else if isMetric && slices.Index(roles, role) == i {
			values = append(values, o.sqlColumns[i])
			o.metrics = append(o.metrics, metricMapping{"columns", o.VertexType, metric, o.sqlColumns[i].Name})
		}
	}

	if m := &o.Mapping; m.Type+m.From+m.To+m.Label != "" {
		return cli.Usagef("edge_type, from, to and label apply only to edges; give the counters a source of their own")
	}
	if o.VertexType == "" {
		return cli.Usagef("vertex_type is required for counters, as in vertex_type: note")
	}
	if len(ids) != 1 || len(values) == 0 || len(days) > 1 || len(values)+len(days) != len(roles)-1 {
		return cli.Usagef("columns: for counters, want vertex_id and each metric once, and at most one day, as in "+
			"vertex_id=id,metric:views=view_count; got %q", strings.Join(o.Columns, ","))
	}

	o.sqlColumns = slices.Concat(ids, values, days)
	o.hasDays = len(days) > 0
	return nil
}

// counterTable is a table with one row for each vertex, or for each vertex and day, and one column for each metric.
// A comparison calls none of the methods that it has for edges.
type counterTable struct {
	*tableSource
	schema *graph.Schema
}

func (t *counterTable) Info() Info {
	info := t.tableSource.Info()
	info.Settings = []any{info.Settings, t.opts.VertexType}
	info.Mappings = nil
	info.duplicates = nil
	info.metrics = t.opts.metrics
	info.HasCounters = true
	info.ReadCounters = t.readCounters
	info.resolveDuplicates = t.findRepeatedID
	info.bind = func(schema *graph.Schema) { t.schema = schema }
	info.countersExpire = t.opts.hasDays
	tableRows := info.parts[0].rows
	info.parts[0].rows = func(ctx context.Context, pageRows int) RowReader {
		return &metricRows{RowReader: tableRows(ctx, pageRows), source: t}
	}
	return info
}

// findRepeatedID implements Info.resolveDuplicates. It returns an ambiguity if several rows have the
// same vertex, because only one of their values could be imported.
func (t *counterTable) findRepeatedID(ctx context.Context, _ string) (ambiguities []string, err error) {
	column := t.opts.sqlColumns[0].Name
	if t.HasUniqueKey(column) && len(t.opts.IDWrappers) == 0 { // A key does not keep 7 and "7" apart.
		return nil, nil
	}
	rows, err := t.Rows(ctx, nil, 1000)
	if err != nil {
		return nil, err
	}
	if t.opts.hasDays {
		column += " and day"
	}

	_, err = findDuplicates(ctx, rows, func(kept *occurrence, next occurrence) {
		ambiguities = []string{fmt.Sprintf("rows %d and %d have the same %s; "+
			"select one row for each vertex with the key where, or read a view that sums them",
			kept.number, next.number, column)}
	})
	return ambiguities, err
}

func (t *counterTable) Rows(ctx context.Context, after json.RawMessage, pageRows int) (RowReader, error) {
	rows, err := t.tableSource.Rows(ctx, after, pageRows)
	return &metricRows{RowReader: rows, source: t, current: Row{After: after}}, err
}

// metricRows turns each row of a table into one row for each metric. Totals are read later,
// by readCounters.
type metricRows struct {
	RowReader
	source  *counterTable
	current Row
	before  any             // bookmark before current
	left    []metricMapping // metrics of current that have not been returned
}

func (r *metricRows) Next(ctx context.Context) (out Row, err error) {
	if len(r.left) == 0 {
		r.before = r.current.After
		if r.current, err = r.RowReader.Next(ctx); err != nil {
			return out, err
		}
		r.left = r.source.opts.metrics
	}

	m := r.left[0]
	text := string(r.current.Fields[0])
	out = Row{Number: r.current.Number, Text: r.current.Text, After: r.current.After}
	r.left = r.left[1:]
	if len(r.left) > 0 { // A resumed import must read the remaining metrics.
		out.After = r.before
	}

	id, err := r.source.opts.Mapping.ids.parse(text, m.vertex, cli.HasStringIDs(r.source.schema, m.vertex))
	if err != nil {
		return out, rejectID("vertex_id", err)
	}
	ref := &lianav1.CounterRef{Vertex: &lianav1.Vertex{Type: m.vertex, Id: id}, Metric: m.metric}
	if !r.source.opts.AllowDamaged {
		if err := r.source.opts.Mapping.ids.rejectDamagedCounter(ref); err != nil {
			return out, err
		}
	}

	out.Counter = &load.CounterRow{Ref: ref, Key: text, Field: m.field, Tables: r.current.Table.Indexes()}
	if !r.source.opts.hasDays {
		return out, nil
	}

	times := r.source.opts.Mapping.newTimeParser(timeUnits["time"])
	times.zone = cmp.Or(times.zone, time.UTC)
	p := periodParser{schema: r.source.schema, times: times, syntax: asKeys, zoneName: r.source.opts.TimeZone}
	fields := r.current.Fields
	r.source.setValue(out.Counter, fields[1:])
	err = p.setDay(&out, string(fields[len(fields)-1]))
	return out, err
}

// readCounters updates rows with their current values in the table. A day keeps the value that it was read with,
// because a lookup would return the whole history of its vertex.
func (t *counterTable) readCounters(ctx context.Context, rows []*load.CounterRow) error {
	if t.opts.hasDays {
		return nil
	}

	var lookups []sqltable.Lookup
	for i, row := range rows {
		if i == 0 || row.Key != rows[i-1].Key {
			lookups = append(lookups, sqltable.Lookup{Filter: sqltable.Filter{0: row.Key}, Tables: row.Tables})
		}
	}
	found, err := t.findMoved(ctx, lookups)
	if err != nil {
		return err
	}

	byID := make(map[string][][]byte)
	for _, row := range found {
		byID[string(row.Values[0])] = row.Values[1:]
	}

	for _, row := range rows {
		t.setValue(row, byID[row.Key])
	}
	return nil
}

// setValue updates row from the columns of the metrics, which are nil if the table lacks it. NULL counts as 0, like a
// counter that Liana does not have.
func (t *counterTable) setValue(row *load.CounterRow, values [][]byte) {
	row.Value = 0
	row.Err = nil
	row.Vanished = values == nil
	i := slices.IndexFunc(t.opts.metrics, func(m metricMapping) bool { return m.field == row.Field })
	if values != nil && values[i] != nil {
		row.Value, row.Err = parseCounterValue(string(values[i]))
	}
}

// findMoved is like Find, but it asks all tables for a row that may have moved since it was read.
func (t *counterTable) findMoved(ctx context.Context, lookups []sqltable.Lookup) ([]sqltable.Row, error) {
	found, err := t.Find(ctx, lookups)
	if err != nil {
		return nil, err
	}
	if !t.rowsMayMove() {
		return found, nil
	}

	absent := sqltable.Unmatched(lookups, found)
	for i := range absent {
		absent[i].Tables = nil
	}
	moved, err := t.Find(ctx, absent)
	return append(found, moved...), err
}
