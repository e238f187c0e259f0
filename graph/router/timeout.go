package router

import (
	"context"
	"sync"
	"time"
)

// attemptContext is a context with the timeout readAttemptTimeout. Its timer starts only at the
// first call of Done or Deadline. Most local reads never wait, so they avoid the cost of a timer.
type attemptContext struct {
	mu     sync.Mutex
	ctx    context.Context    // the parent context until the timer starts
	cancel context.CancelFunc // nil until the timer starts
}

func (c *attemptContext) current(startTimer bool) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if startTimer && c.cancel == nil {
		c.ctx, c.cancel = context.WithTimeoutCause(c.ctx, readAttemptTimeout, errSlowRead)
	}
	return c.ctx
}

func (c *attemptContext) Deadline() (time.Time, bool) { return c.current(true).Deadline() }
func (c *attemptContext) Done() <-chan struct{}       { return c.current(true).Done() }
func (c *attemptContext) Err() error                  { return c.current(false).Err() }
func (c *attemptContext) Value(key any) any           { return c.current(false).Value(key) }

// stop releases the timer if it has started.
func (c *attemptContext) stop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cancel != nil {
		c.cancel()
	}
}
