package cli

import (
	"errors"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// ParseVertex parses type:id, such as "user:42" or "user:did:plc:abc". The ID is everything after
// the first colon. Its syntax depends on the schema, so validation is left to the server. name
// identifies the argument in error messages.
func ParseVertex(name, text string) (*lianav1.Vertex, error) {
	vertexType, id, _ := strings.Cut(text, ":")
	if vertexType == "" || id == "" {
		return nil, Usagef("%s: want type:id, such as user:42, got %q", name, text)
	}
	if !utf8.ValidString(text) {
		return nil, Usagef("%s: must be valid UTF-8", name)
	}
	return &lianav1.Vertex{Type: vertexType, Id: id}, nil
}

// ParseInt parses text as a signed 64-bit integer. name identifies the argument in error messages.
func ParseInt(name, text string) (int64, error) {
	n, err := strconv.ParseInt(text, 10, 64)
	switch {
	case errors.Is(err, strconv.ErrRange):
		return 0, Usagef("%s: %s does not fit into 64 bits (%d to %d)",
			name, text, int64(math.MinInt64), int64(math.MaxInt64))
	case err != nil:
		return 0, Usagef("%s: want an integer, such as 5 or -3, got %q", name, text)
	}
	return n, nil
}

const timeFormats = `RFC 3339 ("2013-09-01T12:00:00Z"), a date, a month (2013-09) or a year (in the time zone ` +
	`of the metric, or else in UTC), microseconds since 1970, an integer with s, ms or us, now, ` +
	`or relative (-1h, -30d, +1d)`

// A timestamp in this range is ambiguous and must have a unit. Read as microseconds, it would be before
// March 1973, so the user more likely meant seconds, milliseconds or a date such as 20130901.
const minAmbiguousTime, maxAmbiguousTime = 1e7, 1e14

// parseTime returns microseconds since 1970. A number with both a sign and a unit is relative to
// now. A bare integer is a year if it has four digits, and microseconds otherwise.
func parseTime(name, text string, now time.Time) (int64, error) {
	if text == "now" {
		return now.UnixMicro(), nil
	}

	if t, err := time.Parse(time.RFC3339Nano, text); err == nil {
		return t.UnixMicro(), nil
	}
	if t, ok := parseDate(text); ok {
		return t.UnixMicro(), nil
	}

	digits := strings.TrimRight(text, "abcdefghijklmnopqrstuvwxyz")
	unit := text[len(digits):]
	n, err := strconv.ParseInt(digits, 10, 64)
	if err != nil {
		return 0, Usagef("%s: want %s, got %q", name, timeFormats, text)
	}

	signed := digits[0] == '-' || digits[0] == '+'
	scale, known := UnitMicros(unit, signed)
	if !known {
		return 0, Usagef("%s: want %s, got %q", name, timeFormats, text)
	}
	if unit == "" && n >= minAmbiguousTime && n < maxAmbiguousTime {
		return 0, Usagef("%[1]s: %[2]d microseconds since 1970 is %[3]s, which is probably a mistake; "+
			"add the unit that you mean: %[2]ds, %[2]dms or %[2]dus", name, n, FormatTime(n))
	}

	micros := n * scale
	if micros/scale != n {
		return 0, Usagef("%s: %q is out of range", name, text)
	}

	if signed && unit != "" {
		micros += now.UnixMicro()
	}
	return micros, nil
}

// parseDate returns the start of a day, a month or a year in UTC.
func parseDate(text string) (time.Time, bool) {
	for _, layout := range []string{time.DateOnly, "2006-01", "2006"} {
		if t, err := time.Parse(layout, text); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

// IsDate reports whether text is a day, a month or a year, whose start depends on the time zone.
func IsDate(text string) bool {
	_, ok := parseDate(text)
	return ok
}

// DateIn returns the start of a date in RFC 3339, in the time zone of a calendar. It returns any other text unchanged.
func DateIn(text string, calendar graph.Calendar) string {
	date, ok := parseDate(text)
	if !ok {
		return text
	}
	return FormatTime(calendar.TimeOf(date))
}

// UnitMicros returns the number of microseconds in a time unit, and whether the unit is valid.
// Units of a minute or more are valid only for relative times.
func UnitMicros(unit string, relative bool) (int64, bool) {
	switch unit {
	case "", "us":
		return 1, true
	case "ms":
		return 1e3, true
	case "s":
		return 1e6, true
	}
	long := map[string]time.Duration{"m": time.Minute, "h": time.Hour, "d": 24 * time.Hour, "w": 7 * 24 * time.Hour}
	length, known := long[unit]
	return length.Microseconds(), known && relative
}

// ParseEdgeTime parses a time into microseconds since 1970. It rejects 0, which the server would
// interpret as the current time.
func ParseEdgeTime(name, text string, now time.Time) (int64, error) {
	micros, err := parseTime(name, text, now)
	if err != nil {
		return 0, err
	}
	if micros <= 0 {
		return 0, Usagef("%s: the time must be after 1970-01-01T00:00:00Z, got %q", name, text)
	}
	return micros, nil
}

// ParseExactTime is like ParseEdgeTime, for a time that selects data to delete or to bring back. It rejects the
// forms that the user may mean otherwise: a date without a zone, and a number such as 30s that is in 1970.
func ParseExactTime(name, text string, now time.Time) (int64, error) {
	if day, ok := parseDate(text); ok {
		return 0, Usagef("%[1]s: %[2]s has no time zone; write %[3]sT00:00:00Z for midnight in UTC, "+
			"or use an offset such as %[3]sT00:00:00+08:00", name, text, day.Format(time.DateOnly))
	}

	micros, err := ParseEdgeTime(name, text, now)
	if err != nil {
		return 0, err
	}
	if micros < graph.StartOf1971 && !strings.Contains(text, "T") {
		return 0, Usagef("%s: %s is %s; write that if you mean it, or a relative time with a sign, such as -30s",
			name, text, FormatTime(micros))
	}
	return micros, nil
}

// ParseProperties parses name=value pairs.
func ParseProperties(pairs []string) (map[string]string, error) {
	if len(pairs) == 0 {
		return nil, nil
	}
	properties := make(map[string]string, len(pairs))
	for _, pair := range pairs {
		key, value, found := strings.Cut(pair, "=")
		if !found || key == "" {
			return nil, Usagef("--prop: want name=value, got %q", pair)
		}
		if _, duplicate := properties[key]; duplicate {
			return nil, Usagef("--prop: %q is given twice", key)
		}
		properties[key] = value
	}
	return properties, nil
}

// WindowFlags holds --since, --until and --allow-1970.
type WindowFlags struct {
	Since, Until string
	Allow1970    bool
}

// Window returns the time range that the flags select. An empty value leaves that side unbounded.
// The result is nil if both are empty.
func (f WindowFlags) Window(now time.Time) (*lianav1.Window, error) {
	if f.Since == "" && f.Until == "" {
		return nil, nil
	}
	bound := func(name, text string) (*int64, error) {
		if text == "" {
			return nil, nil
		}
		micros, err := parseTime(name, text, now)
		if err != nil {
			return nil, err
		}
		return &micros, Reject1970(name, micros, f.Allow1970)
	}

	since, err := bound("--since", f.Since)
	if err != nil {
		return nil, err
	}
	until, err := bound("--until", f.Until)
	if err != nil {
		return nil, err
	}
	return &lianav1.Window{Since: since, Until: until, Allow1970: f.Allow1970}, nil
}

// Reject1970 returns a usage error if the time of the named flag is nonzero and before 1971, unless
// allow is true. The server would reject the time too, but its error cannot name the flags.
func Reject1970(name string, micros int64, allow bool) error {
	if micros == 0 || micros >= graph.StartOf1971 || allow {
		return nil
	}
	return Usagef("%s: %s is before 1971; check the unit, or use --allow-1970 if the time is correct",
		name, FormatTime(micros))
}

// ParseListKind parses TYPE[:in|out[:NEIGHBOR_TYPE]][=LABEL]. flag names the argument in the error.
func ParseListKind(flag, text string) (*lianav1.ListKind, error) {
	kind, label, hasLabel := strings.Cut(text, "=")
	name, rest, hasDirection := strings.Cut(kind, ":")
	direction, neighborType, _ := strings.Cut(rest, ":")

	list := &lianav1.ListKind{Type: name, NeighborType: neighborType, Label: label}
	switch direction {
	case "in":
		list.Direction = lianav1.Direction_IN
	case "out":
		list.Direction = lianav1.Direction_OUT
	}

	badDirection := hasDirection && list.Direction == 0
	emptyLabel := hasLabel && label == ""
	if badDirection || emptyLabel {
		return nil, Usagef("%s: want TYPE[:in|out[:NEIGHBOR_TYPE]][=LABEL], such as like:in, got %q", flag, text)
	}
	return list, nil
}

// ParseListKinds parses the values of a flag that selects edge lists.
func ParseListKinds(flag string, values []string) (lists []*lianav1.ListKind, _ error) {
	for _, text := range values {
		list, err := ParseListKind(flag, text)
		if err != nil {
			return nil, err
		}
		lists = append(lists, list)
	}
	return lists, nil
}
