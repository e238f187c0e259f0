package admission

import (
	"context"
	"time"
)

// slotLease is the time after which a semaphore slot is released automatically. A query that holds it longer
// is most likely waiting for another node, and must not block the queries that do not need that node.
const slotLease = time.Second

// Slots bounds how many goroutines run CPU-intensive work at once. Waiters are served in order.
type Slots struct{ held chan struct{} }

// NewSlots returns a semaphore that allows n concurrent holders.
func NewSlots(n int) *Slots { return &Slots{held: make(chan struct{}, n)} }

// Acquire waits for a slot, or returns the error of ctx. The slot is held until release is called,
// or for one second at most. Calling release again does nothing.
func (s *Slots) Acquire(ctx context.Context) (release func(), err error) {
	select {
	case s.held <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	lease := time.AfterFunc(slotLease, func() { <-s.held })
	return func() {
		if lease.Stop() {
			<-s.held
		}
	}, nil
}
