package check

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/wait"
)

const (
	maxDerivedAttempts = 20
	// maxDerivedBuckets limits the mismatched hash buckets of derived counters that one check
	// examines. The next check uses a different hash seed and therefore examines different counters.
	maxDerivedBuckets = 4096
	// slowDerivedAttempt limits retries of the check of derived counters. An inconclusive attempt
	// that took longer than this is not retried. The retry would be just as slow, so the outbox
	// records that it needs would again be deleted before it could read them.
	slowDerivedAttempt = 2 * time.Second
)

// A DerivedPart holds one shard's data for a derived counter, which is a counter computed from edge counts.
type DerivedPart struct {
	Owner  graph.Vertex
	Metric graph.Metric
	Sum    int64 // the contribution of the shard's edges
	Value  int64 // the stored value, if the shard owns the counter
}

func (p *DerivedPart) hash(seed uint64) uint64 {
	return hashWords(seed, uint64(p.Owner.Type)<<16|uint64(p.Metric), p.Owner.ID)
}

// A DerivedFault is a derived counter whose stored Value differs from Sum, the weight of the edges
// counted for it on all shards.
type DerivedFault DerivedPart

// A DerivedRequest selects, by hash bucket, the derived counters that FindDerived reads from a shard.
type DerivedRequest struct {
	Shard   uint32
	Seed    uint64
	Buckets []uint32
	// If Outgoing is set, the shard returns its edge counts for counters that are stored on remote shards,
	// instead of its own counters. Received then gives, for each remote shard, the position of the
	// last outbox record that was delivered there. The counts exclude the updates in later records.
	Outgoing bool
	Received map[uint32]graph.Position
}

// DerivedParts is the response to a DerivedRequest. All its fields are read from the same snapshot
// of the shard.
type DerivedParts struct {
	Parts    []DerivedPart
	Received map[uint32]graph.Position // last outbox position applied, by sending shard
	Slots    int                       // number of slots that the shard owns
	// Retry reports that Parts is empty and the comparison must start over. It is set if the outbox
	// records after the positions in DerivedRequest.Received have been deleted, if this replica has
	// not reached those positions yet, or if the response would be too large.
	Retry bool
}

type derivedKey struct {
	owner  graph.Vertex
	metric graph.Metric
}

// derivedSums maps each derived counter to the sum of its DerivedPart values.
type derivedSums map[derivedKey]DerivedPart

func (s derivedSums) add(parts ...DerivedPart) {
	for _, p := range parts {
		key := derivedKey{p.Owner, p.Metric}
		old := s[key]
		s[key] = DerivedPart{p.Owner, p.Metric, old.Sum + p.Sum, old.Value + p.Value}
	}
}

func (s derivedSums) sorted() []DerivedPart {
	return slices.SortedFunc(maps.Values(s), func(a, b DerivedPart) int {
		return cmp.Or(cmp.Compare(a.Owner.Type, b.Owner.Type), cmp.Compare(a.Owner.ID, b.Owner.ID),
			cmp.Compare(a.Metric, b.Metric))
	})
}

// CheckDerived compares all derived counters with the edges that they count.
func (c *Comparison) CheckDerived(ctx context.Context) error {
	buckets, err := c.suspectBuckets(ctx, c.Source.SumDerived)
	if err != nil {
		return err
	}
	return c.CheckDerivedBuckets(ctx, buckets)
}

// CheckDerivedBuckets rechecks the derived counters in the given hash buckets and reports those that are wrong.
func (c *Comparison) CheckDerivedBuckets(ctx context.Context, buckets []uint32) error {
	if len(buckets) == 0 {
		return nil
	}

	wrong, conclusive, err := c.findWrongDerived(ctx, buckets[:min(len(buckets), maxDerivedBuckets)])
	if err != nil {
		return err
	}

	// If some buckets were not examined, increment Skipped to show that the check is incomplete. Do
	// not do so if wrong counters were found, because Repair fixes counters only if Skipped is zero.
	incomplete := len(wrong) == 0 && len(buckets) > maxDerivedBuckets
	if !conclusive || incomplete {
		c.Report.Skipped++
	}

	for _, p := range wrong.sorted() {
		c.Report.Faultf("%s %s: the derived counter is %d, but its edges add up to %d",
			c.Schema.DescribeVertex(p.Owner), metricName(c.Schema, p.Owner.Type, p.Metric), p.Value, p.Sum)
		c.Report.Repairs.Derived = append(c.Report.Repairs.Derived, DerivedFault(p))
	}
	return nil
}

// findWrongDerived returns the derived counters that differ from their edge counts by the same
// amount in two comparisons. A single comparison can report a false mismatch if hash slots move to
// another shard while it runs.
func (c *Comparison) findWrongDerived(
	ctx context.Context, buckets []uint32,
) (wrong derivedSums, conclusive bool, err error) {
	var prev derivedSums
	for range maxDerivedAttempts {
		start := time.Now()
		cur, ok, err := c.diffDerived(ctx, buckets)
		switch {
		case err != nil:
			return nil, false, err
		case ok && (len(cur) == 0 || prev != nil):
			maps.DeleteFunc(cur, func(k derivedKey, p DerivedPart) bool {
				return prev[k].Value-prev[k].Sum != p.Value-p.Sum
			})
			return cur, true, nil
		case ok:
			prev = cur
		case time.Since(start) > slowDerivedAttempt:
			return nil, false, nil
		}

		if err := wait.Sleep(ctx, pollInterval); err != nil {
			return nil, false, err
		}
	}
	return nil, false, nil
}

// diffDerived makes one attempt to find the derived counters whose stored values differ from their edge counts.
func (c *Comparison) diffDerived(ctx context.Context, buckets []uint32) (diff derivedSums, conclusive bool, err error) {
	diff = derivedSums{}
	cursors := map[uint32]map[uint32]graph.Position{} // by receiver, then sender
	for _, outgoing := range []bool{false, true} {
		slots := 0
		for _, id := range c.Shards {
			req := DerivedRequest{Shard: id, Seed: c.Seed, Buckets: buckets, Outgoing: outgoing}
			if outgoing {
				req.Received = map[uint32]graph.Position{}
				for _, to := range c.Shards {
					req.Received[to] = cursors[to][id]
				}
			}

			resp, err := c.Source.FindDerived(ctx, req)
			if err != nil {
				return nil, false, err
			}
			if resp.Retry {
				return nil, false, nil
			}

			if !outgoing {
				cursors[id] = resp.Received
			}
			slots += resp.Slots
			diff.add(resp.Parts...)
		}

		if slots != graph.NumSlots {
			return nil, false, nil // A shard was split, and its child is not in c.Shards.
		}
	}

	maps.DeleteFunc(diff, func(_ derivedKey, p DerivedPart) bool {
		return p.Value == p.Sum || c.Schema.MetricDropped(p.Owner.Type, p.Metric)
	})
	return diff, true, nil
}

// SumDerived implements [Source].
func (c *Checker) SumDerived(ctx context.Context, shard uint32, seed uint64) ([]uint64, error) {
	b := newBuckets(seed)
	return b.sums, c.withView(shard, func(v *view.View) error { return forEachPart(ctx, v, b.addDerived) })
}

// FindDerived implements [Source].
func (c *Checker) FindDerived(ctx context.Context, req DerivedRequest) (*DerivedParts, error) {
	resp := &DerivedParts{}
	return resp, c.withView(req.Shard, func(v *view.View) error { return resp.read(ctx, v, req) })
}

func (r *DerivedParts) read(ctx context.Context, v *view.View, req DerivedRequest) error {
	streams, err := codec.ReadStreams(v.Snapshot, v.Shard)
	if err != nil {
		return fmt.Errorf("shard %d: %w", v.Shard, err)
	}
	_, r.Received = streamPositions(streams)
	if v.Descriptor != nil {
		r.Slots = int(v.Descriptor.Last-v.Descriptor.First) + 1
	}

	wanted := bucketSet(req.Buckets)
	sums := derivedSums{}
	add := func(p DerivedPart) {
		if !r.Retry && wanted[p.hash(req.Seed)%numBuckets] && v.Descriptor.Owns(graph.SlotOf(p.Owner)) != req.Outgoing {
			sums.add(p)
			r.Retry = len(sums) > maxResults
		}
	}

	// Subtract the counter updates in the outbox that their destination shards had not yet applied.
	for to, cursor := range req.Received { // any order: addition commutes
		s := streams[to]
		trimmed := s != nil && cursor < s.Trimmed
		if trimmed || cursor > v.Position {
			r.Retry = true
			return nil
		}
		err := forEachOutboxRecord(v, to, cursor, func(rec *codec.Record) {
			if rec.Kind == codec.RecDerived && !v.Schema.MetricDropped(rec.List.Vertex.Type, rec.Metric) {
				add(DerivedPart{Owner: rec.List.Vertex, Metric: rec.Metric, Sum: -rec.Value})
			}
		})
		if err != nil {
			return err
		}
	}

	if err := forEachPart(ctx, v, add); err != nil {
		return err
	}
	if r.Retry {
		return nil
	}

	r.Parts = sums.sorted()
	return nil
}

// forEachPart calls fn for each derived counter that v stores, and for each edge count in v that
// contributes to a derived counter.
func forEachPart(ctx context.Context, v *view.View, fn func(DerivedPart)) error {
	if v.Schema == nil || v.Descriptor == nil {
		return nil
	}
	return v.Scan(ctx, func(row *view.StoredRow) error { return forEachPartInRow(ctx, v, row, fn) })
}

func forEachPartInRow(ctx context.Context, v *view.View, row *view.StoredRow, fn func(DerivedPart)) error {
	switch {
	case row.Kind == codec.FamilyCounter && row.Owner.Type <= graph.MaxTypeID:
		values, err := counter.ParseRow(row.Value)
		if err != nil {
			return nil // verifyRow reports malformed rows.
		}
		for _, d := range v.Schema.Metrics(row.Owner.Type) {
			if !d.Derived {
				continue
			}
			if n := values.Get(uint16(d.ID)-1, v.Now).Value; n != 0 {
				fn(DerivedPart{Owner: row.Owner, Metric: d.ID, Value: n})
			}
		}

	case row.Kind == codec.FamilyList && row.List.Dir == graph.In:
		for _, d := range v.Schema.DerivedByOver(row.List.Type) {
			if err := forEachContribution(ctx, v, row.List, d, fn); err != nil {
				return err
			}
		}
	}
	return nil
}

// forEachContribution calls fn for each vertex in the owners list, with the amount that
// owners.Vertex contributes to that vertex's derived counter. For example, a note contributes its
// number of likes to each of its authors.
func forEachContribution(
	ctx context.Context, v *view.View, owners graph.ListKey, d *graph.Derived, fn func(DerivedPart),
) error {
	var count int64
	if v.Backfills.Includes(d, owners.Vertex) {
		key := graph.ListKey{Vertex: owners.Vertex, Type: d.Sum, Dir: graph.In}
		counted, err := openList(v, key)
		if err != nil {
			return err
		}
		score, err := d.Weights.Score(counted)
		if err != nil {
			return fmt.Errorf("%s: %w", listName(v.Schema, key), err)
		}
		count = score.Sum
	}

	fanOut, running := v.FanOuts.Get(codec.FanOutKey{Counter: codec.DerivedNameOf(d), Vertex: owners.Vertex})
	if count == 0 && !running {
		return nil
	}
	return forEachInList(ctx, v, owners, func(e *edgelist.Edge) error {
		fn(DerivedPart{
			Owner:  graph.Vertex{Type: d.Vertex, ID: e.Neighbor},
			Metric: d.Metric,
			Sum:    count - fanOut.Owed(e.Neighbor),
		})
		return nil
	})
}
