package graph

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// ErrUnconfirmed means that a schema change would lose data and was not confirmed.
var ErrUnconfirmed = errors.New("the schema change needs confirmation")

// Successor returns the schema that results from applying a schema file to s. Types and metrics are
// matched by name, renamed_from or explicit ID, and those missing from the file are dropped. The
// result is s if nothing changes, and otherwise has version s.Version+1. A file that names a version
// can change only that one. All errors wrap ErrSchema.
func (s *Schema) Successor(file *Schema) (*Schema, error) {
	return s.SuccessorAt(file, time.Now().UnixMicro())
}

// SuccessorAt is like Successor at the given cluster time, which decides what part of a time zone can still change.
func (s *Schema) SuccessorAt(file *Schema, now int64) (*Schema, error) {
	next, err := s.resolve(file.source, now)
	if err != nil {
		return nil, err
	}

	next.Version = s.Version
	next.declaredIn = s.declaredIn
	if bytes.Equal(next.Encode(), s.Encode()) {
		return s, nil
	}

	// The file lacks whatever has been added since its version, so it would take that back.
	if saved := file.SavedVersion(); saved != 0 && !s.IsCurrent(saved) {
		return nil, schemaErrorf("version: the file is based on version %d, but the cluster has version %d; "+
			"run `liana schema get`, and repeat your edit in its output", saved, s.Version)
	}
	if err := next.checkRules(s); err != nil {
		return nil, err
	}

	next.Version++
	next.declaredIn = 0
	next.setRetired(slices.Concat(s.retired, s.retiredBy(next)))

	inverseChanged := func(e *EdgeTypeDef) bool {
		now := next.edgeByID[e.ID]
		return e.Inverse != "" && now != nil && now.Inverse != e.Inverse
	}
	rankingChanged := func(d *RankingDef) bool { return !next.HasRanking(d) }
	if next.RenamesOrDrops(s) || slices.ContainsFunc(s.edges, inverseChanged) ||
		slices.ContainsFunc(s.rankings, rankingChanged) || next.dropsZones(s) {
		next.namesSince = next.Version
	}

	return next, nil
}

// SavedVersion returns the version that the file of s names, or 0 if it names none.
func (s *Schema) SavedVersion() uint64 { return s.source.Version }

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

// Diff describes how s differs from old, the previous schema version. Each line starts with "+" for
// an addition, "~" for a modification or "-" for a drop.
func (s *Schema) Diff(old *Schema) (lines []string) {
	oldNames := old.names()
	recomputed := map[typeKey]bool{}
	for _, d := range s.declarations() {
		oldName := oldNames[d.typeKey]
		settings := s.settings(d, s)
		if oldName == "" {
			if m, ok := old.Metric(d.Vertex, d.Name); ok && s.MetricDropped(d.Vertex, m.ID) {
				recomputed[metricKey(d.Vertex, m.ID)] = true
				before := declaration{typeKey: metricKey(d.Vertex, m.ID)}
				lines = appendChanges(lines, s.describe(d), old.settings(before, s), settings)
				lines = append(lines, "~ recompute "+s.describe(d))
			} else {
				lines = append(lines, "+ add "+s.describe(d)+formatSettings(settings))
			}
			continue
		}

		if oldName != d.Name {
			before := d
			before.Name = oldName
			lines = append(lines, s.describeRename(before, d.Name))
		}
		lines = appendChanges(lines, s.describe(d), old.settings(d, s), settings)
	}

	for _, r := range s.retired[len(old.retired):] {
		if r.Dropped && !recomputed[r.typeKey] {
			lines = append(lines, "- drop "+s.describe(r.declaration))
		}
	}

	return slices.Concat(lines, s.diffRankings(old), s.diffZones(old))
}

// Reversals returns the lines of Diff with which an outdated file would take back a later change. They drop something,
// restore a former name, replace the value of an option, or set a rule. The schema has no history of its options, so
// any new rule may be one that was removed. The other additions take nothing away from the application.
func (s *Schema) Reversals(old *Schema) []string {
	var toFormerNames []string
	oldNames, names := old.names(), s.names()
	for _, r := range old.retired {
		if names[r.typeKey] == r.Name {
			d := r.declaration
			d.Name = oldNames[r.typeKey]
			toFormerNames = append(toFormerNames, s.describeRename(d, r.Name))
		}
	}

	return slices.DeleteFunc(s.Diff(old), func(line string) bool {
		changesOption := strings.HasPrefix(line, "~ change ") && !addedFeature.MatchString(line)
		return !changesOption && !strings.HasPrefix(line, "- ") && !slices.Contains(toFormerNames, line)
	})
}

// addedFeature matches the lines of Diff that set an option which restricts no write and deletes no data.
var addedFeature = regexp.MustCompile(`: (inverse|labels|periods\.\w+) unset -> `)

func (s *Schema) describeRename(before declaration, name string) string {
	return fmt.Sprintf("~ rename %s -> %s", s.describe(before), name)
}

// DiffByName is like Diff, but for schemas that need not be related, such as a cluster's and a
// backup's. It matches types and metrics by name and ignores their IDs.
func (s *Schema) DiffByName(old *Schema) (lines []string) {
	before, after := old.settingsByName(), s.settingsByName()
	for _, d := range s.declarations() {
		if name := s.describe(d); before[name] == nil {
			lines = append(lines, "+ add "+name+formatSettings(after[name]))
		} else {
			lines = appendChanges(lines, name, before[name], after[name])
		}
	}
	for _, d := range old.declarations() {
		if name := old.describe(d); after[name] == nil {
			lines = append(lines, "- drop "+name)
		}
	}
	return slices.Concat(lines, s.diffRankings(old), s.diffZones(old))
}

func (s *Schema) settingsByName() map[string][]setting {
	all := map[string][]setting{}
	for _, d := range s.declarations() {
		settings := s.settings(d, s)
		if d.Kind == kindMetric { // Diff omits these settings, because they cannot change.
			m, _ := s.MetricByID(d.Vertex, Metric(d.ID))
			derived := cmp.Or(s.metricDoc(s.vertexByID[d.Vertex], m).Derived, new(derivedDoc))
			settings = append(settings, setting{"sum", derived.Sum}, setting{"over", derived.Over})
		}
		all[s.describe(d)] = settings
	}
	return all
}

func appendChanges(lines []string, subject string, before, after []setting) []string {
	for i, was := range before {
		if now := after[i]; now != was {
			lines = append(lines, fmt.Sprintf("~ change %s: %s %s -> %s",
				subject, now.key, cmp.Or(was.value, "unset"), cmp.Or(now.value, "unset")))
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
			{"labels", string(e.Labels)}, {"allowed_labels", strings.Join(e.AllowedLabels, " ")},
			{"ttl", formatDuration(e.TTL)}, {"conflicts.by_time", formatDuration(e.ConflictWindow)},
			{"destination", cmp.Or(settingIf(position > 0, "", position+1).value, "default")},
		}

	case kindMetric:
		m, _ := s.MetricByID(d.Vertex, Metric(d.ID))
		derived := cmp.Or(s.metricDoc(s.vertexByID[d.Vertex], m).Derived, new(derivedDoc))
		return append([]setting{
			settingIf(m.HasMin(), "min", m.Min), settingIf(m.HasMax(), "max", m.Max),
			settingIf(m.Derived, "derived", true), {"weights", derived.Weights.String()},
		}, m.Periods.settings()...)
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
