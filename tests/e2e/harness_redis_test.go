package e2e

import (
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// redisStat returns a field of INFO stats.
func redisStat(t *testing.T, s *redistest.Server, name string) int {
	t.Helper()
	c := s.NewClient()
	defer c.Close()
	v := c.InfoMap(context.Background(), "stats").Item("Stats", name)
	n, err := strconv.Atoi(v)
	if err != nil {
		t.Fatalf("Redis stat %s: got %q, want a number", name, v)
	}
	return n
}

// redisCluster is a Redis Cluster of local processes.
type redisCluster struct {
	t       *testing.T
	servers []*redistest.Server
}

// startRedisNode starts a cluster-enabled server that has not joined a cluster yet.
func startRedisNode(t *testing.T) *redistest.Server {
	t.Helper()
	return redistest.StartWith(t, redistest.Options{
		Cluster: true,
		Args: []string{
			"--cluster-node-timeout", "1500", "--cluster-require-full-coverage", "no",
			// By default, a replica keeps its first copy in a file, and loads that after a restart. redis-cli cannot
			// repair a cluster in which such old keys belong to slots that have moved.
			"--repl-diskless-load", "swapdb",
		},
	})
}

// startRedisCluster starts three masters.
func startRedisCluster(t *testing.T) *redisCluster {
	t.Helper()
	return startRedisClusterOf(t, 3)
}

// startReplicatedRedisCluster starts three masters with a replica each.
func startReplicatedRedisCluster(t *testing.T) *redisCluster {
	t.Helper()
	return startRedisClusterOf(t, 6, "--cluster-replicas", "1")
}

func startRedisClusterOf(t *testing.T, servers int, how ...string) *redisCluster {
	t.Helper()
	needRealProcess(t) // A simulated node cannot use a Redis Cluster.
	testenv.Program(t, "redis-cli")
	c := &redisCluster{t: t}
	args := []string{"create"}
	for range servers {
		s := startRedisNode(t)
		c.servers = append(c.servers, s)
		args = append(args, s.Addr)
	}
	c.cli(append(args, how...)...)
	c.waitForMembership()
	return c
}

// cli runs a command of redis-cli --cluster.
func (c *redisCluster) cli(args ...string) {
	c.t.Helper()
	if out, err := clusterCLI(args...); err != nil {
		c.t.Fatalf("redis-cli --cluster %v: %v\n%s", args, err, out)
	}
}

func clusterCLI(args ...string) ([]byte, error) {
	cmd := exec.Command("redis-cli", append(append([]string{"--cluster"}, args...), "--cluster-yes")...)

	// Despite --cluster-yes, "fix" asks before it assigns a slot that no master claims.
	cmd.Stdin = strings.NewReader("yes\n")
	return cmd.CombinedOutput()
}

// waitForSlotAgreement waits until all servers agree on slot ownership. It repairs the slots that
// a failover left in migration or without an owner.
func (c *redisCluster) waitForSlotAgreement() {
	c.t.Helper()
	c.waitForMembership()
	poll.UntilSuccess(c.t, "the servers agree about all slots", func() error {
		if _, err := clusterCLI("check", c.servers[0].Addr); err == nil {
			return nil
		}

		out, _ := clusterCLI("fix", c.servers[0].Addr) // The next check verifies the result.
		return fmt.Errorf("redis-cli --cluster fix printed:\n%s", out)
	})
}

// waitForMembership waits until every server knows all others and reports a healthy cluster.
func (c *redisCluster) waitForMembership() {
	c.t.Helper()
	redistest.WaitForCluster(c.t, c.servers)
}

// grow adds a master and moves slots to it.
func (c *redisCluster) grow() {
	c.t.Helper()
	s := startRedisNode(c.t)
	c.cli("add-node", s.Addr, c.servers[0].Addr)
	c.servers = append(c.servers, s)
	c.waitForMembership()
	id := redisNodeID(c.t, s)
	c.cli("reshard", c.servers[0].Addr, "--cluster-from", "all", "--cluster-to", id, "--cluster-slots", "2000")
}

func (c *redisCluster) addrs() string {
	var out []string
	for _, s := range c.servers {
		out = append(out, s.Addr)
	}
	return strings.Join(out, ",")
}

func (c *redisCluster) hits() int {
	n := 0
	for _, s := range c.servers {
		if s.Running() {
			n += redisStat(c.t, s, "keyspace_hits")
		}
	}
	return n
}
