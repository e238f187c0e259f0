package rediscache

import (
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"go.uber.org/goleak"

	"github.com/lianadb/liana/kv/polltest"
	"github.com/lianadb/liana/server/freeport"
	"github.com/lianadb/liana/server/testenv"
)

var poll = polltest.Poller{Interval: 10 * time.Millisecond, Timeout: time.Minute}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// server is a redis-server process.
type server struct {
	t    testing.TB
	port int
	args []string
	cmd  *exec.Cmd
}

func (s *server) addr() string { return "127.0.0.1:" + strconv.Itoa(s.port) }

// startServer starts a redis-server and stops it when the test ends.
func startServer(t testing.TB, args ...string) *server {
	t.Helper()
	testenv.Program(t, "redis-server")
	s := &server{t: t, port: freeport.Port()}
	s.args = append([]string{
		"--port", strconv.Itoa(s.port), "--bind", "127.0.0.1", "--save", "", "--appendonly", "no", "--dir", t.TempDir(),
	}, args...)
	t.Cleanup(s.kill)
	s.start()
	return s
}

func (s *server) start() {
	s.t.Helper()
	s.cmd = exec.Command("redis-server", s.args...)
	if err := s.cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	c := redis.NewClient(&redis.Options{Addr: s.addr(), MaxRetries: -1})
	defer c.Close()
	poll.UntilSuccess(s.t, "redis-server responds", func() error { return c.Ping(context.Background()).Err() })
}

func (s *server) kill() {
	if s.cmd == nil {
		return
	}
	_ = s.cmd.Process.Signal(syscall.SIGCONT)
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
	s.cmd = nil
}

func (s *server) pause()  { testenv.Pause(s.t, s.cmd.Process) }
func (s *server) resume() { _ = s.cmd.Process.Signal(syscall.SIGCONT) }

// client returns a client for s. The given functions modify its options.
func (s *server) client(change ...func(*redis.UniversalOptions)) redis.UniversalClient {
	return newClient(s.t, redis.UniversalOptions{Addrs: []string{s.addr()}}, change...)
}

func newClient(t testing.TB, o redis.UniversalOptions, change ...func(*redis.UniversalOptions)) redis.UniversalClient {
	o = ReaderOptions(o)
	for _, f := range change {
		f(&o)
	}
	c := redis.NewUniversalClient(&o)
	t.Cleanup(func() { c.Close() })
	return c
}

// cluster is a Redis Cluster of three masters.
type cluster struct {
	servers []*server
}

func startCluster(t testing.TB) *cluster {
	t.Helper()
	c := &cluster{}
	var bus []int
	for i := range 3 {
		b := freeport.Port()
		s := startServer(t, "--cluster-enabled", "yes", "--cluster-port", strconv.Itoa(b), "--cluster-config-file",
			fmt.Sprintf("nodes-%d.conf", i), "--cluster-node-timeout", "2000")
		c.servers, bus = append(c.servers, s), append(bus, b)
	}
	ctx := context.Background()
	for i, s := range c.servers {
		one := redis.NewClient(&redis.Options{Addr: s.addr()})
		defer one.Close()
		must(t, one.ClusterAddSlotsRange(ctx, i*16384/3, (i+1)*16384/3-1).Err())
		for j, o := range c.servers {
			if j != i {
				must(t, one.Do(ctx, "cluster", "meet", "127.0.0.1", o.port, bus[j]).Err())
			}
		}
	}
	for _, s := range c.servers {
		one := redis.NewClient(&redis.Options{Addr: s.addr()})
		defer one.Close()
		poll.UntilSuccess(t, "the cluster is ready", func() error {
			info, err := one.ClusterInfo(ctx).Result()
			if err == nil && (!strings.Contains(info, "cluster_state:ok") ||
				!strings.Contains(info, "cluster_known_nodes:3") || !strings.Contains(info, "cluster_size:3")) {
				err = fmt.Errorf("%s", info)
			}
			return err
		})
	}
	return c
}

func (c *cluster) options() redis.UniversalOptions {
	o := redis.UniversalOptions{IsClusterMode: true}
	for _, s := range c.servers {
		o.Addrs = append(o.Addrs, s.addr())
	}
	return o
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
