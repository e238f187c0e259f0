package node_test

import (
	"fmt"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/simtest"
	"github.com/lianadb/liana/server/testenv"
)

// simCluster is a cluster on the fake clock, with feedSchema and four shards. Tests with several voters must use it.
// On the real clock, their nodes would lose their leaders whenever the machine is busy.
type simCluster struct {
	*simtest.Cluster
	t        *testing.T
	machines []*simtest.Machine
}

func simulate(t *testing.T, test func(*testing.T, *simCluster)) {
	t.Helper()
	simtest.Run(t, func(t *testing.T, c *simtest.Cluster) { test(t, &simCluster{Cluster: c, t: t}) })
}

// add starts a node, and returns once it has joined. The first one creates a cluster with three replicas. configure
// may be nil.
func (c *simCluster) add(configure func(*simtest.Machine)) feedNode {
	t := c.t
	t.Helper()
	m := c.Machine(fmt.Sprint(len(c.machines)))
	m.Config.Cluster.SpreadLeaders = true // Forwards and deliveries must cross the network.
	m.Config.Host.Logger = node.NewLogger(m.Config, t.Output())
	if len(c.machines) == 0 {
		m.Config.Shards = 4
		m.Config.Schema = testenv.WriteFile(t, "schema.yaml", feedSchema)
		m.Config.Cluster.Replication = 3
	} else {
		m.Config.Cluster.Join = c.machines[0].Config.PeerAddr
	}
	if configure != nil {
		configure(m)
	}
	c.machines = append(c.machines, m)

	process := m.Start()
	if len(c.machines) == 1 && m.Config.Cluster.Replication > 1 {
		c.Init(m)
	}
	n := checked(process.Node())(t)
	checked(n.WaitJoined(testContext(t)))(t)

	conn := checked(grpc.NewClient(m.Config.GRPCAddr,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(c.Network.Dial)))(t)
	t.Cleanup(func() { conn.Close() })
	return feedNode{n, pb.NewGraphClient(conn), pb.NewCountersClient(conn)}
}

// startVoters returns three ready nodes that each have a replica of every shard.
func (c *simCluster) startVoters(configure func(*simtest.Machine)) []feedNode {
	c.t.Helper()
	nodes := []feedNode{c.add(configure), c.add(configure), c.add(configure)}
	for _, n := range nodes {
		checked(0, n.WaitReady(testContext(c.t)))(c.t)
	}
	return nodes
}

func TestThreeNodeCluster(t *testing.T) {
	simulate(t, func(t *testing.T, c *simCluster) {
		first := c.add(nil)
		if bootstrapping, err := first.WaitJoined(testContext(t)); err != nil || !bootstrapping {
			t.Fatalf("WaitJoined: got %t, %v; want true", bootstrapping, err)
		}

		second, third := c.add(nil), c.add(nil)
		first.increment(t, "first", 1)
		second.increment(t, "second", 2)

		c.machines[0].Process().Stop()
		if err := c.machines[0].Process().Wait(); err != nil {
			t.Errorf("the shutdown failed: %v", err)
		}
		third.increment(t, "third", 3)
	})
}
