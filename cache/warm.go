package cache

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/lianadb/liana/graph"
)

// warmBatch is the number of cache entries that Warm loads in one batch.
const warmBatch = MaxLists

// Positions returns the position of each slot's last change. It omits slots whose leader did not
// respond.
func Positions(ctx context.Context, leaders Leaders, slots []graph.Slot) (map[graph.Slot]graph.Position, error) {
	var mu sync.Mutex
	at := make(map[graph.Slot]graph.Position, len(slots))
	err := leaders.Poll(ctx, slots, func(s graph.Slot, p, _ graph.Position) {
		mu.Lock()
		defer mu.Unlock()
		at[s] = p
	})
	mu.Lock() // A late Poll callback may still write to the map.
	defer mu.Unlock()
	return maps.Clone(at), err
}

// Warm loads keys into tier in order and returns the number of entries that are now cached. It
// skips keys whose shard has no leader and entries that the tier declines to cache.
func Warm(ctx context.Context, leaders Leaders, tier Source, keys []Key) (warm int, err error) {
	slots := map[graph.Slot]bool{}
	for _, k := range keys {
		slots[k.Slot] = true
	}

	at, err := Positions(ctx, leaders, slices.Sorted(maps.Keys(slots)))
	if err != nil {
		return 0, err
	}

	var reqs []Request
	for _, k := range keys {
		if p, ok := at[k.Slot]; ok {
			reqs = append(reqs, Request{Key: k, Min: p})
		}
	}

	for batch := range slices.Chunk(reqs, warmBatch) {
		got := make([]Entry, len(batch))
		if err := tier.Load(ctx, batch, got); err != nil {
			return warm, err
		}

		for i := range got {
			if !got[i].IsZero() {
				warm++
			}
		}
	}

	return warm, nil
}
