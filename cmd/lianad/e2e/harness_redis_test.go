package e2e

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/server/freeport"
	"github.com/lianadb/liana/server/testenv"
)

// redisServer is a redis-server process.
type redisServer struct {
	t    *testing.T
	addr string
	args []string
	cmd  *exec.Cmd
	// options configures the test's own clients.
	options redis.Options
}

// startRedis starts a redis-server that is killed when the test ends.
func startRedis(t *testing.T, args ...string) *redisServer {
	t.Helper()
	s := newRedisServer(t)
	_, port, _ := net.SplitHostPort(s.addr)
	s.args = append([]string{
		"--port", port, "--bind", "127.0.0.1", "--save", "", "--appendonly", "no", "--dir", t.TempDir(),
	}, args...)
	s.start()
	return s
}

// newRedisServer reserves an address for a server but does not start it.
func newRedisServer(t *testing.T) *redisServer {
	t.Helper()
	testenv.Program(t, "redis-server")
	s := &redisServer{t: t, addr: freeport.Addr()}
	t.Cleanup(s.kill)
	return s
}

func (s *redisServer) start() {
	s.t.Helper()
	s.cmd = exec.Command("redis-server", s.args...)
	if err := s.cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	c := s.client()
	defer c.Close()
	for deadline := time.Now().Add(2 * time.Minute); c.Ping(context.Background()).
		Err() != nil; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.t.Fatal("timed out waiting for redis-server")
		}
	}
}

func (s *redisServer) client() *redis.Client {
	o := s.options
	o.Addr, o.MaxRetries = s.addr, -1
	return redis.NewClient(&o)
}

func (s *redisServer) kill() {
	if s.cmd == nil {
		return
	}
	s.resume()
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
	s.cmd = nil
}

func (s *redisServer) pause()  { testenv.Pause(s.t, s.cmd.Process) }
func (s *redisServer) resume() { _ = s.cmd.Process.Signal(syscall.SIGCONT) }

// stat returns a field of INFO stats.
func (s *redisServer) stat(name string) int {
	s.t.Helper()
	c := s.client()
	defer c.Close()
	v := c.InfoMap(context.Background(), "stats").Item("Stats", name)
	n, err := strconv.Atoi(v)
	if err != nil {
		s.t.Fatalf("Redis stat %s: got %q, want a number", name, v)
	}
	return n
}

// redisCluster is a Redis Cluster of local processes.
type redisCluster struct {
	t       *testing.T
	servers []*redisServer
}

// startRedisNode starts a cluster-enabled server that has not joined a cluster yet.
func startRedisNode(t *testing.T) *redisServer {
	t.Helper()
	bus := strconv.Itoa(freeport.Port())
	return startRedis(t, "--cluster-enabled", "yes", "--cluster-port", bus, "--cluster-config-file", "nodes.conf",
		"--cluster-node-timeout", "1500", "--cluster-require-full-coverage", "no")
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
	testenv.Program(t, "redis-cli")
	c := &redisCluster{t: t}
	args := []string{"create"}
	for range servers {
		s := startRedisNode(t)
		c.servers = append(c.servers, s)
		args = append(args, s.addr)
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
	return exec.Command("redis-cli",
		append(append([]string{"--cluster"}, args...), "--cluster-yes")...).CombinedOutput()
}

// waitForSlotAgreement waits until all servers agree on slot ownership. It repairs migrations that
// a failover interrupted.
func (c *redisCluster) waitForSlotAgreement() {
	c.t.Helper()
	c.waitForMembership()
	poll.Until(c.t, "the servers agree about all slots", func() bool {
		_, err := clusterCLI("check", c.servers[0].addr)
		if err != nil {
			_, _ = clusterCLI("fix", c.servers[0].addr) // The next check verifies the result.
		}
		return err == nil
	})
}

// waitForMembership waits until every server knows all others and reports a healthy cluster.
func (c *redisCluster) waitForMembership() {
	c.t.Helper()
	for _, s := range c.servers {
		one := s.client()
		poll.Until(c.t, "the Redis Cluster is healthy", func() bool {
			info, err := one.ClusterInfo(context.Background()).Result()
			return err == nil && strings.Contains(info, "cluster_state:ok") &&
				strings.Contains(info, fmt.Sprintf("cluster_known_nodes:%d", len(c.servers)))
		})
		one.Close()
	}
}

// grow adds a master and moves slots to it.
func (c *redisCluster) grow() {
	c.t.Helper()
	s := startRedisNode(c.t)
	c.cli("add-node", s.addr, c.servers[0].addr)
	c.servers = append(c.servers, s)
	c.waitForMembership()
	one := s.client()
	defer one.Close()
	id, err := one.Do(context.Background(), "cluster", "myid").Text()
	if err != nil {
		c.t.Fatal(err)
	}
	c.cli("reshard", c.servers[0].addr, "--cluster-from", "all", "--cluster-to", id, "--cluster-slots", "2000")
}

func (c *redisCluster) addrs() string {
	var out []string
	for _, s := range c.servers {
		out = append(out, s.addr)
	}
	return strings.Join(out, ",")
}

func (c *redisCluster) hits() int {
	n := 0
	for _, s := range c.servers {
		if s.cmd != nil {
			n += s.stat("keyspace_hits")
		}
	}
	return n
}
