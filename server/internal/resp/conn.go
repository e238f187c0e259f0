package resp

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/auth"
)

// Sizes of a connection's buffer of what it has sent: while little comes, and while pipelines
// do.
const (
	calmBuffer = 8 << 10
	fullBuffer = 64 << 10
)

// minRead is the least room that is read into.
const minRead = 1 << 10

// conn is one connection. All but what CLIENT LIST shows of it belongs to its goroutine.
type conn struct {
	server *Server
	net    net.Conn
	id     uint64
	since  time.Time
	in     decoder
	out    *outlet
	w      writer
	b      *batch // under way
	// session is what the client has seen; made with its first command, since the cluster's
	// timeline is not known earlier.
	session *graph.Session
	tx      transaction
	caller  *auth.Caller // nil: not known yet, since strange
	strange time.Time
	quit    bool
	calls   callTime
	keep    int // bytes of the input buffer
	charged int // of them and of tx, counted in the server's budget
	renewed time.Time
	// heard: a whole command has come since the time for the next one was set.
	heard bool

	name     atomic.Pointer[string]
	lastSeen atomic.Int64 // µs
	commands atomic.Uint64
}

func (s *Server) newConn(n net.Conn) *conn {
	c := &conn{
		server: s, net: n, id: s.ids.Add(1), since: time.Now(), keep: calmBuffer,
		calls: callTime{limit: s.cfg.RequestTimeout},
		in:    newDecoder(s.cfg.MaxArgs, s.cfg.MaxCommandBytes),
		out:   newOutlet(n, &s.cfg, &s.buffers, &s.figures.bytesOut, s.host.TLS != nil),
	}
	c.name.Store(new(string))
	c.lastSeen.Store(c.since.UnixMicro())
	c.forget()
	_ = c.known() // who needs no key is no stranger
	return c
}

// serve answers commands until the connection ends.
func (c *conn) serve() {
	err := c.run()
	c.calls.end()
	if closed := c.out.close(); closed != nil && err == nil {
		err = closed
	}
	c.server.buffers.give(c.charged)
	c.server.ended(c, err)
}

// errPanic: a command met a bug. The connection ends, the process goes on.
var errPanic = errors.New("panic in a command")

func (c *conn) run() (err error) {
	defer func() {
		if p := recover(); p != nil {
			c.server.figures.panics.Add(1)
			c.server.host.Log.Error("panic in a command", "panic", p, "stack", string(debug.Stack()), "peer", c.net.RemoteAddr())
			err = errPanic
		}
	}()
	for !c.quit {
		args, ok, err := c.in.next()
		switch {
		case err != nil:
		case ok:
			err = c.turn(args)
		default:
			err = c.fill()
		}
		if err != nil {
			return c.refuse(err)
		}
	}
	return nil
}

// refuse tells the client of an error that ends its connection.
func (c *conn) refuse(err error) error {
	var bad protocolError
	switch {
	case errors.As(err, &bad):
		c.w.error(bad.Error())
	case errors.Is(err, errBuffers):
		c.w.error("ERR " + err.Error())
	default:
		return err
	}
	if failed := c.flush(); failed != nil {
		return failed
	}
	return err
}

// errBuffers: the connection was closed with its command half read, so nothing was changed.
var errBuffers = errors.New("the buffers of all connections are full, nothing was changed")

// errIdle ends a connection that sends nothing, or never the end of a command.
var errIdle = errors.New("idle for too long")

// fill reads what has arrived.
func (c *conn) fill() error {
	c.in.reclaim(c.keep)
	room := c.in.room(max(minRead, c.keep-len(c.in.buf)))
	if err := c.charge(); err != nil {
		return err
	}
	c.renew()
	if c.server.stopping.Load() {
		return errStopping
	}
	n, err := c.net.Read(room)
	c.in.filled(n)
	c.server.figures.bytesIn.Add(uint64(n))
	switch {
	case n == len(room) && c.caller != nil:
		c.keep = fullBuffer
	case n < calmBuffer/4:
		c.keep = calmBuffer
	}
	switch {
	case n > 0:
		return nil
	case c.server.stopping.Load():
		return errStopping
	case errors.Is(err, os.ErrDeadlineExceeded):
		return errIdle
	}
	return err
}

// charge counts the input buffer, beyond what every connection has, and what a transaction has
// gathered.
func (c *conn) charge() error {
	want := max(0, cap(c.in.buf)-calmBuffer) + c.tx.bytes
	if want > c.charged && !c.server.buffers.take(want-c.charged) {
		return errBuffers
	}
	if want < c.charged {
		c.server.buffers.give(c.charged - want)
	}
	c.charged = want
	return nil
}

// renew gives the next command its time to arrive, where one has come since the last was given
// its. The buffer does not tell: a stream may be read so that it always ends within a command.
func (c *conn) renew() {
	if c.caller == nil {
		_ = c.net.SetReadDeadline(c.strange.Add(strangerTime)) // the read tells
		return
	}
	idle := c.server.cfg.IdleTimeout
	if idle == 0 || !c.heard {
		return
	}
	// Setting a deadline costs about as much as a small read; an eighth more or less of
	// the timeout does not matter.
	if now := time.Now(); now.Sub(c.renewed) > idle/8 {
		c.renewed, c.heard = now, false
		_ = c.net.SetReadDeadline(now.Add(idle)) // the read tells
	}
}

// callTime bounds the calls of a connection. One context serves those that begin within an
// eighth of the limit, so that each has seven eighths of it at least: making one costs as much
// as a read.
type callTime struct {
	limit  time.Duration
	since  time.Time
	ctx    context.Context
	cancel context.CancelFunc
}

func (t *callTime) at(parent context.Context, now time.Time) context.Context {
	if t.ctx == nil || now.Sub(t.since) > t.limit/8 {
		t.end()
		t.ctx, t.cancel = context.WithDeadline(parent, now.Add(t.limit))
		t.since = now
	}
	return t.ctx
}

func (t *callTime) end() {
	if t.cancel != nil {
		t.cancel()
	}
}

// turn executes the commands that have arrived, args being the first, and writes their
// replies.
func (c *conn) turn(args [][]byte) error {
	began := time.Now()
	c.lastSeen.Store(began.UnixMicro())
	c.heard = true
	d := c.server.host.Backend()
	if d == nil {
		c.w.error("LOADING Liana is loading the dataset in memory")
		c.quit = c.in.begin < len(c.in.buf) // or the rest of a pipeline may be executed, and come again with it
		return c.flush()
	}
	c.b = c.server.takeBatch(d.Schema())
	if c.session == nil || !c.session.Of(d.Timeline()) { // what it has seen was before a restore
		c.session = graph.NewSession(d.Timeline())
	}
	wrong := c.gather(args)
	ctx, end := c.server.host.TraceBatch(c.calls.at(c.server.ctx, began), began, c.b.steps[0].cmd.name, c.net.RemoteAddr())
	commands := len(c.b.steps)
	err := c.answer(ctx, d)
	end(commands)
	if err != nil {
		return err
	}
	c.commands.Add(uint64(commands))
	c.server.figures.batch(commands)
	c.server.giveBatch(c.b)
	c.b = nil
	if err := c.flush(); err != nil {
		return err
	}
	return wrong
}

// answer executes the batch and makes its replies.
func (c *conn) answer(ctx context.Context, d Backend) error {
	if len(c.b.edits) > 0 {
		c.b.execute(ctx, d, c.session)
	}
	c.w.again = c.mayComeAgain()
	for i := range c.b.steps {
		c.render(&c.b.steps[i])
		if len(c.w.b) > pieceBytes {
			if err := c.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

// mayComeAgain reports whether a client may repeat what a batch answers. One that is told
// TRYAGAIN by the first reply of a pipeline sends all of it again, with what was done.
func (c *conn) mayComeAgain() bool {
	return len(c.b.steps) == 1 && c.in.begin == len(c.in.buf) &&
		!slices.ContainsFunc(c.b.results, func(r graph.EditResult) bool { return r.Changed })
}

// gather plans the commands that have arrived, as many as one batch takes. An error is for
// after those before it.
func (c *conn) gather(args [][]byte) (err error) {
	p := newPlanner(c, c.b)
	for ok := true; ok && err == nil; {
		p.command(args)
		if c.b.full() || p.last || c.caller == nil && len(c.b.steps) >= strangerArgs {
			return nil
		}
		args, ok, err = c.in.next()
	}
	return err
}

func (c *conn) flush() error {
	if len(c.w.b) == 0 {
		return nil
	}
	err := c.out.write(c.w.b)
	if c.w.b = c.w.b[:0]; cap(c.w.b) > 2*pieceBytes {
		c.w.b = nil
	}
	return err
}

// reasons are what ending returns.
func reasons() []string {
	return []string{"attack", "buffers", "idle", "network", "panic", "protocol", "slow_reader"}
}

// ending says why a connection ended, for figures and the log.
func ending(err error) string {
	var bad protocolError
	var attack errAttack
	switch {
	case err == nil, errors.Is(err, io.EOF), errors.Is(err, errStopping):
		return ""
	case errors.As(err, &attack):
		return "attack"
	case errors.As(err, &bad):
		return "protocol"
	case errors.Is(err, errIdle):
		return "idle"
	case errors.Is(err, errSlowReader):
		return "slow_reader"
	case errors.Is(err, errBuffers):
		return "buffers"
	case errors.Is(err, errPanic):
		return "panic"
	}
	return "network"
}
