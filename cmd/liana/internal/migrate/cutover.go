package migrate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// CutoverOptions configure Cutover. The fields correspond to the flags of "liana cutover".
type CutoverOptions struct {
	Settle     time.Duration
	Tolerance  time.Duration
	Duplicates string
	Policy     string
}

// Validate returns a usage error for invalid options.
func (o *CutoverOptions) Validate() error {
	if err := checkPolicy(o.Policy); err != nil {
		return err
	}
	if o.Settle < 0 || o.Tolerance < 0 {
		return cli.Usagef("--settle and --tolerance must not be negative")
	}
	opts := fullComparison(o.Duplicates, o.Tolerance)
	return opts.Validate()
}

func fullComparison(duplicates string, tolerance time.Duration) VerifyOptions {
	return VerifyOptions{
		Full:       true,
		Duplicates: duplicates,
		Tolerance:  tolerance,
		Samples:    1,
		MaxListed:  20,
		MaxRepairs: MaxSuspects,
	}
}

// Cutover makes the cluster refuse migration writes for the edges of source, and proves that Liana has
// exactly these edges. If it cannot, the cluster accepts such writes again. The report is nil unless the
// comparison has finished.
//
// The refusal comes first, because a delayed write of a follower or a repair could otherwise change an edge
// after its comparison. The proof compares data instead of log positions, because some changes have no event.
func Cutover(
	ctx context.Context, source LiveSource, target Target, opts CutoverOptions, console cli.Console,
) (*Report, error) {
	if err := source.requirePrimary(ctx); err != nil {
		return nil, err
	}
	v, err := newVerifier(ctx, source, target, fullComparison(opts.Duplicates, opts.Tolerance), console)
	if err != nil {
		return nil, err
	}

	start, err := target.Counters.Get(ctx, tokenRequest(""))
	if err != nil {
		return nil, err
	}

	a := &cutoverAttempt{
		CutoverOptions: opts,
		v:              v,
		id:             rand.Uint64() | 1,
		types:          destinationTypes(source),
		token:          start.GetToken(),
	}

	if err := a.step(ctx, lianav1.CutoverStep_CUTOVER_BEGIN); err != nil {
		a.abort(ctx)
		return nil, err
	}

	console.Logf("followers, imports and repairs are now refused; comparing all edges")
	report, err := a.prove(ctx)
	if err != nil {
		if a.abort(ctx) {
			console.Logf("the cutover was canceled: keep using the old database, and restart its followers")
		}
		return report, err
	}

	if err := a.step(ctx, lianav1.CutoverStep_CUTOVER_COMPLETE); err != nil {
		return report, cli.Annotate(err, "the cutover may be incomplete (see `liana cutover status`)")
	}
	return report, nil
}

// cutoverAttempt is the state of one Cutover call.
type cutoverAttempt struct {
	CutoverOptions
	v     *verifier
	id    uint64
	types map[string][]string // see destinationTypes
	token string              // reveals a restore during the attempt
}

func (a *cutoverAttempt) step(ctx context.Context, step lianav1.CutoverStep) error {
	for _, name := range slices.Sorted(maps.Keys(a.types)) {
		req := &lianav1.SetCutoverRequest{Type: name, DstTypes: a.types[name], Step: step, Attempt: a.id}
		if _, err := a.v.target.Admin.SetCutover(ctx, req); err != nil {
			return err
		}
	}
	return nil
}

// abort ends the attempt, even if ctx has been canceled. It reports whether it succeeded.
func (a *cutoverAttempt) abort(ctx context.Context) bool {
	err := a.step(context.WithoutCancel(ctx), lianav1.CutoverStep_CUTOVER_ABORT)
	if err != nil {
		a.v.console.Logf("warning: followers may still be refused (see `liana cutover status`): %v", err)
	}
	return err == nil
}

func (a *cutoverAttempt) prove(ctx context.Context) (*Report, error) {
	// An application that still writes only to the old database causes differences during this time.
	if err := wait.Sleep(ctx, a.Settle); err != nil {
		return nil, err
	}

	if err := a.v.compareAll(ctx); err != nil {
		return nil, err
	}

	// The source may have failed over or gained a table during the comparison.
	if err := a.v.source.requirePrimary(ctx); err != nil {
		return nil, err
	}

	report := &a.v.report
	restored, err := a.v.target.restoredSince(ctx, a.token)
	switch {
	case restored:
		return nil, errors.New("the cluster was restored from a backup during the comparison")
	case err != nil:
		return nil, err
	case report.DifferenceCount > 0:
		return report, notCaughtUp(report)
	case report.Rejected > 0 && a.Policy != "skip":
		return report, fmt.Errorf("the source has %s that Liana would lose; list them with \"liana import\" and "+
			"--policy skip, and correct them or add that flag here", cli.Plural(report.Rejected, "invalid row"))
	}
	return report, nil
}

// CheckCaughtUp compares all edges with the table, and returns an error if any differ. Having read all
// events does not prove that, because the connector may have stopped.
func (f *Follower) CheckCaughtUp(ctx context.Context) error {
	report, err := Verify(ctx, f.source, f.v.target, fullComparison(f.v.opts.Duplicates, time.Second), f.v.console)
	if err == nil && report.DifferenceCount > 0 {
		return notCaughtUp(&report)
	}
	return err
}

func notCaughtUp(r *Report) error {
	found := cli.Plural(r.DifferenceCount, "difference")
	if len(r.Differences) > 0 {
		found += fmt.Sprintf(", such as %s (%s)", r.Differences[0].Item, r.Differences[0].Kind)
	}
	return fmt.Errorf("the cluster has not caught up: found %s; check that writes to the source have stopped and "+
		`that its connector runs, or run "liana verify" with --full --repair`, found)
}
