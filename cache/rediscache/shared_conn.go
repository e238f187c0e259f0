package rediscache

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/cache"
)

// maxSharedKeys limits the keys that several callers may put in one pipeline. About every other key is
// a slot header, so the reply is no larger than that of a single caller can be.
const maxSharedKeys = 2 * cache.MaxLists

// sharedConn sends the calls of concurrent callers in one pipeline. The system calls of a round trip
// cost the gateway and Redis more than the keys of a typical read do. Sharing saved 36% of the CPU time
// of all servers for feed pages.
//
// A pipeline collects calls while the previous one is in flight, so an idle gateway adds no delay.
// It waits for at most a tenth of the timeout, so a stuck connection does not hold up later callers.
// The calls must not be modified after do returns, because they may not have been sent yet.
//
// The automatic pipelining of go-redis is no substitute, because it ignores the deadlines of callers.
type sharedConn struct {
	conn
	timeout time.Duration // limits each pipeline

	mu   sync.Mutex
	last *pipeline // the newest pipeline, or nil
}

type pipeline struct {
	calls   []call
	keys    int
	closed  bool          // no more calls may be added
	full    chan struct{} // closed when a newer pipeline exists
	done    chan struct{} // closed when replies is set
	replies []reply
}

func (c *sharedConn) do(ctx context.Context, calls []call) []reply {
	p, from := c.join(calls)
	select {
	case <-p.done:
		return p.replies[from:][:len(calls)]
	case <-ctx.Done():
		return slices.Repeat([]reply{{err: ctx.Err()}}, len(calls))
	}
}

// join adds calls to a pipeline that has not been sent, and returns the index of the first one.
func (c *sharedConn) join(calls []call) (p *pipeline, from int) {
	keys := 0
	for i := range calls {
		keys += len(calls[i].keys)
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if p = c.last; p == nil || p.closed || p.keys+keys > maxSharedKeys {
		previous := p
		if previous != nil {
			close(previous.full)
		}
		p = &pipeline{full: make(chan struct{}), done: make(chan struct{})}
		c.last = p
		go c.send(p, previous)
	}

	from = len(p.calls)
	p.calls = append(p.calls, calls...)
	p.keys = p.keys + keys
	return p, from
}

func (c *sharedConn) send(p, previous *pipeline) {
	if previous != nil {
		delay := time.NewTimer(c.timeout / 10)
		select {
		case <-previous.done:
		case <-p.full:
		case <-delay.C:
		}
		delay.Stop()
	}

	// Yield, so that runnable callers can add their calls to the pipeline before it closes. In a benchmark of
	// feed pages, the yield saved 13% of the servers' CPU time.
	runtime.Gosched()

	c.mu.Lock()
	p.closed = true
	c.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), c.timeout)
	defer cancel()
	p.replies = c.conn.do(ctx, p.calls)
	close(p.done)
}
