package harness

import (
	"context"
	"fmt"
	"math"
	"sort"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// Comparison describes a load that is applied to several systems in alternating rounds.
type Comparison struct {
	Name, Description, Unit string
	Rounds                  int
	Load                    measure.Load
	Entries                 []*Entry
	// Timeline, if true, adds the results of each round to the report. If only one system is
	// measured, it also removes the pauses between rounds.
	Timeline bool
}

// Entry is one system and its workload in a Comparison.
type Entry struct {
	Label     string
	System    *System
	Mix       *workload.Mix
	Callers   int
	BatchSize int    // likes per call; 0 or 1 disables batching
	Salt      uint64 // varies the operations of entries that write to the same system

	Pool      *Pool // if nil, Compare creates it from the fields above
	rates     []float64
	total     measure.Result
	timeline  []report.Interval
	serverCPU []float64
	clientCPU []float64
}

// IdleTimeout limits the wait for a system's background work before the next measurement.
const IdleTimeout = 3 * time.Second

// Compare runs every entry once per round, adds the result to the report and closes the pools.
func (h *Harness) Compare(ctx context.Context, c *Comparison) error {
	defer func() {
		for _, e := range c.Entries {
			if e.Pool != nil {
				// An error here does not affect the results.
				_ = e.Pool.Close()
			}
		}
	}()
	for _, e := range c.Entries {
		var err error
		if e.Pool != nil {
			continue
		}
		if e.Pool, err = NewPool(ctx, e.System, e.Mix, e.Callers, e.BatchSize, e.Salt); err != nil {
			return err
		}
	}
	for round := range c.Rounds {
		for _, e := range c.Entries {
			if err := h.runRound(ctx, c, e, round); err != nil {
				return fmt.Errorf("%s, %s: %w", c.Name, e.Label, err)
			}
		}
	}
	result := c.result()
	h.Report.Loads = append(h.Report.Loads, result)
	h.addWarnings(&result)
	return nil
}

// runRound runs one benchmark round against the system of e and accumulates the results.
func (h *Harness) runRound(ctx context.Context, c *Comparison, e *Entry, round int) error {
	var live atomic.Int64
	load := c.Load
	load.Progress, load.Seed = &live, h.Config.Seed+uint64(round)
	stop := h.Progress.Track(fmt.Sprintf("%s · %s · round %d/%d", c.Name, e.Label, round+1, c.Rounds), &live, 0)
	server, client, start := measure.UsageOf(e.System.PIDs()...).CPU, measure.SelfCPU(), time.Now()
	r, err := measure.Run(ctx, load, e.Pool.Workers)
	elapsed := time.Since(start).Seconds()
	e.serverCPU = append(e.serverCPU, (measure.UsageOf(e.System.PIDs()...).CPU-server).Seconds()/elapsed)
	e.clientCPU = append(e.clientCPU, (measure.SelfCPU()-client).Seconds()/elapsed)
	stop()
	if err != nil {
		return err
	}
	e.rates = append(e.rates, r.Rate())
	e.total.Merge(r)
	h.Progress.Logf("%s · %s · round %d/%d: %s %s/s, p99 %s", c.Name, e.Label, round+1, c.Rounds,
		report.Number(r.Rate()), c.Unit, report.Micros(measure.Micros(r.All(), 99)))
	if c.Timeline {
		e.timeline = append(e.timeline, report.Interval{End: e.total.Elapsed.Seconds(), Rate: r.Rate(),
			P99: measure.Micros(r.All(), 99), Resident: measure.UsageOf(e.System.PIDs()...).Resident})
	}
	if !c.Timeline || len(c.Entries) > 1 {
		measure.WaitIdle(e.System.PIDs(), IdleTimeout)
	}
	return nil
}

func (c *Comparison) result() report.Comparison {
	out := report.Comparison{Name: c.Name, Description: c.Description, Unit: c.Unit, Rounds: c.Rounds}
	for _, e := range c.Entries {
		cell := report.Cell{
			Label: e.Label, Target: e.System.Name(), PerRound: e.rates, Rate: measure.SpreadOf(e.rates),
			Ratio:     measure.RatioOf(c.Entries[0].rates, e.rates),
			ServerCPU: measure.SpreadOf(e.serverCPU).Median, ClientCPU: measure.SpreadOf(e.clientCPU).Median,
			PositiveShare: e.Pool.positiveShare(), PeakResident: e.System.PeakMemory(),
			Calls: e.total.Calls, Errors: e.total.Errors, Missed: e.total.Missed, Timeline: e.timeline,
		}
		if e.total.FirstError != nil {
			cell.FirstError = e.total.FirstError.Error()
		}
		for kind, h := range e.total.Kinds {
			if len(e.total.Kinds) > 1 {
				cell.Kinds = append(cell.Kinds,
					report.KindLatency{Kind: workload.Kind(kind).String(), Calls: h.TotalCount(),
						P50: measure.Micros(h, 50), P99: measure.Micros(h, 99)})
			}
		}
		sort.Slice(cell.Kinds, func(i, j int) bool { return cell.Kinds[i].Calls > cell.Kinds[j].Calls })
		cell.Latency = measure.Quantiles(e.total.All())
		out.Cells = append(out.Cells, cell)
	}
	return out
}

// maxPositiveShareGap is the largest plausible difference in PositiveShare between systems that hold the
// same data. PositiveShare is the fraction of lookups and writes that found or changed an edge.
const maxPositiveShareGap = 0.1

// addWarnings notes conditions that make a comparison unreliable.
func (h *Harness) addWarnings(c *report.Comparison) {
	for _, cell := range c.Cells {
		if math.Abs(cell.PositiveShare-c.Cells[0].PositiveShare) > maxPositiveShareGap {
			h.Notef("%s: %s found or changed an edge in %.0f%% of its lookups and writes, but %s did in %.0f%%, "+
				"so they did different work.",
				c.Name, c.Cells[0].Label, 100*c.Cells[0].PositiveShare, cell.Label, 100*cell.PositiveShare)
		}
		if cell.Rate.Min == 0 {
			h.Notef("%s: %s completed no calls in one round; use longer rounds.", c.Name, cell.Label)
		}
		if cell.Errors > 0 {
			h.Notef("%s: %s failed %d times: %s", c.Name, cell.Label, cell.Errors, cell.FirstError)
		}
	}
}
