package e2e

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	"github.com/lianadb/liana/kv/shard"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/testenv"
)

// secureNode is a node that requires TLS on every port and API keys.
type secureNode struct {
	*daemon
	t                 *testing.T
	ca                *testCA
	conn              *grpc.ClientConn
	adminKey, readKey string
}

func startSecureNode(t *testing.T) *secureNode {
	t.Helper()
	sn := &secureNode{t: t, ca: newTestCA(t)}
	sn.ca.issue("server", &x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
	sn.ca.issue("client", &x509.Certificate{DNSNames: []string{"some-client"}})
	conf, err := os.ReadFile(sn.ca.nodeConfig("node"))
	if err != nil {
		t.Fatal(err)
	}
	path := testenv.WriteFile(t, "liana.yaml", fmt.Sprintf("%stls:\n  cert: %s\n  key: %s\n",
		conf, sn.ca.file("server.pem"), sn.ca.file("server.key")))
	sn.daemon = startDaemon(t, t.TempDir(), "--config", path)
	sn.conn = sn.dial()
	sn.graph = pb.NewGraphClient(sn.conn)
	sn.counters = pb.NewCountersClient(sn.conn)
	sn.daemon.admin = pb.NewAdminClient(sn.conn)
	keys := pb.NewAuthClient(sn.conn)
	created, err := keys.CreateKey(testCtx(t), &pb.CreateKeyRequest{Name: "ops", Role: "admin"})
	if err != nil {
		t.Fatal(err)
	}
	sn.adminKey = created.GetSecret()
	created, err = keys.CreateKey(withKey(testCtx(t), sn.adminKey), &pb.CreateKeyRequest{Name: "feed", Role: "read"})
	if err != nil {
		t.Fatal(err)
	}
	sn.readKey = created.GetSecret()
	return sn
}

// clientConfig returns a TLS configuration that presents the named certificate, or none if the name
// is empty.
func (ca *testCA) clientConfig(certificate string) *tls.Config {
	ca.t.Helper()
	roots, err := auth.LoadCertPool(ca.file("ca.pem"))
	if err != nil {
		ca.t.Fatal(err)
	}
	conf := &tls.Config{RootCAs: roots, ServerName: "127.0.0.1"}
	if certificate != "" {
		pair, err := tls.LoadX509KeyPair(ca.file(certificate+".pem"), ca.file(certificate+".key"))
		if err != nil {
			ca.t.Fatal(err)
		}
		conf.Certificates = []tls.Certificate{pair}
	}
	return conf
}

func (sn *secureNode) dial() *grpc.ClientConn {
	sn.t.Helper()
	conn, err := grpc.NewClient(sn.info["grpc"], grpc.WithContextDialer(dialNode),
		grpc.WithTransportCredentials(credentials.NewTLS(sn.ca.clientConfig(""))))
	if err != nil {
		sn.t.Fatal(err)
	}
	sn.t.Cleanup(func() { conn.Close() })
	return conn
}

// dialTLS connects to a port without a client certificate, and completes the handshake.
func (sn *secureNode) dialTLS(port string) *tls.Conn {
	sn.t.Helper()
	raw, err := dialNode(sn.t.Context(), sn.info[port])
	if err != nil {
		sn.t.Fatal(err)
	}

	conn := tls.Client(raw, sn.ca.clientConfig(""))
	if err := conn.HandshakeContext(testCtx(sn.t)); err != nil {
		sn.t.Fatal(err)
	}
	return conn
}

// sendUntilClosed sends bytes to a port and returns the response. The server must close the
// connection.
func (sn *secureNode) sendUntilClosed(port string, conf *tls.Config, sent []byte) string {
	sn.t.Helper()
	raw, err := dialNode(sn.t.Context(), sn.info[port])
	if err != nil {
		sn.t.Fatal(err)
	}
	defer raw.Close()
	_ = raw.SetDeadline(time.Now().Add(30 * time.Second))
	conn := raw
	if conf != nil {
		conn = tls.Client(raw, conf)
	}
	_, _ = conn.Write(sent) // The server may have closed the connection.
	got, err := io.ReadAll(conn)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		sn.t.Errorf("%s: the connection is still open after sending %.40q", port, sent)
	}
	return string(got)
}

func (sn *secureNode) residentBytes() int64 {
	sn.t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", sn.cmd.Process.Pid))
	if err != nil {
		sn.t.Skip("no /proc: ", err)
	}
	_, rest, _ := strings.Cut(string(text), "VmRSS:")
	kib, err := strconv.ParseInt(strings.Fields(rest)[0], 10, 64)
	if err != nil {
		sn.t.Fatal(err)
	}
	return kib << 10
}

// Hostile traffic on any port must not gain access, change data or exhaust the node's memory.
//
//liana:alone
func TestAttacksOnEveryPort(t *testing.T) {
	sn := startSecureNode(t)
	ops := withKey(testCtx(t), sn.adminKey)
	if _, err := sn.counters.Set(ops, &pb.SetCounterRequest{Counter: &pb.CounterRef{Key: "k"}, Value: 7}); err != nil {
		t.Fatal(err)
	}
	before := sn.residentBytes()
	t.Run("no credentials and the wrong role", sn.testUnauthorized)
	t.Run("forged peer messages", sn.testForgedPeers)
	t.Run("random bytes", sn.testRandomBytes)
	t.Run("oversized and slow", sn.testOversizedRequests)
	t.Run("idle connections", sn.testIdleConnections)
	bound := int64(256 << 20)
	if testscale.Long() { // The memory of 10,000 connections is not released immediately.
		bound *= 2
	}
	if grown := sn.residentBytes() - before; grown > bound {
		t.Errorf("the process has grown by %d MiB", grown>>20)
	}
	got, err := sn.counters.Get(ops, &pb.GetCounterRequest{Counter: &pb.CounterRef{Key: "k"}})
	if err != nil || len(got.GetCounters()) != 1 || got.GetCounters()[0].GetValue() != 7 {
		t.Errorf("counter: got %v, %v; want 7", got, err)
	}
	if log := sn.stderr.String(); strings.Contains(log, sn.adminKey) || strings.Contains(log, sn.readKey) {
		t.Error("the log contains an API key")
	}
}

func (sn *secureNode) testUnauthorized(t *testing.T) {
	incr := func(ctx context.Context) error {
		_, err := sn.counters.IncrBy(ctx,
			&pb.IncrByRequest{Increment: &pb.Increment{Counter: &pb.CounterRef{Key: "k"}, Delta: 1}})
		return err
	}
	if err := incr(testCtx(t)); status.Code(err) != codes.Unauthenticated {
		t.Errorf("without a key: got %v, want Unauthenticated", err)
	}
	if err := incr(withKey(testCtx(t), sn.readKey)); status.Code(err) != codes.PermissionDenied {
		t.Errorf("with a read-only key: got %v, want PermissionDenied", err)
	}
	const request = "%s HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nContent-Type: application/json\r\n" +
		"Content-Length: %d\r\n\r\n%s"
	for what, want := range map[string]string{
		"GET /metrics": "401", "GET /debug/pprof/heap": "401", "GET /v1/schema": "401", "POST /v1/counters:incr": "40",
	} {
		got := sn.sendUntilClosed("http", sn.ca.clientConfig(""), fmt.Appendf(nil, request, what, 2, "{}"))
		if !strings.HasPrefix(got, "HTTP/1.1 "+want) {
			t.Errorf("%s: %.200s", what, got)
		}
	}
	if got := sn.sendUntilClosed("resp", sn.ca.clientConfig(""), []byte("INCRBY k 1\r\nAUTH "+sn.readKey+
		"x\r\nINCRBY k 1\r\nQUIT\r\n")); strings.Count(got, "-NOAUTH") != 2 || !strings.Contains(got, "-WRONGPASS") {
		t.Errorf("RESP: got %q, want two NOAUTH errors and one WRONGPASS", got)
	}
	if got := sn.sendUntilClosed("resp", sn.ca.clientConfig(""),
		[]byte("POST / HTTP/1.1\r\nHost: x\r\n\r\nINCRBY k 1\r\n")); strings.Contains(got, ":") {
		t.Errorf("HTTP request to the RESP port: got %q, want no command executed", got)
	}
	for _, port := range []string{"grpc", "http", "resp", "peer"} {
		got := sn.sendUntilClosed(port, nil, []byte("PING\r\nINCRBY k 1\r\n"))
		if strings.Contains(got, "PONG") || strings.Contains(got, ":8") {
			t.Errorf("%s without TLS: %q", port, got)
		}
	}
}

// testForgedPeers speaks the peer protocols without a node certificate. A client certificate from
// the same CA must not be enough.
func (sn *secureNode) testForgedPeers(t *testing.T) {
	hello := append([]byte(shard.HandshakeMagic), 1, 1, 3, 'x', 'y', 'z', 0, 0, 0, 0)
	preface := []byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00")
	for _, sent := range [][]byte{hello, preface} {
		for caller, conf := range map[string]*tls.Config{
			"no TLS": nil, "no certificate": sn.ca.clientConfig(""), "client certificate": sn.ca.clientConfig("client"),
		} {
			if conf != nil {
				conf.ServerName = "liana-node"
			}
			if got := sn.sendUntilClosed("peer", conf, sent); len(got) > 7 { // A TLS alert has 7 bytes.
				t.Errorf("%s: got %q, want at most a TLS alert", caller, got)
			}
		}
	}
	poll.Until(t, "the node logs the rejected peer", func() bool {
		log := sn.stderr.String()
		return strings.Contains(log, "rejected a peer connection") && strings.Contains(log, "from=127.0.0.1:")
	})
	// With a valid node certificate, garbage must only close the connection.
	conf := sn.ca.clientConfig("node")
	conf.ServerName = "liana-node"
	junk := make([]byte, 4096)
	_, _ = rand.Read(junk)
	sn.sendUntilClosed("peer", conf, append(bytes.Clone(hello), junk...))
}

func (sn *secureNode) testRandomBytes(t *testing.T) {
	rounds := testscale.RaiseForLong(20, 1000)
	var wg sync.WaitGroup
	for _, port := range []string{"grpc", "http", "resp", "peer"} {
		wg.Go(func() {
			for i := range rounds {
				junk := make([]byte, 1+i*37%2000)
				_, _ = rand.Read(junk)
				conf := sn.ca.clientConfig("")
				if port == "peer" || i%2 == 0 {
					conf = nil
				}
				// The server may wait for the rest of a valid prefix, so the client closes the
				// connection.
				sn.sendAndClose(port, conf, junk)
			}
		})
	}
	wg.Wait()
}

// sendAndClose sends bytes, waits briefly for a response and closes the connection.
func (sn *secureNode) sendAndClose(port string, conf *tls.Config, sent []byte) {
	raw, err := dialNode(sn.t.Context(), sn.info[port])
	if err != nil {
		sn.t.Error(err)
		return
	}
	defer raw.Close()
	_ = raw.SetDeadline(time.Now().Add(50 * time.Millisecond))
	conn := raw
	if conf != nil {
		conn = tls.Client(raw, conf)
	}
	_, _ = conn.Write(sent)
	_, _ = io.Copy(io.Discard, conn)
}

// testOversizedRequests sends large requests, announces large requests without sending them, and
// stalls handshakes.
func (sn *secureNode) testOversizedRequests(t *testing.T) {
	big := &pb.AddEdgeRequest{Edge: like(1, 1)}
	big.Edge.Properties = map[string]string{"k": strings.Repeat("x", 3<<20)}
	for range 20 { // The server rejects these requests before it decodes their bodies.
		if _, err := sn.graph.AddEdge(testCtx(t), big); status.Code(err) != codes.Unauthenticated {
			t.Fatalf("3 MiB without a key: %v", err)
		}
	}
	got := sn.sendUntilClosed("http", sn.ca.clientConfig(""), []byte("POST /v1/edges HTTP/1.1\r\nHost: "+
		"127.0.0.1\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: 4000000\r\n\r\n{"))
	if !strings.HasPrefix(got, "HTTP/1.1 401") {
		t.Errorf("4 MB announced without a key: %.200s", got)
	}
	for _, sent := range []string{"*60000\r\n", "*2\r\n$1000000\r\n"} {
		got := sn.sendUntilClosed("resp", sn.ca.clientConfig(""), []byte(sent))
		if !strings.Contains(got, "-ERR Protocol error") {
			t.Errorf("%q without a key: %q", sent, got)
		}
	}
	if !testscale.Long() {
		return
	}
	start := time.Now()
	var wg sync.WaitGroup
	for _, port := range []string{"grpc", "http", "resp", "peer"} { // Stall during and after the TLS handshake.
		wg.Go(func() { sn.sendUntilClosed(port, nil, []byte{22, 3, 1}) })
		wg.Go(func() { sn.sendUntilClosed(port, sn.ca.clientConfig("node"), nil) })
	}
	wg.Wait()
	if elapsed := time.Since(start); elapsed > 20*time.Second {
		t.Errorf("stalled connections were closed after %v, want at most 20s", elapsed)
	}
}

// testIdleConnections holds many connections open while an authenticated client sends requests.
func (sn *secureNode) testIdleConnections(t *testing.T) {
	n, calls := 200, 300
	if testscale.Long() {
		n, calls = 10_000, 20_000
	}
	baseline := sn.p99(calls)
	var conns []net.Conn
	defer func() {
		for _, c := range conns {
			_ = c.Close()
		}
	}()
	before, conf := sn.residentBytes(), sn.ca.clientConfig("")
	conf.NextProtos = []string{"h2"}
	for i := range n {
		port := []string{"grpc", "http", "resp", "peer"}[i%4]
		c, err := net.DialTimeout("tcp", sn.info[port], 10*time.Second)
		if err != nil {
			t.Fatalf("connection %d: %v", i, err)
		}
		conns = append(conns, c)
		if i%8 < 4 && port != "peer" { // Half of the connections complete the handshake.
			if err := handshake(c, conf, port); err != nil {
				t.Fatalf("connection %d to %s: %v", i, port, err)
			}
		}
	}
	busy := sn.p99(calls)
	grown := sn.residentBytes() - before
	t.Logf("%d idle connections: p99 %v, before %v; %d KiB each", n, busy, baseline, grown>>10/int64(n))
	if grown > 64<<20+int64(n)*96<<10 {
		t.Errorf("%d idle connections take %d MiB", n, grown>>20)
	}
	if testscale.Long() && busy > 2*baseline {
		t.Errorf("p99 latency is %v with %d idle connections, want at most twice %v", busy, n, baseline)
	}
}

// handshake performs the TLS handshake, and sends the HTTP/2 preface if the port expects it.
func handshake(c net.Conn, conf *tls.Config, port string) error {
	s := tls.Client(c, conf)
	if err := s.Handshake(); err != nil || port == "resp" {
		return err
	}
	_, err := io.WriteString(s, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00")
	return err
}

// p99 returns the 99th percentile latency of reads by eight concurrent clients.
func (sn *secureNode) p99(calls int) time.Duration {
	elapsed := make([]time.Duration, calls)
	var next atomic.Int64
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(calls); i = next.Add(1) - 1 {
				ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
				start := time.Now()
				if _, err := sn.graph.HasEdge(withKey(ctx, sn.readKey),
					&pb.HasEdgeRequest{Src: like(1, 1).Src, Type: "like", Dst: like(1, 1).Dst}); err != nil {
					sn.t.Error(err)
				}
				elapsed[i] = time.Since(start)
				cancel()
			}
		})
	}
	wg.Wait()
	slices.Sort(elapsed)
	return elapsed[len(elapsed)*99/100]
}

// The node keeps the old certificate until both the key and the certificate have been replaced.
func TestCertificatesAreRenewedWithoutARestart(t *testing.T) {
	simulate(t, testCertificatesAreRenewedWithoutARestart)
}

func testCertificatesAreRenewedWithoutARestart(t *testing.T) {
	sn := startSecureNode(t)
	servedCert := func(port string) string {
		conn := sn.dialTLS(port)
		defer conn.Close()
		return conn.ConnectionState().PeerCertificates[0].Subject.CommonName
	}
	if got := servedCert("http"); got != "server" {
		t.Fatal(got)
	}
	sn.ca.issue("renewed", &x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
	replace := func(kind string) {
		if err := os.Rename(sn.ca.file("renewed."+kind), sn.ca.file("server."+kind)); err != nil {
			t.Fatal(err)
		}
	}
	replace("key")
	slowPoll.Until(t, "the node logs a warning", func() bool {
		if got := servedCert("http"); got != "server" {
			t.Fatalf("after replacing only the key: got certificate %s, want the old one", got)
		}
		return strings.Contains(sn.stderr.String(), "failed to reload TLS")
	})
	replace("pem")
	for _, port := range []string{"grpc", "http", "resp"} {
		slowPoll.Until(t, port+" presents the new certificate", func() bool { return servedCert(port) == "renewed" })
	}
	if got := sn.authCode(sn.readKey); got != codes.OK {
		t.Errorf("existing connection: got %v, want OK", got)
	}
	conn := sn.dialTLS("resp")
	defer conn.Close()
	fmt.Fprintf(conn, "AUTH %s\r\nGET none\r\n", sn.readKey)
	in := bufio.NewReader(conn)
	if a, _ := in.ReadString('\n'); a != "+OK\r\n" {
		t.Errorf("AUTH over TLS: got %q, want +OK", a)
	}
}

func TestClientCARequiresClientCertificates(t *testing.T) {
	simulate(t, testClientCARequiresClientCertificates)
}

func testClientCARequiresClientCertificates(t *testing.T) {
	sn := &secureNode{t: t, ca: newTestCA(t)}
	sn.ca.issue("server", &x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
	sn.ca.issue("client", &x509.Certificate{DNSNames: []string{"some-client"}})
	other := newTestCA(t)
	other.issue("client", &x509.Certificate{DNSNames: []string{"some-client"}})
	sn.daemon = startDaemon(t, t.TempDir(), "--config",
		testenv.WriteFile(t, "liana.yaml", fmt.Sprintf("tls:\n  cert: %s\n  key: %s\n  client_ca: %s\n",
			sn.ca.file("server.pem"), sn.ca.file("server.key"), sn.ca.file("ca.pem"))))
	untrusted := sn.ca.clientConfig("")
	pair, err := tls.LoadX509KeyPair(other.file("client.pem"), other.file("client.key"))
	if err != nil {
		t.Fatal(err)
	}
	untrusted.Certificates = []tls.Certificate{pair}
	for port, hello := range map[string]string{
		"http": "GET /healthz HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n",
		"resp": "PING\r\nQUIT\r\n", "grpc": "",
	} {
		for caller, conf := range map[string]*tls.Config{
			"no certificate": sn.ca.clientConfig(""), "a certificate from another CA": untrusted,
		} {
			if got := sn.sendUntilClosed(port, conf, []byte(hello)); got != "" {
				t.Errorf("%s with %s: %q", port, caller, got)
			}
		}
		if hello == "" {
			continue
		}
		got := sn.sendUntilClosed(port, sn.ca.clientConfig("client"), []byte(hello))
		if !strings.Contains(got, "200 OK") && !strings.Contains(got, "+PONG") {
			t.Errorf("%s with a client's certificate: %q", port, got)
		}
	}
}
