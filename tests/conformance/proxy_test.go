package conformance

import (
	"bytes"
	"net"
	"sync"
	"sync/atomic"
)

// A proxy forwards TCP connections to nodes, and can lose the response to a chosen request.
type proxy struct {
	addrs []string // one per node
	trap  atomic.Pointer[trap]
	// redirect, if set, is the node that gets all new connections.
	redirect atomic.Pointer[string]
	// onlyGRPC makes the proxy close the plain connections, which do not start as HTTP/2 does.
	onlyGRPC   atomic.Bool
	plainBytes atomic.Int64 // what clients have sent on those, unless it was lost

	mu        sync.Mutex
	refusing  bool
	listeners []net.Listener
	links     []*link
}

// A trap waits for requests that contain a marker, such as a vertex ID. The connection of such a request
// still delivers it, but returns no more data. Choosing the request by its content works for unary and
// multiplexed calls, and leaves handshakes alone.
type trap struct {
	marker []byte
	drops  atomic.Int64 // how many more connections lose their responses
	sprung atomic.Bool  // a request has contained the marker
	// redirected is set if such a request was on a connection to proxy.redirect.
	redirected atomic.Bool
}

// A link is a forwarded connection.
type link struct {
	client, node net.Conn
	dropping     atomic.Bool // responses are lost
	silent       atomic.Bool // requests are lost too
	plain        atomic.Bool
}

func (l *link) close() {
	_ = l.client.Close()
	_ = l.node.Close()
}

// startProxy starts a proxy that runs until the scenario ends.
func startProxy(a actor, nodes []string) *proxy {
	p := &proxy{}
	a.t.Cleanup(p.close)
	for _, node := range nodes {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		a.check(err)
		p.addrs, p.listeners = append(p.addrs, l.Addr().String()), append(p.listeners, l)
		go func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				go p.forward(conn, node)
			}
		}()
	}
	return p
}

func (p *proxy) forward(client net.Conn, addr string) {
	defer client.Close()
	redirect := p.redirect.Load()
	if redirect != nil {
		addr = *redirect
	}
	node, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	defer node.Close()
	l := &link{client: client, node: node}
	p.mu.Lock()
	p.links = append(p.links, l)
	refusing := p.refusing
	p.mu.Unlock()
	if refusing {
		return
	}
	go func() {
		defer l.close()
		pipe(node, client, func([]byte) bool { return !l.dropping.Load() })
	}()
	var recent []byte // It starts with the end of the previous read, because a marker may span two.
	first := true
	pipe(client, node, func(data []byte) bool {
		if l.silent.Load() {
			return false
		}

		if first {
			first = false
			l.plain.Store(data[0] != 'P')
		}
		if l.plain.Load() {
			p.plainBytes.Add(int64(len(data)))
			if p.onlyGRPC.Load() {
				l.close()
				return false
			}
		}

		if t := p.trap.Load(); t != nil {
			recent = append(recent[max(0, len(recent)-len(t.marker)+1):], data...)
			if bytes.Contains(recent, t.marker) {
				if t.drops.Add(-1) >= 0 {
					l.dropping.Store(true)
				}
				t.sprung.Store(true)
				t.redirected.CompareAndSwap(false, redirect != nil)
			}
		}
		return true
	})
}

// pipe copies the data for which keep returns true, until a connection fails.
func pipe(from, to net.Conn, keep func([]byte) bool) {
	for buf := make([]byte, 16<<10); ; {
		n, err := from.Read(buf)
		if err == nil && keep(buf[:n]) {
			_, err = to.Write(buf[:n])
		}
		if err != nil {
			return
		}
	}
}

// setTrap replaces the proxy's trap with one that loses the responses to the given number of requests.
func (p *proxy) setTrap(marker string, drops int64) *trap {
	t := &trap{marker: []byte(marker)}
	t.drops.Store(drops)
	p.trap.Store(t)
	return t
}

// connections returns the number of connections that the proxy has forwarded.
func (p *proxy) connections() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.links)
}

// cut closes the connections that have lost a response.
func (p *proxy) cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.links {
		if l.dropping.Load() {
			l.close()
		}
	}
}

// silence makes the existing connections lose all data without closing them.
func (p *proxy) silence() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.links {
		l.dropping.Store(true)
		l.silent.Store(true)
	}
}

// silencePlain makes the existing plain connections lose their requests, their responses, or both.
func (p *proxy) silencePlain(requests, responses bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.links {
		if l.plain.Load() {
			l.silent.Store(requests)
			l.dropping.Store(responses)
		}
	}
}

// refuse closes all connections, including new ones, until reopen is called.
func (p *proxy) refuse() (reopen func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refusing = true
	for _, l := range p.links {
		l.close()
	}
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.refusing = false
	}
}

// close closes all listeners and connections.
func (p *proxy) close() {
	for _, l := range p.listeners {
		_ = l.Close()
	}
	p.refuse()
}
