package sqlsync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/promserver"
	"github.com/lianadb/liana/cmd/liana/internal/sqltable"
	"github.com/lianadb/liana/kv/wait"
)

const (
	minInterval = 10 * time.Millisecond
	maxInterval = time.Hour

	// The delay before a new session doubles between these limits.
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 30 * time.Second

	// maxLoggedRejects limits the rejected rows of a target that are logged. All are counted.
	maxLoggedRejects = 1000
)

// Options apply to all targets. The fields correspond to the flags of "liana sync mysql".
type Options struct {
	Interval      time.Duration
	UntilCaughtUp bool
	TempDir       string
	MetricsAddr   string
}

// Run keeps the targets equal to Liana until ctx is canceled, or with UntilCaughtUp until each has caught up.
//
// The targets are independent. Each retries temporary failures, unless UntilCaughtUp is set. After any other
// failure it stops, and the others continue. Run returns when all have stopped, with a Status for each.
func Run(ctx context.Context, env *cli.Env, targets []Target, opts Options) ([]Status, error) {
	workers, err := newWorkers(env, targets, opts)
	if err != nil {
		return nil, err
	}

	if opts.MetricsAddr != "" {
		server, err := promserver.Start(opts.MetricsAddr, metrics(workers))
		if err != nil {
			return nil, err
		}
		defer server.Close()
	}

	errs := make([]error, len(workers))
	var running sync.WaitGroup
	for i, w := range workers {
		running.Go(func() {
			errs[i] = w.run(ctx)
			if errs[i] != nil && len(workers) > 1 {
				w.logf("stopped: %v", errs[i])
				errs[i] = fmt.Errorf("%s: %w", w.label, errs[i])
			}
		})
	}
	running.Wait()

	statuses := make([]Status, len(workers))
	for i, w := range workers {
		statuses[i] = w.status.snapshot(w.label)
	}
	return statuses, errors.Join(errs...)
}

// A worker runs one session of a target after another.
type worker struct {
	env    *cli.Env
	opts   Options
	target *Target
	layout layout
	label  string
	logf   func(format string, args ...any)
	status counters

	// mustCompare is true until a session has deleted the saved position because of Target.Full.
	mustCompare bool
	// hasOpened is true once a session has opened the tables, which shows that the flags are right.
	hasOpened      bool
	warnedOfExpiry bool
}

func newWorkers(env *cli.Env, targets []Target, opts Options) ([]*worker, error) {
	if opts.Interval < minInterval || opts.Interval > maxInterval {
		return nil, cli.Usagef("--sync-interval: want %s to 1h, got %s", minInterval, opts.Interval)
	}

	var logging sync.Mutex
	var workers []*worker
	for i := range targets {
		t := &targets[i]
		l, err := t.parse()
		if err != nil {
			return nil, err
		}

		w := &worker{
			env:         env,
			opts:        opts,
			target:      t,
			layout:      l,
			label:       t.label(),
			mustCompare: t.Full,
		}
		if slices.ContainsFunc(workers, func(other *worker) bool { return other.label == w.label }) {
			w.label += fmt.Sprintf(" #%d", i+1)
		}
		w.logf = func(format string, args ...any) {
			logging.Lock()
			defer logging.Unlock()
			env.Logf("%s: %s", w.label, fmt.Sprintf(format, args...))
		}
		workers = append(workers, w)
	}
	return workers, nil
}

func (w *worker) run(ctx context.Context) error {
	if t := w.target; t.VertexType == "" && t.Where != "" && len(t.InsertValues) == 0 {
		w.logf("warning: new and revived rows must satisfy --where; set its columns with --insert-value")
	}

	delay := minRetryDelay
	for {
		syncedAt := w.status.syncedAt.Load()
		tables, err := w.target.open(ctx, w.layout, w.logf)
		// During a failover, an address may lead to a replica, or to a server that is not ready.
		mayBeFailover := err != nil && w.hasOpened
		if err == nil {
			w.hasOpened = true
			err = w.runSession(ctx, tables)
			tables.close()
		}

		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil && w.opts.UntilCaughtUp:
			return ctx.Err()
		case ctx.Err() != nil:
			return nil // An interrupt is the normal way to stop.
		case errors.Is(err, errStartOver):
			w.logf("%v", err)
		case !w.opts.UntilCaughtUp && (mayBeFailover || isTransient(err)):
			w.logf("%v; retrying", err)
		default:
			return err
		}

		if w.status.syncedAt.Load() != syncedAt {
			delay = minRetryDelay
		}
		_ = wait.Sleep(ctx, delay) // The next session notices a canceled context.
		delay = min(2*delay, maxRetryDelay)
	}
}

func isTransient(err error) bool {
	st, isFromLiana := status.FromError(err)
	if !isFromLiana {
		return errors.Is(err, cli.ErrStalled) || sqltable.IsTransient(err)
	}

	// Liana is only read, so any failure may pass unless the request itself is wrong.
	permanent := []codes.Code{codes.InvalidArgument, codes.PermissionDenied, codes.Unauthenticated, codes.Unimplemented}
	return !slices.Contains(permanent, st.Code())
}

// reject applies the policy to a row that is invalid or cannot be written. It is safe for concurrent use.
func (w *worker) reject(err error) error {
	if w.target.Policy != "skip" {
		return fmt.Errorf("%w (--policy skip continues without such rows)", err)
	}
	if w.status.rejected.Add(1) <= maxLoggedRejects {
		w.logf("skipped: %v", err)
	}
	return nil
}
