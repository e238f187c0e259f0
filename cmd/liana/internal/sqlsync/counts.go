package sqlsync

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/sqltable"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// maxReadKeys is the API's limit on the vertices, or the edges with details, in one read.
const maxReadKeys = 1000

// countLayout describes a table with one row for each vertex. Its columns are the ID, the counts and the metrics.
type countLayout struct {
	vertexType string
	lists      []*lianav1.ListKind
	metrics    []string
	sqlColumns []sqltable.Column
}

func parseCounts(t *Target, columns []column) (*countLayout, error) {
	if m := &t.Mapping; m.Type+m.From+m.To+m.Label != "" || len(t.InsertValues) > 0 {
		return nil, cli.Usagef("--edge-type, --from, --to, --label and --insert-value apply only to edge tables; " +
			"name the edge type of a count in --columns, as in count:like:in=like_count")
	}

	l := &countLayout{vertexType: t.VertexType}
	var ids, counts, metrics []sqltable.Column
	for _, c := range columns {
		switch kind, name, _ := strings.Cut(c.role, ":"); kind {
		case "vertex_id":
			ids = append(ids, sqltable.Column{Name: c.name})
		case "metric":
			l.metrics = append(l.metrics, name)
			metrics = append(metrics, sqltable.Column{Name: c.name})
		case "count":
			list, err := cli.ParseListKind("--columns", name)
			if err != nil {
				return nil, err
			}
			l.lists = append(l.lists, list)
			counts = append(counts, sqltable.Column{Name: c.name})
		}
	}

	l.sqlColumns = slices.Concat(ids, counts, metrics)
	if t.VertexType == "" || len(ids) != 1 || len(columns) == 1 || len(l.sqlColumns) != len(columns) {
		return nil, cli.Usagef("--columns: for counts, want --vertex-type, one vertex_id, and the roles " +
			"count:LIST or metric:NAME, as in --vertex-type note --columns vertex_id=id,count:like:in=like_count")
	}
	return l, nil
}

func (l *countLayout) columns() ([]sqltable.Column, int) { return l.sqlColumns, 1 }

// countMapping is the mapping of a countLayout.
type countMapping struct {
	*countLayout
	stringIDs bool
	// outgoing and incoming list the edge types that are counted at their source and at their destination.
	outgoing, incoming []string
	// sources has the IDs of the stored lists and metrics that the columns of a vertex are read from.
	sources []string
}

func (l *countLayout) bind(schema *graph.Schema, _ []*lianav1.Cutover, _ []sqltable.ColumnType) (mapping, error) {
	vertexType, ok := schema.VertexType(l.vertexType)
	if !ok {
		return nil, fmt.Errorf("--vertex-type: the schema has no vertex type %q; see `liana schema get`", l.vertexType)
	}
	m := &countMapping{countLayout: l, stringIDs: schema.StringIDs(vertexType)}

	for _, list := range l.lists {
		if err := m.bindList(schema, vertexType, list); err != nil {
			return nil, fmt.Errorf("--columns: count:%s: %w", list.Type, err)
		}
	}

	for _, name := range l.metrics {
		def, ok := schema.Metric(vertexType, name)
		if !ok {
			return nil, fmt.Errorf("--columns: vertex type %q has no metric %q; see `liana schema get`",
				l.vertexType, name)
		}
		m.sources = append(m.sources, fmt.Sprint("metric ", vertexType, def.ID))
	}
	return m, nil
}

func (m *countMapping) bindList(schema *graph.Schema, vertexType graph.VertexType, list *lianav1.ListKind) error {
	dir := graph.Out
	if list.Direction == lianav1.Direction_IN {
		dir = graph.In
	}

	def, ok := schema.EdgeTypeByInverse(list.Type)
	if ok {
		dir = graph.In - dir
	} else if def, ok = schema.EdgeType(list.Type); !ok {
		return errors.New("the schema has no such edge type; see `liana schema get`")
	}

	neighbor, ok := schema.VertexType(list.NeighborType)
	if !ok && list.NeighborType != "" {
		return fmt.Errorf("the schema has no vertex type %q; see `liana schema get`", list.NeighborType)
	}
	variants := def.Select(vertexType, dir, neighbor)
	if len(variants) == 0 {
		return fmt.Errorf("a %s has no such edges; add or remove :in, as in count:like:in", m.vertexType)
	}

	for _, variant := range variants {
		m.sources = append(m.sources, fmt.Sprint("list ", variant.ID))
	}
	if dir == graph.Out || def.Symmetric {
		m.outgoing = append(m.outgoing, def.Name)
	}
	if dir == graph.In || def.Symmetric {
		m.incoming = append(m.incoming, def.Name)
	}
	return nil
}

func (m *countMapping) identity() string { return strings.Join(m.sources, ",") }

func (m *countMapping) filter() *lianav1.WatchRequest {
	req := &lianav1.WatchRequest{VertexTypes: []string{m.vertexType}}
	if len(m.metrics) == 0 { // This filter would exclude all counters.
		req.EdgeTypes = slices.Concat(m.outgoing, m.incoming)
	}
	if len(m.lists) == 0 {
		req.Kinds = []lianav1.ChangeKind{lianav1.ChangeKind_COUNTER_CHANGED}
	}
	return req
}

func (m *countMapping) markDirty(c *lianav1.Change, dirty map[key]bool) {
	mark := func(v *lianav1.Vertex, name string, counted []string) {
		if v.GetType() == m.vertexType && slices.Contains(counted, name) {
			dirty[key{v.GetId()}] = true
		}
	}
	mark(c.GetEdge().GetSrc(), c.GetEdge().GetType(), m.outgoing)
	mark(c.GetEdge().GetDst(), c.GetEdge().GetType(), m.incoming)
	mark(c.GetCounter().GetVertex(), c.GetCounter().GetMetric(), m.metrics)
}

func (m *countMapping) read(
	ctx context.Context, client lianav1.GraphClient, keys []key, token string,
) (map[key][]string, error) {
	values := make(map[key][]string, len(keys))
	if _, err := m.readInto(ctx, client, keys, token, values); err != nil {
		return nil, err
	}
	return values, nil
}

// readInto returns a token that is as strict as the given one, but makes further reads cheaper.
func (m *countMapping) readInto(
	ctx context.Context, client lianav1.GraphClient, keys []key, token string, values map[key][]string,
) (string, error) {
	for part := range slices.Chunk(keys, min(maxReadKeys, graph.MaxBatch/len(m.sources))) {
		req := &lianav1.GetVerticesRequest{
			Vertices:    &lianav1.VertexBatch{Types: []string{m.vertexType}},
			Counts:      m.lists,
			Metrics:     m.metrics,
			Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE, Token: token},
		}
		for _, k := range part {
			req.Vertices.Ids = append(req.Vertices.Ids, k[0])
		}

		resp, err := client.GetVertices(ctx, req)
		if err != nil {
			return "", err
		}
		if !resp.Answers(req) {
			return "", errIncompleteResponse
		}
		token = resp.GetToken()

		for _, c := range slices.Concat(resp.GetCounts(), resp.GetMetrics()) {
			for i, k := range part {
				values[k] = append(values[k], strconv.FormatInt(c.Values[i], 10))
			}
		}
	}
	return token, nil
}

// edit never inserts or deletes, because the rows belong to the application.
func (m *countMapping) edit(values []string, rows []sqltable.Row) sqltable.Edit {
	if !slices.ContainsFunc(rows, func(row sqltable.Row) bool { return countsDiffer(row, values) }) {
		return sqltable.Edit{Op: sqltable.Keep}
	}

	e := sqltable.Edit{Op: sqltable.Update}
	for _, value := range values {
		e.Values = append(e.Values, sql.NullString{String: value, Valid: true})
	}
	return e
}

func countsDiffer(row sqltable.Row, values []string) bool {
	return !slices.EqualFunc(row.Values[1:], values, func(got []byte, want string) bool { return string(got) == want })
}

// compare looks up the vertex of each row. An export would lack the vertices whose counts should be 0.
func (m *countMapping) compare(ctx context.Context, c *comparison) error {
	token := c.token
	return c.scan(ctx, func(ctx context.Context, rows []sqltable.Row) (err error) {
		byKey := map[key][]sqltable.Row{}
		var keys []key
		for _, row := range rows {
			k := key{string(row.Values[0])}
			if err := checkID(k[0], m.stringIDs); err != nil {
				if err := c.reject(row, err); err != nil {
					return err
				}
				continue
			}
			if byKey[k] == nil {
				keys = append(keys, k)
			}
			byKey[k] = append(byKey[k], row)
		}

		values := make(map[key][]string, len(keys))
		if token, err = m.readInto(ctx, c.env.Graph(), keys, token, values); err != nil {
			return err
		}

		for _, k := range keys {
			if m.edit(values[k], byKey[k]).Op == sqltable.Keep {
				continue
			}
			if err := c.report(k, resetsCount(byKey[k][0], values[k])); err != nil {
				return err
			}
		}
		return nil
	})
}

// resetsCount reports whether the values would replace a count with 0.
func resetsCount(row sqltable.Row, values []string) bool {
	for i, value := range values {
		if old := string(row.Values[1+i]); value == "0" && old != "0" && old != "" {
			return true
		}
	}
	return false
}
