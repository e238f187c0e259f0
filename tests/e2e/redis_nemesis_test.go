package e2e

import (
	"context"
	"fmt"
	"math/rand"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/server/testenv/redistest"
)

// redisNemesis is a kind of Redis or network fault. inject starts the fault, waits and ends it.
type redisNemesis struct {
	name   string
	inject func(w *redisFaultEnv, rng *rand.Rand)
}

// redisFaultEnv holds the Redis servers and the nodes that use them.
type redisFaultEnv struct {
	nodes   *testCluster
	servers []*redistest.Server
	cluster *redisCluster // nil for a standalone server
}

// redisNemeses returns the faults that apply to any Redis deployment.
func redisNemeses() []redisNemesis {
	return []redisNemesis{
		{"kill", killRedis}, {"pause", pauseRedis},
		{"partition a server", partitionRedis}, {"partition a node", partitionNodeFromRedis},
		{"delayed replies", delayReplies}, {"dropped replies", dropReplies},
		{"slow", slowRedis}, {"flush", flushRedis}, {"flush scripts", flushScripts}, {"evict", forceEvictions},
	}
}

// clusterNemeses returns the faults that need a replicated Redis Cluster.
func clusterNemeses() []redisNemesis {
	return []redisNemesis{{"fail over", promoteRedisReplica}, {"lose a master", loseMaster}, {"reshard", reshard}}
}

func (env *redisFaultEnv) randomServer(rng *rand.Rand) *redistest.Server {
	return env.servers[rng.Intn(len(env.servers))]
}

// setLinks sets the faults of both directions between the given nodes and servers. The fault proxy
// knows a server by its address.
func (env *redisFaultEnv) setLinks(servers []*redistest.Server, nodes []*clusterNode, requests, replies linkFault) {
	for _, s := range servers {
		for _, n := range nodes {
			env.nodes.proxy.set(n.name, s.Addr, requests)
			env.nodes.proxy.set(s.Addr, n.name, replies)
		}
	}
}

// killRedis kills a server and restarts it without data.
func killRedis(env *redisFaultEnv, rng *rand.Rand) {
	s := env.randomServer(rng)
	s.Kill()
	sleepBetween(rng, 50, 600)
	s.Start(env.nodes.t)
}

func pauseRedis(env *redisFaultEnv, rng *rand.Rand) {
	s := env.randomServer(rng)
	s.Pause(env.nodes.t)
	sleepBetween(rng, 50, 1000)
	s.Resume(env.nodes.t)
}

// partitionRedis partitions a server from all nodes. Their commands arrive after the partition
// heals.
func partitionRedis(env *redisFaultEnv, rng *rand.Rand) {
	s := env.randomServer(rng)
	env.setLinks([]*redistest.Server{s}, env.nodes.nodes, linkFault{blocked: true}, linkFault{blocked: true})
	sleepBetween(rng, 100, 1200)
	env.nodes.proxy.heal()
}

// partitionNodeFromRedis partitions one node from all Redis servers, so that either a gateway
// cannot read from the cache or a storage node cannot push changes to it.
func partitionNodeFromRedis(env *redisFaultEnv, rng *rand.Rand) {
	env.setLinks(env.servers, []*clusterNode{env.nodes.nodes[rng.Intn(len(env.nodes.nodes))]}, linkFault{blocked: true},
		linkFault{blocked: true})
	sleepBetween(rng, 100, 1500)
	env.nodes.proxy.heal()
}

// delayReplies lets commands execute but holds back their replies until the clients have timed out.
func delayReplies(env *redisFaultEnv, rng *rand.Rand) {
	env.setLinks(env.servers, env.nodes.nodes, linkFault{}, linkFault{blocked: true})
	sleepBetween(rng, 100, 1000)
	env.nodes.proxy.heal()
}

// dropReplies repeatedly lets commands execute and then breaks the connection before the reply.
func dropReplies(env *redisFaultEnv, rng *rand.Rand) {
	for range 5 + rng.Intn(15) {
		env.setLinks(env.servers, env.nodes.nodes, linkFault{}, linkFault{dropped: true})
		sleepBetween(rng, 1, 30)
		env.nodes.proxy.heal()
		sleepBetween(rng, 20, 150)
	}
}

// slowRedis delays replies by up to 50 ms.
func slowRedis(env *redisFaultEnv, rng *rand.Rand) {
	for range 5 {
		env.setLinks(env.servers, env.nodes.nodes, linkFault{},
			linkFault{delay: time.Duration(rng.Intn(50)) * time.Millisecond})
		sleepBetween(rng, 50, 400)
	}
	env.nodes.proxy.heal()
}

// flushRedis deletes all keys of random servers.
func flushRedis(env *redisFaultEnv, rng *rand.Rand) {
	for range 1 + rng.Intn(4) {
		tryRedisCommand(env.randomServer(rng), "flushall")
		sleepBetween(rng, 10, 300)
	}
}

func flushScripts(env *redisFaultEnv, rng *rand.Rand) {
	for _, s := range env.servers {
		tryRedisCommand(s, "script", "flush")
		sleepBetween(rng, 1, 50)
	}
}

// forceEvictions makes a server evict random keys, including those that record each slot's log position.
func forceEvictions(env *redisFaultEnv, rng *rand.Rand) {
	s := env.randomServer(rng)
	tryRedisCommand(s, "config", "set", "maxmemory-policy", "allkeys-random")
	for range 10 { // The cache refills between rounds.
		if used := redisMemory(s); used > 0 {
			tryRedisCommand(s, "config", "set", "maxmemory", fmt.Sprint(used-used/50))
		}
		sleepBetween(rng, 20, 150)
		tryRedisCommand(s, "config", "set", "maxmemory", "0")
		sleepBetween(rng, 20, 100)
	}
}

// tryRedisCommand runs a command and ignores errors.
func tryRedisCommand(s *redistest.Server, args ...string) {
	c := s.NewClient()
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	all := make([]any, len(args))
	for i := range args {
		all[i] = args[i]
	}
	_ = c.Do(ctx, all...).Err()
}

// redisMemory returns the server's used memory in bytes, or 0 on error.
func redisMemory(s *redistest.Server) (n int) {
	c := s.NewClient()
	defer c.Close()
	for line := range strings.Lines(c.Info(context.Background(), "memory").Val()) {
		_, _ = fmt.Sscanf(line, "used_memory:%d", &n)
	}
	return n
}

// roles groups the reachable servers by the role that they report.
func (env *redisFaultEnv) roles() (masters, replicas []*redistest.Server) {
	for _, s := range env.servers {
		c := s.NewClient()
		switch role, err := c.Do(context.Background(), "role").Slice(); {
		case err != nil || len(role) == 0:
		case role[0] == "master":
			masters = append(masters, s)
		default:
			replicas = append(replicas, s)
		}
		c.Close()
	}
	return masters, replicas
}

// promoteRedisReplica triggers a failover, with or without the master's cooperation.
func promoteRedisReplica(env *redisFaultEnv, rng *rand.Rand) {
	_, replicas := env.roles()
	if len(replicas) == 0 {
		return
	}
	s := replicas[rng.Intn(len(replicas))]
	how := [][]string{{"cluster", "failover"}, {"cluster", "failover", "force"}, {"cluster", "failover", "takeover"}}
	tryRedisCommand(s, how[rng.Intn(len(how))]...)
	sleepBetween(rng, 500, 1500)
}

// loseMaster kills or pauses a master until its replica takes over, which loses unreplicated
// writes. A paused master briefly still acts as master when it resumes.
func loseMaster(env *redisFaultEnv, rng *rand.Rand) {
	masters, _ := env.roles()
	if len(masters) == 0 {
		return
	}
	s := masters[rng.Intn(len(masters))]
	if rng.Intn(2) == 0 {
		s.Pause(env.nodes.t)
		sleepBetween(rng, 2500, 4000)
		s.Resume(env.nodes.t)
		return
	}
	s.Kill()
	sleepBetween(rng, 2500, 4000)
	s.Start(env.nodes.t)
}

// reshard moves hash slots from one master to another. The failover of an earlier fault can complete
// at any time and makes redis-cli give up, so reshard repairs the cluster and tries again.
func reshard(env *redisFaultEnv, rng *rand.Rand) {
	slots := fmt.Sprint(100 + rng.Intn(300))
	poll.Until(env.cluster.t, "redis-cli has moved the slots", func() bool {
		env.cluster.waitForSlotAgreement()
		masters, _ := env.roles()
		order := rng.Perm(len(masters))
		from, to := redisNodeID(env.cluster.t, masters[order[0]]), redisNodeID(env.cluster.t, masters[order[1]])
		out, err := clusterCLI("reshard", masters[0].Addr, "--cluster-from", from, "--cluster-to", to,
			"--cluster-slots", slots)
		if err != nil {
			env.cluster.t.Logf("redis-cli --cluster reshard: %v: %s", err, out[max(0, len(out)-200):])
		}
		return err == nil
	})
}

// redisNodeID returns the server's Redis Cluster node ID.
func redisNodeID(t *testing.T, s *redistest.Server) string {
	t.Helper()
	c := s.NewClient()
	defer c.Close()
	id, err := c.Do(context.Background(), "cluster", "myid").Text()
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// everyMaster calls do with a client of each master.
func (env *redisFaultEnv) everyMaster(do func(*redis.Client)) {
	masters, _ := env.roles()
	for _, s := range masters {
		c := s.NewClient()
		do(c)
		c.Close()
	}
}
