package datasource

import (
	"cmp"
	"errors"
	"regexp"
	"strings"
	"time"

	"github.com/ncruces/go-strftime"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// date is a date as it was written.
type date struct {
	// Time has the offset of the text. If the text has none, it shows the same clock in UTC.
	time.Time
	hasZone bool
}

// yearFirst matches the dates that need no format, because they have only one meaning. Java's ZonedDateTime and Go's
// Time.String append the name of the zone to its offset.
var yearFirst = regexp.MustCompile(`^(\d{4})[-/.年](\d\d?)[-/.月](\d\d?)日?` +
	`(?:[ T](\d\d?:\d\d)(:\d\d(?:[.,]\d+)?)?(?: ?(Z|UTC|GMT|[+-][\d:]+)(?:\[.+\]| [A-Z]+)?)?)?$`)

// offsetLayouts lists the forms of an offset from UTC.
var offsetLayouts = []string{"-07:00", "-0700", "-07", "-07:00:00"}

var errNoDate = errors.New("not a date")

// parseYearFirst reads a date that starts with the year.
func parseYearFirst(text string) (date, error) {
	// Most files have one of these two forms, and the regular expression is several times slower.
	if len(text) == len(time.DateTime) {
		if t, err := time.Parse(time.DateTime, text); err == nil {
			return date{t, false}, nil
		}
	} else if t, err := time.Parse(time.RFC3339, text); err == nil {
		return date{t, true}, nil
	}

	m := yearFirst.FindStringSubmatch(text)
	if m == nil {
		return date{}, errNoDate
	}

	zone, ok := time.UTC, true
	if strings.ContainsAny(m[6], "+-") {
		zone, ok = parseOffset(m[6])
	}
	if !ok {
		return date{}, errNoDate
	}

	clock := strings.Join(m[1:4], "-") + " " + cmp.Or(m[4], "0:00") + cmp.Or(m[5], ":00")
	t, err := time.ParseInLocation("2006-1-2 15:04:05", clock, zone)
	return date{t, m[6] != ""}, err
}

// parseCompactDate reads a date such as 20240607 or 20240607080910.
func parseCompactDate(field []byte) (_ date, ok bool) {
	const layout = "20060102150405"
	if len(field) != len("20060102") && len(field) != len(layout) {
		return date{}, false
	}

	t, err := time.Parse(layout[:len(field)], string(field))
	return date{t, false}, err == nil && t.Year() > 1970
}

// parseOffset returns the zone for an offset such as +05:30.
func parseOffset(text string) (_ *time.Location, ok bool) {
	for _, layout := range offsetLayouts {
		if t, err := time.Parse(layout, text); err == nil {
			_, offset := t.Zone()
			return time.FixedZone(t.Format("-07:00"), offset), true
		}
	}
	return nil, false
}

// dateFormat is a format of strftime, such as %d.%m.%Y.
type dateFormat string

// validate returns a usage error unless the format can read a year, a month and a day.
func (f dateFormat) validate(s optionSyntax) error {
	example := time.Date(2024, time.June, 7, 20, 0, 0, 0, time.UTC)
	t, err := strftime.Parse(string(f), strftime.Format(string(f), example))
	if f != "" && (err != nil || t.Format(time.DateOnly) != example.Format(time.DateOnly)) {
		return cli.Usagef("%s: want a format of strftime with a year, a month and a day, such as "+
			"'%%m/%%d/%%Y %%H:%%M', got %q", s.name("time-format"), f)
	}
	if f != "" && t.Hour() == example.Hour()-12 {
		return cli.Usagef("%s: %%I needs %%p for AM and PM; the hour of a 24-hour clock is %%H", s.name("time-format"))
	}
	return nil
}

var errUnknownAbbreviation = errors.New("unknown zone abbreviation")

// parse reads a date. An abbreviation such as PST must be one of the given zone, because several zones share it.
func (f dateFormat) parse(text string, zone *time.Location) (date, error) {
	t, err := strftime.Parse(string(f), text)
	has := func(specifier string) bool { return strings.Contains(string(f), specifier) }
	switch name, _ := t.Zone(); {
	case err != nil:
		return date{}, err
	case has("%z") || has("%:z"):
		return date{t, true}, nil
	case !has("%Z") && !has("%+"):
		return date{t, false}, nil
	case name == "UTC" || name == "GMT":
		return date{t, true}, nil
	}

	const layout = "2006-01-02 15:04:05.999999999 MST"
	t, err = time.ParseInLocation(layout, t.Format(layout), zone)
	if err != nil || t.Location() != zone {
		return date{}, errUnknownAbbreviation
	}
	return date{t, true}, nil
}
