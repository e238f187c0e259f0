package datasource

import (
	"cmp"
	"slices"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// vertexColumns reads the source and destination of an edge from a row.
type vertexColumns struct {
	from endpoint
	to   []endpoint
	// These are column indexes. dstType is -1 if there is no such column.
	src, dst, dstType int
	// prefixed is true if vertices are written as type:id, as they are in exported files.
	prefixed bool
	// hasSrcType is true if the types have their own columns, so a prefix must be part of the ID.
	hasSrcType bool
	// hasStringIDs is true if any endpoint has string IDs.
	hasStringIDs bool
	syntax       optionSyntax
}

// newVertexColumns parses --from and --to. roles must contain "src" and "dst".
func newVertexColumns(from, to string, roles []string, s optionSyntax) (vertexColumns, error) {
	c := vertexColumns{
		from:    endpoint{name: from},
		src:     slices.Index(roles, "src"),
		dst:     slices.Index(roles, "dst"),
		dstType: slices.Index(roles, "dst_type"),
		syntax:  s,
	}
	c.prefixed = c.dstType < 0 && slices.Contains(roles, "type")
	c.hasSrcType = slices.Contains(roles, "src_type")

	for entry := range strings.SplitSeq(to, ",") {
		name, typeCode, hasCode := strings.Cut(entry, "=")
		e := endpoint{name: name, typeCode: cmp.Or(typeCode, name)}

		emptyCode := hasCode && typeCode == ""
		switch {
		case name == "" || emptyCode:
			return c, cli.Usagef("%s: want vertex types such as note,comment or note=1,comment=2, got %q",
				s.name("to"), to)
		case hasCode && c.dstType < 0:
			return c, cli.Usagef("%s: %s requires a dst_type column in %s", s.name("to"), entry, s.mention("columns"))
		case slices.ContainsFunc(c.to, func(o endpoint) bool { return o.name == e.name || o.typeCode == e.typeCode }):
			return c, cli.Usagef("%s: %s repeats an earlier type or value", s.name("to"), entry)
		}
		c.to = append(c.to, e)
	}

	if len(c.to) > 1 && c.dstType < 0 && !c.prefixed {
		return c, cli.Usagef("%s: several destination types require a dst_type column in %s, "+
			"unless the rows come from liana export", s.name("to"), s.mention("columns"))
	}
	return c, nil
}

// destination returns the destination type of a row.
func (c *vertexColumns) destination(fields [][]byte) (endpoint, error) {
	// The type comes from its own column, or else from the prefix of the ID. A row with neither has the only type.
	role := "dst"
	typeCode := c.to[0].typeCode
	if c.dstType >= 0 {
		role = "dst_type"
		typeCode = string(fields[c.dstType])
	} else if c.prefixed {
		if name, _, found := strings.Cut(string(fields[c.dst]), ":"); found {
			typeCode = name
		} else if len(c.to) > 1 {
			return endpoint{}, rejectf("dst: want type:id, got %q", name)
		}
	}

	for _, e := range c.to {
		if e.typeCode == typeCode {
			return e, nil
		}
	}
	return endpoint{}, rejectf("%s: destination type %q is not listed in %s; "+
		"add it there as TYPE, or as TYPE=VALUE if the schema has another name for it",
		role, typeCode, c.syntax.mention("to"))
}

// dstEndpoint returns the destination type of one of the mapping's variants.
func (c *vertexColumns) dstEndpoint(v Variant) endpoint {
	return c.to[slices.IndexFunc(c.to, func(e endpoint) bool { return e.name == v.DstType })]
}

// parseNeighbors returns the valid IDs among the neighbors in a list that has the direction d.
func (c *vertexColumns) parseNeighbors(v Variant, d lianav1.Direction, texts []string) (ids []string) {
	neighbor := c.dstEndpoint(v)
	if d == lianav1.Direction_IN {
		neighbor = c.from
	}

	for _, text := range texts {
		if id, err := neighbor.parseID(text, false); err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// apply sets the vertex fields of m. On error, m keeps the fields that were parsed so far.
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

// parseID parses a field that has the role src or dst. Its errors reject the row.
func (c *vertexColumns) parseID(role string, e endpoint, field []byte) (string, error) {
	if field == nil && c.syntax == asFlags {
		return "", rejectf("%s: must not be NULL; if the word NULL is an ID in delimited text, add --null ''", role)
	}
	if field == nil {
		return "", rejectf("%s: must not be NULL", role)
	}

	id, err := e.parseID(string(field), c.prefixed)
	if err != nil {
		return "", rejectID(role, err)
	}
	return id, nil
}

// hasPrefixedID reports whether a string ID in m still begins with "type:", which suggests that an
// exported file is being read with the wrong --columns.
func (c *vertexColumns) hasPrefixedID(m *lianav1.Mutation) bool {
	if c.prefixed || c.hasSrcType || !c.hasStringIDs {
		return false
	}

	prefixesDst := func(e endpoint) bool { return e.looksPrefixed(m.DstId) }
	return c.from.looksPrefixed(m.SrcId) || slices.ContainsFunc(c.to, prefixesDst)
}

// Variant is an edge type, restricted to one of its destination types.
type Variant struct{ EdgeType, DstType string }

func (v Variant) String() string { return v.EdgeType + " edges to a " + v.DstType }

// Variants returns the kinds of edges that a compiled mapping produces.
func (m *Mapping) Variants() (all []Variant) {
	for _, to := range m.vertices.to {
		all = append(all, Variant{m.Type, to.name})
	}
	return all
}

// CanLookUp reports whether a lookup of an edge finds the row from which it was read. It does not find an integer
// that is written as 007.
func (m *Mapping) CanLookUp(edge *lianav1.Mutation, fields [][]byte) bool {
	return m.ids.isEncodedAs(edge.SrcId, string(fields[m.vertices.src])) &&
		m.ids.isEncodedAs(edge.DstId, string(fields[m.vertices.dst]))
}

// PossibleDestinations returns the vertices to which an invalid row may lead. edge holds the fields that Apply could
// parse. If the row's destination type is not recognized, there is one vertex for each type that can have its ID.
func (m *Mapping) PossibleDestinations(edge *lianav1.Mutation, fields [][]byte) (vertices []*lianav1.Vertex) {
	for _, to := range m.vertices.to {
		id, err := m.vertices.parseID("dst", to, fields[m.vertices.dst])
		if err == nil && (edge.DstType == "" || edge.DstType == to.name) {
			vertices = append(vertices, &lianav1.Vertex{Type: to.name, Id: id})
		}
	}
	return vertices
}
