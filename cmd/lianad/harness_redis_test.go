package main

import (
	"context"
	"net"
	"os/exec"
	"strconv"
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
	s.args = append([]string{"--port", port, "--bind", "127.0.0.1", "--save", "", "--appendonly", "no", "--dir", t.TempDir()}, args...)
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
	for deadline := time.Now().Add(2 * time.Minute); c.Ping(context.Background()).Err() != nil; time.Sleep(10 * time.Millisecond) {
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

func (s *redisServer) pause()  { _ = s.cmd.Process.Signal(syscall.SIGSTOP) }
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
