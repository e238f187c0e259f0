package graph

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

const berlinDays = "periods: {step: 1d, keep: 90d, time_zone: Europe/Berlin}"

// readZonedFile returns a schema file with the given entries under time_zones, in which note.views has berlinDays.
func readZonedFile(zones string) (*Schema, error) {
	return ReadSchema(fmt.Appendf(nil, `
time_zones: [%s]
vertices: [{name: note, metrics: [{name: views, %s}]}]
edges: [{name: cites, from: note, to: note}]
`, zones, berlinDays))
}

func putZones(s *Schema, zones string, now int64) (*Schema, error) {
	file, err := readZonedFile(zones)
	if err != nil {
		return nil, err
	}
	return s.SuccessorAt(file, now)
}

// The stored zone comes from a database that lacks summer time, so any use of this machine's database shows.
func TestStoredZoneWinsUntilItIsRefreshed(t *testing.T) {
	s, err := readZonedFile("{name: Europe/Berlin, offsets: 1970-01-01T01:00+01:00}")
	if err != nil {
		t.Fatal(err)
	}
	now := micros(t, "2026-07-10T12:00:00Z")
	wantDays := func(s *Schema, starts ...string) {
		t.Helper()
		exported, err := ParseSchema([]byte(s.YAML()))
		if err != nil {
			t.Fatal(err)
		}
		restored := RestorePlaceholder().ForCluster("new").Restored(mustDecodeSchema(t, string(s.Encode())), now)

		for _, copied := range []*Schema{s, exported, restored} {
			ps := copied.PeriodsOf(1, 1)
			for _, start := range starts {
				if got := ps.Format(ps.PeriodOf(micros(t, start) + 12*time.Hour.Microseconds())); got != start {
					t.Errorf("a day starts at %s, want %s", got, start)
				}
			}
		}
	}

	wantDays(s, "2026-07-11T00:00:00+01:00")
	if same, err := putZones(s, "", now); same != s {
		t.Errorf("a file without offsets changes the schema (error %v)", err)
	}

	const refresh = "{name: Europe/Berlin, refresh: true}"
	refreshed, err := putZones(s, refresh, now)
	if err != nil {
		t.Fatal(err)
	}
	wantDays(refreshed, "2026-07-09T00:00:00+01:00", "2026-07-10T00:00:00+01:00", "2026-07-11T00:00:00+02:00")

	before, after := s.PeriodsOf(1, 1), refreshed.PeriodsOf(1, 1)
	if after.ZoneCode() != before.ZoneCode() || refreshed.IsUnfinished() || refreshed.RisksToPeriods(s) != nil {
		t.Error("a refresh does not keep the periods")
	}
	want := []string{"~ change time zone Europe/Berlin: other offsets from 2026-07-10T13:00:00Z"}
	if got := refreshed.Diff(s); !slices.Equal(got, want) {
		t.Errorf("got the changes %q, want %q", got, want)
	}
	if same, err := putZones(refreshed, refresh, now+day.Microseconds()); same != refreshed {
		t.Errorf("a second refresh changes the schema (error %v)", err)
	}

	// An operator can also write the future, but not the past.
	const edited = "{name: Europe/Berlin, offsets: 1970-01-01T01:00+01:00 2026-08-01T05:00+03:00}"
	future, err := putZones(s, edited, now)
	if err != nil {
		t.Fatal(err)
	}
	wantDays(future, "2026-07-11T00:00:00+01:00", "2026-08-02T00:00:00+03:00")

	_, err = putZones(s, edited, micros(t, "2026-08-05T00:00:00Z"))
	wantSchemaError(t, err, "differ from the stored ones at 2026-08-01T02:00:00Z")
}

func TestCalendarOptionsNeedTheSecondLevel(t *testing.T) {
	const daily = "periods: {step: 1d, keep: 90d}"
	for _, test := range []struct {
		views, ranking string
		level          uint32
	}{
		{daily, "{name: top, metric: views, window: 7d}", 1},
		{daily, "{name: top, metric: views, window: today}", 2},
		{daily, "{name: top, count: published, window: 7d, utc_offset: '+00:00'}", 2},
		{berlinDays, "", 2},
	} {
		s, err := parsePeriodsFile(test.views, "", test.ranking)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.FeatureLevel(); got != test.level {
			t.Errorf("%s %s: got level %d, want %d", test.views, test.ranking, got, test.level)
		}
	}
}

func TestInvalidCalendarOptions(t *testing.T) {
	periods := func(options string) string { return "periods: {keep: 30d, " + options + "}" }
	views := func(options string) string { return "{name: top, metric: views, " + options + "}" }
	edges := func(options string) string { return "{name: top, count: published, " + options + "}" }

	for _, test := range []struct{ views, received, ranking, want string }{
		{periods("step: 1d, time_zone: Berlin"), "", "", "periods.time_zone: unknown time zone"},
		{periods("step: 1d, time_zone: '+01:00'"), "", "", "unknown time zone"},
		{periods("step: 1d, utc_offset: Europe/Berlin"), "", "", "use time_zone"},
		{periods("step: 1d, time_zone: UTC, utc_offset: '+01:00'"), "", "", "exclude each other"},
		{periods("step: 6h, time_zone: Europe/Berlin"), "", "", "1h or whole days"},
		{periods("step: 1h, time_zone: Australia/Lord_Howe"), "", "", "a part of an hour"},
		{periods("step: 1h, time_zone: Asia/Kolkata"), "", views("window: today"), ""},
		{berlinDays, periods("step: 1d, time_zone: Europe/Paris"), "", "same step and time zone"},
		{berlinDays, "", views("window: last_month"), ""},
		{berlinDays, "", views("window: today, time_zone: Asia/Tokyo"), "do not consist of whole periods"},
		{periods("step: 7d"), "", views("window: this_week"), "give the metric a step of 1d"},
		{periods("step: 1h"), "", views("window: this_week, time_zone: Europe/Berlin"), ""},
		{periods("step: 1h"), "", views("window: today, utc_offset: '+05:30'"), "do not consist of whole periods"},
		{periods("step: 1d"), "", views("window: last_month"), "raise its periods.keep to 62d"},
		{"", "", edges("window: week"), "this_week, last_week"},
		{"", "", edges("window: today, week_start: sunday"), "requires the window this_week"},
		{"", "", edges("window: this_week, week_start: sun"), "monday to sunday"},
		{"", "", edges("window: 36h, time_zone: Europe/Berlin"), "whole days"},
		{"", "", edges("time_zone: Europe/Berlin"), "whole days"},
	} {
		_, err := parsePeriodsFile(test.views, test.received, test.ranking)
		if test.want != "" {
			wantSchemaError(t, err, test.want)
		} else if err != nil {
			t.Errorf("%s %s: %v", test.views, test.ranking, err)
		}
	}

	_, err := readZonedFile("{name: UTC}, {name: UTC}")
	wantSchemaError(t, err, "listed twice")

	var many []string
	for i := range maxZones {
		many = append(many, fmt.Sprintf("{name: Zone%d, offsets: 1970-01-01T01:00+01:00}", i))
	}
	_, err = readZonedFile(strings.Join(many, ", "))
	wantSchemaError(t, err, "too many time zones")
}

// In the first hour of a day of 25 hours, one step later is still the same day.
func TestPeriodsThatAreAddedOnALongDay(t *testing.T) {
	const ranking = "{name: top, metric: views, window: yesterday}"
	file, err := parsePeriodsFile(berlinDays, "", ranking)
	if err != nil {
		t.Fatal(err)
	}
	pending, err := periodsFile(t, "", "").Successor(file)
	if err != nil {
		t.Fatal(err)
	}

	s := pending.Confirmed(micros(t, "2026-10-25T00:10:00+02:00"), true)
	if ps := s.PeriodsOf(2, 1); ps.Format(ps.Since) != "2026-10-26T00:00:00+01:00" {
		t.Errorf("the first complete period starts at %s", ps.Format(ps.Since))
	}

	for now, isReady := range map[string]bool{"2026-10-26T23:59:00+01:00": false, "2026-10-27T00:00:00+01:00": true} {
		if err := s.Rankings()[0].CheckReadable(micros(t, now)); (err == nil) != isReady {
			t.Errorf("at %s, the ranking of yesterday has the error %v", now, err)
		}
	}
}
