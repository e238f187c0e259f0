package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// A master that has crashed or hangs cannot redirect clients, so they must look up its successor.
// The test logs how long that takes. Its limit only rules out the minute that go-redis takes by default.
func TestRedisClusterFailover(t *testing.T) {
	for _, fault := range []string{"kill", "pause"} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			cluster := startReplicatedRedisCluster(t)
			config := fmt.Sprintf("sink: {redis: {addrs: %q}}\n", cluster.addrs())
			d := startDaemon(t, t.TempDir(), "--shards", "1", "--redis", cluster.addrs(), "--config",
				testenv.WriteFile(t, "sink.yaml", config))
			master, replica := cluster.serversOf("liana:changes:0")
			c := replica.NewClient()
			defer c.Close()
			// Each step writes a like, and reads counts that the in-process cache does not hold yet.
			var steps uint64
			step := func() {
				steps++
				d.addLike(steps, 1)
				req := &pb.BatchCountEdgesRequest{Lists: []*pb.ListKind{{Type: "like", Direction: pb.Direction_IN}}}
				for id := range uint64(20) {
					req.Vertices = req.Vertices.Append(note(20*steps + id))
				}
				if _, err := retryRead(d, d.graph.BatchCountEdges, req); err != nil {
					t.Fatal(err)
				}
			}
			poll.Until(t, "the replica has the stream and cache entries", func() bool {
				step()
				return len(c.Keys(t.Context(), "liana:changes:0").Val()) > 0 &&
					len(c.Keys(t.Context(), "l3*").Val()) > 0
			})

			if fault == "kill" {
				master.Kill()
			} else {
				master.Pause(t)
			}
			poll.Until(t, "the replica is promoted", func() bool {
				step()
				return c.InfoMap(t.Context(), "replication").Item("Replication", "role") == "master"
			})
			promoted := time.Now()
			// Only cache entries have an expiration time, and only reads store them.
			sizes := func() map[string]int64 {
				var keys, entries int64
				_, _ = fmt.Sscanf(c.InfoMap(t.Context(), "keyspace").Item("Keyspace", "db0"), "keys=%d,expires=%d",
					&keys, &entries)
				return map[string]int64{"the sink": c.XLen(t.Context(), "liana:changes:0").Val(), "the cache": entries}
			}
			waiting := sizes()
			poll.Until(t, "the sink and the cache use the new master", func() bool {
				step()
				for user, size := range sizes() {
					if before, ok := waiting[user]; ok && size > before {
						t.Logf("%s used the new master after %v", user, time.Since(promoted).Round(10*time.Millisecond))
						delete(waiting, user)
					}
				}
				if len(waiting) > 0 && time.Since(promoted) > 30*time.Second {
					t.Fatalf("the new master has not received the writes of %v", waiting)
				}
				return len(waiting) == 0
			})
		})
	}
}

// serversOf returns the master that holds a key, and its replica.
func (c *redisCluster) serversOf(key string) (master, replica *redistest.Server) {
	client := c.servers[0].NewClient()
	defer client.Close()
	slot := int(client.ClusterKeySlot(c.t.Context(), key).Val())
	var nodes []redis.ClusterNode
	poll.Until(c.t, "the master has a replica", func() bool {
		for _, s := range c.servers { // Redis lists a replica only after it has received a write.
			tryRedisCommand(s, "set", "{"+key+"}probe", "")
		}
		//lint:ignore SA1019 The cluster client under test reads the same table.
		for _, r := range client.ClusterSlots(c.t.Context()).Val() {
			if r.Start <= slot && slot <= r.End {
				nodes = r.Nodes
			}
		}
		return len(nodes) > 1
	})
	byAddr := map[string]*redistest.Server{}
	for _, s := range c.servers {
		byAddr[s.Addr] = s
	}
	return byAddr[nodes[0].Addr], byAddr[nodes[1].Addr]
}
