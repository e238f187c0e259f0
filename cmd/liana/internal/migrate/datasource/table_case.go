package datasource

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"unicode"
	"unicode/utf8"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/sqltable"
)

// MySQL's default collations treat ann, Ann and Änn as equal, so all three satisfy a foreign key to one user. Liana
// compares IDs byte by byte, and would split that user. No sample can show that this never happens, because the
// spelling that the application uses may be only in another table.
//
// A caseCheck therefore looks at every ID in such a column. It accepts them as long as they are ASCII, and all
// letters of a vertex type have the same case, as in UUIDs. No two of those are equal in any collation.
type caseCheck struct {
	// upper and lower hold the first ID of each vertex type that has a letter in that case.
	upper, lower map[string]string
}

// checkCase returns a description of the problem if an ID of a row may have another spelling elsewhere.
func (s *tableSource) checkCase(row sqltable.Row) (problem string) {
	if s.cases == nil {
		return ""
	}

	columns := &s.opts.Mapping.vertices
	to, _ := columns.destination(row.Values) // An invalid row is rejected later.
	for _, id := range []struct {
		column int
		endpoint
	}{{columns.src, columns.from}, {columns.dst, to}} {
		if !id.stringIDs || !s.Tables[row.Table].IgnoresCase(id.column) {
			continue
		}
		if example := s.cases.add(id.name, row.Values[id.column]); example != "" {
			return fmt.Sprintf("the column %s ignores case, but Liana does not, and the IDs include %s; if rows may "+
				"spell the ID of one %s in several ways, first update them to the spelling in the table of those IDs; "+
				"if every row now spells its IDs exactly as the application does, add exact_ids: true",
				s.opts.sqlColumns[id.column].Name, example, id.name)
		}
	}
	return ""
}

// add records an ID. Once the IDs of the vertex type may have several spellings, it returns the evidence.
func (c *caseCheck) add(vertexType string, id []byte) (example string) {
	if slices.ContainsFunc(id, func(b byte) bool { return b >= utf8.RuneSelf }) {
		return fmt.Sprintf("%.80q", id)
	}

	if c.upper[vertexType] == "" && bytes.ContainsFunc(id, unicode.IsUpper) {
		c.upper[vertexType] = string(id)
	}
	if c.lower[vertexType] == "" && bytes.ContainsFunc(id, unicode.IsLower) {
		c.lower[vertexType] = string(id)
	}

	switch upper, lower := c.upper[vertexType], c.lower[vertexType]; {
	case upper == "" || lower == "":
		return ""
	case upper == lower:
		return fmt.Sprintf("%.80q", upper)
	default:
		return fmt.Sprintf("%.80q and %.80q", lower, upper)
	}
}

// caseAmbiguities applies checkCase to the ends of the tables. If that finds nothing, all later rows are checked too.
func (s *tableSource) caseAmbiguities(ctx context.Context) ([]string, error) {
	columns := &s.opts.Mapping.vertices
	if s.opts.ExactIDs || !columns.hasStringIDs {
		return nil, nil
	}

	s.cases = &caseCheck{upper: make(map[string]string), lower: make(map[string]string)}
	for _, t := range s.Tables {
		if !t.IgnoresCase(columns.src) && !t.IgnoresCase(columns.dst) {
			continue
		}
		rows, err := t.ReadEnds(ctx, nil, s.endRows())
		if err != nil {
			return nil, err
		}

		for _, row := range slices.DeleteFunc(rows, func(row sqltable.Row) bool { return row.Excluded }) {
			if problem := s.checkCase(row); problem != "" {
				s.cases = nil // The refusal shows the first rows.
				return []string{problem}, nil
			}
		}
	}
	return nil, nil
}
