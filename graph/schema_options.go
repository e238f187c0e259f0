package graph

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	day              = 24 * time.Hour
	maxDuration      = 3650 * day
	maxAllowedLabels = 256
)

type conflictsDoc struct {
	ByTime string `yaml:"by_time" json:"by_time"`
}

func (e *edgeDoc) options(path string) (o EdgeOptions, err error) {
	o = EdgeOptions{Labels: e.Labels, AllowedLabels: e.AllowedLabels}
	switch {
	case o.Labels != NoLabels && o.Labels != OneLabel && o.Labels != ManyLabels:
		return o, schemaErrorf("%s.labels: unknown value %.64q (allowed: one, many); "+
			"to restrict the labels, list them under allowed_labels", path, o.Labels)
	case o.Labels == NoLabels && len(o.AllowedLabels) > 0:
		return o, schemaErrorf("%s.allowed_labels: requires `labels: one` or `labels: many`", path)
	case len(o.AllowedLabels) > maxAllowedLabels:
		return o, schemaErrorf("%s.allowed_labels: has %d labels (allowed: at most %d)",
			path, len(o.AllowedLabels), maxAllowedLabels)
	case e.Conflicts != nil && (o.Labels == ManyLabels || e.MaxOutDegree != 0):
		return o, schemaErrorf("%s.conflicts: cannot be combined with `labels: many` or max_out_degree, "+
			"because their results depend on the order of the writes", path)
	}

	for i, label := range o.AllowedLabels {
		if err := ValidateLabel(path+".allowed_labels", label); err != nil {
			return o, schemaErrorf("%v", err)
		}
		if slices.Contains(o.AllowedLabels[:i], label) {
			return o, schemaErrorf("%s.allowed_labels: %q appears twice; list each label once", path, label)
		}
	}

	if e.TTL != "" {
		o.TTL, err = parseDuration(path+".ttl", e.TTL, time.Second)
	}
	if e.Conflicts != nil && err == nil {
		o.ConflictWindow, err = parseDuration(path+".conflicts.by_time", e.Conflicts.ByTime, time.Minute)
	}
	return o, err
}

func (e *edgeDoc) setOptions(o *EdgeOptions) {
	e.Labels = o.Labels
	e.AllowedLabels = o.AllowedLabels
	e.TTL = formatDuration(o.TTL)
	if o.ConflictWindow != 0 {
		e.Conflicts = &conflictsDoc{formatDuration(o.ConflictWindow)}
	}
}

// Warnings describes the parts of s that are valid, but often a mistake. It returns at most one line per vertex type.
func (s *Schema) Warnings() (warnings []string) {
	warned := map[VertexType]bool{}
	for _, def := range s.EdgeTypes() {
		for _, t := range [...]VertexType{def.From, def.To} {
			if def.TTL == 0 || !s.StringIDs(t) || warned[t] {
				continue
			}
			warned[t] = true
			warnings = append(warnings, fmt.Sprintf("edges of type %s have a ttl, but the string IDs of "+
				"vertex type %s are kept forever; for short-lived vertices such as visitors, use hashed integer IDs "+
				"(see docs/recipes.md#unique-viewers)", def.Name, s.VertexTypeName(t)))
		}
	}
	return warnings
}

var durationUnits = [...]struct {
	suffix string
	length time.Duration
}{{"d", day}, {"h", time.Hour}, {"m", time.Minute}, {"s", time.Second}}

// parseDuration parses a schema's duration, which is a whole number and a unit.
func parseDuration(path, text string, shortest time.Duration) (time.Duration, error) {
	for _, unit := range durationUnits {
		number, ok := strings.CutSuffix(text, unit.suffix)
		n, err := strconv.ParseUint(number, 10, 32)
		if d := time.Duration(n); ok && err == nil && d <= maxDuration/unit.length && d*unit.length >= shortest {
			return d * unit.length, nil
		}
	}
	return 0, schemaErrorf("%s: invalid duration %.64q (allowed: %s to %s, as a whole number followed by s, m, h or d)",
		path, text, formatDuration(shortest), formatDuration(maxDuration))
}

// formatDuration is the inverse of parseDuration. It returns "" for 0.
func formatDuration(d time.Duration) string {
	for _, unit := range durationUnits {
		if d > 0 && d%unit.length == 0 {
			return fmt.Sprint(int64(d/unit.length), unit.suffix)
		}
	}
	return ""
}
