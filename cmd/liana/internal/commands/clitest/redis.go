package commands

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/server/testenv/redistest"
)

// redisServer is a Redis server from which a test migrates, with a client.
type redisServer struct {
	*redis.Client
	t       *testing.T
	addr    string
	process *redistest.Server
}

// redisSourceOptions configures a server that requires a password and logs slow commands.
func redisSourceOptions(args ...string) redistest.Options {
	return redistest.Options{
		Args:     append([]string{"--requirepass", sourcePassword, "--slowlog-log-slower-than", "50000"}, args...),
		Password: sourcePassword,
	}
}

func startRedis(t *testing.T, args ...string) *redisServer {
	t.Helper()
	return connectRedis(t, redistest.StartWith(t, redisSourceOptions(args...)))
}

func connectRedis(t *testing.T, s *redistest.Server) *redisServer {
	client := redis.NewClient(&redis.Options{Addr: s.Addr, Password: sourcePassword, ClientName: testClient})
	t.Cleanup(func() { _ = client.Close() })
	return &redisServer{Client: client, t: t, addr: s.Addr, process: s}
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
	for _, s := range redistest.StartCluster(t, redisSourceOptions("--cluster-node-timeout", "5000")) {
		nodes = append(nodes, connectRedis(t, s))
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
