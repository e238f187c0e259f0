// Package clustertest runs a small cluster of lianad processes for the tests of clients and examples. A
// test can kill, pause and restart the nodes.
//
// The package runs the program that $LIANAD names, and expects liana in the same directory. If the
// variable is empty, it builds both programs.
package clustertest

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/proto/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/freeport"
)

var poll = polltest.Poller{Interval: 50 * time.Millisecond, Timeout: waitLimit}

// waitLimit bounds every wait for a condition. It is long, because tests run on busy machines.
const waitLimit = 2 * time.Minute

// Options configures all nodes of a cluster.
type Options struct {
	// Args holds additional flags of "lianad start", such as "--redis" and its value.
	Args []string
	// Config is the text of a configuration file. It must not set "tls" or "auth" if Secure is true.
	Config string
	// Schema is the text of a schema file. If it is empty, the cluster has the default schema.
	Schema string
	// Secure makes the nodes require TLS and an API key. Their certificate is valid only for the name
	// "localhost".
	Secure bool
}

// Cluster is a running cluster in which every node has a replica of every shard. Call its methods from
// the goroutine of the test that started it, or of a subtest that is not parallel.
type Cluster struct {
	Nodes []*Node
	// CAFile and AdminKey are the path of the CA certificate and an admin API key of a secure cluster.
	CAFile, AdminKey string
	// Client is connected to all nodes.
	Client *client.Client

	tls *tls.Config // of clients; nil unless the cluster is secure
}

// Start starts three nodes on free loopback ports and waits until they are ready. When the test ends, the
// nodes are killed, and the ends of their logs are printed if it has failed. Start skips the test
// under "go test -short".
func Start(t testing.TB, opts Options) *Cluster {
	t.Helper()

	peers := []string{freeport.Addr(), freeport.Addr(), freeport.Addr()}
	c := start(t, opts, peers, func(int) []string {
		return []string{"--replication", "3", "--join", strings.Join(peers, ",")}
	})
	c.WaitStable(t)
	return c
}

// StartRegions is like Start, but starts one node in each region, with a replication of 1. The first region is
// the primary one, and only its node gets the flags in args. WaitStable and BusiestLeader do not work with such a
// cluster.
func StartRegions(t testing.TB, args []string, regions ...string) *Cluster {
	t.Helper()

	var peers []string
	for range regions {
		peers = append(peers, freeport.Addr())
	}
	c := start(t, Options{}, peers, func(i int) []string {
		if i == 0 {
			return append([]string{"--region", regions[i], "--replication", "1"}, args...)
		}
		return []string{"--region", regions[i], "--join", peers[0]}
	})
	c.WaitStandbys(t)
	return c
}

// start starts a node for each peer address. ownFlags returns the flags of the node with the given index.
func start(t testing.TB, opts Options, peers []string, ownFlags func(int) []string) *Cluster {
	t.Helper()
	testenv.Integration(t)

	c := &Cluster{}
	host := "127.0.0.1"
	if opts.Secure {
		opts.Config += "\n" + c.secure(t)
		host = "localhost"
	}

	var common []string
	if opts.Config != "" {
		common = append(common, "--config", testenv.WriteFile(t, "liana.yaml", opts.Config))
	}
	if opts.Schema != "" {
		common = append(common, "--schema", testenv.WriteFile(t, "schema.yaml", opts.Schema))
	}

	for i, peer := range peers {
		grpcAddr := freeport.Addr()
		httpAddr := freeport.Addr()
		addrFlags := []string{"--grpc-addr", grpcAddr, "--http-addr", httpAddr, "--peer-addr", peer}
		n := &Node{
			Addr:     strings.Replace(grpcAddr, "127.0.0.1", host, 1),
			HTTPAddr: strings.Replace(httpAddr, "127.0.0.1", host, 1),
			cluster:  c,
			peerAddr: peer,
			flags:    slices.Concat(addrFlags, ownFlags(i), common, opts.Args),
			process:  testenv.NewLianad(t, program(t, "lianad"), t.TempDir()),
		}

		n.process.Start(t, n.flags...)
		c.Nodes = append(c.Nodes, n)
	}

	for _, n := range c.Nodes {
		n.process.WaitReady(t)
	}

	c.Client = c.Connect(t, client.Config{Addrs: c.Addrs()})
	return c
}

// Addrs returns the gRPC addresses of all nodes.
func (c *Cluster) Addrs() []string {
	var addrs []string
	for _, n := range c.Nodes {
		addrs = append(addrs, n.Addr)
	}
	return addrs
}

// Connect returns a client that is closed when the test ends. It sets the TLS configuration and the API
// key of cfg.
func (c *Cluster) Connect(t testing.TB, cfg client.Config) *client.Client {
	t.Helper()
	cfg.TLS = c.tls
	cfg.APIKey = c.AdminKey
	cl, err := client.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cl.Close() })
	return cl
}

// WaitStable waits until every shard has a leader and three healthy voters. All nodes must be running.
func (c *Cluster) WaitStable(t testing.TB) {
	t.Helper()
	c.waitForStatus(t, isStable)
}

// WaitStandbys waits until every shard of a cluster from StartRegions has one voter, and a current copy in
// each other region. All nodes must be running.
func (c *Cluster) WaitStandbys(t testing.TB) {
	t.Helper()
	c.waitForStatus(t, func(status *pb.GetClusterResponse) bool {
		for _, s := range status.GetShards() {
			copies := s.GetReadReplicas()
			catchingUp := slices.ContainsFunc(copies, (*pb.ClusterReplica).GetCatchingUp)
			if s.GetLeader() == "" || len(s.GetReplicas()) != 1 || len(copies) != len(c.Nodes)-1 || catchingUp {
				return false
			}
		}
		return len(status.GetShards()) > 1 // The list includes the catalog.
	})
}

// BusiestLeader returns the node that leads the most shards. All nodes must be running.
func (c *Cluster) BusiestLeader(t testing.TB) *Node {
	t.Helper()
	status := c.waitForStatus(t, isStable)
	peers := map[string]string{}
	led := map[string]int{}
	for _, n := range status.GetNodes() {
		peers[n.GetId()] = n.GetPeerAddr()
	}
	for _, s := range status.GetShards() {
		led[peers[s.GetLeader()]]++
	}
	return slices.MaxFunc(c.Nodes, func(a, b *Node) int { return led[a.peerAddr] - led[b.peerAddr] })
}

func (c *Cluster) waitForStatus(t testing.TB, done func(*pb.GetClusterResponse) bool) *pb.GetClusterResponse {
	t.Helper()
	var status *pb.GetClusterResponse
	poll.UntilSuccess(t, "the cluster is stable", func() (err error) {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		status, err = pb.NewClusterClient(c.Client.Conn()).GetCluster(ctx, &pb.GetClusterRequest{})
		if err != nil {
			return err
		}
		if !done(status) {
			return fmt.Errorf("got status %v", status)
		}
		return nil
	})
	return status
}

func isStable(status *pb.GetClusterResponse) bool {
	for _, s := range status.GetShards() {
		if s.GetLeader() == "" || s.GetMovingTo() != "" || len(s.GetReplicas()) != 3 {
			return false
		}
		for _, r := range s.GetReplicas() {
			if !r.GetVoter() || r.GetFault() != "" {
				return false
			}
		}
	}
	return len(status.GetShards()) > 1 // The list includes the catalog.
}

// CLI runs the liana command against the first node and returns its standard output.
func (c *Cluster) CLI(t testing.TB, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, program(t, "liana"), args...)
	cmd.Env = append(os.Environ(), "LIANA_ADDR="+c.Nodes[0].Addr, "LIANA_CA="+c.CAFile, "LIANA_KEY="+c.AdminKey)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("liana %s: %v\n%s%s", strings.Join(args, " "), err, out, &stderr)
	}
	return string(out)
}

// program returns the path of "lianad" or "liana".
func program(t testing.TB, name string) string {
	t.Helper()
	switch lianad := os.Getenv("LIANAD"); {
	case lianad == "":
		return testenv.Binary(t, name)
	case name == "lianad":
		return lianad
	default:
		return filepath.Join(filepath.Dir(lianad), name)
	}
}
