package peer

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/server/auth"
)

// testCA issues certificates for a test.
type testCA struct {
	t    *testing.T
	dir  string
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newTestCA(t *testing.T) *testCA {
	a := &testCA{t: t, dir: t.TempDir(), cert: &x509.Certificate{
		SerialNumber: big.NewInt(1), IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
	}}
	a.key, _ = a.issue("ca", a.cert, a.cert, nil)
	return a
}

// issue writes a new key and certificate. The certificate is self-signed if key is nil.
func (c *testCA) issue(
	name string, cert, by *x509.Certificate, key *ecdsa.PrivateKey,
) (*ecdsa.PrivateKey, auth.TLSFiles) {
	c.t.Helper()
	own, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		c.t.Fatal(err)
	}
	if key == nil {
		key = own
	}
	der, err := x509.CreateCertificate(rand.Reader, cert, by, &own.PublicKey, key)
	if err != nil {
		c.t.Fatal(err)
	}
	secret, err := x509.MarshalECPrivateKey(own)
	if err != nil {
		c.t.Fatal(err)
	}
	f := auth.TLSFiles{
		Cert: filepath.Join(c.dir, name+".pem"), Key: filepath.Join(c.dir, name+".key"),
		CA: filepath.Join(c.dir, "ca.pem"),
	}
	for path, block := range map[string]*pem.Block{
		f.Cert: {Type: "CERTIFICATE", Bytes: der}, f.Key: {Type: "EC PRIVATE KEY", Bytes: secret},
	} {
		if err := os.WriteFile(path, pem.EncodeToMemory(block), 0o600); err != nil {
			c.t.Fatal(err)
		}
	}
	return own, f
}

// files issues a certificate for a DNS name.
func (c *testCA) files(file, dns string, expires time.Time) auth.TLSFiles {
	_, f := c.issue(file, &x509.Certificate{
		SerialNumber: big.NewInt(2), DNSNames: []string{dns}, NotBefore: time.Now().Add(-time.Hour), NotAfter: expires,
	}, c.cert, c.key)
	return f
}

func mustConfig(t *testing.T, f auth.TLSFiles) *tls.Config {
	t.Helper()
	c, err := auth.LoadCertificates(f, CertificateName, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return c.ServerConfig()
}

func staticTLS(c *tls.Config) TLSConfigFunc { return func() *tls.Config { return c } }

func TestTLSRequiresNodeCertificate(t *testing.T) {
	ours, other := newTestCA(t), newTestCA(t)
	soon := time.Now().Add(time.Hour)
	node := mustConfig(t, ours.files("node", CertificateName, soon))
	streams := make(chan string, 16)
	p, err := Listen(net.Listen, "127.0.0.1:0", node, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	local := &fakeNode{}
	p.Serve(Services{NodeID: "b", Local: local, Cluster: noCluster{}, AcceptRaft: func(c net.Conn) {
		defer c.Close()
		b, _ := io.ReadAll(c)
		streams <- string(b)
	}})
	t.Cleanup(p.Stop)

	// Build a client certificate from the same CA.
	client := mustConfig(t, ours.files("node", CertificateName, soon))
	pair, err := tls.LoadX509KeyPair(func() (string, string) {
		f := ours.files("client", "some-client", soon)
		return f.Cert, f.Key
	}())
	if err != nil {
		t.Fatal(err)
	}
	client.Certificates = []tls.Certificate{pair}
	bare := client.Clone()
	bare.Certificates = nil
	for name, c := range map[string]struct {
		config *tls.Config
		in     bool
	}{
		"a node":                {node, true},
		"plain text":            {nil, false},
		"node of another CA":    {mustConfig(t, other.files("node", CertificateName, soon)), false},
		"client of the same CA": {client, false},
		"no certificate":        {bare, false},
	} {
		t.Run(name, func(t *testing.T) {
			local.got = nil
			pool := NewPool(PoolConfig{Address: func(string) string { return p.Addr() }, TLS: staticTLS(c.config)})
			defer pool.Close()
			remote, err := pool.Client("b")
			if err != nil {
				t.Fatal(err)
			}
			_, err = remote.Deliver(testCtx(t), 3, []byte("x"))
			if c.in != (err == nil) || c.in != (local.got != nil) {
				t.Errorf("unexpected result: error %v, reached the server: %v", err, local.got != nil)
			}
			conn, err := pool.Dial(testCtx(t), "b")
			if err == nil {
				_, _ = conn.Write(append([]byte(shard.HandshakeMagic), "secret"...))
				if cw, ok := conn.(*routedConn).Conn.(interface{ CloseWrite() error }); ok {
					_ = cw.CloseWrite()
				}
				_, _ = io.ReadAll(conn)
				_ = conn.Close()
			}
			wait := 200 * time.Millisecond
			if c.in {
				wait = time.Minute
			}
			select {
			case got := <-streams:
				if !c.in || !strings.HasSuffix(got, "secret") {
					t.Errorf("a stream arrived: %q", got)
				}
			case <-time.After(wait):
				if c.in {
					t.Error("no stream arrived")
				}
			}
		})
	}

	// The client also verifies the server.
	foreign, _ := serveWith(t, mustConfig(t, other.files("far", CertificateName, soon)))
	pool := NewPool(PoolConfig{Address: func(string) string { return foreign.Addr() }, TLS: staticTLS(node)})
	defer pool.Close()
	remote, err := pool.Client("b")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := remote.Deliver(testCtx(t), 3, []byte("x")); !errors.Is(err, graph.ErrUnreachable) {
		t.Errorf("server of another CA: got %v, want ErrUnreachable", err)
	}
}

func serveWith(t *testing.T, config *tls.Config) (*Server, *fakeNode) {
	t.Helper()
	p, err := Listen(net.Listen, "127.0.0.1:0", config, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	local := &fakeNode{}
	p.Serve(Services{NodeID: "b", Local: local, Cluster: noCluster{}, AcceptRaft: func(c net.Conn) { _ = c.Close() }})
	t.Cleanup(p.Stop)
	return p, local
}

func TestCertificateErrorsNameTheProblem(t *testing.T) {
	a := newTestCA(t)
	good := a.files("good", CertificateName, time.Now().Add(time.Hour))
	mustConfig(t, good)
	client := a.files("client", "some-client", time.Now().Add(time.Hour))
	for want, f := range map[string]auth.TLSFiles{
		"absent.pem":                 {Cert: filepath.Join(a.dir, "absent.pem"), Key: good.Key, CA: good.CA},
		"private key does not":       {Cert: good.Cert, Key: client.Key, CA: good.CA},
		"would be rejected by peers": client,
		"good.key contains no":       {Cert: good.Cert, Key: good.Key, CA: good.Key},
		"nothing: no such file":      {Cert: good.Cert, Key: good.Key, CA: "nothing"},
	} {
		_, err := auth.LoadCertificates(f, CertificateName, slog.New(slog.DiscardHandler))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}

// Certificates and the CA can be replaced without a restart.
func TestCertificatesAreReloaded(t *testing.T) {
	old, next := newTestCA(t), newTestCA(t)
	soon := time.Now().Add(time.Hour)
	files := old.files("node", CertificateName, soon)
	certs, err := auth.LoadCertificates(files, CertificateName, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	p, _ := serveWith(t, certs.ServerConfig())
	call := func(secure TLSConfigFunc) error {
		c, err := DialClient(p.Addr(), nil, secure)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_, err = c.Deliver(testCtx(t), 3, []byte("x"))
		return err
	}
	if err := call(certs.ClientConfig); err != nil {
		t.Fatal(err)
	}
	oldConfig := staticTLS(certs.ClientConfig())
	renewed := next.files("node", CertificateName, soon)
	for from, to := range map[string]string{renewed.Cert: files.Cert, renewed.Key: files.Key, renewed.CA: files.CA} {
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	poll.Until(t, "certificates of the old CA are rejected", func() bool { return call(oldConfig) != nil })
	if err := call(certs.ClientConfig); err != nil {
		t.Errorf("with the new certificate: %v", err)
	}
}
