package node_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// cachedNote is a note whose likes two nodes read through the same Redis. They keep no copies of counts, because a
// count with a copy never reaches Redis.
type cachedNote struct {
	t     *testing.T
	redis *redis.Client
	nodes []feedNode
	likes int
}

func startCachedNote(t *testing.T, configureGateway func(*node.Config)) *cachedNote {
	server := redistest.Start(t)
	n := &cachedNote{t: t, redis: server.NewClient()}
	t.Cleanup(func() { _ = n.redis.Close() })

	first := startFeedNode(t, func(c *node.Config) {
		c.Redis.Addrs = server.Addr
		c.Cache.MaxCountCopies = 0
	})
	n.nodes = []feedNode{first, startFeedNode(t, func(c *node.Config) {
		c.Redis.Addrs = server.Addr
		c.Cache.MaxCountCopies = 0
		c.Cluster.Roles = node.RoleGateway
		c.Cluster.Join = first.Info().PeerAddr
		configureGateway(c)
	})}
	return n
}

func (n *cachedNote) addLikes(count int) {
	for range count {
		n.likes++
		user := strconv.Itoa(n.likes)
		like := &pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: user, DstType: "note", DstId: "7"}
		untilSuccess(n.t, func() error {
			_, err := n.nodes[0].MutateEdges(n.t.Context(), &pb.MutateEdgesRequest{Mutations: []*pb.Mutation{like}})
			return err
		})
	}
}

// check returns an error unless a node returns the right count.
func (n *cachedNote) check(from feedNode) error {
	req := &pb.CountEdgesRequest{Vertex: feedVertex("note:7"), Type: "like", Direction: pb.Direction_IN}
	resp, err := from.CountEdges(n.t.Context(), req)
	if err == nil && int(resp.GetCount()) != n.likes {
		return fmt.Errorf("got %d likes, want %d", resp.GetCount(), n.likes)
	}
	return err
}

// awaitEntry reads the count until Redis has an entry whose key differs from old, and returns that key.
func (n *cachedNote) awaitEntry(from feedNode, old string) (key string) {
	n.t.Helper()
	poll.Until(n.t, "Redis has a new entry", func() bool {
		if n.check(from) != nil {
			return false
		}
		for _, key = range n.redis.Keys(n.t.Context(), "*").Val() {
			if isHeader := strings.Contains(key, "}:"); !isHeader && key != old {
				return true
			}
		}
		return false
	})
	return key
}

func TestAuditDiscardsWrongEntryEverywhere(t *testing.T) {
	n := startCachedNote(t, func(*node.Config) {})
	n.addLikes(10)
	key := n.awaitEntry(n.nodes[0], "")
	old := n.redis.Get(t.Context(), key).Val()

	n.addLikes(10)
	poll.Until(t, "Redis has the new likes", func() bool {
		value := n.redis.Get(t.Context(), key).Val()
		return len(value) == len(old) && value[8:] != old[8:]
	})
	if err := n.redis.Set(t.Context(), key, old, 0).Err(); err != nil {
		t.Fatal(err)
	}

	// Both nodes copy the old entry, unless an audit has found it by then.
	n.addLikes(1)
	for range 100 {
		for _, from := range n.nodes {
			_ = n.check(from)
		}
	}

	n.awaitEntry(n.nodes[0], key)
	for _, from := range n.nodes {
		poll.UntilSuccess(t, "the count is right", func() error { return n.check(from) })
	}
}

func TestCorruptEntryIsDiscarded(t *testing.T) {
	n := startCachedNote(t, func(c *node.Config) { c.Cache.MemoryPercent = 0 }) // Each read goes to Redis.
	n.addLikes(3)
	key := n.awaitEntry(n.nodes[0], "")
	if err := n.redis.Append(t.Context(), key, "x").Err(); err != nil {
		t.Fatal(err)
	}
	n.awaitEntry(n.nodes[1], key)
}
