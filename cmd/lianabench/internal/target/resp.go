package target

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
)

// respConn is a minimal Redis client that rarely allocates. The benchmark runs client and server on
// the same cores, so a less efficient client would lower the measured throughput of Redis. A
// respConn is not safe for concurrent use.
type respConn struct {
	conn     net.Conn
	in       *bufio.Reader
	out      []byte
	commands int // number of commands in out
}

func dialRESP(ctx context.Context, addr string) (*respConn, error) {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("dial %s: %w", addr, err)
	}
	return &respConn{conn: conn, in: bufio.NewReaderSize(conn, 64<<10)}, nil
}

func (c *respConn) Close() error { return c.conn.Close() }

// startCommand buffers the header of a command. The caller must then append n arguments.
func (c *respConn) startCommand(n int) {
	c.commands++
	c.appendHeader('*', n)
}

// appendHeader appends the line that gives the length of an array ('*') or of a string ('$').
func (c *respConn) appendHeader(kind byte, n int) {
	c.out = append(c.out, kind)
	c.out = strconv.AppendInt(c.out, int64(n), 10)
	c.out = append(c.out, '\r', '\n')
}

func (c *respConn) appendString(s string) {
	c.appendHeader('$', len(s))
	c.out = append(c.out, s...)
	c.out = append(c.out, '\r', '\n')
}

func (c *respConn) appendUint(v uint64) { c.appendKey("", v) }

// appendKey appends an argument that consists of prefix and v in decimal.
func (c *respConn) appendKey(prefix string, v uint64) {
	var digits [20]byte
	d := strconv.AppendUint(digits[:0], v, 10)
	c.appendHeader('$', len(prefix)+len(d))
	c.out = append(c.out, prefix...)
	c.out = append(c.out, d...)
	c.out = append(c.out, '\r', '\n')
}

// send writes the buffered commands.
func (c *respConn) send(ctx context.Context) error {
	deadline, _ := ctx.Deadline() // The zero time clears the deadline.
	if err := c.conn.SetDeadline(deadline); err != nil {
		return err
	}
	_, err := c.conn.Write(c.out)
	c.out = c.out[:0]
	c.commands = 0
	return err
}

// queue buffers a command of a bulk load. The load must end with flush.
func (c *respConn) queue(ctx context.Context, args ...string) error {
	c.startCommand(len(args))
	for _, a := range args {
		c.appendString(a)
	}
	return c.flushIfFull(ctx)
}

func (c *respConn) flushIfFull(ctx context.Context) error {
	if len(c.out) < 1<<20 {
		return nil
	}
	return c.flush(ctx)
}

// flush sends the buffered commands and discards their replies, each of which must have one line.
func (c *respConn) flush(ctx context.Context) error {
	commands := c.commands
	if err := c.send(ctx); err != nil {
		return err
	}

	for range commands {
		if _, _, err := c.readLine(); err != nil {
			return err
		}
	}
	return nil
}

// readLine returns the type byte and the rest of a reply's first line.
func (c *respConn) readLine() (byte, []byte, error) {
	l, err := c.in.ReadSlice('\n')
	if err != nil {
		return 0, nil, err
	}
	if len(l) < 3 {
		return 0, nil, errors.New("redis: reply line is too short to be valid RESP")
	}
	kind := l[0]
	rest := l[1 : len(l)-2]
	if kind == '-' {
		return 0, nil, fmt.Errorf("redis: %s", rest)
	}
	return kind, rest, nil
}

// readInt reads an integer or a numeric bulk string. It returns 0 for a null reply.
func (c *respConn) readInt() (int64, error) {
	kind, rest, err := c.readLine()
	if err != nil {
		return 0, err
	}

	switch kind {
	case ':':
		return parseInt(rest)
	case '$':
		n, err := parseInt(rest)
		if err != nil {
			return 0, err
		}
		if n < 0 {
			return 0, nil
		}

		body, err := c.in.Peek(int(n) + 2)
		if err != nil {
			return 0, err
		}
		v, err := parseInt(body[:n])
		_, _ = c.in.Discard(int(n) + 2)
		return v, err
	}
	return 0, fmt.Errorf("redis: unexpected reply %q", string(kind)+string(rest))
}

// pipeline sends n commands in groups of pipelineDepth and passes each integer reply to onReply.
func (c *respConn) pipeline(ctx context.Context, n int, appendCommand func(int), onReply func(int, int64)) error {
	for first := 0; first < n; first += pipelineDepth {
		end := min(first+pipelineDepth, n)
		for i := first; i < end; i++ {
			appendCommand(i)
		}
		if err := c.send(ctx); err != nil {
			return err
		}
		for i := first; i < end; i++ {
			v, err := c.readInt()
			if err != nil {
				return err
			}
			onReply(i, v)
		}
	}
	return nil
}

// parseInt parses a decimal integer. The conversion of so short a slice does not allocate.
func parseInt(b []byte) (int64, error) { return strconv.ParseInt(string(b), 10, 64) }
