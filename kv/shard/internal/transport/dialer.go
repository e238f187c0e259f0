package transport

import (
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wait"
)

const (
	// maxDials limits the concurrent dials to a node that responds promptly. They hide the round trips
	// of a distant node when many shards fail over at once.
	maxDials = 16
	// minDials limits the concurrent dials to a node that responds slowly or not at all.
	minDials = 4
	// slowDial is the time after which a dial no longer counts toward the limit. Dials whose packets were
	// lost would otherwise block all others after the network has healed.
	slowDial = time.Second
	// The delay after a failed dial or a rejected handshake doubles within these bounds. The upper bound is how
	// late a restarted node may be noticed.
	minDialDelay = 5 * time.Millisecond
	maxDialDelay = 100 * time.Millisecond
)

// A dialer opens the connections of all local replicas to one node. See "Dialing" in the package comment.
type dialer struct {
	host *Host
	node string
	// linking is held while the link for appends is dialed, so that all groups wait for one connection.
	linking chan struct{}

	mu       sync.Mutex
	waiters  []dialWaiter // oldest first
	lastID   uint64
	active   int // dials that count toward limit
	limit    int
	delay    time.Duration // zero unless the last dial failed
	failedAt time.Time

	retryDelay time.Duration // zero unless the last handshake was rejected
	retriedAt  time.Time     // when a rejected replica last had its turn
}

type dialWaiter struct {
	id     uint64
	result chan dialResult
}

type dialResult struct {
	conn net.Conn
	err  error
}

func (h *Host) dialerFor(node string) *dialer {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.dialers[node] == nil {
		h.dialers[node] = &dialer{
			host:    h,
			node:    node,
			linking: make(chan struct{}, 1),
			limit:   maxDials,
		}
	}
	return h.dialers[node]
}

// dial returns a new connection on which no handshake has been sent.
func (d *dialer) dial(ctx context.Context) (net.Conn, error) {
	result := make(chan dialResult, 1)

	d.mu.Lock()
	d.lastID++
	d.waiters = append(d.waiters, dialWaiter{d.lastID, result})
	d.startLocked()
	d.mu.Unlock()

	select {
	case r := <-result:
		return r.conn, r.err
	case <-ctx.Done():
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	if len(result) > 0 {
		r := <-result
		return r.conn, r.err
	}
	d.waiters = slices.DeleteFunc(d.waiters, func(w dialWaiter) bool { return w.result == result })
	return nil, ctx.Err()
}

func nextDialDelay(delay time.Duration) time.Duration {
	return min(max(2*delay, minDialDelay), maxDialDelay)
}

// recordHandshake records whether the node has rejected or accepted a handshake.
func (d *dialer) recordHandshake(rejected bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if rejected {
		d.retryDelay = nextDialDelay(d.retryDelay)
	} else {
		d.retryDelay = 0
	}
}

// awaitRetry waits until a replica whose last handshake was rejected may dial again. The turn goes to a random
// waiter, because the oldest one may be too close to its deadline to use it.
func (d *dialer) awaitRetry(ctx context.Context) error {
	for {
		d.mu.Lock()
		remaining := time.Until(d.retriedAt.Add(d.retryDelay))
		if remaining <= 0 {
			d.retriedAt = time.Now()
			d.mu.Unlock()
			return nil
		}
		d.mu.Unlock()

		if err := wait.Sleep(ctx, remaining+rand.N(minDialDelay)); err != nil {
			return err
		}
	}
}

// startLocked starts a dial for each waiter, up to the limit.
func (d *dialer) startLocked() {
	d.host.mu.Lock()
	defer d.host.mu.Unlock()

	if d.host.ctx.Err() != nil {
		d.failLocked(d.lastID, kv.ErrStopped)
		return
	}

	for d.active < min(d.limit, len(d.waiters)) {
		d.active++
		delay := time.Until(d.failedAt.Add(d.delay))
		d.host.wg.Go(func() { d.run(delay) })
	}
}

// run performs one dial. It does not use the context of a waiter, because an abandoned TLS handshake has
// cost both nodes as much as a completed one.
func (d *dialer) run(delay time.Duration) {
	if delay > 0 {
		_ = wait.Sleep(d.host.ctx, delay) // If the host is closed, the dial fails.
	}

	d.mu.Lock()
	newest := d.lastID
	d.mu.Unlock()

	slow := time.AfterFunc(slowDial, d.onSlowDial)
	ctx, cancel := context.WithTimeout(d.host.ctx, Timeout)
	conn, err := d.host.cfg.dial(ctx, d.node)
	cancel()

	if unused := d.finish(dialResult{conn, err}, newest, slow.Stop()); unused != nil {
		_ = unused.Close()
	}
}

func (d *dialer) onSlowDial() {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.active--
	d.limit = min(d.limit, minDials)
	d.startLocked()
}

// finish passes the result of a dial to the waiters, and returns the connection if none needs it. newest is
// the ID of the last waiter that arrived before the dial started.
func (d *dialer) finish(r dialResult, newest uint64, prompt bool) (unused net.Conn) {
	d.mu.Lock()
	defer d.mu.Unlock()
	defer d.startLocked()

	if prompt {
		d.active--
	}

	if r.err != nil {
		d.limit = 1
		d.delay = nextDialDelay(d.delay)
		d.failedAt = time.Now()
		d.failLocked(newest, r.err)
		return nil
	}

	d.delay = 0
	d.limit = max(d.limit, minDials)
	if prompt {
		d.limit = min(d.limit+1, maxDials)
	}

	if len(d.waiters) == 0 {
		return r.conn
	}
	last := len(d.waiters) - 1
	d.waiters[last].result <- r
	d.waiters = d.waiters[:last]
	return nil
}

// failLocked fails the waiters up to the one with the given ID.
func (d *dialer) failLocked(newest uint64, err error) {
	for len(d.waiters) > 0 && d.waiters[0].id <= newest {
		d.waiters[0].result <- dialResult{err: err}
		d.waiters = d.waiters[1:]
	}
}
