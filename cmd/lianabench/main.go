// Command lianabench measures Liana beside Redis and PostgreSQL: the same
// operations, on the same machine, in turns. It starts private servers on
// 127.0.0.1 and stops all that it started.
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
	// The first signal ends the run in an orderly way; a second one, at once.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	err := scenario.NewRootCommand().ExecuteContext(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "lianabench:", auth.Redact(err.Error()))
		os.Exit(1)
	}
}
