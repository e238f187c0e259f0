package cutover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/debezium"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// markerTimeout is how long an audit waits for its markers. No application waits meanwhile.
const markerTimeout = time.Minute

// auditPosition is the moment of the switch. The cluster stores it as JSON for each source.
type auditPosition struct {
	Version int `json:"version"`
	// Changes is the position of a migrate.ChangeTracker. It is the same for all sources.
	Changes string           `json:"changes"`
	Topic   string           `json:"topic"`
	Offsets debezium.Offsets `json:"offsets"`
}

const auditPositionVersion = 1

// resumeAudit continues a cutover whose switch another process has recorded.
func (a *attempt) resumeAudit(ctx context.Context, states []*lianav1.Cutover) error {
	a.console.Logf("the switch was made at %s; resuming its audit", cli.FormatTime(states[0].Time))

	changed, err := a.reopen(ctx, states)
	if err != nil {
		a.console.Logf("warning: the write mode was not set; if the application is still paused, set it to %s",
			WriteToLiana)
		return a.auditFailed(err)
	}

	if err := a.moveWritesToLiana(ctx); err != nil {
		return err
	}
	return a.audit(ctx, changed)
}

// reopen reads the events and Liana's changes since the switch.
func (a *attempt) reopen(ctx context.Context, states []*lianav1.Cutover) (*migrate.ChangeTracker, error) {
	var position auditPosition
	for i, s := range a.sources {
		position = auditPosition{}
		err := json.Unmarshal([]byte(states[i].AuditPosition), &position)
		if err != nil || position.Version != auditPositionVersion {
			return nil, errors.New("the switch was recorded by another version of this command")
		}
		if position.Topic != s.Events.Kafka.Topic {
			return nil, s.annotate(cli.Usagef("--topic: want %s, which the switch has used", position.Topic))
		}

		if s.tail, err = debezium.OpenTail(ctx, s.follower, *s.Events, position.Offsets, a.console); err != nil {
			return nil, s.annotate(err)
		}
	}

	changed, err := a.trackChanges(ctx, position.Changes)
	if err != nil {
		return nil, err
	}

	// The other process may have been killed before it ended the pause. The application must not move to Liana if
	// someone has returned it to the old database since.
	if err := a.eachSource(ctx, func(ctx context.Context, s *source) error {
		if a.AcceptLateWrites {
			return s.tail.AcceptLateWrites(ctx, markerTimeout, changed)
		}
		return s.tail.CheckFrozen(ctx, markerTimeout, changed)
	}); err != nil {
		return nil, err
	}
	return changed, nil
}

// audit compares and repairs all edges that have not changed in Liana, and then completes the cutover.
func (a *attempt) audit(ctx context.Context, changed *migrate.ChangeTracker) error {
	if err := a.checkOwnsFence(ctx); err != nil {
		return fmt.Errorf("the write mode is liana, but no audit has begun; "+
			"see `liana cutover status` before you start a follower: %w", err)
	}

	var tracking sync.WaitGroup
	defer tracking.Wait()
	trackingCtx, stop := context.WithCancel(ctx)
	defer stop()
	tracking.Go(func() { changed.Run(trackingCtx) })

	for _, s := range a.sources {
		if err := a.auditSource(ctx, s, changed); err != nil {
			return a.auditFailed(s.annotate(err))
		}
	}

	// A late write may have come after its row was compared.
	if err := a.checkFrozen(ctx, markerTimeout, changed); err != nil {
		return a.auditFailed(err)
	}

	return a.complete(ctx)
}

func (a *attempt) auditSource(ctx context.Context, s *source, changed *migrate.ChangeTracker) error {
	opts := migrate.FullComparison(s.Duplicates, s.Tolerance)
	opts.MaxRepairs = a.MaxRepairs
	opts.TrustSource = a.TrustSource
	opts.SaveDir = a.SaveDir
	checkFrozen := func(ctx context.Context) error { return s.tail.CheckFrozen(ctx, markerTimeout, changed) }

	a.console.Logf("%sauditing all edges; do not change the old tables or stop their connectors yet", s.prefix())
	report, err := s.follower.Audit(ctx, opts, changed, checkFrozen, a.console)
	if err == nil {
		a.result.Audits = append(a.result.Audits, report)
		err = s.checkAudit(report)
	}
	if err == nil {
		return nil
	}

	// A limit on repairs stops the audit before it looks for late writes, which are the more likely cause.
	if !errors.Is(err, debezium.ErrLateWrite) {
		if late := checkFrozen(ctx); errors.Is(late, debezium.ErrLateWrite) {
			return late
		}
	}
	return err
}

// checkAudit returns an error if Liana lacks something that the source has.
func (s *source) checkAudit(report *migrate.Report) error {
	switch {
	case report.DifferenceCount > 0:
		return fmt.Errorf("%s could not be repaired", cli.Plural(report.DifferenceCount, "difference"))
	case report.Rejected > 0 && s.Policy != "skip": // The comparison before the pause may have been skipped.
		return fmt.Errorf("the source has %s that Liana lacks; to accept that, add --policy skip",
			cli.Plural(report.Rejected, "invalid row"))
	}
	return nil
}

// auditFailed tells the user how to continue, and returns err.
func (a *attempt) auditFailed(err error) error {
	a.console.Logf("the audit is still pending, and followers stay refused; repeat the command to resume it, " +
		"or give it up with `liana cutover complete`")
	if errors.Is(err, debezium.ErrLateWrite) {
		a.console.Logf("stop whatever writes to the old tables; only if Liana should copy its inserts and deletes, " +
			"add --accept-late-writes; if the application has never left those tables, run `liana cutover revert`")
	}
	return err
}
