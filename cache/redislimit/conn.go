// Package redislimit limits the memory that a Redis server can make its client allocate.
//
// go-redis allocates whatever length a reply announces. This package wraps the go-redis dialer,
// which is also used for sentinels and cluster nodes, to reject oversized replies and buffer each
// reply until it is complete. Without the buffering, a server could make every pooled connection
// allocate up to the limit by announcing data that it never sends.
package redislimit

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"syscall"
)

// ErrBadReply is wrapped by the error of a read that finds a malformed or oversized reply.
var ErrBadReply = errors.New("rejected a Redis reply")

// DialFunc is the type of the Dialer option of go-redis.
type DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// Dialer returns a DialFunc that wraps each connection opened by dial. If TLS is used, dial must
// perform the handshake. A wrapped connection delivers only complete replies. It fails permanently
// if the replies to one command or pipeline exceed limit bytes. Each element of an array, set or
// map counts as 32 extra bytes.
func Dialer(dial DialFunc, limit int) DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		raw, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		c := &conn{Conn: raw, scanner: scanner{limit: int64(limit)}}
		if socket, ok := raw.(syscall.Conn); ok {
			return socketConn{c, socket}, nil
		}
		return c, nil
	}
}

// socketConn exposes the underlying socket so that go-redis can detect idle connections that the
// server has closed.
type socketConn struct {
	*conn
	socket syscall.Conn
}

func (c socketConn) SyscallConn() (syscall.RawConn, error) { return c.socket.SyscallConn() }

type conn struct {
	net.Conn
	wrote atomic.Bool // whether a command was sent since the last read; atomic because pub/sub reads concurrently

	scanner scanner
	held    net.Buffers // data received from Redis but not yet returned by Read
	size    int         // bytes in held
	ready   int         // leading bytes of held that belong to complete replies
	err     error
}

func (c *conn) Write(b []byte) (int, error) {
	c.wrote.Store(true)
	return c.Conn.Write(b)
}

func (c *conn) Read(b []byte) (int, error) {
	for c.ready == 0 && len(b) > 0 {
		if c.err != nil {
			return 0, c.err
		}

		n, err := c.Conn.Read(b)
		if n == 0 {
			return 0, err // If n > 0, err is ignored because the next Read returns it again.
		}

		if c.wrote.Swap(false) && c.size == 0 {
			c.scanner.used = 0
		}
		complete, err := c.scanner.scan(b[:n])
		if err != nil {
			c.held, c.err = nil, fmt.Errorf("%w from %v: %w", ErrBadReply, c.RemoteAddr(), err)
			return 0, c.err
		}

		if complete > 0 && c.size == 0 {
			c.hold(b[complete:n])
			return complete, nil
		}
		if complete > 0 {
			c.ready = c.size + complete
		}
		c.hold(b[:n])
	}

	n, _ := c.held.Read(b[:min(len(b), c.ready)]) // The only error is io.EOF.
	c.size -= n
	c.ready -= n
	return n, nil
}

// minChunk is the size up to which small reads are merged into one buffer, to limit memory
// overhead.
const minChunk = 4 << 10

func (c *conn) hold(b []byte) {
	if len(b) == 0 {
		return
	}
	if len(c.held) == 0 || len(c.held[len(c.held)-1]) >= minChunk {
		c.held = append(c.held, nil)
	}
	last := &c.held[len(c.held)-1]
	*last = append(*last, b...)
	c.size += len(b)
}
