package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"

	"github.com/lianadb/liana/kv"
)

// Conns tracks the incoming and outgoing connections of one replica, so that all of them can be
// closed at once. It is also the net.Listener for the replica's Raft connections.
type Conns struct {
	host    *Host
	shard   uint32
	replica string

	incoming chan net.Conn
	appends  chan Append
	ctx      context.Context
	cancel   context.CancelFunc
	serving  sync.WaitGroup // counts incoming connections

	mu          sync.Mutex
	open        map[*trackedConn]struct{} // nil after Close
	accepted    int
	lastAnswers map[string]answer // by node ID
}

// answer is the response to a handshake. err is nil if the handshake was accepted.
type answer struct {
	target string
	err    error
}

// NewConns returns an empty set of connections for a local replica.
func (h *Host) NewConns(shard uint32, replica string) *Conns {
	c := &Conns{
		host:        h,
		shard:       shard,
		replica:     replica,
		incoming:    make(chan net.Conn),
		open:        map[*trackedConn]struct{}{},
		appends:     make(chan Append, maxQueuedAppends),
		lastAnswers: map[string]answer{},
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

type trackedConn struct {
	net.Conn
	target string // the dialed replica, or "" for an incoming connection
	close  func() error
}

func (c *trackedConn) Close() error { return c.close() }

// track adds conn to the set. If it cannot, it closes conn and returns an error.
func (c *Conns) track(conn net.Conn, target string) (net.Conn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	switch {
	case c.open == nil:
		return nil, errors.Join(net.ErrClosed, conn.Close())
	case target == "" && c.accepted >= maxAccepted:
		return nil, errors.Join(errTooManyConns, conn.Close())
	case target == "":
		c.accepted++
		c.serving.Add(1)
	}

	tracked := &trackedConn{Conn: conn, target: target}
	tracked.close = sync.OnceValue(func() error {
		defer c.untrack(tracked)
		return conn.Close()
	})
	c.open[tracked] = struct{}{}
	return tracked, nil
}

func (c *Conns) untrack(conn *trackedConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.open, conn)
	if conn.target == "" {
		c.accepted--
		c.serving.Done()
	}
}

// Dial connects to another replica of the shard. ctx must have a deadline.
func (c *Conns) Dial(ctx context.Context, target string, purpose Purpose) (net.Conn, error) {
	conn, err := c.dial(ctx, target, purpose)
	if err != nil {
		return nil, fmt.Errorf("shard %v: connect to replica %s: %w", kv.ShardName(c.shard), target, err)
	}
	return conn, nil
}

func (c *Conns) dial(ctx context.Context, target string, purpose Purpose) (net.Conn, error) {
	node := kv.NodeOf(target)
	dialer := c.host.dialerFor(node)

	c.mu.Lock()
	last := c.lastAnswers[node]
	c.mu.Unlock()
	if last.target == target && last.err != nil {
		if err := dialer.awaitRetry(ctx); err != nil {
			return nil, fmt.Errorf("%w while waiting to retry after: %w", err, last.err)
		}
	}

	conn, err := dialer.dial(ctx)
	if err != nil {
		return nil, err
	}
	if conn, err = c.track(conn, target); err != nil {
		return nil, err
	}

	err = handshake{purpose, c.host.cfg.ClusterID, c.shard, target}.send(ctx, conn)
	if err == nil || errors.Is(err, ErrRejected) {
		c.mu.Lock()
		c.lastAnswers[node] = answer{target, err}
		c.mu.Unlock()
		dialer.recordHandshake(err != nil)
	}
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// HasOutgoing reports whether an outgoing connection is open to any replica for which match returns true.
func (c *Conns) HasOutgoing(match func(replica string) bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for conn := range c.open {
		if conn.target != "" && match(conn.target) {
			return true
		}
	}
	return false
}

// AbortIncoming breaks the incoming connections that are currently open.
func (c *Conns) AbortIncoming() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for conn := range c.open {
		if conn.target == "" {
			_ = conn.Conn.Close()
		}
	}
}

// Close breaks all connections and rejects new ones. It is idempotent.
func (c *Conns) Close() error {
	c.cancel()
	c.mu.Lock()
	defer c.mu.Unlock()
	for conn := range c.open {
		_ = conn.Conn.Close()
	}
	if c.open != nil {
		close(c.appends)
	}
	c.open = nil
	return nil
}

// Context returns a context that Close cancels.
func (c *Conns) Context() context.Context { return c.ctx }

// Wait waits for the handlers of all incoming connections. It must be called after Close.
func (c *Conns) Wait() { c.serving.Wait() }

// Accept implements net.Listener.
func (c *Conns) Accept() (net.Conn, error) {
	select {
	case conn := <-c.incoming:
		return conn, nil
	case <-c.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Addr returns the replica ID as an address.
func (c *Conns) Addr() net.Addr { return replicaAddr(c.replica) }

type replicaAddr string

func (replicaAddr) Network() string  { return "liana" }
func (a replicaAddr) String() string { return string(a) }
