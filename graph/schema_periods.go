package graph

import (
	"cmp"
	"slices"
	"time"
)

type periodsDoc struct {
	Step      string `yaml:"step" json:"step"`
	Keep      string `yaml:"keep" json:"keep"`
	TimeZone  string `yaml:"time_zone,omitempty" json:"time_zone,omitempty" level:"2"`
	UTCOffset string `yaml:"utc_offset,omitempty" json:"utc_offset,omitempty"`
	// Since is part of a schema file, so that a cluster that imports an export refuses the same windows. An operator
	// who imports the earlier periods can also lower it.
	Since       string         `yaml:"since,omitempty" json:"since,omitempty"`
	PendingKeep *time.Duration `yaml:"-" json:"pending_keep,omitempty"`
}

// parse returns nil if doc is nil. path is that of the metric.
func (doc *periodsDoc) parse(zones zoneSet, path string) (_ *Periods, err error) {
	if doc == nil {
		return nil, nil
	}

	path += ".periods"
	ps := &Periods{pendingKeep: doc.PendingKeep}
	if ps.Step, err = parseDuration(path+".step", doc.Step); err != nil {
		return nil, err
	}
	if ps.Keep, err = parseDuration(path+".keep", doc.Keep); err != nil {
		return nil, err
	}

	if ps.Calendar, err = zones.calendar(path, ps.Step, doc.TimeZone, doc.UTCOffset); err != nil {
		return nil, err
	}

	if doc.Since != "" {
		since, err := time.Parse(time.RFC3339, doc.Since)
		if err != nil {
			since, err = time.Parse(time.DateOnly, doc.Since)
			since = time.UnixMicro(ps.TimeOf(since))
		}
		if err != nil {
			return nil, schemaErrorf("%s.since: invalid time %.64q (allowed: 2026-01-31 or 2026-01-31T00:00:00Z)",
				path, doc.Since)
		}
		ps.Since = ps.FirstFrom(since.UnixMicro())
	}
	return ps, nil
}

// doc is the inverse of periodsDoc.parse.
func (ps *Periods) doc() *periodsDoc {
	if ps == nil {
		return nil
	}

	doc := &periodsDoc{Step: formatDuration(ps.Step), Keep: formatDuration(ps.Keep), PendingKeep: ps.pendingKeep}
	if ps.Zone != nil {
		doc.TimeZone = ps.Zone.Name
	} else if ps.Offset != 0 {
		doc.UTCOffset = ps.Local(0).Format(utcOffsetLayout)
	}

	switch {
	case ps.Since <= ps.inheritedSince:
	case ps.Zone != nil:
		doc.Since = ps.Format(ps.Since)
	default: // The stored form of the first feature level has this time in UTC.
		doc.Since = ps.Since.String()
	}
	return doc
}

// settings returns the options of ps, which may be nil, for Schema.Diff.
func (ps *Periods) settings() []setting {
	doc := cmp.Or(ps.doc(), new(periodsDoc))
	return []setting{
		{"periods.step", doc.Step}, {"periods.keep", doc.Keep}, {"periods.utc_offset", doc.UTCOffset},
		{"periods.time_zone", doc.TimeZone}, {"periods.since", doc.Since},
	}
}

// Continues reports whether ps can use the values that were stored for old. Either may be nil.
func (ps *Periods) Continues(old *Periods) bool {
	return ps != nil && old != nil && ps.HasSamePeriods(old.Calendar)
}

// needsRecompute reports whether a derived metric with the periods old lacks some of ps. Either may be nil.
func (ps *Periods) needsRecompute(old *Periods) bool {
	return ps != nil && (!ps.Continues(old) || ps.Keep > old.Keep)
}

// continuePeriods completes the periods of an existing metric that is not derived. ps is m.Periods in parsed form, and
// old are its former periods. Either may be nil.
//
// A since in the file is applied as it is, or is refused. If Liana replaced it with a later one, the next use of the
// same file would lower that again.
func (m *metricDoc) continuePeriods(path string, ps, old *Periods) error {
	switch {
	case ps == nil:
	case m.Periods.Since == "", ps.Continues(old) && ps.Since == old.Since && ps.Keep <= old.Keep:
		ps.follow(old)
		m.Periods = ps.doc()
	case old == nil, ps.Continues(old) && ps.Since != old.Since: // The operator vouches for the periods.
	default:
		return schemaErrorf("%s.periods.since: it does not hold for another step or time zone, or for a longer keep; "+
			"remove it, and Liana sets a new one", path)
	}
	return nil
}

// follow excludes the periods that an existing metric lacks, whose former periods were old. Those may be nil.
func (ps *Periods) follow(old *Periods) {
	if !ps.Continues(old) {
		// The first complete period is the one after the adoption, on the shard whose clock is furthest ahead.
		ps.limitPendingKeep(-ps.Step - maxClockAhead*time.Microsecond)
		return
	}

	ps.Since = old.Since
	ps.pendingKeep = old.pendingKeep
	if ps.Keep > old.Keep {
		ps.limitPendingKeep(old.Keep)
	}
}

// limitPendingKeep makes ps pending, with complete periods for at most the given time before its adoption.
func (ps *Periods) limitPendingKeep(keep time.Duration) {
	if ps.pendingKeep == nil || keep < *ps.pendingKeep {
		ps.pendingKeep = &keep
	}
}

// WithoutPendingMetrics returns a probe for the metrics with pending periods, or nil if there are none.
func (s *Schema) WithoutPendingMetrics() *Schema {
	if !s.hasPendingPeriods {
		return nil
	}
	return s.probe(func(d declaration) bool {
		ps := s.PeriodsOf(d.Vertex, Metric(d.ID))
		return ps != nil && ps.pendingKeep != nil
	})
}

// Confirmed returns the successor of s in which no periods are pending. All shards must have adopted s by the given
// time, which is in Unix microseconds. If the metrics had no values after that, their periods lack nothing.
func (s *Schema) Confirmed(now int64, hasValues bool) *Schema {
	return s.withPeriods(func(_ *MetricDef, ps *Periods) {
		if hasValues {
			ps.Since = ps.firstComplete(now)
		}
		ps.pendingKeep = nil
	})
}

// WithoutExpiredPeriods returns the schema for a cluster whose time is set back from wrong to now, which are in Unix
// microseconds. It excludes the periods that have expired early. It also excludes all periods up to the wrong time,
// because increments may have been counted in a later period than their own. The result is s if it excludes none.
func (s *Schema) WithoutExpiredPeriods(wrong, now int64) *Schema {
	return s.withPeriods(func(m *MetricDef, ps *Periods) {
		if intact := min(ps.Stored(wrong).Since, ps.Next(ps.PeriodOf(now))); intact > ps.First(now) {
			ps.Since = intact
		}

		// An edge counts in the period of its own time, right or wrong. A sum of a metric inherits its Since.
		isInLaterPeriod := wrong > now+maxClockAhead && ps.PeriodOf(wrong) > ps.PeriodOf(now)
		if isInLaterPeriod && !m.Derived {
			ps.Since = max(ps.Since, ps.Next(ps.PeriodOf(wrong)))
		}
	})
}

// withPeriods returns the successor of s in which edit has changed the periods of each metric, or s if it changes none.
func (s *Schema) withPeriods(edit func(*MetricDef, *Periods)) *Schema {
	doc := s.doc()
	for i, v := range s.vertices {
		for j, m := range v.Metrics {
			if m.Periods == nil {
				continue
			}

			edited := *m.Periods
			edit(m, &edited)
			if edited != *m.Periods {
				doc.Vertices[i].Metrics[j].Periods = edited.doc()
				doc.Version = s.Version + 1
				doc.DeclaredIn = 0
			}
		}
	}

	if doc.Version == s.Version {
		return s
	}
	return doc.mustBuild()
}

// ExcludesPeriods reports whether a metric has a later first complete period in s than in old.
func (s *Schema) ExcludesPeriods(old *Schema) bool {
	return slices.ContainsFunc(s.declarations(), func(d declaration) bool {
		ps, before := s.PeriodsOf(d.Vertex, Metric(d.ID)), old.PeriodsOf(d.Vertex, Metric(d.ID))
		return ps.Continues(before) && ps.Since > before.Since
	})
}

// RisksToPeriods describes how metrics would lose periods, or gain some that Liana has not counted, if s replaced old.
// It omits derived metrics, whose periods are computed again.
func (s *Schema) RisksToPeriods(old *Schema) (risks []string) {
	for _, d := range s.declarations() {
		def, existed := old.MetricByID(d.Vertex, Metric(d.ID))
		if !existed || def.Derived {
			continue
		}

		ps, before := s.PeriodsOf(d.Vertex, def.ID), def.Periods
		keepsAll := ps.Continues(before) && ps.Keep >= before.Keep
		if before != nil && !keepsAll {
			risks = append(risks, "it discards periods of "+s.describe(d))
		}

		// The periods before Since remain stored, but cannot be read.
		if ps.Continues(before) && ps.Since > before.Since {
			risks = append(risks,
				"it refuses the windows of "+s.describe(d)+" that start before "+ps.Format(ps.Since))
		}

		addsNone := ps.Continues(before) && ps.Keep <= before.Keep && ps.Since >= before.Since
		if ps != nil && ps.pendingKeep == nil && !addsNone {
			risks = append(risks, "periods.since vouches for periods of "+s.describe(d)+" that may lack increments")
		}
	}
	return risks
}

// PeriodsOf returns the periods of a metric, or nil if it has none or is not declared.
func (s *Schema) PeriodsOf(t VertexType, m Metric) *Periods {
	if def, ok := s.MetricByID(t, m); ok {
		return def.Periods
	}
	return nil
}

// inheritPeriods makes the periods of a derived metric as complete as those of a metric that it sums.
func inheritPeriods(path string, sum, summed *MetricDef) error {
	ps := sum.Periods
	if ps == nil {
		return nil
	}
	if !ps.Continues(summed.Periods) || ps.Keep > summed.Periods.Keep {
		return schemaErrorf("%s: a sum with periods needs them in metric %q too, "+
			"with the same step and time zone, and at least the same keep", path, summed.Name)
	}

	ps.inheritedSince = max(ps.inheritedSince, summed.Periods.Since)
	ps.Since = max(ps.Since, ps.inheritedSince)
	if pending := summed.Periods.pendingKeep; pending != nil {
		ps.limitPendingKeep(*pending)
	}
	return nil
}
