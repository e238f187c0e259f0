package migrate

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// endpoint is a vertex type whose IDs appear in a source.
type endpoint struct {
	name string
	// label is the value that selects this type in a dst_type column.
	label string
	// stringIDs is set by bindSchema.
	stringIDs bool
}

// parseID returns the canonical form of an ID. An integer ID may always have a "type:" prefix. A
// string ID could itself begin with that text, so the caller must know whether there is one.
func (e endpoint) parseID(text string, prefixed bool) (string, error) {
	name, id, found := strings.Cut(text, ":")
	switch {
	case found && name == e.name && (prefixed || !e.stringIDs):
		text = id
	case prefixed && e.stringIDs:
		return "", fmt.Errorf("want %s:ID, got %q (for plain IDs, replace type with - in --columns)", e.name, text)
	}
	return cli.CanonicalID(text, e.stringIDs)
}

// looksPrefixed reports whether an ID begins with "type:".
func (e endpoint) looksPrefixed(id string) bool {
	return e.stringIDs && strings.HasPrefix(id, e.name+":")
}

// vertexColumns reads the source and destination of an edge from a row.
type vertexColumns struct {
	from endpoint
	to   []endpoint
	// These are column indexes. dstType is -1 if there is no such column.
	src, dst, dstType int
	// prefixed is set for the layout of an export, in which vertices have the form type:id.
	prefixed bool
}

// newVertexColumns parses --from and --to. roles must contain "src" and "dst".
func newVertexColumns(from, to string, roles []string) (vertexColumns, error) {
	c := vertexColumns{from: endpoint{name: from},
		src: slices.Index(roles, "src"), dst: slices.Index(roles, "dst"), dstType: slices.Index(roles, "dst_type")}
	c.prefixed = c.dstType < 0 && slices.Contains(roles, "type")
	for entry := range strings.SplitSeq(to, ",") {
		name, label, labeled := strings.Cut(entry, "=")
		e := endpoint{name: name, label: cmp.Or(label, name)}
		switch {
		case name == "" || labeled && label == "":
			return c, cli.Usagef("--to: want vertex types such as note,comment or note=1,comment=2, got %q", to)
		case labeled && c.dstType < 0:
			return c, cli.Usagef("--to: %s requires a dst_type column in --columns", entry)
		case slices.ContainsFunc(c.to, func(o endpoint) bool { return o.name == e.name || o.label == e.label }):
			return c, cli.Usagef("--to: %s repeats an earlier type or value", entry)
		}
		c.to = append(c.to, e)
	}
	if len(c.to) > 1 && c.dstType < 0 && !c.prefixed {
		return c, cli.Usagef("--to: several destination types require a dst_type column in --columns, or the columns of an export")
	}
	return c, nil
}

// destination returns the destination type of a row.
func (c *vertexColumns) destination(fields [][]byte) (endpoint, error) {
	role, label := "dst", c.to[0].label
	if c.dstType >= 0 {
		role, label = "dst_type", string(fields[c.dstType])
	} else if c.prefixed {
		if name, _, found := strings.Cut(string(fields[c.dst]), ":"); found {
			label = name
		} else if len(c.to) > 1 {
			return endpoint{}, rejectf("dst: want type:id, got %q", name)
		}
	}
	for _, e := range c.to {
		if e.label == label {
			return e, nil
		}
	}
	return endpoint{}, rejectf("%s: destination type %q is not listed in --to", role, label)
}

// apply sets the vertex fields of m. If it fails, the fields before the invalid one are still set.
func (c *vertexColumns) apply(m *lianav1.Mutation, fields [][]byte) (err error) {
	if m.SrcId, err = c.parseID("src", c.from, fields[c.src]); err != nil {
		return err
	}
	to, err := c.destination(fields)
	if err != nil {
		return err
	}
	m.DstType = to.name
	m.DstId, err = c.parseID("dst", to, fields[c.dst])
	return err
}

func (c *vertexColumns) parseID(role string, e endpoint, field []byte) (string, error) {
	if field == nil {
		return "", rejectf("%s: must not be NULL", role)
	}
	id, err := e.parseID(string(field), c.prefixed)
	if err != nil {
		return "", rejectf("%s: %v", role, err)
	}
	return id, nil
}

// warning returns a message if m may come from an export that was read as plain IDs, or "".
func (c *vertexColumns) warning(m *lianav1.Mutation) string {
	if c.prefixed || !c.from.looksPrefixed(m.SrcId) && !slices.ContainsFunc(c.to, func(e endpoint) bool { return e.looksPrefixed(m.DstId) }) {
		return ""
	}
	return `a "type:" prefix was kept as part of a string ID; to import an export, include type in --columns`
}

// bindSchema checks a source against the server's schema and configures how it parses IDs. It must
// be called before any row is read.
func bindSchema(ctx context.Context, target Target, info sourceInfo) error {
	schema, err := cli.FetchSchema(ctx, target.Admin)
	if err != nil {
		return err
	}
	for _, m := range info.mappings {
		if err := m.bind(ctx, target.Graph, schema); err != nil {
			return err
		}
	}
	if info.bind != nil {
		info.bind(schema)
	}
	return nil
}

func (m *Mapping) bind(ctx context.Context, client lianav1.GraphClient, schema *graph.Schema) error {
	m.vertices.from.stringIDs = cli.HasStringIDs(schema, m.From)
	for i, to := range m.vertices.to {
		if err := CheckEdgeType(ctx, client, m.From, m.Type, to.name); err != nil {
			return err
		}
		m.vertices.to[i].stringIDs = cli.HasStringIDs(schema, to.name)
	}
	def, ok := schema.EdgeType(m.Type)
	if !ok {
		return fmt.Errorf("--type: %q is not the name of an edge type; an inverse name cannot be imported or verified", m.Type)
	}
	m.symmetric = def.Symmetric
	return nil
}

// CheckEdgeType verifies that the server accepts edges of a type between two vertex types.
// Mutations do not contain the source's type, so the server could not detect a wrong one later.
func CheckEdgeType(ctx context.Context, client lianav1.GraphClient, from, edgeType, to string) error {
	_, err := client.HasEdge(ctx, &lianav1.HasEdgeRequest{
		Src: &lianav1.Vertex{Type: from, Id: "1"}, Type: edgeType, Dst: &lianav1.Vertex{Type: to, Id: "1"}})
	if err != nil && load.IsRejected(err) {
		return cli.Annotate(err, fmt.Sprintf("--type %s --from %s --to %s", edgeType, from, to))
	}
	return err
}
