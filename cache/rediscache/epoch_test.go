package rediscache

import (
	"bytes"
	"testing"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/kv/epoch"
)

// The sides of a recovery share one Redis server, and have different changes at the same positions.
func TestEpochsDoNotShareEntries(t *testing.T) {
	redis, list := newModelRedis(), cachetest.Like(1)
	for i, e := range []epoch.Epoch{{}, {Number: 1, ID: 1}, {Number: 1, ID: 2}} {
		m := cachetest.NewModel(4)
		m.Apply(cachetest.Set(list.Vertex, 1, cache.Field(10+i)))
		cfg := testTierConfig()
		cfg.Epoch = e
		tier := newTier(cfg, redis, m)
		must(t, newFeeder(FeederConfig{Epoch: e}, redis, m).Sync(t.Context()))

		requests := []cache.Request{{Key: cache.CountsKey(1, list.Vertex), Min: m.Last(1)}}
		for range 2 {
			got := make([]cache.Entry, 1)
			must(t, tier.Load(t.Context(), requests, got))
			if want := m.Entry(&requests[0].Key).Counts; !bytes.Equal(got[0].Counts.Bytes, want.Bytes) {
				t.Errorf("epoch %v reads %v, want %v", e, got[0].Counts.Fields(), want.Fields())
			}
		}
		if hits := tier.Stats().Hits.Load(); hits != 1 {
			t.Errorf("epoch %v has %d hits, want 1", e, hits)
		}
	}
}
