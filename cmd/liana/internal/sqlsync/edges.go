package sqlsync

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	"github.com/lianadb/liana/cmd/liana/internal/sqltable"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// errNotCutOver means that the application may still write to an edge table, or that a cutover is auditing it.
var errNotCutOver = errors.New("the tables stay unchanged until their cutover is complete")

// edgeLayout describes a table with one row for each edge. Its columns are src, dst, possibly dst_type, and
// then the attributes.
type edgeLayout struct {
	edgeType, from string
	to             []destination
	label          string // if not empty, the table has only the edges with this label
	keys           []column
	attributes     []column
	defaultTime    int64 // what an import stores for a row without a time, or 0
}

// destination is an element of --to.
type destination struct {
	vertexType string
	value      string // of the dst_type column; empty if there is none
	stringIDs  bool   // set only in an edgeMapping
}

func parseEdges(t *Target, columns []column) (*edgeLayout, error) {
	l := &edgeLayout{edgeType: t.Mapping.Type, from: t.Mapping.From, label: t.Mapping.Label}

	// An import must accept the flags, so that the table can be followed again.
	imported := migrate.TableOptions{
		Mapping:     migrate.Mapping{Type: l.edgeType, From: l.from, To: t.Mapping.To, Label: l.label},
		Table:       t.Table,
		Columns:     t.Columns,
		DefaultTime: "reject",
	}
	if err := imported.Compile(time.Now()); err != nil {
		return nil, err
	}

	if t.DefaultTime != "" && t.DefaultTime != "reject" {
		var err error
		if l.defaultTime, err = cli.ParseEdgeTime("--default-time", t.DefaultTime, time.Now()); err != nil {
			return nil, err
		}
	}

	for _, role := range []string{"src", "dst", "dst_type"} {
		if i := slices.IndexFunc(columns, func(c column) bool { return c.role == role }); i >= 0 {
			l.keys = append(l.keys, columns[i])
		}
	}
	l.attributes = slices.DeleteFunc(columns, func(c column) bool { return slices.Contains(l.keys, c) })

	for entry := range strings.SplitSeq(t.Mapping.To, ",") {
		vertexType, value, _ := strings.Cut(entry, "=")
		d := destination{vertexType: vertexType}
		if len(l.keys) == 3 {
			d.value = cmp.Or(value, vertexType)
		}
		l.to = append(l.to, d)
	}
	return l, nil
}

func (l *edgeLayout) columns() ([]sqltable.Column, int) {
	var all []sqltable.Column
	for _, c := range slices.Concat(l.keys, l.attributes) {
		all = append(all, sqltable.Column{Name: c.name, IsTime: c.role == "time" || c.role == "expire_at"})
	}
	return all, len(l.keys)
}

// edgeMapping is the mapping of an edgeLayout.
type edgeMapping struct {
	*edgeLayout
	srcStringIDs bool
	destinations []destination
	codecs       []attributeCodec // one for each attribute
	// cutovers has the ID and the cutover time of each variant of the edge type.
	cutovers []string
}

func (l *edgeLayout) bind(
	schema *graph.Schema, cutovers []*lianav1.Cutover, types []sqltable.ColumnType,
) (mapping, error) {
	def, ok := schema.EdgeType(l.edgeType)
	if !ok || schema.VertexTypeName(def.From) != l.from {
		return nil, fmt.Errorf("--edge-type: the schema has no %q edges from a %s; see `liana schema get`",
			l.edgeType, l.from)
	}
	if def.Symmetric {
		return nil, fmt.Errorf("--edge-type: %q is symmetric, so it is unknown in which direction the table stores "+
			"an edge; use `liana export edges` instead", l.edgeType)
	}

	m := &edgeMapping{edgeLayout: l, srcStringIDs: schema.StringIDs(def.From)}
	for i, c := range l.attributes {
		codec, err := l.newCodec(def, c, types[len(l.keys)+i])
		if err != nil {
			return nil, fmt.Errorf("--columns: %s=%s: %w", c.role, c.name, err)
		}
		m.codecs = append(m.codecs, codec)
	}

	for _, d := range l.to {
		vertexType, _ := schema.VertexType(d.vertexType)
		variant, ok := def.Variant(vertexType)
		if !ok {
			return nil, fmt.Errorf("--to: %q edges do not lead to a %s; see `liana schema get`", def.Name, d.vertexType)
		}
		d.stringIDs = schema.StringIDs(vertexType)
		m.destinations = append(m.destinations, d)

		i := slices.IndexFunc(cutovers, func(c *lianav1.Cutover) bool {
			return c.GetType() == def.Name && c.GetDstType() == d.vertexType && c.GetComplete()
		})
		if i < 0 {
			return nil, fmt.Errorf("%w; see `liana cutover status` for %s edges to a %s",
				errNotCutOver, def.Name, d.vertexType)
		}
		m.cutovers = append(m.cutovers, fmt.Sprint(variant.ID, cutovers[i].GetTime()))
	}
	return m, nil
}

// identity includes the cutovers, because the application has changed the tables between two of them.
func (m *edgeMapping) identity() string { return strings.Join(m.cutovers, ",") }

func (m *edgeMapping) filter() *lianav1.WatchRequest {
	return &lianav1.WatchRequest{EdgeTypes: []string{m.edgeType}}
}

// keyOf returns the key of an edge, or false if the table does not hold its destination type.
func (m *edgeMapping) keyOf(e *lianav1.Edge) (key, bool) {
	for _, d := range m.destinations {
		if d.vertexType == e.GetDst().GetType() {
			return key{e.GetSrc().GetId(), e.GetDst().GetId(), d.value}, true
		}
	}
	return key{}, false
}

func (m *edgeMapping) markDirty(c *lianav1.Change, dirty map[key]bool) {
	if k, ok := m.keyOf(c.GetEdge()); ok {
		dirty[k] = true
	}
}

// valuesOf returns the values of an edge, or nil if it lacks the label of the table.
func (m *edgeMapping) valuesOf(e *lianav1.Edge) []string {
	if m.label != "" && !slices.Contains(e.GetLabels(), m.label) {
		return nil
	}
	values := make([]string, len(m.codecs))
	for i, codec := range m.codecs {
		values[i] = codec.fromEdge(e)
	}
	return values
}

func (m *edgeMapping) valuesOfRow(row sqltable.Row) []string {
	values := make([]string, len(m.codecs))
	for i, codec := range m.codecs {
		values[i] = codec.fromRow(string(row.Values[len(m.keys)+i]))
	}
	return values
}

// read needs no token, because it reads the forward edges, which are the ones that Watch reports.
func (m *edgeMapping) read(
	ctx context.Context, client lianav1.GraphClient, keys []key, _ string,
) (map[key][]string, error) {
	values := make(map[key][]string, len(keys))
	for _, d := range m.destinations {
		ofType := slices.DeleteFunc(slices.Clone(keys), func(k key) bool { return k[2] != d.value })
		for part := range slices.Chunk(ofType, maxReadKeys) {
			if err := m.readInto(ctx, client, d, part, values); err != nil {
				return nil, err
			}
		}
	}
	return values, nil
}

func (m *edgeMapping) readInto(
	ctx context.Context, client lianav1.GraphClient, d destination, keys []key, values map[key][]string,
) error {
	req := &lianav1.HasEdgesRequest{
		Type:           m.edgeType,
		DstType:        d.vertexType,
		IncludeDetails: true,
		Consistency:    &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE},
	}
	for _, k := range keys {
		req.SrcIds = append(req.SrcIds, k[0])
		req.DstIds = append(req.DstIds, k[1])
	}

	resp, err := client.HasEdges(ctx, req)
	if err != nil {
		return err
	}
	if len(resp.GetExists()) != len(keys) {
		return errIncompleteResponse
	}

	details := resp.GetDetails()
	for i, exists := range resp.GetExists() {
		if !exists {
			continue
		}
		if len(details) == 0 {
			return errIncompleteResponse
		}
		values[keys[i]] = m.valuesOf(details[0])
		details = details[1:]
	}
	return nil
}

func (m *edgeMapping) edit(values []string, rows []sqltable.Row) sqltable.Edit {
	differs := func(row sqltable.Row) bool { return !slices.Equal(m.valuesOfRow(row), values) }

	var e sqltable.Edit
	switch {
	case values == nil && len(rows) > 0:
		return sqltable.Edit{Op: sqltable.Delete}
	case values != nil && len(rows) == 0:
		e.Op = sqltable.Insert
	case slices.ContainsFunc(rows, differs):
		e.Op = sqltable.Update
	default:
		return sqltable.Edit{Op: sqltable.Keep}
	}

	for i, value := range values {
		if value == "" {
			e.Values = append(e.Values, m.codecs[i].absent)
		} else {
			e.Values = append(e.Values, sql.NullString{String: value, Valid: true})
		}
	}
	return e
}

// compare joins an export with the rows on disk, because the two have different orders.
func (m *edgeMapping) compare(ctx context.Context, c *comparison) error {
	j := newJoin(c.tempDir)
	defer j.close()

	// The export comes first, because a node that runs too many scans refuses it.
	err := c.export(ctx, m.edgeType, func(e *lianav1.Edge) error {
		k, ok := m.keyOf(e)
		values := m.valuesOf(e)
		if !ok || values == nil {
			return nil
		}
		return j.add(inLiana, k, values)
	})
	if err != nil {
		return err
	}

	err = c.scan(ctx, func(_ context.Context, rows []sqltable.Row) error {
		for _, row := range rows {
			if err := m.addRow(c, j, row); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	return m.reportDifferences(ctx, c, j)
}

// reportDifferences reads an edge again if only the table has it. A round may have inserted that row after the
// export, and a long comparison sees so many of those that they would exceed the limit on deletions.
func (m *edgeMapping) reportDifferences(ctx context.Context, c *comparison, j *join) error {
	var unmatched []key
	recheck := func() error {
		values, err := m.read(ctx, c.env.Graph(), unmatched, "")
		if err != nil {
			return err
		}

		for _, k := range unmatched {
			if values[k] != nil {
				continue
			}
			if err := c.report(k, true); err != nil {
				return err
			}
		}
		unmatched = unmatched[:0]
		return nil
	}

	err := j.eachDifference(ctx, func(k key, onlyInTable bool) error {
		if !onlyInTable {
			return c.report(k, false)
		}
		unmatched = append(unmatched, k)
		if len(unmatched) < batchKeys {
			return nil
		}
		return recheck()
	})
	if err != nil {
		return err
	}
	return recheck()
}

// addRow ignores a row whose destination type is not in --to, because that type may not have been migrated.
func (m *edgeMapping) addRow(c *comparison, j *join, row sqltable.Row) error {
	var k key
	for i := range m.keys {
		k[i] = string(row.Values[i])
	}

	i := slices.IndexFunc(m.destinations, func(d destination) bool { return d.value == k[2] })
	if i < 0 {
		return nil
	}
	if err := cmp.Or(checkID(k[0], m.srcStringIDs), checkID(k[1], m.destinations[i].stringIDs)); err != nil {
		return c.reject(row, err)
	}
	return j.add(inTable, k, m.valuesOfRow(row))
}
