package graph

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// outboxStuckAfter is how long an outbox stream with pending changes may make no progress before it
// is reported as stuck. Elections and the pause for a backup are much shorter.
const outboxStuckAfter = 10 * time.Second

// StuckOutbox describes an outbox stream whose pending changes do not reach their destination shard.
// Inverse edges and derived counters there are out of date.
type StuckOutbox struct {
	To       uint32        // destination shard
	For      time.Duration // time without progress
	NoLeader bool          // the destination has no leader that responds
	Err      error         // last delivery error; nil if no delivery has returned
}

// String describes the stream for operators.
func (s *StuckOutbox) String() string {
	return fmt.Sprintf("the outbox to shard %d has been stuck for %v: %v", s.To, s.For.Round(time.Second), cmp.Or(s.Err, errors.New("no response")))
}

// deliveryProgress tracks whether an outbox stream advances. The sender's mutex guards it.
type deliveryProgress struct {
	// leaderlessSince is when a delivery first found no leader. It is zero once the receiver responds.
	leaderlessSince time.Time
	// since is when the stream last advanced or stopped being idle.
	since time.Time
	// err is the last delivery error after that.
	err error
}

// restart begins a new wait for progress.
func (p *deliveryProgress) restart() { p.since, p.err = time.Now(), nil }

// responded records a response of the receiver, even one that rejects the delivery.
func (p *deliveryProgress) responded() { p.leaderlessSince = time.Time{} }

// failed records the error of a delivery.
func (p *deliveryProgress) failed(err error) {
	p.err = err
	if p.leaderlessSince.IsZero() && (IsWrongReplica(err) || errors.Is(err, ErrUnreachable)) {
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

// extend records that the stream now ends at last. s.mu is held.
func (s *sender) extend(last uint64) {
	if s.acked >= s.given {
		s.progress.restart()
	}
	s.given = last
}

// status reports whether the stream has been waiting for progress since before t. If it has waited
// too long, status also describes it.
func (s *sender) status(t time.Time) (waiting bool, stuck *StuckOutbox) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := &s.progress
	if s.ended || s.acked >= s.given || p.since.After(t) {
		return false, nil
	}
	if d := time.Since(p.since); d >= outboxStuckAfter {
		silent := p.err == nil || IsOutcomeUnknown(p.err)
		stuck = &StuckOutbox{To: s.to, For: d, NoLeader: silent || !p.leaderlessSince.IsZero(), Err: p.err}
	}
	return true, stuck
}

// sortedSenders returns the senders, ordered by destination.
func (o *outbox) sortedSenders() []*sender {
	return slices.SortedFunc(maps.Values(o.Senders()), func(a, b *sender) int { return cmp.Compare(a.to, b.to) })
}

// stuck returns a stuck stream, or nil. It prefers one that a missing leader does not explain.
func (o *outbox) stuck() (worst *StuckOutbox) {
	now := time.Now()
	for _, s := range o.sortedSenders() {
		if _, stuck := s.status(now); stuck != nil && (worst == nil || worst.NoLeader && !stuck.NoLeader) {
			worst = stuck
		}
	}
	return worst
}

// checkOutboxes reports every stuck stream of the shards that this node leads as a fault. It waits
// until each stream with pending changes either advances or counts as stuck, so that a check right
// after a restart reaches the same verdict as a later one.
func (c *checker) checkOutboxes(ctx context.Context) error {
	start := time.Now()
	for _, mb := range c.members {
		for _, s := range mb.outbox.sortedSenders() {
			waiting, stuck := s.status(start)
			for ; waiting && stuck == nil; waiting, stuck = s.status(start) {
				if err := Sleep(ctx, settlePause); err != nil {
					return err
				}
				c.tell(0)
			}
			if stuck != nil {
				c.fault("shard %d: %v", mb.id, stuck)
			}
		}
	}
	return nil
}
