// Package soak runs a whole deployment under a steady load for a long time, while it kills leaders
// and hides users.
//
// A restart resets a node's memory and would hide a leak. One node, the survivor, is therefore never
// killed, and its resources must level off. So must those of the gateways, through which the load arrives.
//
// A ledger records the result of every write and job. After the load, the store and the Kafka topic must agree
// with it. The primary region is then destroyed during a burst of writes. The promoted standby and a restored backup
// must also agree with the ledger, except that each may lack the writes after a known time.
// docs/benchmarks.md describes the method.
//
// A run is expensive to repeat. Once the load has started, a failure does not stop it or skip any check.
package soak

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv/wait"
)

const (
	nodes = 3
	// callers is large enough that reads continue while writes wait for an election.
	callers     = 256
	callTimeout = 10 * time.Second
	// maxFillCalls limits the reads that fill a node's caches before the load.
	maxFillCalls = 100_000
	// settleTimeout limits the wait for a node, the sink or the archive to catch up.
	settleTimeout = 5 * time.Minute
	// scanTimeout limits a step that reads all data.
	scanTimeout = time.Hour
)

// Plan describes a run. Duration and KillEvery must be multiples of Interval.
type Plan struct {
	Rate      float64       // calls per second
	Duration  time.Duration // of the load
	Interval  time.Duration // between samples
	KillEvery time.Duration
	Downtime  time.Duration // between a kill and the restart
}

// killsAfter reports whether a node is killed after the given sample, counted from 1. Kills fall in the
// middle of their periods, so that the last recovery also happens under load.
func (p Plan) killsAfter(sample int) bool {
	period := int(p.KillEvery / p.Interval)
	return sample < p.samples() && sample%period == period/2
}

func (p Plan) samples() int { return int(p.Duration / p.Interval) }

// scrubInterval returns a pause between scrubs that lets at least one of them begin early in the load.
func (p Plan) scrubInterval() time.Duration {
	if p.Duration < minTrendDuration {
		return max(p.Duration/4, time.Second)
	}

	// A scrub raises the latency, and can take a quarter of an hour on a slow machine. If a second one filled the
	// last third of the run, the trend would report it as a lasting slowdown. A long pause does not delay the first
	// scrub, which begins ten minutes after the nodes start.
	return max(p.Duration/4, time.Hour)
}

func (p Plan) plannedKills() (n int) {
	for sample := range p.samples() {
		if p.killsAfter(sample) {
			n++
		}
	}
	return n
}

type run struct {
	Plan
	h          *harness.Harness
	mix        *workload.Mix
	deployment *target.Deployment
	ledger     *ledger
	monitor    *monitor
	report     *report.Soak
	killer     *killer
	moderator  *moderator
	end        time.Time // follows the last write and job of the load
	// completeUntil is the time after which the promotion may have lost writes. It is zero without a promotion.
	completeUntil time.Time
}

// Run loads data, which must be that of the "app" workload, and executes the plan. It fills in h.Report.Soak
// as far as it gets, and returns an error unless all checks pass. h.Config.Liana.LogDir must exist.
func Run(ctx context.Context, h *harness.Harness, p Plan, data harness.Dataset) error {
	h.Report.Soak = &report.Soak{Likes: data.Size, Rate: p.Rate}
	r := &run{Plan: p, h: h, mix: data.Mix, ledger: newLedger(), report: h.Report.Soak}
	if err := r.execute(ctx, data.Data); err != nil {
		return errors.New(r.publishable(err.Error()))
	}
	return nil
}

func (r *run) execute(ctx context.Context, data target.Data) (err error) {
	r.h.Progress.Logf("starting Kafka, Redis, %d nodes, gateways and a standby region", nodes)
	r.deployment, err = target.StartDeployment(ctx, r.h.Dir, r.h.Config.Liana, r.scrubInterval())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.deployment.Stop()) }()
	if err := r.setUp(ctx, data); err != nil {
		return err
	}
	if err := r.applyLoad(ctx); err != nil {
		return err
	}
	return r.runChecks(ctx)
}

// setUp loads the data first, because a bulk load stops the sink and leaves a gap in the archive.
func (r *run) setUp(ctx context.Context, data target.Data) error {
	d := r.deployment
	r.h.Progress.Logf("loading %s likes", report.Number(float64(r.report.Likes)))
	if err := d.Load(ctx, data); err != nil {
		return fmt.Errorf("load the likes: %w", err)
	}

	r.h.Progress.Logf("resuming the sink")
	if err := d.ResumeSink(ctx); err != nil {
		return fmt.Errorf("resume the sink: %w", err)
	}

	r.h.Progress.Logf("hiding %d users", r.h.Config.HiddenUsers)
	r.moderator = newModerator(r.mix, r.ledger)
	if err := r.moderator.prepare(ctx, d.Client(), r.h.Config.HiddenUsers); err != nil {
		return err
	}

	r.h.Progress.Logf("waiting for the first backup and its verification")
	if err := d.StartBackups(); err != nil {
		return err
	}
	if err := r.awaitHealthy(ctx, scanTimeout); err != nil {
		return fmt.Errorf("wait for the first backup: %w", err)
	}

	r.killer = &killer{deployment: d, logf: r.h.Progress.Logf, downtime: r.Downtime}
	if err := r.killer.prepare(ctx); err != nil {
		return err
	}

	longLived := []target.Server{target.StorageNodes(d.Cluster)[survivor]}
	for _, c := range d.Components() {
		if c.IsGateway {
			longLived = append(longLived, c.Node)
			r.report.Gateways = append(r.report.Gateways, c.Name)
		}
	}
	for _, node := range longLived {
		if err := r.fillCaches(ctx, node); err != nil {
			return fmt.Errorf("fill the caches of %s: %w", node.Name(), err)
		}
	}

	r.report.Survivor = d.Components()[survivor].Name
	r.report.Settings = d.Settings()
	r.report.SetupSeconds = time.Since(r.h.Report.Started).Seconds()
	return nil
}

// fillCaches reads users and notes from a node. At a low rate, its caches would otherwise fill for the
// whole run, which looks like a leak.
func (r *run) fillCaches(ctx context.Context, node target.Server) error {
	sweep, calls := r.mix.Sweep()
	calls = min(calls, maxFillCalls)
	r.h.Progress.Logf("filling the caches of %s with %d calls", node.Name(), calls)
	pool, err := harness.NewPool(ctx, node, sweep, callers, 1, 0)
	if err != nil {
		return err
	}

	_, err = measure.Run(ctx, measure.Load{Duration: settleTimeout, Count: int64(calls)}, pool.Workers)
	return errors.Join(err, pool.Close())
}

// applyLoad runs the workload, hides users, takes the samples and kills the leaders.
func (r *run) applyLoad(ctx context.Context) error {
	pool, err := harness.NewPool(ctx, recordingServer{r.deployment, r.ledger}, r.mix, callers, 1, 0)
	if err != nil {
		return err
	}

	r.h.Progress.Logf("running for %v; %s is never killed", r.Duration, r.report.Survivor)
	r.monitor = newMonitor(ctx, r.deployment, r.h.Progress.Logf)

	var loading, background sync.WaitGroup
	loading.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, r.Duration+2*callTimeout)
		defer cancel()
		load := measure.Load{Duration: r.Duration, Rate: r.Rate, Timeout: callTimeout, Observe: r.monitor.calls.observe}
		if _, err := measure.Run(ctx, load, pool.Workers); err != nil {
			r.h.Progress.Logf("the load did not finish: %v", err) // checkCalls counts the missing calls.
		}
	})

	background.Go(func() {
		m := r.moderator
		if m.err = m.run(ctx, r.deployment.Client(), r.monitor.start.Add(r.Duration)); m.err != nil {
			r.h.Progress.Logf("FAILED, and continuing without hiding users: %v", m.err)
		}
	})

	due := make(chan struct{}, r.samples())
	background.Go(func() { r.killer.run(ctx, r.monitor.start, due) })

	for n := 1; n <= r.samples(); n++ {
		end := r.monitor.start.Add(time.Duration(n) * r.Interval)
		if wait.Sleep(ctx, time.Until(end)) != nil {
			break
		}
		if n == r.samples() {
			loading.Wait()
		}

		r.takeSample(ctx)
		if r.killsAfter(n) {
			r.saveProfiles(ctx, n)
			due <- struct{}{}
		}
	}

	close(due)
	loading.Wait()
	background.Wait()
	r.end = time.Now()
	r.report.Kills = r.killer.kills
	return errors.Join(ctx.Err(), pool.Close())
}

func (r *run) takeSample(ctx context.Context) {
	s := r.monitor.sample(ctx)
	s.FirstError = r.publishable(s.FirstError)
	r.report.Samples = append(r.report.Samples, s)
	p := s.Process(r.report.Survivor)
	r.h.Progress.Logf("%d/%d: %.0f calls/s, %d errors, p50 %s, p99 %s · %s: %s, %d goroutines, %d files · "+
		"lag: sink %s s, archive %s s, standby %s s · hit rate %s · other load %.2f · %s",
		len(r.report.Samples), r.samples(), s.Rate, s.Errors, report.Micros(s.P50), report.Micros(s.P99),
		r.report.Survivor, report.Bytes(p.Resident), p.Goroutines, p.OpenFiles,
		report.Optional(s.SinkLag), report.Optional(s.ArchiveLag), report.Optional(s.StandbyLag),
		report.Optional(s.CacheHitRate), s.OtherLoad, s.Health)
	if s.Errors > 0 {
		r.h.Progress.Logf("first error: %s", s.FirstError)
	}
	r.saveReport()
}

// saveProfiles saves profiles of the survivor, with which a leak can be found without another run.
func (r *run) saveProfiles(ctx context.Context, sample int) {
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	node := r.deployment.Components()[survivor]
	for _, kind := range []string{"heap", "goroutine"} {
		profile, err := target.Profile(ctx, node.Node, kind)
		r.save(fmt.Sprintf("%s-%s-%d.prof", node.Name, kind, sample), profile, err)
	}
}

// saveReport saves the results so far, so that they outlive a benchmark that is killed.
func (r *run) saveReport() {
	r.h.Report.Seconds = time.Since(r.h.Report.Started).Seconds()
	var text bytes.Buffer
	err := r.h.Report.WriteJSON(&text)
	r.save("report.json", text.Bytes(), err)
}

// save writes a file next to the logs. A failure is only logged, because the run does not need the file.
func (r *run) save(name string, data []byte, err error) {
	if err == nil {
		err = os.WriteFile(filepath.Join(r.h.Config.Liana.LogDir, name), data, 0o644)
	}
	if err != nil {
		r.h.Progress.Logf("cannot save %s: %v", name, err)
	}
}

// publishable returns a message as one line, without the directories of the run.
func (r *run) publishable(message string) string {
	o := r.h.Config.Liana
	replacer := strings.NewReplacer(
		r.h.Dir, "WORK_DIR", o.LogDir, "LOG_DIR", filepath.Join(filepath.Dir(o.Binary), "liana"), "liana", "\n", "; ")
	return replacer.Replace(strings.TrimSpace(message))
}
