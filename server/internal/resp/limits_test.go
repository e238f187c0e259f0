package resp

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/proto/clocktest"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/capacity"
)

var poll = polltest.Poller{Interval: time.Millisecond, Timeout: 30 * time.Second}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func (s *testServer) disconnects(reason string) uint64 {
	for _, e := range s.Stats().Disconnects {
		if e.Reason == reason {
			return e.N
		}
	}
	return 0
}

// A web page can make a browser send Redis commands in the body of an HTTP request.
func TestHTTPRequestIsNotExecuted(t *testing.T) {
	r := newTestServer(t, nil)
	for i, request := range []string{
		"POST / HTTP/1.1\r\nHost: localhost:7402\r\nContent-Length: 14\r\n\r\nINCRBY k 1\r\n",
		"GET / HTTP/1.1\r\nHost: localhost:7402\r\n\r\nINCRBY k 1\r\n",
		"host: x\r\nINCRBY k 1\r\n", " post x\r\nINCRBY k 1\r\n",
		encodeCommand("POST", "x") + encodeCommand("INCRBY", "k", "1"),
		"PUT / HTTP/1.1\r\nHOST: x\r\n\r\nINCRBY k 1\r\n",
	} {
		c := r.dial()
		c.send(request)
		rest, err := io.ReadAll(c.in)
		stayedOpen := err != nil && !isClosed(err)
		if stayedOpen || strings.Contains(string(rest), ":1") {
			t.Errorf("request %d: %q, %v", i, rest, err)
		}
	}
	if got := r.dial().do("GET", "k"); got != "nil" {
		t.Fatalf("GET k = %s, want nil", got)
	}
	// Counted only after the connection closes.
	poll.Until(t, "six attacks are counted", func() bool { return r.disconnects("attack") == 6 })
}

func TestProtocolErrorClosesConnection(t *testing.T) {
	r := newTestServer(t, nil)
	limit := r.cfg.MaxCommandBytes
	for _, s := range []struct{ name, send, want string }{
		{"one million arguments", "*1000000\r\n$4\r\nMGET\r\n", "-ERR Protocol error: invalid multibulk length"},
		{"2^63 arguments", "*9223372036854775808\r\n", "-ERR Protocol error: invalid multibulk length"},
		{"non-numeric count", "*x\r\n", "-ERR Protocol error: invalid multibulk length"},
		{"512 MB", "*2\r\n$3\r\nGET\r\n$536870912\r\n", "-ERR Protocol error: invalid bulk length"},
		{
			"just over the limit", fmt.Sprintf("*2\r\n$3\r\nGET\r\n$%d\r\n", limit-2),
			"-ERR Protocol error: invalid bulk length",
		},
		{"negative length", "*2\r\n$3\r\nGET\r\n$-1\r\n", "-ERR Protocol error: invalid bulk length"},
		{"not a bulk string", "*1\r\n:5\r\n", "-ERR Protocol error: expected '$', got ':'"},
		{"unterminated line", strings.Repeat("x", maxLine+2), "-ERR Protocol error: too big inline request"},
		{"unterminated count", "*" + strings.Repeat("1", maxLine+2), "-ERR Protocol error: too big mbulk count string"},
		{
			"unterminated length", "*1\r\n$" + strings.Repeat("1", maxLine+2),
			"-ERR Protocol error: too big bulk count string",
		},
		{"quotes", "GET \"k\r\n", "-ERR Protocol error: unbalanced quotes in request"},
		{"text after closing quote", "GET \"k\"x\r\n", "-ERR Protocol error: unbalanced quotes in request"},
	} {
		c := r.dial()
		c.send(encodeCommand("PING") + s.send)
		if got := c.reply(); got != "+PONG" {
			t.Errorf("%s: preceding PING returned %s", s.name, got)
		}
		if got := c.reply(); got != s.want {
			t.Errorf("%s: got %s, want %s", s.name, got, s.want)
		}
		c.expectClosed()
	}
	// Commands exactly at the limits are accepted.
	c := r.dial()
	c.send(fmt.Sprintf("*2\r\n$4\r\nECHO\r\n$%d\r\n%s\r\n", limit-4, strings.Repeat("x", limit-4)))
	if got := c.reply(); len(got) != limit-4+1 {
		t.Errorf("ECHO reply has the wrong length %d", len(got))
	}
	args := make([]string, r.cfg.MaxArgs)
	for i := range args {
		args[i] = "k"
	}
	args[0] = "EXISTS"
	c.do("INCR", "k")
	if got := c.do(args...); got != fmt.Sprintf(":%d", r.cfg.MaxArgs-1) {
		t.Errorf("EXISTS with MaxArgs arguments returned %s", got)
	}
}

// Memory is allocated as bytes arrive, not when a length is declared.
func TestDeclaredLengthAllocatesNothing(t *testing.T) {
	r := newTestServer(t, nil)
	for range 200 {
		r.dial().send(fmt.Sprintf("*3\r\n$3\r\nSET\r\n$%d\r\nx", r.cfg.MaxCommandBytes-100))
	}
	poll.Until(t, "all input is read", func() bool { return r.Stats().BytesIn >= 200*20 })
	if n := r.Stats().BufferBytes; n != 0 {
		t.Errorf("too much is buffered: %d bytes", n)
	}
}

func TestBuffersOfAllConnectionsAreBounded(t *testing.T) {
	r := newTestServer(t, func(c *Config) { c.MaxBufferBytes = 2 * c.MaxCommandBytes })
	half := strings.Repeat("x", r.cfg.MaxCommandBytes/2)
	for range 12 {
		// The write fails if the server closes the connection for exceeding the budget.
		_, _ = fmt.Fprintf(r.dial().net, "*2\r\n$4\r\nECHO\r\n$%d\r\n%s", r.cfg.MaxCommandBytes-4, half)
	}
	poll.Until(t, "a connection is closed", func() bool { return r.disconnects("buffers") > 0 })
	ping := r.dial().do("PING")
	if n := r.Stats().BufferBytes; n > int64(r.cfg.MaxBufferBytes) {
		t.Errorf("%d bytes are buffered, want at most %d", n, r.cfg.MaxBufferBytes)
	}
	if ping != "+PONG" {
		t.Error("PING failed while the buffers were full")
	}
}

// A failing reservation must not cause concurrent smaller ones to fail.
func TestBudgetConcurrentReservations(t *testing.T) {
	share := capacity.NewLimit("bytes", "max_bytes", 10).Share(capacity.Unauthenticated, capacity.Read)
	large, b := budget{share: share}, budget{share: share}
	var greedy sync.WaitGroup
	greedy.Go(func() {
		for range 100_000 {
			if large.reserve(11) == nil {
				t.Error("a reservation above the limit succeeded")
			}
		}
	})
	for range 100_000 {
		if b.reserve(10) != nil {
			t.Error("a reservation within the limit failed")
			break
		}
		b.release(10)
	}
	greedy.Wait()
}

// Commands queued by MULTI count against the buffer budget.
func TestOpenTransactionsAreBounded(t *testing.T) {
	// One key's share is 7/9 of the budget, which is the size of two commands.
	r := newTestServer(t, func(c *Config) { c.MaxBufferBytes = 2 * c.MaxCommandBytes * 9 / 7 })
	largeTx := encodeCommand("MULTI") + encodeCommand("ECHO", strings.Repeat("x", r.cfg.MaxCommandBytes*3/4))
	var open []*client
	for range 2 {
		c := r.dial()
		c.send(largeTx)
		if got := c.reply() + c.reply(); got != "+OK+QUEUED" {
			t.Fatal(got)
		}
		open = append(open, c)
	}
	c := r.dial()
	_, _ = io.WriteString(c.net, largeTx) // the server may close the connection during the write
	poll.Until(t, "the third connection is closed", func() bool { return r.disconnects("buffers") > 0 })
	for _, c := range open {
		c.do("DISCARD")
	}
	poll.Until(t, "the discarded transactions release their memory", func() bool {
		return r.Stats().BufferBytes < int64(r.cfg.MaxCommandBytes)/4
	})
}

// loopbackConn makes a connection appear local.
type loopbackConn struct{ net.Conn }

func (loopbackConn) LocalAddr() net.Addr  { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }
func (loopbackConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }

func TestIdleConnections(t *testing.T) {
	r := newTestServer(t, func(c *Config) { c.IdleTimeout = time.Minute })
	r.ctx.Done() // creates the Done channel outside the synctest bubble
	clocktest.Run(t, func(t *testing.T) {
		open := func() *client {
			clientSide, served := net.Pipe()
			t.Cleanup(func() { _ = clientSide.Close() })
			go r.newConn(loopbackConn{served}).serve()
			return &client{t: t, net: clientSide, in: bufio.NewReader(clientSide)}
		}
		busy, idle, slow := open(), open(), open()
		var trickle sync.WaitGroup
		defer trickle.Wait()
		defer slow.net.Close()
		trickle.Go(func() { // sending part of a command does not reset the idle timeout
			for b := "*1\r\n$100\r\n"; ; b = "x" {
				if _, err := io.WriteString(slow.net, b); err != nil {
					return
				}
				time.Sleep(time.Second)
			}
		})
		for range 6 { // stays within the idle timeout
			time.Sleep(30 * time.Second)
			if got := busy.do("PING"); got != "+PONG" {
				t.Fatal(got)
			}
		}
		if n := r.disconnects("idle"); n != 2 {
			t.Errorf("got %d idle disconnects, want 2", n)
		}
		idle.expectClosed()
	})
}

// midCommandConn is a connection on which every read ends in the middle of a command.
type midCommandConn struct {
	net.Conn
	left, deadlines int
}

func (c *midCommandConn) Read(b []byte) (int, error) {
	if c.left--; c.left < 0 {
		return 0, io.EOF
	}
	return copy(b, "NG\r\nPI"), nil
}

func (c *midCommandConn) Write(b []byte) (int, error) { return len(b), nil }

func (c *midCommandConn) SetReadDeadline(at time.Time) error {
	if !at.IsZero() {
		c.deadlines++
	}
	return nil
}

// A steady stream of commands must extend the idle timeout even if no read ends at a command
// boundary.
func TestCommandStreamExtendsIdleTimeout(t *testing.T) {
	r := newTestServer(t, func(c *Config) { c.IdleTimeout = 1 })
	s := &midCommandConn{Conn: r.dial().net, left: 100}
	c := r.newConn(s)
	c.in.commitRead(copy(c.in.freeSpace(minRead), "PI"))
	c.serve()
	if n := c.commands.Load(); n != 100 || s.deadlines < 50 {
		t.Errorf("got %d commands and %d deadline extensions, want 100 and at least 50", n, s.deadlines)
	}
}

func TestConnectionsAreBounded(t *testing.T) {
	r := newTestServer(t, func(c *Config) { c.MaxConnections = 3 })
	for range 3 {
		r.dial().do("PING")
	}
	c := r.dial()
	if got := c.reply(); got != "-ERR max number of clients reached" {
		t.Fatal(got)
	}
	c.expectClosed()
	if f := r.Stats(); f.Connections != 3 || f.Rejected != 1 {
		t.Errorf("unexpected stats: %+v", f)
	}
}

// Rejecting a connection must not wait for the client's TLS handshake.
func TestRejectingTLSConnectionDoesNotBlock(t *testing.T) {
	cfg := Defaults()
	cfg.MaxConnections = 0
	s, err := Listen(net.Listen, "127.0.0.1:0", cfg, Host{TLS: &tls.Config{}, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve() }()
	first, second := dial(t, s.Addr()), dial(t, s.Addr())
	second.expectClosed()
	first.expectClosed()
	if err := errors.Join(s.Stop(context.Background()), <-served); err != nil {
		t.Error(err)
	}
}

func TestIdleConnectionMemory(t *testing.T) {
	const n = 1000
	r := newTestServer(t, nil)
	before := memoryInUse()
	for range n {
		c := r.dial()
		c.send("*1\r\n")
	}
	poll.Until(t, "all connections are open", func() bool { return r.Stats().BytesIn == n*4 })
	// The measurement includes 4 KiB for each test client.
	if perConn := (int64(memoryInUse()) - int64(before)) / n; perConn > 40<<10 {
		t.Errorf("got %d bytes per connection, want at most 40 KiB", perConn)
	}
	if got := r.dial().do("PING"); got != "+PONG" {
		t.Fatal(got)
	}
}

func memoryInUse() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapInuse + m.StackInuse
}

// A client may send a long pipeline before it reads. The server buffers replies up to
// MaxOutputBytes, and disconnects a client that still does not read.
func TestSlowReader(t *testing.T) {
	r := newTestServer(t, func(c *Config) { c.MaxOutputBytes = 1 << 20 })
	c := r.dial()
	payload := strings.Repeat("x", 10_000)
	one := encodeCommand("ECHO", payload)
	// These replies fit in the output buffer, so the client can send everything before reading.
	n := 60
	for range n {
		c.send(one)
	}
	for range n {
		if got := c.reply(); len(got) != len(payload)+1 {
			t.Fatalf("ECHO reply has the wrong length %d", len(got))
		}
	}

	r = newTestServer(t, func(c *Config) {
		c.MaxOutputBytes, c.WriteTimeout = 1<<20, 300*time.Millisecond
	})
	c = r.dial()
	_ = c.net.SetWriteDeadline(time.Now().Add(30 * time.Second))
	for {
		if _, err := io.WriteString(c.net, one); err != nil {
			if !isClosed(err) {
				t.Fatalf("the slow reader was not disconnected: %v", err)
			}
			break
		}
		if n := r.Stats().BufferBytes; n > 2<<20 {
			t.Fatalf("too much is buffered: %d bytes", n)
		}
	}
	poll.Until(t, "the slow reader is counted", func() bool { return r.disconnects("slow_reader") == 1 })
	if got := r.dial().do("PING"); got != "+PONG" {
		t.Fatal(got)
	}
}

// The decoder must return the same commands however the input is split, and never more bytes than
// it received.
func FuzzDecoder(f *testing.F) {
	for _, seed := range []string{
		encodeCommand("INCR", "k") + "PING\r\n", "*0\r\n*-1\r\n\r\nGET 'a\\'b' \"\\x41\\n\"\n",
		"*2\r\n$3\r\nGET\r\n$0\r\n\r\n", "*1\r\n$-1\r\n", "*1\r$4\rPING\r\n",
		"POST x\r\n", "*1\r\n:1\r\n", "*3\r\n$3\r\nSET\r\n$1\r\n\r\r\n$1\r\n\n\r\n",
	} {
		f.Add([]byte(seed), uint8(3))
	}
	f.Fuzz(func(t *testing.T, sent []byte, chunkSize uint8) {
		whole, wholeErr := decodeAll(sent, len(sent)+1)
		parts, partsErr := decodeAll(sent, int(chunkSize%16)+1)
		if fmt.Sprint(wholeErr) != fmt.Sprint(partsErr) || !commandsEqual(whole, parts) {
			t.Fatalf("whole input gives %q (%v), split input gives %q (%v)", whole, wholeErr, parts, partsErr)
		}
		total := 0
		for _, cmd := range whole {
			if len(cmd) == 0 || len(cmd) > 64 {
				t.Fatalf("got %d arguments, want 1 to 64", len(cmd))
			}
			for _, a := range cmd {
				total += len(a)
			}
		}
		if total > len(sent) {
			t.Fatalf("decoded %d bytes of arguments from %d bytes of input", total, len(sent))
		}
	})
}

func commandsEqual(a, b [][][]byte) bool {
	return slices.EqualFunc(a, b, func(x, y [][]byte) bool { return slices.EqualFunc(x, y, bytes.Equal) })
}

func decodeAll(sent []byte, chunkSize int) (cmds [][][]byte, err error) {
	d := newDecoder(64, 1<<16)
	for {
		for {
			args, ok, err := d.next()
			if err != nil {
				return cmds, err
			}
			if !ok {
				break
			}
			var cmd [][]byte
			for _, a := range args {
				cmd = append(cmd, bytes.Clone(a))
			}
			cmds = append(cmds, cmd)
		}
		if len(sent) == 0 {
			return cmds, nil
		}
		d.compact(256)
		n := copy(d.freeSpace(1), sent[:min(chunkSize, len(sent))])
		d.commitRead(n)
		sent = sent[n:]
	}
}

// Every command must get exactly one reply and leave the connection usable.
func FuzzCommands(f *testing.F) {
	var names []string
	for _, r := range commandSpecs() {
		names = append(names, r.name)
	}
	f.Add([]byte("\x00\x01k\x015"))
	f.Add([]byte("\x05\x01k\x015\x02EX\x0210"))
	f.Add([]byte("\x2e\x06note:7\x05views\x011"))
	r := newTestServer(f, nil)
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) == 0 {
			return
		}
		args := []string{names[int(b[0])%len(names)]}
		for b = b[1:]; len(b) > 0; {
			n := min(int(b[0]%16), len(b)-1)
			args = append(args, string(b[1:1+n]))
			b = b[1+n:]
		}
		if args[0] == "quit" {
			return
		}
		c := dial(t, r.Addr())
		c.send(encodeCommand(args...) + encodeCommand("RESET") + encodeCommand("ECHO", "end"))
		c.reply()
		if got := c.reply(); got != "+RESET" {
			t.Fatalf("unexpected reply to a command after %q: %s", args, got)
		}
		if got := c.reply(); got != "$end" {
			t.Fatalf("unexpected reply to a command after %q: %s", args, got)
		}
		_ = c.net.Close()
	})
}

// An unauthenticated client must use very little of the shared buffer budget.
func TestPreAuthBufferLimits(t *testing.T) {
	r := newTestServer(t, nil)
	r.setKeys(1, auth.Key{Name: "admin", Role: auth.Admin})
	c := r.dial()
	c.send("ECHO " + strings.Repeat("x", preAuthMaxBytes) + "\r\n")
	if got := c.reply(); !strings.HasPrefix(got, "-ERR Protocol error") {
		t.Errorf("oversized command before AUTH: got %s, want a protocol error", got)
	}
	c = r.dial()
	for range 64 { // the client never reads, so replies accumulate in the server
		_ = c.net.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
		if _, err := io.WriteString(c.net, strings.Repeat("X\r\n", 1<<16)); err != nil {
			break
		}
		if held := r.Stats().BufferBytes; held > 256<<10 {
			t.Fatalf("%d bytes are buffered for an unauthenticated client, want at most 256 KiB", held)
		}
	}
	_ = c.net.Close()
}
