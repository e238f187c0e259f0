package soak

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// A scrub describes one of the cluster's scrubs that has ended. Its times are Unix times in seconds.
type scrub struct {
	start, end int64
	faults     float64 // those that it could not repair
	succeeded  bool    // it has skipped nothing and left no fault
}

// sampleScrub records the last scrub. Every node reports it, whichever nodes have run it.
func (m *monitor) sampleScrub(ctx context.Context) {
	v, err := target.SumMetrics(ctx, m.deployment.Components()[survivor].Node, []string{
		"liana_scrub_ended_timestamp_seconds", "liana_scrub_duration_seconds", "liana_scrub_faults",
		"liana_scrub_last_success_timestamp_seconds",
	})
	if err != nil {
		m.logf("cannot read the state of the scrub: %v", err)
		return
	}

	s := scrub{start: int64(v[0] - v[1]), end: int64(v[0]), faults: v[2], succeeded: v[3] == v[0]}
	if s.end != 0 && !slices.Contains(m.scrubs, s) {
		m.scrubs = append(m.scrubs, s)
		m.logf("a scrub has ended after %d s; succeeded=%t", s.end-s.start, s.succeeded)
	}
}

// checkScrubs returns an error if a scrub has found a fault, or if none has checked all data during the load.
func (m *monitor) checkScrubs(context.Context) (string, error) {
	faults := m.total().repaired
	complete := 0
	var longest time.Duration
	for _, s := range m.scrubs {
		faults += s.faults
		if s.succeeded && s.start > m.start.Unix() {
			complete++
			longest = max(longest, time.Duration(s.end-s.start)*time.Second)
		}
	}

	if faults > 0 {
		return "", fmt.Errorf("the scrubs found %.0f faults; see the logs of the nodes", faults)
	}
	if complete == 0 {
		return "", fmt.Errorf("no scrub both began and succeeded during the load: %+v", m.scrubs)
	}
	return fmt.Sprintf("%d complete scrubs under load found no fault, and took up to %v",
		complete, longest), nil
}
