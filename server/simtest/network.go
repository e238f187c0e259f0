package simtest

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lianadb/liana/kv/wait"
)

// Clients is the name of the machine from which Network.Dial connects.
const Clients = "clients"

// Link describes the faults of the traffic from one machine to another. The zero value has none.
type Link struct {
	// Blocked holds data back. As with TCP, the data arrives when the link is unblocked.
	Blocked bool
	// Delay is added to the normal latency, which is below a millisecond.
	Delay time.Duration
	// Rate limits each connection, in bytes per second. Zero means no limit.
	Rate int
	// Loss is the probability that a write is lost and its connection is reset.
	Loss float64

	// These faults affect only the connections that are dialed in this direction, as a firewall does.

	DialBlocked bool // new connections are held back
	PortBlocked bool // new connections and the data of existing ones are held back
}

// Network is an in-memory replacement for TCP. All machines share one space of IP addresses and ports.
// Buffers are unlimited, so a write never blocks. Its methods are safe for concurrent use.
type Network struct {
	clients  *endpoint
	lastPort atomic.Int32

	mu         sync.Mutex // also guards all endpoints, listeners and connections
	links      map[[2]string]Link
	poweredOff map[string]bool
	listeners  map[string]*listener // the latest one of each address, even if it is closed
	conns      map[*conn]bool
}

func newNetwork() *Network {
	n := &Network{
		links:      map[[2]string]Link{},
		poweredOff: map[string]bool{},
		listeners:  map[string]*listener{},
		conns:      map[*conn]bool{},
	}
	n.clients = n.attach(Clients)
	return n
}

// Dial connects a client to a node.
func (n *Network) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return n.clients.dial(ctx, addr)
}

// Listen opens a port on the machine of the clients, for a server that the nodes connect to.
func (n *Network) Listen(network, addr string) (net.Listener, error) {
	return n.clients.listen(network, addr)
}

// SetLink replaces the faults of the traffic from one machine to another.
func (n *Network) SetLink(from, to string, l Link) {
	n.change(func() { n.links[[2]string{from, to}] = l })
}

// Heal removes the faults of all links. Delayed data arrives at once.
func (n *Network) Heal() {
	n.change(func() {
		clear(n.links)
		for c := range n.conns {
			c.peer.busyUntil = time.Time{}
			for i := range c.inbox {
				c.inbox[i].arrival = time.Time{}
			}
		}
	})
}

// Reset breaks all connections between two machines, and discards the data in transit.
func (n *Network) Reset(one, other string) {
	n.change(func() {
		for c := range n.conns {
			if c.owner.machine == one && c.peer.owner.machine == other {
				c.reset()
			}
		}
	})
}

// change calls f with the lock held, and makes all readers check their connections again.
func (n *Network) change(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	for c := range n.conns {
		c.readable.Broadcast()
	}
}

func (n *Network) link(from, to *endpoint) Link {
	l := n.links[[2]string{from.machine, to.machine}]
	l.Blocked = l.Blocked || n.poweredOff[from.machine]
	return l
}

func (n *Network) freeAddr() *net.TCPAddr {
	const firstPort = 40000
	return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: firstPort + int(n.lastPort.Add(1))}
}

// latency returns the delay of a healthy link.
func latency() time.Duration { return 50*time.Microsecond + rand.N(500*time.Microsecond) }

// endpoint holds the sockets of one process.
type endpoint struct {
	network *Network
	machine string
	closed  bool
}

// attach powers a machine on and returns the endpoint of a new process.
func (n *Network) attach(machine string) *endpoint {
	n.change(func() { delete(n.poweredOff, machine) })
	return &endpoint{network: n, machine: machine}
}

// close closes all sockets. With powerOff, other machines notice that only when this one is back.
func (e *endpoint) close(powerOff bool) {
	n := e.network
	n.change(func() {
		e.closed = true
		n.poweredOff[e.machine] = powerOff
		for c := range n.conns {
			if c.owner == e {
				c.close()
			}
		}
	})
}

func (e *endpoint) listen(_, addr string) (net.Listener, error) {
	n := e.network
	parsed, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}

	l := &listener{owner: e, addr: net.TCPAddrFromAddrPort(parsed), changed: sync.NewCond(&n.mu)}
	if parsed.Port() == 0 {
		l.addr = n.freeAddr()
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	if e.closed {
		return nil, net.ErrClosed
	}
	if old := n.listeners[l.addr.String()]; old != nil && old.isOpen() {
		return nil, socketError("listen", syscall.EADDRINUSE)
	}

	n.listeners[l.addr.String()] = l
	return l, nil
}

func (e *endpoint) dial(ctx context.Context, addr string) (net.Conn, error) {
	const retransmitInterval = 200 * time.Millisecond
	for pause := latency(); ; pause = retransmitInterval {
		if err := wait.Sleep(ctx, pause); err != nil {
			return nil, socketError("dial", err)
		}

		c, err := e.connect(addr)
		if err != nil {
			return nil, err
		}
		if c != nil {
			return c, nil
		}
	}
}

// connect makes one attempt to connect. It returns nil and no error if the attempt gets no response.
func (e *endpoint) connect(addr string) (net.Conn, error) {
	n := e.network
	n.mu.Lock()
	defer n.mu.Unlock()

	l := n.listeners[addr]
	if e.closed || l == nil {
		return nil, socketError("dial", syscall.ECONNREFUSED)
	}

	out := n.link(e, l.owner)
	back := n.link(l.owner, e)
	if out.Blocked || out.DialBlocked || out.PortBlocked || back.Blocked {
		return nil, nil
	}
	if !l.isOpen() {
		return nil, socketError("dial", syscall.ECONNREFUSED)
	}

	dialed := newConn(e, &net.TCPAddr{IP: l.addr.IP, Port: 1024 + rand.N(30000)})
	accepted := newConn(l.owner, l.addr)
	dialed.peer, accepted.peer = accepted, dialed
	accepted.accepted = true

	l.backlog = append(l.backlog, accepted)
	l.changed.Signal()
	return dialed, nil
}

func socketError(op string, err error) error { return &net.OpError{Op: op, Net: "tcp", Err: err} }

// listener implements net.Listener.
type listener struct {
	owner   *endpoint
	addr    *net.TCPAddr
	changed *sync.Cond
	backlog []*conn
	closed  bool
}

func (l *listener) isOpen() bool { return !l.closed && !l.owner.closed }

func (l *listener) Addr() net.Addr { return l.addr }

func (l *listener) Accept() (net.Conn, error) {
	l.changed.L.Lock()
	defer l.changed.L.Unlock()
	for len(l.backlog) == 0 {
		if l.closed {
			return nil, socketError("accept", net.ErrClosed)
		}
		l.changed.Wait()
	}
	c := l.backlog[0]
	l.backlog = l.backlog[1:]
	return c, nil
}

func (l *listener) Close() error {
	l.changed.L.Lock()
	defer l.changed.L.Unlock()
	for _, c := range l.backlog {
		c.close()
	}
	l.closed = true
	l.backlog = nil
	l.changed.Broadcast()
	return nil
}
