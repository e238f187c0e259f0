// Package cutover ends a migration. Afterward the cluster refuses every write that copies an edge from the old
// database. That refusal is called the fence.
//
// An application that writes to both databases does not pause. [Run] sets the fence and then compares all edges.
// The fence comes first, because a delayed repair could otherwise change an edge after its comparison.
//
// An application whose tables are followed pauses its writes, but not for a comparison:
//
//  1. Compare all edges while the application and the followers run. A lasting difference ends the attempt.
//  2. Pause the application, set the fence, and wait for open transactions. Then write markers to each database.
//  3. Drain: compare the edges of all events between the followers' committed offsets and the markers. The
//     followers have finished all earlier events, so the work depends only on the recent rate of writes.
//  4. Check with further markers that the tables have stopped changing.
//  5. Switch: record the positions in the topics and in Liana's changes, and let the application write to Liana.
//  6. Audit: compare all edges again, and repair those that have not changed in Liana since the switch. This finds
//     the changes that had no event. The cutover is then complete.
//
// A failure before the switch lifts the fence and returns the application to the old database. After the switch,
// Liana has the only copy of new writes, so a failure leaves the audit pending, and the next Run resumes it.
//
// These invariants hold for any number of killed, delayed or concurrent attempts:
//
//   - The write mode becomes "liana" only after the cluster has recorded the switch, for all edge
//     types at once.
//   - The drain and the audit write an edge only if its shard confirms that the edge has not changed in Liana,
//     and that their attempt has been neither canceled, replaced nor completed.
//   - The audit repairs nothing after an event has made an edge differ, because someone may be emptying the tables.
//
// The marker follows the cut-over of gh-ost, and the comparison before the pause follows Shopify's Ghostferry.
package cutover

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/debezium"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// WriteMode says where the application sends its writes.
type WriteMode string

// These are the write modes.
const (
	WriteToSource WriteMode = "source"
	WritesPaused  WriteMode = "paused"
	WriteToLiana  WriteMode = "liana"
)

// Options configure Run. Except for SetWriteMode, the fields correspond to the flags of "liana cutover".
type Options struct {
	Settle           time.Duration
	MaxPause         time.Duration
	SkipComparison   bool
	AcceptLateWrites bool
	MaxRepairs       int
	TrustSource      bool
	SaveDir          string

	// SetWriteMode returns once the application is in the mode. It is required if the sources are followed, and
	// must be nil otherwise.
	SetWriteMode func(context.Context, WriteMode) error
}

// Source is a set of tables or Redis keys that holds edges.
type Source struct {
	// Name identifies the source in messages. It may be empty if there is only one.
	Name       string
	Rows       migrate.LiveSource
	Duplicates string
	Tolerance  time.Duration
	Policy     string
	// Events describes the followers of the source. It is nil if the application writes to both databases.
	Events *debezium.Options
}

// Result describes a cutover, even one that has failed.
type Result struct {
	// PauseSeconds is the time from the request to pause until the application wrote to Liana. It is 0 if this run
	// made no switch.
	PauseSeconds float64 `json:"pause_seconds"`
	// DrainedEvents counts the events that were compared during the pause.
	DrainedEvents int `json:"drained_events"`
	// Conflicts counts the edges that had an event after the pause, but have kept a change that was made in Liana.
	Conflicts int `json:"conflicts"`
	// Comparisons and Audits have one report for each source whose comparison or audit has finished.
	Comparisons []*migrate.Report `json:"comparisons"`
	Audits      []*migrate.Report `json:"audits"`
}

// HasExceptions reports whether some edges may differ from the source although the cutover is complete.
func (r *Result) HasExceptions() bool {
	hasExceptions := func(r *migrate.Report) bool { return r.Skipped > 0 || r.NotAddedCount > 0 || r.Rejected > 0 }
	return r.Conflicts > 0 || slices.ContainsFunc(slices.Concat(r.Comparisons, r.Audits), hasExceptions)
}

// attempt is the state of one call of Run.
type attempt struct {
	Options
	id      uint64
	sources []*source
	target  migrate.Target
	console cli.Console
	result  Result
}

// source adds the state of an attempt to a Source.
type source struct {
	Source
	targets []*lianav1.CutoverTarget
	// These fields are nil unless the source is followed.
	follower *migrate.Follower
	tail     *debezium.Tail
}

// Run cuts over all sources together, or resumes their audit. It returns a nil error only if the cutover is
// complete.
func Run(
	ctx context.Context, sources []Source, target migrate.Target, opts Options, console cli.Console,
) (Result, error) {
	a := &attempt{
		Options: opts,
		id:      rand.Uint64() | 1,
		target:  target,
		console: console,
	}
	for _, s := range sources {
		a.sources = append(a.sources, &source{Source: s, targets: migrate.CutoverTargets(s.Rows)})
	}

	if err := a.validate(); err != nil {
		return Result{}, err
	}

	run := a.runWithPause
	if sources[0].Events == nil {
		run = a.runWithoutPause
	}
	err := run(ctx)
	a.closeTails()
	return a.result, err
}

func (a *attempt) validate() error {
	followed := a.sources[0].Events != nil
	switch {
	case a.Settle < 0 || a.MaxRepairs < 1:
		return cli.Usagef("--settle must not be negative, and --max-repairs must be at least 1")
	case slices.ContainsFunc(a.sources, func(s *source) bool { return (s.Events != nil) != followed }):
		return cli.Usagef("only some of the sources have a topic; cut over the others separately, by their names")
	case followed && a.MaxPause <= a.Settle:
		return cli.Usagef("--max-pause must be longer than --settle, which is %s", a.Settle)
	case followed && a.SetWriteMode == nil:
		return cli.Usagef("--writes-command is required to pause the application, unless standard input is a terminal")
	case !followed && (a.SetWriteMode != nil || a.SkipComparison || a.AcceptLateWrites):
		return cli.Usagef("--writes-command, --skip-comparison and --accept-late-writes require --topic")
	}

	owners := map[[2]string]string{}
	for _, s := range a.sources {
		for _, t := range s.targets {
			for _, dstType := range t.DstTypes {
				if other, ok := owners[[2]string{t.Type, dstType}]; ok {
					return cli.Usagef("the sources %s and %s both hold %s edges to a %s, so each would delete the "+
						"edges of the other; select all of their tables in one source", other, s.Name, t.Type, dstType)
				}
				owners[[2]string{t.Type, dstType}] = s.Name
			}
		}
	}
	return nil
}

func (a *attempt) runWithoutPause(ctx context.Context) error {
	err := a.fenceAndCompare(ctx)
	if err == nil {
		return a.complete(ctx)
	}

	switch states, abortErr := a.abort(context.WithoutCancel(ctx)); {
	case abortErr != nil && !errors.Is(abortErr, errMixedStates):
		a.warnAboutFence()
	case abortErr == nil && states == nil:
		a.console.Logf("the cutover was canceled: keep using the old database")
	}
	return err
}

func (a *attempt) fenceAndCompare(ctx context.Context) error {
	if err := a.step(ctx, lianav1.CutoverStep_CUTOVER_BEGIN); err != nil {
		return err
	}
	a.console.Logf("followers, imports and repairs are now refused")

	// An application that still writes only to the old database causes differences during this time.
	if err := wait.Sleep(ctx, a.Settle); err != nil {
		return err
	}
	return a.compare(ctx)
}

// compare returns an error unless Liana has exactly the edges of all sources.
func (a *attempt) compare(ctx context.Context) error {
	for _, s := range a.sources {
		opts := migrate.FullComparison(s.Duplicates, s.Tolerance)
		if s.Events != nil {
			opts.MinAge = s.Events.RecheckAfter
		}

		a.console.Logf("%scomparing all edges", s.prefix())
		report, err := migrate.Prove(ctx, s.Rows, a.target, opts, s.Policy, a.console)
		if report != nil {
			a.result.Comparisons = append(a.result.Comparisons, report)
		}
		if err != nil {
			return s.annotate(err)
		}

		if report.Skipped > 0 {
			a.console.Logf("warning: %s%s of hidden vertices cannot be compared; to include them, unhide the "+
				"vertices before the cutover", s.prefix(), cli.Plural(report.Skipped, "edge"))
		}
	}
	return nil
}

// trackChanges calls migrate.TrackChanges for the edge types of all sources.
func (a *attempt) trackChanges(ctx context.Context, position string) (*migrate.ChangeTracker, error) {
	var edgeTypes []string
	for _, s := range a.sources {
		for _, t := range s.targets {
			edgeTypes = append(edgeTypes, t.Type)
		}
	}
	return migrate.TrackChanges(ctx, a.target, edgeTypes, position)
}

// step applies a step of this attempt to all sources atomically.
func (a *attempt) step(ctx context.Context, step lianav1.CutoverStep) error {
	req := &lianav1.SetCutoverRequest{Step: step, Attempt: a.id}
	for _, s := range a.sources {
		req.Targets = append(req.Targets, s.targets...)
	}
	_, err := a.target.Admin.SetCutover(ctx, req)
	return err
}

// abort lifts the fence of this attempt, unless the switch has been recorded. It returns the resulting state.
func (a *attempt) abort(ctx context.Context) ([]*lianav1.Cutover, error) {
	if err := a.step(ctx, lianav1.CutoverStep_CUTOVER_ABORT); err != nil {
		return nil, err
	}
	return a.state(ctx)
}

// warnAboutFence tells the user that the fence of a canceled attempt may not have been lifted.
func (a *attempt) warnAboutFence() {
	a.console.Logf("warning: followers may still be refused; if `liana cutover status` lists this cutover, " +
		"run `liana cutover revert`")
}

func (a *attempt) complete(ctx context.Context) error {
	if err := a.step(ctx, lianav1.CutoverStep_CUTOVER_COMPLETE); err != nil {
		return cli.Annotate(err, "the cutover may be incomplete (see `liana cutover status`)")
	}
	return nil
}

// errMixedStates means that the sources were not cut over together.
var errMixedStates = errors.New("only some of these edges have been cut over, or not in the same attempt; " +
	"see `liana cutover status`, and select the sources that are in the same state")

// state returns the cutover of each source, or nil if none has one. It fails unless all are at the same step of
// one attempt.
func (a *attempt) state(ctx context.Context) ([]*lianav1.Cutover, error) {
	schema, err := a.target.Admin.GetSchema(ctx, new(lianav1.GetSchemaRequest))
	if err != nil {
		return nil, err
	}

	type progress struct {
		attempt  uint64
		complete bool
	}
	distinct := map[progress]bool{}
	states := make([]*lianav1.Cutover, len(a.sources))
	for i, s := range a.sources {
		for _, t := range s.targets {
			for _, dstType := range t.DstTypes {
				states[i] = find(schema.GetCutovers(), t.Type, dstType)
				distinct[progress{states[i].GetAttempt(), states[i].GetComplete()}] = true
			}
		}
	}

	switch {
	case len(distinct) > 1:
		return nil, errMixedStates
	case states[0] == nil:
		return nil, nil
	}
	return states, nil
}

// find returns the cutover of the edges to one destination type, or nil.
func find(all []*lianav1.Cutover, edgeType, dstType string) *lianav1.Cutover {
	for _, c := range all {
		if c.Type == edgeType && c.DstType == dstType {
			return c
		}
	}
	return nil
}

func (s *source) prefix() string {
	if s.Name == "" {
		return ""
	}
	return s.Name + ": "
}

func (s *source) annotate(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s%w", s.prefix(), err)
}
