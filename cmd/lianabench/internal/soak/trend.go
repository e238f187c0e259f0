package soak

import (
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// A verdict needs a run of minTrendDuration, and minTrendSamples in each third that it compares.
const (
	minTrendDuration = 30 * time.Minute
	minTrendSamples  = 8
)

// maxOtherLoad is the share of the machine's CPU time above which other programs determine the latency.
const maxOtherLoad = 0.15

// A rule decides whether a series levels off. It ignores the first third of the run, in which caches fill.
// The typical value of the last third may exceed that of the middle third by growth or by slack, whichever
// is more.
type rule struct {
	quantile float64 // selects the typical value
	growth   float64 // a fraction of the middle third's value
	slack    float64 // in the unit of the series
}

var (
	memoryRule = rule{quantile: 0.5, growth: 0.1, slack: 16} // MiB
	// Calls that queue up on a busy machine add goroutines and connections. A leak also raises the lower quartile.
	countRule = rule{quantile: 0.25, growth: 0.1, slack: 10}
	// Restarts and scrubs can disturb half of the intervals, so the median would only show in which third
	// they fell. A lasting slowdown also raises the lower quartile.
	latencyRule = rule{quantile: 0.25, growth: 0.5, slack: 1} // milliseconds
	// Programs that share a core's caches can make the same work take half as long again.
	cpuRule = rule{quantile: 0.25, growth: 1}
)

// judge applies the rule to values that are evenly spaced over a run. Zero means that a value is missing.
func (r rule) judge(name string, values []float64, duration time.Duration) report.Trend {
	n := len(values)
	middle, middleOK := r.typical(values[n/3 : 2*n/3])
	last, lastOK := r.typical(values[2*n/3:])
	if duration < minTrendDuration || !middleOK || !lastOK {
		return report.Trend{Name: name, Verdict: report.Unknown}
	}
	limit := middle + max(middle*r.growth, r.slack)
	verdict := report.Level
	if last > limit {
		verdict = report.Growing
	}
	return report.Trend{Name: name, Middle: middle, Last: last, Limit: limit, Verdict: verdict}
}

func (r rule) typical(values []float64) (value float64, ok bool) {
	known := slices.DeleteFunc(slices.Clone(values), func(v float64) bool { return v == 0 })
	if len(known) < minTrendSamples {
		return 0, false
	}
	slices.Sort(known)
	return known[int(r.quantile*float64(len(known)))], true
}

// judgeSpeed judges the p99 of the intervals in which the machine was otherwise quiet. If there are too few
// of those, it judges the survivor's CPU time per call, which does not include the wait for a core.
func judgeSpeed(s *report.Soak, duration time.Duration) report.Trend {
	p99 := make([]float64, len(s.Samples))
	cpu := make([]float64, len(s.Samples))
	disturbed := false
	for i, sample := range s.Samples {
		if sample.OtherLoad > maxOtherLoad {
			disturbed = true
		} else {
			p99[i] = sample.P99 / 1000
		}
		if sample.Rate > 0 {
			cpu[i] = sample.Process(s.Survivor).Cores / sample.Rate * 1e6
		}
	}

	latency := latencyRule.judge("p99 (ms)", p99, duration)
	if latency.Verdict == report.Unknown && disturbed {
		return cpuRule.judge(s.Survivor+" CPU per call (µs), as the machine was too busy for p99", cpu, duration)
	}
	return latency
}

// judgeTrends judges the speed, and the resources of the survivor, the backup service and the gateways.
func judgeTrends(s *report.Soak, duration time.Duration) []report.Trend {
	trends := []report.Trend{judgeSpeed(s, duration)}

	for _, name := range append([]string{s.Survivor, target.BackupService}, s.Gateways...) {
		var memory, files, goroutines []float64
		for _, sample := range s.Samples {
			p := sample.Process(name)
			memory = append(memory, float64(p.Resident)/(1<<20))
			files = append(files, float64(p.OpenFiles-p.OpenTables)) // Compactions change the number of tables.
			goroutines = append(goroutines, float64(p.Goroutines))
		}

		trends = append(trends,
			memoryRule.judge(name+" memory (MiB)", memory, duration),
			countRule.judge(name+" open files", files, duration))
		if name != target.BackupService {
			trends = append(trends, countRule.judge(name+" goroutines", goroutines, duration))
		}
	}
	return trends
}
