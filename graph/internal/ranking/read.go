package ranking

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
)

// maxAge limits the staleness of a shard's result. The rest of the documented 10 s covers the
// router's cache and the time for which a partitioned leader keeps serving.
const maxAge = 8 * time.Second

// result is the outcome of one update of a summary. It lacks the parts that could not be computed.
type result struct {
	slots    graph.ShardDescriptor
	asOf     time.Time // the result includes all writes that were acknowledged before this time
	totals   *totalsResult
	rankings map[string]*rankingResult // by graph.RankingDef.Key
}

type rankingResult struct {
	graph.Ranking
	unscanned   int           // number of slots that must be scanned before the ranking is complete
	backfilling bool          // the ranked metric may be a derived counter that is incomplete
	wantedSince *atomic.Int64 // of the tracker
}

type totalsResult struct {
	sums          graph.Totals
	unknown       int  // number of slots that sums lacks
	backfilling   bool // sums may include a derived counter that is incomplete
	schemaVersion uint64
	wantsScans    *atomic.Bool // of the shardTotals
}

// Read returns a local replica's part of a ranking. It does not wait for one that is being computed, so
// that the caller can try another replica.
func (s *Service) Read(q graph.RankingQuery) (graph.Ranking, error) {
	recent, progress := s.recentResult(q.Shard)
	switch res := recent.rankings[q.Key]; {
	case res == nil:
	case res.Since < q.Since:
		res.wantedSince.Store(q.Since)
	case res.backfilling:
		progress = " is computing the derived counter"
	case res.unscanned > 0 && len(res.Entries) < q.Limit:
		progress = fmt.Sprintf(" has %d of its %d slots left to scan", res.unscanned, q.Shard.Last-q.Shard.First+1)
	default:
		return graph.Ranking{Entries: res.Entries[:min(q.Limit, len(res.Entries))], Since: res.Since}, nil
	}

	wait.Signal(s.wake)
	return graph.Ranking{}, fmt.Errorf("shard %d%s: %w", q.Shard.Shard, progress, graph.ErrRankingNotReady)
}

// ReadTotals is like Read for the totals. The caller must not modify them.
func (s *Service) ReadTotals(q graph.TotalsQuery) (graph.Totals, error) {
	recent, progress := s.recentResult(q.Shard)
	switch res := recent.totals; {
	case res == nil || res.schemaVersion < q.SchemaVersion:
	case res.unknown > 0:
		res.wantsScans.Store(true)
		progress = fmt.Sprintf(" has %d slots left to scan", res.unknown)
	case res.backfilling:
		progress = " is computing a new derived counter"
	default:
		return res.sums, nil
	}

	wait.Signal(s.wake)
	return nil, fmt.Errorf("shard %d%s: %w", q.Shard.Shard, progress, graph.ErrTotalsNotReady)
}

// recentResult returns the last result of a shard, or an empty one if that is too old or is for other slots. progress
// then describes the shard for an error message.
func (s *Service) recentResult(shard graph.ShardDescriptor) (_ *result, progress string) {
	last, _ := s.results.Load(shard.Shard)
	res, ok := last.(*result)
	switch {
	case !ok || res.slots.First != shard.First || res.slots.Last != shard.Last:
		return new(result), ""
	case time.Since(res.asOf) > maxAge:
		return new(result), fmt.Sprintf(" is more than %v behind", maxAge)
	}
	return res, ""
}

// A backfillWatch remembers when an update last saw the backfill of a counter that its result includes.
type backfillWatch struct{ lastSeen time.Time }

// observe records whether a backfill is running, and reports whether one has run within maxAge. The results of
// other shards may be that old, and so may lack what the backfill has sent to them.
func (b *backfillWatch) observe(running bool) bool {
	if running {
		b.lastSeen = time.Now()
	}
	return time.Since(b.lastSeen) < maxAge
}
