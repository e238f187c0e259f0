// Package report defines the results of a benchmark run and writes them as text tables or JSON.
package report

import (
	"encoding/json"
	"io"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
)

// Report holds the results of one run. Unless a unit is given, rates are per second, latencies are
// in microseconds and sizes are in bytes.
type Report struct {
	Title    string          `json:"title"`
	Command  string          `json:"command"`
	Started  time.Time       `json:"started"`
	Seconds  float64         `json:"seconds"`
	Machine  measure.Machine `json:"machine"`
	Metrics  []Metric        `json:"metrics,omitempty"`
	Loads    []Comparison    `json:"loads,omitempty"`
	Matrix   []MatrixRow     `json:"matrix,omitempty"`
	ScaleOut []ScaleOutRow   `json:"scale_out,omitempty"`
	Soak     *Soak           `json:"soak,omitempty"`
	Systems  []System        `json:"systems,omitempty"`
	Notes    []string        `json:"notes,omitempty"`
}

// Metric is a named result that is not part of a comparison, such as the failover time.
type Metric struct {
	Name  string         `json:"name"`
	Unit  string         `json:"unit"`
	Value measure.Spread `json:"value"`
}

// System describes a system under test.
type System struct {
	Name     string   `json:"name"`
	Settings []string `json:"settings"`
	// PeakResident is the peak memory usage over the whole run.
	PeakResident uint64 `json:"peak_resident_bytes,omitempty"`
}

// Comparison holds the results of several systems under the same load.
type Comparison struct {
	Name        string `json:"name"`
	Description string `json:"description"`
	Unit        string `json:"unit"` // unit of work, such as "likes" or "lookups"
	Rounds      int    `json:"rounds"`
	Cells       []Cell `json:"cells"`
	// Ratios compares each cell with each later one.
	Ratios []Ratio `json:"ratios,omitempty"`
}

// Ratio holds the results of one system divided by those of another, computed for each round.
type Ratio struct {
	Name      string         `json:"name"`
	Rate      measure.Spread `json:"rate"`
	ServerCPU measure.Spread `json:"server_cpu_per_call"`
	ClientCPU measure.Spread `json:"client_cpu_per_call"`
	P999      measure.Spread `json:"p99_9"`
}

// SetRatios computes Ratios from the rounds of the cells.
func (c *Comparison) SetRatios() {
	c.Ratios = nil
	for i, a := range c.Cells {
		for _, b := range c.Cells[i+1:] {
			c.Ratios = append(c.Ratios, Ratio{
				Name:      a.Label + " / " + b.Label,
				Rate:      measure.RatioOf(a.PerRound, b.PerRound),
				ServerCPU: measure.RatioOf(a.ServerCPUPerRound, b.ServerCPUPerRound),
				ClientCPU: measure.RatioOf(a.ClientCPUPerRound, b.ClientCPUPerRound),
				P999:      measure.RatioOf(a.P999PerRound, b.P999PerRound),
			})
		}
	}
}

// Cell holds the results of one system in a Comparison.
type Cell struct {
	Label  string `json:"label"`
	Target string `json:"target"`
	// PerRound holds the throughput of each round. Rate is their median and range.
	PerRound []float64      `json:"per_round"`
	Rate     measure.Spread `json:"rate"`
	// CallRate is the median number of calls per second.
	CallRate float64            `json:"calls_per_second"`
	Latency  []measure.Quantile `json:"latency"`
	Kinds    []KindLatency      `json:"kinds,omitempty"`
	// ServerCPU and ClientCPU are CPU times per call. ServerCPU covers all of the system's processes,
	// and includes the background work that follows a round.
	ServerCPU measure.Spread `json:"server_cpu_us"`
	ClientCPU measure.Spread `json:"client_cpu_us"`
	// These fields hold the CPU times and the 99.9th percentile of the latency in each round.
	ServerCPUPerRound []float64 `json:"server_cpu_us_per_round"`
	ClientCPUPerRound []float64 `json:"client_cpu_us_per_round"`
	P999PerRound      []float64 `json:"p99_9_us_per_round"`
	// Events holds the means per call over all rounds and the background work that follows them.
	Events Events `json:"events_per_call"`
	// PositiveShare is the fraction of lookups and writes that found or changed an edge. It is
	// similar for systems that hold the same data.
	PositiveShare float64 `json:"positive_share"`
	PeakResident  uint64  `json:"peak_resident_bytes,omitempty"`
	Calls         int64   `json:"calls"`
	Errors        int64   `json:"errors,omitempty"`
	FirstError    string  `json:"first_error,omitempty"`
	Missed        int64   `json:"missed,omitempty"`
}

// Events counts the work of a system's storage. Only Liana reports the first four fields, which
// cover the Pebble stores that hold its state.
type Events struct {
	Blocks      float64 `json:"blocks"`
	FileBlocks  float64 `json:"blocks_from_files"`
	Flushed     float64 `json:"flushed_bytes"`
	Compacted   float64 `json:"compacted_bytes"`
	DiskRead    float64 `json:"disk_read_bytes"`
	DiskWritten float64 `json:"disk_written_bytes"`
}

// Add adds the counts of o, multiplied by factor.
func (e *Events) Add(o Events, factor float64) {
	e.Blocks += factor * o.Blocks
	e.FileBlocks += factor * o.FileBlocks
	e.Flushed += factor * o.Flushed
	e.Compacted += factor * o.Compacted
	e.DiskRead += factor * o.DiskRead
	e.DiskWritten += factor * o.DiskWritten
}

// KindLatency is the latency of one kind of operation in a mixed workload.
type KindLatency struct {
	Kind  string  `json:"kind"`
	Calls int64   `json:"calls"`
	P50   float64 `json:"p50_us"`
	P99   float64 `json:"p99_us"`
}

// Quantile returns the latency at a percentile, or 0 if that percentile was not recorded.
func (c *Cell) Quantile(percent float64) float64 {
	for _, q := range c.Latency {
		if q.Percent == percent {
			return q.Micros
		}
	}
	return 0
}

// WriteJSON writes the report as one indented document.
func (r *Report) WriteJSON(w io.Writer) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(r)
}
