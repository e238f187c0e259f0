package override

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"

	"github.com/hashicorp/go-hclog"

	"github.com/lianadb/liana/kv/shard/internal/snapshot"
)

// newLogger returns a logger for hashicorp/raft that writes to l. Once stopped returns true,
// failures are expected and everything is logged at debug level.
func newLogger(l *slog.Logger, stopped func() bool) hclog.Logger {
	logger := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: "raft", Level: hclog.Off, Output: io.Discard})
	logger.RegisterSink(&slogSink{l, stopped})
	return logger
}

type slogSink struct {
	logger  *slog.Logger
	stopped func() bool
}

func (s *slogSink) Accept(_ string, libraryLevel hclog.Level, msg string, args ...any) {
	level := slog.LevelDebug
	switch {
	case libraryLevel < hclog.Info:
		return
	case s.stopped():
	case libraryLevel == hclog.Warn: // The library warns during every startup and election.
		level = slog.LevelInfo
	case libraryLevel == hclog.Error:
		level = errorLevel(msg)
		if slices.ContainsFunc(args, isBusyReceiver) { // A snapshot can wait for hours, and is offered every 10 s.
			level = slog.LevelDebug
		}
	}

	if ctx := context.Background(); s.logger.Enabled(ctx, level) {
		for i, arg := range args {
			if f, ok := arg.(hclog.Format); ok && len(f) > 0 {
				args[i] = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
			}
		}
		s.logger.Log(ctx, level, "raft: "+msg, args...)
	}
}

func isBusyReceiver(arg any) bool {
	err, ok := arg.(error)
	return ok && errors.Is(err, snapshot.ErrBusy)
}

// errorLevel returns the level for a message that hashicorp/raft logs as an error.
func errorLevel(msg string) slog.Level {
	switch msg {
	case "failed to heartbeat to", "failed to appendEntries to", "failed to pipeline appendEntries",
		"failed to start pipeline replication to", "failed to accept connection",
		"failed to decode incoming command", "failed to flush response":
		return slog.LevelDebug // The transport reports an unreachable node once, not per shard and attempt.
	case "failed to get log":
		return slog.LevelDebug // Raft falls back to a snapshot. guardedLog reports real read errors.
	case "peer has newer term, stopping replication":
		return slog.LevelInfo
	case "failed to make requestVote RPC", "failed to send snapshot to", "failed to install snapshot":
		return slog.LevelWarn
	}
	return slog.LevelError
}
