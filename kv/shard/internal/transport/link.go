package transport

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/pace"
	"github.com/lianadb/liana/kv/wire"
)

const (
	// maxAppendBytes exceeds the size of any message on a link.
	maxAppendBytes = 128 << 20
	// maxQueuedAppends limits the appends that wait for one replica. A leader has at most half as many in flight.
	maxQueuedAppends = 4 * pace.MaxInFlight
	linkBufferBytes  = 64 << 10
)

// A link is a connection that carries the appends of all groups from one node to another, and their responses.
// Messages that are ready together share a system call, and the follower stores them with one disk sync.
type link struct {
	net.Conn
	unsent    *mailbox[[]byte]
	lastShard atomic.Uint32
	shared    atomic.Bool // the last two messages were for different groups

	mu      sync.Mutex // guards the remaining fields, which only the dialing side uses
	lastID  uint64
	pending map[uint64]func(response []byte, err error) // nil once the link has failed
}

// send queues a message. It does not block.
func (l *link) send(shard uint32, id uint64, text string, payload []byte) {
	b := binary.AppendUvarint(make([]byte, 4, 32+len(text)+len(payload)), id)
	b = append(wire.AppendBytes(binary.AppendUvarint(b, uint64(shard)), text), payload...)
	binary.BigEndian.PutUint32(b, uint32(len(b)-4))
	l.shared.Store(l.lastShard.Swap(shard) != shard)
	l.unsent.put(b)
}

// run sends the queued messages and passes the incoming ones to receive, until the link fails or ctx ends.
func (l *link) run(ctx context.Context, receive func(shard uint32, id uint64, text string, payload []byte)) error {
	ctx, cancel := context.WithCancel(ctx)
	var sender sync.WaitGroup
	defer sender.Wait()
	defer cancel()
	context.AfterFunc(ctx, func() { _ = l.Close() })

	sender.Go(func() {
		defer cancel()
		for w := bufio.NewWriterSize(l, linkBufferBytes); w.Flush() == nil && l.unsent.wait(ctx); {
			if l.shared.Load() {
				// Let the other runnable groups add their messages, so that one write carries them all.
				runtime.Gosched()
			}
			for _, b := range l.unsent.take(math.MaxInt) {
				_, _ = w.Write(b) // Flush returns the error.
			}
		}
	})

	for r := bufio.NewReaderSize(l, linkBufferBytes); ; {
		b, err := readFrame(r, maxAppendBytes)
		if err != nil {
			return err
		}

		d := wire.Decoder{Rest: b}
		id := d.Uvarint()
		shard := d.Uint32()
		text := string(d.Bytes())
		if d.Err != nil {
			return d.Err
		}

		receive(shard, id, text, d.Rest)
	}
}

// linkTo returns the link to a node, and dials it if necessary.
func (h *Host) linkTo(ctx context.Context, node string) (*link, error) {
	linking := h.dialerFor(node).linking
	select {
	case linking <- struct{}{}:
		defer func() { <-linking }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	if l, ok := h.links.Load(node); ok {
		return l.(*link), nil
	}
	conn, err := h.cfg.dial(ctx, node)
	if err != nil {
		return nil, err
	}
	err = handshake{forAppends, h.cfg.ClusterID, 0, node}.send(ctx, conn)
	h.mu.Lock()
	defer h.mu.Unlock()
	if err = errors.Join(err, h.ctx.Err()); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	l := &link{Conn: conn, unsent: newMailbox[[]byte](), pending: map[uint64]func([]byte, error){}}
	h.links.Store(node, l)
	h.wg.Go(func() {
		err := l.run(h.ctx, l.complete)
		h.links.Delete(node)
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, done := range l.pending { // any order: all fail
			done(nil, fmt.Errorf("append to node %s: %w", node, err))
		}
		l.pending = nil
	})
	return l, nil
}

// complete handles a response. The link fails if it has unanswered appends and gets no response for Timeout.
func (l *link) complete(_ uint32, id uint64, failure string, response []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if done := l.pending[id]; done != nil && failure != "" {
		done(nil, errors.New(failure))
	} else if done != nil {
		done(response, nil)
	}
	var deadline time.Time
	delete(l.pending, id)
	if len(l.pending) > 0 {
		deadline = time.Now().Add(Timeout)
	}
	_ = l.SetReadDeadline(deadline) // It fails only if the link is closed.
}

// A Pipe sends the appends of one leader to one follower, in order.
type Pipe struct {
	link    *link
	shard   uint32
	target  string
	closed  context.Context
	tracked net.Conn
}

// pipeConn lets Conns close a Pipe like a connection of its own.
type pipeConn struct {
	net.Conn
	cancel context.CancelFunc
}

func (c pipeConn) Close() error { c.cancel(); return nil }

// OpenPipe returns a Pipe to another replica of the shard. ctx must have a deadline.
func (c *Conns) OpenPipe(ctx context.Context, target string) (p *Pipe, err error) {
	p = &Pipe{shard: c.shard, target: target}
	if p.link, err = c.host.linkTo(ctx, kv.NodeOf(target)); err != nil {
		return nil, err
	}
	conn := pipeConn{Conn: p.link}
	p.closed, conn.cancel = context.WithCancel(context.Background())
	p.tracked, err = c.track(conn, target)
	return p, err
}

// Send queues a request without blocking. Unless it fails, done is called once, and must not block.
func (p *Pipe) Send(request []byte, done func(response []byte, err error)) error {
	l := p.link
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.pending == nil || p.closed.Err() != nil {
		return net.ErrClosed
	}
	if len(l.pending) == 0 {
		_ = l.SetReadDeadline(time.Now().Add(Timeout))
	}
	l.lastID++
	l.pending[l.lastID] = done
	l.send(p.shard, l.lastID, p.target, request)
	return nil
}

// Closed returns a channel that is closed together with the Pipe or its Conns.
func (p *Pipe) Closed() <-chan struct{} { return p.closed.Done() }

// Close makes later sends fail. It does not affect other Pipes.
func (p *Pipe) Close() error { return p.tracked.Close() }

// An Append is a request that has arrived from a Pipe.
type Append struct {
	Request []byte
	link    *link
	shard   uint32
	id      uint64
}

// Respond must be called once for each Append. It does not block.
func (a Append) Respond(response []byte, err error) {
	failure := ""
	if err != nil {
		failure = "the follower failed: " + err.Error()
	}
	a.link.send(a.shard, a.id, failure, response)
}

// serveLink passes the requests on conn to their replicas. It never waits for one, so a blocked replica
// does not delay the other groups.
func (h *Host) serveLink(conn net.Conn) {
	l := &link{Conn: conn, unsent: newMailbox[[]byte]()}
	_ = l.run(h.ctx, func(shard uint32, id uint64, target string, request []byte) { // The leader logs the error.
		a := Append{request, l, shard, id}
		replica, err := h.cfg.Lookup(shard, target)
		if err == nil {
			err = replica.Conns().enqueue(a)
		}
		if err != nil {
			a.Respond(nil, err)
		}
	})
}

func (c *Conns) enqueue(a Append) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open == nil {
		return kv.ErrStopped
	}
	select {
	case c.appends <- a:
		return nil
	default:
		return errors.New("too many appends are waiting")
	}
}

// Appends returns the incoming appends in order. Close closes the channel.
func (c *Conns) Appends() <-chan Append { return c.appends }
