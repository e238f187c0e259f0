package rediscache

import (
	"testing"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// The guide empties the cache by deleting the keys that match this pattern, which spares the other data in Redis.
func TestKeyPatternSelectsOnlyTheCache(t *testing.T) {
	const pattern, stream = layout.KeyVersion + "{*", "liana:changes:0"
	ctx, client := t.Context(), clientOf(t, redistest.Start(t))
	must(t, client.Do(ctx, "XADD", stream, "*", "event", "1").Err())

	m, c := cachetest.NewModel(16), deadlineConn{newRedisConn(client)}
	tier, f := stack(m, c, newRedisConn(client))
	v := cachetest.Like(1).Vertex
	isCached := func() bool {
		feed(f)(t)
		reqs := []cache.Request{{Key: cache.CountsKey(m.SlotOf(v), v), Min: m.Last(m.SlotOf(v))}}
		got := make([]cache.Entry, 1)
		must(t, tier.Load(ctx, reqs, got))
		return !got[0].IsZero() && got[0].Origin != cache.FromStorage
	}
	if isCached() || !isCached() {
		t.Fatal("the first read did not fill the cache")
	}

	keys, err := client.Keys(ctx, pattern).Result()
	must(t, err)
	must(t, client.Unlink(ctx, keys...).Err())

	if isCached() {
		t.Error("the entry is still served")
	}
	if n, err := client.XLen(ctx, stream).Result(); err != nil || n != 1 {
		t.Errorf("the stream of the sink has %d entries and the error %v, want 1", n, err)
	}
}
