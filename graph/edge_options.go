package graph

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"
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

// TooOldError returns an ErrWriteTooOld that states the type's ConflictWindow.
func (d *EdgeTypeDef) TooOldError() error {
	return fmt.Errorf("edge type %q has a conflicts.by_time period of %s: %w",
		d.Name, formatDuration(d.ConflictWindow), ErrWriteTooOld)
}

// SharedTimeMessage explains why a type with ManyLabels cannot select labels by time, and what to use instead.
func (d *EdgeTypeDef) SharedTimeMessage() string {
	return fmt.Sprintf("edge type %q has `labels: many`, so the labels of an edge share one time; "+
		"to select a label in a period, give it an edge type of its own, or use `labels: one`", d.Name)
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
