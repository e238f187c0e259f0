package main

import (
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"
)

// linkFault is one direction between two nodes.
type linkFault struct {
	blocked bool          // what is sent arrives when it is whole again
	delay   time.Duration // of what is sent
	rate    int           // bytes a second; 0: no limit
	dropped bool          // what is sent never arrives, and breaks the connection
}

// hostFaults are what a process is told of its clock and disk.
type hostFaults struct {
	skew    time.Duration
	stalled bool
}

func (o hostFaults) line() string { return fmt.Sprintf("%d %t\n", int64(o.skew), o.stalled) }

// faultProxy carries all connections between nodes, and those to Redis, and has them fail
// as told. It knows both ends of each: the dialer says its name, and the address that it wants.
type faultProxy struct {
	listener net.Listener

	mu           sync.Mutex
	closed       bool
	links        map[[2]string]linkFault
	names        map[string]string // of nodes by address
	changed      chan struct{}     // closed at each change of the above
	conns        map[*proxiedConn]bool
	hostFaults   map[string]hostFaults
	controlConns map[net.Conn]string // connections over which orders go
	done         sync.WaitGroup
}

func newFaultProxy() (*faultProxy, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	b := &faultProxy{
		listener: l, links: map[[2]string]linkFault{}, names: map[string]string{}, changed: make(chan struct{}),
		conns: map[*proxiedConn]bool{}, hostFaults: map[string]hostFaults{}, controlConns: map[net.Conn]string{},
	}
	b.done.Go(b.accept)
	return b, nil
}

func (b *faultProxy) env(name string) []string {
	return []string{proxyAddrEnv + "=" + b.listener.Addr().String(), proxyNameEnv + "=" + name}
}

func (b *faultProxy) accept() {
	for {
		conn, err := b.listener.Accept()
		if err != nil {
			return
		}
		b.done.Go(func() { b.serve(conn) })
	}
}

// serve reads the first line of a connection, byte by byte: what follows is not for
// the switchboard.
func (b *faultProxy) serve(conn net.Conn) {
	var line []byte
	for one := make([]byte, 1); len(line) < 200; line = append(line, one[0]) {
		if _, err := conn.Read(one); err != nil || one[0] == '\n' {
			break
		}
	}
	words := strings.Fields(string(line))
	switch {
	case len(words) == 2 && words[0] == "orders":
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.closed {
			_ = conn.Close()
			return
		}
		b.controlConns[conn] = words[1]
		_, _ = io.WriteString(conn, b.hostFaults[words[1]].line())
	case len(words) == 3 && words[0] == "dial":
		b.connect(conn, words[1], words[2])
	default:
		_ = conn.Close()
	}
}

// proxiedConn is a connection from one node to another.
type proxiedConn struct {
	from, to string // to is an address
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
				_ = conn.(*net.TCPConn).SetLinger(0) // as a reset
				_ = conn.Close()
			}
		}
	})
}

// connect makes a call once both directions are whole.
func (b *faultProxy) connect(client net.Conn, from, addr string) {
	c := &proxiedConn{from: from, to: addr, client: client, closed: make(chan struct{})}
	if !b.track(c) {
		_ = client.Close()
		return
	}
	defer b.untrack(c)
	defer c.close()
	// The dialer sends nothing before it is answered: what ends a read is its end.
	gone := make(chan struct{})
	go func() {
		_, _ = client.Read(make([]byte, 1))
		close(gone)
	}()
	up := b.waitUnblocked(c, from, addr, gone) && b.waitUnblocked(c, addr, from, gone)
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
	b.mu.Lock()
	c.server = server
	b.mu.Unlock()
	if _, err := client.Write([]byte{1}); err != nil {
		return
	}
	var pumps sync.WaitGroup
	pumps.Go(func() { b.pump(c, from, addr, client, server) })
	pumps.Go(func() { b.pump(c, addr, from, server, client) })
	pumps.Wait()
}

func (b *faultProxy) track(c *proxiedConn) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.closed {
		b.conns[c] = true
	}
	return !b.closed
}

func (b *faultProxy) untrack(c *proxiedConn) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.conns, c)
}

// link is a direction as it is now, and is told of changes. Its ends are names or
// addresses.
func (b *faultProxy) link(from, to string) (linkFault, <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if n, ok := b.names[from]; ok {
		from = n
	}
	if n, ok := b.names[to]; ok {
		to = n
	}
	return b.links[[2]string{from, to}], b.changed
}

// waitUnblocked waits until a direction is not cut; false: the call is over before that.
func (b *faultProxy) waitUnblocked(c *proxiedConn, from, to string, gone <-chan struct{}) bool {
	for {
		w, changed := b.link(from, to)
		if !w.blocked {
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

// segment is what was sent, and when.
type segment struct {
	at    time.Time
	bytes []byte
}

// pump carries one direction of a call. What is sent while it is cut is not lost but
// late, as TCP has it; so is the end of the connection.
func (b *faultProxy) pump(c *proxiedConn, from, to string, src, dst net.Conn) {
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
	for p := range segments {
		w, _ := b.link(from, to)
		wait := time.Until(p.at.Add(w.delay))
		if w.rate > 0 {
			wait = max(wait, 0) + time.Duration(len(p.bytes))*time.Second/time.Duration(w.rate)
		}
		if !sleepUnlessClosed(c, wait) || !b.waitUnblocked(c, from, to, nil) || w.dropped {
			break
		}
		if _, err := dst.Write(p.bytes); err != nil {
			break
		}
	}
	if b.waitUnblocked(c, from, to, nil) {
		c.close()
	}
	for range segments { // until the reader has ended
	}
}

// sleepUnlessClosed waits; false: the call is over.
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

// register tells the name of the node at an address.
func (b *faultProxy) register(name, addr string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.names[addr] = name
	b.notify()
}

// set changes one direction.
func (b *faultProxy) set(from, to string, w linkFault) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.links[[2]string{from, to}] = w
	b.notify()
}

// heal makes all directions whole.
func (b *faultProxy) heal() {
	b.mu.Lock()
	defer b.mu.Unlock()
	clear(b.links)
	b.notify()
}

func (b *faultProxy) notify() {
	close(b.changed)
	b.changed = make(chan struct{})
}

// reset breaks all connections between two nodes.
func (b *faultProxy) reset(one, other string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for c := range b.conns {
		if to := b.names[c.to]; c.from == one && to == other || c.from == other && to == one {
			c.close()
		}
	}
}

// setHostFaults tells a node of its clock and disk, now and whenever it starts again.
func (b *faultProxy) setHostFaults(name string, change func(*hostFaults)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	o := b.hostFaults[name]
	change(&o)
	b.hostFaults[name] = o
	for conn, n := range b.controlConns {
		if n == name {
			_, _ = io.WriteString(conn, o.line())
		}
	}
}

// close ends all connections, and with those for orders the processes.
func (b *faultProxy) close() {
	b.mu.Lock()
	b.closed = true
	_ = b.listener.Close()
	for c := range b.conns {
		c.close()
	}
	for conn := range b.controlConns {
		_ = conn.Close()
	}
	b.mu.Unlock()
	b.done.Wait()
}
