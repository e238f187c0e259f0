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

// auditPatience is how long an audit waits for its markers. No application waits meanwhile.
const auditPatience = time.Minute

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
	a.id = states[0].Attempt
	a.console.Logf("the switch was made at %s; resuming its audit", cli.FormatTime(states[0].Time))

	var position auditPosition
	for i, s := range a.sources {
		position = auditPosition{}
		err := json.Unmarshal([]byte(states[i].AuditPosition), &position)
		if err != nil || position.Version != auditPositionVersion {
			return a.auditFailed(errors.New("the switch was recorded by another version of this command"))
		}
		if position.Topic != s.Events.Kafka.Topic {
			return s.annotate(cli.Usagef("--topic: want %s, which the switch has used", position.Topic))
		}

		if s.tail, err = debezium.OpenTail(ctx, s.follower, *s.Events, position.Offsets, a.console); err != nil {
			return a.auditFailed(s.annotate(err))
		}
	}

	changed, err := migrate.TrackChanges(ctx, a.target, position.Changes)
	if err != nil {
		return a.auditFailed(err)
	}

	// The other process may have been killed before it ended the pause. The application must not move to Liana if
	// someone has returned it to the old database since.
	if err := a.eachSource(ctx, func(ctx context.Context, s *source) error {
		if a.AcceptLateWrites {
			return s.tail.Skip(ctx, auditPatience)
		}
		return s.tail.CheckFrozen(ctx, auditPatience, changed)
	}); err != nil {
		return a.auditFailed(err)
	}
	if err := a.moveWritesToLiana(ctx); err != nil {
		return err
	}

	return a.audit(ctx, changed)
}

// audit compares and repairs all edges that have not changed in Liana, and then completes the cutover.
func (a *attempt) audit(ctx context.Context, changed *migrate.ChangeTracker) error {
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
	if err := a.eachSource(ctx, func(ctx context.Context, s *source) error {
		return s.tail.CheckFrozen(ctx, auditPatience, changed)
	}); err != nil {
		return a.auditFailed(err)
	}

	return a.complete(ctx)
}

func (a *attempt) auditSource(ctx context.Context, s *source, changed *migrate.ChangeTracker) error {
	opts := migrate.FullComparison(s.Duplicates, s.Tolerance)
	opts.MaxRepairs = a.MaxRepairs
	opts.TrustSource = a.TrustSource
	opts.SaveDir = a.SaveDir
	checkFrozen := func(ctx context.Context) error { return s.tail.CheckFrozen(ctx, auditPatience, changed) }

	a.console.Logf("%sauditing all edges; do not change the old tables or stop their connectors yet", s.prefix())
	report, err := migrate.Audit(ctx, s.Rows, a.target, opts, changed, checkFrozen, a.console)
	if err == nil {
		a.result.Audits = append(a.result.Audits, report)
		if report.DifferenceCount == 0 {
			return nil
		}
		err = fmt.Errorf("%s could not be repaired", cli.Plural(report.DifferenceCount, "difference"))
	}

	// A limit on repairs stops the audit before it looks for late writes, which are the more likely cause.
	if !errors.Is(err, debezium.ErrLateWrite) {
		if late := checkFrozen(ctx); errors.Is(late, debezium.ErrLateWrite) {
			return late
		}
	}
	return err
}

// auditFailed tells the user how to continue, and returns err.
func (a *attempt) auditFailed(err error) error {
	a.console.Logf("the audit is still pending, and followers stay refused; repeat the command to resume it, " +
		"or give it up with `liana cutover complete`")
	if errors.Is(err, debezium.ErrLateWrite) {
		a.console.Logf("stop whatever writes to the old tables; if its writes belong in Liana, add " +
			"--accept-late-writes; if the application has never left those tables, run `liana cutover revert`")
	}
	return err
}
