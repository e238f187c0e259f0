package cluster

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/internal/backend"
)

// Scrubber checks the whole cluster now and then, on the node that leads the catalog, and puts
// right what it finds. It rests as long as it works, so nobody feels it.
type Scrubber struct {
	m        *Member
	interval time.Duration
	first    time.Duration // after this node has begun to lead

	mu   sync.Mutex
	last backend.ScrubStats
}

// Pauses of the scrubber.
const (
	scrubPollInterval = 10 * time.Second // whether one is due
	scrubRetryDelay   = 10 * time.Minute // after one that could not be ended
	firstScrubDelay   = 10 * time.Minute
)

func (s *Scrubber) Run(ctx context.Context) {
	if s.interval <= 0 {
		return
	}
	var due time.Time // zero: another node leads the catalog
	for ctx.Err() == nil {
		sleep(ctx, min(scrubPollInterval, s.interval))
		switch {
		case !s.m.replicas.catalog.isLeader():
			due = time.Time{}
		case due.IsZero():
			due = time.Now().Add(min(s.first, s.interval))
		case time.Now().After(due):
			due = time.Now().Add(s.scrub(ctx))
		}
	}
}

// scrub makes one check, and returns when the next is due.
func (s *Scrubber) scrub(ctx context.Context) time.Duration {
	start := time.Now()
	r, err := s.m.Check(graph.Background(ctx), true, nil)
	if err != nil {
		if ctx.Err() == nil {
			s.m.cfg.Log.Warn("the cluster was not checked to the end; it is tried again", "error", err, "after", scrubRetryDelay)
		}
		return min(scrubRetryDelay, s.interval)
	}
	log := s.m.cfg.Log
	for _, f := range r.Mended {
		log.Warn("a check has put right what was wrong", "finding", f)
	}
	for _, f := range r.Findings {
		log.Error("a check has found what it could not put right", "finding", f)
	}
	log.Info("the cluster was checked", "lists", r.Lists, "edges", r.Edges, "faults", r.Faults, "unverified", r.Skipped, "repaired", r.MendedFaults, "took", time.Since(start).Round(time.Millisecond))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last = backend.ScrubStats{Ended: time.Now(), Took: time.Since(start), Edges: r.Edges, Faults: r.Faults, Repaired: s.last.Repaired + r.MendedFaults}
	return s.interval
}

// Scrubbed implements server.Cluster.
func (m *Member) Scrubbed() backend.ScrubStats {
	m.scrub.mu.Lock()
	defer m.scrub.mu.Unlock()
	return m.scrub.last
}

// Warning says what operators should know of the last check; "": nothing.
func (s *Scrubber) Warning() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last.Faults == 0 {
		return ""
	}
	return fmt.Sprintf("the check that ended at %s found %d faults that it could not put right: see `liana check --cluster`",
		s.last.Ended.UTC().Format(time.RFC3339), s.last.Faults)
}
