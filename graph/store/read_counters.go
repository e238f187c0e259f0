package store

import (
	"context"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
)

// readCounter reads one counter. If the counter has expired by the cluster time but not by the
// shard's replicated clock, readCounter first advances the replicated clock through Raft. Otherwise
// the expired counter could reappear under a leader with a slower clock.
//
// A read replica without a leader cannot advance that clock, possibly for hours. It relies on the cluster time.
func (tx *readTxn) readCounter(ctx context.Context, ref *graph.CounterRef) (counter.Counter, error) {
	for attempt := 0; ; attempt++ {
		v, err := tx.slotView(ctx, ref.Slot(), graph.HotKey{Vertex: ref.Vertex, Key: ref.Key})
		if err != nil {
			return counter.Counter{}, err
		}

		value, err := v.Counter(ref)
		if err != nil {
			return value, err
		}
		if !tx.hasExpired(value.ExpireAt) || attempt == 2 {
			return value, nil
		}

		group, err := tx.reader.replicas.Group(v.Shard)
		if err != nil {
			return counter.Counter{}, err
		}
		if group.IsLearner() && !group.HasLeader() {
			return counter.Counter{}, tx.reader.meta.CheckClock()
		}
		if err := group.Tick(ctx); err != nil {
			return counter.Counter{}, tx.reader.referToLeader(v.Shard, err)
		}
		tx.releaseView(v.Shard)
	}
}

// hasExpired reports whether the cluster time has reached expireAt, which is 0 for never.
func (tx *readTxn) hasExpired(expireAt int64) bool {
	return expireAt != 0 && expireAt <= tx.reader.meta.NowMicros()
}

func validateCounter(schema *graph.Schema, ref *graph.CounterRef) error {
	if schema.ValidateCounter("", ref, false) == nil { // Build the field path only on failure.
		return nil
	}
	return schema.ValidateCounter("counter", ref, false)
}
