package graph

import (
	"errors"
	"time"
)

// deliveryProgress tracks whether an outbox stream advances. The sender's mutex guards it.
type deliveryProgress struct {
	// leaderlessSince is when a delivery first found no leader. It is zero once the receiver responds.
	leaderlessSince time.Time
}

// responded records a response of the receiver, even one that rejects the delivery.
func (p *deliveryProgress) responded() { p.leaderlessSince = time.Time{} }

// failed records the error of a delivery.
func (p *deliveryProgress) failed(err error) {
	if p.leaderlessSince.IsZero() && (elsewhere(err) || errors.Is(err, ErrUnreachable)) {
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
