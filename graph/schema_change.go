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

// Successor returns the schema that results from applying a schema file to s. Types and metrics are
// matched by name, renamed_from or explicit ID, and those missing from the file are dropped. The
// result is s if nothing changes, and otherwise has version s.Version+1. All errors wrap ErrSchema.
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

// RenamesOrDrops reports whether s renames or drops a type or metric of old, the previous schema version.
func (s *Schema) RenamesOrDrops(old *Schema) bool { return len(s.retired) > len(old.retired) }

// ChangesDefaultDestination reports whether any edge type's default (first) destination type
// differs between old and s.
func (s *Schema) ChangesDefaultDestination(old *Schema) bool {
	return slices.ContainsFunc(s.edges, func(e *EdgeTypeDef) bool {
		o := old.edgeByID[e.ID]
		return o != nil && o.variants[0].ID != e.variants[0].ID &&
			old.VertexTypeName(o.variants[0].To) != s.VertexTypeName(e.variants[0].To)
	})
}

// SuccessorAtStartup is like Successor, but for the schema file that a node applies at every start.
// That file may be stale, so it is rejected if it would drop anything or undo a rename or drop. If
// the rejected file uses only names that s has or once had, the error wraps ErrSchemaOutdated.
func (s *Schema) SuccessorAtStartup(file *Schema) (*Schema, error) {
	next, err := s.successor(file)
	if err == nil && len(next.dropped) == len(s.dropped) && !s.revivedBy(next) {
		// At startup, a rename requires renamed_from. A matching ID is not enough, because the file may
		// belong to another cluster.
		for _, r := range next.retired[len(s.retired):] {
			if !file.source.hasRenamedFrom(r.Name) {
				return nil, schemaErrorf("id %d belongs to %s, but the schema file gives it another name; "+
					"to rename it at startup, add renamed_from with the old name to its declaration", r.ID, s.describe(r.declaration))
			}
		}
		return s.Successor(file)
	}
	for _, v := range file.vertices {
		if old := s.vertexByName[v.Name]; err == nil && old != nil && old.StringIDs != v.StringIDs {
			err = schemaErrorf("vertices[%s].ids: switching between integer and string IDs drops the type's data; "+
				"start without the file and apply it with `liana schema put`, or use a new data directory", v.Name)
		}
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
			return nil, cmp.Or(err, schemaErrorf("the file adds %s, but would also drop a type or reuse the name of a renamed or dropped type, which is not allowed at startup; "+
				"start without the file and apply it with `liana schema put`", file.describe(d)))
		}
		outdated = outdated || retired
	}
	if outdated {
		return nil, fmt.Errorf("%w: the cluster has version %d of the schema", ErrSchemaOutdated, s.Version)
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

// revivedBy reports whether next brings back a name that an earlier rename or drop removed from the schema.
func (s *Schema) revivedBy(next *Schema) bool {
	names := s.names()
	return slices.ContainsFunc(next.declarations(), func(d declaration) bool {
		return names[d.typeKey] != d.Name && slices.ContainsFunc(s.retired, func(r retiredName) bool {
			return r.namespace == d.namespace && r.Name == d.Name && r.To == d.To
		})
	})
}

// Extends returns nil if every type and metric of the old schema has the same name and meaning in s.
func (s *Schema) Extends(old *Schema) error {
	names := s.names()
	for _, d := range old.declarations() {
		if names[d.typeKey] != d.Name || !s.sameMeaning(old, d) {
			return schemaErrorf("%s with id %d from the required schema is missing or defined differently in the current schema", old.describe(d), d.ID)
		}
	}
	for _, r := range old.retired {
		if r.Dropped && !s.dropped[r.typeKey] {
			return schemaErrorf("%s with id %d is marked as dropped in the required schema but not in the current schema", old.describe(r.declaration), r.ID)
		}
	}
	if len(old.DerivedAddedSince(s)) > 0 {
		return schemaErrorf(`a derived metric has different "sum" or "over" edge types in the required and current schemas`)
	}
	return nil
}

// sameMeaning reports whether the type or metric d has the same immutable settings in s and old.
// Both schemas must declare d.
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

// replacementVersionGap is how far the schema version jumps when a backup's schema replaces the cluster's.
// The jump keeps the restored schema newer than any schema change made during the restore.
const replacementVersionGap = 1000

// PlanRestore returns two schemas for restoring a backup into a cluster whose schema is s: before must be
// installed first, and withRows is sent with the backup's rows. If neither s nor backup is a superset of
// the other, withRows.Replaces is set, and the restore replaces the cluster's schema. The rows cannot be
// converted to the type IDs of s instead, because changing a row's type ID would change its hash slot.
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
	// Add the type and metric names of the replaced schema s, without their IDs, to the restored
	// schema's list of former names. SuccessorAtStartup can then recognize a schema file from before
	// the restore as outdated.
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

// Diff describes how s differs from old, the previous schema version. Each line starts with "+" for
// an addition, "~" for a modification or "-" for a drop.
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

// setting is one option of a type or metric, as shown by Schema.Diff. An empty value means the default.
type setting struct{ key, value string }

func settingIf(set bool, key string, value any) setting {
	if !set {
		return setting{key: key}
	}
	return setting{key, fmt.Sprint(value)}
}

// settings returns the options that the type or metric d has in s. An option that refers to another
// type uses that type's name in latest, so that Diff does not report the option as changed when the
// type was only renamed.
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
