package state

import (
	"cmp"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// derivedCounters maintains the counters that are computed from edge counts. For example, an
// author's received likes are the number of "like" edges (Derived.Sum) on all notes linked to the
// author by a "published" edge (Derived.Over). The note's shard computes each delta and sends it to
// the shard of the author, who is called the note's owner here. If the counter has
// Derived.Weights, the edge count of a vertex is the total weight of its edges, and can be negative.
//
// If edges already exist when a derived counter is added to the schema, the counter is backfilled.
// The shard visits its vertices in key order and keeps a cursor. After every Raft entry, the shard
// has sent the full edge count of each vertex up to the cursor, and nothing for later vertices.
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

	// deltas holds each counter's net change in the current Raft entry. order lists those counters in
	// the order in which they first changed.
	deltas map[graph.CounterRef]int64
	order  []graph.CounterRef

	// unsent holds the changes of edge counts in the current command that are not in deltas yet. A command thus
	// visits the owners of a vertex once, however many of its edges it changes. unsentOrder lists the keys.
	unsent      map[summand]int64
	unsentOrder []summand
}

// A summand is a vertex whose edge count is part of the derived counters of its owners.
type summand struct {
	def    *graph.Derived
	vertex graph.Vertex
}

func (s summand) owners() graph.ListKey { return inList(s.vertex, s.def.Over) }

func inList(v graph.Vertex, t graph.EdgeType) graph.ListKey {
	return graph.ListKey{Vertex: v, Type: t, Dir: graph.In}
}

func (dc *derivedCounters) load() error {
	return loadRow(dc.rows, codec.LocalBackfills, &dc.backfills, codec.DecodeBackfills)
}

func (dc *derivedCounters) write(b kv.Batch) error {
	if err := dc.fanOuts.write(b); err != nil {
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

// split returns the state for the new shard of a split. Keys are ordered by slot, so both
// shards can continue from the same backfill cursors.
func (dc *derivedCounters) split(child shardRows) *derivedCounters {
	return &derivedCounters{rows: child, backfills: dc.backfills, backfillsDirty: true}
}

// edgeChanged updates the derived counters after rec has changed an inverse edge. Its reads reflect earlier
// operations in the same Raft entry.
func (dc *derivedCounters) edgeChanged(rec *codec.Record) error {
	l := rec.List
	if l.Dir != graph.In {
		return nil
	}

	for _, d := range dc.meta.schema.DerivedBySum(l.Type) {
		delta := weightDelta(rec, d.Weights)
		if delta == 0 || !dc.lists.mayHave(d.Over, graph.In) || !dc.backfills.Includes(d, l.Vertex) {
			continue
		}
		if err := dc.lists.tolerate(inList(l.Vertex, d.Over), dc.addToOwners(d, l.Vertex, delta)); err != nil {
			return err
		}
	}

	delta := weightDelta(rec, nil) // The labels of an owner's edge do not matter.
	if delta == 0 {
		return nil
	}

	for _, d := range dc.meta.schema.DerivedByOver(l.Type) {
		if err := dc.ownerChanged(summand{d, l.Vertex}, rec.Neighbor, delta); err != nil {
			return err
		}

		if !dc.lists.mayHave(d.Sum, graph.In) || !dc.backfills.Includes(d, l.Vertex) {
			continue
		}

		dc.work.charge(seekWork + labelWork*len(d.Weights))
		sum, err := dc.lists.weigh(inList(l.Vertex, d.Sum), d.Weights)
		if err := dc.lists.tolerate(inList(l.Vertex, d.Sum), err); err != nil {
			return err
		}
		if sum != 0 {
			dc.add(d, rec.Neighbor, delta*sum)
		}
	}

	return nil
}

// weightDelta returns how a record changes the total weight of the visible edges in its list.
func weightDelta(rec *codec.Record, w graph.Weights) int64 {
	switch rec.Kind {
	case codec.RecAdd, codec.RecShow:
		return w.Of(rec.Props)
	case codec.RecUpdate:
		return w.Of(rec.Props) - w.Of(rec.OldLabels)
	case codec.RecDelete, codec.RecHide:
		return -w.Of(rec.OldLabels)
	}
	return 0
}

// addToOwners arranges for finishCommand to add delta to the counter of each owner of v.
func (dc *derivedCounters) addToOwners(d *graph.Derived, v graph.Vertex, delta int64) error {
	s := summand{d, v}
	if _, ok := dc.unsent[s]; !ok {
		owners, err := dc.lists.count(s.owners())
		if err != nil {
			return err
		}
		if owners == 0 {
			return nil
		}
		dc.work.charge(min(int(owners), dc.work.owners) * seekWork)
		dc.unsentOrder = append(dc.unsentOrder, s)
	}
	dc.unsent[s] += delta
	return nil
}

// finishCommand passes the command's changes of edge counts on to the owners.
func (dc *derivedCounters) finishCommand() error {
	for _, s := range dc.unsentOrder {
		if err := dc.lists.tolerate(s.owners(), dc.fanOut(s, dc.unsent[s])); err != nil {
			return err
		}
		delete(dc.unsent, s)
	}
	reset(&dc.unsentOrder)
	return nil
}

func derivedCounter(d *graph.Derived, owner uint64) graph.CounterRef {
	return graph.CounterRef{Vertex: graph.Vertex{Type: d.Vertex, ID: owner}, Metric: d.Metric}
}

func (dc *derivedCounters) add(d *graph.Derived, owner uint64, delta int64) {
	c := derivedCounter(d, owner)
	if _, ok := dc.deltas[c]; !ok {
		dc.order = append(dc.order, c)
	}
	dc.deltas[c] += delta
}

// finishEntry applies each counter's net change from the current Raft entry. If another shard owns
// the counter, the change is sent to that shard instead.
func (dc *derivedCounters) finishEntry() error {
	for _, c := range dc.order {
		delta := dc.deltas[c]
		if delta == 0 {
			continue
		}

		if shard, local := dc.meta.shardOf(c.Vertex); !local {
			rec := codec.Record{
				Kind:     codec.RecDerived,
				Position: dc.log.reserve(),
				List:     graph.ListKey{Vertex: c.Vertex},
				Metric:   c.Metric,
				Value:    delta,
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
// counter is defined by two edge types, and needs a backfill only if the shard has incoming edges
// of both. startBackfills also cancels the backfills of dropped counters.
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
		if dc.meta.own != nil && dc.lists.mayHave(d.Over, graph.In) && dc.lists.mayHave(d.Sum, graph.In) {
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
	if slices.ContainsFunc(dc.backfills, func(c codec.BackfillCursor) bool {
		return c.Vertex == name.Vertex && c.Metric == name.Metric
	}) {
		return
	}
	if def, ok := dc.meta.schema.MetricByID(name.Vertex, name.Metric); ok {
		description := dc.meta.schema.VertexTypeName(name.Vertex) + " " + def.Name
		dc.log.reportFinished(graph.FinishedJob{Kind: graph.JobBackfill, Description: description}, dc.meta.clock.Now)
	}
}

// sendSums adds the edge count of each vertex in the step's range to the derived counters that
// include it. For example, it adds a note's like count to the counter of each of its authors.
// It returns the end of the range, or an earlier point if the work budget runs out.
func (dc *derivedCounters) sendSums(step codec.BackfillStep) (reached codec.VertexPrefix, err error) {
	d := codec.FindDerivedCounter(dc.meta.schema, step.DerivedName)
	vertices, err := dc.ownedVertices(d, step.From.ClampTo(dc.meta.own), step.To)
	if err != nil {
		return reached, err
	}

	for _, v := range vertices {
		sum, err := dc.lists.weigh(inList(v, d.Sum), d.Weights)
		if sum != 0 {
			err = dc.addToOwners(d, v, sum)
		}
		// The vertex then adds nothing. The repair of its list also corrects the counters.
		if err := dc.lists.tolerate(inList(v, d.Sum), err); err != nil {
			return reached, err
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
