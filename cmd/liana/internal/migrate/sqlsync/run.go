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
	"github.com/lianadb/liana/cmd/liana/internal/migrate/sqltable"
	"github.com/lianadb/liana/kv/wait"
)

const (
	// The delay before a new session doubles between these limits.
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 30 * time.Second

	// maxLoggedRejects limits the rejected rows that are logged. All are counted.
	maxLoggedRejects = 1000
)

// Run keeps the columns equal to Liana until ctx is canceled, and retries temporary failures. With UntilCaughtUp,
// it instead returns when it has caught up, or at the first failure.
func Run(ctx context.Context, env *cli.Env, config *Config) (Status, error) {
	l, err := config.parse()
	if err != nil {
		return Status{}, err
	}
	w := &worker{env: env, config: config, layout: l, mustCompare: config.Full}

	if config.MetricsAddr != "" {
		server, err := serveMetrics(config.MetricsAddr, &w.status)
		if err != nil {
			return Status{}, err
		}
		defer server.Close()
	}

	err = w.run(ctx)
	return w.status.snapshot(), err
}

// A worker runs one session after another.
type worker struct {
	env    *cli.Env
	config *Config
	layout *layout
	status counters
	logMu  sync.Mutex

	// mustCompare is true until a session has deleted the saved position because of Config.Full.
	mustCompare bool
	// hasOpened is true once a session has opened the tables, which shows that the flags are right.
	hasOpened bool
	// syncedWeights is mapping.weights of the last session whose values the tables had, or nil.
	syncedWeights map[int]string
}

// logf is safe for concurrent use.
func (w *worker) logf(format string, args ...any) {
	w.logMu.Lock()
	defer w.logMu.Unlock()
	w.env.Logf(format, args...)
}

func (w *worker) run(ctx context.Context) error {
	delay := minRetryDelay
	for {
		syncedAt := w.status.syncedAt.Load()
		tables, err := w.openTables(ctx)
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
		case ctx.Err() != nil && w.config.UntilCaughtUp:
			return ctx.Err()
		case ctx.Err() != nil:
			return nil // An interrupt is the normal way to stop.
		case errors.Is(err, errStartOver):
			w.logf("%v", err)
		case !w.config.UntilCaughtUp && (mayBeFailover || isTransient(err)):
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
	if w.config.Policy != "skip" {
		return fmt.Errorf("%w (--policy skip continues without such rows)", err)
	}
	if w.status.rejected.Add(1) <= maxLoggedRejects {
		w.logf("skipped: %v", err)
	}
	return nil
}
