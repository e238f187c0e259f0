package datasource

import (
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// bindSchema checks an import source against the server's schema, and records which vertex types
// have string IDs. It must be called before any row is read.
func bindSchema(ctx context.Context, target Target, info Info) (*graph.Schema, error) {
	schema, err := cli.FetchSchema(ctx, target.Admin)
	if err != nil {
		return nil, err
	}
	for _, m := range info.Mappings {
		if err := m.bind(ctx, target.Graph, schema); err != nil {
			return nil, err
		}
	}

	mayExpire := func(m *Mapping) bool { return m.provides.Expiry || m.def.TTL > 0 }
	if info.countersExpire || slices.ContainsFunc(info.Mappings, mayExpire) {
		if err := cli.CheckClock(ctx, target.Admin); err != nil {
			return nil, err
		}
	}

	if info.bind != nil {
		info.bind(schema)
	}
	return schema, checkMetrics(schema, info.metrics, false)
}

// bind checks the mapping's types against the server, and calls useSchema.
func (m *Mapping) bind(ctx context.Context, client lianav1.GraphClient, schema *graph.Schema) error {
	for _, to := range m.vertices.to {
		if err := load.CheckEdgeType(ctx, client, m.From, m.Type, to.name); err != nil {
			return err
		}
	}

	def, ok := schema.EdgeType(m.Type)
	if !ok {
		return fmt.Errorf("%s: %q is not the name of an edge type; an inverse name, such as liked_by for like, "+
			"cannot be imported or verified", m.syntax.name("edge-type"), m.Type)
	}
	m.useSchema(schema, def)
	return nil
}

// useSchema records the definition of the edge type, and how to parse the IDs at each end.
func (m *Mapping) useSchema(schema *graph.Schema, def *graph.EdgeTypeDef) {
	m.def = *def
	if m.assumesUTC {
		m.zoneUser = findUserOfTime(schema, def)
	}

	m.vertices.from.stringIDs = cli.HasStringIDs(schema, m.From)
	m.vertices.from.ids = m.ids
	for i, to := range m.vertices.to {
		m.vertices.to[i].ids = m.ids
		m.vertices.to[i].stringIDs = cli.HasStringIDs(schema, to.name)
	}
	m.vertices.hasStringIDs = m.vertices.from.stringIDs ||
		slices.ContainsFunc(m.vertices.to, func(e endpoint) bool { return e.stringIDs })
}
