package store

import (
	"context"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/replica"
)

const (
	// trimInterval is the time between the searches for expired periods. No step of a metric is shorter.
	trimInterval = time.Hour
	// trimRowsPerStep limits the rows that one step visits.
	trimRowsPerStep = 512
	// trimRowsPerEdge is the number of deleted rows that count as one edge toward the rate limit.
	trimRowsPerEdge = 16
)

// A periodTrimmer deletes the expired periods of the shards that this node leads. It searches a shard once per
// trimInterval, and after each change of the schema. Its progress is not replicated, so a new leader starts over.
type periodTrimmer struct {
	meta     *graph.Metadata
	searches map[uint32]*periodSearch // by shard
}

// A periodSearch is one pass over the slots of a shard.
type periodSearch struct {
	schemaVersion uint64
	started       int64  // in Unix microseconds
	next          []byte // the key at which to continue
	isDone        bool
}

// isOutdated reports whether s has ended, and further rows may have expired since it began.
func (s *periodSearch) isOutdated(schema *graph.Schema, now int64) bool {
	return s.isDone && (s.schemaVersion != schema.Version || now-s.started >= trimInterval.Microseconds())
}

// step continues the search of a shard, or starts one if it is due. It returns the number of edges to charge to the
// rate limit.
func (t *periodTrimmer) step(ctx context.Context, r *replica.Replica, v *view.View) (edges int, err error) {
	if v.Descriptor == nil || t.meta.CheckClock() != nil {
		return 0, nil
	}

	now := t.meta.NowMicros()
	s := t.searches[r.ID]
	if s == nil || s.isOutdated(v.Schema, now) {
		s = &periodSearch{schemaVersion: v.Schema.Version, started: now}
		t.searches[r.ID] = s
	}
	if s.isDone {
		return 0, nil
	}

	keys, next, err := v.FindExpiredPeriods(s.next, now, trimRowsPerStep)
	if err != nil {
		s.isDone = true // The next search tries again.
		return 0, err
	}
	if len(keys) > 0 && !applyStep(ctx, r, codec.EncodeTrimPeriods(keys)) {
		return 0, nil
	}

	s.next = next
	s.isDone = next == nil
	return 1 + len(keys)/trimRowsPerEdge, nil
}
