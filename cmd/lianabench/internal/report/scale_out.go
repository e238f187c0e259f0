package report

import (
	"fmt"
	"maps"
	"slices"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
)

// ScaleOutRow holds the results of one layout at saturation. Its times are those of machines with one core.
type ScaleOutRow struct {
	Layout string `json:"layout"`
	Mix    string `json:"mix"`
	Store  string `json:"store"`
	// PerRound holds the calls per second of each round. Rate is that of all rounds together.
	PerRound []float64 `json:"per_round"`
	Rate     float64   `json:"calls_per_second"`
	// These fields divide PerRound, Rate and the CPU time of storage by those of three storage nodes alone.
	Ratio           measure.Spread `json:"ratio"`
	OverallRatio    float64        `json:"overall_ratio"`
	StorageCPURatio float64        `json:"storage_cpu_ratio"`
	// CPU holds the microseconds per call of each tier.
	CPU map[string]float64 `json:"cpu_us"`
	// Busy holds the share of its quota that the busiest server used, overall and in each role. It also holds the
	// load generator's share of a real core, and the share of the whole machine that was in use.
	Busy   map[string]float64 `json:"busy_percent"`
	Events map[string]float64 `json:"events_per_call"`
	// CachedPages is the share of the pages that read nothing from storage. It is nil if no node counted pages.
	CachedPages *float64 `json:"cached_pages_percent,omitempty"`
	// Errors counts the failed calls, including those of the warm-up.
	Errors     int64  `json:"errors"`
	FirstError string `json:"first_error,omitempty"`
}

func (t *tableWriter) writeScaleOut(rows []ScaleOutRow) {
	var lines []string
	for _, r := range rows {
		cached := "unknown"
		if r.CachedPages != nil {
			cached = fmt.Sprintf("%.1f%%", *r.CachedPages)
		}
		lines = append(lines, fmt.Sprintf("%s\t%s\t%s\t%s\t%s\t%.2f\t%.2f\t%s\t%d", r.Layout, r.Mix, r.Store,
			Number(r.Rate), formatSpread(r.Ratio), r.OverallRatio, r.StorageCPURatio, cached, r.Errors))
	}

	t.writeTable("Throughput at saturation", "layout\tmix\tstore\tcalls/s\tto alone, by round\toverall\t"+
		"storage CPU to alone\tpages without storage\tfailed calls", lines)
	t.writeByLayout("CPU per call (µs)", "%.1f", rows, func(r ScaleOutRow) map[string]float64 { return r.CPU })
	t.writeByLayout("Busy", "%.0f%%", rows, func(r ScaleOutRow) map[string]float64 { return r.Busy })
	t.writeByLayout("Events per call", "%.3f", rows, func(r ScaleOutRow) map[string]float64 { return r.Events })
}

// writeByLayout writes a table with a column for each layout, and a line for each key of a field.
func (t *tableWriter) writeByLayout(
	title, format string, rows []ScaleOutRow, field func(ScaleOutRow) map[string]float64,
) {
	header := ""
	all := map[string]float64{}
	for _, r := range rows {
		header += "\t" + r.Layout
		maps.Copy(all, field(r))
	}

	lines := slices.Sorted(maps.Keys(all))
	for i, key := range lines {
		for _, r := range rows {
			cell := "–"
			if value, ok := field(r)[key]; ok {
				cell = fmt.Sprintf(format, value)
			}
			lines[i] += "\t" + cell
		}
	}
	t.writeTable(title, header, lines)
}
