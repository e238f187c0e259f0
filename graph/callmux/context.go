package callmux

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// lazyContext is a cancelable context with an optional deadline. Most reads never block, so it creates
// a standard context, with its channel and timer, only when one is needed.
type lazyContext struct {
	values   context.Context // never canceled
	deadline time.Time       // zero if there is none
	canceled atomic.Bool

	once    sync.Once
	created atomic.Bool // inner and stop are set
	inner   context.Context
	stop    context.CancelFunc
}

func (c *lazyContext) standard() context.Context {
	c.once.Do(func() {
		if c.deadline.IsZero() {
			c.inner, c.stop = context.WithCancel(c.values)
		} else {
			c.inner, c.stop = context.WithDeadline(c.values, c.deadline)
		}
		c.created.Store(true)
		if c.canceled.Load() {
			c.stop()
		}
	})
	return c.inner
}

func (c *lazyContext) cancel() {
	c.canceled.Store(true)
	if c.created.Load() {
		c.stop()
	}
}

func (c *lazyContext) Deadline() (time.Time, bool) { return c.deadline, !c.deadline.IsZero() }

func (c *lazyContext) Done() <-chan struct{} { return c.standard().Done() }

func (c *lazyContext) Err() error {
	if c.created.Load() || c.canceled.Load() || !c.deadline.IsZero() && time.Until(c.deadline) <= 0 {
		return c.standard().Err()
	}
	return nil
}

// Value delegates to the standard context if that has been created. This lets package context link
// derived contexts to it directly, instead of starting a goroutine for each.
func (c *lazyContext) Value(key any) any {
	if c.created.Load() {
		return c.inner.Value(key)
	}
	return c.values.Value(key)
}
