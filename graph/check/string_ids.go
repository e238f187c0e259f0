package check

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
)

// verifyStringID checks that the vertex that row belongs to has a valid dictionary entry, if its
// type uses string IDs. The vertices inside an edge list need no separate check. Each edge is also
// stored under its other vertex, so the scan visits that vertex too.
func (s *scan) verifyStringID(v *view.View, row *view.StoredRow) error {
	owner, isMark := codec.ParseMarkKey(row.Key)
	switch row.Kind {
	case codec.FamilyList:
		owner = row.List.Vertex
	case codec.FamilyCounter:
		owner = row.Owner
	}

	if owner == s.lastOwner || !v.Schema.StringIDs(owner.Type) {
		return nil
	}
	s.lastOwner = owner

	stored, err := codec.ReadStringIDRow(v.Snapshot, owner)
	switch text := stored.Text(); {
	case err != nil:
		return err
	case stored.IsErased() && isMark: // A node that has cached the ID can still start a job for the empty vertex.
	case text == "" && v.Recoveries.MayHaveLostStringIDs():
		s.lostOwner = owner
		s.report.repairableFaultf("%s: a recovery of shard %d has lost the string ID of the vertex",
			v.Schema.DescribeVertex(owner), v.Shard)
	case text == "":
		s.report.Faultf("%s: the string ID of the vertex is missing from the dictionary of shard %d; "+
			"add one of its edges or set one of its counters again to restore the ID",
			v.Schema.DescribeVertex(owner), v.Shard)
	case graph.ValidateStringID("", text) != nil:
		s.report.Faultf("%s: the string ID in the dictionary of shard %d is malformed",
			v.Schema.DescribeVertex(owner), v.Shard)
	}
	return nil
}

// hasLostStringID reports whether a recovery has lost the string ID of a vertex that has edges in v.
func hasLostStringID(v *view.View, vertex graph.Vertex) (bool, error) {
	if !v.Recoveries.MayHaveLostStringIDs() || !v.Schema.StringIDs(vertex.Type) {
		return false, nil
	}

	text, err := codec.ReadStringID(v.Snapshot, vertex)
	return text == "", err
}

// internalID matches the result of Schema.DescribeVertex for a type with string IDs.
var internalID = regexp.MustCompile(`([\w-]+):#(\d+)`)

// ResolveStringIDs replaces the internal IDs in the findings with quoted string IDs. This is a
// separate step because the node that finds a fault may not store the dictionary rows. lookup
// returns one string per vertex, or "" to keep the internal ID. It may return nil if it fails.
func (r *Report) ResolveStringIDs(schema *graph.Schema, lookup func([]graph.Vertex) []string) {
	var vertices []graph.Vertex
	for _, finding := range slices.Concat(r.Findings, r.Repaired) {
		for _, m := range internalID.FindAllStringSubmatch(finding, -1) {
			t, ok := schema.VertexType(m[1])
			if id, err := strconv.ParseUint(m[2], 10, 64); ok && err == nil && schema.StringIDs(t) {
				vertices = append(vertices, graph.Vertex{Type: t, ID: id})
			}
		}
	}
	if len(vertices) == 0 {
		return
	}

	resolved := map[string]string{}
	for i, text := range lookup(vertices) {
		if text != "" {
			resolved[schema.DescribeVertex(vertices[i])] = schema.VertexTypeName(vertices[i].Type) + ":" +
				strconv.Quote(text)
		}
	}

	for _, findings := range [][]string{r.Findings, r.Repaired} {
		for i := range findings {
			findings[i] = internalID.ReplaceAllStringFunc(findings[i],
				func(m string) string { return cmp.Or(resolved[m], m) })
		}
	}
}
