package clitest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/server/testenv/redistest"
)

// RedisServer is a Redis server from which a test migrates, with a client.
type RedisServer struct {
	*redis.Client
	T       *testing.T
	Addr    string
	Process *redistest.Server
}

// RedisSourceOptions configures a server that requires a password and logs slow commands.
func RedisSourceOptions(args ...string) redistest.Options {
	return redistest.Options{
		Args:     append([]string{"--requirepass", SourcePassword, "--slowlog-log-slower-than", "50000"}, args...),
		Password: SourcePassword,
	}
}

// StartRedis starts a server with RedisSourceOptions.
func StartRedis(t *testing.T, args ...string) *RedisServer {
	t.Helper()
	return ConnectRedis(t, redistest.StartWith(t, RedisSourceOptions(args...)))
}

// ConnectRedis connects a client to a server that requires SourcePassword.
func ConnectRedis(t *testing.T, s *redistest.Server) *RedisServer {
	client := redis.NewClient(&redis.Options{Addr: s.Addr, Password: SourcePassword, ClientName: testClient})
	t.Cleanup(func() { _ = client.Close() })
	return &RedisServer{Client: client, T: t, Addr: s.Addr, Process: s}
}

// Run sends commands in one pipeline.
func (s *RedisServer) Run(lines ...string) {
	s.T.Helper()
	pipe := s.Pipeline()
	for _, line := range lines {
		var args []any
		for _, word := range strings.Fields(line) {
			args = append(args, word)
		}
		pipe.Do(s.T.Context(), args...)
	}
	if _, err := pipe.Exec(s.T.Context()); err != nil {
		s.T.Fatal(err)
	}
}

// AddMembers adds the integers 1 through n to the Redis set at key.
func (s *RedisServer) AddMembers(key string, n int) {
	s.T.Helper()
	members := make([]any, n)
	for i := range members {
		members[i] = i + 1
	}
	if err := s.SAdd(s.T.Context(), key, members...).Err(); err != nil {
		s.T.Fatal(err)
	}
}

// testClient is the Redis client name of the test's own connections.
const testClient = "test"

// SlowCommands returns the commands from other clients that take more than 50 ms. It reruns each command
// in the Redis slow log to confirm that it is slow, because a busy machine can delay any command once.
func (s *RedisServer) SlowCommands() (commands []string) {
	s.T.Helper()
	for _, entry := range s.SlowLogGet(s.T.Context(), -1).Val() {
		args := make([]any, len(entry.Args))
		for i := range args {
			args[i] = entry.Args[i]
		}
		again := entry.ClientName != testClient
		for try := 0; again && try < 5; try++ {
			start := time.Now()
			_ = s.Do(s.T.Context(), args...).Err() // Only the duration matters.
			again = time.Since(start) > 50*time.Millisecond
		}
		if again {
			commands = append(commands, fmt.Sprintf("%.200v took %s", entry.Args, entry.Duration))
		}
	}
	return commands
}

// SourcePassword is the password of all test databases and Redis servers.
const SourcePassword = "p'a:ss/w@rd"

// StartCacheRedis starts a Redis server that lianad can use without a password.
func StartCacheRedis(t *testing.T) *RedisServer {
	s := StartRedis(t)
	if err := s.ConfigSet(t.Context(), "requirepass", "").Err(); err != nil {
		t.Fatal(err)
	}
	return s
}
