package node_test

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/peer"
	"github.com/lianadb/liana/server/testenv"
)

func startReadyNode(t *testing.T, cfg node.Config) *node.Node {
	t.Helper()
	n := startNode(t, cfg)
	if err := n.WaitReady(testContext(t)); err != nil {
		t.Fatal(err)
	}
	return n
}

func joiningConfig(t *testing.T, seed *node.Node) node.Config {
	cfg := testConfig(t)
	cfg.Cluster.Join = seed.Info().PeerAddr
	cfg.Cluster.ReadReplicas = 0
	return cfg
}

func createAdminKey(t *testing.T, n *node.Node) error {
	conn := checked(grpc.NewClient(n.Info().GRPCAddr, grpc.WithTransportCredentials(insecure.NewCredentials())))(t)
	defer conn.Close()

	_, err := pb.NewAuthClient(conn).CreateKey(testContext(t), &pb.CreateKeyRequest{Name: "ops", Role: "admin"})
	return err
}

func wantPeerPortRemedy(t *testing.T, what string, err error) {
	t.Helper()
	if text := fmt.Sprint(err); !strings.Contains(text, "cluster.tls") || !strings.Contains(text, "--insecure") {
		t.Errorf("%s returned %v, want an error that names cluster.tls and --insecure", what, err)
	}
}

// recordListeners makes a node bind a free port instead of the default one for peers. The result lists the
// addresses that the node has asked for.
func recordListeners(cfg *node.Config, peerAddr string) *[]string {
	var requested []string
	cfg.Host.Listen = func(network, addr string) (net.Listener, error) {
		requested = append(requested, addr)
		return net.Listen(network, strings.Replace(addr, "127.0.0.1:7403", peerAddr, 1))
	}
	return &requested
}

func TestPeerPortOpensOnlyIfItIsNeeded(t *testing.T) {
	cfg := testConfig(t)
	cfg.PeerAddr = node.DefaultConfig().PeerAddr
	requested := recordListeners(&cfg, "127.0.0.1:0")
	n := startReadyNode(t, cfg)
	if n.Info().PeerAddr != "" || len(*requested) != 3 {
		t.Errorf("a standalone node has bound %v, want only its three client ports", *requested)
	}
	closeNode(t, n)

	grown := cfg
	grown.PeerAddr = "127.0.0.1:0"
	n = startReadyNode(t, grown)
	startReadyNode(t, joiningConfig(t, n))
	closeNode(t, n)

	// The node has a peer now, although its settings do not say so.
	recordListeners(&cfg, n.Info().PeerAddr)
	if got := startReadyNode(t, cfg).Info().PeerAddr; got != n.Info().PeerAddr {
		t.Errorf("a member without --peer-addr listens at %q, want the default port", got)
	}
}

func TestFirstKeyClosesEveryPort(t *testing.T) {
	cfg := testConfig(t)
	n := startReadyNode(t, cfg)
	intruder := checked(peer.DialClient(n.Info().PeerAddr, nil, nil))(t)
	defer intruder.Close()
	checked(intruder.GetReplicas(testContext(t)))(t)

	if err := createAdminKey(t, n); err != nil {
		t.Fatal(err)
	}
	if _, err := intruder.GetReplicas(testContext(t)); err == nil {
		t.Error("the peer port still serves a caller without a key")
	}

	for _, path := range []string{"/metrics", "/debug/pprof/", "/debug/pprof/heap", "/console/", "/v1/edges:export"} {
		req := checked(http.NewRequestWithContext(t.Context(), "GET", "http://"+n.Info().HTTPAddr+path, nil))(t)
		req.Close = true
		resp := checked(http.DefaultClient.Do(req))(t)
		_ = resp.Body.Close()
		if resp.StatusCode != http.StatusUnauthorized {
			t.Errorf("GET %s without a key returned %s", path, resp.Status)
		}
	}
	closeNode(t, n)

	n = startReadyNode(t, cfg)
	if addr := n.Info().PeerAddr; addr != "" {
		t.Errorf("after a restart, the node listens for peers at %s", addr)
	}
	closeNode(t, n)

	cfg.Insecure = true
	joiner := joiningConfig(t, startReadyNode(t, cfg))
	joiner.Insecure = true
	startReadyNode(t, joiner)
}

func TestClusterWithKeysNeedsTLSOrConsent(t *testing.T) {
	consenting := testConfig(t)
	consenting.Insecure = true
	first := startReadyNode(t, consenting)
	cfg := joiningConfig(t, first)
	second := startReadyNode(t, cfg)

	wantPeerPortRemedy(t, "CreateKey", createAdminKey(t, second))

	// The first node does not know the settings of the second.
	if err := createAdminKey(t, first); err != nil {
		t.Fatal(err)
	}
	wantPeerPortRemedy(t, "Wait", second.Wait(testContext(t)))
	closeNode(t, second)

	cfg.Insecure = true
	closeNode(t, startReadyNode(t, cfg))

	cfg.Insecure = false
	_, err := node.Start(testContext(t), cfg)
	wantPeerPortRemedy(t, "Start", err)
	if _, ok := errors.AsType[node.ConfigError](err); !ok {
		t.Errorf("Start returned %T, want a ConfigError", err)
	}

	cfg.Auth.AdminKeyFile = testenv.WriteFile(t, "key", strings.Repeat("secret", 6))
	wantPeerPortRemedy(t, "Validate", cfg.Validate())
}

// lockedLog collects the log of a running node.
type lockedLog struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *lockedLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func TestSensitiveCallsAreLoggedAtEveryLevel(t *testing.T) {
	var log lockedLog
	cfg := testConfig(t)
	cfg.LogLevel = "error"
	cfg.Host.Logger = node.NewLogger(cfg, &log)

	n := startReadyNode(t, cfg)
	if err := createAdminKey(t, n); err != nil {
		t.Fatal(err)
	}
	closeNode(t, n)

	if text := log.text.String(); !strings.Contains(text, "Auth/CreateKey") || strings.Contains(text, "starting") {
		t.Errorf("got the log %q, want only the audit record", text)
	}
}
