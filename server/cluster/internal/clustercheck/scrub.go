package clustercheck

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/server/internal/backend"
)

// Scrubber periodically checks and repairs the cluster while this node is the catalog leader. It
// throttles its reads to limit the effect on clients.
type Scrubber struct {
	checker  *Checker
	interval time.Duration
	isLeader func() bool
	log      *slog.Logger

	mu   sync.Mutex
	last backend.ScrubStats
}

const (
	scrubPollInterval = 10 * time.Second
	scrubRetryDelay   = 10 * time.Minute
	firstScrubDelay   = 10 * time.Minute
)

// NewScrubber returns a Scrubber. An interval of 0 disables it.
func NewScrubber(checker *Checker, interval time.Duration, isLeader func() bool, log *slog.Logger) *Scrubber {
	return &Scrubber{checker: checker, interval: interval, isLeader: isLeader, log: log}
}

// Run scrubs until ctx ends.
func (s *Scrubber) Run(ctx context.Context) {
	if s.interval <= 0 {
		return
	}
	var due time.Time // zero while this node is not the catalog leader
	for ctx.Err() == nil {
		_ = wait.Sleep(ctx, min(scrubPollInterval, s.interval))
		switch {
		case !s.isLeader():
			due = time.Time{}
		case due.IsZero():
			due = time.Now().Add(min(firstScrubDelay, s.interval))
		case time.Now().After(due):
			due = time.Now().Add(s.scrub(ctx))
		}
	}
}

// scrub checks and repairs the cluster once, and returns the delay until the next scrub.
func (s *Scrubber) scrub(ctx context.Context) time.Duration {
	start := time.Now()
	r, err := s.checker.Check(wait.Background(ctx), true, nil)
	if err != nil {
		if ctx.Err() == nil {
			s.log.Warn("scrub (periodic consistency check) failed; will retry", "error", err, "after", scrubRetryDelay)
		}
		return min(scrubRetryDelay, s.interval)
	}
	for _, f := range r.Repaired {
		s.log.Warn("scrub repaired a fault", "finding", f)
	}
	for _, f := range r.Findings {
		s.log.Error("scrub found a fault that it could not repair", "finding", f)
	}
	s.log.Info("scrub finished", "lists", r.Lists, "edges", r.Edges, "faults", r.Faults, "unverified", r.Skipped,
		"repaired", r.RepairedFaults, "duration", time.Since(start).Round(time.Millisecond))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last = backend.ScrubStats{
		EndTime: time.Now(), Duration: time.Since(start), Edges: r.Edges, Faults: r.Faults,
		Repaired: s.last.Repaired + r.RepairedFaults,
	}
	return s.interval
}

// ScrubStats returns statistics about the background consistency checks that this node has run.
func (s *Scrubber) ScrubStats() backend.ScrubStats {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last
}

// Warning describes the problems that the last background check found but did not repair. It
// returns "" if there were none.
func (s *Scrubber) Warning() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last.Faults == 0 {
		return ""
	}
	return fmt.Sprintf("the scrub that finished at %s found %d faults that it could not repair: "+
		"run `liana check --cluster` for details",
		s.last.EndTime.UTC().Format(time.RFC3339), s.last.Faults)
}
