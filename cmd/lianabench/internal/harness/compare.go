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

// Comparison is a load that several systems get in turn.
type Comparison struct {
	Name, Description, Unit string
	Rounds                  int
	Load                    measure.Load
	Entries                 []*Entry
}

// Entry is one system in a contest.
type Entry struct {
	Label     string
	System    *System
	Mix       *workload.Mix
	Callers   int
	BatchSize int    // likes a call; up to 1: one
	Salt      uint64 // sets apart entries that write to the same system

	Pool      *Pool // made by compare where there is none yet
	rates     []float64
	total     measure.Result
	serverCPU []float64
	clientCPU []float64
}

// IdleTimeout bounds the pause that a system gets to finish its own work before
// the next one is measured.
const IdleTimeout = 3 * time.Second

// Compare runs a contest: all entries in turn, round by round, and adds the
// result to the report.
func (h *Harness) Compare(ctx context.Context, c *Comparison) error {
	defer func() {
		for _, e := range c.Entries {
			if e.Pool != nil {
				// A session that cannot be closed any more has done its work.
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

// runRound drives one system once.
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
	measure.WaitIdle(e.System.PIDs(), IdleTimeout)
	return nil
}

// result forms the comparison.
func (c *Comparison) result() report.Comparison {
	out := report.Comparison{Name: c.Name, Description: c.Description, Unit: c.Unit, Rounds: c.Rounds}
	for _, e := range c.Entries {
		cell := report.Cell{
			Label: e.Label, Target: e.System.Name(), PerRound: e.rates, Rate: measure.SpreadOf(e.rates),
			Ratio:     measure.RatioOf(c.Entries[0].rates, e.rates),
			ServerCPU: measure.SpreadOf(e.serverCPU).Median, ClientCPU: measure.SpreadOf(e.clientCPU).Median,
			PositiveShare: e.Pool.positiveShare(), PeakResident: e.System.PeakMemory(),
			Calls: e.total.Calls, Errors: e.total.Errors, Missed: e.total.Missed,
		}
		if e.total.FirstError != nil {
			cell.FirstError = e.total.FirstError.Error()
		}
		for kind, h := range e.total.Kinds {
			if len(e.total.Kinds) > 1 {
				cell.Kinds = append(cell.Kinds, report.KindLatency{Kind: workload.Kind(kind).String(), Calls: h.TotalCount(),
					P50: measure.Micros(h, 50), P99: measure.Micros(h, 99)})
			}
		}
		sort.Slice(cell.Kinds, func(i, j int) bool { return cell.Kinds[i].Calls > cell.Kinds[j].Calls })
		cell.Latency = measure.Quantiles(e.total.All())
		out.Cells = append(out.Cells, cell)
	}
	return out
}

// maxPositiveShareGap is how far the shares of "yes" answers may lie apart before the
// systems cannot have held the same data.
const maxPositiveShareGap = 0.1

// addWarnings notes what a reader must know before believing a comparison.
func (h *Harness) addWarnings(c *report.Comparison) {
	for _, cell := range c.Cells {
		if math.Abs(cell.PositiveShare-c.Cells[0].PositiveShare) > maxPositiveShareGap {
			h.Notef("%s: %s answered “yes” to %.0f %% of the questions, %s to %.0f %%; they did not do the same work.",
				c.Name, c.Cells[0].Label, 100*c.Cells[0].PositiveShare, cell.Label, 100*cell.PositiveShare)
		}
		if cell.Rate.Min == 0 {
			h.Notef("%s: %s answered nothing within a round; the rounds are too short for it.", c.Name, cell.Label)
		}
		if cell.Errors > 0 {
			h.Notef("%s: %s failed %d times: %s", c.Name, cell.Label, cell.Errors, cell.FirstError)
		}
	}
}

// MeasureDuring puts so many calls a second on until do returns.
func (h *Harness) MeasureDuring(ctx context.Context, rate float64, callers *Pool, label string, do func(context.Context) error) (*measure.Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var live atomic.Int64
	defer h.Progress.Track(label, &live, 0)()
	return runLoadDuring(ctx, measure.Load{Duration: 2 * time.Second, Rate: rate, Progress: &live}, callers, do)
}

// runLoadDuring puts a load on until do returns, in slices of the load's duration, as nobody
// knows beforehand how long do takes.
func runLoadDuring(ctx context.Context, load measure.Load, callers *Pool, do func(context.Context) error) (*measure.Result, error) {
	total := &measure.Result{}
	done := make(chan error, 1)
	go func() { done <- do(ctx) }()
	for {
		part, err := measure.Run(ctx, load, callers.Workers)
		if err != nil {
			return nil, err
		}
		total.Merge(part)
		load.Seed++
		select {
		case err := <-done:
			return total, err
		default:
		}
	}
}
