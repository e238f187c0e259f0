package graph

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
)

var (
	// ErrUnconfirmed means that a schema change would lose data and was not confirmed.
	ErrUnconfirmed = errors.New("the schema change needs confirmation")
	// ErrSchemaOutdated means that a configured schema file is older than the cluster's schema. It wraps ErrSchema.
	ErrSchemaOutdated = schemaErrorf("the file is out of date")
)

// Successor returns the schema that results from applying a file to s. It matches declarations by
// name, renamed_from or explicit ID, and drops those that the file omits. It returns s if nothing
// changes, and otherwise a schema with version s.Version+1. All errors wrap ErrSchema.
func (s *Schema) Successor(file *Schema) (*Schema, error) {
	next, err := s.successor(file)
	if err != nil {
		return nil, err
	}
	if saved := file.source.Version; saved != 0 && saved != s.Version && next.RenamesOrDrops(s) {
		return nil, schemaErrorf("version: the file is based on version %d, but the cluster has version %d, and the file would rename or drop %s; "+
			"start again from `liana schema show`, or update the version in the file",
			saved, s.Version, next.describe(next.retired[len(s.retired)].declaration))
	}
	return next, nil
}

func (s *Schema) successor(file *Schema) (*Schema, error) {
	next, err := s.resolve(file.source)
	if err != nil {
		return nil, err
	}
	next.Version, next.Replaces, next.ReplacedAt = s.Version, s.Replaces, s.ReplacedAt
	if bytes.Equal(next.Encode(), s.Encode()) {
		return s, nil
	}
	next.Version, next.Replaces = s.Version+1, false
	next.setRetired(slices.Concat(s.retired, s.retiredBy(next)))
	return next, nil
}

// RenamesOrDrops reports whether s, which is the successor of old, renames or drops anything.
func (s *Schema) RenamesOrDrops(old *Schema) bool { return len(s.retired) > len(old.retired) }

// ChangesDefaultDestination reports whether an edge type has another first destination type than in old.
func (s *Schema) ChangesDefaultDestination(old *Schema) bool {
	return slices.ContainsFunc(s.edges, func(e *EdgeTypeDef) bool {
		o := old.edgeByID[e.ID]
		return o != nil && o.variants[0].ID != e.variants[0].ID
	})
}

// SuccessorAtStartup is like Successor for the file in a node's configuration. That file is applied
// at every start, so it must neither drop anything nor undo a rename or drop. If it would, the error
// wraps ErrSchemaOutdated, unless the file also declares a name that s has never had.
func (s *Schema) SuccessorAtStartup(file *Schema) (*Schema, error) {
	next, err := s.successor(file)
	if err == nil && len(next.dropped) == len(s.dropped) && !s.revivedBy(next) {
		// Matching IDs are no evidence of a rename here, because the file may belong to another cluster.
		for _, r := range next.retired[len(s.retired):] {
			if !file.source.hasRenamedFrom(r.Name) {
				return nil, schemaErrorf("id %d belongs to %s; to rename it at startup, add renamed_from", r.ID, s.describe(r.declaration))
			}
		}
		return s.Successor(file)
	}
	wasRetired := map[[2]string]bool{} // has an entry for each known kind and name
	for _, d := range s.declarations() {
		wasRetired[[2]string{d.Kind, d.Name}] = false
	}
	for _, r := range s.retired {
		wasRetired[[2]string{r.Kind, r.Name}] = true
	}
	outdated := err == nil
	for _, d := range file.declarations() {
		retired, known := wasRetired[[2]string{d.Kind, d.Name}]
		if !known {
			return nil, cmp.Or(err, schemaErrorf("the file adds %s, but would also drop a type or bring back an old name; "+
				"start without the file and apply it with `liana schema put`", file.describe(d)))
		}
		outdated = outdated || retired
	}
	if outdated {
		return nil, fmt.Errorf("%w: the cluster has version %d", ErrSchemaOutdated, s.Version)
	}
	return nil, err
}

func (doc *schemaDoc) hasRenamedFrom(name string) bool {
	for _, v := range doc.Vertices {
		if v.RenamedFrom == name || slices.ContainsFunc(v.Metrics, func(m metricDoc) bool { return m.RenamedFrom == name }) {
			return true
		}
	}
	return slices.ContainsFunc(doc.Edges, func(e edgeDoc) bool { return e.RenamedFrom == name })
}

// revivedBy reports whether next brings back a name that s has renamed or dropped.
func (s *Schema) revivedBy(next *Schema) bool {
	names := s.names()
	return slices.ContainsFunc(next.declarations(), func(d declaration) bool {
		return names[d.typeKey] != d.Name && slices.ContainsFunc(s.retired, func(r retiredName) bool {
			return r.namespace == d.namespace && r.Name == d.Name && r.To == d.To
		})
	})
}

// Extends returns an error unless data that was written under old has the same names and meaning under s.
func (s *Schema) Extends(old *Schema) error {
	names := s.names()
	for _, d := range old.declarations() {
		if names[d.typeKey] != d.Name || !s.sameMeaning(old, d) {
			return schemaErrorf("%s with id %d is missing or has another definition", old.describe(d), d.ID)
		}
	}
	for _, r := range old.retired {
		if r.Dropped && !s.dropped[r.typeKey] {
			return schemaErrorf("%s with id %d has not been dropped", old.describe(r.declaration), r.ID)
		}
	}
	if len(old.DerivedAddedSince(s)) > 0 {
		return schemaErrorf(`a derived metric has another "sum" or "over"`)
	}
	return nil
}

// sameMeaning compares the settings that cannot change. Both schemas must have the declaration.
func (s *Schema) sameMeaning(old *Schema, d declaration) bool {
	switch d.Kind {
	case kindEdge:
		a, b := s.edgeByID[EdgeType(d.ID)], old.edgeByID[EdgeType(d.ID)]
		return a.From == b.From && a.To == b.To && a.Symmetric == b.Symmetric && a.variants[0].ID == b.variants[0].ID
	case kindMetric:
		a, _ := s.MetricByID(d.Vertex, Metric(d.ID))
		b, _ := old.MetricByID(d.Vertex, Metric(d.ID))
		return a.Derived == b.Derived
	}
	return s.StringIDs(VertexType(d.ID)) == old.StringIDs(VertexType(d.ID))
}

// replacementVersionGap puts the version of a replacing schema above those of the schema changes
// that are made while the restore runs.
const replacementVersionGap = 1000

// PlanRestore returns the schema that a cluster with schema s must have before it restores a backup,
// and the schema to send with the backup's rows. If neither s nor backup extends the other, the second
// result has Replaces set. The rows cannot be renumbered instead, because type IDs determine their slots.
func (s *Schema) PlanRestore(backup *Schema) (before, withRows *Schema) {
	restored := *backup
	restored.Replaces, restored.ReplacedAt = false, s.ReplacedAt
	switch {
	case s.Extends(backup) == nil:
		return s, &restored
	case backup.Extends(s) == nil:
		restored.Version = max(s.Version+1, backup.Version)
		return &restored, &restored
	}
	restored.Version, restored.Replaces = max(s.Version, backup.Version)+replacementVersionGap, true
	restored.ReplacedAt = restored.Version
	// Keep the names of s without their IDs, so that SuccessorAtStartup recognizes a file that uses them.
	replaced := s.declarations()
	for _, r := range s.retired {
		replaced = append(replaced, r.declaration)
	}
	restored.retired = slices.Clone(backup.retired)
	for _, d := range replaced {
		d.ID = 0
		if r := (retiredName{declaration: d}); !slices.Contains(restored.retired, r) {
			restored.retired = append(restored.retired, r)
		}
	}
	return s, &restored
}

// Diff describes how s differs from old, whose successor it is. Each line starts with "+" for an
// addition, "~" for a modification or "-" for a drop.
func (s *Schema) Diff(old *Schema) (lines []string) {
	oldNames := old.names()
	recomputed := map[typeKey]bool{}
	for _, d := range s.declarations() {
		oldName, settings := oldNames[d.typeKey], s.settings(d, s)
		if oldName == "" {
			if m, ok := old.Metric(d.Vertex, d.Name); ok && s.MetricDropped(d.Vertex, m.ID) {
				recomputed[metricKey(d.Vertex, m.ID)] = true
				lines = append(lines, "~ recompute "+s.describe(d))
			} else {
				lines = append(lines, "+ add "+s.describe(d)+formatSettings(settings))
			}
			continue
		}
		if oldName != d.Name {
			before := d
			before.Name = oldName
			lines = append(lines, fmt.Sprintf("~ rename %s -> %s", s.describe(before), d.Name))
		}
		for i, was := range old.settings(d, s) {
			if now := settings[i]; now != was {
				lines = append(lines, fmt.Sprintf("~ change %s: %s %s -> %s", s.describe(d), now.key, cmp.Or(was.value, "unset"), cmp.Or(now.value, "unset")))
			}
		}
	}
	for _, r := range s.retired[len(old.retired):] {
		if r.Dropped && !recomputed[r.typeKey] {
			lines = append(lines, "- drop "+s.describe(r.declaration))
		}
	}
	return lines
}

// setting is a property of a declaration in a diff. The value is empty if it is the default.
type setting struct{ key, value string }

func settingIf(set bool, key string, value any) setting {
	if !set {
		return setting{key: key}
	}
	return setting{key, fmt.Sprint(value)}
}

// settings returns the properties of d in s. It takes the names of other types from latest, so that
// a rename does not appear as a change of everything that refers to the type.
func (s *Schema) settings(d declaration, latest *Schema) []setting {
	switch d.Kind {
	case kindEdge:
		e := s.edgeByID[EdgeType(d.ID)]
		position := slices.Index(e.variants, e)
		return []setting{
			{"from", latest.lastVertexName(e.From)}, {"inverse", e.Inverse}, settingIf(e.Symmetric, "symmetric", true),
			settingIf(e.MaxOutDegree != 0, "max_out_degree", e.MaxOutDegree),
			{"destination", cmp.Or(settingIf(position > 0, "", position+1).value, "default")},
		}
	case kindMetric:
		m, _ := s.MetricByID(d.Vertex, Metric(d.ID))
		return []setting{settingIf(m.HasMin(), "min", m.Min), settingIf(m.HasMax(), "max", m.Max), settingIf(m.Derived, "derived", true)}
	}
	return []setting{{"ids", s.vertexByID[VertexType(d.ID)].idKind()}}
}

func formatSettings(settings []setting) string {
	var parts []string
	for _, s := range settings {
		if s.value != "" && s.key != "destination" { // Only a change of the position is of interest.
			parts = append(parts, s.key+" "+s.value)
		}
	}
	if len(parts) == 0 {
		return ""
	}
	return ": " + strings.Join(parts, ", ")
}
