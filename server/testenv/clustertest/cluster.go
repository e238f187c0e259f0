// Package clustertest runs clusters of lianad processes for tests. A test can kill, pause and restart the
// nodes.
//
// Form is the only place that knows how a cluster is created and when it is ready. Start uses it with real
// processes, and tests/e2e with nodes of its own.
//
// The package runs the program that $LIANAD names, and expects liana in the same directory. If the
// variable is empty, it builds both programs.
package clustertest

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// Options configures all nodes of a cluster.
type Options struct {
	// Shards is the number of shards, or 0 for the default.
	Shards int
	// Replication is the number of replicas of each shard. The default is 3, which gives every node one.
	Replication int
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

// Cluster is a running cluster. Call its methods from the goroutine of the test that started it, or of a subtest
// that is not parallel.
type Cluster struct {
	Nodes []*Node
	Credentials
	// Client is connected to all nodes.
	Client *client.Client
}

// Credentials are what a client needs to call a secure node. They are empty for other nodes.
type Credentials struct {
	// CAFile and AdminKey are the path of the CA certificate and an admin API key.
	CAFile, AdminKey string

	tls *tls.Config
}

// Start starts three nodes on free loopback ports and waits until the cluster is stable. When the test ends,
// the nodes are killed, and the ends of their logs are printed if it has failed.
func Start(t testing.TB, opts Options) *Cluster {
	t.Helper()

	c := &Cluster{}
	if opts.Secure {
		opts.Config += "\n" + c.secure(t)
	}

	var common []string
	if opts.Config != "" {
		common = append(common, "--config", testenv.WriteFile(t, "liana.yaml", opts.Config))
	}
	if opts.Schema != "" {
		common = append(common, "--schema", testenv.WriteFile(t, "schema.yaml", opts.Schema))
	}

	layout := Layout{Nodes: 3, Replication: cmp.Or(opts.Replication, 3), Shards: opts.Shards}
	c.Nodes = Form(t, layout, func(flags ...string) *Node {
		return startNode(t, c.Credentials, slices.Concat(flags, common, opts.Args))
	})
	c.Client = c.Connect(t, client.Config{Addrs: c.Addrs()})
	return c
}

// StartRegions is like Start, but starts one node in each region, with a replication of 1. The first region is
// the primary one, and only its node gets the flags in args.
func StartRegions(t testing.TB, args []string, regions ...string) *Cluster {
	t.Helper()

	c := &Cluster{}
	started := 0
	c.Nodes = Form(t, Layout{Nodes: len(regions), Replication: 1}, func(flags ...string) *Node {
		flags = append(flags, "--region", regions[started])
		if started == 0 {
			flags = append(flags, args...)
		}
		started++
		return StartNode(t, flags...)
	})

	c.WaitStandbys(t)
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
	WaitStable(t, c.Nodes)
}

// WaitStandbys waits until every shard of a cluster from StartRegions has one voter, and a current copy in
// each other region. All nodes must be running.
func (c *Cluster) WaitStandbys(t testing.TB) {
	t.Helper()
	waitFor(t, "every region has a current copy", c.Nodes, func(status *pb.GetClusterResponse) bool {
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
	return c.Nodes[BusiestLeader(WaitStable(t, c.Nodes), c.Nodes)]
}

// LeaderOf returns the node that leads a shard. All nodes must be running.
func (c *Cluster) LeaderOf(t testing.TB, shard uint32) *Node {
	t.Helper()
	status := WaitStable(t, c.Nodes)
	status.Shards = slices.DeleteFunc(status.Shards, func(s *pb.ClusterShard) bool { return s.GetId() != shard })
	if len(status.Shards) == 0 {
		t.Fatalf("the cluster has no shard %d", shard)
	}
	return c.Nodes[BusiestLeader(status, c.Nodes)]
}

// CLI runs the liana command against the first running node and returns its standard output.
func (c *Cluster) CLI(t testing.TB, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitLimit)
	defer cancel()

	node := c.Nodes[max(0, slices.IndexFunc(c.Nodes, (*Node).Running))]
	cmd := exec.CommandContext(ctx, program(t, "liana"), args...)
	cmd.Env = append(os.Environ(), "LIANA_ADDR="+node.Addr, "LIANA_CA="+c.CAFile, "LIANA_KEY="+c.AdminKey)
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
