package store

import (
	"context"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/replica"
)

const (
	// sweepsPerLogAge is the number of sweeps in the time for which the change log keeps a change.
	sweepsPerLogAge = 14
	// minSweepInterval is far longer than the time between the lookup of a string ID and the write that uses it.
	// A new leader also waits this long before its first sweep, because its caches are still cold.
	minSweepInterval = 10 * time.Minute
	// sweepVerticesPerStep limits the vertices that one step visits.
	sweepVerticesPerStep = 512
	// sweepVerticesPerEdge is the number of visited vertices that count as one edge toward the rate limit.
	sweepVerticesPerEdge = 8
)

// An idSweeper erases the string IDs of vertices without data, in the shards that this node leads. See package
// dictionary. Its progress is not replicated, so a new leader starts over.
type idSweeper struct {
	meta    *graph.Metadata
	barrier *outboxBarrier
	sweeps  map[uint32]*idSweep // by shard
}

// An idSweep is one pass over the slots of a shard.
type idSweep struct {
	start int64  // when the sweep is due or has started, in Unix microseconds
	round int    // the barrier round that precedes the scan, or 0 if the sweep has not started
	next  []byte // the key at which to continue
}

// sweepTimes returns the time between the sweeps of a shard, and the time for which a string ID stays retired.
//
// Readers of the change log need the ID for as long as the log may mention its vertex. The two further intervals
// cover the steps in which the log is trimmed, and the data of a write that was under way at the retirement. The
// next sweep revives the ID if that data is still there.
func sweepTimes(logAge time.Duration) (interval, retirement int64) {
	interval = max(logAge/sweepsPerLogAge, minSweepInterval).Microseconds()
	return interval, logAge.Microseconds() + 2*interval
}

// canSweep reports whether the shard can have string IDs to erase, and its rows show which vertices have data.
func (w *idSweeper) canSweep(v *view.View) bool {
	if v.Descriptor == nil || v.FeatureLevel < codec.StringIDErasureLevel || w.meta.CheckClock() != nil {
		return false
	}

	// Without a limit on its age, the change log may mention any vertex. A repair or a load may still add edges.
	isLoading := v.Load != nil && v.Load.Active
	if v.Retention.Bounds.Age == 0 || v.Recoveries.NeedsRepair() || isLoading {
		return false
	}
	return slices.ContainsFunc(v.Schema.VertexTypes(), func(def *graph.VertexTypeDef) bool { return def.StringIDs })
}

// step continues the sweep of a shard, or starts one if it is due. It returns the number of edges to charge to the
// rate limit. v must have been acquired after the barrier was last advanced.
func (w *idSweeper) step(ctx context.Context, r *replica.Replica, v *view.View) (edges int, err error) {
	if !w.canSweep(v) {
		return 0, nil
	}

	now := w.meta.NowMicros()
	interval, retirement := sweepTimes(v.Retention.Bounds.Age)
	s := w.sweeps[r.ID]
	if s == nil || s.start > now+interval { // The clock may have been set back.
		s = &idSweep{start: now + minSweepInterval.Microseconds()}
		w.sweeps[r.ID] = s
	}
	if now < s.start {
		return 0, nil
	}

	// An edge can wait in the outbox of its source's shard for as long as that shard is down.
	if s.round == 0 {
		s.start = now
		s.round = w.barrier.request(1)
	}
	if w.barrier.finished < s.round {
		return 0, nil
	}

	cmd := codec.StringIDSweep{RetiredBy: s.start - retirement}
	next, err := v.ScanStringIDs(s.next, sweepVerticesPerStep, func(id view.StoredStringID) {
		isFromWrongClock := id.Row.RetiredAt() > now+interval
		switch {
		case id.HasData && id.Row.IsRetired():
			cmd.Revive = append(cmd.Revive, id.Vertex)
		case id.HasData:
		case id.Row.IsInUse(), isFromWrongClock:
			cmd.Retire = append(cmd.Retire, id.Vertex)
		case id.Row.IsRetired() && id.Row.RetiredAt() <= cmd.RetiredBy:
			cmd.Erase = append(cmd.Erase, id.Vertex)
		}
	})
	if err == nil && cmd.Len() > 0 && !applyStep(ctx, r, cmd.Encode()) {
		return 0, nil
	}

	s.next = next
	if next == nil { // After an error, the next sweep tries again.
		w.sweeps[r.ID] = &idSweep{start: s.start + interval}
	}
	return sweepVerticesPerStep/sweepVerticesPerEdge + cmd.Len(), err
}
