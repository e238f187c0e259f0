// Command liana is the command-line client for Liana. It exposes the gRPC API as commands, and
// also imports, exports, checks, backs up and restores data. Run "liana --help" for usage.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/server/buildinfo"
)

// version is set by the linker (see the Makefile), except in builds by "go install".
var version = ""

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// The first signal stops the command gracefully. A second signal kills the process.
	context.AfterFunc(ctx, stop)
	os.Exit(commands.Run(ctx, os.Args[1:],
		commands.Config{Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Version: buildinfo.Version(version)}))
}
