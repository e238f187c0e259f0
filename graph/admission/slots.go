package admission

import (
	"context"
	"time"
)

// Slots bounds how many goroutines run CPU-intensive work at once. Waiters are served in order.
type Slots struct{ held chan struct{} }

// NewSlots returns a semaphore that allows n concurrent holders.
func NewSlots(n int) *Slots { return &Slots{held: make(chan struct{}, n)} }

// Acquire waits for a slot, or returns the error of ctx. The slot is held until release is called,
// or for lease at most, so that a holder that waits for the network does not block the others.
// Calling release again does nothing.
func (s *Slots) Acquire(ctx context.Context, lease time.Duration) (release func(), err error) {
	select {
	case s.held <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	expiry := time.AfterFunc(lease, func() { <-s.held })
	return func() {
		if expiry.Stop() {
			<-s.held
		}
	}, nil
}
