package cutover

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/liana/internal/debezium"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// cancelTimeout limits how much longer the application stays paused if the cluster does not answer.
	cancelTimeout = 3 * time.Second
	// overdueAfter is the delay after which someone may have given up on a pause, and run another cutover.
	overdueAfter = time.Minute
)

func (a *attempt) runWithPause(ctx context.Context) error {
	states, err := a.state(ctx)
	if err != nil {
		return err
	}
	if states != nil && states[0].AuditPosition == "" {
		return migrate.Refusal(states[0])
	}
	if states != nil {
		a.id = states[0].Attempt // The audit of that attempt is resumed.
	}

	for _, s := range a.sources {
		s.follower, err = migrate.NewCutoverFollower(ctx, s.Rows, a.target.ForAttempt(a.id), s.Duplicates, a.console)
		if err != nil {
			return s.annotate(err)
		}
		if s.follower.Doubt != nil {
			return s.annotate(s.follower.Doubt)
		}
	}

	if states != nil {
		return a.resumeAudit(ctx, states)
	}
	if a.AcceptLateWrites {
		return errors.New("--accept-late-writes applies only to an audit, and these edges have not been switched")
	}

	if err := a.prepare(ctx); err != nil {
		return fmt.Errorf("writes were not paused: %w", err)
	}
	changed, err := a.pause(ctx)
	if err != nil {
		return err
	}
	return a.audit(ctx, changed)
}

// prepare does everything that can precede the pause.
func (a *attempt) prepare(ctx context.Context) error {
	// The comparison can take hours, so a missing privilege or a wrong connector must be found before it.
	if err := a.rehearse(ctx); err != nil {
		return err
	}

	if !a.SkipComparison {
		a.closeTails()
		if err := a.compare(ctx); err != nil {
			return err
		}
		if err := a.rehearse(ctx); err != nil {
			return err
		}
	}

	// Another command may have switched the application meanwhile.
	states, err := a.state(ctx)
	if err != nil {
		return err
	}
	if states != nil {
		return migrate.Refusal(states[0])
	}
	return nil
}

// rehearse checks that markers arrive within the longest pause. It leaves each tail at the end of its topic, so
// that few events remain to be read during the pause.
func (a *attempt) rehearse(ctx context.Context) error {
	return a.eachSource(ctx, func(ctx context.Context, s *source) (err error) {
		if err := s.follower.CheckAwaitWriters(ctx); err != nil {
			return err
		}
		if s.tail, err = debezium.OpenTail(ctx, s.follower, *s.Events, nil, a.console); err != nil {
			return err
		}
		return s.tail.Collect(ctx, a.MaxPause)
	})
}

// pause moves the application's writes to Liana. The returned tracker starts at the switch.
func (a *attempt) pause(ctx context.Context) (*migrate.ChangeTracker, error) {
	a.console.Logf("pausing the application's writes")
	start := time.Now()
	if err := a.SetWriteMode(ctx, WritesPaused); err != nil {
		return nil, cmp.Or(a.cancel(ctx, err, start), err)
	}

	limited, cancel := context.WithTimeout(ctx, a.MaxPause)
	defer cancel()

	changed, err := a.drain(limited)
	if err == nil {
		err = a.recordSwitch(limited, changed)
	}
	if err != nil {
		if errors.Is(limited.Err(), context.DeadlineExceeded) {
			err = fmt.Errorf("the pause reached --max-pause, which is %s: %w", a.MaxPause, err)
		}
		if err := a.cancel(ctx, err, start); err != nil {
			return nil, err
		}
	}

	if err := a.moveWritesToLiana(ctx); err != nil {
		return nil, err
	}
	a.result.PauseSeconds = time.Since(start).Seconds()
	a.console.Logf("switched: let the application write only to Liana; writes were paused for %.1fs",
		a.result.PauseSeconds)
	return changed, nil
}

// drain applies the last changes of the tables, and checks that no more follow. The returned tracker starts after
// the writes of the drain.
func (a *attempt) drain(ctx context.Context) (*migrate.ChangeTracker, error) {
	group, groupCtx := errgroup.WithContext(ctx)
	// Another failure must not cancel this call, which could then take effect after the fence has been lifted.
	group.Go(func() error { return a.step(ctx, lianav1.CutoverStep_CUTOVER_BEGIN) })
	group.Go(func() error {
		return a.eachSource(groupCtx, func(ctx context.Context, s *source) error {
			if err := s.follower.AwaitWriters(ctx); err != nil {
				return err
			}
			return s.tail.Collect(ctx, a.MaxPause)
		})
	})
	if err := group.Wait(); err != nil {
		return nil, err
	}
	settled := time.Now().Add(a.Settle)

	fence, err := a.trackChanges(ctx, "")
	if err != nil {
		return nil, err
	}
	// If this attempt still has the fence, then no other had switched the application before that position.
	if err := a.checkOwnsFence(ctx); err != nil {
		return nil, err
	}

	var drained atomic.Int64
	if err := a.eachSource(ctx, func(ctx context.Context, s *source) error {
		n, err := s.tail.Drain(ctx, fence.Position())
		drained.Add(int64(n))
		return err
	}); err != nil {
		return nil, err
	}
	a.result.DrainedEvents = int(drained.Load())

	// An application that has not paused causes differences during this time.
	if err := wait.Sleep(ctx, time.Until(settled)); err != nil {
		return nil, err
	}

	changed, err := a.trackChanges(ctx, "")
	if err != nil {
		return nil, err
	}
	if err := a.checkFrozen(ctx, a.MaxPause, changed); err != nil {
		return nil, err
	}
	return changed, nil
}

// checkFrozen calls [debezium.Tail.CheckFrozen] for all sources.
func (a *attempt) checkFrozen(ctx context.Context, timeout time.Duration, changed *migrate.ChangeTracker) error {
	return a.eachSource(ctx, func(ctx context.Context, s *source) error {
		return s.tail.CheckFrozen(ctx, timeout, changed)
	})
}

func (a *attempt) checkOwnsFence(ctx context.Context) error {
	states, err := a.state(ctx)
	if err != nil {
		return err
	}
	if states == nil || states[0].Attempt != a.id {
		return errors.New("another command has replaced or reverted this cutover")
	}
	return nil
}

func (a *attempt) recordSwitch(ctx context.Context, changed *migrate.ChangeTracker) error {
	for _, s := range a.sources {
		text, err := json.Marshal(auditPosition{
			Version: auditPositionVersion,
			Changes: changed.Position(),
			Topic:   s.Events.Kafka.Topic,
			Offsets: s.tail.Offsets(),
		})
		if err != nil {
			return err
		}
		for _, t := range s.targets {
			t.AuditPosition = string(text)
		}
	}
	return a.step(ctx, lianav1.CutoverStep_CUTOVER_SWITCH)
}

// cancel ends a pause that was requested at start and has failed with cause. It returns nil if the switch has been
// recorded after all.
func (a *attempt) cancel(ctx context.Context, cause error, start time.Time) error {
	ctx = context.WithoutCancel(ctx)
	limited, cancel := context.WithTimeout(ctx, cancelTimeout)
	defer cancel()
	states, err := a.abort(limited)

	// If this process was suspended or has waited for its operator, someone else may have finished the cutover. It
	// must then wait for an answer. Round selects the wall clock, which also advances while the machine sleeps.
	isOverdue := time.Since(start.Round(0)) > a.MaxPause+overdueAfter
	if err != nil && isOverdue {
		states, err = a.abort(ctx)
	}

	var state graph.Cutover
	if states != nil {
		state = migrate.DecodeCutover(states[0])
	}
	isOwn := state.Attempt == a.id

	switch {
	case state.Switched() && isOwn:
		return nil

	case state.Switched():
		a.console.Logf("another cutover has switched these edges, so the application must write to Liana")
		return errors.Join(cause, a.moveWritesToLiana(ctx))

	case states != nil && !isOwn, errors.Is(err, errMixedStates):
		return fmt.Errorf("another cutover of these edges has begun, so this one did not end the pause; "+
			"see `liana cutover status`: %w", cause)

	case err != nil && isOverdue:
		return fmt.Errorf("the application is still paused, because the cluster does not answer and another "+
			"cutover may have finished meanwhile; set the write mode according to `liana cutover status`: %w", cause)

	case err != nil, isOwn: // A delayed request may have set the fence after it was lifted.
		a.warnAboutFence()
	}

	// The application has not written to Liana, so it can return even if the cluster does not answer.
	return a.returnToSource(ctx, cause)
}

// returnToSource ends a pause that has failed with cause, and returns an error that wraps cause.
func (a *attempt) returnToSource(ctx context.Context, cause error) error {
	if err := a.SetWriteMode(ctx, WriteToSource); err != nil {
		a.console.Logf("warning: the application may still be paused: %v", err)
	}

	// Setting the mode can take any time, so another cutover may have finished first.
	limited, cancel := context.WithTimeout(ctx, cancelTimeout)
	defer cancel()
	states, err := a.state(limited)
	if err != nil {
		a.console.Logf("warning: cannot confirm that no other cutover has switched these edges meanwhile; "+
			"if one was running, repeat the command once Liana responds: %v", err)
	} else if states != nil && migrate.DecodeCutover(states[0]).Switched() {
		lost := errors.New("these edges were switched to Liana while this cutover was being canceled, so the " +
			"application may have made some writes to the old tables that Liana lacks")
		return errors.Join(cause, lost, a.moveWritesToLiana(ctx))
	}

	a.console.Logf("the cutover was canceled: let the application write to the old database, and restart the " +
		"followers; to try again without another comparison, add --skip-comparison")
	return cause
}

// moveWritesToLiana ends the pause after the switch, even if ctx has been canceled.
func (a *attempt) moveWritesToLiana(ctx context.Context) error {
	if err := a.SetWriteMode(context.WithoutCancel(ctx), WriteToLiana); err != nil {
		return fmt.Errorf("the switch is recorded, but the application may still be paused; let it write to Liana, "+
			"and repeat the command for the audit: %w", err)
	}
	return nil
}

// eachSource calls f for all sources concurrently.
func (a *attempt) eachSource(ctx context.Context, f func(context.Context, *source) error) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, s := range a.sources {
		group.Go(func() error { return s.annotate(f(ctx, s)) })
	}
	return group.Wait()
}

// closeTails also adds the conflicts of each tail to the result.
func (a *attempt) closeTails() {
	for _, s := range a.sources {
		if s.tail != nil {
			a.result.Conflicts += s.tail.Conflicts()
			s.tail.Close()
			s.tail = nil
		}
	}
}
