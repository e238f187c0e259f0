package datasource

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

func TestTimeFormats(t *testing.T) {
	for _, c := range []struct {
		role, zone string
		want       map[string]string // the time, or a part of the error
	}{
		{"time", "UTC", map[string]string{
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
			"Thu Feb 03 04:05:06 GMT 2022":           "2022-02-03T04:05:06Z",
			"Thu Feb 03 04:05:06 +0100 2022":         "2022-02-03T03:05:06Z",
			"Thu Feb 03 04:05:06 PST 2022":           "ambiguous zone abbreviation",
			"03/02/2022 04:05":                       "day or the month",
			"2022-02-30 04:05:06":                    "neither a date",
			"2022-02-03T04:05[Europe/Paris]":         "neither a date",
			"1.5E+15":                                "floating-point",
			"1500000001250000":                       "2017-07-14T02:40:01.25Z",
			"18446744073709551616001500000001250000": "out of range",
		}},
		{"time", "America/Los_Angeles", map[string]string{
			"2022-02-03 04:05:06":          "2022-02-03T12:05:06Z",
			"2022-07-03 04:05:06":          "2022-07-03T11:05:06Z",
			"2022-03-13 02:30:00":          "2022-03-13T10:30:00Z", // skipped
			"2022-03-13 03:30:00":          "2022-03-13T10:30:00Z",
			"2022-11-06 01:30:00":          "2022-11-06T08:30:00Z", // repeated
			"2022-11-06 02:00:00":          "2022-11-06T10:00:00Z",
			"2022-07-03T04:05:06Z":         "2022-07-03T04:05:06Z",
			"Thu Feb 03 04:05:06 PST 2022": "2022-02-03T12:05:06Z",
		}},
		{"time", "+05:30", map[string]string{"2022-02-03 05:30:00": "2022-02-03T00:00:00Z"}},
		{
			"time_s", "UTC",
			map[string]string{"1500000042.71234": "2017-07-14T02:40:42.71234Z", "9223372036855": "out of range"},
		},
		{"time_ms", "UTC", map[string]string{"1500000001250.5": "2017-07-14T02:40:01.2505Z"}},
		{"time_ns", "UTC", map[string]string{"1500000001250000999": "2017-07-14T02:40:01.25Z"}},
	} {
		zone, err := parseTimeZone(c.zone, asFlags)
		if err != nil {
			t.Fatal(err)
		}
		for text, want := range c.want {
			for layout := range dateLayouts { // The result must not depend on the previous row.
				micros, err := (&timeParser{timeUnits[c.role], zone, layout}).parse([]byte(text))
				ok := cli.FormatTime(micros) == want
				if err != nil {
					ok = strings.Contains(err.Error(), want)
				}
				if !ok {
					t.Errorf("%s %q in %s: got %s, %v; want %s",
						c.role, text, c.zone, cli.FormatTime(micros), err, want)
					break
				}
			}
		}
	}
}
