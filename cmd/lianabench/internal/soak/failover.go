package soak

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

const (
	burstCallers = 32
	// burstLead is how long the burst of writes runs before the primary region begins to fail.
	burstLead = 3 * time.Second
)

var errNotPromoted = errors.New("the standby was not promoted")

// checkPromotion destroys the primary region during a burst of writes, and promotes the standby.
func (r *run) checkPromotion(ctx context.Context) (string, error) {
	r.h.Progress.Logf("destroying the primary region during a burst of writes")
	before := r.ledger.totals()
	if err := r.failDuringWrites(ctx); err != nil {
		// The promotion may still be possible. The checks fail if it loses no write or needs no repair.
		r.h.Progress.Logf("the failure of the primary region did not go as planned: %v", err)
	}

	failed := time.Now()
	until, err := r.deployment.Promote(ctx)
	if err != nil {
		return "", err
	}
	r.completeUntil = until

	all := r.ledger.totals()
	r.ledger.allowLossAfter(until)
	required := r.ledger.totals()
	detail := fmt.Sprintf("promoted in %.1f s; of the last burst, %d acknowledged changes precede COMPLETE UNTIL, "+
		"and %d may be lost",
		time.Since(failed).Seconds(), required.changes-before.changes, all.changes-required.changes)

	// An early time would excuse any loss, and a late one would mean that the failure has interrupted nothing.
	if required.changes <= before.changes || required.changes == all.changes {
		return "", fmt.Errorf("COMPLETE UNTIL is %v, which is not within the burst: %s", until.UTC(), detail)
	}
	return detail, nil
}

// failDuringWrites returns when the primary region is gone, and the ledger has the results of all writes.
func (r *run) failDuringWrites(ctx context.Context) error {
	if _, err := r.killer.handOver(ctx, survivor); err != nil {
		return err
	}

	// The sessions of the Cluster avoid the standby, which is going to be paused.
	primary := recordingServer{r.deployment.Cluster, r.ledger}
	pool, err := harness.NewPool(ctx, primary, r.mix.AppWrites(), burstCallers, 1, 1)
	if err != nil {
		return err
	}

	var writing sync.WaitGroup
	writeCtx, stop := context.WithCancel(ctx)
	writing.Go(func() {
		// The writes are expected to fail in the end, and the ledger records that.
		_, _ = measure.Run(writeCtx, measure.Load{Duration: settleTimeout, Timeout: callTimeout}, pool.Workers)
	})

	time.Sleep(burstLead)
	err = r.deployment.FailPrimary(ctx)
	stop()
	writing.Wait()
	return errors.Join(err, pool.Close())
}

// checkRepair waits for the repair that follows the promotion. That repair must have had work to do.
func (r *run) checkRepair(ctx context.Context) (string, error) {
	if r.completeUntil.IsZero() {
		return "", errNotPromoted
	}

	c, _ := r.deployment.StandbyClient()
	var edges int
	err := target.Poll(ctx, time.Second, settleTimeout, func(ctx context.Context) (err error) {
		// The log comes first, because the health also shows no need for a repair until the shards have reported it.
		if edges, err = r.deployment.RepairedEdges(); err != nil {
			return err
		}
		if edges == 0 {
			return errors.New("the repair has corrected no edge")
		}

		health, err := readHealth(ctx, c)
		if err != nil {
			return err
		}
		if check := health.GetCheck(); check == nil || check.GetShardsToRepair() > 0 {
			return fmt.Errorf("the repair has not ended: %v", health)
		}
		return nil
	})
	return fmt.Sprintf("the repair ended by itself, and corrected %d edges", edges), err
}

// checkPromoted checks the promoted cluster, and compares it with the ledger.
func (r *run) checkPromoted(ctx context.Context) (string, error) {
	if r.completeUntil.IsZero() {
		return "", errNotPromoted
	}

	c, addr := r.deployment.StandbyClient()
	clean, checkErr := r.checkCluster(ctx, "--addr", addr)
	matches, err := r.compare(ctx, c)
	return fmt.Sprintf("%s; %s", clean, matches), errors.Join(checkErr, err)
}

// checkRestore also unhides all users in the new cluster, because no read returns their edges before that.
func (r *run) checkRestore(ctx context.Context) (string, error) {
	r.h.Progress.Logf("restoring the backup into a new cluster")
	c, err := r.deployment.Restore(ctx)
	if err != nil {
		return "", err
	}

	// The archive covers the load, but the backup service died with the primary region during the last burst.
	r.ledger.allowLossAfter(r.end)
	matches, err := r.compare(ctx, c)
	if err != nil {
		return "", err
	}

	if err := r.moderator.toggleAll(ctx, c, r.ledger.hiddenUsers()); err != nil {
		return "", err
	}
	if _, err := r.compare(ctx, c); err != nil {
		return "", fmt.Errorf("after all users were unhidden: %w", err)
	}
	return fmt.Sprintf("in a new cluster, %s, and again after those were unhidden", matches), nil
}
