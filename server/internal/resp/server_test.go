package resp

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/expiry"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/server/auth"
)

// fakeBackend applies edits directly to an in-memory counter.State.
type fakeBackend struct {
	schema atomic.Pointer[graph.Schema]

	mu     sync.Mutex
	state  *counter.State
	pos    graph.Position
	calls  [][]graph.CounterEdit // arguments of each EditCounters call
	reads  int                   // number of Lookup calls
	tokens []string              // token of each Lookup call
	// onEdit, if non-nil, replaces EditCounters.
	onEdit func([]graph.CounterEdit) ([]graph.EditResult, error)
	// lookupErr, if non-nil, is the result of each Lookup call.
	lookupErr error
}

func newFakeBackend(t testing.TB) *fakeBackend {
	t.Helper()
	prefix := func(dst []byte, slot uint16) []byte {
		return append(binary.BigEndian.AppendUint16(dst, slot), 0xff, 0xfe)
	}
	state, err := counter.Open(counter.Config{Expiry: expiry.Keys{Prefix: prefix, EndSlot: graph.NumSlots}},
		kvtest.NewMem(nil))
	if err != nil {
		t.Fatal(err)
	}
	s := &fakeBackend{state: state}
	s.schema.Store(graph.DefaultSchema())
	return s
}

func (b *fakeBackend) withLock(set func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	set()
}

func (b *fakeBackend) Schema() *graph.Schema { return b.schema.Load() }
func (b *fakeBackend) Owners() graph.Owners  { return graph.InitialOwners(2) }

func refOf(c graph.CounterRef) counter.Ref {
	r := counter.Ref{Slot: uint16(c.Slot()), Row: []byte("k" + c.Key)}
	if c.Key == "" {
		r.Row, r.Field = []byte(fmt.Sprint("v", c.Vertex)), uint16(c.Metric)-1
	}
	return r
}

func (b *fakeBackend) SyncSchema(context.Context) error { return nil }

func (b *fakeBackend) NowMicros() int64 { return time.Now().UnixMicro() }

func (b *fakeBackend) EditCounters(_ context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.calls = append(b.calls, append([]graph.CounterEdit(nil), es...))
	if b.onEdit != nil {
		return b.onEdit(es)
	}
	out := make([]graph.EditResult, len(es))
	now := b.NowMicros()
	for i, e := range es {
		bounds := counter.Bounds{}
		if def, ok := b.Schema().MetricByID(e.Counter.Vertex.Type, e.Counter.Metric); ok {
			bounds = counter.Bounds{
				Min: def.Min, Max: def.Max, HasMin: def.Min != math.MinInt64, HasMax: def.Max != math.MaxInt64,
			}
		}
		r, err := b.state.Edit(counter.Edit{
			Ref: refOf(e.Counter), Kind: e.Kind, If: e.If, Value: e.Value, Bounds: bounds, ExpireAt: e.ExpireAt,
			KeepExpiry: e.KeepExpiry,
		}, now)
		if err != nil {
			return nil, err
		}
		b.pos++
		out[i] = graph.EditResult{EditResult: r, Position: b.pos}
		if r.Outcome == counter.Overflow {
			out[i].Err = graph.ErrOverflow
		}
	}
	return out, nil
}

func (b *fakeBackend) Lookup(
	_ context.Context, ro graph.ReadOptions, qs []graph.Lookup, _ graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.reads++
	b.tokens = append(b.tokens, ro.Token.Encode())
	if b.lookupErr != nil {
		return nil, b.lookupErr
	}

	for i := range qs {
		c, err := b.state.Get(refOf(qs[i].Counter()), b.NowMicros())
		if err != nil {
			return nil, err
		}
		results[i] = graph.LookupResult{Value: c.Value, Found: c.Exists, Time: c.ExpireAt}
	}
	return nil, nil
}

// testServer is a Server with a fakeBackend.
type testServer struct {
	*Server
	t             testing.TB
	backend       *fakeBackend
	authenticator *auth.Authenticator
	// starting simulates a node whose backend is not ready.
	starting     bool
	authFailures atomic.Int64
	// mu guards auditLog.
	mu       sync.Mutex
	auditLog []string
}

func (s *testServer) audit(caller *auth.Caller, _ net.Addr, command, request, text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.auditLog = append(s.auditLog, caller.String()+": "+command+" "+request+" -> "+text)
}

var errInjected = errors.New("injected")

func newTestServer(t testing.TB, change func(*Config)) *testServer {
	t.Helper()
	r := &testServer{t: t, backend: newFakeBackend(t), authenticator: auth.NewAuthenticator(false)}
	cfg := Defaults()
	if change != nil {
		change(&cfg)
	}
	if err := cfg.Validate(); err != nil {
		t.Fatal(err)
	}
	s, err := Listen(net.Listen, "127.0.0.1:0", cfg, Host{
		Backend: func() Backend {
			if r.starting {
				return nil
			}
			return r.backend
		},
		Issuer: func() graph.Issuer { return graph.Issuer{Cluster: 7} },
		FormatError: func(err error) string {
			switch {
			case errors.Is(err, errInjected):
				return UnknownOutcome + " " + err.Error()
			case errors.Is(err, graph.ErrUnreachable):
				return "TRYAGAIN " + err.Error()
			}
			return "ERR " + err.Error()
		},
		Authenticator: r.authenticator, OnAuthFailure: func(net.Addr) { r.authFailures.Add(1) }, Audit: r.audit,
		TraceBatch: func(
			ctx context.Context, _ time.Time, _ string, _ *auth.Caller, _ net.Addr,
		) (context.Context, func(int)) {
			return ctx, func(int) {}
		},
		PaceRejection: func(context.Context, error, int) {},
		Version:       func() string { return "test" }, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	r.Server = s
	served := make(chan error, 1)
	go func() { served <- s.Serve() }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		_ = s.Stop(ctx)
		if err := <-served; err != nil {
			t.Error(err)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if left := s.buffers.Used(); left != 0 || len(s.conns) != 0 {
			t.Errorf("leaked %d buffer bytes and %d connections", left, len(s.conns))
		}
	})
	return r
}

// client is a minimal RESP client.
type client struct {
	t   testing.TB
	net net.Conn
	in  *bufio.Reader
}

func (s *testServer) dial() *client { return dial(s.t, s.Addr()) }

func dial(t testing.TB, addr string) *client {
	t.Helper()
	n, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	_ = n.SetDeadline(time.Now().Add(time.Minute))
	return &client{t: t, net: n, in: bufio.NewReader(n)}
}

// encodeCommand encodes args as a RESP array.
func encodeCommand(args ...string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "*%d\r\n", len(args))
	for _, a := range args {
		fmt.Fprintf(&b, "$%d\r\n%s\r\n", len(a), a)
	}
	return b.String()
}

func (c *client) send(raw string) {
	c.t.Helper()
	if _, err := io.WriteString(c.net, raw); err != nil {
		c.t.Fatal(err)
	}
}

// do sends a command and returns its reply in the format of readReply.
func (c *client) do(args ...string) string {
	c.t.Helper()
	c.send(encodeCommand(args...))
	return c.reply()
}

// doLine is like do, but takes space-separated arguments.
func (c *client) doLine(line string) string {
	c.t.Helper()
	return c.do(strings.Fields(line)...)
}

func (c *client) reply() string {
	c.t.Helper()
	text, err := readReply(c.in)
	if err != nil {
		c.t.Fatalf("read reply: %v", err)
	}
	return text
}

// expectClosed checks that the server closes the connection without sending more data.
func (c *client) expectClosed() {
	c.t.Helper()
	if b, err := c.in.ReadByte(); !isClosed(err) {
		c.t.Fatalf("got %q, %v; want a closed connection", b, err)
	}
}

func isClosed(err error) bool {
	if errors.Is(err, io.EOF) {
		return true
	}
	var op *net.OpError
	return errors.As(err, &op) && !op.Timeout()
}

// readReply reads one reply: ":5", "+OK", "-ERR …", "$text", "nil", "[…]", "{…}", "=text".
func readReply(in *bufio.Reader) (string, error) {
	line, err := in.ReadString('\n')
	if err != nil {
		return "", err
	}
	line = strings.TrimSuffix(line, "\r\n")
	if line == "" {
		return "", errors.New("empty reply line")
	}
	rest := line[1:]
	switch line[0] {
	case ':', '+', '-':
		return line, nil
	case '_':
		return "nil", nil
	case '$', '=':
		n, err := strconv.Atoi(rest)
		if err != nil || n < 0 {
			return "nil", err
		}
		b := make([]byte, n+2)
		if _, err := io.ReadFull(in, b); err != nil {
			return "", err
		}
		return line[:1] + string(b[:n]), nil
	case '*', '~', '%':
		n, err := strconv.Atoi(rest)
		if err != nil || n < 0 {
			return "nil", err
		}
		ends := "[]"
		if line[0] == '%' {
			n, ends = 2*n, "{}"
		}
		items := make([]string, n)
		for i := range items {
			if items[i], err = readReply(in); err != nil {
				return "", err
			}
		}
		return ends[:1] + strings.Join(items, " ") + ends[1:], nil
	}
	return "", fmt.Errorf("malformed reply %q", line)
}

// A node that fails to start stops the server at once. The race detector checks the order of the two calls.
func TestStopWhileServeStarts(t *testing.T) {
	for range 500 {
		s, err := Listen(net.Listen, "127.0.0.1:0", Defaults(), Host{})
		if err != nil {
			t.Fatal(err)
		}
		served := make(chan error)
		go func() { served <- s.Serve() }()
		if err := s.Stop(t.Context()); err != nil {
			t.Errorf("Stop: %v", err)
		}
		if err := <-served; err != nil {
			t.Errorf("Serve: %v", err)
		}
	}
}
