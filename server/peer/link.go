package peer

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/kv/wait"
)

const (
	// pingTimeout limits the dial and the request that test a path. It allows for a lost SYN packet, which
	// TCP resends after one second.
	pingTimeout = 2 * time.Second
	// slowDial is how long a dial may take before its path is tested.
	slowDial = 500 * time.Millisecond
	// retryInterval is the time between attempts to reopen a control connection, and between tests of
	// a direct path that is broken.
	retryInterval = time.Second
	// minCheckInterval is the minimum time between tests of a direct path that seems to work. The tests
	// find a firewall rule that blocks only new connections before a failover needs one.
	minCheckInterval = 10 * time.Second
	// relayDelay gives the direct and reverse paths a head start, because they do not depend on a third node.
	relayDelay = 250 * time.Millisecond
	// maxRelays limits the relays that one search tries, so that a dead node causes little traffic.
	maxRelays = 3
	// pingsToRestore is how many tests in a row a direct path must pass before it is used again.
	pingsToRestore = 3
	// retireTime is how long the calls and Raft connections on a replaced route may continue.
	retireTime = time.Minute
)

// Path says how connections reach a node. The zero value is the direct path.
type Path struct {
	// Reverse is true if the remote node opens the connections on request.
	Reverse bool
	// Relay is the ID of the node that forwards the connections, if any.
	Relay string
}

func (p Path) isDirect() bool { return p == Path{} }

// link chooses the path to one node.
type link struct {
	pool       *Pool
	node, addr string
	route      atomic.Pointer[route]

	ctx    context.Context
	cancel context.CancelFunc
	tasks  sync.WaitGroup
}

// route holds the connections that use one path.
type route struct {
	path      Path
	client    *Client
	connected atomic.Bool     // whether the control connection is open
	ctx       context.Context // canceled when the route is replaced or its link is closed
	cancel    context.CancelFunc
	raft      context.Context // canceled when the Raft connections must be closed
	closeRaft context.CancelFunc
	dialed    wait.Notifier // notified when a new connection shows that the path works
	// misdirected is true if the last control connection was rejected, as it is if the path leads to another node.
	misdirected atomic.Bool

	suspected   chan struct{} // signaled if the path may be broken
	directWorks chan struct{} // signaled if the path is indirect and no longer needed
}

func newLink(pool *Pool, node, addr string) (*link, error) {
	l := &link{pool: pool, node: node, addr: addr}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	if err := l.use(Path{}); err != nil {
		l.cancel()
		return nil, err
	}
	if pool.cfg.Self != nil {
		l.tasks.Go(l.maintain)
	}
	return l, nil
}

func (l *link) close() {
	l.cancel()
	l.tasks.Wait()
}

// use replaces the current route with one that takes the given path.
func (l *link) use(path Path) (err error) {
	r := &route{path: path, suspected: make(chan struct{}, 1), directWorks: make(chan struct{}, 1)}
	r.ctx, r.cancel = context.WithCancel(l.ctx)
	r.raft, r.closeRaft = context.WithCancel(l.ctx)

	dial := func(ctx context.Context, _ string) (net.Conn, error) { return l.dial(ctx, r) }
	if r.client, err = connectClient(l.node, l.addr, dial, withTargetNode(l.node)...); err != nil {
		r.cancel()
		r.closeRaft()
		return err
	}
	r.client.meta = &l.pool.meta

	if old := l.route.Swap(r); old != nil {
		old.cancel()
	}

	l.tasks.Go(func() {
		<-r.ctx.Done()
		l.retire(r)
	})

	if l.pool.cfg.Self != nil {
		l.tasks.Go(func() {
			for ; r.ctx.Err() == nil; _ = wait.Sleep(r.ctx, retryInterval) {
				l.serveControl(r)
				wait.Signal(r.suspected)
			}
		})
		l.tasks.Go(func() { l.checkDirectPath(r) })
	}

	return nil
}

// retire closes the connections of a route that has been replaced. It keeps the Raft connections only while
// the node responds on their path, because Raft would otherwise wait for its own timeouts on each of them.
func (l *link) retire(r *route) {
	ctx, cancel := context.WithTimeout(l.ctx, retireTime)
	defer cancel()

	// Through a relay, a fault on one of its links would also cut off nodes that no longer need it.
	for r.path.Relay == "" && ctx.Err() == nil && r.client.liveness.confirmed.Load() {
		_ = wait.Sleep(ctx, recoveryInterval)
	}
	r.closeRaft()

	<-ctx.Done()
	_ = r.client.Close()
}

// dial opens a connection on the path of r. A slow or failed dial makes the path suspect, unless another
// one has succeeded meanwhile.
func (l *link) dial(ctx context.Context, r *route) (net.Conn, error) {
	dialed := r.dialed.Changed()
	suspect := func() {
		select {
		case <-dialed:
		default:
			wait.Signal(r.suspected)
		}
	}
	defer time.AfterFunc(slowDial, suspect).Stop()

	conn, err := l.pool.dialPath(ctx, l.node, r.path)
	if err != nil {
		suspect()
		return nil, err
	}

	// A dial does not check which node it has reached.
	if !r.misdirected.Load() {
		r.dialed.Notify()
	}
	return conn, nil
}

// dialRaft opens a connection that is closed when its route is retired.
func (l *link) dialRaft(ctx context.Context) (net.Conn, error) {
	for {
		r := l.route.Load()
		attempt, cancel := context.WithCancel(ctx)
		stop := context.AfterFunc(r.ctx, cancel)
		conn, err := l.dial(attempt, r)
		stop()
		cancel()
		if err == nil {
			return &routedConn{conn, closeOnDone(r.raft, conn)}, nil
		}
		if ctx.Err() != nil || l.route.Load() == r {
			return nil, err
		}
	}
}

type routedConn struct {
	net.Conn
	release func() bool
}

func (c *routedConn) Close() error {
	c.release()
	return c.Conn.Close()
}

// serveControl opens a control connection, and opens a reverse connection whenever the remote node asks
// for one. It returns when the control connection fails or the node stops responding to liveness probes.
func (l *link) serveControl(r *route) {
	ctx, cancel := context.WithTimeout(r.ctx, pingTimeout)
	conn, err := l.pool.open(ctx, l.node, r.path, opControl)
	cancel()
	r.misdirected.Store(errors.As(err, new(linkRejection)))
	if err != nil {
		return
	}
	defer conn.Close()
	defer closeOnDone(r.ctx, conn)()
	defer closeOnDone(r.client.liveness.responsive.Load().ctx, conn)()

	r.connected.Store(true)
	defer r.connected.Store(false)

	for request := make([]byte, 1); ; {
		if _, err := conn.Read(request); err != nil {
			return
		}
		l.tasks.Go(l.callBack)
	}
}

// callBack opens a reverse connection and serves it as if the remote node had opened it.
func (l *link) callBack() {
	server := l.pool.server.Load()
	if server == nil {
		return
	}
	ctx, cancel := context.WithTimeout(l.ctx, firstByteTimeout)
	defer cancel()
	if conn, err := l.pool.open(ctx, l.node, Path{}, opReverse); err == nil {
		defer closeOnDone(l.ctx, conn)()
		server.route(conn)
	}
}

// checkDirectPath tests the direct path periodically for as long as r is the current route. It does not run in
// maintain, because a test that waits for its timeout would delay a repair.
func (l *link) checkDirectPath(r *route) {
	for passed := 0; ; {
		interval := retryInterval
		if r.path.isDirect() {
			interval = l.pool.checkInterval()
		}
		if wait.Sleep(r.ctx, interval) != nil {
			return
		}

		passed++
		if l.ping(r.ctx, Path{}) != nil {
			passed = 0
		}

		switch {
		case r.path.isDirect() && passed == 0:
			wait.Signal(r.suspected)
		case !r.path.isDirect() && passed >= pingsToRestore:
			wait.Signal(r.directWorks)
		}
	}
}

// maintain replaces a broken path, and returns to the direct path once that works again.
func (l *link) maintain() {
	for l.ctx.Err() == nil {
		r := l.route.Load()
		select {
		case <-l.ctx.Done():
		case <-r.client.liveness.late:
			l.repair(r)
		case <-r.suspected:
			l.repair(r)
		case <-r.directWorks:
			l.switchTo(Path{}, nil)
		}
	}
}

// repair switches to another path if one works and that of r does not. It tests the path of r
// last, so that a node that was merely paused or restarting keeps its path. It gives up as soon as any
// dial succeeds on that path, because its own test may time out only because a node is short of CPU.
func (l *link) repair(r *route) {
	ctx, cancel := context.WithCancel(l.ctx)
	defer cancel()
	dialed := r.dialed.Changed()
	l.tasks.Go(func() {
		select {
		case <-dialed:
			cancel()
		case <-ctx.Done():
		}
	})

	start := time.Now()
	if other, ok := l.findPath(ctx, r.path); ok {
		// If the search was slow, a machine is busy or far away, so the current path needs more time too.
		minWait := max(slowDial, 2*time.Since(start))
		if err := l.pingCurrent(ctx, r, minWait); err != nil && ctx.Err() == nil {
			l.switchTo(other, err)
		}
	}
	_ = wait.Sleep(l.ctx, slowDial) // Every failed dial requests a test.
}

var errSilentPath = errors.New("no response to liveness probes or to a new connection")

// pingCurrent tests the path of r. After minWait, it gives up as soon as the node counts as unresponsive on that
// path. All calls fail from then on, so there is nothing to gain by waiting for pingTimeout.
func (l *link) pingCurrent(ctx context.Context, r *route, minWait time.Duration) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	l.tasks.Go(func() {
		_ = wait.Sleep(ctx, minWait)
		select {
		case <-ctx.Done():
		case <-r.client.liveness.responsive.Load().ctx.Done():
			cancel(errSilentPath)
		}
	})

	err := l.ping(ctx, r.path)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// findPath tests the alternatives to the current path concurrently and returns the first that works.
func (l *link) findPath(ctx context.Context, current Path) (Path, bool) {
	paths := []Path{{}, {Reverse: true}}
	relays := l.pool.cfg.Relays(l.node)
	for _, i := range rand.Perm(len(relays))[:min(len(relays), maxRelays)] {
		paths = append(paths, Path{Relay: relays[i]})
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	working := make(chan Path, len(paths))
	var pings sync.WaitGroup
	for _, path := range paths {
		pings.Go(func() {
			if path.Relay != "" {
				_ = wait.Sleep(ctx, relayDelay)
			}
			if path != current && ctx.Err() == nil && l.ping(ctx, path) == nil {
				working <- path
				cancel()
			}
		})
	}
	pings.Wait()
	close(working)

	path, ok := <-working
	return path, ok
}

// ping tests whether a new connection on the given path reaches the node.
func (l *link) ping(ctx context.Context, path Path) error {
	dialCtx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	conn, err := l.pool.dialPath(dialCtx, l.node, path)
	if err != nil {
		return err
	}
	defer conn.Close()

	// The node has already answered the greeting, so a slow link gets more time for the last round trip.
	ctx, cancel = context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	return linkRequest{opPing, l.pool.cfg.Self(), l.node}.send(ctx, conn)
}

// switchTo changes the path. cause is the failure of the previous path, if any.
func (l *link) switchTo(path Path, cause error) {
	if l.ctx.Err() != nil {
		return
	}
	log := l.pool.cfg.Log.With("peer", l.node, "addr", l.addr)
	switch err := l.use(path); {
	case err != nil:
		log.Error("failed to change the path to a peer node", "error", err)
	case path.isDirect():
		log.Info("the direct link to a peer node works again")
	case path.Reverse:
		log.Warn("cannot connect to a peer node; using connections that it opens", "error", cause)
	default:
		log.Warn("cannot connect to a peer node; relaying through another node", "relay", path.Relay, "error", cause)
	}
}

// closeOnDone closes conn when ctx ends, unless stop is called first.
func closeOnDone(ctx context.Context, conn net.Conn) (stop func() bool) {
	return context.AfterFunc(ctx, func() { _ = conn.Close() })
}
