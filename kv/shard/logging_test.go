package shard

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"testing"
)

// errorLog is a slog.Handler that records messages at level ERROR.
type errorLog struct {
	slog.Handler
	mu   *sync.Mutex
	seen *[]string
}

func newErrorLog() errorLog { return errorLog{slog.DiscardHandler, new(sync.Mutex), new([]string)} }

func (e errorLog) Enabled(context.Context, slog.Level) bool { return true }
func (e errorLog) WithAttrs([]slog.Attr) slog.Handler       { return e }
func (e errorLog) WithGroup(string) slog.Handler            { return e }

func (e errorLog) Handle(_ context.Context, r slog.Record) error {
	if r.Level >= slog.LevelError {
		e.mu.Lock()
		defer e.mu.Unlock()
		*e.seen = append(*e.seen, errorText(r))
	}
	return nil
}

func (e errorLog) texts() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(*e.seen)
}

// A node that is stopped logs no errors for the connections that end with it.
func TestShutdownLogsNoErrors(t *testing.T) {
	logs := map[string]errorLog{}
	tc := newCluster(t, 3, func(c *NodeConfig) {
		logs[c.NodeID] = newErrorLog()
		c.Logger = slog.New(logs[c.NodeID])
	}).bootstrap()
	tc.add("a")
	tc.waitForConvergence()
	stopped := logs[tc.nodes[0].node.ID()]
	before := len(stopped.texts())
	tc.close(tc.nodes[0])
	if got := stopped.texts()[before:]; len(got) > 0 {
		t.Errorf("errors logged in a stop: %q", got)
	}
}

func errorText(r slog.Record) string {
	text := r.Message
	for a := range r.Attrs {
		text += " " + a.String()
	}
	return text
}
