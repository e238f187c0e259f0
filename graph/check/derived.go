package check

import (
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

// A DerivedPart holds one shard's data for a derived counter, which is a counter computed from other data.
type DerivedPart struct {
	Owner  graph.Vertex
	Metric graph.Metric
	Period graph.Period // 0 for the total
	Sum    int64        // the contribution of the shard's vertices
	Value  int64        // the stored value, if the shard owns the counter
	Wraps  int64        // how many times 2⁶⁴ must be added to Sum - Value to get the exact difference
}

// contribution returns the part that adds sum to what c should be.
func contribution(c graph.CounterRef, sum graph.Sum) DerivedPart {
	return DerivedPart{Owner: c.Vertex, Metric: c.Metric, Period: c.Period, Sum: sum.Value, Wraps: sum.Wraps}
}

// lack returns by how much the stored value is too low.
func (p DerivedPart) lack() graph.Sum {
	return graph.Sum{Value: p.Sum, Wraps: p.Wraps}.Minus(graph.Sum{Value: p.Value})
}

func (p DerivedPart) counter() graph.CounterRef {
	return graph.CounterRef{Vertex: p.Owner, Metric: p.Metric, Period: p.Period}
}

// isReadable reports whether clients can read the counter at the given time. An expired period is no longer updated, so
// it may have any value.
func (p DerivedPart) isReadable(s *graph.Schema, now int64) bool {
	if p.Period == 0 {
		return !s.MetricDropped(p.Owner.Type, p.Metric)
	}

	ps := s.PeriodsOf(p.Owner.Type, p.Metric)
	return ps != nil && p.Period >= ps.First(now)
}

func (p *DerivedPart) hash(seed uint64) uint64 {
	return hashWords(seed, uint64(p.Period)<<32|uint64(p.Owner.Type)<<16|uint64(p.Metric), p.Owner.ID)
}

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
	Now      int64                     // the time by which the scan omits expired periods, in Unix microseconds
	// Retry reports that the comparison must start over. It is set if the outbox records after the positions in
	// DerivedRequest.Received have been deleted, or if this replica has not reached those positions yet.
	Retry bool
}

// derivedSums maps each derived counter to the sum of its DerivedPart values.
type derivedSums map[graph.CounterRef]DerivedPart

func (s derivedSums) add(parts ...DerivedPart) {
	for _, p := range parts {
		old := s[p.counter()]
		sum := graph.Sum{Value: p.Sum, Wraps: p.Wraps}.Plus(graph.Sum{Value: old.Sum, Wraps: old.Wraps})
		value := graph.Sum{Value: p.Value}.Plus(graph.Sum{Value: old.Value})
		p.Sum, p.Value, p.Wraps = sum.Value, value.Value, sum.Wraps-value.Wraps
		s[p.counter()] = p
	}
}

func (s derivedSums) sorted() []DerivedPart {
	return slices.SortedFunc(maps.Values(s), func(a, b DerivedPart) int {
		return codec.CompareCounters(a.counter(), b.counter())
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
		name := metricName(c.Schema, p.Owner.Type, p.Metric)
		if p.Period != 0 {
			name += " in the period from " + p.Period.String()
		}

		c.Report.repairableFaultf("%s %s: the derived counter is %d, but its edges add up to %v",
			c.Schema.DescribeVertex(p.Owner), name, p.Value, graph.Sum{Value: p.Sum, Wraps: p.Wraps})
		c.Report.Repairs.Derived = append(c.Report.Repairs.Derived, p)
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
			maps.DeleteFunc(cur, func(k graph.CounterRef, p DerivedPart) bool {
				return prev[k].lack() != p.lack()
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
	var now int64 // A period may expire between the scans of two shards, so only the latest time counts.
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
					now = max(now, resp.Now)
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

	maps.DeleteFunc(diff, func(_ graph.CounterRef, p DerivedPart) bool {
		return p.lack().AtLevel(c.FeatureLevel).IsZero() || !p.isReadable(c.Schema, now)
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
		return c.scanInTurn(ctx, partScan{v, c.now(), b.addDerived}.run)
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

		first.Now = c.now()
		if err := found(first); err != nil {
			return err
		}
		if first.Retry {
			clear(sums)
			return nil
		}

		return c.scanInTurn(ctx, partScan{v, first.Now, add}.run)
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
				add(contribution(rec.Counter(), rec.DerivedDelta().Negated()))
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

// A partScan finds the derived counters that a view stores, and the amounts in it that contribute to any.
type partScan struct {
	view *view.View
	now  int64 // decides which periods have expired
	fn   func(DerivedPart)
}

func (s partScan) emit(p DerivedPart) {
	if !p.lack().IsZero() && p.isReadable(s.view.Schema, s.now) {
		s.fn(p)
	}
}

func (s partScan) run(ctx context.Context) error {
	if v := s.view; v.Schema == nil || v.Descriptor == nil || len(v.Schema.DerivedCounters()) == 0 {
		return nil
	}
	return s.view.Scan(ctx, func(row *view.StoredRow) error { return s.visitRow(ctx, row) })
}

// visitRow ignores a malformed counter row, which verifyRow reports.
func (s partScan) visitRow(ctx context.Context, row *view.StoredRow) error {
	schema := s.view.Schema
	switch c, isExcess := codec.ParseExcessKey(row.Key); {
	case isExcess:
		excess, _ := codec.DecodeExcess(row.Value)
		p := contribution(c, graph.Sum{Wraps: -excess.Wraps})
		p.Value = excess.Value
		s.emit(p)

	case codec.HoldsCounters(row.Key):
		counters, _ := codec.AppendCounters(nil, schema, row.Key, row.Value, s.now)
		for _, c := range counters {
			ref := c.Counter
			if def, ok := schema.MetricByID(ref.Vertex.Type, ref.Metric); ok && def.Derived {
				s.emit(DerivedPart{Owner: ref.Vertex, Metric: ref.Metric, Period: ref.Period, Value: c.Value})
			}
		}

	case row.Kind == codec.FamilyList && row.List.Dir == graph.In:
		for _, d := range schema.DerivedByOver(row.List.Type) {
			if err := s.visitOwners(ctx, row.List, d); err != nil {
				return err
			}
		}
	}
	return nil
}

// visitOwners emits what owners.Vertex has contributed to the derived counter of each vertex in the owners list. For
// example, a note contributes its number of likes to each of its authors.
func (s partScan) visitOwners(ctx context.Context, owners graph.ListKey, d *graph.Derived) error {
	amounts, err := s.amountsOf(owners.Vertex, d)
	if err != nil {
		return err
	}

	amounts = slices.DeleteFunc(amounts, func(a graph.PeriodValue) bool { return a.Value == 0 })
	fanOuts := s.view.FanOuts.Of(codec.FanOutKey{Counter: codec.DerivedNameOf(d), Vertex: owners.Vertex})
	if len(amounts)+len(fanOuts) == 0 {
		return nil
	}

	return forEachInList(ctx, s.view, owners, func(e *edgelist.Edge) error {
		owner := graph.Vertex{Type: d.Vertex, ID: e.Neighbor}
		for _, a := range amounts {
			s.emit(DerivedPart{Owner: owner, Metric: d.Metric, Period: a.Period, Sum: a.Value})
		}
		for _, f := range fanOuts {
			c := graph.CounterRef{Vertex: owner, Metric: d.Metric, Period: f.Key.Period}
			s.emit(contribution(c, f.Owed(e.Neighbor).Negated()))
		}
		return nil
	})
}

// amountsOf returns what x adds to d, in total and by period. It returns nothing if the backfill has not reached x.
func (s partScan) amountsOf(x graph.Vertex, d *graph.Derived) (amounts []graph.PeriodValue, err error) {
	v := s.view
	if !v.Backfills.Includes(d, x) {
		return nil, nil
	}

	if d.SumMetric == 0 {
		key := graph.ListKey{Vertex: x, Type: d.Sum, Dir: graph.In}
		counted, err := openList(v, key)
		if err != nil {
			return nil, err
		}
		if amounts, err = d.Amounts(counted, s.now); err != nil {
			return nil, fmt.Errorf("%s: %w", listName(v.Schema, key), err)
		}
		return amounts, nil
	}

	metric := graph.CounterRef{Vertex: x, Metric: d.SumMetric}
	total, err := v.Counter(&metric)
	amounts = append(amounts, graph.PeriodValue{Value: total.Value})
	if err != nil || d.Periods == nil {
		return amounts, err
	}

	add := func(p graph.PeriodValue) { amounts = append(amounts, p) }
	err = v.ReadPeriods(metric, d.Periods.Calendar, d.Periods.Stored(s.now), add)
	return amounts, err
}
