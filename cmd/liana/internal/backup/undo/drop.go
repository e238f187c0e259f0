package undo

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/restore"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// This file finds the data of dropped types. A drop leaves no change for each edge, and the lists of a type are
// spread over all blocks, so the whole backup is rolled forward to the drop.

// dropSuffix ends the name of a drop in the ledger.
const dropSuffix = "drop"

// selectDrop sets the period in which the shards adopted the last schema that dropped i.Type.
func (i *incident) selectDrop(events []restore.Change) {
	schemas := map[uint64]*graph.Schema{}
	first := map[uint64]int64{} // the earliest commit time of each version
	for _, c := range events {
		if c.Kind != restore.SchemaChanged {
			continue
		}
		version := c.Schema.Version
		if schemas[version] == nil || c.CommitTime < first[version] {
			schemas[version] = c.Schema
			first[version] = c.CommitTime
		}
	}

	for _, version := range slices.Sorted(maps.Keys(schemas)) {
		s := schemas[version]
		switch {
		case first[version] <= i.Until && drops(s, i.Type):
			if i.schema != nil && i.jobs.ledger[i.dropName()] == 0 {
				i.earlier = i.start
			}
			i.start = first[version]
			i.schema = s
			i.droppedAgain = 0
		case i.schema != nil && dropSameName(i.schema, s):
			i.droppedAgain = first[version]
		}
	}

	for _, c := range events {
		if i.schema != nil && c.Kind == restore.SchemaChanged && c.Schema.Version == i.schema.Version {
			i.end = max(i.end, c.CommitTime)
		}
	}
}

// drops reports whether s is the first version without the named type or metric.
func drops(s *graph.Schema, name string) bool {
	return slices.ContainsFunc(s.DroppedSince(s.Version-1), func(d string) bool {
		return d == "vertex type "+name || d == "metric "+name || strings.HasPrefix(d, "edge type "+name+" ")
	})
}

func dropSameName(a, b *graph.Schema) bool {
	dropped := b.DroppedSince(b.Version - 1)
	return slices.ContainsFunc(a.DroppedSince(a.Version-1), func(d string) bool { return slices.Contains(dropped, d) })
}

// dropName identifies a drop in the ledger.
func (i *incident) dropName() string { return fmt.Sprintf("%d-%s", i.schema.Version, dropSuffix) }

// prepareDrop rolls the base forward to just before the drop.
func (u *Undo) prepareDrop(ctx context.Context) (err error) {
	m := u.incident
	if undoneAt := m.jobs.ledger[m.dropName()]; undoneAt != 0 && undoneAt < m.droppedAgain {
		// The later drop took the receipts and the history that prevent a second recovery.
		return fmt.Errorf("the %s at %s has been undone, and its data was dropped again at %s; "+
			"undo that drop with --through %[3]s", m, cli.FormatTime(m.start), cli.FormatTime(m.droppedAgain))
	}
	if m.earlier != 0 {
		u.opts.Console.Logf("there is also an earlier %s; select it with --through %s", m, cli.FormatTime(m.earlier))
	}

	u.data, err = u.opts.Unpack(m.base.Manifest, func(a *restore.Archive) error {
		u.opts.Console.Logf("replaying the changes up to %s", cli.FormatTime(m.end))
		return a.Replay(ctx, m.end, m.schema.Version, func(add func(row []byte) error) error {
			return newLogReader(&u.opts, m.base).readRows(ctx, m.end, func(rows [][]byte) error {
				for _, row := range rows {
					if err := add(row); err != nil {
						return err
					}
				}
				return nil
			})
		})
	})
	if err != nil {
		return &backupError{m.base.Name, err}
	}

	encoded, _, err := u.data.Schema()
	if err != nil {
		return err
	}
	if u.old, err = graph.DecodeSchema(encoded); err != nil {
		return err
	}
	u.followRedeclaredTypes()
	u.warnOfLostPeriods()
	return u.checkRedeclaredPeriods()
}

// followRedeclaredTypes makes the history follow the live edge types that replace dropped ones.
func (u *Undo) followRedeclaredTypes() {
	u.history.addTypes(u.live)
	for _, def := range u.droppedEdgeTypes() {
		if current, ok := u.redeclared(def); ok {
			u.history.affectedTypes[current.ID] = true
		}
	}
}

func (u *Undo) droppedEdgeTypes() []*graph.EdgeTypeDef {
	return slices.DeleteFunc(slices.Clone(u.old.EdgeTypes()), func(def *graph.EdgeTypeDef) bool {
		return !u.incident.schema.EdgeTypeDropped(def.ID)
	})
}

// redeclared returns the live edge type that replaces a dropped one.
func (u *Undo) redeclared(def *graph.EdgeTypeDef) (*graph.EdgeTypeDef, bool) {
	current, hasName := u.live.EdgeType(u.edgeTypeName(def))
	to, hasDestination := u.live.VertexType(u.vertexTypeName(def.To))
	if !hasName || !hasDestination {
		return nil, false
	}
	return current.Variant(to)
}

// vertexTypeName returns the name that a type of the old schema has now.
func (u *Undo) vertexTypeName(t graph.VertexType) string {
	if u.live.HasVertexType(t) {
		return u.live.VertexTypeName(t)
	}
	return u.old.VertexTypeName(t)
}

// edgeTypeName returns the name that a type of the old schema has now.
func (u *Undo) edgeTypeName(def *graph.EdgeTypeDef) string {
	for _, variant := range def.Variants() {
		if current, ok := u.live.EdgeTypeByID(variant.ID); ok {
			return current.Name
		}
	}
	return def.Name
}

// droppedVertex returns the name of a vertex of the old schema, and its ID in the live one. The name's ID is empty if
// the backup lacks the string ID.
func (u *Undo) droppedVertex(v graph.Vertex) (named *lianav1.Vertex, live graph.Vertex, err error) {
	named = &lianav1.Vertex{Type: u.vertexTypeName(v.Type), Id: lianav1.FormatID(v.ID)}
	if u.old.StringIDs(v.Type) {
		if named.Id, err = u.data.StringID(v); err != nil {
			return nil, v, err
		}
	}

	if !u.live.HasVertexType(v.Type) {
		if current, ok := u.incident.internalVertex(u.live, named); ok {
			return named, current, nil
		}
	}
	return named, v, nil
}

func (p *pass) recoverDropped(ctx context.Context) error {
	if err := p.recoverSchema(ctx); err != nil {
		return err
	}
	if err := p.recordIncident(ctx); err != nil {
		return err
	}

	var round []*lostEdge
	err := p.data.Edges(ctx, p.droppedEdgeTypes(), func(stored restore.Edge) error {
		e, err := p.droppedEdge(stored)
		if err != nil {
			return err
		}

		round = append(round, e)
		if len(round) < roundSize {
			return nil
		}
		full := round
		round = nil
		return p.recoverEdges(ctx, full)
	})
	if err != nil {
		return err
	}
	if err := p.recoverEdges(ctx, round); err != nil {
		return err
	}

	return p.recoverDroppedCounters(ctx)
}

func (u *Undo) droppedEdge(stored restore.Edge) (*lostEdge, error) {
	e := &lostEdge{
		dropped: keyOf(stored.Type, stored.Src, stored.Dst),
		version: version{time: stored.Time, props: stored.Props, written: u.incident.start, hidden: stored.Hidden},
	}

	src, liveSrc, err := u.droppedVertex(e.dropped.src)
	if err != nil {
		return nil, err
	}
	dst, liveDst, err := u.droppedVertex(e.dropped.dst)
	if err != nil {
		return nil, err
	}

	e.key = edgeKey{src: liveSrc, dst: liveDst}
	if def, ok := u.redeclared(stored.Type); ok {
		e.key = keyOf(def, liveSrc.ID, liveDst.ID)
	}
	e.named, err = namedEdge(src, u.edgeTypeName(stored.Type), dst, &e.version)
	e.version.props = nil // They are valid only during this call.
	return e, err
}

// checkDropped is like checkDeleted for an edge of a dropped type.
func (h *history) checkDropped(lost *lostEdge) (reason string, covering []*job) {
	if e := h.edges[lost.key]; e != nil {
		if e.deleted == notDeleted {
			return reasonExists, nil
		}
		return reasonDeleted, nil
	}

	jobs := slices.Concat(h.jobsOf(lost.key), h.jobsOf(lost.dropped))
	return "", slices.DeleteFunc(jobs, func(j *job) bool { return !j.covers(&lost.version) })
}

func (p *pass) recoverDroppedCounters(ctx context.Context) error {
	var batch []*lostValue
	err := p.data.Metrics(ctx, p.old, func(c graph.CounterValue) error {
		def, ok := p.old.MetricByID(c.Counter.Vertex.Type, c.Counter.Metric)
		if !ok || def.Derived || !p.incident.schema.MetricDropped(c.Counter.Vertex.Type, def.ID) {
			return nil
		}
		if hasExpired(c.ExpireAt) { // Earlier builds could store a metric with an expiry.
			return nil
		}

		v, err := p.droppedValue(c, def)
		if err != nil {
			return err
		}

		batch = append(batch, v)
		if len(batch) < batchSize {
			return nil
		}
		full := batch
		batch = nil
		return p.recoverCounters(ctx, full)
	})
	if err != nil {
		return err
	}
	return p.recoverCounters(ctx, batch)
}

func (u *Undo) droppedValue(c graph.CounterValue, old *graph.MetricDef) (*lostValue, error) {
	named, live, err := u.droppedVertex(c.Counter.Vertex)
	if err != nil {
		return nil, err
	}

	v := &lostValue{
		counter:   graph.CounterRef{Vertex: live, Period: c.Counter.Period},
		dropped:   c.Counter.Vertex,
		lostAt:    u.incident.start,
		before:    old.Periods,
		current:   old.Periods, // A preview has not declared the metric again.
		increment: newIncrement(named, old.Name, c.Counter.Period, c.Value, u.incident.dropName()),
	}
	if def, ok := u.live.Metric(live.Type, old.Name); ok {
		v.counter.Metric = def.ID
		v.current = def.Periods
	}
	return v, nil
}

// warnOfLostPeriods names the metrics whose periods the undo of a drop cannot bring back.
func (u *Undo) warnOfLostPeriods() {
	for _, risk := range u.incident.schema.RisksToPeriods(u.old) {
		u.opts.Console.Logf("warning: undo cannot reverse this part of the schema change: %s", risk)
	}
}

// checkRedeclaredPeriods returns an error if a user has declared a dropped metric again, and it answers windows for
// which the undo has only the total.
func (u *Undo) checkRedeclaredPeriods() error {
	for _, v := range u.old.VertexTypes() {
		liveType, _ := u.live.VertexType(u.vertexTypeName(v.ID))
		for _, old := range v.Metrics {
			def, ok := u.live.Metric(liveType, old.Name)
			if !ok || !u.incident.schema.MetricDropped(v.ID, old.ID) || def.Derived || def.Periods == nil {
				continue
			}

			complete := def.Periods.Next(def.Periods.PeriodOf(u.incident.end))
			if def.Periods.Continues(old.Periods) {
				complete = old.Periods.First(u.incident.start)
			}
			if def.Periods.First(time.Now().UnixMicro()) < complete {
				return fmt.Errorf("metric %s.%s has other periods than before the drop, so a window that starts "+
					"before %s would omit recovered values; set its periods.since to %[3]s in the schema",
					v.Name, def.Name, def.Periods.Format(complete))
			}
		}
	}
	return nil
}
