package connlimit

import (
	"net"
	"testing"
	"testing/synctest"

	"github.com/lianadb/liana/proto/clocktest"
)

type remoteConn struct {
	net.Conn
	ip string
}

func (c remoteConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.ip)} }

func connect(l *Listener, ip string) *Conn {
	server, _ := net.Pipe()
	return l.admit(remoteConn{server, ip})
}

func TestFloodEvictsItsOwnConnections(t *testing.T) {
	l := NewListener(nil, Config{MaxConns: 10, MaxUnauthenticated: 3})
	slow, first, second := connect(l, "10.0.0.1"), connect(l, "fd00::1"), connect(l, "fd00::2")
	connect(l, "fd00::3")
	if slow.closed || !first.closed || second.closed {
		t.Errorf("closed: slow %t, first %t, second %t", slow.closed, first.closed, second.closed)
	}
	l.CloseUnauthenticated()
	if l.open != 0 || len(l.sources) != 0 {
		t.Errorf("%d connections and %d sources are left", l.open, len(l.sources))
	}
}

func TestAuthenticatedConnectionsAreNotEvicted(t *testing.T) {
	l := NewListener(nil, ForClients(1))
	c := connect(l, "10.0.0.1")
	c.Reserve(1)
	c.MarkAuthenticated()
	c.Reserve(1 << 30)
	if connect(l, "10.0.0.2") != nil || c.closed || l.reserved != 0 {
		t.Errorf("closed %t, %d open, %d bytes reserved", c.closed, l.open, l.reserved)
	}
	c.Close()
	c.Close()
	if connect(l, "10.0.0.2") == nil || l.open != 1 {
		t.Errorf("%d open, want 1", l.open)
	}
}

func TestLargestReservationIsEvicted(t *testing.T) {
	l := NewListener(nil, Config{MaxConns: 10, MaxUnauthenticated: 10, MaxReserved: 100})
	small, large := connect(l, "10.0.0.1"), connect(l, "10.0.0.1")
	large.Reserve(95)
	small.Reserve(10)
	large.Release(95)
	if small.closed || !large.closed || l.reserved != 10 {
		t.Errorf("closed: small %t, large %t; %d bytes reserved", small.closed, large.closed, l.reserved)
	}
}

func TestBlockedWriteKeepsReservations(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		l := NewListener(nil, ForClients(1))
		server, client := net.Pipe()
		c := l.admit(server)
		go c.Write([]byte{0})
		go client.Write([]byte{0})
		synctest.Wait()
		c.Reserve(10)
		c.Release(10)
		_, _ = c.Read([]byte{0})
		if l.reserved != 10+queuedPerByte {
			t.Errorf("%d bytes reserved during the write", l.reserved)
		}
		_, _ = client.Read([]byte{0})
		synctest.Wait()
		if l.reserved != 0 {
			t.Errorf("%d bytes reserved after the write", l.reserved)
		}
	})
}
