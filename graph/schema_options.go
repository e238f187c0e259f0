package graph

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

const day = 24 * time.Hour

type conflictsDoc struct {
	ByTime string `yaml:"by_time" json:"by_time"`
}

func (e *edgeDoc) options(path string) (o EdgeOptions, err error) {
	o = EdgeOptions{Labels: e.Labels, AllowedLabels: e.AllowedLabels}
	if o.Labels != NoLabels && o.Labels != OneLabel && o.Labels != ManyLabels {
		return o, schemaErrorf("%s.labels: unknown value %.64q (allowed: one, many); "+
			"to restrict the labels, list them under allowed_labels", path, o.Labels)
	}

	if e.TTL != "" {
		o.TTL, err = parseDuration(path+".ttl", e.TTL)
	}
	if e.Conflicts != nil && err == nil {
		o.ConflictWindow, err = parseDuration(path+".conflicts.by_time", e.Conflicts.ByTime)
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
				"vertex type %s each leave a hash forever; for short-lived vertices such as visitors, use hashed "+
				"integer IDs (see docs/recipes.md#unique-viewers)", def.Name, s.VertexTypeName(t)))
		}
	}
	return warnings
}

var durationUnits = [...]struct {
	suffix string
	length time.Duration
}{{"d", day}, {"h", time.Hour}, {"m", time.Minute}, {"s", time.Second}}

// parseDuration parses a schema's duration, which is a positive whole number and a unit.
func parseDuration(path, text string) (time.Duration, error) {
	for _, unit := range durationUnits {
		number, ok := strings.CutSuffix(text, unit.suffix)
		n, err := strconv.ParseUint(number, 10, 32)
		if d := time.Duration(n); ok && err == nil && d > 0 && d <= math.MaxInt64/unit.length {
			return d * unit.length, nil
		}
	}
	return 0, schemaErrorf("%s: invalid duration %.64q (allowed: a positive whole number followed by s, m, h or d, "+
		"up to %s)", path, text, formatDuration(maxDuration))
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
