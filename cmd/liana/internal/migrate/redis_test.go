package migrate_test

import (
	"context"
	"fmt"
	"net"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// startRedisCluster starts three masters that share the slots. They get additional arguments.
func startRedisCluster(t *testing.T, args ...string) []*clitest.RedisServer {
	t.Helper()
	var nodes []*clitest.RedisServer
	options := clitest.RedisSourceOptions(append(args, "--cluster-node-timeout", "5000")...)
	for _, s := range redistest.StartCluster(t, options) {
		nodes = append(nodes, clitest.ConnectRedis(t, s))
	}
	return nodes
}

// moveSlot migrates a slot and its keys to another node, as redis-cli does.
func moveSlot(t *testing.T, slot int, from, to *clitest.RedisServer) {
	t.Helper()
	source, target := from.ClusterMyID(t.Context()).Val(), to.ClusterMyID(t.Context()).Val()
	to.Run(fmt.Sprintf("CLUSTER SETSLOT %d IMPORTING %s", slot, source))
	from.Run(fmt.Sprintf("CLUSTER SETSLOT %d MIGRATING %s", slot, target))
	host, port, _ := net.SplitHostPort(to.Addr)
	for {
		keys := from.ClusterGetKeysInSlot(t.Context(), slot, 100).Val()
		if len(keys) == 0 {
			break
		}
		args := []any{"MIGRATE", host, port, "", 0, 5000, "AUTH", clitest.SourcePassword, "KEYS"}
		for _, key := range keys {
			args = append(args, key)
		}
		if err := from.Do(t.Context(), args...).Err(); err != nil {
			t.Error(err)
			return
		}
	}
	for _, node := range []*clitest.RedisServer{to, from} {
		node.Run(fmt.Sprintf("CLUSTER SETSLOT %d NODE %s", slot, target))
	}
}

func openTestCluster(nodes []*clitest.RedisServer) (*redis.ClusterClient, error) {
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{nodes[0].Addr},
		Password: clitest.SourcePassword})
	return client, client.Ping(context.Background()).Err()
}
