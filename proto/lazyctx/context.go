// Package lazyctx provides a context that creates its channel and timer only when they are needed.
package lazyctx

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Context is a cancelable context for calls that rarely block, such as most reads. It creates a
// standard context, with its channel and timer, only when one is needed. Set the exported fields before
// its first use, and call Cancel to release it.
type Context struct {
	Parent context.Context
	// Until is the deadline, or zero if there is none. If it is set, Parent must have no earlier deadline.
	Until time.Time
	// Timeout, if nonzero, replaces Until. It starts at the first call of Done or Deadline, so it limits
	// only calls that wait.
	Timeout time.Duration

	canceled atomic.Bool
	once     sync.Once
	created  atomic.Bool // inner and stop are set
	inner    context.Context
	stop     context.CancelFunc
}

func (c *Context) standard() context.Context {
	c.once.Do(func() {
		switch {
		case c.Timeout != 0:
			c.inner, c.stop = context.WithTimeout(c.Parent, c.Timeout)
		case !c.Until.IsZero():
			c.inner, c.stop = context.WithDeadline(c.Parent, c.Until)
		default:
			c.inner, c.stop = context.WithCancel(c.Parent)
		}
		c.created.Store(true)
		if c.canceled.Load() {
			c.stop()
		}
	})
	return c.inner
}

// Cancel cancels the context and releases its timer.
func (c *Context) Cancel() {
	c.canceled.Store(true)
	if c.created.Load() {
		c.stop()
	}
}

// Deadline implements context.Context.
func (c *Context) Deadline() (time.Time, bool) {
	switch {
	case c.Timeout != 0:
		return c.standard().Deadline()
	case !c.Until.IsZero():
		return c.Until, true
	}
	return c.Parent.Deadline()
}

// Done implements context.Context.
func (c *Context) Done() <-chan struct{} { return c.standard().Done() }

// Err implements context.Context.
func (c *Context) Err() error {
	if c.created.Load() || c.canceled.Load() || c.expired() {
		return c.standard().Err()
	}
	return c.Parent.Err()
}

func (c *Context) expired() bool { return !c.Until.IsZero() && time.Until(c.Until) <= 0 }

// Value delegates to the standard context if that has been created. This lets package context link
// derived contexts to it directly, instead of starting a goroutine for each.
func (c *Context) Value(key any) any {
	if c.created.Load() {
		return c.inner.Value(key)
	}
	return c.Parent.Value(key)
}
