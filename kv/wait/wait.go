// Package wait provides waiting primitives that can be canceled: a sleep, a periodic loop, a condition variable, and
// the pauses that keep long scans from delaying client requests. It also has a mutex for long waits.
package wait

import (
	"context"
	"sync"
	"time"
)

// Notifier is a condition variable that works with select. The zero value is ready to use.
type Notifier struct {
	mu sync.Mutex
	ch chan struct{}
}

// Changed returns a channel that the next Notify closes. To avoid a lost wakeup, call it before
// checking the condition.
func (n *Notifier) Changed() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ch == nil {
		n.ch = make(chan struct{})
	}
	return n.ch
}

// Notify wakes all current waiters.
func (n *Notifier) Notify() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ch != nil {
		close(n.ch)
		n.ch = nil
	}
}

// Sleep pauses for d or until ctx ends, and returns ctx.Err().
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err()
}

// Signal makes a channel with a capacity of one ready, if it is not ready already. It never blocks.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Every calls f once per interval until stop is closed. The first call follows one interval. As with a time.Ticker,
// a slow call makes Every skip ticks.
func Every(stop <-chan struct{}, interval time.Duration, f func()) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()

	for {
		select {
		case <-ticker.C:
			f()
		case <-stop:
			return
		}
	}
}
