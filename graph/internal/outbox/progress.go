package outbox

import (
	"errors"
	"time"

	"github.com/lianadb/liana/graph"
)

// outboxStuckAfter is how long an outbox stream with pending changes may make no progress before it
// is reported as stuck. Elections and the pause for a backup are much shorter.
const outboxStuckAfter = 10 * time.Second

// deliveryProgress tracks whether an outbox stream advances.
type deliveryProgress struct {
	// leaderlessSince is when a delivery first found no leader. It is zero once the receiver responds.
	leaderlessSince time.Time
	// since is when delivery last made progress, or when an idle stream got new records to send.
	since time.Time
	// err is the most recent delivery error. It is cleared when delivery makes progress or an idle
	// stream gets new records.
	err error
}

// restart resets the stall timer and clears the last error.
func (p *deliveryProgress) restart(now time.Time) { p.since, p.err = now, nil }

// responded records that the receiving shard is reachable. A rejection also counts as a response.
func (p *deliveryProgress) responded() { p.leaderlessSince = time.Time{} }

// failed records the error of a delivery.
func (p *deliveryProgress) failed(err error) {
	p.err = err
	if p.leaderlessSince.IsZero() && (graph.IsWrongReplica(err) || errors.Is(err, graph.ErrUnreachable)) {
		p.leaderlessSince = time.Now()
	}
}

// leaderless returns how long the receiver has had no reachable leader.
func (p *deliveryProgress) leaderless() time.Duration {
	if p.leaderlessSince.IsZero() {
		return 0
	}
	return time.Since(p.leaderlessSince)
}

// extend updates the position of the newest record to deliver.
func (s *Stream) extend(last graph.Position, now time.Time) {
	if s.acked >= s.last {
		s.progress.restart(now)
	}
	s.last = last
}

// Status reports whether the stream has been waiting for an acknowledgment since before t. If the
// wait has also lasted at least outboxStuckAfter, stuck describes the stall.
func (s *Stream) Status(t time.Time) (waiting bool, stuck *graph.StuckOutbox) {
	s.dest.mu.Lock()
	defer s.dest.mu.Unlock()
	p := &s.progress
	if s.stopped || s.acked >= s.last || p.since.After(t) {
		return false, nil
	}
	if d := time.Since(p.since); d >= outboxStuckAfter {
		silent := p.err == nil || graph.IsOutcomeUnknown(p.err)
		stuck = &graph.StuckOutbox{To: s.To(), For: d, NoLeader: silent || !p.leaderlessSince.IsZero(), Err: p.err}
	}
	return true, stuck
}
