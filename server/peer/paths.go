package peer

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/lianadb/liana/kv/wire"
)

// linkMagic starts a link request. Its first byte differs from those of Raft and HTTP/2, and its last
// byte is the version of the format.
const linkMagic = "\xf4LianaLink\x01"

// linkOp is the purpose of a link request. The values are part of the wire format.
type linkOp byte

const (
	opPing    linkOp = 1 // The connection ends after the response.
	opControl linkOp = 2 // The receiver writes one byte for each reverse connection that it needs.
	opReverse linkOp = 3 // The receiver uses the connection as if it had dialed the sender.
	opRelay   linkOp = 4 // The receiver connects the sender to the target.
)

type linkRequest struct {
	op             linkOp
	sender, target string // node IDs
}

// linkRejection is the reason for which a node has rejected a link request.
type linkRejection string

func (r linkRejection) Error() string { return string(r) }

// send sends the request and waits for the response. It closes conn if it fails.
func (r linkRequest) send(ctx context.Context, conn net.Conn) error {
	stop := closeOnDone(ctx, conn)
	b := wire.AppendShortString(append([]byte(linkMagic), byte(r.op)), r.sender)
	_, err := conn.Write(wire.AppendShortString(b, r.target))
	if err == nil {
		var reason string
		if reason, err = wire.ReadShortString(conn); reason != "" {
			err = linkRejection(reason)
		}
	}
	if !stop() {
		return ctx.Err()
	}
	if err != nil {
		_ = conn.Close()
	}
	return err
}

func readLinkRequest(conn net.Conn) (r linkRequest, err error) {
	if err := conn.SetReadDeadline(time.Now().Add(firstByteTimeout)); err != nil {
		return r, err
	}
	head := make([]byte, len(linkMagic)+1)
	if _, err := io.ReadFull(conn, head); err != nil {
		return r, err
	}
	r.op = linkOp(head[len(linkMagic)])
	if string(head[:len(linkMagic)]) != linkMagic || r.op < opPing || r.op > opRelay {
		return r, errUnsupportedRequest
	}
	if r.sender, err = wire.ReadShortString(conn); err != nil {
		return r, err
	}
	if r.target, err = wire.ReadShortString(conn); err != nil {
		return r, err
	}
	return r, conn.SetReadDeadline(time.Time{})
}

// respond accepts a link request, or rejects it if reason is not nil. It reports whether the connection
// can be used.
func respond(conn net.Conn, reason error) bool {
	text := ""
	if reason != nil {
		text = reason.Error()
	}
	_, err := conn.Write(wire.AppendShortString(nil, text))
	return reason == nil && err == nil
}

// open connects to a node on the given path and sends a link request.
func (p *Pool) open(ctx context.Context, node string, path Path, op linkOp) (net.Conn, error) {
	conn, err := p.dialPath(ctx, node, path)
	if err != nil {
		return nil, err
	}
	return conn, linkRequest{op, p.cfg.Self(), node}.send(ctx, conn)
}

// dialPath returns a connection to the peer port of a node. TLS, if configured, is already set up.
func (p *Pool) dialPath(ctx context.Context, node string, path Path) (net.Conn, error) {
	switch {
	case path.Reverse:
		return p.dialReverse(ctx, node)
	case path.Relay != "":
		conn, err := p.dialWithoutRelay(ctx, path.Relay)
		if err == nil {
			err = linkRequest{opRelay, p.cfg.Self(), node}.send(ctx, conn)
		}
		if err != nil {
			return nil, fmt.Errorf("relay through node %s: %w", path.Relay, err)
		}
		return conn, nil
	}

	addr := p.cfg.Address(node)
	if addr == "" {
		return nil, errUnknownAddress(node)
	}
	return p.dialAddr(ctx, addr)
}

// dialWithoutRelay opens one of the two halves of a relayed connection. Because neither half is relayed
// again, a path has at most one relay and cannot loop.
func (p *Pool) dialWithoutRelay(ctx context.Context, node string) (net.Conn, error) {
	l, err := p.link(node)
	if err != nil {
		return nil, err
	}
	return p.dialPath(ctx, node, Path{Reverse: !l.route.Load().path.isDirect()})
}

// controlConn is a connection on which another node waits for requests to open reverse connections.
type controlConn struct {
	conn    net.Conn
	reverse chan net.Conn // The connections are interchangeable, so any waiting dial may take one.
	closed  chan struct{}
}

func (p *Pool) dialReverse(ctx context.Context, node string) (net.Conn, error) {
	if c := p.controlConn(node); c != nil {
		_ = c.conn.SetWriteDeadline(time.Now().Add(pingTimeout))
		if _, err := c.conn.Write([]byte{0}); err != nil {
			_ = c.conn.Close()
		}
		select {
		case conn := <-c.reverse:
			return conn, nil
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for a connection from node %s: %w", node, ctx.Err())
		case <-c.closed:
		}
	}
	return nil, fmt.Errorf("node %s has no connection to this node", node)
}

func (p *Pool) controlConn(node string) *controlConn {
	c, _ := p.controlConns.Load(node)
	control, _ := c.(*controlConn)
	return control
}

// serveLink serves a connection that starts with a link request. It returns when the connection is
// closed or has a new owner, or when ctx ends.
func (p *Pool) serveLink(ctx context.Context, conn net.Conn) {
	defer closeOnDone(ctx, conn)()
	req, err := readLinkRequest(conn)
	if self := p.cfg.Self(); err == nil && req.op != opRelay && req.target != self {
		err = fmt.Errorf("the requested node's address now belongs to node %s", self)
	}
	switch {
	case err == nil && req.op == opRelay:
		p.relay(ctx, conn, req.target)
	case !respond(conn, err):
	case req.op == opControl:
		p.holdControlConn(conn, req.sender)
	case req.op == opReverse && p.passToDial(ctx, conn, req.sender):
		return
	}
	_ = conn.Close()
}

// holdControlConn makes conn the control connection of a node until it is closed or replaced.
func (p *Pool) holdControlConn(conn net.Conn, node string) {
	c := &controlConn{conn: conn, reverse: make(chan net.Conn), closed: make(chan struct{})}
	if old, ok := p.controlConns.Swap(node, c); ok {
		_ = old.(*controlConn).conn.Close()
	}
	_, _ = conn.Read(make([]byte, 1)) // The node sends nothing, so this waits for the connection to end.
	p.controlConns.CompareAndDelete(node, c)
	close(c.closed)
}

// passToDial hands a reverse connection to a dial that waits for it. It returns false if there is none.
func (p *Pool) passToDial(ctx context.Context, conn net.Conn, node string) bool {
	if c := p.controlConn(node); c != nil {
		select {
		case c.reverse <- conn:
			return true
		case <-time.After(slowDial):
		case <-ctx.Done():
		}
	}
	return false
}

// relay copies bytes between conn and a new connection to the target until either one ends. The target
// is a node ID, so the port cannot be used to reach addresses outside the cluster.
func (p *Pool) relay(ctx context.Context, conn net.Conn, target string) {
	dialCtx, cancel := context.WithTimeout(ctx, firstByteTimeout)
	onward, err := p.dialWithoutRelay(dialCtx, target)
	cancel()
	if err != nil {
		respond(conn, err)
		return
	}
	defer closeOnDone(ctx, onward)()

	pipe := func(dst, src net.Conn) {
		_, _ = io.Copy(dst, src)
		_, _ = dst.Close(), src.Close()
	}

	respond(conn, nil) // If this fails, so do the copies.
	var wg sync.WaitGroup
	wg.Go(func() { pipe(conn, onward) })
	pipe(onward, conn)
	wg.Wait()
}
