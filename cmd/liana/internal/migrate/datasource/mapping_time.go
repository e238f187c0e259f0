package datasource

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // --time-zone must work in a container that has no zone files.

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// timeUnit is the unit of the numbers in a time column.
type timeUnit struct {
	name  string
	nanos int64
}

// timeUnits maps each time role to its unit.
var timeUnits = map[string]timeUnit{
	"time_s":  {"seconds", 1e9},
	"time_ms": {"milliseconds", 1e6},
	"time_us": {"microseconds", 1e3},
	"time_ns": {"nanoseconds", 1},
	"time":    {"microseconds", 1e3},
}

// These constants tell the user how to select the unit of a time in each kind of source.
const (
	columnUnitAdvice = "time_s, time_ms, time_us or time_ns in --columns"
	scoreUnitAdvice  = "the key score is s for seconds, ms for milliseconds, us for microseconds, " +
		"or none for other values"
	tableUnitAdvice = "the role time_s, time_ms, time_us or time_ns in columns"
)

// dateLayouts lists the accepted forms of a date. Package time also accepts a fraction after the
// seconds.
var dateLayouts = func() []string {
	layouts := []string{time.RFC3339}
	for _, zone := range []string{
		"", "Z07", "Z07:00", "Z0700", "Z07:00:00", " Z07:00", " Z0700", " -0700 MST", " MST",
	} {
		for _, clock := range []string{" 15:04:05", "T15:04:05", " 15:04", "T15:04"} {
			layouts = append(layouts, time.DateOnly+clock+zone)
		}
	}
	return append(layouts, time.DateOnly, "2006/1/2 15:04:05", "2006/1/2 15:04", "2006/1/2",
		time.RubyDate, time.UnixDate, time.RFC1123Z, time.RFC1123)
}()

var errTimeRange = errors.New("is out of range")

// timeParser converts the values of one column to microseconds since 1970. It is not safe for
// concurrent use.
type timeParser struct {
	unit timeUnit
	// zone applies to dates that have none. If it is nil, only numbers and RFC 3339 are accepted.
	zone *time.Location
	// layout is the index of the last layout that matched. It is tried first.
	layout int
}

// parse reads a date, or a number in the parser's unit. It truncates to microseconds.
func (p *timeParser) parse(field []byte) (int64, error) {
	micros, err := parseEpoch(field, p.unit)
	switch {
	case err == nil:
		return micros, nil
	case errors.Is(err, errTimeRange):
		return 0, fmt.Errorf("%s %w", field, err)
	}

	text := string(field)
	if t, ok := p.parseDate(text, p.layout); ok {
		return t.UnixMicro(), nil
	}

	if scientificNumber.MatchString(text) {
		return 0, fmt.Errorf("%q %s", text, floatDamage)
	}
	if p.zone == nil {
		return 0, fmt.Errorf("%q is neither RFC 3339 nor a number of %s since 1970; other dates need a time zone",
			text, p.unit.name)
	}

	for i := range dateLayouts {
		if t, ok := p.parseDate(text, i); ok {
			p.layout = i
			return t.UnixMicro(), nil
		}
	}
	return 0, fmt.Errorf("%q %s", text, p.explain(text))
}

func (p *timeParser) parseDate(text string, layoutIndex int) (time.Time, bool) {
	layout := dateLayouts[layoutIndex]
	zone := cmp.Or(p.zone, time.UTC)
	// Java's ZonedDateTime appends the zone name to the offset. Without an offset, it must not be ignored.
	if strings.HasSuffix(text, "]") && strings.Contains(layout, "07") {
		text, _, _ = strings.Cut(text, "[")
	}

	if !strings.Contains(layout, "07") && !strings.Contains(layout, "MST") {
		clock, err := time.Parse(layout, text)
		return resolveLocalTime(clock, zone), err == nil
	}

	t, err := time.ParseInLocation(layout, text, zone)
	if err != nil {
		return time.Time{}, false
	}
	if layoutIndex == 0 {
		return t, true
	}

	// Package time gives an unknown abbreviation, such as PST, the offset 0.
	onlyAbbreviation := strings.Contains(layout, "MST") && !strings.Contains(layout, "-0700")
	name, _ := t.Zone()
	return t, !onlyAbbreviation || t.Location() == zone || name == "UTC" || name == "GMT"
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

// explain returns the reason that text is not a time.
func (p *timeParser) explain(text string) string {
	for _, layout := range dateLayouts {
		if _, err := time.Parse(layout, text); err == nil {
			return "has an ambiguous zone abbreviation; name the zone with --time-zone, such as America/Los_Angeles"
		}
	}
	date, _, _ := strings.Cut(text, " ")
	parts := strings.FieldsFunc(date, func(r rune) bool { return strings.ContainsRune("/.-", r) })
	if len(parts) == 3 && len(parts[0]) <= 2 {
		return "could start with the day or the month; format dates as 2024-06-07 08:09:10"
	}
	return "is neither a date such as 2024-06-07 08:09:10 nor a decimal number of " + p.unit.name + " since 1970"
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
	for _, layout := range []string{"-07:00", "-0700", "-07"} {
		if t, err := time.Parse(layout, text); err == nil {
			_, offset := t.Zone()
			return time.FixedZone(t.Format("-07:00"), offset), nil
		}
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

// MinPlausibleTime is about the year 1980. An earlier timestamp suggests a wrong unit, such as
// seconds that were read as milliseconds.
const MinPlausibleTime = int64(10 * 365 * 24 * time.Hour / time.Microsecond)

// FallbackTime replaces a missing time in a table or in Redis, unless the user chooses another. It is so early that
// such edges come last in their lists.
const FallbackTime = "1970-01-02"
