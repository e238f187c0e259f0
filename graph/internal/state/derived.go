package state

import (
	"cmp"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
)

// derivedCounters maintains the counters that are computed from edges or from metrics. For example, an
// author's received likes are the number of "like" edges (Derived.Sum) on all notes linked to the
// author by a "published" edge (Derived.Over). The note's shard computes each delta and sends it to
// the shard of the author, who is called the note's owner here.
//
// What a vertex adds to each of its owners is its amount. That is the number of its edges, their total weight if the
// counter has Derived.Weights, or the value of Derived.SumMetric. If the counter has periods, the vertex also has an
// amount in each of them, which is sent in the same way as the total.
//
// If amounts already exist when a derived counter is added to the schema, the counter is backfilled.
// The shard visits its vertices in key order and keeps a cursor. After every Raft entry, the shard
// has sent the full amount of each vertex up to the cursor, and nothing for later vertices.
// Deltas commute, so backfill steps and ordinary writes can interleave freely.
type derivedCounters struct {
	rows     shardRows
	meta     *metadata
	log      *changeLog
	streams  *streamSet
	lists    *listSet
	counters *counterSet
	work     *workBudget

	backfills      codec.BackfillCursors // shared with views, so it is replaced and never modified
	backfillsDirty bool
	fanOuts        fanOutSet
	announcements  announcementSet

	// deltas holds each counter's net change in the current Raft entry. order lists those counters in
	// the order in which they first changed.
	deltas map[graph.CounterRef]graph.Sum
	order  []graph.CounterRef

	// unsent holds the changes of amounts in the current command that are not in deltas yet. A command thus
	// visits the owners of a vertex once, however many of its edges it changes. unsentOrder lists the keys, and
	// periods lists those that have a period under the key of their total.
	unsent      map[summand]graph.Sum
	unsentOrder []summand
	periods     map[summand][]graph.Period
}

// A summand is a vertex whose amount is part of the derived counters of its owners.
type summand struct {
	def    *graph.Derived
	vertex graph.Vertex
	period graph.Period // 0 for the total
}

// in returns the summand of the same vertex for another period.
func (s summand) in(p graph.Period) summand { return summand{s.def, s.vertex, p} }

func (s summand) owners() graph.ListKey { return inList(s.vertex, s.def.Over) }

func inList(v graph.Vertex, t graph.EdgeType) graph.ListKey {
	return graph.ListKey{Vertex: v, Type: t, Dir: graph.In}
}

func (dc *derivedCounters) load() error {
	if err := dc.announcements.load(dc.rows); err != nil {
		return err
	}
	return loadRow(dc.rows, codec.LocalBackfills, &dc.backfills, codec.DecodeBackfills)
}

func (dc *derivedCounters) write(b kv.Batch) error {
	if err := dc.fanOuts.write(b); err != nil {
		return err
	}
	if err := dc.announcements.write(b, dc.rows); err != nil {
		return err
	}
	if !dc.backfillsDirty {
		return nil
	}
	dc.backfillsDirty = false
	if len(dc.backfills) == 0 {
		return b.Delete(dc.rows.key(codec.LocalBackfills))
	}
	return b.Set(dc.rows.key(codec.LocalBackfills), dc.backfills.Encode())
}

// share returns the remaining work for a view.
func (dc *derivedCounters) share() view.DerivedWork {
	return view.DerivedWork{
		Backfills:     dc.backfills,
		FanOuts:       dc.fanOuts.share(),
		Announcements: dc.announcements.cursors,
	}
}

// split returns the state for the new shard of a split. Keys are ordered by slot, so both
// shards can continue from the same cursors.
func (dc *derivedCounters) split(child shardRows) *derivedCounters {
	next := &derivedCounters{rows: child, backfills: dc.backfills, backfillsDirty: true}
	if cursors := dc.announcements.cursors; len(cursors) > 0 {
		next.announcements.set(cursors)
	}
	return next
}

// edgeChanged updates the derived counters after rec has changed an inverse edge. Its reads reflect earlier
// operations in the same Raft entry.
func (dc *derivedCounters) edgeChanged(rec *codec.Record) error {
	l := rec.List
	if l.Dir != graph.In {
		return nil
	}

	for _, d := range dc.meta.schema.DerivedBySum(l.Type) {
		if err := dc.weightChanged(summand{def: d, vertex: l.Vertex}, rec); err != nil {
			return err
		}
	}

	before, after := weightsOf(rec, nil) // The labels of an owner's edge do not matter.
	if before == after {
		return nil
	}

	for _, d := range dc.meta.schema.DerivedByOver(l.Type) {
		if err := dc.ownerChanged(summand{def: d, vertex: l.Vertex}, rec.Neighbor, after-before); err != nil {
			return err
		}
	}
	return nil
}

// weightsOf returns the weight that an edge had before a record and has after it. An edge that is not visible weighs 0.
func weightsOf(rec *codec.Record, w graph.Weights) (before, after int64) {
	switch rec.Kind {
	case codec.RecAdd, codec.RecShow:
		return 0, w.Of(rec.Props)
	case codec.RecUpdate:
		return w.Of(rec.OldLabels), w.Of(rec.Props)
	case codec.RecDelete, codec.RecHide:
		return w.Of(rec.OldLabels), 0
	}
	return 0, 0
}

// weightChanged handles a record that has changed one of the edges that make up the amount of s.
func (dc *derivedCounters) weightChanged(s summand, rec *codec.Record) error {
	if !dc.isCounted(s) {
		return nil
	}

	before, after := weightsOf(rec, s.def.Weights)
	if err := dc.amountChanged(s, graph.Difference(after, before)); err != nil || s.def.Periods == nil {
		return err
	}

	// An edge counts in the period of its time, so an unlike lowers the period of its like.
	oldTime := rec.Time
	if rec.Kind == codec.RecUpdate {
		oldTime = rec.OldTime
	}
	if err := dc.periodChanged(s, s.def.Periods.PeriodOf(oldTime), graph.Sum{Value: -before}); err != nil {
		return err
	}
	return dc.periodChanged(s, s.def.Periods.PeriodOf(rec.Time), graph.Sum{Value: after})
}

// metricChanged updates the derived counters after delta has been added to the total or to a period of a metric.
func (dc *derivedCounters) metricChanged(c graph.CounterRef, delta graph.Sum) (err error) {
	def, ok := dc.meta.schema.MetricByID(c.Vertex.Type, c.Metric)
	if !ok {
		return nil
	}

	for _, d := range def.SummedBy() {
		switch s := (summand{def: d, vertex: c.Vertex}); {
		case !dc.isCounted(s):
		case c.Period == 0:
			err = dc.amountChanged(s, delta)
		default:
			err = dc.periodChanged(s, c.Period, delta)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isCounted reports whether s may have owners whose counters include its amount.
func (dc *derivedCounters) isCounted(s summand) bool {
	return dc.lists.mayHave(s.def.Over, graph.In) && dc.backfills.Includes(s.def, s.vertex)
}

// mayHaveAmounts reports whether a vertex of the shard may have an amount for d other than 0.
func (dc *derivedCounters) mayHaveAmounts(d *graph.Derived) bool {
	return d.SumMetric != 0 || dc.lists.mayHave(d.Sum, graph.In)
}

// amountsOf returns the total amount of s, and its amounts in the periods that are kept.
//
// A vertex whose list is corrupt has none. The repair of that list also corrects the counters.
func (dc *derivedCounters) amountsOf(s summand) (amounts []graph.PeriodValue, err error) {
	d := s.def
	if d.SumMetric == 0 {
		amounts, err = dc.lists.weigh(inList(s.vertex, d.Sum), d)
		return amounts, dc.lists.tolerate(inList(s.vertex, d.Sum), err)
	}

	c := graph.CounterRef{Vertex: s.vertex, Metric: d.SumMetric}
	if d.Periods != nil {
		if amounts, err = dc.counters.readPeriods(c, d.Periods); err != nil {
			return nil, err
		}
	}

	total, err := dc.counters.summedValue(c)
	return append(amounts, graph.PeriodValue{Value: total}), err
}

// periodChanged is like amountChanged for a period of s. It does nothing unless the counter keeps that period.
func (dc *derivedCounters) periodChanged(s summand, p graph.Period, delta graph.Sum) error {
	if !s.def.Periods.Keeps(p, dc.meta.clock.Now) {
		return nil
	}
	return dc.amountChanged(s.in(p), delta)
}

// amountChanged arranges for finishCommand to add delta to the counter of each owner of s.
func (dc *derivedCounters) amountChanged(s summand, delta graph.Sum) error {
	if delta.AtLevel(dc.meta.featureLevel).IsZero() {
		return nil
	}

	if _, ok := dc.unsent[s]; !ok {
		owners, err := dc.lists.count(s.owners())
		if err != nil || owners == 0 {
			return dc.lists.tolerate(s.owners(), err)
		}

		dc.work.charge(min(int(owners), dc.work.owners) * seekWork)
		dc.unsentOrder = append(dc.unsentOrder, s)
		if s.period != 0 {
			dc.periods[s.in(0)] = append(dc.periods[s.in(0)], s.period)
		}
	}

	dc.unsent[s] = dc.plus(dc.unsent[s], delta)
	return nil
}

// plus adds two deltas as the shard's feature level requires.
func (dc *derivedCounters) plus(a, b graph.Sum) graph.Sum {
	return a.Plus(b).AtLevel(dc.meta.featureLevel)
}

// finishCommand passes the command's changes of amounts on to the owners.
func (dc *derivedCounters) finishCommand() error {
	for _, s := range dc.unsentOrder {
		if err := dc.lists.tolerate(s.owners(), dc.fanOut(s, dc.unsent[s])); err != nil {
			return err
		}
		delete(dc.unsent, s)
		delete(dc.periods, s.in(0))
	}
	reset(&dc.unsentOrder)
	return nil
}

func derivedCounter(d *graph.Derived, owner uint64) graph.CounterRef {
	return graph.CounterRef{Vertex: graph.Vertex{Type: d.Vertex, ID: owner}, Metric: d.Metric}
}

// add arranges for finishEntry to add a change of the amount of s to the counter of one owner.
func (dc *derivedCounters) add(s summand, owner uint64, delta graph.Sum) {
	if delta.AtLevel(dc.meta.featureLevel).IsZero() {
		return
	}

	c := derivedCounter(s.def, owner)
	c.Period = s.period
	if _, ok := dc.deltas[c]; !ok {
		dc.order = append(dc.order, c)
	}
	dc.deltas[c] = dc.plus(dc.deltas[c], delta)
}

// finishEntry applies each counter's net change from the current Raft entry. If another shard owns
// the counter, the change is sent to that shard instead.
func (dc *derivedCounters) finishEntry() error {
	for _, c := range dc.order {
		delta := dc.deltas[c]
		if delta.IsZero() {
			continue
		}

		if shard, local := dc.meta.shardOf(c.Vertex); !local {
			rec := codec.Record{
				Kind:     codec.RecDerived,
				Position: dc.log.reserve(),
				List:     graph.ListKey{Vertex: c.Vertex},
				Metric:   c.Metric,
				Period:   c.Period,
				Value:    delta.Value,
				Wraps:    delta.Wraps,
			}
			dc.log.add(&rec)
			dc.streams.send(shard, &rec)
		} else if err := dc.counters.addDerived(c, delta); err != nil {
			return err
		}
	}

	dc.order = dc.order[:0]
	clear(dc.deltas)
	return nil
}

func (dc *derivedCounters) setBackfills(b codec.BackfillCursors) {
	dc.backfills = b
	dc.backfillsDirty = true
}

// startBackfills starts a backfill for each derived counter that is not in the old schema. A
// counter needs a backfill only if the shard may have both owners and amounts.
// startBackfills also cancels the backfills of dropped counters.
func (dc *derivedCounters) startBackfills(old *graph.Schema) {
	next := slices.DeleteFunc(slices.Clone(dc.backfills), func(c codec.BackfillCursor) bool {
		return dc.meta.schema.MetricDropped(c.Vertex, c.Metric)
	})
	dc.addBackfills(next, dc.meta.schema.DerivedAddedSince(old))
}

// restartBackfills restarts the backfill of each derived counter that depends on one of the edge
// types. The types must have had no edges before the bulk load, so that the counters include
// nothing from this shard yet. If the types still have no edges, restartBackfills only cancels the
// running backfills.
func (dc *derivedCounters) restartBackfills(types []graph.EdgeType) {
	var affected []*graph.Derived
	next := slices.Clone(dc.backfills)
	for _, d := range dc.meta.schema.DerivedCounters() {
		if slices.Contains(types, d.Sum) || slices.Contains(types, d.Over) {
			affected = append(affected, d)
			next = slices.DeleteFunc(next, func(c codec.BackfillCursor) bool {
				return c.DerivedName == codec.DerivedNameOf(d)
			})
		}
	}
	dc.addBackfills(next, affected)
}

// addBackfills adds a backfill to next for each of the counters that needs one. It then makes next
// the set of running backfills.
func (dc *derivedCounters) addBackfills(next codec.BackfillCursors, counters []*graph.Derived) {
	for _, d := range counters {
		if dc.meta.own != nil && dc.lists.mayHave(d.Over, graph.In) && dc.mayHaveAmounts(d) {
			next = append(next, codec.BackfillCursor{DerivedName: codec.DerivedNameOf(d)})
		}
	}
	slices.SortFunc(next, func(a, b codec.BackfillCursor) int {
		return cmp.Or(cmp.Compare(a.Vertex, b.Vertex), cmp.Compare(a.Metric, b.Metric), cmp.Compare(a.Over, b.Over))
	})
	dc.setBackfills(next)
}

// applyBackfill applies one step of a derived counter's backfill. A step that does not start where
// the previous one ended is a duplicate and is ignored.
func (dc *derivedCounters) applyBackfill(step codec.BackfillStep) error {
	i := dc.backfills.Find(step.DerivedName)
	if i < 0 || dc.meta.own == nil || dc.backfills[i].UpTo != step.From || !dc.work.allows(0) {
		return nil
	}

	end := codec.AfterSlot(dc.meta.own.Last)
	if step.To.Compare(end) > 0 {
		step.To = end // The shard was split after the step was proposed.
	}

	advances := step.To.Compare(step.From) > 0
	if advances {
		reached, err := dc.sendSums(step)
		if err != nil {
			return err
		}
		step.To = reached
	}

	next := slices.Clone(dc.backfills)
	next[i].UpTo = step.To
	if step.To == end || !advances {
		next = slices.Delete(next, i, i+1)
	}
	dc.setBackfills(next)
	dc.reportIfBackfilled(step.DerivedName)
	return nil
}

// reportIfBackfilled reports a finished job if the last of a metric's backfills has ended.
func (dc *derivedCounters) reportIfBackfilled(name codec.DerivedName) {
	if dc.backfills.HasMetric(name.Vertex, name.Metric) {
		return
	}
	if def, ok := dc.meta.schema.MetricByID(name.Vertex, name.Metric); ok {
		description := dc.meta.schema.VertexTypeName(name.Vertex) + " " + def.Name
		dc.log.reportFinished(graph.FinishedJob{Kind: graph.JobBackfill, Description: description}, dc.meta.clock.Now)
	}
}

// sendSums adds the amount of each vertex in the step's range to the derived counters that
// include it. For example, it adds a note's like count to the counter of each of its authors.
// It returns the end of the range, or an earlier point if the work budget runs out.
func (dc *derivedCounters) sendSums(step codec.BackfillStep) (reached codec.VertexPrefix, err error) {
	d := codec.FindDerivedCounter(dc.meta.schema, step.DerivedName)
	vertices, err := dc.ownedVertices(d, step.From.ClampTo(dc.meta.own), step.To)
	if err != nil {
		return reached, err
	}

	for _, v := range vertices {
		s := summand{def: d, vertex: v}
		amounts, err := dc.amountsOf(s)
		if err != nil {
			return reached, err
		}
		for _, a := range amounts {
			if err := dc.amountChanged(s.in(a.Period), graph.Sum{Value: a.Value}); err != nil {
				return reached, err
			}
		}

		// Only vertices that have owners count as items, because replicas differ in which others they visit.
		if !dc.work.allows(len(dc.unsentOrder)) {
			return codec.PrefixOf(v), nil
		}
	}

	return step.To, nil
}

// ownedVertices returns the vertices in (from, to] that may have an incoming edge of type d.Over,
// in key order. It also considers lists that are not yet written to the store, because replicas
// write at different times and must compute the same counters.
func (dc *derivedCounters) ownedVertices(d *graph.Derived, from, to codec.VertexPrefix) ([]graph.Vertex, error) {
	it, err := dc.rows.store.NewIter(kv.Span{Lower: from[:], Upper: codec.UpperBound(to)})
	if err != nil {
		return nil, err
	}
	defer it.Close()

	var owned []graph.Vertex
	over, _ := dc.meta.schema.EdgeTypeByID(d.Over)
	scanner := codec.VertexScanner{Iter: it, Type: over}
	for ok := scanner.SeekAfter(from); ok; ok = scanner.Next() {
		if scanner.HasInEdges {
			owned = append(owned, scanner.Vertex)
		}
	}

	for _, l := range dc.lists.unwrittenLists() {
		if p := codec.PrefixOf(l.Vertex); l == inList(l.Vertex, d.Over) && p.Compare(from) > 0 && p.Compare(to) <= 0 {
			owned = append(owned, l.Vertex)
		}
	}

	slices.SortFunc(owned, compareVertices)
	return slices.Compact(owned), it.Error()
}
