package e2e

import (
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"
)

// linkFault describes the faults of one direction of a link.
type linkFault struct {
	blocked bool // data is held back until the link is unblocked
	delay   time.Duration
	rate    int  // bytes per second; 0 means no limit
	dropped bool // data is discarded and the connection is reset

	// These faults affect only the connections that are dialed in this direction, as a firewall does.
	dialBlocked bool // new connections are held back
	portBlocked bool // new connections and the data of existing ones are held back
}

// hostFaults describes the clock and disk faults of a process.
type hostFaults struct {
	skew      time.Duration
	stalled   bool
	diskDelay time.Duration // added to each write and sync
}

func (f hostFaults) line() string {
	return fmt.Sprintf("%d %t %d\n", int64(f.skew), f.stalled, int64(f.diskDelay))
}

// faultProxy relays all connections between nodes and to Redis, and injects faults. A process
// starts each connection with "dial <name> <address>", or with "control <name>" to receive its
// hostFaults.
type faultProxy struct {
	listener net.Listener

	mu           sync.Mutex
	closed       bool
	links        map[[2]string]linkFault
	names        map[string]string // node name by address
	changed      chan struct{}     // closed and replaced when links or names change
	conns        map[*proxiedConn]bool
	hostFaults   map[string]hostFaults
	controlConns map[net.Conn]string // node name by control connection
	done         sync.WaitGroup
}

func newFaultProxy() (*faultProxy, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := &faultProxy{
		listener: l, links: map[[2]string]linkFault{}, names: map[string]string{}, changed: make(chan struct{}),
		conns: map[*proxiedConn]bool{}, hostFaults: map[string]hostFaults{}, controlConns: map[net.Conn]string{},
	}
	p.done.Go(p.accept)
	return p, nil
}

func (p *faultProxy) env(name string) []string {
	return []string{proxyAddrEnv + "=" + p.listener.Addr().String(), proxyNameEnv + "=" + name}
}

func (p *faultProxy) accept() {
	for {
		conn, err := p.listener.Accept()
		if err != nil {
			return
		}
		p.done.Go(func() { p.serve(conn) })
	}
}

// serve handles a connection. It reads the first line unbuffered, because the remaining bytes must
// be relayed.
func (p *faultProxy) serve(conn net.Conn) {
	var line []byte
	for one := make([]byte, 1); len(line) < 200; line = append(line, one[0]) {
		if _, err := conn.Read(one); err != nil || one[0] == '\n' {
			break
		}
	}
	words := strings.Fields(string(line))
	switch {
	case len(words) == 2 && words[0] == "control":
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.closed {
			_ = conn.Close()
			return
		}
		p.controlConns[conn] = words[1]
		_, _ = io.WriteString(conn, p.hostFaults[words[1]].line())
	case len(words) == 3 && words[0] == "dial":
		p.connect(conn, words[1], words[2])
	default:
		_ = conn.Close()
	}
}

type proxiedConn struct {
	from, to string // node name and target address
	client   net.Conn
	server   net.Conn
	closed   chan struct{}
	once     sync.Once
}

func (c *proxiedConn) close() {
	c.once.Do(func() {
		close(c.closed)
		for _, conn := range []net.Conn{c.client, c.server} {
			if conn != nil {
				_ = conn.(*net.TCPConn).SetLinger(0) // Send a TCP reset.
				_ = conn.Close()
			}
		}
	})
}

// connect dials the target once both directions are unblocked, and relays data.
func (p *faultProxy) connect(client net.Conn, from, addr string) {
	c := &proxiedConn{from: from, to: addr, client: client, closed: make(chan struct{})}
	if !p.track(c) {
		_ = client.Close()
		return
	}
	defer p.untrack(c)
	defer c.close()
	// The client sends nothing until the proxy responds, so this read detects a disconnect.
	gone := make(chan struct{})
	go func() {
		_, _ = client.Read(make([]byte, 1))
		close(gone)
	}()
	up := p.waitUnblocked(c, from, addr, gone) && p.waitUnblocked(c, addr, from, gone)
	_ = client.SetReadDeadline(time.Now())
	<-gone
	_ = client.SetReadDeadline(time.Time{})
	if !up {
		return
	}
	server, err := net.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return
	}
	defer server.Close()
	p.mu.Lock()
	c.server = server
	p.mu.Unlock()
	if _, err := client.Write([]byte{1}); err != nil {
		return
	}
	var pumps sync.WaitGroup
	pumps.Go(func() { p.pump(c, from, addr, client, server) })
	pumps.Go(func() { p.pump(c, addr, from, server, client) })
	pumps.Wait()
}

func (p *faultProxy) track(c *proxiedConn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed {
		p.conns[c] = true
	}
	return !p.closed
}

func (p *faultProxy) untrack(c *proxiedConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.conns, c)
}

// link returns the faults between two names or addresses, and a channel that is closed on the next
// change.
func (p *faultProxy) link(from, to string) (linkFault, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n, ok := p.names[from]; ok {
		from = n
	}
	if n, ok := p.names[to]; ok {
		to = n
	}
	return p.links[[2]string{from, to}], p.changed
}

// waitUnblocked waits until a direction is unblocked. It returns false if the connection closes
// first. gone is nil once the connection is established.
func (p *faultProxy) waitUnblocked(c *proxiedConn, from, to string, gone <-chan struct{}) bool {
	for {
		w, changed := p.link(from, to)
		dialedHere, dialing := from == c.from, gone != nil
		portBlocked := dialedHere && w.portBlocked
		dialBlocked := dialedHere && dialing && w.dialBlocked
		if !w.blocked && !portBlocked && !dialBlocked {
			return true
		}
		select {
		case <-changed:
		case <-gone:
			return false
		case <-c.closed:
			return false
		}
	}
}

// segment is a chunk of data and the time at which it was sent.
type segment struct {
	at    time.Time
	bytes []byte
}

// pump relays one direction of a connection. As with TCP, a blocked link delays data and the close
// instead of losing them, so stale messages arrive after a partition.
func (p *faultProxy) pump(c *proxiedConn, from, to string, src, dst net.Conn) {
	segments := make(chan segment, 64)
	go func() {
		defer close(segments)
		for {
			buf := make([]byte, 16<<10)
			n, err := src.Read(buf)
			if n > 0 {
				select {
				case segments <- segment{time.Now(), buf[:n]}:
				case <-c.closed:
					return
				}
			}
			if err != nil {
				return
			}
		}
	}()
	defer c.close()
	for next := range segments {
		w, _ := p.link(from, to)
		wait := time.Until(next.at.Add(w.delay))
		if w.rate > 0 {
			wait = max(wait, 0) + time.Duration(len(next.bytes))*time.Second/time.Duration(w.rate)
		}
		if !sleepUnlessClosed(c, wait) || !p.waitUnblocked(c, from, to, nil) || w.dropped {
			break
		}
		if _, err := dst.Write(next.bytes); err != nil {
			break
		}
	}
	if p.waitUnblocked(c, from, to, nil) {
		c.close()
	}
	for range segments { // Wait for the reader to exit.
	}
}

// sleepUnlessClosed sleeps for d. It returns false if the connection closes first.
func sleepUnlessClosed(c *proxiedConn, d time.Duration) bool {
	if d <= 0 {
		return true
	}
	select {
	case <-time.After(d):
		return true
	case <-c.closed:
		return false
	}
}

// register associates a node name with an address.
func (p *faultProxy) register(name, addr string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.names[addr] = name
	p.notify()
}

// set replaces the faults that apply to the traffic in one direction of a link.
func (p *faultProxy) set(from, to string, w linkFault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.links[[2]string{from, to}] = w
	p.notify()
}

// heal removes all link faults.
func (p *faultProxy) heal() {
	p.mu.Lock()
	defer p.mu.Unlock()
	clear(p.links)
	p.notify()
}

func (p *faultProxy) notify() {
	close(p.changed)
	p.changed = make(chan struct{})
}

// reset breaks all connections between two nodes.
func (p *faultProxy) reset(one, other string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		to := p.names[c.to]
		forward := c.from == one && to == other
		backward := c.from == other && to == one
		if forward || backward {
			c.close()
		}
	}
}

// setHostFaults changes a node's clock and disk faults. They persist across restarts.
func (p *faultProxy) setHostFaults(name string, change func(*hostFaults)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.hostFaults[name]
	change(&f)
	p.hostFaults[name] = f
	for conn, n := range p.controlConns {
		if n == name {
			_, _ = io.WriteString(conn, f.line())
		}
	}
}

// close closes all connections. Processes exit when they lose their control connection.
func (p *faultProxy) close() {
	p.mu.Lock()
	p.closed = true
	_ = p.listener.Close()
	for c := range p.conns {
		c.close()
	}
	for conn := range p.controlConns {
		_ = conn.Close()
	}
	p.mu.Unlock()
	p.done.Wait()
}
