// Package redistest runs Redis servers for tests.
//
// A server listens on a free loopback port and is killed when its test ends. It saves no data unless its
// arguments say so. Starting one skips the test under "go test -short", or if redis-server is not installed.
package redistest

import (
	"crypto/tls"
	"fmt"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/freeport"
)

var poll = polltest.Poller{Interval: 10 * time.Millisecond, Timeout: 2 * time.Minute}

// Options configures a server.
type Options struct {
	// Args holds additional arguments of redis-server.
	Args []string
	// Config holds the lines of a configuration file, which a sentinel requires.
	Config []string
	// Cluster enables cluster mode. The server starts without slots or peers.
	Cluster bool
	// Password is what the clients send. Args or Config must make the server require it.
	Password string
	// TLS configures the clients, and makes the server accept only TLS. Args or Config must name the
	// server's certificates.
	TLS *tls.Config
}

// Server is a redis-server process. It keeps its address and its directory when it restarts.
type Server struct {
	*testenv.Process
	// Addr is the address for clients, and Port is its port.
	Addr, Port string

	opts    Options
	args    []string
	busPort string // for the other nodes of a cluster
}

// Start starts a server with additional arguments and waits until it responds.
func Start(t testing.TB, args ...string) *Server {
	t.Helper()
	return StartWith(t, Options{Args: args})
}

// StartWith is like Start, but accepts all options.
func StartWith(t testing.TB, opts Options) *Server {
	t.Helper()
	testenv.Program(t, "redis-server")
	port := strconv.Itoa(freeport.Port())
	s := &Server{Addr: net.JoinHostPort("127.0.0.1", port), Port: port, opts: opts}

	if len(opts.Config) > 0 {
		s.args = append(s.args, testenv.WriteFile(t, "redis.conf", strings.Join(opts.Config, "\n")+"\n"))
	}
	s.args = append(s.args, "--bind", "127.0.0.1", "--save", "", "--dir", t.TempDir())
	if opts.TLS == nil {
		s.args = append(s.args, "--port", port)
	} else {
		s.args = append(s.args, "--port", "0", "--tls-port", port)
	}
	if opts.Cluster {
		s.busPort = strconv.Itoa(freeport.Port()) // The default of Port plus 10,000 may be in use.
		s.args = append(s.args, "--cluster-enabled", "yes", "--cluster-port", s.busPort)
	}
	s.args = append(s.args, opts.Args...)

	s.Process = testenv.NewProcess(t)
	s.Start(t)
	return s
}

// Start starts a server that is not running, and waits until it has loaded its data and responds.
func (s *Server) Start(t testing.TB) {
	t.Helper()
	s.Process.Start(t, exec.Command("redis-server", s.args...))
	client := s.NewClient()
	defer client.Close()
	poll.UntilSuccess(t, "redis-server responds", func() error {
		if !s.Running() {
			t.Fatalf("redis-server exited with code %d", s.ExitCode())
		}
		return client.Ping(t.Context()).Err()
	})
}

// NewClient returns a client that does not retry commands. The caller must close it.
func (s *Server) NewClient() *redis.Client {
	return redis.NewClient(&redis.Options{
		Addr:       s.Addr,
		Password:   s.opts.Password,
		TLSConfig:  s.opts.TLS,
		MaxRetries: -1,
	})
}

// StartCluster starts a Redis Cluster of three masters and waits until it is healthy. Each master has a
// third of the slots, in ascending order.
func StartCluster(t testing.TB, opts Options) []*Server {
	t.Helper()
	const masters, slots = 3, 16384
	opts.Cluster = true
	var servers []*Server
	for i := range masters {
		s := StartWith(t, opts)
		s.do(t, "cluster", "addslotsrange", i*slots/masters, (i+1)*slots/masters-1)
		s.do(t, "cluster", "set-config-epoch", i+1)
		for _, other := range servers {
			s.do(t, "cluster", "meet", "127.0.0.1", other.Port, other.busPort)
		}
		servers = append(servers, s)
	}
	WaitForCluster(t, servers)
	return servers
}

func (s *Server) do(t testing.TB, command ...any) {
	t.Helper()
	client := s.NewClient()
	defer client.Close()
	if err := client.Do(t.Context(), command...).Err(); err != nil {
		t.Fatalf("%v: %v", command, err)
	}
}

// WaitForCluster waits until every server knows all others and reports a healthy cluster. Unless
// cluster-require-full-coverage is off, each then also knows the owner of every slot.
func WaitForCluster(t testing.TB, servers []*Server) {
	t.Helper()
	allKnown := fmt.Sprintf("cluster_known_nodes:%d\r\n", len(servers))
	for _, s := range servers {
		client := s.NewClient()
		defer client.Close()
		poll.UntilSuccess(t, "the Redis Cluster is healthy", func() error {
			info, err := client.ClusterInfo(t.Context()).Result()
			if err != nil {
				return err
			}
			if !strings.Contains(info, "cluster_state:ok") || !strings.Contains(info, allKnown) {
				return fmt.Errorf("%s reports:\n%s", s.Addr, info)
			}
			return nil
		})
	}
}
