package e2e

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	mathrand "math/rand"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/peer"
	"github.com/lianadb/liana/server/testenv"
)

// testCA issues certificates into a temporary directory.
type testCA struct {
	t    *testing.T
	dir  string
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newTestCA(t *testing.T) *testCA {
	t.Helper()
	ca := &testCA{t: t, dir: t.TempDir()}
	ca.cert = &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "authority"}, IsCA: true,
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
	}
	ca.key = ca.newKey()
	ca.sign("ca.pem", ca.cert, ca.key)
	return ca
}

func (ca *testCA) newKey() *ecdsa.PrivateKey {
	ca.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		ca.t.Fatal(err)
	}
	return key
}

// sign writes a certificate for a key.
func (ca *testCA) sign(file string, cert *x509.Certificate, key *ecdsa.PrivateKey) {
	ca.t.Helper()
	der, err := x509.CreateCertificate(rand.Reader, cert, ca.cert, &key.PublicKey, ca.key)
	if err != nil {
		ca.t.Fatal(err)
	}
	ca.write(file, "CERTIFICATE", der)
}

func (ca *testCA) write(file, kind string, der []byte) {
	ca.t.Helper()
	text := pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
	if err := os.WriteFile(filepath.Join(ca.dir, file), text, 0o600); err != nil {
		ca.t.Fatal(err)
	}
}

// nodeConfig issues a node certificate and returns the path of a configuration file that uses it.
func (ca *testCA) nodeConfig(name string) string {
	ca.t.Helper()
	ca.issue(name, &x509.Certificate{DNSNames: []string{peer.CertificateName}})
	return testenv.WriteFile(ca.t, "liana.yaml", fmt.Sprintf(
		"cluster:\n  tls:\n    cert: %s\n    key: %s\n    ca: %s\n",
		ca.file(name+".pem"), ca.file(name+".key"), ca.file("ca.pem")))
}

// issue writes a key and a certificate for it, <name>.key and <name>.pem.
func (ca *testCA) issue(name string, cert *x509.Certificate) {
	ca.t.Helper()
	key := ca.newKey()
	secret, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		ca.t.Fatal(err)
	}
	ca.write(name+".key", "EC PRIVATE KEY", secret)
	cert.Subject.CommonName = name // Without a subject, OpenSSL treats the certificate as self-signed.
	cert.SerialNumber = big.NewInt(2)
	cert.NotBefore = time.Now().Add(-time.Hour)
	cert.NotAfter = time.Now().Add(time.Hour)
	ca.sign(name+".pem", cert, key)
}

func (ca *testCA) file(name string) string { return filepath.Join(ca.dir, name) }

// Replication, snapshots, forwarded requests and failover work over mutual TLS. A node without a
// certificate from the cluster's CA cannot join.
func TestClusterWithMutualTLS(t *testing.T) {
	testenv.Integration(t)
	simulate(t, testClusterWithMutualTLS)
}

func testClusterWithMutualTLS(t *testing.T) {
	ca := newTestCA(t)
	tc := newEmptyCluster(t)
	confs := []string{ca.nodeConfig("one"), ca.nodeConfig("two"), ca.nodeConfig("three")}
	tc.create("--replication", "3", "--shards", "3", "--config", confs[0])
	for _, conf := range confs[1:] {
		tc.addNode("--join", tc.nodes[0].peer, "--config", conf)
	}
	tc.waitForStable()
	for i := range uint64(30) {
		tc.node(int(i%3)).addLike(i+1, i%5+1)
	}
	at := tc.busiestLeader()
	tc.nodes[at].kill()
	rng := mathrand.New(mathrand.NewSource(1))
	for i := range uint64(30) {
		retryOnAnyNode(t, tc, rng, func(ctx context.Context, d *daemon) error {
			_, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(i+101, i%5+1)})
			return err
		})
	}
	tc.nodes[at].start("--peer-addr", tc.nodes[at].peer, "--config", confs[at])
	tc.waitForStable()
	for n := range uint64(5) {
		if got := tc.node(at).countLikes(n + 1); got != 12 {
			t.Errorf("note %d has %d likes, want 12", n+1, got)
		}
	}
	tc.verifyConsistent()

	var joining sync.WaitGroup
	for name, conf := range map[string]string{
		"without a certificate":              testenv.WriteFile(t, "plain.yaml", "cluster: {}\n"),
		"with a certificate from another CA": newTestCA(t).nodeConfig("stranger"),
	} {
		dir := filepath.Join(t.TempDir(), "data")
		p := launch(t, testenv.StartArgs(dir, "--join", tc.nodes[0].peer, "--config", conf)...)
		joining.Go(func() {
			for timeout := time.After(5 * time.Second); ; {
				select {
				case line := <-p.lines:
					if strings.HasPrefix(line, "liana empty") { // It goes on trying to join.
						continue
					}
					t.Errorf("a node %s started: %q", name, line)
				case <-p.exited:
				case <-timeout:
				}
				return
			}
		})
	}
	joining.Wait()
	if n := len(tc.overview().GetNodes()); n != 3 {
		t.Errorf("the cluster has %d nodes, want 3", n)
	}
	poll.Until(t, "the seed node logs the rejected connection", func() bool {
		return strings.Contains(tc.node(0).stderr.String(), "rejected a peer connection")
	})
	if _, err := tc.node(0).admin.GetStatus(testCtx(t), &pb.GetStatusRequest{}); err != nil {
		t.Error(err)
	}
}
