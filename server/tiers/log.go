package tiers

import (
	"context"
	"fmt"
	"sync"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
)

// Log implements cache.Log for the local store. After a shard is split, reads of its change log fail until
// the caller gets the new slot ranges from LeaderShards. Otherwise the caller would keep marking the moved
// slots as up to date in Redis, although their changes now go to the new shard's log.
type Log struct {
	graph *store.Store

	mu          sync.Mutex
	descriptors map[uint32]graph.ShardDescriptor
}

var _ cache.Log = (*Log)(nil)

// NewLog returns a Log that reads from g.
func NewLog(g *store.Store) *Log {
	return &Log{graph: g, descriptors: map[uint32]graph.ShardDescriptor{}}
}

// LeaderShards implements cache.Log.
func (l *Log) LeaderShards() []cache.Shard {
	descriptors := l.graph.Replicas.LeaderShards()
	leading := make(map[uint32]graph.ShardDescriptor, len(descriptors))
	var out []cache.Shard
	for _, c := range descriptors {
		b, err := l.graph.ChangeBounds(c.Shard)
		if err != nil {
			continue
		}
		leading[c.Shard] = c
		out = append(out, cache.Shard{ID: c.Shard, Timeline: b.Timeline, First: c.First, Last: c.Last})
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.descriptors = leading
	return out
}

// Bounds implements cache.Log.
func (l *Log) Bounds(shard uint32) (cache.Bounds, error) {
	b, err := l.graph.ChangeBounds(shard)
	if err != nil {
		return cache.Bounds{}, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if c, ok := l.descriptors[shard]; !ok || b.Descriptor == nil || *b.Descriptor != c {
		return cache.Bounds{}, fmt.Errorf("the range of hash slots owned by shard %d has changed", shard)
	}
	return cache.Bounds{First: b.Floor + 1, Last: b.Last}, nil
}

// Changes implements cache.Log.
func (l *Log) Changes(ctx context.Context, shard uint32, after uint64, limit int, emit func(*cache.Change)) (uint64, error) {
	through, err := l.graph.ReadChanges(ctx, shard, after, limit, func(c *graph.Change) {
		if converted, ok := convertChange(c); ok {
			emit(&converted)
		}
	})
	if err != nil {
		return through, err
	}
	// Check that the shard was not split during the read. One check afterward is enough, because a
	// shard's slot range can only shrink.
	if _, err := l.Bounds(shard); err != nil {
		return after, err
	}
	return through, nil
}

// convertChange converts a change log record. It returns false if the cache should ignore it.
func convertChange(c *graph.Change) (out cache.Change, ok bool) {
	switch c.Kind {
	case graph.CounterChanged:
		return convertCounterChange(c), true
	case graph.SlotsMoved:
		return out, false // This records a split, which Log.Bounds already reports as an error.
	}
	out = cache.Change{
		Number: c.Position, Slot: graph.SlotOf(c.List.Vertex), List: c.List,
		Edge: cache.Edge{Time: c.Edge.Time, Peer: c.Edge.Peer}, HasProps: len(c.Edge.Props) > 0,
	}
	if c.Repair { // The cached list may or may not have the edge.
		out.Kind = cache.SlotInvalidated
		return out, true
	}
	switch c.Kind {
	case graph.EdgeAdded:
		out.Kind = cache.EdgeAdded
	case graph.EdgeDeleted:
		out.Kind = cache.EdgeDeleted
	case graph.EdgeUpdated:
		out.Kind, out.Old = cache.EdgeUpdated, cache.Edge{Time: c.OldTime, Peer: c.Edge.Peer}
	default:
		out.Kind = cache.SlotInvalidated // After a list repair or an unknown change, invalidate the slot.
	}
	return out, true
}

func convertCounterChange(c *graph.Change) cache.Change {
	if c.Counter.Key != "" {
		return cache.Change{Kind: cache.UncachedChange, Number: c.Position, Slot: graph.SlotOfKey(c.Counter.Key)}
	}
	out := cache.Change{
		Kind: cache.MetricSet, Number: c.Position, Slot: graph.SlotOf(c.Counter.Vertex),
		List: graph.ListKey{Vertex: c.Counter.Vertex}, Metric: c.Counter.Metric, Value: cache.FieldOf(c.Value),
	}
	switch {
	case c.Deleted:
		out.Kind = cache.MetricDeleted
	case c.ExpireAt != 0:
		out.Value = cache.Unknown
	}
	return out
}
