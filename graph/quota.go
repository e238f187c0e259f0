package graph

import (
	"fmt"
	"time"
)

// Quota limits how many writes of one source vertex may add an edge or a label, or how much one counter
// may be incremented, per time period. Usage is keyed only by Name and that vertex or counter.
//
// The first write that is charged in a period fixes its end. That is the next boundary in the write's time
// zone, but no earlier than one length after the previous period ended. If the two lengths differ, the shorter
// one counts. A period therefore never ends more than one length after its first write.
//
// If no write names a period shorter than P or a limit above L, the writes in any interval of length T cost at
// most L × (⌈T/P⌉ + 1), whatever their time zones. That is also the bound for a single time zone.
type Quota struct {
	Name          string
	Limit         int64
	PeriodSeconds int64
	// UTCOffsetSeconds selects the time zone for period boundaries, in seconds east of UTC. Periods
	// are counted from midnight on January 1, 1970 in that zone.
	UTCOffsetSeconds int64
	// TimeZone, if not empty, names a zone of the schema instead. A period then consists of its days, so it is shorter
	// than PeriodSeconds if summer time begins in it. The guarantee holds with that shorter length as P.
	TimeZone string
}

// PeriodAt returns the period between the two boundaries of q that surround the time now, which is in Unix
// microseconds. s.HasZoneOf(q) must be true.
func (q *Quota) PeriodAt(s *Schema, now int64) Window {
	length := time.Duration(q.PeriodSeconds) * time.Second
	if q.TimeZone != "" {
		zone, _ := s.Zone(q.TimeZone)
		days := zone.Calendar(length)
		p := days.PeriodOf(now)
		return Window{Since: p.Micros(), Until: days.Next(p).Micros()}
	}

	offset := q.UTCOffsetSeconds * time.Second.Microseconds()
	since := floorDiv(now+offset, length.Microseconds())*length.Microseconds() - offset
	return Window{Since: since, Until: since + length.Microseconds()}
}

// HasZoneOf reports whether s has the time zone that q names, if any. q may be nil.
func (s *Schema) HasZoneOf(q *Quota) bool {
	if q == nil || q.TimeZone == "" {
		return true
	}
	_, ok := s.Zone(q.TimeZone)
	return ok
}

// QuotaStatus is the state of a Quota after a write. The zero value means that there is none.
type QuotaStatus struct {
	Remaining int64 // the cost that the write's limit still allows in this period; never negative
	ResetAt   int64 // Unix microseconds at which the period ends
}

// Exceeded returns the error for a write that q has rejected.
func (q *Quota) Exceeded(status QuotaStatus) *LimitError {
	return &LimitError{
		Name:      q.Name,
		Limit:     q.Limit,
		Remaining: status.Remaining,
		ResetAt:   status.ResetAt,
	}
}

// Limits on the fields of a Quota.
const (
	MaxQuotaName          = 320 // bytes; enough for a string vertex ID and a prefix
	MaxQuotaPeriodSeconds = 366 * 24 * 60 * 60
	maxUTCOffsetSeconds   = 18 * 60 * 60
)

// LimitError reports that a quota or the max_out_degree of an edge type rejected a write.
type LimitError struct {
	Name      string // of the quota or the edge type
	Limit     int64
	Remaining int64 // see QuotaStatus; 0 for max_out_degree
	ResetAt   int64 // Unix microseconds at which the quota resets; 0 for max_out_degree
}

func (e *LimitError) Error() string {
	if e.ResetAt == 0 {
		return fmt.Sprintf(
			"the source vertex has reached the max_out_degree of %d for edge type %q; delete an edge first",
			e.Limit, e.Name)
	}
	// Put the quota's name last, so that truncating a long message does not cut off the limit or the
	// reset time.
	return fmt.Sprintf("quota exceeded: the limit is %d per period with %d remaining, and it resets at %s (quota %q)",
		e.Limit, e.Remaining, time.UnixMicro(e.ResetAt).UTC().Format(time.RFC3339), e.Name)
}

// Unwrap returns ErrQuotaExceeded or ErrDegreeLimit.
func (e *LimitError) Unwrap() error {
	if e.ResetAt == 0 {
		return ErrDegreeLimit
	}
	return ErrQuotaExceeded
}

// validateQuota checks the fields of q. The field function returns a field's full path in the
// request, for error messages.
func (s *Schema) validateQuota(field func(string) string, q *Quota) error {
	switch {
	case q.Name == "" || len(q.Name) > MaxQuotaName:
		return Invalidf(field("quota.name"), fmt.Sprintf("1 to %d bytes", MaxQuotaName), "got %d bytes", len(q.Name))
	case q.Limit < 1:
		return Invalidf(field("quota.limit"), "at least 1", "got %d", q.Limit)
	case q.PeriodSeconds < 1 || q.PeriodSeconds > MaxQuotaPeriodSeconds:
		return Invalidf(field("quota.period_seconds"), fmt.Sprintf("1 to %d, which is 366 days", MaxQuotaPeriodSeconds),
			"got %d", q.PeriodSeconds)
	case q.UTCOffsetSeconds < -maxUTCOffsetSeconds || q.UTCOffsetSeconds > maxUTCOffsetSeconds:
		return Invalidf(field("quota.utc_offset_seconds"), fmt.Sprintf("-%[1]d to %[1]d", maxUTCOffsetSeconds),
			"got %d", q.UTCOffsetSeconds)
	case q.TimeZone == "":
	case q.UTCOffsetSeconds != 0:
		return Invalidf(field("quota.time_zone"), "either time_zone or utc_offset_seconds", "both are set; omit one")
	case q.PeriodSeconds%int64(day.Seconds()) != 0:
		return Invalidf(field("quota.period_seconds"), "whole days if time_zone is set",
			"got %d; for a shorter period, use utc_offset_seconds", q.PeriodSeconds)
	case !s.HasZoneOf(q):
		return Invalidf(field("quota.time_zone"), "a time zone of the schema",
			"the schema has no zone %.64q; spell it as the schema's time_zones does, or add its IANA name to that list",
			q.TimeZone)
	}
	return nil
}

func (s *Schema) validateEdgeQuota(field func(string) string, def *EdgeTypeDef, m *Mutation) error {
	switch {
	case m.Quota == nil:
		return nil
	case !m.Op.MayAdd():
		return Invalidf(field("quota"), "only with ADD or UPSERT",
			"only operations that add edges can use a quota; omit the quota field")
	case def.Symmetric:
		return Invalidf(field("quota"), "only with a directed edge type",
			"a quota belongs to the source vertex, but symmetric edge type %q has no source", def.Name)
	}
	return s.validateQuota(field, m.Quota)
}
