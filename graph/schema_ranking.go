package graph

import (
	"cmp"
	"fmt"
)

// Rankings returns all rankings in declared order. The caller must not modify them.
func (s *Schema) Rankings() []*RankingDef { return s.rankings }

// Ranking finds a ranking by name.
func (s *Schema) Ranking(name string) (*RankingDef, bool) {
	for _, d := range s.rankings {
		if d.Name == name {
			return d, true
		}
	}
	return nil, false
}

// HasRanking reports whether s has a ranking with the name and key of d.
func (s *Schema) HasRanking(d *RankingDef) bool {
	own, ok := s.Ranking(d.Name)
	return ok && own.Key == d.Key
}

type rankingDoc struct {
	Name    string  `yaml:"name" json:"name"`
	Count   string  `yaml:"count,omitempty" json:"count,omitempty"`
	Metric  string  `yaml:"metric,omitempty" json:"metric,omitempty"`
	Vertex  string  `yaml:"vertex,omitempty" json:"vertex,omitempty"`
	Window  string  `yaml:"window,omitempty" json:"window,omitempty"`
	Weights Weights `yaml:"weights,omitempty,flow" json:"weights,omitempty"`

	TimeZone  string `yaml:"time_zone,omitempty" json:"time_zone,omitempty" level:"2"`
	UTCOffset string `yaml:"utc_offset,omitempty" json:"utc_offset,omitempty" level:"2"`
	WeekStart string `yaml:"week_start,omitempty" json:"week_start,omitempty" level:"2"`
	// HasNamedWindow gives a schema the level that a Window such as today needs.
	HasNamedWindow bool `yaml:"-" json:"has_named_window,omitempty" level:"2"`
}

func (s *Schema) addRanking(doc rankingDoc) (err error) {
	path := fmt.Sprintf("rankings[%s]", doc.Name)
	d := &RankingDef{Name: doc.Name, Index: len(s.rankings)}
	_, duplicate := s.Ranking(doc.Name)
	var known bool
	d.Vertex, known = s.VertexType(doc.Vertex)

	switch {
	case d.Index == MaxRankings:
		return schemaErrorf("rankings: too many rankings (allowed: at most %d)", MaxRankings)
	case duplicate:
		return schemaErrorf("%s: the name is already in use by another ranking", path)
	case doc.Vertex != "" && !known:
		return schemaErrorf("%s.vertex: unknown vertex type %.64q; declare it under vertices", path, doc.Vertex)
	case (doc.Count == "") == (doc.Metric == ""):
		return schemaErrorf(`%s: set either "count" to an edge type or its inverse name, or "metric" to a metric`, path)
	case doc.Count != "":
		err = d.resolveEdges(s, path, doc)
	default:
		err = d.resolveMetric(s, path, doc)
	}
	if err != nil {
		return err
	}
	if err := d.resolveWindow(s, path, doc); err != nil {
		return err
	}

	d.doc = doc
	d.doc.Vertex = s.VertexTypeName(d.Vertex)
	d.doc.Window = cmp.Or(formatDuration(d.Window), doc.Window)
	d.doc.HasNamedWindow = d.named != nil

	d.Key = fmt.Sprint(d.Vertex, d.Metric, uint8(d.Dir), int64(d.Window))
	for _, e := range d.Edges {
		d.Key += fmt.Sprint(" ", e.ID)
	}
	d.Key += d.Weights.String()
	if d.Periods != nil {
		d.Key += fmt.Sprint(" ", d.Periods.Step, " ", d.Periods.Offset)
	}
	if d.Periods != nil && d.Periods.FollowsZone() {
		d.Key += fmt.Sprint(" ", d.Periods.ZoneCode())
	}
	if d.days != nil {
		d.Key += fmt.Sprint(" days ", d.days.ZoneCode())
	}
	if d.named != nil {
		d.Key += fmt.Sprint(" ", d.named.name, " ", int(d.named.weekStart))
	}

	s.rankings = append(s.rankings, d)
	return nil
}

func (d *RankingDef) resolveEdges(s *Schema, path string, doc rankingDoc) error {
	def := cmp.Or(s.edgeByName[doc.Count], s.edgeByInverse[doc.Count])
	if def == nil {
		return schemaErrorf("%s.count: %.64q is not an edge type or an inverse name; to rank the destinations of an "+
			"edge type, add `inverse: NAME` to that type; if you renamed or dropped it, update or remove the "+
			"ranking too", path, doc.Count)
	}

	d.Dir, d.Vertex = Out, cmp.Or(d.Vertex, def.From)
	if doc.Count != def.Name && !def.Symmetric {
		d.Dir = In
		if doc.Vertex == "" {
			d.Vertex = def.To
		}
	}

	if d.Edges = def.Select(d.Vertex, d.Dir, 0); len(d.Edges) == 0 {
		if def.Inverse == "" && len(def.Select(d.Vertex, In, 0)) > 0 {
			return schemaErrorf("%s.vertex: vertex type %q is a destination of %q; to rank it, add `inverse: NAME` "+
				"to the edge type, and set count to that name", path, doc.Vertex, doc.Count)
		}
		return schemaErrorf("%s.vertex: vertex type %q has no %q edges; the name of an edge type ranks its "+
			"sources, and its inverse name ranks its destinations", path, doc.Vertex, doc.Count)
	}

	d.Weights = doc.Weights
	return nil
}

func (d *RankingDef) resolveMetric(s *Schema, path string, doc rankingDoc) error {
	var owners []VertexType
	for _, v := range s.vertices {
		if doc.Vertex != "" && doc.Vertex != v.Name {
			continue
		}
		if m, ok := s.Metric(v.ID, doc.Metric); ok {
			d.Vertex = v.ID
			d.Metric = m.ID
			owners = append(owners, v.ID)
		}
	}

	switch {
	case doc.Weights != nil:
		return schemaErrorf("%s.weights: a metric has no labels; count edges instead, "+
			"or give the weights to the derived metric", path)
	case len(owners) == 0:
		return schemaErrorf("%s.metric: %.64q is not a metric of %s; if you renamed or dropped it, update or "+
			"remove the ranking too", path, doc.Metric, cmp.Or(doc.Vertex, "any vertex type"))
	case len(owners) > 1:
		return schemaErrorf(`%s.vertex: several vertex types have the metric %q; set "vertex" to one of %s`,
			path, doc.Metric, s.VertexTypeNames(owners))
	case doc.Window == "":
		return nil
	}

	if d.Periods = s.PeriodsOf(d.Vertex, d.Metric); d.Periods == nil {
		return schemaErrorf("%s.window: metric %q keeps no periods; add `periods: {step: 1d, keep: 90d}` to it",
			path, doc.Metric)
	}
	return nil
}

// resolveWindow sets the window of a ranking that already has its periods.
func (d *RankingDef) resolveWindow(s *Schema, path string, doc rankingDoc) (err error) {
	if d.named = findNamedWindow(doc.Window); d.named == nil && doc.Window != "" {
		if d.Window, err = parseDuration(path+".window", doc.Window); err != nil {
			return fmt.Errorf("%w; the windows with a name are %s", err, namesOfWindows())
		}
	}

	if doc.WeekStart != "" {
		weekday, ok := parseWeekday(doc.WeekStart)
		switch {
		case d.named == nil || d.named.unit != calendarWeek:
			return schemaErrorf("%s.week_start: requires the window this_week or last_week; remove it", path)
		case !ok:
			return schemaErrorf("%s.week_start: unknown day %.64q (allowed: monday to sunday)", path, doc.WeekStart)
		}
		d.named.weekStart = weekday
	}

	switch hasZone := doc.TimeZone != "" || doc.UTCOffset != ""; {
	case !hasZone && d.named != nil:
		d.days = new(d.Calendar().Days())
	case !hasZone:
	case !d.HasWindow() || d.Window%day != 0:
		return schemaErrorf("%s: a time zone requires a window of whole days, such as 7d, or one of %s",
			path, namesOfWindows())
	default:
		d.days = new(Calendar)
		*d.days, err = s.zones.calendar(path, day, doc.TimeZone, doc.UTCOffset)
	}
	return err
}

// CheckReadable returns an error if the ranking has no exact result at the given time, which is in Unix microseconds.
func (d *RankingDef) CheckReadable(now int64) error {
	switch {
	case d.weighsSharedTimes(): // Only a stored schema can have such a ranking.
		return Invalidf("name", "a ranking with a window or with weights, but not both",
			"change ranking %s in the schema: %s", d.Name, d.Edges[0].SharedTimeMessage())
	case d.Periods == nil:
		return nil
	}

	first := d.Periods.First(now)
	endsTooEarly := d.named != nil && d.named.at(*d.days, now).Until <= first.Micros()
	if first.Micros() > now || endsTooEarly {
		return fmt.Errorf("metric %s has no complete period before %s: %w",
			d.doc.Metric, d.Periods.Format(first), ErrRankingNotReady)
	}
	return nil
}

// weighsSharedTimes reports whether the ranking selects labels by a time that they share.
func (d *RankingDef) weighsSharedTimes() bool {
	return d.HasWindow() && d.Weights != nil && d.Edges[0].Labels == ManyLabels
}

// diffRankings is the part of Diff and DiffByName that describes rankings.
func (s *Schema) diffRankings(old *Schema) (lines []string) {
	settings := func(d rankingDoc) []setting {
		return []setting{
			{"count", d.Count}, {"metric", d.Metric}, {"vertex", d.Vertex}, {"window", d.Window},
			{"weights", d.Weights.String()}, {"time_zone", d.TimeZone}, {"utc_offset", d.UTCOffset},
			{"week_start", d.WeekStart},
		}
	}
	for _, d := range s.rankings {
		if before, ok := old.Ranking(d.Name); ok {
			lines = appendChanges(lines, "ranking "+d.Name, settings(before.doc), settings(d.doc))
		} else {
			lines = append(lines, "+ add ranking "+d.Name+formatSettings(settings(d.doc)))
		}
	}
	for _, d := range old.rankings {
		if _, ok := s.Ranking(d.Name); !ok {
			lines = append(lines, "- drop ranking "+d.Name)
		}
	}
	return lines
}
