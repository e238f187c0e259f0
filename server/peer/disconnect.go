package peer

import (
	"net"
	"sync"

	"github.com/lianadb/liana/proto/rawio"
)

// Disconnect closes the port and all connections that it has accepted, without waiting for their calls. It reports
// whether this is the first call. The server must still be stopped.
func (p *Server) Disconnect() bool { return p.accepted.closeAll() }

// A closingListener can close all connections that it has accepted.
type closingListener struct {
	net.Listener

	mu    sync.Mutex
	conns map[*closingConn]bool // nil after closeAll
}

func newClosingListener(l net.Listener) *closingListener {
	return &closingListener{Listener: l, conns: map[*closingConn]bool{}}
}

func (l *closingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conns == nil {
		_ = conn.Close()
		return nil, net.ErrClosed
	}

	c := &closingConn{rawio.Wrap(conn), l}
	l.conns[c] = true
	return c, nil
}

// closeAll closes the listener and its connections. It reports whether this is the first call.
func (l *closingListener) closeAll() bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	_ = l.Close()
	for c := range l.conns { // any order: the connections are independent
		_ = c.Conn.Close()
	}

	wasOpen := l.conns != nil
	l.conns = nil
	return wasOpen
}

type closingConn struct {
	net.Conn
	listener *closingListener
}

func (c *closingConn) Close() error {
	c.listener.mu.Lock()
	delete(c.listener.conns, c)
	c.listener.mu.Unlock()

	return c.Conn.Close()
}
