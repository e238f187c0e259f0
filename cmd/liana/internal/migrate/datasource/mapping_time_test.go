package datasource

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

func TestTimeFormats(t *testing.T) {
	for _, c := range []struct {
		role, zone string
		format     dateFormat
		want       map[string]string // the time, or a part of the error
	}{
		{"time", "UTC", "", map[string]string{
			"2022-02-03 04:05:06":                    "2022-02-03T04:05:06Z",
			"2022-02-03T04:05":                       "2022-02-03T04:05:00Z",
			"2022-02-03":                             "2022-02-03T00:00:00Z",
			"2022/2/3 4:05":                          "2022-02-03T04:05:00Z",
			"2022-02-03 04:05:06.123456+00":          "2022-02-03T04:05:06.123456Z",
			"2022-02-03 04:05:06.123456789+05:30":    "2022-02-02T22:35:06.123456Z",
			"2022-02-03T04:05:06.123+0100":           "2022-02-03T03:05:06.123Z",
			"2022-02-03T04:05+01:00[Europe/Paris]":   "2022-02-03T03:05:00Z",
			"2022-02-03 04:05:06 UTC":                "2022-02-03T04:05:06Z",
			"2022-02-03 04:05:06 -0800 PST":          "2022-02-03T12:05:06Z",
			"2022-2-3 4:05":                          "2022-02-03T04:05:00Z",
			"2022.02.03":                             "2022-02-03T00:00:00Z",
			"2022年2月3日 4:05":                         "2022-02-03T04:05:00Z",
			"20220203":                               "2022-02-03T00:00:00Z",
			"20220203040506":                         "2022-02-03T04:05:06Z",
			"2022-02-03 04:05:06 PST":                "--time-format",
			"2022-02-03 4:05 PM":                     "--time-format",
			"03/02/2022 04:05":                       "--time-format",
			"2022-02-30 04:05:06":                    "neither a date",
			"2022-02-03T04:05[Europe/Paris]":         "neither a date",
			"1.5E+15":                                "floating-point",
			"1500000001250000":                       "2017-07-14T02:40:01.25Z",
			"18446744073709551616001500000001250000": "out of range",
		}},
		{"time", "UTC", "%a %b %d %T %Z %Y", map[string]string{
			"Thu Feb 03 04:05:06 GMT 2022": "2022-02-03T04:05:06Z",
			"Thu Feb 03 04:05:06 PST 2022": "ambiguous zone abbreviation",
		}},
		{"time", "America/Los_Angeles", "%a %b %d %T %Z %Y", map[string]string{
			"Thu Feb 03 04:05:06 PST 2022": "2022-02-03T12:05:06Z",
			"Sun Nov 06 01:30:00 PDT 2022": "2022-11-06T08:30:00Z",
			"Sun Nov 06 01:30:00 PST 2022": "2022-11-06T09:30:00Z",
		}},
		{"time", "UTC", "%a %b %d %T %z %Y", map[string]string{
			"Thu Feb 03 04:05:06 +0100 2022": "2022-02-03T03:05:06Z",
		}},
		{"time", "+08:00", "%m/%d/%Y %I:%M %p", map[string]string{
			"3/4/2022 9:05 PM":     "2022-03-04T13:05:00Z",
			"2022-07-03T04:05:06Z": "2022-07-03T04:05:06Z",
			"2/30/2022 9:05 PM":    "not a date in the format",
			"2022-03-04":           "not a date in the format",
		}},
		{"time", "America/Los_Angeles", "", map[string]string{
			"2022-02-03 04:05:06":  "2022-02-03T12:05:06Z",
			"2022-07-03 04:05:06":  "2022-07-03T11:05:06Z",
			"2022-03-13 02:30:00":  "2022-03-13T10:30:00Z", // skipped
			"2022-03-13 03:30:00":  "2022-03-13T10:30:00Z",
			"2022-11-06 01:30:00":  "2022-11-06T08:30:00Z", // repeated
			"2022-11-06 02:00:00":  "2022-11-06T10:00:00Z",
			"2022-07-03T04:05:06Z": "2022-07-03T04:05:06Z",
		}},
		{"time", "+05:30", "", map[string]string{"2022-02-03 05:30:00": "2022-02-03T00:00:00Z"}},
		{
			"time_s", "UTC", "",
			map[string]string{"1500000042.71234": "2017-07-14T02:40:42.71234Z", "9223372036855": "out of range"},
		},
		{"time_ms", "UTC", "", map[string]string{"1500000001250.5": "2017-07-14T02:40:01.2505Z"}},
		{"time_ns", "UTC", "", map[string]string{"1500000001250000999": "2017-07-14T02:40:01.25Z"}},
	} {
		zone, err := parseTimeZone(c.zone, asFlags)
		if err != nil {
			t.Fatal(err)
		}
		for text, want := range c.want {
			micros, err := (&timeParser{unit: timeUnits[c.role], zone: zone, format: c.format}).parse([]byte(text))
			ok := cli.FormatTime(micros) == want
			if err != nil {
				ok = strings.Contains(err.Error(), want)
			}
			if !ok {
				t.Errorf("%s %q in %s: got %s, %v; want %s", c.role, text, c.zone, cli.FormatTime(micros), err, want)
			}
		}
	}
}

func TestDateFormatMustBeComplete(t *testing.T) {
	for format, isValid := range map[dateFormat]bool{
		"%d.%m.%Y": true, "%F %I:%M %p": true, "%m/%d": false, "yyyy-MM-dd": false, "%F %I:%M": false, "%s": false,
	} {
		if err := format.validate(asFlags); (err == nil) != isValid {
			t.Errorf("%s: got %v, want valid = %t", format, err, isValid)
		}
	}
}
