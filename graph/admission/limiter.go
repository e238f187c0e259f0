package admission

import (
	"container/list"
	"context"
	"errors"
	"sync"
	"time"
)

// ErrOverloaded is returned for a request that was rejected before any of it was executed.
var ErrOverloaded = errors.New(
	"the server is overloaded and nothing was changed; retry later with fewer concurrent writes")

// These constants bound the number of items, such as edge mutations, that a Limiter allows in flight.
const (
	// minLimit applies however high the latency is, so that enough writes are in flight to be batched
	// into large, efficient Raft log entries.
	minLimit = 1 << 10
	// initialLimit is low because the speed of the machine is not known yet.
	initialLimit = 2 << 10
	// maxLimit keeps the limit from growing indefinitely while writes are cheap. A very high limit
	// would admit a long backlog if writes then became expensive.
	maxLimit = 64 << 10
)

const (
	// The latency target of an admitted request is half of the time until its deadline, clamped to
	// these bounds. Without minTarget, one client with short deadlines could lower the concurrency
	// limit for all clients.
	//
	// A shard rejects proposals once they have been queued for a second. maxTarget must stay well below
	// that, so that the shard does not reject writes that a node has already admitted.
	minTarget = 250 * time.Millisecond
	maxTarget = 600 * time.Millisecond
	// maxQueueDelay is the longest acceptable queueing time. A new request is rejected if it is
	// expected to wait longer and its caller has queued at least Limiter.burst items.
	maxQueueDelay = 5 * time.Second
	// defaultTimeout is the remaining time that is assumed for a request without a deadline.
	defaultTimeout = time.Minute
)

// Limiter bounds the work in flight, counted in items such as edge mutations. The limit adapts to
// the latency of admitted requests. Requests over the limit wait in a queue for their caller (see
// CallerKey), and the queues get equal shares. A Limiter is safe for concurrent use.
type Limiter struct {
	burst int

	mu       sync.Mutex
	limit    float64
	inFlight int
	queue    fairQueue
	rejected uint64
	latency  time.Duration // moving average, from admission to release
	lastSlow time.Time     // when a request last finished later than its target
}

// NewLimiter returns a Limiter that does not reject arriving requests while fewer than burst
// items of the same caller are queued.
func NewLimiter(burst int) *Limiter { return &Limiter{burst: burst, limit: initialLimit} }

// Permit is the right to execute one request. It is used by one goroutine.
type Permit struct {
	limiter  *Limiter
	items    int
	arrived  time.Time
	deadline time.Time
	ready    chan struct{} // closed when a queued request is admitted
	admitted time.Time     // zero while the request is queued
	limit    float64       // the Limiter's limit when the request was admitted
	released bool

	// These fields locate the request while it is queued.
	queue   *callerQueue
	element *list.Element
}

// Acquire waits until a request with the given number of items may run. The caller must release the
// permit. Acquire returns ErrOverloaded immediately if the caller has queued at least burst items and the
// expected wait exceeds maxQueueDelay or a third of the time left in ctx. It also returns ErrOverloaded
// after waiting for half of the time left. It returns the error of ctx if ctx ends first.
func (l *Limiter) Acquire(ctx context.Context, items int) (*Permit, error) {
	now := time.Now()
	timeout := remaining(ctx, now)
	p := &Permit{limiter: l, items: items, arrived: now, deadline: now.Add(timeout)}
	l.mu.Lock()
	if l.hasRoom() { // The queue is empty, because Release admits its requests while there is room.
		l.admit(p, now)
		l.mu.Unlock()
		return p, nil
	}
	caller := ctx.Value(CallerKey{})
	if err := l.shed(caller, now, timeout); err != nil {
		l.mu.Unlock()
		return nil, err
	}
	p.ready = make(chan struct{})
	l.queue.push(caller, p)
	l.mu.Unlock()

	timer := time.NewTimer(timeout / 2)
	defer timer.Stop()
	select {
	case <-p.ready:
	case <-timer.C:
	case <-ctx.Done():
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !p.admitted.IsZero() {
		return p, nil
	}
	l.queue.remove(p)
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	l.rejected++
	return nil, ErrOverloaded
}

// Shed returns ErrOverloaded and counts a rejection if Acquire would reject the request
// immediately. Callers use it to fail early, before they spend time preparing the request.
func (l *Limiter) Shed(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.queue.items == 0 {
		return nil
	}
	now := time.Now()
	return l.shed(ctx.Value(CallerKey{}), now, remaining(ctx, now))
}

func (l *Limiter) shed(caller any, now time.Time, timeout time.Duration) error {
	c := l.queue.find(caller)
	if c == nil || c.items < l.burst || l.expectedDelay(c, now) <= min(timeout/3, maxQueueDelay) {
		return nil
	}
	l.rejected++
	return ErrOverloaded
}

// remaining returns the time from now until the deadline of ctx.
func remaining(ctx context.Context, now time.Time) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return deadline.Sub(now)
	}
	return defaultTimeout
}

// hasRoom reports whether another request may run. It ignores the request's size, because a request
// that is larger than the limit could otherwise never run.
func (l *Limiter) hasRoom() bool { return float64(l.inFlight) < l.limit }

func (l *Limiter) admit(p *Permit, now time.Time) {
	l.inFlight += p.items
	p.admitted = now
	p.limit = l.limit
}

// expectedDelay estimates how long a request that joins c now will wait. By Little's law,
// the queue shrinks at a rate of inFlight/latency. That rate is too optimistic if no requests are
// completing, so the estimate is never less than the age of the oldest queued request.
func (l *Limiter) expectedDelay(c *callerQueue, now time.Time) time.Duration {
	queueTime := time.Duration(float64(l.latency) * float64(l.queue.itemsAhead(c)) / float64(l.inFlight))
	return max(queueTime, now.Sub(c.oldest().arrived))
}

// Release ends the request and admits queued ones. It does nothing if p is nil or was released.
func (p *Permit) Release() {
	if p == nil || p.released {
		return
	}
	p.released = true
	l := p.limiter
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	l.inFlight -= p.items
	l.adapt(p, now)
	for len(l.queue.callers) > 0 && l.hasRoom() {
		next := l.queue.pop()
		l.admit(next, now)
		close(next.ready)
	}
}

// adapt adjusts the limit to the latency of a request that has just finished.
func (l *Limiter) adapt(p *Permit, now time.Time) {
	took := now.Sub(p.admitted)
	l.latency += (took - l.latency) / 8
	target := min(max(p.deadline.Sub(p.admitted)/2, minTarget), maxTarget)
	switch load := float64(took) / float64(target); {
	case load > 1:
		// Compute the new limit from p.limit, the limit when this request was admitted. A stall that
		// delays many requests then lowers the limit once, instead of once per request.
		l.limit = max(min(l.limit, p.limit/min(load, 4)), minLimit)
		l.lastSlow = now
	case l.queue.items > 0 && !p.admitted.Before(l.lastSlow) && now.Before(p.deadline):
		// The limit at most doubles per round trip, and grows less as latency nears the target.
		l.limit = min(l.limit+float64(p.items)*(1-load), maxLimit)
	}
}

// Stats is a snapshot of a Limiter.
type Stats struct {
	Limit, InFlight, Queued int           // measured in items, such as edge mutations
	QueueDelay              time.Duration // expected wait of a request that arrives now in the slowest queue
	Rejected                uint64        // requests rejected since the Limiter was created
}

// Stats returns the current state of l.
func (l *Limiter) Stats() Stats {
	l.mu.Lock()
	defer l.mu.Unlock()

	var delay time.Duration
	for _, c := range l.queue.callers {
		delay = max(delay, l.expectedDelay(c, time.Now()))
	}
	return Stats{
		Limit:      int(l.limit),
		InFlight:   l.inFlight,
		Queued:     l.queue.items,
		QueueDelay: delay,
		Rejected:   l.rejected,
	}
}
