// Package soak runs a whole deployment under a steady load for a long time, while it kills nodes.
//
// A restart resets a node's memory and would hide a leak. One node, the survivor, is therefore never
// killed, and its resources must level off. A ledger records the result of every write. After the load,
// the store and the Kafka topic must agree with it. docs/benchmarks.md describes the method.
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

type run struct {
	Plan
	h          *harness.Harness
	mix        *workload.Mix
	deployment *target.Deployment
	ledger     *ledger
	monitor    *monitor
	report     *report.Soak
	survivor   int
	killErr    error // why the kills stopped early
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
	r.h.Progress.Logf("starting Kafka, Redis and %d nodes", nodes)
	if r.deployment, err = target.StartDeployment(ctx, r.h.Dir, r.h.Config.Liana); err != nil {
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

	r.h.Progress.Logf("waiting for the first backup and its verification")
	if err := d.StartBackups(); err != nil {
		return err
	}
	if err := r.awaitHealthy(ctx, scanTimeout); err != nil {
		return fmt.Errorf("wait for the first backup: %w", err)
	}

	leader, err := r.findLeader(ctx)
	if err != nil {
		return err
	}

	r.survivor = (leader + 1) % nodes
	r.report.Survivor = d.Components()[r.survivor].Name
	r.report.Settings = d.Settings()
	r.report.SetupSeconds = time.Since(r.h.Report.Started).Seconds()
	return nil
}

// applyLoad runs the workload, takes the samples and kills the nodes.
func (r *run) applyLoad(ctx context.Context) error {
	pool, err := harness.NewPool(ctx, recordingServer{r.deployment, r.ledger}, r.mix, callers, 1, 0)
	if err != nil {
		return err
	}

	r.h.Progress.Logf("running for %v; %s is never killed", r.Duration, r.report.Survivor)
	r.monitor = newMonitor(ctx, r.deployment, r.h.Progress.Logf)

	var loading, killing sync.WaitGroup
	loading.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, r.Duration+2*callTimeout)
		defer cancel()
		load := measure.Load{Duration: r.Duration, Rate: r.Rate, Timeout: callTimeout, Observe: r.monitor.calls.observe}
		if _, err := measure.Run(ctx, load, pool.Workers); err != nil {
			r.h.Progress.Logf("the load did not finish: %v", err) // checkCalls counts the missing calls.
		}
	})

	var kills []report.Kill
	due := make(chan struct{}, r.samples())
	killing.Go(func() {
		if kills, r.killErr = r.killNodes(ctx, due); r.killErr != nil {
			r.h.Progress.Logf("FAILED, and continuing without kills: %v", r.killErr)
		}
	})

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
	killing.Wait()
	r.report.Kills = kills
	return errors.Join(ctx.Err(), pool.Close())
}

func (r *run) takeSample(ctx context.Context) {
	s := r.monitor.sample(ctx)
	s.FirstError = r.publishable(s.FirstError)
	r.report.Samples = append(r.report.Samples, s)
	p := s.Process(r.report.Survivor)
	r.h.Progress.Logf("%d/%d: %.0f calls/s, %d errors, p50 %s, p99 %s · %s: %s, %d goroutines, %d files · "+
		"lag: sink %s s, archive %s s · hit rate %s · %s",
		len(r.report.Samples), r.samples(), s.Rate, s.Errors, report.Micros(s.P50), report.Micros(s.P99),
		r.report.Survivor, report.Bytes(p.Resident), p.Goroutines, p.OpenFiles,
		report.Optional(s.SinkLag), report.Optional(s.ArchiveLag), report.Optional(s.CacheHitRate), s.Health)
	if s.Errors > 0 {
		r.h.Progress.Logf("first error: %s", s.FirstError)
	}
	r.saveReport()
}

// killNodes kills and restarts a node for each value from due. It stops at the first failure, because
// another kill could then cost the quorum.
func (r *run) killNodes(ctx context.Context, due <-chan struct{}) (kills []report.Kill, err error) {
	d := r.deployment
	victim := r.survivor
	for range due {
		if err := d.CheckRunning(); err != nil {
			return kills, err
		}

		leader, err := r.findLeader(ctx)
		if err != nil {
			return kills, err
		}

		victim = nextVictim(victim, leader, r.survivor)
		kill := report.Kill{
			At:     time.Since(r.monitor.start).Seconds(),
			Node:   d.Components()[victim].Name,
			Leader: victim == leader,
		}

		r.h.Progress.Logf("killing %s (leader: %t)", kill.Node, kill.Leader)
		recovery, err := r.killAndRevive(ctx, victim)
		kill.Recovery = recovery.Seconds()
		kills = append(kills, kill)
		if err != nil {
			return kills, fmt.Errorf("restart %s: %w", kill.Node, err)
		}
		r.h.Progress.Logf("%s caught up %.1f s after its restart", kill.Node, kill.Recovery)
	}
	return kills, nil
}

// nextVictim chooses the leader. If that is the survivor, the other nodes take turns.
func nextVictim(previous, leader, survivor int) int {
	if leader != survivor {
		return leader
	}
	next := (previous + 1) % nodes
	if next == survivor {
		next = (next + 1) % nodes
	}
	return next
}

func (r *run) findLeader(ctx context.Context) (leader int, err error) {
	err = target.Poll(ctx, time.Second, settleTimeout, func(ctx context.Context) (err error) {
		leader, err = r.deployment.Voter(ctx, true)
		return err
	})
	return leader, err
}

func (r *run) killAndRevive(ctx context.Context, node int) (recovery time.Duration, err error) {
	if err := r.deployment.CrashNode(node); err != nil {
		return 0, err
	}
	if err := wait.Sleep(ctx, r.Downtime); err != nil {
		return 0, err
	}
	start := time.Now()
	if err := r.deployment.Revive(ctx, node, settleTimeout); err != nil {
		return 0, err
	}
	return time.Since(start), nil
}

// saveProfiles saves profiles of the survivor, with which a leak can be found without another run.
func (r *run) saveProfiles(ctx context.Context, sample int) {
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	node := r.deployment.Components()[r.survivor]
	for _, kind := range []string{"heap", "goroutine"} {
		r.save(fmt.Sprintf("%s-%s-%d.prof", node.Name, kind, sample), func() ([]byte, error) {
			return target.Profile(ctx, node.Node, kind)
		})
	}
}

// saveReport saves the results so far, so that they outlive a benchmark that is killed.
func (r *run) saveReport() {
	r.h.Report.Seconds = time.Since(r.h.Report.Started).Seconds()
	r.save("report.json", func() ([]byte, error) {
		var text bytes.Buffer
		err := r.h.Report.WriteJSON(&text)
		return text.Bytes(), err
	})
}

// save writes a file next to the logs. A failure is only logged, because the run does not need the file.
func (r *run) save(name string, contents func() ([]byte, error)) {
	data, err := contents()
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
