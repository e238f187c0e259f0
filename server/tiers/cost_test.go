package tiers

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/proto/clocktest"
)

// noReplicas is the store of a gateway.
type noReplicas struct{ router.Local }

func (noReplicas) IsLeader(uint32) bool      { return false }
func (noReplicas) LeaderOf(uint32) string    { return "" }
func (noReplicas) CanServeStale(uint32) bool { return false }

// newGateway returns storage that has each shard on a node of its own, and counts the requests to those nodes.
func newGateway(t testing.TB, shards int) (_ *Storage, requests *atomic.Int64) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = shards })
	requests = new(atomic.Int64)
	return NewStorage(router.New(router.Config{
		Local: noReplicas{node.Store}, Self: "gateway",
		Replicas: func(shard uint32) []string { return []string{fmt.Sprint("node", shard)} },
		Service: func(string) (router.Service, error) {
			requests.Add(1)
			return node.Store, nil
		},
	})), requests
}

// countingSource counts the calls to a tier.
type countingSource struct {
	cache.Source
	loads atomic.Int64
}

func (s *countingSource) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	s.loads.Add(1)
	return s.Source.Load(ctx, reqs, got)
}

func TestMessagesOfHitDoNotGrowWithShards(t *testing.T) {
	for _, shards := range []int{1, 8} {
		clocktest.Run(t, func(t *testing.T) {
			storage, requests := newGateway(t, shards)
			tier := &countingSource{Source: cache.NewMemoryTier(storage, cache.NewTopK(100), storetest.NewCache(1<<20))}
			follower := cache.NewLogFollower(storage, time.Second, 0)
			go follower.Run(t.Context(), func(err error) { t.Error(err) })
			reader := cache.NewReader(storage, tier, follower)
			read := func(first, notes uint64) {
				var qs []graph.Lookup
				for i := range notes {
					list := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: first + i}, Type: 1, Dir: graph.In}
					qs = append(qs, graph.Lookup{Kind: graph.LookupCount, List: list})
				}
				results := make([]graph.LookupResult, notes)
				_, err := reader.Lookup(t.Context(), graph.ReadOptions{}, qs, graph.AllTime(), results)
				must(t, err)
			}
			for range 3 {
				read(1, 100)
				time.Sleep(110 * time.Millisecond)
			}
			wantRequests := func(what string, want int) {
				t.Helper()
				if got := requests.Swap(0); got != int64(want) {
					t.Errorf("%d shards: %s took %d requests to storage, want %d", shards, what, got, want)
				}
			}
			requests.Store(0)
			tier.loads.Store(0)
			const pages = 100
			for range pages {
				read(1, 100)
			}
			wantRequests("hits", 0)
			if got := tier.loads.Load(); got != pages {
				t.Errorf("%d shards: %d pages took %d calls to the cache, want one each", shards, pages, got)
			}
			time.Sleep(time.Second)
			wantRequests("a second of polls", 4*shards)
			read(1000, 1)
			time.Sleep(50 * time.Millisecond)
			wantRequests("a miss in a shard that is followed", 1)
		})
	}
}

// BenchmarkPoll measures a poll of all slots on both the gateway and the leaders, without the network.
func BenchmarkPoll(b *testing.B) {
	storage, _ := newGateway(b, 4)
	follower := cache.NewLogFollower(storage, time.Hour, 0)
	qs := make([]graph.Lookup, 2*graph.NumSlots)
	for i := range qs {
		qs[i] = graph.Lookup{Kind: graph.LookupExists, List: graph.ListKey{Vertex: graph.Vertex{ID: uint64(i)}}}
	}
	reader := cache.NewReader(storage, storage, follower)
	reader.MayContain(b.Context(), graph.ReadOptions{}, qs, make([]graph.LookupResult, len(qs)))
	b.ReportAllocs()
	for b.Loop() {
		if err := follower.PollOnce(b.Context()); err != nil {
			b.Fatal(err)
		}
	}
}
