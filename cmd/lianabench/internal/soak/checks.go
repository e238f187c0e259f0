package soak

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v5"

	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// minSuccessRate is the share of the scheduled calls that must succeed. Without it, a cluster that
// acknowledges nothing would pass.
const minSuccessRate = 0.999

// A check returns a description of what it has verified.
type check struct {
	name string
	run  func(context.Context) (string, error)
}

// runChecks runs all checks, even if some fail.
func (r *run) runChecks(ctx context.Context) error {
	r.report.Trends = judgeTrends(r.report, r.Duration)

	checks := []check{{"calls", r.checkCalls}}
	if r.Duration >= minTrendDuration {
		checks = append(checks, check{"trends", r.checkTrends})
	} else {
		r.h.Notef("Whether resources and latency level off is unknown: that needs a run of %v.", minTrendDuration)
	}
	checks = append(checks,
		check{"health", r.checkHealth}, check{"writes", r.checkWrites}, check{"sink", r.checkSink},
		check{"backup", r.checkBackup}, check{"liana check", r.checkCluster})

	var failed []string
	for _, c := range checks {
		result := r.runCheck(ctx, c)
		r.h.Progress.Logf("%s %s: %s", c.name, result.Outcome(), result.Detail)
		r.report.Checks = append(r.report.Checks, result)
		r.saveReport()
		if !result.Passed {
			failed = append(failed, c.name)
		}
	}

	if len(failed) > 0 {
		return fmt.Errorf("these checks did not pass: %s", strings.Join(failed, ", "))
	}
	return nil
}

func (r *run) runCheck(ctx context.Context, c check) report.Check {
	ctx, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()
	start := time.Now()
	detail, err := c.run(ctx)
	if err != nil {
		detail = err.Error()
	}
	return report.Check{
		Name:    c.name,
		Passed:  err == nil,
		Detail:  r.publishable(detail),
		Seconds: time.Since(start).Seconds(),
	}
}

func (r *run) checkCalls(context.Context) (string, error) {
	scheduled := r.Rate * r.Duration.Seconds()
	detail := fmt.Sprintf("%d of %.0f scheduled calls succeeded", r.monitor.succeeded, scheduled)
	if float64(r.monitor.succeeded) < minSuccessRate*scheduled {
		return "", fmt.Errorf("%s, want at least %v%%", detail, 100*minSuccessRate)
	}
	return detail, nil
}

func (r *run) checkTrends(context.Context) (string, error) {
	var errs []error
	for _, t := range r.report.Trends {
		if t.Verdict != report.Level {
			errs = append(errs, fmt.Errorf("%s: %s", t.Name, t.Verdict))
		}
	}
	return fmt.Sprintf("all %d series level off", len(r.report.Trends)), errors.Join(errs...)
}

func (r *run) checkHealth(ctx context.Context) (string, error) {
	errs := []error{r.killErr, r.awaitHealthy(ctx, settleTimeout)}
	// This also fails if a metric is missing, which the samples only log.
	for _, c := range r.deployment.Components()[:nodes] {
		errs = append(errs, nodeMetrics(ctx, c.Node, &report.ProcessSample{}, &counters{}))
	}
	if faults := r.monitor.total().faults; faults > 0 {
		errs = append(errs,
			fmt.Errorf("the nodes counted %.0f panics, repairs or wrong cache entries; see their logs", faults))
	}
	detail := fmt.Sprintf("healthy after %d kills, with no other exit, panic, repair or wrong cache entry",
		len(r.report.Kills))
	return detail, errors.Join(errs...)
}

// awaitHealthy waits until the cluster is healthy and has a recoverable range.
func (r *run) awaitHealthy(ctx context.Context, timeout time.Duration) error {
	return target.Poll(ctx, time.Second, timeout, func(ctx context.Context) error {
		if err := r.deployment.CheckRunning(); err != nil {
			return backoff.Permanent(err)
		}
		health, err := readHealth(ctx, r.deployment)
		if err != nil {
			return err
		}
		if health.GetState() != "healthy" || health.GetRecoverable().GetStartTime() == 0 {
			return fmt.Errorf("the cluster is not healthy and recoverable: %v", health)
		}
		return nil
	})
}

func (r *run) checkWrites(ctx context.Context) (string, error) {
	acknowledged, changes, uncertain := r.ledger.totals()
	if changes == 0 {
		return "", errors.New("no acknowledged write changed an edge, so there is nothing to verify")
	}
	detail := fmt.Sprintf("none of %d acknowledged writes is lost, and %d others are uncertain; "+
		"%d edges match in both directions, as do the counts of all %d notes",
		acknowledged, uncertain, len(r.ledger.edges), r.mix.Notes)
	return detail, verifyStore(ctx, target.StoreReader{Client: r.deployment.Client()}, r.mix, r.ledger)
}

func (r *run) checkSink(ctx context.Context) (string, error) {
	lagErr := target.Poll(ctx, time.Second, settleTimeout, func(ctx context.Context) error {
		return r.deployment.CheckPublished(ctx, r.monitor.last)
	})
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	c := newConsumer()
	if err := r.deployment.ReadSink(ctx, c.consume); err != nil {
		return "", errors.Join(lagErr, fmt.Errorf("read the Kafka topic: %w", err))
	}
	_, changes, _ := r.ledger.totals()
	detail := fmt.Sprintf("Kafka has all %d acknowledged changes in order, and %d duplicates", changes, c.duplicates)
	return detail, errors.Join(lagErr, c.verify(r.ledger))
}

// checkBackup examines the backup location, because the service becomes healthy again after a gap.
func (r *run) checkBackup(ctx context.Context) (string, error) {
	err := target.Poll(ctx, 2*time.Second, settleTimeout, func(ctx context.Context) error {
		list, err := r.deployment.RunCLI(ctx, "backup", "list", r.deployment.BackupDir(), "-o", "json")
		if err != nil {
			return err
		}
		return verifyRecoverable(list, r.monitor.start, r.monitor.last)
	})
	return "a verified backup and the archive cover the whole run without a gap", err
}

// verifyRecoverable returns an error unless one backup in the output of "liana backup list" can be rolled
// forward to every time from start to end.
func verifyRecoverable(list string, start, end time.Time) error {
	var backups []struct {
		Verified bool      `json:"verified"`
		From     time.Time `json:"recoverable_from"`
		To       time.Time `json:"recoverable_to"`
	}
	if err := json.Unmarshal([]byte(list), &backups); err != nil {
		return backoff.Permanent(fmt.Errorf("decode the list of backups: %w", err))
	}
	for _, b := range backups {
		if b.Verified && !b.From.After(start) && !b.To.Before(end) {
			return nil
		}
	}
	return fmt.Errorf("no verified backup covers %v to %v: %+v", start.UTC(), end.UTC(), backups)
}

func (r *run) checkCluster(ctx context.Context) (string, error) {
	r.h.Progress.Logf("running liana check --cluster")
	return r.deployment.RunCLI(ctx, "check", "--cluster", "--timeout", scanTimeout.String())
}
