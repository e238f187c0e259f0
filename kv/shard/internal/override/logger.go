package override

import (
	"context"
	"fmt"
	"io"
	"log/slog"

	"github.com/hashicorp/go-hclog"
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
