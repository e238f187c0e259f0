package graph

import (
	"encoding/json"
	"maps"
	"slices"
)

// The schema records the tables from which each variant of an edge type has been migrated. The CLI refuses a
// source that lacks one of them, because a repair would delete the edges of that table. The server only stores
// the record. It is not part of a schema file.

// MaxSourceBytes limits the stored size of all source tables, so that they leave room for the types of a schema.
const MaxSourceBytes = 256 << 10

// SourceTable is an SQL table or a Redis key pattern in the database that Liana replaces.
type SourceTable struct {
	// Server is the address of the database, without credentials.
	Server string
	Name   string
}

// sourceDoc is the stored form of the source tables of a variant. It maps each server to its sorted names.
type sourceDoc map[string][]string

// SourceTables returns the recorded tables of a variant, ordered by server and name.
func (s *Schema) SourceTables(t EdgeType) (tables []SourceTable) {
	doc := s.sources[t]
	for _, server := range slices.Sorted(maps.Keys(doc)) {
		for _, name := range doc[server] {
			tables = append(tables, SourceTable{server, name})
		}
	}
	return tables
}

// WithSourceTables returns the successor of s in which a variant has gained and lost some source tables. The
// result is s if nothing changes.
func (s *Schema) WithSourceTables(t EdgeType, add, remove []SourceTable) (*Schema, error) {
	removed := make(map[SourceTable]bool)
	for _, table := range remove {
		removed[table] = true
	}

	edited := sourceDoc{}
	for _, table := range append(s.SourceTables(t), add...) {
		if !removed[table] {
			edited[table.Server] = append(edited[table.Server], table.Name)
		}
	}
	for server, names := range edited {
		slices.Sort(names)
		edited[server] = slices.Compact(names)
	}
	if maps.EqualFunc(edited, s.sources[t], slices.Equal) {
		return s, nil
	}

	doc := s.doc()
	doc.Version++
	doc.Sources = map[EdgeType]sourceDoc{}
	maps.Copy(doc.Sources, s.sources)
	doc.Sources[t] = edited

	text, _ := json.Marshal(doc.Sources) // They are all strings.
	if len(text) > MaxSourceBytes && len(add) > 0 {
		return nil, schemaErrorf("the source tables of all edge types would take %d bytes (allowed: at most %d); "+
			"remove those of finished migrations with `liana import retire`", len(text), MaxSourceBytes)
	}
	return doc.mustBuild(), nil
}

// setSources adopts the source tables of doc, except for those of dropped types.
func (s *Schema) setSources(doc *schemaDoc) {
	s.sources = maps.Clone(doc.Sources)
	maps.DeleteFunc(s.sources, func(t EdgeType, d sourceDoc) bool { return s.edgeByID[t] == nil || len(d) == 0 })
}

// restoredSources returns the source tables of s, or else those of a backup, by the IDs of the backup. A restore
// does not change the old database, so the newer record is the better one.
func (s *Schema) restoredSources(backup *Schema) map[EdgeType]sourceDoc {
	all := map[EdgeType]sourceDoc{}
	for _, e := range backup.edges {
		all[e.ID] = backup.sources[e.ID]
		now := s.edgeByID[e.ID]
		if now != nil && now.origin == e.origin && len(s.sources[e.ID]) > 0 {
			all[e.ID] = s.sources[e.ID]
		}
	}
	return all
}
