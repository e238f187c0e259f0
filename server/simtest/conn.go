package simtest

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// segment is the data of one write. A segment without data ends the stream.
type segment struct {
	arrival time.Time
	data    []byte
}

// conn is one end of a connection. It implements net.Conn. Its unexported methods need Network.mu.
type conn struct {
	network  *Network
	owner    *endpoint
	addr     net.Addr
	peer     *conn
	accepted bool // the peer has dialed

	inbox    []segment
	readable *sync.Cond
	alarm    *time.Timer // signals readable
	err      error       // set when the connection is closed or reset

	readDeadline, writeDeadline time.Time
	busyUntil                   time.Time // when a link with a rate limit has sent all earlier writes
}

func newConn(owner *endpoint, addr net.Addr) *conn {
	n := owner.network
	c := &conn{network: n, owner: owner, addr: addr, readable: sync.NewCond(&n.mu)}
	c.alarm = time.AfterFunc(time.Hour, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		c.readable.Broadcast()
	})
	n.conns[c] = true
	return c
}

func hasPassed(deadline time.Time) bool { return !deadline.IsZero() && !time.Now().Before(deadline) }

func (c *conn) Read(b []byte) (int, error) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	for {
		switch {
		case c.err != nil:
			return 0, socketError("read", c.err)
		case hasPassed(c.readDeadline):
			return 0, socketError("read", os.ErrDeadlineExceeded)
		case c.isReceiving() && !c.inbox[0].arrival.After(time.Now()):
			return c.receive(b)
		}
		c.setAlarm()
		c.readable.Wait()
	}
}

// isReceiving reports whether a segment is in transit and not held back.
func (c *conn) isReceiving() bool {
	if len(c.inbox) == 0 {
		return false
	}
	l := c.network.link(c.peer.owner, c.owner)
	filtered := l.PortBlocked && c.accepted
	return !l.Blocked && !filtered
}

func (c *conn) receive(b []byte) (int, error) {
	first := &c.inbox[0]
	if first.data == nil {
		return 0, io.EOF
	}
	n := copy(b, first.data)
	first.data = first.data[n:]
	if len(first.data) == 0 {
		c.inbox = c.inbox[1:]
	}
	return n, nil
}

// setAlarm wakes the reader at its deadline or when the next segment arrives, whichever is first.
func (c *conn) setAlarm() {
	delay := time.Hour
	if !c.readDeadline.IsZero() {
		delay = time.Until(c.readDeadline)
	}
	if c.isReceiving() {
		delay = min(delay, time.Until(c.inbox[0].arrival))
	}
	if delay <= 0 {
		c.readable.Broadcast()
		return
	}
	c.alarm.Reset(delay)
}

func (c *conn) Write(b []byte) (int, error) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	switch {
	case c.err != nil:
		return 0, socketError("write", c.err)
	case hasPassed(c.writeDeadline):
		return 0, socketError("write", os.ErrDeadlineExceeded)
	case c.isReceiving() && c.inbox[0].data == nil && time.Now().After(c.inbox[0].arrival):
		return 0, socketError("write", syscall.EPIPE)
	case rand.Float64() < c.network.link(c.owner, c.peer.owner).Loss:
		c.reset()
	case len(b) > 0:
		c.send(bytes.Clone(b))
	}
	return len(b), nil
}

func (c *conn) send(data []byte) {
	if c.peer.err != nil {
		return
	}
	l := c.network.link(c.owner, c.peer.owner)
	if now := time.Now(); now.After(c.busyUntil) {
		c.busyUntil = now
	}
	if l.Rate > 0 {
		c.busyUntil = c.busyUntil.Add(time.Duration(len(data)) * time.Second / time.Duration(l.Rate))
	}
	c.peer.inbox = append(c.peer.inbox, segment{c.busyUntil.Add(l.Delay + latency()), data})
	c.peer.setAlarm()
}

func (c *conn) fail(err error) {
	c.err = err
	c.inbox = nil
	delete(c.network.conns, c)
	c.alarm.Stop()
	c.readable.Broadcast()
}

func (c *conn) reset() {
	c.fail(syscall.ECONNRESET)
	c.peer.fail(syscall.ECONNRESET)
}

func (c *conn) close() {
	if c.err == nil {
		c.send(nil)
	}
	c.fail(net.ErrClosed)
}

func (c *conn) Close() error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.close()
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.readDeadline = t
	c.readable.Broadcast()
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.writeDeadline = t
	return nil
}

func (c *conn) SetDeadline(t time.Time) error {
	_ = c.SetWriteDeadline(t)
	return c.SetReadDeadline(t)
}

func (c *conn) LocalAddr() net.Addr  { return c.addr }
func (c *conn) RemoteAddr() net.Addr { return c.peer.addr }
