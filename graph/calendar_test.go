package graph_test

import (
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
)

const oneDay = 24 * time.Hour

// loadZone returns a zone after a round trip through its stored form, and the same zone from package time.
func loadZone(t *testing.T, name string) (*graph.Zone, *time.Location) {
	t.Helper()
	loaded, err := graph.LoadZone(name)
	if err != nil {
		t.Fatal(err)
	}
	zone, err := graph.ParseZone(name, loaded.Offsets())
	if err != nil {
		t.Fatal(err)
	}
	location, err := time.LoadLocation(name)
	if err != nil {
		t.Fatal(err)
	}
	return zone, location
}

// The model walks through a year, and starts a period whenever package time shows a date that it has not shown before.
func TestCalendarFollowsTheDatesOfItsZone(t *testing.T) {
	for _, test := range []struct {
		zone string
		year int
	}{
		{"Europe/Berlin", 2026},
		{"Europe/Berlin", 2096},
		{"Australia/Lord_Howe", 2026}, // Summer time adds half an hour.
		{"America/Santiago", 2026},    // It skips midnight.
		{"America/Havana", 2026},      // Midnight happens twice.
		{"America/St_Johns", 2006},    // The clocks return to the previous date.
		{"Pacific/Apia", 2011},        // It skips December 30.
		{"Asia/Kolkata", 2026},
	} {
		zone, location := loadZone(t, test.zone)
		days := graph.Calendar{Step: oneDay, Zone: zone}

		start := time.Date(test.year, time.January, 5, 0, 0, 0, 0, location)
		first := days.PeriodOf(start.UnixMicro())
		date, count := start.Format(time.DateOnly), 0
		for at := start; at.Year() == test.year || at.YearDay() < 5; at = at.Add(30 * time.Minute) {
			if shown := at.Format(time.DateOnly); shown > date {
				if got := days.Next(days.PeriodOf(start.UnixMicro())); got.Micros() != at.UnixMicro() {
					t.Fatalf("%s: the day from %v ends at %v, want %v", test.zone, start, got, at)
				}
				midnight, _ := time.Parse(time.DateOnly, shown)
				if got := days.TimeOf(midnight); got != at.UnixMicro() {
					t.Fatalf("%s: TimeOf(%s) = %v, want %v", test.zone, shown, days.Local(got), at)
				}
				date, start = shown, at
				count++
			}

			p := days.PeriodOf(at.UnixMicro())
			if p.Micros() != start.UnixMicro() || days.Format(p) != start.Format(time.RFC3339) {
				t.Fatalf("%s: PeriodOf(%v) = %s, want %v", test.zone, at, days.Format(p), start)
			}
			if got := days.Len(graph.PeriodRange{Since: first, Until: p}); got != count {
				t.Fatalf("%s: %d days before %v, want %d", test.zone, got, at, count)
			}
		}
	}
}

func TestInvalidZones(t *testing.T) {
	for _, name := range []string{"", "Local", "Berlin", "+01:00"} {
		if _, err := graph.LoadZone(name); err == nil || !strings.Contains(err.Error(), "such as Europe/Berlin") {
			t.Errorf("LoadZone(%q) = %v, want an error with an example", name, err)
		}
	}

	for offsets, want := range map[string]string{
		" ":                      "has no offsets",
		"2026-03-29":             "invalid change",
		"2026-03-29T03:00+19:00": "invalid change",
		"2026-03-29T03:00+02:00 2026-03-29T02:00+01:00": "ascending order",
	} {
		if _, err := graph.ParseZone("Test", offsets); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseZone(%q) = %v, want %q", offsets, err, want)
		}
	}
}
