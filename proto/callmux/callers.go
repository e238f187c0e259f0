package callmux

import (
	"math"
	"sync"
	"sync/atomic"
)

// Callers tracks the goroutines that call through a set of clients, so that their next calls can share a frame.
// A goroutine that has just been given a response is likely to call again. A frame therefore waits for the
// goroutines that were woken before it began and have not run yet. No timer is involved, so a lone call never waits.
//
// The zero value is ready to use. It is safe for concurrent use.
type Callers struct {
	active  atomic.Int64  // calls that have begun and have not returned
	woken   atomic.Uint64 // counts the responses that were passed to a goroutine
	resumed atomic.Uint64 // counts those whose goroutine has run

	// nextRelease is the lowest heldStream.until, or 0 if no stream is held. It changes under mu.
	nextRelease atomic.Uint64

	mu   sync.Mutex
	held []heldStream
}

// Idle reports whether no call is pending.
func (c *Callers) Idle() bool { return c.active.Load() == 0 }

// heldStream is a stream that must be woken when Callers.resumed reaches until.
type heldStream struct {
	stream *clientStream
	until  uint64
}

// hold arranges for s to be woken when c.resumed reaches until. The caller must then check c.resumed again,
// because it may have done so already.
func (c *Callers) hold(s *clientStream, until uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.held = append(c.held, heldStream{s, until})
	if next := c.nextRelease.Load(); next == 0 || until < next {
		c.nextRelease.Store(until)
	}
}

// resume records that a woken goroutine is running. The caller must not hold the lock of any stream.
func (c *Callers) resume() {
	resumed := c.resumed.Add(1)
	if next := c.nextRelease.Load(); next == 0 || resumed < next {
		return
	}

	for _, s := range c.release(make([]*clientStream, 0, 8)) {
		s.wakeSender()
	}
}

// release appends the streams that need not wait any longer to due, and forgets them.
func (c *Callers) release(due []*clientStream) []*clientStream {
	c.mu.Lock()
	defer c.mu.Unlock()

	resumed := c.resumed.Load()
	next := uint64(math.MaxUint64)
	waiting := c.held[:0]
	for _, h := range c.held {
		if h.until <= resumed {
			due = append(due, h.stream)
			continue
		}
		waiting = append(waiting, h)
		next = min(next, h.until)
	}

	clear(c.held[len(waiting):])
	c.held = waiting
	if len(waiting) == 0 {
		next = 0
	}
	c.nextRelease.Store(next)
	return due
}
