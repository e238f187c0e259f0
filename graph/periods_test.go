package graph

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"
)

// periodsFile returns a schema in which note.views and user.views_received have the given options.
func periodsFile(t *testing.T, views, received string) *Schema {
	t.Helper()
	s, err := parsePeriodsFile(views, received, "")
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func parsePeriodsFile(views, received, rankings string) (*Schema, error) {
	return ParseSchema(fmt.Appendf(nil, `
vertices:
  - {name: user, metrics: [{name: views_received, derived: {sum: views, over: published}, %s}]}
  - {name: note, metrics: [{name: views, %s}]}
edges: [{name: published, from: user, to: note}]
rankings: [%s]
`, received, views, rankings))
}

func micros(t *testing.T, text string) int64 {
	t.Helper()
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		t.Fatal(err)
	}
	return at.UnixMicro()
}

func TestResolveWindow(t *testing.T) {
	s := periodsFile(t, `periods: {step: 1d, keep: 7d, utc_offset: "+08:00"}`, "")
	views, _ := s.Metric(2, "views")
	now := micros(t, "2026-03-10T12:00:00+08:00")

	const fifthOrSixth = "allowed: 2026-03-05T00:00:00+08:00 or 2026-03-06T00:00:00+08:00"
	for _, tc := range []struct{ since, until, want string }{
		{"", "", "2026-03-02T16:00:00Z 2026-03-10T16:00:00Z"},
		{"2026-03-03T12:00:00+08:00", "", "2026-03-03T16:00:00Z 2026-03-10T16:00:00Z"}, // the last seven days
		{"2026-03-04T00:00:00+08:00", "", "2026-03-03T16:00:00Z 2026-03-10T16:00:00Z"},
		{"2026-03-10T11:00:00+08:00", "", "2026-03-09T16:00:00Z 2026-03-10T16:00:00Z"},
		{"2026-03-02T23:59:59+08:00", "", "2026-03-02T16:00:00Z 2026-03-10T16:00:00Z"},
		{"", "2026-03-06T00:00:00+08:00", "2026-03-02T16:00:00Z 2026-03-05T16:00:00Z"},
		{"2026-03-09T00:00:00+08:00", "2026-03-10T12:00:01+08:00", "2026-03-08T16:00:00Z 2026-03-10T16:00:00Z"},
		{"2026-03-05T09:00:00+08:00", "2026-03-07T00:00:00+08:00", fifthOrSixth},
		{"2026-03-05T09:00:00+08:00", "2027-01-01T00:00:00Z", fifthOrSixth},
		{"2026-03-04T00:00:00+08:00", "2026-03-05T00:00:01+08:00", fifthOrSixth},
		{"", "2026-03-05T00:00:00Z", fifthOrSixth},
		{"2026-03-04T00:00:00+08:00", "2026-03-10T11:59:00+08:00", "omit the end"},
		{"2026-03-05T00:00:00+08:00", "2026-03-06T00:00:00+08:00", "2026-03-04T16:00:00Z 2026-03-05T16:00:00Z"},
		{"2026-03-10T00:00:00+08:00", "2027-01-01T00:00:00Z", "2026-03-09T16:00:00Z 2026-03-10T16:00:00Z"},
		{"2026-03-20T00:00:00+08:00", "", "2026-03-19T16:00:00Z 2026-03-19T16:00:00Z"},
		{"2026-03-02T00:00:00+08:00", "", "a time at or after 2026-03-03T00:00:00+08:00"},
		{"", "2026-03-01T00:00:00Z", "keeps its periods for 7d"},
	} {
		w := AllTime()
		if tc.since != "" {
			w.Since = micros(t, tc.since)
		}
		if tc.until != "" {
			w.Until = micros(t, tc.until)
		}

		r, err := views.ResolveWindow(w, now)
		got := fmt.Sprint(r.Since, " ", r.Until)
		if err != nil {
			got = err.Error()
		} else if !views.Periods.Serves(r, now) {
			t.Errorf("a shard does not serve %v", r)
		}
		if !strings.Contains(got, tc.want) {
			t.Errorf("window from %q to %q: got %s, want %s", tc.since, tc.until, got, tc.want)
		}
	}

	if _, err := views.ResolveWindow(Window{Since: math.MinInt64, Until: math.MinInt64}, now); err == nil {
		t.Error("a window that ends before all times was accepted")
	}
}

func TestChangesOfPeriods(t *testing.T) {
	const daily = "periods: {step: 1d, keep: 30d}"
	changed := micros(t, "2026-03-10T12:00:00Z")
	later := micros(t, "2026-03-15T12:00:00Z")

	for _, tc := range []struct {
		name, before, after string
		first               string // five days after the change
		discards            bool
	}{
		{"no change", daily, daily, "2026-02-13T00:00:00Z", false},
		{"added", "", daily, "2026-03-11T00:00:00Z", false},
		{"longer", "periods: {step: 1d, keep: 3d}", daily, "2026-03-07T00:00:00Z", false},
		{"shorter", "periods: {step: 1d, keep: 90d}", daily, "2026-02-13T00:00:00Z", true},
		{"other step", "periods: {step: 1h, keep: 30d}", daily, "2026-03-11T00:00:00Z", true},
		{"other offset", `periods: {step: 1d, keep: 30d, utc_offset: "-03:30"}`, daily, "2026-03-11T00:00:00Z", true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			old := periodsFile(t, tc.before, "")
			file := periodsFile(t, tc.after, tc.after)
			pending, err := old.Successor(file)
			if err != nil {
				t.Fatal(err)
			}
			if got := len(pending.RisksToPeriods(old)) > 0; got != tc.discards {
				t.Errorf("got discards = %v, want %v", got, tc.discards)
			}

			stored, err := DecodeSchema(pending.Encode())
			if err != nil {
				t.Fatal(err)
			}
			confirmed := stored.Confirmed(changed, true)
			exported, err := ParseSchema([]byte(confirmed.YAML()))
			if err != nil {
				t.Fatal(err)
			}

			for _, s := range []*Schema{confirmed, exported} {
				views, _ := s.Metric(2, "views")
				received, _ := s.Metric(1, "views_received")
				for _, m := range []*MetricDef{views, received} {
					if got := m.Periods.First(later).String(); got != tc.first {
						t.Errorf("%s starts at %s, want %s", m.Name, got, tc.first)
					}
				}
			}

			// A shard may adopt a pending schema at any time, so no period after the change is known to be complete.
			if first := stored.PeriodsOf(2, 1).First(later); first < confirmed.PeriodsOf(2, 1).First(later) {
				t.Errorf("the pending periods start at %v", first)
			}
			if again, err := confirmed.Successor(file); again != confirmed || again.WithoutPendingMetrics() != nil {
				t.Errorf("the same file has changed the schema again (error %v)", err)
			}
		})
	}
}

// If Liana replaced the since of a file, a second use of that file would lower it again.
func TestSinceThatCannotHoldIsRefused(t *testing.T) {
	const since = ", since: 2026-03-01}"
	old := periodsFile(t, "periods: {step: 1d, keep: 3d"+since, "")
	for _, changed := range []string{
		"step: 1h, keep: 3d", "step: 1d, keep: 4d", `step: 1d, keep: 3d, utc_offset: "+01:00"`,
	} {
		_, err := old.Successor(periodsFile(t, "periods: {"+changed+since, ""))
		if !errors.Is(err, ErrSchema) || !strings.Contains(err.Error(), "remove it") {
			t.Errorf("%s: got %v, want a refusal", changed, err)
		}

		pending, err := old.Successor(periodsFile(t, "periods: {"+changed+"}", ""))
		if err != nil {
			t.Fatalf("%s without since: %v", changed, err)
		}
		views, _ := pending.Metric(2, "views")
		_, err = views.ResolveWindow(Window{Since: micros(t, "2026-03-02T00:00:00Z"), Until: math.MaxInt64},
			micros(t, "2026-03-10T00:00:00Z"))
		if !strings.Contains(fmt.Sprint(err), "liana cluster status") {
			t.Errorf("%s: got %v, want the remedy for pending periods", changed, err)
		}
	}
}

func TestSumFollowsLoweredSince(t *testing.T) {
	const daily = `periods: {step: 1d, keep: 30d, utc_offset: "+08:00"}`
	pending, err := periodsFile(t, "", "").Successor(periodsFile(t, daily, daily))
	if err != nil {
		t.Fatal(err)
	}
	confirmed := pending.Confirmed(micros(t, "2026-03-10T12:00:00Z"), true)

	// The operator edits the only since in the output of "schema get".
	text := confirmed.YAML()
	file, err := ParseSchema([]byte(strings.Replace(text, "2026-03-10T16:00:00Z", "2026-03-01", 1)))
	if err != nil || strings.Count(text, "since") != 1 {
		t.Fatalf("got the error %v for the schema %s", err, text)
	}
	lowered, err := confirmed.Successor(file)
	if err != nil {
		t.Fatal(err)
	}

	received, _ := lowered.Metric(1, "views_received")
	if got, want := received.Periods.Since.String(), "2026-02-28T16:00:00Z"; got != want {
		t.Errorf("the sum starts at %s, want %s", got, want)
	}
}

func TestInvalidPeriods(t *testing.T) {
	const daily = "periods: {step: 1d, keep: 30d}"
	for _, tc := range []struct{ views, received, ranking, want string }{
		{"periods: {step: 30m, keep: 1d}", "", "", "periods.step"},
		{"periods: {step: 90m, keep: 1d}", "", "", "whole hours"},
		{"periods: {step: 1d}", "", "", "periods.keep"},
		{"periods: {step: 1h, keep: 101d}", "", "", "at most 2400"},
		{`periods: {step: 1d, keep: 1d, utc_offset: "+19:00"}`, "", "", "utc_offset"},
		{"periods: {step: 1d, keep: 1d, since: yesterday}", "", "", "periods.since"},
		{"", daily, "", `needs them in metric "views" too`},
		{daily, "periods: {step: 1d, keep: 31d}", "", "at least the same keep"},
		{"", "", "{name: top, metric: views, window: 7d}", "keeps no periods"},
		{daily, "", "{name: top, metric: views, window: 31d}", "up to 30d"},
		{daily, "", "{name: top, metric: views, window: 36h}", "a multiple of 1d"},
	} {
		_, err := parsePeriodsFile(tc.views, tc.received, tc.ranking)
		if !errors.Is(err, ErrSchema) || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: got %v", tc, err)
		}
	}
}
