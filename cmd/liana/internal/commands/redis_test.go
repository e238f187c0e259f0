package commands

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/server/freeport"
	"github.com/lianadb/liana/server/testenv"
)

// redisServer is a redis-server process with a client.
type redisServer struct {
	*redis.Client
	t       *testing.T
	addr    string
	args    []string
	running *exec.Cmd
}

// startRedis starts a redis-server whose data directory survives restarts.
func startRedis(t *testing.T, args ...string) *redisServer {
	t.Helper()
	testenv.Program(t, "redis-server")
	s := &redisServer{t: t, addr: freeport.Addr()}
	_, port, _ := net.SplitHostPort(s.addr)
	s.args = append([]string{"--port", port, "--bind", "127.0.0.1", "--save", "", "--dir", t.TempDir(),
		"--requirepass", sourcePassword, "--slowlog-log-slower-than", "50000"}, args...)
	s.Client = redis.NewClient(&redis.Options{Addr: s.addr, Password: sourcePassword, ClientName: testClient})
	s.start()
	t.Cleanup(func() { _ = s.Close(); s.kill() })
	return s
}

func (s *redisServer) start() {
	s.t.Helper()
	s.running = exec.Command("redis-server", s.args...)
	if err := s.running.Start(); err != nil {
		s.t.Fatal(err)
	}
	poll.Until(s.t, "redis-server responds", func() bool { return s.Ping(context.Background()).Err() == nil })
}

func (s *redisServer) kill() {
	_ = s.running.Process.Kill()
	_ = s.running.Wait()
}

// run sends commands in one pipeline.
func (s *redisServer) run(lines ...string) {
	s.t.Helper()
	pipe := s.Pipeline()
	for _, line := range lines {
		var args []any
		for _, word := range strings.Fields(line) {
			args = append(args, word)
		}
		pipe.Do(s.t.Context(), args...)
	}
	if _, err := pipe.Exec(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}
}

// addMembers adds the integers 1 through n to the Redis set at key.
func (s *redisServer) addMembers(key string, n int) {
	s.t.Helper()
	members := make([]any, n)
	for i := range members {
		members[i] = i + 1
	}
	if err := s.SAdd(s.t.Context(), key, members...).Err(); err != nil {
		s.t.Fatal(err)
	}
}

// testClient is the Redis client name of the test's own connections.
const testClient = "test"

// slowCommands returns the commands from other clients that take more than 50 ms. It reruns each command
// in the Redis slow log to confirm that it is slow, because a busy machine can delay any command once.
func (s *redisServer) slowCommands() (commands []string) {
	s.t.Helper()
	for _, entry := range s.SlowLogGet(s.t.Context(), -1).Val() {
		args := make([]any, len(entry.Args))
		for i := range args {
			args[i] = entry.Args[i]
		}
		again := entry.ClientName != testClient
		for try := 0; again && try < 5; try++ {
			start := time.Now()
			_ = s.Do(s.t.Context(), args...).Err() // Only the duration matters.
			again = time.Since(start) > 50*time.Millisecond
		}
		if again {
			commands = append(commands, fmt.Sprintf("%.200v took %s", entry.Args, entry.Duration))
		}
	}
	return commands
}

// startRedisCluster starts three masters that share the slots.
func startRedisCluster(t *testing.T) []*redisServer {
	t.Helper()
	var nodes []*redisServer
	for range 3 {
		// The default cluster bus port is the client port plus 10,000, which could exceed 65,535.
		bus := strconv.Itoa(freeport.Port())
		nodes = append(nodes,
			startRedis(t, "--cluster-enabled", "yes", "--cluster-port", bus, "--cluster-node-timeout", "5000"))
	}
	for i, node := range nodes {
		node.run(fmt.Sprintf("CLUSTER ADDSLOTSRANGE %d %d", i*16384/3, (i+1)*16384/3-1),
			fmt.Sprintf("CLUSTER SET-CONFIG-EPOCH %d", i+1))
	}
	for _, node := range nodes[1:] {
		_, port, _ := net.SplitHostPort(nodes[0].addr)
		_, bus, _ := strings.Cut(strings.Join(nodes[0].args, " "), "--cluster-port ")
		node.run(fmt.Sprintf("CLUSTER MEET 127.0.0.1 %s %s", port, strings.Fields(bus)[0]))
	}
	for _, node := range nodes {
		poll.Until(t, "the Redis cluster is ready", func() bool {
			return strings.Contains(node.ClusterInfo(t.Context()).Val(), "cluster_state:ok") &&
				len(node.ClusterShards(t.Context()).Val()) == 3
		})
	}
	return nodes
}

// moveSlot migrates a slot and its keys to another node, as redis-cli does.
func moveSlot(t *testing.T, slot int, from, to *redisServer) {
	t.Helper()
	source, target := from.ClusterMyID(t.Context()).Val(), to.ClusterMyID(t.Context()).Val()
	to.run(fmt.Sprintf("CLUSTER SETSLOT %d IMPORTING %s", slot, source))
	from.run(fmt.Sprintf("CLUSTER SETSLOT %d MIGRATING %s", slot, target))
	host, port, _ := net.SplitHostPort(to.addr)
	for {
		keys := from.ClusterGetKeysInSlot(t.Context(), slot, 100).Val()
		if len(keys) == 0 {
			break
		}
		args := []any{"MIGRATE", host, port, "", 0, 5000, "AUTH", sourcePassword, "KEYS"}
		for _, key := range keys {
			args = append(args, key)
		}
		if err := from.Do(t.Context(), args...).Err(); err != nil {
			t.Error(err)
			return
		}
	}
	for _, node := range []*redisServer{to, from} {
		node.run(fmt.Sprintf("CLUSTER SETSLOT %d NODE %s", slot, target))
	}
}

func openTestCluster(nodes []*redisServer) (*redis.ClusterClient, error) {
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{nodes[0].addr}, Password: sourcePassword})
	return client, client.Ping(context.Background()).Err()
}
