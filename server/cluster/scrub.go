package cluster

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/internal/backend"
)

// scrubber checks the whole cluster now and then, on the node that leads the catalog, and puts
// right what it finds. It rests as long as it works, so nobody feels it.
type scrubber struct {
	m     *Member
	every time.Duration
	first time.Duration // after this node has begun to lead

	mu   sync.Mutex
	last backend.ScrubStats
}

// Pauses of the scrubber.
const (
	scrubLook  = 10 * time.Second // whether one is due
	scrubRetry = 10 * time.Minute // after one that could not be ended
	scrubFirst = 10 * time.Minute
)

func (s *scrubber) run(ctx context.Context) {
	if s.every <= 0 {
		return
	}
	var due time.Time // zero: another node leads the catalog
	for ctx.Err() == nil {
		sleep(ctx, min(scrubLook, s.every))
		switch {
		case !s.m.replicas.catalog.leads():
			due = time.Time{}
		case due.IsZero():
			due = time.Now().Add(min(s.first, s.every))
		case time.Now().After(due):
			due = time.Now().Add(s.scrub(ctx))
		}
	}
}

// scrub makes one check, and returns when the next is due.
func (s *scrubber) scrub(ctx context.Context) time.Duration {
	begun := time.Now()
	r, err := s.m.Check(graph.Background(ctx), true, nil)
	if err != nil {
		if ctx.Err() == nil {
			s.m.cfg.Log.Warn("the cluster was not checked to the end; it is tried again", "error", err, "after", scrubRetry)
		}
		return min(scrubRetry, s.every)
	}
	log := s.m.cfg.Log
	for _, f := range r.Mended {
		log.Warn("a check has put right what was wrong", "finding", f)
	}
	for _, f := range r.Findings {
		log.Error("a check has found what it could not put right", "finding", f)
	}
	log.Info("the cluster was checked", "lists", r.Lists, "edges", r.Edges, "faults", r.Faults, "unverified", r.Skipped, "repaired", r.MendedFaults, "took", time.Since(begun).Round(time.Millisecond))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last = backend.ScrubStats{Ended: time.Now(), Took: time.Since(begun), Edges: r.Edges, Faults: r.Faults, Repaired: s.last.Repaired + r.MendedFaults}
	return s.every
}

// Scrubbed implements server.Cluster.
func (m *Member) Scrubbed() backend.ScrubStats {
	m.scrub.mu.Lock()
	defer m.scrub.mu.Unlock()
	return m.scrub.last
}

// remark says what operators should know of the last check; "": nothing.
func (s *scrubber) remark() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last.Faults == 0 {
		return ""
	}
	return fmt.Sprintf("the check that ended at %s found %d faults that it could not put right: see `liana check --cluster`",
		s.last.Ended.UTC().Format(time.RFC3339), s.last.Faults)
}
