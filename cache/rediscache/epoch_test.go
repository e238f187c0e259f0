package rediscache

import (
	"bytes"
	"testing"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/epoch"
)

// The sides of a recovery and a restored cluster share one Redis server. They have different changes at the
// same positions.
func TestClustersAndEpochsDoNotShareEntries(t *testing.T) {
	redis, list := newModelRedis(), cachetest.Like(1)
	for i, node := range []graph.Issuer{
		{Cluster: 7},
		{Cluster: 7, Epoch: epoch.Epoch{Number: 1, ID: 1}},
		{Cluster: 7, Epoch: epoch.Epoch{Number: 1, ID: 2}},
		{Cluster: 8},
	} {
		m := cachetest.NewModel(4)
		m.Apply(cachetest.Set(list.Vertex, 1, cache.Field(10+i)))
		cfg := testTierConfig()
		cfg.Cluster, cfg.Epoch = node.Cluster, node.Epoch
		tier := newTier(cfg, redis, m)
		must(t, newFeeder(FeederConfig{Cluster: node.Cluster, Epoch: node.Epoch}, redis, m).Sync(t.Context()))

		requests := []cache.Request{{Key: cache.CountsKey(1, list.Vertex), Min: m.Last(1)}}
		for range 2 {
			got := make([]cache.Entry, 1)
			must(t, tier.Load(t.Context(), requests, got))
			if want := cache.Counts(m.Entry(&requests[0].Key).Data); !bytes.Equal(got[0].Data, want) {
				t.Errorf("%+v reads %v, want %v", node, cache.Counts(got[0].Data).Fields(), want.Fields())
			}
		}
		if hits := tier.Stats().Hits.Load(); hits != 1 {
			t.Errorf("%+v has %d hits, want 1", node, hits)
		}
	}
}
