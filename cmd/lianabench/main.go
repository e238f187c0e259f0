// Command lianabench compares Liana with Valkey, Redis and PostgreSQL by running the same
// operations against each on one machine. It starts its own servers on 127.0.0.1 and stops them on exit.
//
// The subcommands are defined in internal/scenario. See README.md for the method, and docs/benchmarks.md for the
// results.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/lianadb/liana/cmd/lianabench/internal/scenario"
	"github.com/lianadb/liana/server/auth"
)

func main() {
	// The first signal cancels the run and cleans up. A second signal exits immediately.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	err := scenario.NewRootCommand().ExecuteContext(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "lianabench:", auth.Redact(err.Error()))
		os.Exit(1)
	}
}
