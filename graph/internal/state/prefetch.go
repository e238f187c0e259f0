package state

import (
	"bytes"
	"cmp"
	"math"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/prefetch"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/wire"
)

// Prefetch implements kv.Prefetcher. It covers the commands of clients and the deliveries that
// follow from them, but not those of background jobs.
func (m *Machine) Prefetch(commands [][]byte) (wait func()) {
	return m.prefetcher.Start(commands, func(job *prefetch.Job, cmd []byte) {
		if job.View.Schema != nil {
			planner{job, m.loadedLists.Load()}.command(cmd)
		}
	})
}

// prefetchDue reads in parallel what is needed to delete the edges with the given expiry entries. Only a
// sweep finds those edges, so Prefetch cannot do this in advance.
func (m *Machine) prefetchDue(due []codec.EdgeExpiry) {
	names := make([][]byte, len(due))
	for i, x := range due {
		names[i] = x.Name()
	}
	wait := m.prefetcher.Start(names, func(job *prefetch.Job, name []byte) {
		if job.View.Schema != nil {
			x, _ := codec.ParseEdgeExpiry(0, name)
			mu := graph.Mutation{Op: graph.OpDelete, Type: x.List.Type, Src: x.List.Vertex.ID, Dst: x.Neighbor}
			planner{job, m.loadedLists.Load()}.mutation(&mu, &mu.ID)
		}
	})
	if wait != nil {
		wait()
	}
}

// prefetchTailMerges reads in parallel what is needed to merge the tails of the given lists.
func (m *Machine) prefetchTailMerges(lists []*openList) {
	keys := make([][]byte, len(lists))
	for i, l := range lists {
		keys[i] = codec.AppendHeadKey(nil, l.key)
	}
	wait := m.prefetcher.Start(keys, func(job *prefetch.Job, key []byte) {
		l, _, _ := codec.ParseListKey(key)
		w := m.lists.opened[headKey(&l)].w
		if !job.Wants(prefetch.Pages) {
			return
		}

		for part := range w.TailMergeParts() {
			job.Add(func() { w.LoadTailMergePages(job.View.BackgroundPages(job.Reader(prefetch.Pages), l), part) })
		}
	})
	if wait != nil {
		wait()
	}
}

// planner predicts the reads of commands. It runs concurrently with Apply, so it uses only the job's
// view and listSet.mayNeedRead. A wrong prediction only costs time. Apply reports malformed commands.
type planner struct {
	*prefetch.Job
	lists *listSet
}

func (p planner) command(cmd []byte) {
	if len(cmd) == 0 {
		return
	}

	d := wire.Decoder{Rest: cmd[1:]}
	id := graph.WriteID{}
	switch cmd[0] {
	case codec.CmdGuard:
		if _, guarded, err := codec.DecodeGuard(d.Rest); err == nil {
			p.command(guarded)
		}

	case codec.CmdMutate:
		for n := d.Count(); n > 0 && d.Err == nil; n-- {
			codec.DecodeWriteID(&d, &id)
			mu := codec.DecodeMutation(&d)
			p.mutation(&mu, &id)
		}

	case codec.CmdEdit:
		for n := d.Count(); n > 0 && d.Err == nil; n-- {
			codec.DecodeWriteID(&d, &id)
			e := codec.DecodeEdit(&d)
			p.request(e.Counter.Slot(), &id)
			p.counter(e.Counter)
			p.metric(&e)
			if e.Quota != nil {
				p.quota(codec.CounterRowRef(&e.Counter), e.Quota)
			}
			if e.Receipt != "" && p.wants(prefetch.Counters, e.Counter.Slot()) {
				p.counterRow(codec.ReceiptRef(&e.Counter, e.Receipt).Row)
			}
		}

	case codec.CmdDeliver:
		_ = codec.ForEachDelivery(d.Rest, func(delivery *codec.Delivery) error {
			for _, row := range delivery.Rows {
				for r := codec.ReadRow(row); r.Next(); {
					p.inverse(&r.Rec)
				}
			}
			return nil
		})

	case codec.CmdIntern:
		ids, _ := codec.DecodeIntern(d.Rest)
		for _, id := range ids {
			if p.wants(prefetch.IDs, id.Slot()) {
				p.Add(func() { _, _, _ = id.Probe(p.stringID) })
			}
		}
	}
}

func (p planner) stringID(v graph.Vertex) (string, error) {
	return codec.ReadStringID(p.Reader(prefetch.IDs), v)
}

func (p planner) mutation(mu *graph.Mutation, id *graph.WriteID) {
	def, ok := p.View.Schema.EdgeTypeByID(mu.Type)
	if !ok {
		return
	}

	rec := codec.Record{
		Kind:     codec.RecAdd,
		List:     def.ForwardList(mu.Src),
		Neighbor: mu.Dst,
		Props:    mu.Props,
		Time:     cmp.Or(mu.Time, math.MaxInt64), // The time that Apply assigns is usually the newest.
	}

	p.request(graph.SlotOf(rec.List.Vertex), id)
	if mu.Quota != nil {
		p.quota(edgeQuotaOwner(rec.List.Vertex), mu.Quota)
	}
	if def.ConflictWindow > 0 && p.wants(prefetch.Counters, graph.SlotOf(rec.List.Vertex)) {
		p.counterRow(codec.TombstoneRef(rec.List, mu.Dst).Row)
		p.counterRow(codec.TombstoneRef(rec.List, codec.AllNeighbors).Row)
		period, _ := codec.PeriodTombstoneRefs(rec.List, 0)
		p.counterRow(period.Row)
	}

	if needsStoredEdge(def, mu) || mu.Op != graph.OpAdd || p.lists.mayNeedRead(&rec) {
		p.edge(rec.List, rec.Neighbor, rec.Time, rec.Props)
	}
	if p.View.Totals.Has(def.ID, graph.HiddenOut) {
		p.edge(rec.List.WithDir(graph.HiddenOut), rec.Neighbor, rec.Time, nil)
	}

	rec.List = def.InverseList(mu.Dst)
	rec.Neighbor = mu.Src
	// Whether an upsert or a toggle adds the edge depends on the outgoing list, which has not been read yet.
	// They are therefore planned like deletes, which always read the inverse list.
	if mu.Op != graph.OpAdd {
		rec.Kind = codec.RecDelete
	}
	p.inverse(&rec)
}

// inverse plans the reads for a record that changes an inverse list or a derived counter.
func (p planner) inverse(rec *codec.Record) {
	v := rec.List.Vertex
	if rec.Kind == codec.RecDerived {
		p.counter(rec.Counter())
		return
	}

	if isNewInverse(rec, &p.View.Recoveries) && len(rec.Props) <= edgelist.MaxTailProps {
		if p.lists.mayNeedRead(rec) {
			p.head(rec.List)
		}
	} else if p.View.Recoveries.NeedsRepair() || p.lists.mayNeedRead(rec) {
		p.edge(rec.List, rec.Neighbor, rec.Time, rec.Props)
	}

	for _, d := range p.View.Schema.DerivedByOver(rec.List.Type) {
		if d.SumMetric != 0 {
			p.counter(graph.CounterRef{Vertex: v, Metric: d.SumMetric})
		} else if p.View.Totals.Has(d.Sum, graph.In) {
			p.head(inList(v, d.Sum))
			p.counter(derivedCounter(d, rec.Neighbor))
		}
	}
	for _, d := range p.View.Schema.DerivedBySum(rec.List.Type) {
		if p.View.Totals.Has(d.Over, graph.In) {
			p.owners(d, v)
		}
	}
}

// metric plans the reads for the period and for the derived counters that an edit changes, and for the last deletion
// of its vertex.
func (p planner) metric(e *graph.CounterEdit) {
	def, ok := p.View.Schema.MetricByID(e.Counter.Vertex.Type, e.Counter.Metric)
	if !ok {
		return
	}

	if def.Periods != nil {
		period := periodOfEdit(e, def.Periods, p.View.Now)
		p.counter(period)
		p.periodIndex(period, def.Periods)
	}
	if mayPrecedeDeletion(e, p.View.FeatureLevel) && p.wants(prefetch.Counters, e.Counter.Slot()) {
		v := e.Counter.Vertex
		p.Add(func() { _, _ = codec.ReadDeletion(p.Reader(prefetch.Counters), v) })
	}
	for _, d := range def.SummedBy() {
		if p.View.Totals.Has(d.Over, graph.In) {
			p.owners(d, e.Counter.Vertex)
		}
	}
}

// owners plans the reads of derivedCounters.amountChanged for the first few owners of v. The counters
// are known only once the list has been read, so one task reads both.
func (p planner) owners(d *graph.Derived, v graph.Vertex) {
	const maxOwners = 8
	wanted := p.Wants(prefetch.Pages) || p.Wants(prefetch.Counters)
	if !wanted || !p.View.Serves(graph.SlotOf(v)) {
		return
	}
	p.Add(func() {
		it := p.View.PrefetchList(p.Reader(prefetch.Pages), inList(v, d.Over)).Iter(edgelist.Query{})
		for n := 0; n < maxOwners && it.Next(); n++ {
			if c := derivedCounter(d, it.Edge().Neighbor); p.wants(prefetch.Counters, c.Slot()) {
				if key := codec.AppendCounterKey(nil, &c); !p.View.Publisher().HasCounterRow(key) {
					_, _ = p.Reader(prefetch.Counters).Get(nil, key)
				}
			}
		}
	})
}

func (p planner) wants(kind prefetch.Kind, slot graph.Slot) bool {
	return p.Wants(kind) && p.View.Serves(slot)
}

func (p planner) edge(l graph.ListKey, neighbor uint64, time int64, props []byte) {
	if p.wants(prefetch.Pages, graph.SlotOf(l.Vertex)) && !p.View.Load.Hides(l.Type) {
		e := edgelist.Edge{Neighbor: neighbor, Time: time, Props: props}
		p.Add(func() { p.View.PrefetchList(p.Reader(prefetch.Pages), l).LoadPaths(e) })
	}
}

func (p planner) head(l graph.ListKey) {
	if p.wants(prefetch.Pages, graph.SlotOf(l.Vertex)) && !p.View.Load.Hides(l.Type) {
		p.Add(func() { p.View.PrefetchList(p.Reader(prefetch.Pages), l) })
	}
}

func (p planner) counter(c graph.CounterRef) {
	if !p.wants(prefetch.Counters, c.Slot()) {
		return
	}

	var buf [64]byte
	if c.Period == 0 {
		p.counterRow(codec.AppendCounterKey(buf[:0], &c))
	} else if ps := p.View.Schema.PeriodsOf(c.Vertex.Type, c.Metric); ps != nil {
		p.counterRow(codec.AppendPeriodRef(&c, ps.Calendar, buf[:0]).Row)
	}
}

// periodIndex plans the read of an index for an edit of the period c. A period whose row is cached usually exists, and
// an increment of it does not need the index.
func (p planner) periodIndex(c graph.CounterRef, ps *graph.Periods) {
	if p.View.FeatureLevel < codec.PeriodIndexLevel || !p.wants(prefetch.Counters, c.Slot()) {
		return
	}

	var buf [64]byte
	if !p.View.Publisher().HasCounterRow(codec.AppendPeriodRef(&c, ps.Calendar, buf[:0]).Row) {
		p.counterRow(codec.AppendPeriodIndexRef(&c, ps.Calendar, buf[:0]).Row)
	}
}

func (p planner) quota(owner counter.Ref, q *graph.Quota) {
	if p.wants(prefetch.Counters, graph.Slot(owner.Slot)) {
		usage, periodEnd := codec.QuotaRefs(owner, q.Name)
		p.counterRow(usage.Row)
		p.counterRow(periodEnd.Row)
	}
}

// request plans the lookup of an application's request ID. The results of writers are in memory.
func (p planner) request(slot graph.Slot, id *graph.WriteID) {
	if id.Request != "" && p.wants(prefetch.IDs, slot) {
		prefix := codec.DedupeConfig(p.View.Descriptor).RecordPrefix(nil, uint16(slot))
		p.row(prefetch.IDs, id.AppendName(prefix))
	}
}

// counterRow plans the read of a row of package counter, unless it is cached. It does not retain key.
func (p planner) counterRow(key []byte) {
	if !p.View.Publisher().HasCounterRow(key) {
		p.row(prefetch.Counters, bytes.Clone(key))
	}
}

func (p planner) row(kind prefetch.Kind, key []byte) {
	p.Add(func() { _, _ = p.Reader(kind).Get(nil, key) })
}
