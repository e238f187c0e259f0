package graph

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lianadb/liana/edgelist"
)

// LabelMode says how many labels an edge may have.
type LabelMode string

// Label modes, as they are written in a schema.
const (
	NoLabels   LabelMode = ""
	OneLabel   LabelMode = "one"
	ManyLabels LabelMode = "many"
)

const (
	day              = 24 * time.Hour
	maxDuration      = 3650 * day
	maxAllowedLabels = 256
)

// EdgeOptions are the optional features of an edge type.
type EdgeOptions struct {
	Labels LabelMode
	// AllowedLabels, if not empty, lists the only labels that a write may add to an edge.
	AllowedLabels []string
	// TTL, if not 0, is how long after its time an edge expires, unless the write gives an expiry.
	TTL time.Duration
	// ConflictWindow, if not 0, makes the write with the newest time win. Deletes are remembered for this
	// period, and older writes are rejected.
	ConflictWindow time.Duration
}

// WithDefaultExpiry returns the Props to store for an edge with the given time in Unix microseconds. The
// expiry depends on that time instead of a clock, so that every copy of an event has the same one.
func (o *EdgeOptions) WithDefaultExpiry(edgeTime int64, props []byte) []byte {
	if o.TTL == 0 {
		return props
	}
	a := edgelist.ParseAttributes(props)
	a.ExpireAt = cmp.Or(a.ExpireAt, edgeTime+o.TTL.Microseconds())
	return a.Encode()
}

// CompareAdds orders two adds of the same edge of a type with a ConflictWindow. The greater one wins. At
// equal times the earlier expiry wins, because its tombstone would defeat the other add if that arrived late.
func CompareAdds(a, b edgelist.Edge) int {
	return cmp.Or(cmp.Compare(a.Time, b.Time),
		cmp.Compare(cmp.Or(b.ExpireAt(), math.MaxInt64), cmp.Or(a.ExpireAt(), math.MaxInt64)),
		bytes.Compare(a.Props, b.Props))
}

// UniteLabels returns the Props of a stored edge with the labels of added included. It returns false if
// the result would exceed MaxLabels or MaxProps.
func UniteLabels(stored, added []byte) (props []byte, ok bool) {
	a := edgelist.ParseAttributes(stored)
	a.Labels = slices.Compact(slices.Sorted(slices.Values(append(a.Labels, edgelist.ParseAttributes(added).Labels...))))
	return a.Encode(), len(a.Labels) <= MaxLabels && AttributesSize(a) <= MaxProps
}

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
	for _, label := range o.AllowedLabels {
		if err := ValidateLabel(path+".allowed_labels", label); err != nil {
			return o, schemaErrorf("%v", err)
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

// TooOldError returns an ErrWriteTooOld that states the type's ConflictWindow.
func (d *EdgeTypeDef) TooOldError() error {
	return fmt.Errorf("edge type %q has a conflicts.by_time period of %s: %w",
		d.Name, formatDuration(d.ConflictWindow), ErrWriteTooOld)
}

// ValidateAttributes checks the labels, expiry and properties of an add with the given time and Props.
func (d *EdgeTypeDef) ValidateAttributes(edgeTime int64, props []byte) error {
	add := Mutation{Op: OpAdd, Time: edgeTime, Props: props}
	return validateAttributes(func(name string) string { return name }, d, &add)
}

// validateAttributes checks the labels, expiry and properties of m against its edge type.
func validateAttributes(field func(string) string, def *EdgeTypeDef, m *Mutation) error {
	a := edgelist.ParseAttributes(m.Props)
	switch size := AttributesSize(a); {
	case size > MaxProps:
		return Invalidf(field("properties"), fmt.Sprintf("at most %d bytes encoded", MaxProps), "got %d bytes", size)
	case a.ExpireAt != 0 && a.ExpireAt <= m.Time:
		return Invalidf(field("expire_at"), "a time after the edge's time", "%d is not after %d", a.ExpireAt, m.Time)
	case len(a.Labels) == 0:
	case def.Labels == NoLabels:
		return Invalidf(field("labels"), "none", "edge type %q has no labels; "+
			"declare `labels: one` or `labels: many` in the schema", def.Name)
	case len(a.Labels) > 1 && (def.Labels == OneLabel || m.Op == OpToggle):
		return Invalidf(field("labels"), "one label in a toggle or with `labels: one`", "got %d labels", len(a.Labels))
	case m.Op == OpAdd: // The shard checks other writes, because they may keep or remove a stored label.
		if i := def.IndexUnknownLabel(a.Labels, nil); i >= 0 {
			return def.UnknownLabelError(field("labels"), a.Labels[i])
		}
	}
	return nil
}

// IndexUnknownLabel returns the index of the first label of a write that is neither allowed nor among the
// edge's stored labels, or -1. An edge may keep a label that has been removed from AllowedLabels.
func (o *EdgeOptions) IndexUnknownLabel(labels, stored []string) int {
	if len(o.AllowedLabels) == 0 {
		return -1
	}
	return slices.IndexFunc(labels, func(label string) bool {
		return !slices.Contains(o.AllowedLabels, label) && !slices.Contains(stored, label)
	})
}

// UnknownLabelError returns the *InvalidError for a label that is not in AllowedLabels.
func (o *EdgeOptions) UnknownLabelError(field, label string) error {
	return Invalidf(field, strings.Join(o.AllowedLabels, ", "),
		"unknown label %q; to write it, add it to allowed_labels in the schema", label)
}

// validateConflicts rejects the writes whose result would depend on the order of arrival, if the edge type
// resolves conflicts by time.
func validateConflicts(field func(string) string, def *EdgeTypeDef, m *Mutation) error {
	var name, what string
	switch {
	case def.ConflictWindow == 0:
		return nil
	case m.Op == OpToggle:
		name, what = "type", "a toggle"
	case m.Quota != nil:
		name, what = "quota", "a quota"
	case len(m.Conditions) > 0:
		name, what = "conditions", "a condition"
	case m.Op == OpDelete && len(m.Props) > 0:
		name, what = "labels", "a delete with a label"
	default:
		return nil
	}
	return Invalidf(field(name), "plain adds and deletes",
		"edge type %q resolves conflicts by time, but the result of %s depends on the order of arrival", def.Name, what)
}

// validateConditions checks that the edge of each condition can connect the vertices of m.
func validateConditions(s *Schema, field func(string) string, def *EdgeTypeDef, m *Mutation) error {
	if len(m.Conditions) > MaxConditions {
		return Invalidf(field("conditions"), fmt.Sprintf("at most %d", MaxConditions), "got %d", len(m.Conditions))
	}
	for _, c := range m.Conditions {
		from, to := def.From, def.To
		if c.Reverse {
			from, to = to, from
		}
		if other, ok := s.EdgeTypeByID(c.Type); !ok || other.From != from || other.To != to {
			return Invalidf(field("conditions"), "edge types that connect the same vertex types",
				"edge type %d does not lead from %s to %s", c.Type, s.VertexTypeName(from), s.VertexTypeName(to))
		}
	}
	return nil
}
