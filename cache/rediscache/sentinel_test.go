package rediscache

import (
	"context"
	"fmt"
	"net"
	"sync"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/server/testenv/redistest"
)

const sentinelMaster = "liana"

// startSentinels starts a master, its replica and three sentinels that watch them.
func startSentinels(t *testing.T) (pair [2]*redistest.Server, o redis.UniversalOptions) {
	t.Helper()
	pair[0] = redistest.Start(t)
	pair[1] = redistest.Start(t, "--replicaof", "127.0.0.1 "+pair[0].Port, "--repl-diskless-sync-delay", "0")
	o.MasterName = sentinelMaster
	for range 3 {
		s := redistest.StartWith(t, redistest.Options{Args: []string{"--sentinel"}, Config: []string{
			fmt.Sprintf("sentinel monitor %s 127.0.0.1 %s 2", sentinelMaster, pair[0].Port),
			fmt.Sprintf("sentinel down-after-milliseconds %s 500", sentinelMaster),
			fmt.Sprintf("sentinel failover-timeout %s 3000", sentinelMaster),
		}})
		o.Addrs = append(o.Addrs, s.Addr)
	}
	watch := redis.NewSentinelClient(&redis.Options{Addr: o.Addrs[0]})
	t.Cleanup(func() { watch.Close() })
	poll.UntilSuccess(t, "the sentinels know each other and the replica", func() error {
		replicas, err := watch.Replicas(context.Background(), sentinelMaster).Result()
		if err != nil {
			return err
		}
		others, err := watch.Sentinels(context.Background(), sentinelMaster).Result()
		if err == nil && (len(replicas) != 1 || replicas[0]["master-link-status"] != "ok" || len(others) != 2) {
			err = fmt.Errorf("%d replicas, %d other sentinels", len(replicas), len(others))
		}
		return err
	})
	return pair, o
}

// isMaster returns an error unless the sentinels consider s the master.
func isMaster(s *redistest.Server, o redis.UniversalOptions) error {
	watch := redis.NewSentinelClient(&redis.Options{Addr: o.Addrs[1]})
	defer watch.Close()
	at, err := watch.GetMasterAddrByName(context.Background(), sentinelMaster).Result()
	if err == nil && net.JoinHostPort(at[0], at[1]) != s.Addr {
		err = fmt.Errorf("the master is %v", at)
	}
	return err
}

// Sentinel first replaces a hanging master, which later returns, and then a killed one. Reads must
// stay correct, and Redis must be used again after each failover.
func TestOracleOnSentinelFailovers(t *testing.T) {
	pair, opts := startSentinels(t)
	dial := func(change ...func(*redis.UniversalOptions)) redis.UniversalClient {
		return newClient(t, opts, change...)
	}
	ctx, stop := context.WithCancel(context.Background())
	var running, clients sync.WaitGroup
	defer running.Wait()
	defer stop()
	o := startOracle(t, ctx, &running, dial)
	working, end := context.WithCancel(ctx)
	defer clients.Wait()
	defer end()
	for i := range uint64(4) {
		clients.Go(func() { o.client(working, i) })
	}
	waitForHits := func(desc string) {
		t.Helper()
		from := make([]uint64, len(o.tiers))
		for i, tier := range o.tiers {
			from[i] = tier.Stats().Hits.Load()
		}
		poll.UntilSuccess(t, desc, func() error {
			for i, tier := range o.tiers {
				if n := tier.Stats().Hits.Load() - from[i]; n < 50 {
					return fmt.Errorf("gateway %d: %d hits", i, n)
				}
			}
			return nil
		})
	}
	waitForHits("Redis is used")
	pair[0].Pause(t)
	poll.UntilSuccess(t, "the replica is promoted", func() error { return isMaster(pair[1], opts) })
	waitForHits("Redis is used after the failover")
	pair[0].Resume(t)
	old := clientOf(t, pair[0])
	poll.UntilSuccess(t, "the old master is demoted", func() error {
		role, err := old.Do(ctx, "role").Slice()
		if err == nil && (role[0] != "slave" || role[3] != "connected") {
			err = fmt.Errorf("role is %v", role)
		}
		return err
	})
	waitForHits("Redis is used with the old master back")
	pair[1].Kill()
	poll.UntilSuccess(t, "the old master is promoted again", func() error { return isMaster(pair[0], opts) })
	waitForHits("Redis is used after the second failover")
	o.waitUntilCached(ctx, dial())
	end()
	clients.Wait()
	if t.Failed() {
		return
	}
	o.verifyWhenIdle(ctx, dial())
	if _, _, failed, _ := o.totals(); failed == 0 {
		t.Error("the run did not exercise all expected paths; see the logged totals")
	}
}
