package soak

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v6"

	"github.com/lianadb/liana/clients/go/client"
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
	checks = append(checks, []check{
		{"health", r.checkHealth},
		{"kills", r.checkKills},
		{"snapshots", r.killer.checkSnapshots},
		{"hidden users", r.moderator.check},
		{"scrub", r.monitor.checkScrubs},
		{"writes", r.checkWrites},
		{"sink", r.checkSink},
		{"backup", r.checkBackup},
		{"liana check", func(ctx context.Context) (string, error) { return r.checkCluster(ctx) }},
		// These must come last, and in this order. They destroy the primary region and change the ledger.
		{"promotion", r.checkPromotion},
		{"repair", r.checkRepair},
		{"promoted cluster", r.checkPromoted},
		{"restore", r.checkRestore},
	}...)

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

func (r *run) checkKills(context.Context) (string, error) {
	detail, err := verifyKills(r.killer.kills, r.plannedKills())
	return detail, errors.Join(err, r.killer.err)
}

func (r *run) checkHealth(ctx context.Context) (string, error) {
	errs := []error{r.awaitHealthy(ctx, settleTimeout)}
	// This also fails if a metric is missing, which the samples only log.
	for _, c := range r.deployment.Components() {
		if c.Node == nil {
			continue
		}
		errs = append(errs, target.Poll(ctx, time.Second, time.Minute, func(ctx context.Context) error {
			return nodeMetrics(ctx, c, &report.ProcessSample{}, &counters{})
		}))
	}
	if faults := r.monitor.total().faults; faults > 0 {
		errs = append(errs,
			fmt.Errorf("the nodes counted %.0f panics, repairs or wrong cache entries; see their logs", faults))
	}

	ready := 0
	for _, s := range r.report.Samples {
		if s.StandbyLag != nil {
			ready++
		}
	}
	if ready == 0 {
		errs = append(errs, errors.New("the standby was never ready under load"))
	}

	detail := fmt.Sprintf("healthy after %d kills, with no other exit, panic, repair or wrong cache entry; "+
		"the standby was ready in %d of %d samples", len(r.report.Kills), ready, len(r.report.Samples))
	return detail, errors.Join(errs...)
}

// awaitHealthy waits until the cluster is healthy, and has a recoverable range and a ready standby.
func (r *run) awaitHealthy(ctx context.Context, timeout time.Duration) error {
	return target.Poll(ctx, time.Second, timeout, func(ctx context.Context) error {
		if err := r.deployment.CheckRunning(); err != nil {
			return backoff.Permanent(err)
		}
		health, err := readHealth(ctx, r.deployment.Client())
		if err != nil {
			return err
		}
		if health.GetState() != "healthy" || health.GetRecoverable().GetStartTime() == 0 || standbyLag(health) == nil {
			return fmt.Errorf("the cluster is not healthy and recoverable, with a standby: %v", health)
		}
		return nil
	})
}

func (r *run) checkWrites(ctx context.Context) (string, error) {
	t := r.ledger.totals()
	if t.changes == 0 {
		return "", errors.New("no acknowledged write changed an edge, so there is nothing to verify")
	}
	matches, err := r.compare(ctx, r.deployment.Client())
	return fmt.Sprintf("none of %d acknowledged writes is lost, and %d others are uncertain; %s",
		t.acknowledged, t.uncertain, matches), err
}

// compare compares a copy of the data with the ledger, and describes what it has compared.
func (r *run) compare(ctx context.Context, c *client.Client) (string, error) {
	detail := fmt.Sprintf("%d edges match in both directions, as do the counts of all %d notes, with %d users hidden",
		len(r.ledger.edges), r.mix.Notes, len(r.ledger.hiddenUsers()))
	return detail, verifyStore(ctx, target.StoreReader{Client: c}, r.mix, r.ledger)
}

func (r *run) checkSink(ctx context.Context) (string, error) {
	lagErr := target.Poll(ctx, time.Second, settleTimeout, func(ctx context.Context) error {
		return r.deployment.CheckPublished(ctx, r.end)
	})
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	c := newConsumer()
	if err := r.deployment.ReadSink(ctx, c.consume); err != nil {
		return "", errors.Join(lagErr, fmt.Errorf("read the Kafka topic: %w", err))
	}
	detail := fmt.Sprintf("Kafka has all %d changes of writes and jobs in order, and %d duplicates",
		c.distinct, c.duplicates)
	return detail, errors.Join(lagErr, c.verify(r.ledger, initialLikes(r.mix, r.ledger)))
}

// checkBackup examines the backup location, because the service becomes healthy again after a gap.
func (r *run) checkBackup(ctx context.Context) (string, error) {
	err := target.Poll(ctx, 2*time.Second, settleTimeout, func(ctx context.Context) error {
		list, err := r.deployment.RunCLI(ctx, "backup", "list", r.deployment.BackupDir(), "-o", "json")
		if err != nil {
			return err
		}
		return verifyRecoverable(list, r.monitor.start, r.end)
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

// checkCluster runs "liana check --cluster", by default on the primary region.
func (r *run) checkCluster(ctx context.Context, flags ...string) (string, error) {
	r.h.Progress.Logf("running liana check --cluster")
	args := append([]string{"check", "--cluster", "--timeout", scanTimeout.String()}, flags...)
	out, err := r.deployment.RunCLI(ctx, args...)
	return strings.TrimSpace(out), err
}
