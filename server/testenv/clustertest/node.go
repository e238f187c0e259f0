package clustertest

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/freeport"
)

// Node is a lianad process that keeps its addresses and its data when it restarts.
type Node struct {
	*testenv.Lianad
	// Addr and HTTPAddr are the addresses of the gRPC API and the HTTP API.
	Addr, HTTPAddr string
	// Dir is the data directory.
	Dir string
	// Flags holds the flags of the next start, other than the addresses and the data directory.
	Flags []string

	owner       testing.TB // outlives the subtests that restart the node
	credentials Credentials
	peer        string
	addrFlags   []string
}

// StartNode starts lianad with a new data directory on free loopback ports. It returns once the node is
// ready, is waiting for the other nodes of a new cluster, or has found no cluster.
func StartNode(t testing.TB, flags ...string) *Node {
	t.Helper()
	return startNode(t, Credentials{}, flags)
}

func startNode(t testing.TB, credentials Credentials, flags []string) *Node {
	t.Helper()
	n := &Node{
		Addr:        freeport.Addr(),
		HTTPAddr:    freeport.Addr(),
		Dir:         t.TempDir(),
		Flags:       flags,
		owner:       t,
		credentials: credentials,
		peer:        freeport.Addr(),
	}
	n.addrFlags = []string{"--grpc-addr", n.Addr, "--http-addr", n.HTTPAddr, "--peer-addr", n.peer}
	if credentials.tls != nil { // The certificate is valid only for this name.
		n.Addr = strings.Replace(n.Addr, "127.0.0.1", "localhost", 1)
		n.HTTPAddr = strings.Replace(n.HTTPAddr, "127.0.0.1", "localhost", 1)
	}

	n.Lianad = testenv.NewLianad(t, program(t, "lianad"), n.Dir)
	n.Launch(t)
	n.WaitListening(t)
	return n
}

// Launch starts a stopped node. It does not wait, because the node may need others to start.
func (n *Node) Launch(t testing.TB) {
	t.Helper()
	n.Start(t, slices.Concat(n.addrFlags, testenv.WithLongDeadlines(n.owner, n.Flags))...)
}

// Restart kills the node if it is running, starts it again and waits until it is ready.
func (n *Node) Restart(t testing.TB) {
	t.Helper()
	n.Kill()
	n.Launch(t)
	n.WaitReady(t)
}

// PID returns the ID of the node's current process.
func (n *Node) PID() int { return n.Cmd.Process.Pid }

// Peer implements Member.
func (n *Node) Peer() string { return n.peer }

// AwaitReady implements Member.
func (n *Node) AwaitReady(t testing.TB) {
	t.Helper()
	n.WaitReady(t)
}

// Init implements Member.
func (n *Node) Init(t testing.TB) {
	t.Helper()
	conn, err := n.dial()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	ctx, cancel := context.WithTimeout(context.Background(), waitLimit)
	defer cancel()
	if _, err := pb.NewClusterClient(conn).InitCluster(ctx, &pb.InitClusterRequest{}); err != nil {
		t.Fatal(err)
	}
	n.WaitJoined(t)
}

// GetCluster implements Member.
func (n *Node) GetCluster(ctx context.Context) (*pb.GetClusterResponse, error) {
	conn, err := n.dial()
	if err != nil {
		return nil, err
	}
	defer conn.Close()

	return pb.NewClusterClient(conn).GetCluster(ctx, &pb.GetClusterRequest{})
}

func (n *Node) dial() (*client.Conn, error) {
	return client.Dial(client.Config{
		Addrs:          []string{n.Addr},
		TLS:            n.credentials.tls,
		APIKey:         n.credentials.AdminKey,
		DisableRetries: true,
	})
}

// Metric returns the sum of the node's Prometheus series that have the given name and whose labels
// contain each of the given texts, such as `code="OK"`.
func (n *Node) Metric(name string, labels ...string) (float64, error) {
	transport, scheme := &http.Transport{TLSClientConfig: n.credentials.tls.Clone()}, "http://"
	defer transport.CloseIdleConnections()
	if transport.TLSClientConfig != nil {
		scheme = "https://"
	}

	req, err := http.NewRequest(http.MethodGet, scheme+n.HTTPAddr+"/metrics", nil)
	if err != nil {
		return 0, err
	}
	if key := n.credentials.AdminKey; key != "" {
		req.Header.Set("Authorization", "Bearer "+key)
	}

	resp, err := (&http.Client{Transport: transport, Timeout: waitLimit}).Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("GET %s: %s", req.URL, resp.Status)
	}

	sum := 0.0
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		line := lines.Text()
		if !strings.HasPrefix(line, name+"{") && !strings.HasPrefix(line, name+" ") {
			continue
		}
		if slices.ContainsFunc(labels, func(label string) bool { return !strings.Contains(line, label) }) {
			continue
		}

		value, err := strconv.ParseFloat(line[strings.LastIndexByte(line, ' ')+1:], 64)
		if err != nil {
			return 0, err
		}
		sum += value
	}

	return sum, lines.Err()
}
