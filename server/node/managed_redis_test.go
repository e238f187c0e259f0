package node_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// Google's Memorystore has no CLIENT command. A cluster on Azure announces IP addresses, which its certificate lacks.
func TestCacheAndSinkWithManagedRedis(t *testing.T) {
	t.Run("without CLIENT", func(t *testing.T) {
		server := redistest.Start(t, "--rename-command", "CLIENT", "")
		checkCacheAndSink(t, node.RedisConfig{Addrs: server.Addr}, server)
	})

	t.Run("cluster", func(t *testing.T) {
		opts, cert := redistest.WithCertificate(t, "localhost")
		servers := redistest.StartCluster(t, opts)
		checkCacheAndSink(t, node.RedisConfig{
			Addrs:   "localhost:" + servers[0].Port,
			Cluster: true,
			TLS:     node.ClientTLSConfig{Enabled: true, CA: cert},
		}, servers...)
	})

	t.Run("sentinel", func(t *testing.T) {
		opts, cert := redistest.WithCertificate(t, "localhost")
		master := redistest.StartWith(t, opts)
		opts.Args = append(opts.Args, "--sentinel")
		opts.Config = []string{"sentinel monitor liana 127.0.0.1 " + master.Port + " 1"}
		checkCacheAndSink(t, node.RedisConfig{
			Addrs:          "localhost:" + redistest.StartWith(t, opts).Port,
			SentinelMaster: "liana",
			TLS:            node.ClientTLSConfig{Enabled: true, CA: cert},
		}, master)
	})
}

// checkCacheAndSink waits until the servers have a cached count and a stream of changes.
func checkCacheAndSink(t *testing.T, config node.RedisConfig, servers ...*redistest.Server) {
	n := startFeedNode(t, func(c *node.Config) {
		c.Redis = config
		c.Sink.Redis = config

		// A count that the node has in its own memory never reaches Redis.
		c.Cache.MaxCountCopies = 0
		c.Cache.MemoryPercent = 0
	})
	note := &cachedNote{t: t, nodes: []feedNode{n}}
	note.addLikes(1)

	hasKey := func(kind string, matches func(key string) bool) bool {
		return slices.ContainsFunc(servers, func(server *redistest.Server) bool {
			client := server.NewClient()
			defer client.Close()
			keys, _ := client.ScanType(t.Context(), 0, "*", 100_000, kind).Val()
			return slices.ContainsFunc(keys, matches)
		})
	}
	isEntry := func(key string) bool { return strings.HasPrefix(key, "l3{") && !strings.Contains(key, "}:") }
	isStream := func(key string) bool { return strings.HasPrefix(key, "liana:changes:") }

	poll.Until(t, "the cache has an entry", func() bool { return note.check(n) == nil && hasKey("string", isEntry) })
	poll.Until(t, "the sink has a stream", func() bool { return hasKey("stream", isStream) })
}
