package tiers

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/rediscache"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/server/testenv/redistest"
)

const fedSchema = `
vertices: [{name: user}]
edges:
  - {name: react, from: user, to: user, labels: many}
  - {name: rate, from: user, to: user, labels: one, max_out_degree: 3}
  - {name: friend, from: user, to: user, labels: many, symmetric: true}
`

const fedUsers = 6

// storeLog implements rediscache.Log.
type storeLog struct {
	*store.Reader
	*replica.Set
}

// fedCache is a Redis cache of a real store. It loads each entry once, so only the feeder can keep it correct.
type fedCache struct {
	t       *testing.T
	node    *storetest.Node
	storage *Storage
	feeder  *rediscache.Feeder
	tier    *rediscache.Tier
	memory  *cache.MemoryTier
	types   []graph.EdgeType
	lists   []graph.ListKey
}

func newFedCache(t *testing.T, now func() time.Time) *fedCache {
	schema, err := graph.ParseSchema([]byte(fedSchema))
	must(t, err)
	node := storetest.NewNode(t, true, func(c *store.Config) {
		c.Schema = schema
		c.Shards = 3
		c.Now = now
	})
	client := redistest.Start(t).NewClient()
	t.Cleanup(func() { client.Close() })

	c := &fedCache{t: t, node: node, storage: NewStorage(node.Router())}
	log := storeLog{node.Store.Reader, node.Store.Replicas}
	c.feeder = rediscache.NewFeeder(rediscache.FeederConfig{Timeout: time.Minute}, client, log)
	c.tier = rediscache.NewTier(
		rediscache.TierConfig{Timeout: time.Minute, LoadTimeout: time.Minute}, client, c.storage)
	t.Cleanup(c.tier.Close)
	c.memory = cache.NewMemoryTier(c.tier, cache.NewTopK(8), storetest.NewCache(8<<20))

	for _, def := range schema.EdgeTypes() {
		c.types = append(c.types, def.ID)
		for id := range uint64(fedUsers) {
			c.lists = append(c.lists, def.ForwardList(id))
			if !def.Symmetric {
				c.lists = append(c.lists, def.InverseList(id))
			}
		}
	}
	return c
}

// check waits until the cache agrees with storage. Jobs and expiry change inverse edges in the background.
func (c *fedCache) check(step string) {
	c.t.Helper()
	poll.UntilSuccess(c.t, "the cache matches storage after "+step, func() error {
		return errors.Join(c.feeder.Sync(c.t.Context()), c.compareEntries(), c.compareReads(c.tier),
			c.compareReads(c.memory))
	})

	// The script deletes an entry that contradicts a change, and loading it again would hide the error.
	if got, want := c.tier.Stats().Fills.Load(), uint64(fedUsers+len(c.lists)); got != want {
		c.t.Fatalf("after %s: got %d fills, want %d", step, got, want)
	}
}

func (c *fedCache) compareEntries() error {
	var reqs []cache.Request
	for _, l := range c.lists {
		slot := graph.SlotOf(l.Vertex)
		reqs = append(reqs,
			cache.Request{Key: cache.CountsKey(slot, l.Vertex)}, cache.Request{Key: cache.NewestEdgesKey(slot, l)})
	}

	cached, stored := make([]cache.Entry, len(reqs)), make([]cache.Entry, len(reqs))
	must(c.t, c.tier.Load(c.t.Context(), reqs, cached))
	must(c.t, c.storage.Load(c.t.Context(), reqs, stored))
	for i := range reqs {
		if err := cached[i].Verify(&stored[i]); err != nil {
			return fmt.Errorf("%v: %w", reqs[i].Key, err)
		}
	}
	return nil
}

// compareReads compares lookups through source with those of storage, which do not depend on fills.
func (c *fedCache) compareReads(source cache.Source) error {
	var qs []graph.Lookup
	for _, l := range c.lists {
		qs = append(qs,
			graph.Lookup{Kind: graph.LookupCount, List: l, Key: "a"},
			graph.Lookup{Kind: graph.LookupCount, List: l, Key: "z"},
			graph.Lookup{Kind: graph.LookupTopLabels, List: l, Limit: 2},
			graph.Lookup{Kind: graph.LookupNewest, List: l, Key: "b", Limit: 2})
		if l.Dir == graph.Out {
			qs = append(qs, graph.Lookup{Kind: graph.LookupEdge, List: l, Neighbor: fedUsers - 1})
		}
	}

	ctx, follower := c.t.Context(), cache.NewLogFollower(c.storage, time.Hour, 0)
	reader := cache.NewReader(c.storage, source, follower)
	want, got := make([]graph.LookupResult, len(qs)), make([]graph.LookupResult, len(qs))
	for _, results := range [][]graph.LookupResult{want, got} { // Storage serves the reads before the first poll.
		_, err := reader.Lookup(ctx, graph.ReadOptions{}, qs, graph.AllTime(), results)
		must(c.t, err)
		must(c.t, follower.PollOnce(ctx))
	}

	for i := range qs {
		if fmt.Sprint(got[i]) != fmt.Sprint(want[i]) {
			return fmt.Errorf("%+v: got %v, want %v", qs[i], got[i], want[i])
		}
	}
	return nil
}

// mutate applies op to random edges. The store may reject some of the mutations, for example by the degree limit.
func (c *fedCache) mutate(r *rand.Rand, op graph.Op, expireAt int64) {
	var ms []graph.Mutation
	for range 40 {
		src := r.Uint64N(fedUsers)
		m := graph.Mutation{
			Op: op, Type: c.types[r.IntN(len(c.types))], Src: src, Dst: (src + 1 + r.Uint64N(fedUsers-1)) % fedUsers,
		}

		a := edgelist.Attributes{Labels: [][]string{nil, {"a"}, {"b"}, {"c"}}[r.IntN(4)], ExpireAt: expireAt}
		if op != graph.OpDelete {
			a.Data = []byte([]string{"", "{}", `{"text":"This is too long to be cached."}`}[r.IntN(3)])
		}
		m.Props = a.Encode()
		ms = append(ms, m)
	}

	results, _, err := c.storage.Mutate(c.t.Context(), ms, graph.WaitBoth)
	must(c.t, err)
	if !slices.ContainsFunc(results, func(r graph.MutationResult) bool { return r.Outcome == graph.Changed }) {
		c.t.Fatalf("operation %d changed nothing: %v", op, results)
	}
}

func (c *fedCache) runJob(op graph.VertexOp, v graph.Vertex) {
	_, err := storetest.VertexJob(c.t.Context(), c.storage, graph.JobRequest{Op: op, Vertex: v})
	must(c.t, err)

	poll.Until(c.t, "the job ends", func() bool {
		job, err := storetest.VertexJob(c.t.Context(), c.storage, graph.JobRequest{Op: graph.VertexGet, Vertex: v})
		return err == nil && !job.Running()
	})
}

func (c *fedCache) hasExpiringEdge(l graph.ListKey) bool {
	edges := c.node.List(graph.ListQuery{List: l, Window: graph.AllTime()})
	return slices.ContainsFunc(edges, func(e edgelist.Edge) bool {
		return edgelist.ParseAttributes(e.Props).ExpireAt != 0
	})
}

func TestChangeLogMaintainsLabelsAndAttributes(t *testing.T) {
	var skipped atomic.Int64
	c := newFedCache(t, func() time.Time { return time.Now().Add(time.Duration(skipped.Load())) })
	r := rand.New(rand.NewPCG(1, 1))
	c.check("loading")

	ops := []graph.Op{graph.OpAdd, graph.OpToggle, graph.OpUpdate, graph.OpDelete, graph.OpUpsert}
	for _, op := range slices.Repeat(ops, 2) {
		c.mutate(r, op, 0)
		c.check(fmt.Sprint("operation ", op))
	}

	c.mutate(r, graph.OpUpsert, time.Now().Add(time.Hour).UnixMicro())
	for _, op := range []graph.VertexOp{graph.VertexHide, graph.VertexUnhide, graph.VertexDelete} {
		c.runJob(op, graph.Vertex{Type: c.lists[0].Vertex.Type, ID: 3})
		c.check(fmt.Sprint("job ", op))
	}

	skipped.Store(int64(time.Hour))
	poll.Until(t, "the edges expire", func() bool { return !slices.ContainsFunc(c.lists, c.hasExpiringEdge) })
	c.check("expiry")

	for i, labels := range []string{"abcdefghijklm", "nopqrstuvwxyz"} {
		props := edgelist.Attributes{Labels: strings.Split(labels, "")}.Encode()
		c.node.Mutate(graph.Mutation{Op: graph.OpUpsert, Type: c.types[0], Src: uint64(i), Dst: 3, Props: props})
	}
	c.check("adding too many labels")

	must(t, c.compareReads(c.storage)) // New entries must have the same results as maintained ones.
	if c.memory.Stats().Hits.Load() == 0 {
		t.Error("the memory tier had no hits")
	}
}
