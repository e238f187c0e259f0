package datasource

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // --time-zone must work in a container that has no zone files.

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
)

// timeUnit is the unit of the numbers in a time column.
type timeUnit struct {
	name  string
	nanos int64
	// isDefault is true if the role names no unit. A number such as 20240607 may then be a date.
	isDefault bool
}

// timeUnits maps each time role to its unit.
var timeUnits = map[string]timeUnit{
	"time_s":  {name: "seconds", nanos: 1e9},
	"time_ms": {name: "milliseconds", nanos: 1e6},
	"time_us": {name: "microseconds", nanos: 1e3},
	"time_ns": {name: "nanoseconds", nanos: 1},
	"time":    {name: "microseconds", nanos: 1e3, isDefault: true},
}

// These constants tell the user how to select the unit of a time in each kind of source.
const (
	columnUnitAdvice = "time_s, time_ms, time_us or time_ns in --columns"
	scoreUnitAdvice  = "the key score is s for seconds, ms for milliseconds, us for microseconds, " +
		"or none for other values"
	tableUnitAdvice = "the role time_s, time_ms, time_us or time_ns in columns"
)

var errTimeRange = errors.New("is out of range")

// timeParser converts the values of one column to microseconds since 1970. It is not safe for
// concurrent use.
type timeParser struct {
	unit timeUnit
	// zone applies to dates that have none. If it is nil, only numbers and RFC 3339 are accepted.
	zone *time.Location
	// format, if not empty, describes all dates except those in RFC 3339.
	format dateFormat
	syntax optionSyntax
	// allow1970 is true if a number may be a time in 1970.
	allow1970 bool
	// usedZone is true if the last value that was parsed had no zone of its own.
	usedZone bool
}

// parse reads a date, or a number in the parser's unit. It truncates to microseconds.
func (p *timeParser) parse(field []byte) (int64, error) {
	d, err := p.parseAsWritten(field)
	if p.usedZone = err == nil && !d.hasZone; p.usedZone {
		return resolveLocalTime(d.Time, p.zone).UnixMicro(), nil
	}
	return d.UnixMicro(), err
}

// hasTimeOfDay reports whether a field is valid, and shows another time than midnight.
func (p *timeParser) hasTimeOfDay(field []byte) bool {
	d, err := p.parseAsWritten(field)
	return err == nil && d.Format(time.TimeOnly) != "00:00:00"
}

func (p *timeParser) parseAsWritten(field []byte) (date, error) {
	var formatErr error
	if p.format != "" {
		var d date
		if d, formatErr = p.format.parse(string(field), p.zone); formatErr == nil {
			return d, nil
		}
	}

	micros, err := parseEpoch(field, p.unit)
	if err == nil && p.mayBeCompactDate(micros) {
		if d, ok := parseCompactDate(field); ok {
			return d, nil
		}
	}

	switch {
	case err == nil:
		return date{time.UnixMicro(micros).UTC(), true}, nil
	case errors.Is(err, errTimeRange):
		return date{}, fmt.Errorf("%s %w", field, err)
	}

	text := string(field)
	if p.format != "" || p.zone == nil {
		if t, err := time.Parse(time.RFC3339, text); err == nil {
			return date{t, true}, nil
		}
	} else if d, err := parseYearFirst(text); err == nil {
		return d, nil
	}
	return date{}, fmt.Errorf("%.80q %s", text, p.explain(text, formatErr))
}

// mayBeCompactDate reports whether a number may be a date such as 20240607, because it is no valid time otherwise.
func (p *timeParser) mayBeCompactDate(micros int64) bool {
	readsYearFirst := p.format == "" && p.zone != nil
	return readsYearFirst && p.unit.isDefault && !p.allow1970 && micros < graph.StartOf1971
}

// explain returns the reason that text is not a time. formatErr is the error of the parser's format, if it has one.
func (p *timeParser) explain(text string, formatErr error) string {
	format := p.syntax.mention("time-format")
	switch {
	case scientificNumber.MatchString(text):
		return floatDamage
	case p.zone == nil:
		return "is neither RFC 3339 nor a number of " + p.unit.name + " since 1970; other dates need a time zone"
	case errors.Is(formatErr, errUnknownAbbreviation):
		return "has an ambiguous zone abbreviation; name the zone with " + p.syntax.mention("time-zone") +
			", such as America/Los_Angeles"
	case formatErr != nil:
		return fmt.Sprintf("is not a date in the format %q of %s", p.format, format)
	}
	return "is neither a date such as 2024-06-07 08:09:10 nor a decimal number of " + p.unit.name + " since 1970; " +
		"describe other dates with " + format + ", such as '%m/%d/%Y %H:%M' or '%d.%m.%Y'"
}

// errNeedsZone rejects a date without a zone. user is the part of the data whose answers depend on it.
func errNeedsZone(role string, field []byte, user string) error {
	return rejectf("%s: %.80q has no time zone, but %s depends on it; add the zone in which the dates were written, "+
		"as in --time-zone +08:00 or --time-zone UTC", role, field, user)
}

// resolveLocalTime returns the moment at which the clocks of a zone show the same as clock does in UTC. If a change of
// the offset repeats or skips that time, it has the offset before the change, as in Java's LocalDateTime.atZone.
// Package time leaves that choice undefined.
func resolveLocalTime(clock time.Time, zone *time.Location) time.Time {
	before := offsetAt(clock.Add(-24*time.Hour), zone)
	after := offsetAt(clock.Add(24*time.Hour), zone)

	early, late := clock.Add(-before), clock.Add(-after)
	if before != after && offsetAt(early, zone) != before && offsetAt(late, zone) == after {
		return late
	}
	return early
}

// offsetAt returns the offset from UTC that a zone has at a moment.
func offsetAt(t time.Time, zone *time.Location) time.Duration {
	_, seconds := t.In(zone).Zone()
	return time.Duration(seconds) * time.Second
}

// parseEpoch converts a decimal number, which may have a fraction, to microseconds. It avoids
// floating point, which would round the microseconds. The error is strconv.ErrSyntax or errTimeRange.
func parseEpoch(field []byte, unit timeUnit) (int64, error) {
	digits, negative := bytes.CutPrefix(field, []byte("-"))
	var whole, fractionNanos int64
	var overflow bool
	end := 0
	for ; end < len(digits) && digits[end]-'0' <= 9; end++ {
		overflow = overflow || whole >= math.MaxInt64/10
		whole = whole*10 + int64(digits[end]-'0')
	}

	badSeparator := end < len(digits) && digits[end] != '.'
	if end == 0 || badSeparator {
		return 0, strconv.ErrSyntax
	}

	for i, weight := end+1, unit.nanos/10; i < len(digits); i, weight = i+1, weight/10 {
		if digits[i]-'0' > 9 {
			return 0, strconv.ErrSyntax
		}
		fractionNanos += int64(digits[i]-'0') * weight
	}

	micros := whole / 1000
	if scale := unit.nanos / 1000; scale > 0 {
		overflow = overflow || whole >= math.MaxInt64/scale
		micros = whole*scale + fractionNanos/1000
	}

	switch {
	case overflow:
		return 0, errTimeRange
	case negative:
		return -micros, nil
	}
	return micros, nil
}

// parseTimeZone parses --time-zone, which is an IANA name or an offset. The default is UTC.
func parseTimeZone(text string, s optionSyntax) (*time.Location, error) {
	if zone, ok := parseOffset(text); ok {
		return zone, nil
	}
	zone, err := time.LoadLocation(text)
	if err != nil || zone == time.Local { // "Local" would depend on the machine that runs the command.
		return nil, cli.Usagef("%s: want a name such as Europe/Berlin or an offset such as +05:30, got %q",
			s.name("time-zone"), text)
	}
	return zone, nil
}

// isMissingTime reports whether a field is NULL, or one of the values that databases and data frames
// write for a missing time.
func isMissingTime(field []byte) bool {
	if len(field) > 0 && '1' <= field[0] && field[0] <= '9' {
		return false
	}
	switch strings.ToLower(string(field)) {
	case "", "0", "0.0", "nat", "nan", "na", "none", "null", "infinity", "-infinity":
		return true
	}
	return bytes.HasPrefix(field, []byte("0000-00-00"))
}

// FallbackTime replaces a missing time in a table or in Redis, unless the user chooses another. It is so early that
// such edges come last in their lists.
const FallbackTime = "1970-01-02"
