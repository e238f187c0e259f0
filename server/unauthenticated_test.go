package server

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/connlimit"
)

func dialTCP(t *testing.T, addr string) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	return conn
}

func TestIdleConnectionsDoNotLockOutClients(t *testing.T) {
	const limit = 8
	r := newTestEnv(t, func(c *Config) { c.Limits.MaxConnections, c.RESP.MaxConnections = limit, limit })
	k := newKeyring(t, r.Server)
	flood := func(t *testing.T, addr string) {
		for range 2 * limit {
			dialTCP(t, addr)
		}
	}
	t.Run("grpc", func(t *testing.T) {
		var watches []pb.Changes_WatchClient
		for range 2 { // The second flood must not evict the first client.
			flood(t, r.GRPCAddr())
			watches = append(watches, openWatch(withKey(testCtx(t), k.read), t, dial(t, r.Server)))
		}
		if n := r.interceptor.shared.streams.Used(); n != int64(len(watches)) {
			t.Errorf("%d watches are open, want %d", n, len(watches))
		}
	})
	for _, port := range []struct{ name, addr, request, want string }{
		{
			"http", r.HTTPAddr(),
			"HEAD /metrics HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer " + k.read + "\r\n\r\n", "HTTP/1.1 200",
		},
		{"resp", r.RESPAddr(), "AUTH " + k.read + "\r\n", "+OK"},
	} {
		t.Run(port.name, func(t *testing.T) {
			var conns []net.Conn
			for range 2 { // The second flood must not evict the first client.
				flood(t, port.addr)
				conns = append([]net.Conn{dialTCP(t, port.addr)}, conns...)
				for _, conn := range conns {
					fmt.Fprint(conn, port.request)
					if got, err := bufio.NewReader(conn).ReadString('\n'); !strings.HasPrefix(got, port.want) {
						t.Fatalf("got %q, %v; want %q", got, err, port.want)
					}
				}
			}
		})
	}
}

// stalledClient is an HTTP/2 client whose flow control window is zero, so the server can send
// headers but has to keep every response body.
type stalledClient struct {
	net.Conn
	calls uint32
}

func newStalledClient(conn net.Conn) *stalledClient {
	c := &stalledClient{Conn: conn}
	fmt.Fprint(c, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
	c.frame(4, 0, 0, []byte{0, 4, 0, 0, 0, 0}) // Send a SETTINGS frame that sets the initial window size to 0.
	return c
}

func (c *stalledClient) frame(kind, flags byte, stream uint32, payload []byte) {
	header := binary.BigEndian.AppendUint32([]byte{0, byte(len(payload) >> 8), byte(len(payload)), kind, flags}, stream)
	_, _ = c.Write(append(header, payload...)) // The next read reports a failure.
}

// call sends a request and reports whether the server sent response headers and left the stream open.
func (c *stalledClient) call(path string, request proto.Message) bool {
	id := 2*c.calls + 1
	c.calls++
	var block []byte
	for _, f := range [][2]string{
		{":method", "POST"}, {":scheme", "https"}, {":path", path}, {":authority", "localhost"},
		{"content-type", "application/grpc"},
	} {
		block = fmt.Appendf(block, "\x00%c%s%c%s", len(f[0]), f[0], len(f[1]), f[1])
	}
	c.frame(1, 4, id, block)
	body, _ := proto.Marshal(request)
	c.frame(0, 1, id, append([]byte{0, 0, 0, 0, byte(len(body))}, body...))
	for {
		var h [9]byte
		if _, err := io.ReadFull(c, h[:]); err != nil {
			return false
		}
		_, _ = io.CopyN(io.Discard, c, int64(binary.BigEndian.Uint32(h[:])>>8))
		if binary.BigEndian.Uint32(h[5:]) == id && h[3] != 8 { // Skip WINDOW_UPDATE frames, which have type 8.
			return h[3] == 1 && h[4]&1 == 0 // HEADERS without END_STREAM
		}
	}
}

func TestUnreadResponsesCountAsOpenCalls(t *testing.T) {
	r := newTestEnv(t, nil)
	newKeyring(t, r.Server)
	for method, request := range map[string]proto.Message{
		healthpb.Health_Check_FullMethodName: &healthpb.HealthCheckRequest{},
		healthpb.Health_Watch_FullMethodName: &healthpb.HealthCheckRequest{},
		reflectionpb.ServerReflection_ServerReflectionInfo_FullMethodName: &reflectionpb.ServerReflectionRequest{
			MessageRequest: &reflectionpb.ServerReflectionRequest_FileContainingSymbol{
				FileContainingSymbol: "liana.v1.Graph",
			},
		},
	} {
		c, held := newStalledClient(dialTCP(t, r.GRPCAddr())), 0
		for held < 100 && c.call(method, request) {
			held++
		}
		if held != maxPreAuthCalls {
			t.Errorf("%s: the server holds %d responses, want %d", method, held, maxPreAuthCalls)
		}
		c.frame(3, 0, 1, []byte{0, 0, 0, 8}) // Cancel the first call with an RST_STREAM frame.
		if !c.call(method, request) {
			t.Errorf("%s: a canceled call still counts", method)
		}
		c.Close()
	}
}

func TestRejectedCallsWithDeadlinesDoNotAccumulate(t *testing.T) {
	testscale.SkipRace(t, "a leak shows only after thousands of calls")
	r := newTestEnv(t, nil)
	newKeyring(t, r.Server)
	ctx, cancel := context.WithTimeout(t.Context(), 1000*time.Hour)
	defer cancel()
	const calls = 1500
	objectsAfterCalls := func() int64 {
		for range calls {
			_, err := r.graph.HasEdge(ctx, &pb.HasEdgeRequest{})
			wantError(t, err, codes.Unauthenticated, "API_KEY_MISSING", "")
		}
		runtime.GC()
		// One reading can include garbage from the activity sampler. A leak appears in all of them.
		var readings [3]int64
		for i := range readings {
			runtime.GC() // The second cycle empties every sync.Pool.
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			readings[i] = int64(m.HeapObjects)
		}
		return slices.Min(readings[:])
	}
	before := objectsAfterCalls()
	if grown := objectsAfterCalls() - before; grown > 2*calls {
		t.Errorf("%d rejected calls left %d objects on the heap", calls, grown)
	}
}

func TestUnreadResponsesAreLimitedAcrossConnections(t *testing.T) {
	r := newTestEnv(t, nil)
	newKeyring(t, r.Server)
	secure := httptest.NewUnstartedServer(r.http.Handler) // HTTP/2 needs a certificate.
	secure.Listener = connlimit.NewListener(secure.Listener, connlimit.ForClients(100))
	secure.EnableHTTP2, secure.Config.ConnContext = true, r.http.ConnContext
	secure.StartTLS()
	defer secure.Close()
	request := &reflectionpb.ServerReflectionRequest{
		MessageRequest: &reflectionpb.ServerReflectionRequest_ListServices{},
	}
	for path, connect := range map[string]func() net.Conn{
		reflectionpb.ServerReflection_ServerReflectionInfo_FullMethodName: func() net.Conn {
			return dialTCP(t, r.GRPCAddr())
		},
		"/v1/edges": func() net.Conn {
			return tls.Client(dialTCP(t, secure.Listener.Addr().String()),
				&tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
		},
	} {
		var clients []*stalledClient
		for range 8 {
			c := newStalledClient(connect())
			defer c.Close()
			clients = append(clients, c)
			for range maxPreAuthCalls - 1 {
				if !c.call(path, request) {
					t.Fatalf("%s: a new connection was not served", path)
				}
			}
		}
		if clients[0].call(path, request) {
			t.Errorf("%s: the oldest stalled connection was not evicted", path)
		}
	}
}
