package harness

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// Comparison describes a load that is applied to several systems in alternating rounds.
type Comparison struct {
	Name, Description, Unit string
	Rounds                  int
	Load                    measure.Load
	Entries                 []*Entry
	// Equalize is for workloads that only add likes. Before each round, it adds likes to the slower
	// systems until they hold as many as the fastest. It also makes the calls that choose a pool size
	// count toward Load.Count.
	Equalize bool
}

// Entry is one system and its workload in a Comparison.
type Entry struct {
	Label     string
	System    *System
	Mix       *workload.Mix
	Callers   int
	BatchSize int    // likes per call; 0 or 1 disables batching
	Salt      uint64 // varies the operations of entries that write to the same system
	Cold      bool   // drop the system's files from the file cache once per second during its rounds
	Evicted   bool   // drop them only once, before each round

	Pool      *Pool // if nil, Compare creates it from the fields above
	rates     []float64
	total     measure.Result
	callRates []float64
	serverCPU []float64 // microseconds per call in each round
	clientCPU []float64
	p999      []float64
	java      *javaPool     // makes the measured calls of a "+java" system
	events    report.Events // sums over the rounds
	issued    int64         // all calls so far, including unmeasured ones
}

// A Turn is the request of a process for the next step of a comparison that spans several processes.
type Turn struct {
	Alone  bool  `json:"alone"`  // the other processes must wait during the step
	Issued int64 `json:"issued"` // the calls that the process has sent so far
}

// idleTimeout limits the wait for a system's background work before the next measurement.
const idleTimeout = time.Minute

// These salts select operations that differ from the measured ones.
const (
	verifySalt   = 100
	equalizeSalt = 101 // plus the round
	ageSalt      = 2000
	filterSalt   = 2001 // plus the burst
)

// Compare runs every entry once per round, adds the result to the report and closes the pools.
func (h *Harness) Compare(ctx context.Context, c *Comparison) error {
	defer func() {
		for _, e := range c.Entries {
			if e.Pool != nil {
				// An error here does not affect the results.
				_ = e.Pool.Close()
			}
			if e.java != nil {
				e.java.driver.Close()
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

	if _, err := h.awaitTurn(c, true); err != nil {
		return err
	}
	for _, e := range c.Entries {
		if err := h.warmUp(ctx, c, e); err != nil {
			return fmt.Errorf("%s, %s: %w", c.Name, e.Label, err)
		}
	}

	for round := range c.Rounds {
		if err := h.equalize(ctx, c, round); err != nil {
			return err
		}
		if _, err := h.awaitTurn(c, true); err != nil {
			return err
		}
		for _, e := range c.Entries {
			if err := h.runRound(ctx, c, e, round); err != nil {
				return fmt.Errorf("%s, %s: %w", c.Name, e.Label, err)
			}
		}
	}

	h.AddComparison(c.result())

	if _, err := h.awaitTurn(c, false); err != nil {
		return err
	}
	for _, e := range c.Entries {
		if slices.Contains([]string{"example", "app", "counters"}, e.Mix.Name) {
			if err := e.Verify(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// awaitTurn ends a step of the comparison, and waits until the next one may start. If that step measures something,
// no other process may run during it. awaitTurn returns the highest number of calls that any system has received.
func (h *Harness) awaitTurn(c *Comparison, measures bool) (most int64, _ error) {
	for _, e := range c.Entries {
		most = max(most, e.issued)
	}
	if h.Turns == nil {
		return most, nil
	}
	return h.Turns(Turn{Alone: measures, Issued: most})
}

// warmUp fills the caches of a system that has initial data, and tunes its client.
func (h *Harness) warmUp(ctx context.Context, c *Comparison, e *Entry) (err error) {
	if err := e.System.prepare(ctx); err != nil {
		return err
	}

	// Besides checking the load, this waits until Liana has computed the totals and the ranking.
	if e.Mix.IsExample() {
		if err := e.Verify(ctx); err != nil {
			return err
		}
	}

	if e.Cold { // A system that waits for the disk needs more connections.
		stop := keepCold(e.System.Dir)
		defer func() { err = errors.Join(err, stop()) }()
	}

	if target.HasOption(e.Label, "java") {
		return h.startJava(ctx, e)
	}

	trial := min(c.Load.Duration/10, time.Second)
	hasData := e.Mix.Graph != nil
	if hasData && c.Load.Warmup > 0 { // Without a warm-up, the first round measures a start.
		load := measure.Load{Duration: 5 * trial, Count: c.Load.Count}
		if _, err := measure.Run(ctx, load, e.Pool.Workers); err != nil {
			return err
		}
	}
	return h.tune(ctx, c, e)
}

// equalize implements Comparison.Equalize.
func (h *Harness) equalize(ctx context.Context, c *Comparison, round int) error {
	most, err := h.awaitTurn(c, false)
	if err != nil {
		return err
	}

	for _, e := range c.Entries {
		if !c.Equalize || e.issued == most {
			continue
		}

		var op workload.Op
		n := int(most-e.issued) * max(e.BatchSize, 1)
		stream := e.Mix.Stream(0, 1, equalizeSalt+uint64(round))
		_, elapsed, err := h.Fill(ctx, e.System, n, workload.Repeat(n, func(int) workload.Edge {
			stream.Next(&op)
			return op.Edge
		}))
		if err != nil {
			return err
		}

		h.Progress.Logf("%s · caught up by %s likes in %.1f s", e.Label, report.Number(float64(n)), elapsed.Seconds())
		e.issued = most
		measure.WaitIdle(e.System.PIDs(), idleTimeout)
	}
	return nil
}

// prepare does the system's unmeasured work before a round.
func (s *System) prepare(ctx context.Context) error {
	if p, ok := s.Server.(target.Preparer); ok {
		return p.Prepare(ctx)
	}
	return nil
}

// runRound runs one benchmark round against the system of e and accumulates the results.
func (h *Harness) runRound(ctx context.Context, c *Comparison, e *Entry, round int) error {
	if err := e.System.prepare(ctx); err != nil {
		return err
	}
	eventsBefore, err := e.System.events(ctx)
	if err != nil {
		return err
	}

	var live atomic.Int64
	load := c.Load
	load.Progress = &live
	if c.Equalize && load.Count > 0 && round == 0 {
		load.Count = max(load.Count-e.issued, 1)
	}

	label := fmt.Sprintf("%s · %s · round %d/%d", c.Name, e.Label, round+1, c.Rounds)
	if e.Evicted {
		if err := evict(e.System.Dir); err != nil {
			return err
		}
	}

	stopEvicting := func() error { return nil }
	if e.Cold {
		stopEvicting = keepCold(e.System.Dir)
	}
	stop := h.Progress.Track(label, &live, 0)
	finishProfile := h.profileRound(ctx, c, e, round)
	before := measure.UsageOf(e.System.PIDs()...).CPU
	r, client, err := e.run(ctx, load)
	stop()
	if err := errors.Join(err, stopEvicting(), finishProfile()); err != nil {
		return err
	}

	if !measure.WaitIdle(e.System.PIDs(), idleTimeout) {
		h.Notef("%s: the system was still busy after %v, and may have slowed the next one.", label, idleTimeout)
	}

	perCall := func(d time.Duration) float64 { return d.Seconds() * 1e6 / float64(max(r.Issued, 1)) }
	server := perCall(measure.UsageOf(e.System.PIDs()...).CPU - before)
	e.serverCPU = append(e.serverCPU, server)
	e.clientCPU = append(e.clientCPU, perCall(client))
	e.p999 = append(e.p999, measure.Micros(r.All(), 99.9))
	e.rates = append(e.rates, r.Rate())
	e.callRates = append(e.callRates, float64(r.Calls)/r.Elapsed.Seconds())
	e.issued += r.Issued
	e.total.Merge(r)

	eventsAfter, err := e.System.events(ctx)
	if err != nil {
		return err
	}
	e.events.Add(eventsAfter, 1)
	e.events.Add(eventsBefore, -1)

	h.Progress.Logf("%s: %s %s/s, p99 %s, server %s µs per call", label, report.Number(r.Rate()), c.Unit,
		report.Micros(measure.Micros(r.All(), 99)), report.Number(server))
	return nil
}

// run applies a load, and also returns the client's CPU time.
func (e *Entry) run(ctx context.Context, load measure.Load) (*measure.Result, time.Duration, error) {
	if e.java != nil {
		return e.java.run(load)
	}

	before := measure.SelfCPU()
	r, err := measure.Run(ctx, load, e.Pool.Workers)
	return r, measure.SelfCPU() - before, err
}

// AddComparison adds a comparison to the report, with its ratios and warnings. A process that takes turns leaves
// those to the one that has all cells.
func (h *Harness) AddComparison(c report.Comparison) {
	if h.Turns == nil {
		c.SetRatios()
		h.addWarnings(&c)
	}
	h.Report.Loads = append(h.Report.Loads, c)
}

func (c *Comparison) result() report.Comparison {
	out := report.Comparison{Name: c.Name, Description: c.Description, Unit: c.Unit, Rounds: c.Rounds}
	for _, e := range c.Entries {
		cell := report.Cell{
			Label:             e.Label,
			Target:            e.System.Name(),
			PerRound:          e.rates,
			Rate:              measure.SpreadOf(e.rates),
			CallRate:          measure.SpreadOf(e.callRates).Median,
			ServerCPU:         measure.SpreadOf(e.serverCPU),
			ClientCPU:         measure.SpreadOf(e.clientCPU),
			ServerCPUPerRound: e.serverCPU,
			ClientCPUPerRound: e.clientCPU,
			P999PerRound:      e.p999,
			PositiveShare:     e.Pool.positiveShare(),
			PeakResident:      e.System.PeakMemory(),
			Calls:             e.total.Calls,
			Errors:            e.total.Errors,
			Missed:            e.total.Missed,
		}
		cell.Events.Add(e.events, 1/float64(max(e.total.Issued, 1)))
		if e.total.FirstError != nil {
			cell.FirstError = e.total.FirstError.Error()
		}

		for kind, h := range e.total.Kinds {
			if len(e.total.Kinds) > 1 {
				cell.Kinds = append(cell.Kinds,
					report.KindLatency{
						Kind:  workload.Kind(kind).String(),
						Calls: h.TotalCount(),
						P50:   measure.Micros(h, 50),
						P99:   measure.Micros(h, 99),
					})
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
