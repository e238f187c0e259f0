package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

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
)

// errRetry ends an attempt to compare derived counters that cannot be conclusive.
var errRetry = errors.New("the shards' views do not fit together")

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

// DerivedParts is a part of the response to a DerivedRequest, all of which is read from one view of the shard. The
// first one precedes the scan, and has all fields but Parts. The others have only Parts.
type DerivedParts struct {
	Parts    []DerivedPart
	Received map[uint32]graph.Position // last outbox position applied, by sending shard
	Slots    int                       // number of slots that the shard owns
	// Retry reports that the comparison must start over. It is set if the outbox records after the positions in
	// DerivedRequest.Received have been deleted, or if this replica has not reached those positions yet.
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
		c.Report.repairableFaultf("%s %s: the derived counter is %d, but its edges add up to %d",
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
		cur, err := c.diffDerived(ctx, buckets)
		switch {
		case errors.Is(err, errRetry):
		case err != nil:
			return nil, false, err
		case len(cur) == 0 || prev != nil:
			maps.DeleteFunc(cur, func(k derivedKey, p DerivedPart) bool {
				return prev[k].Value-prev[k].Sum != p.Value-p.Sum
			})
			return cur, true, nil
		default:
			prev = cur
		}

		if err := wait.Sleep(ctx, pollInterval); err != nil {
			return nil, false, err
		}
	}
	return nil, false, nil
}

// diffDerived makes one attempt to find the derived counters whose stored values differ from their edge counts. It
// returns errRetry if another attempt is needed.
//
// An outbox keeps a delivered record for at most a second. The senders therefore take their views as soon as the
// receivers have taken theirs, and do not wait for the receivers' scans.
func (c *Comparison) diffDerived(ctx context.Context, buckets []uint32) (derivedSums, error) {
	var mu sync.Mutex
	diff := derivedSums{}
	scans, ctx := errgroup.WithContext(ctx)

	// start starts a scan of each shard, and returns the first response of each.
	start := func(request func(shard uint32) DerivedRequest) (map[uint32]*DerivedParts, error) {
		starts := map[uint32]chan *DerivedParts{}
		for _, id := range c.Shards {
			started := make(chan *DerivedParts, 1)
			starts[id] = started
			scans.Go(func() error {
				return c.Source.FindDerived(ctx, request(id), func(resp *DerivedParts) error {
					if len(resp.Parts) == 0 {
						started <- resp
					}

					mu.Lock()
					defer mu.Unlock()
					diff.add(resp.Parts...)
					return nil
				})
			})
		}
		return awaitStarts(ctx, starts)
	}

	receivers, err := start(func(id uint32) DerivedRequest {
		return DerivedRequest{Shard: id, Seed: c.Seed, Buckets: buckets}
	})
	if err == nil {
		_, err = start(func(id uint32) DerivedRequest {
			received := map[uint32]graph.Position{}
			for _, to := range c.Shards {
				received[to] = receivers[to].Received[id]
			}
			return DerivedRequest{Shard: id, Seed: c.Seed, Buckets: buckets, Outgoing: true, Received: received}
		})
	}

	// This ends the scans if err is not nil. The group keeps the first error, which is that of a scan if one failed.
	scans.Go(func() error { return err })
	if err := scans.Wait(); err != nil {
		return nil, err
	}

	maps.DeleteFunc(diff, func(_ derivedKey, p DerivedPart) bool {
		return p.Value == p.Sum || c.Schema.MetricDropped(p.Owner.Type, p.Metric)
	})
	return diff, nil
}

// awaitStarts receives the first response of each shard.
func awaitStarts(ctx context.Context, starts map[uint32]chan *DerivedParts) (map[uint32]*DerivedParts, error) {
	first := map[uint32]*DerivedParts{}
	slots := 0
	for id, started := range starts { // any order: all of them are needed
		select {
		case first[id] = <-started:
		case <-ctx.Done():
			return nil, ctx.Err()
		}

		if first[id].Retry {
			return nil, errRetry
		}
		slots += first[id].Slots
	}

	if slots != graph.NumSlots {
		return nil, errRetry // A shard was split, and its child is not among the shards.
	}
	return first, nil
}

// SumDerived implements [Source].
func (c *Checker) SumDerived(ctx context.Context, shard uint32, seed uint64) ([]uint64, error) {
	b := newBuckets(seed)
	return b.sums, c.withView(shard, func(v *view.View) error {
		return c.scanInTurn(ctx, func(ctx context.Context) error { return forEachPart(ctx, v, b.addDerived) })
	})
}

// FindDerived implements [Source].
func (c *Checker) FindDerived(ctx context.Context, req DerivedRequest, found func(*DerivedParts) error) error {
	sums := derivedSums{}
	wanted := bucketSet(req.Buckets)
	err := c.withView(req.Shard, func(v *view.View) error {
		add := func(p DerivedPart) {
			if wanted[p.hash(req.Seed)%numBuckets] && v.Descriptor.Owns(graph.SlotOf(p.Owner)) != req.Outgoing {
				sums.add(p)
			}
		}

		first, err := subtractUndelivered(v, req.Received, add)
		if err != nil {
			return err
		}
		if err := found(first); err != nil {
			return err
		}
		if first.Retry {
			clear(sums)
			return nil
		}

		return c.scanInTurn(ctx, func(ctx context.Context) error { return forEachPart(ctx, v, add) })
	})
	if err != nil {
		return err
	}

	for parts := range slices.Chunk(sums.sorted(), suspectBatchSize) {
		if err := found(&DerivedParts{Parts: parts}); err != nil {
			return err
		}
	}
	return nil
}

// subtractUndelivered calls add with the negated counter updates in v's outbox that follow the given positions of
// their receivers. It returns the first response to a DerivedRequest.
func subtractUndelivered(
	v *view.View, received map[uint32]graph.Position, add func(DerivedPart),
) (*DerivedParts, error) {
	streams, err := codec.ReadStreams(v.Snapshot, v.Shard)
	if err != nil {
		return nil, fmt.Errorf("shard %d: %w", v.Shard, err)
	}

	for to, cursor := range received { // any order: addition commutes
		s := streams[to]
		trimmed := s != nil && cursor < s.Trimmed
		if trimmed || cursor > v.Position {
			return &DerivedParts{Retry: true}, nil
		}

		err := forEachOutboxRecord(v, to, cursor, func(rec *codec.Record) {
			if rec.Kind == codec.RecDerived && !v.Schema.MetricDropped(rec.List.Vertex.Type, rec.Metric) {
				add(DerivedPart{Owner: rec.List.Vertex, Metric: rec.Metric, Sum: -rec.Value})
			}
		})
		if err != nil {
			return nil, err
		}
	}

	first := &DerivedParts{Slots: ownedSlots(v)}
	_, first.Received = streamPositions(streams)
	return first, nil
}

// forEachPart calls fn for each derived counter that v stores, and for each edge count in v that
// contributes to a derived counter.
func forEachPart(ctx context.Context, v *view.View, fn func(DerivedPart)) error {
	if v.Schema == nil || v.Descriptor == nil || len(v.Schema.DerivedCounters()) == 0 {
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
