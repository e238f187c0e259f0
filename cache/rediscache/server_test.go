package rediscache

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"go.uber.org/goleak"

	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/server/testenv/redistest"
)

var poll = polltest.Poller{Interval: 10 * time.Millisecond, Timeout: time.Minute}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// clientOf returns a client for s. The given functions modify its options.
func clientOf(t testing.TB, s *redistest.Server, change ...func(*redis.UniversalOptions)) redis.UniversalClient {
	return newClient(t, redis.UniversalOptions{Addrs: []string{s.Addr}}, change...)
}

// dialerOf returns a function that calls clientOf.
func dialerOf(t testing.TB, s *redistest.Server) func(...func(*redis.UniversalOptions)) redis.UniversalClient {
	return func(change ...func(*redis.UniversalOptions)) redis.UniversalClient { return clientOf(t, s, change...) }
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
	servers []*redistest.Server
}

func startCluster(t testing.TB) *cluster {
	t.Helper()
	opts := redistest.Options{Args: []string{"--cluster-node-timeout", "2000"}}
	return &cluster{servers: redistest.StartCluster(t, opts)}
}

func (c *cluster) options() redis.UniversalOptions {
	o := redis.UniversalOptions{IsClusterMode: true}
	for _, s := range c.servers {
		o.Addrs = append(o.Addrs, s.Addr)
	}
	return o
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
