package soak

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/report"
)

func TestRulesTellGrowthFromNoise(t *testing.T) {
	// during returns a series that is usual, except from one minute until another.
	during := func(from, until, value, usual int) func(int) int {
		return func(minute int) int {
			if minute >= from && minute < until {
				return value
			}
			return usual
		}
	}
	for _, c := range []struct {
		name    string
		rule    rule
		minutes int
		value   func(minute int) int
		want    report.Verdict
	}{
		{"cache that fills", memoryRule, 60, func(m int) int { return min(100+20*m, 500) }, report.Level},
		{"garbage collection", memoryRule, 60, func(m int) int { return 300 + m%3*100 }, report.Level},
		{"memory leak", memoryRule, 60, func(m int) int { return 300 + 3*m }, report.Growing},
		{"late jump", memoryRule, 60, during(48, 60, 400, 300), report.Growing},
		{"leak of one per minute", countRule, 60, func(m int) int { return 100 + m }, report.Growing},
		{"a few more files", countRule, 60, during(40, 60, 15, 10), report.Level},
		{"scrub", latencyRule, 60, during(42, 54, 200, 10), report.Level},
		{"lasting slowdown", latencyRule, 60, during(40, 60, 16, 10), report.Growing},
		{"short run", memoryRule, 29, func(int) int { return 300 }, report.Unknown},
		{"no samples", memoryRule, 0, nil, report.Unknown},
		{"process that died", memoryRule, 60, during(45, 60, 0, 300), report.Unknown},
	} {
		var values []float64
		for minute := range c.minutes {
			values = append(values, float64(c.value(minute)))
		}
		if got := c.rule.judge(c.name, values, time.Duration(c.minutes)*time.Minute); got.Verdict != c.want {
			t.Errorf("got %+v, want %s", got, c.want)
		}
	}
}

func TestTrendsFollowTheSurvivorAndTheGateways(t *testing.T) {
	s := &report.Soak{Survivor: "node-2", Gateways: []string{"gateway"}}
	for minute := range 60 {
		s.Samples = append(s.Samples, report.SoakSample{P99: 5000, Processes: []report.ProcessSample{
			{Name: "node-1", Resident: 1 << 30, OpenFiles: 50, Goroutines: 100 + minute%10},
			{Name: "node-2", Resident: 1 << 30, OpenFiles: 50 + minute, OpenTables: minute, Goroutines: 100 + minute},
			{Name: "backup", Resident: 1 << 20, OpenFiles: 10},
			{Name: "gateway", Resident: 1 << 30, OpenFiles: 10 + minute, Goroutines: 100},
		}})
	}
	s.Trends = judgeTrends(s, time.Hour)
	_, err := (&run{report: s}).checkTrends(t.Context())
	if want := "node-2 goroutines: growing\ngateway open files: growing"; err == nil || err.Error() != want {
		t.Errorf("got the error %v, want %q", err, want)
	}
}

func TestKillsFallInTheMiddleOfEachPeriod(t *testing.T) {
	p := Plan{Duration: time.Hour, Interval: time.Minute, KillEvery: 10 * time.Minute}
	var got []int
	for n := 1; n <= p.samples(); n++ {
		if p.killsAfter(n) {
			got = append(got, n)
		}
	}
	if want := []int{5, 15, 25, 35, 45, 55}; !slices.Equal(got, want) {
		t.Errorf("kills after the minutes %v, want %v", got, want)
	}
	if got := p.plannedKills(); got != 6 {
		t.Errorf("plannedKills = %d, want 6", got)
	}
}

func TestScrubsLeaveTheLastThirdQuiet(t *testing.T) {
	for _, c := range []struct {
		name           string
		duration, want time.Duration
	}{
		{"a run without trends needs an early scrub", 2 * time.Minute, 30 * time.Second},
		{"the shortest run with trends has one scrub", minTrendDuration, time.Hour},
		{"the default run has one scrub", time.Hour, time.Hour},
		{"a long run repeats the scrub", 8 * time.Hour, 2 * time.Hour},
	} {
		if got := (Plan{Duration: c.duration}).scrubInterval(); got != c.want {
			t.Errorf("%s: got the interval %v, want %v", c.name, got, c.want)
		}
	}
}

func TestEveryPlannedKillMustHitALeader(t *testing.T) {
	hit := report.Kill{Leader: true, Recovery: 1}
	for _, c := range []struct {
		name  string
		kills []report.Kill
		want  string
	}{
		{"complete", []report.Kill{hit, hit}, ""},
		{"missing kill", []report.Kill{hit}, "only 1 of 2"},
		{"no election", []report.Kill{hit, {Recovery: 1}}, "only 1 of 2"},
		{"no recovery", []report.Kill{hit, {Leader: true}}, "only 1 of 2"},
	} {
		_, err := verifyKills(c.kills, 2)
		checkError(t, c.name, err, c.want)
	}
}

func TestSpeedIsJudgedWithoutOtherPrograms(t *testing.T) {
	for _, c := range []struct {
		name string
		// From this minute on, the samples have the following values.
		from             int
		otherLoad, cores float64
		series           string
		want             report.Verdict
	}{
		{"slowdown on a quiet machine", 40, 0, 0.1, "p99 (ms)", report.Growing},
		{"busy for a while", 49, 0.8, 0.1, "p99 (ms)", report.Level},
		{"busy for the last third", 40, 0.8, 0.15, "node-1 CPU", report.Level},
		{"slowdown on a busy machine", 40, 0.8, 0.3, "node-1 CPU", report.Growing},
	} {
		s := &report.Soak{Survivor: "node-1"}
		for minute := range 60 {
			sample := report.SoakSample{Rate: 100, P99: 5000}
			sample.Processes = []report.ProcessSample{{Name: "node-1", Cores: 0.1}}
			if minute >= c.from {
				sample.P99 = 90_000
				sample.OtherLoad = c.otherLoad
				sample.Processes[0].Cores = c.cores
			}
			s.Samples = append(s.Samples, sample)
		}

		if got := judgeSpeed(s, time.Hour); got.Verdict != c.want || !strings.HasPrefix(got.Name, c.series) {
			t.Errorf("%s: got %+v, want %s for %s", c.name, got, c.want, c.series)
		}
	}
}

func TestACleanScrubMustRunUnderLoad(t *testing.T) {
	clean := scrub{start: 110, end: 120, succeeded: true}
	for _, c := range []struct {
		name     string
		scrubs   []scrub
		repaired float64
		want     string
	}{
		{"clean", []scrub{clean}, 0, ""},
		{"never ran", nil, 0, "no scrub"},
		{"began during the setup", []scrub{{start: 90, end: 120, succeeded: true}}, 0, "no scrub"},
		{"skipped items", []scrub{{start: 110, end: 120}}, 0, "no scrub"},
		{"repaired a fault", []scrub{clean}, 1, "1 faults"},
		{"left faults earlier", []scrub{{start: 101, end: 105, faults: 2}, clean}, 0, "2 faults"},
	} {
		m := &monitor{start: time.Unix(100, 0), scrubs: c.scrubs, counters: map[int]counters{1: {repaired: c.repaired}}}
		_, err := m.checkScrubs(t.Context())
		checkError(t, c.name, err, c.want)
	}
}
