package undo

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/restore"
)

// This file finds the data that jobs or clients have deleted. The history names all of it. The backup only adds the
// attributes of what has not been written since.

// concurrentReads hides the latency of object storage.
const concurrentReads = 8

// edgesDeletedByIncident returns the edges that the incident has deleted at some time. Those of one source are
// adjacent.
func (h *history) edgesDeletedByIncident() (keys []edgeKey) {
	for key, e := range h.edges { // any order: sorted below
		if e.lostEarlier || h.isLost(key, e) {
			keys = append(keys, key)
		}
	}

	slices.SortFunc(keys, func(a, b edgeKey) int {
		return cmp.Or(cmp.Compare(a.src.Type, b.src.Type), cmp.Compare(a.src.ID, b.src.ID),
			cmp.Compare(a.edgeType, b.edgeType), cmp.Compare(a.dst.ID, b.dst.ID))
	})
	return keys
}

// readBackup completes the given edges with their attributes in the base.
func (h *history) readBackup(ctx context.Context, console cli.Console, keys []edgeKey) error {
	reads := map[graph.Vertex][]edgeKey{}
	for _, key := range keys {
		e := h.edges[key]
		if !e.inBackup {
			continue
		}

		// The lists of a deleted vertex have all of its edges in a few blocks, but not the attributes of hidden ones.
		v := key.src
		if !h.affectedVertices[v] && h.affectedVertices[key.dst] && !e.hidden {
			v = key.dst
		}
		reads[v] = append(reads[v], key)
	}

	bar := console.NewProgress("vertices")
	defer bar.Clear()
	var done atomic.Uint64
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrentReads)
	for _, v := range slices.SortedFunc(maps.Keys(reads), compareStored) {
		if ctx.Err() != nil {
			group.Go(ctx.Err)
			break
		}
		bar.Update(done.Load(), cli.Fraction(done.Load(), uint64(len(reads))))
		group.Go(func() error {
			defer done.Add(1)
			return h.readVertex(ctx, v, reads[v])
		})
	}

	if err := group.Wait(); err != nil {
		return &backupError{h.incident.base.Name, err}
	}
	return nil
}

// compareStored compares vertices in the order of their rows.
func compareStored(a, b graph.Vertex) int {
	return cmp.Or(cmp.Compare(graph.SlotOf(a), graph.SlotOf(b)), cmp.Compare(a.Type, b.Type), cmp.Compare(a.ID, b.ID))
}

// readVertex modifies only the entries that read names, so calls for different vertices can run concurrently.
func (h *history) readVertex(ctx context.Context, v graph.Vertex, keys []edgeKey) error {
	edges := make([]*restore.Edge, len(keys))
	for i, key := range keys {
		edges[i] = &restore.Edge{Type: h.types[key.edgeType], Src: key.src.ID, Dst: key.dst.ID, Time: h.edges[key].time}
	}
	if err := h.incident.base.rows.ReadProps(ctx, v, edges); err != nil {
		return err
	}
	for i, key := range keys {
		e := h.edges[key]
		e.props = edges[i].Props
		e.inBackup = false
	}
	return nil
}

func (p *pass) recoverDeleted(ctx context.Context) error {
	if err := p.recordIncident(ctx); err != nil {
		return err
	}

	p.total = uint64(len(p.deletedKeys))
	for round := range slices.Chunk(p.deletedKeys, roundSize) {
		edges, err := p.deletedEdges(ctx, round)
		if err != nil {
			return err
		}
		if err := p.recoverEdges(ctx, edges); err != nil {
			return err
		}
	}

	refs := slices.SortedFunc(maps.Keys(p.history.counters), func(a, b graph.CounterRef) int {
		return cmp.Or(compareStored(a.Vertex, b.Vertex), cmp.Compare(a.Metric, b.Metric),
			cmp.Compare(a.Period, b.Period))
	})
	for batch := range slices.Chunk(refs, batchSize) {
		values, err := p.deletedValues(ctx, batch)
		if err != nil {
			return err
		}
		if err := p.recoverCounters(ctx, values); err != nil {
			return err
		}
	}
	return nil
}

func (p *pass) deletedEdges(ctx context.Context, keys []edgeKey) (edges []*lostEdge, err error) {
	var vertices []graph.Vertex
	for _, key := range keys {
		vertices = append(vertices, key.src, key.dst)
	}
	names, err := p.nameVertices(ctx, vertices)
	if err != nil {
		return nil, err
	}

	for _, key := range keys {
		def, declared := p.live.EdgeTypeByID(key.edgeType)
		if !declared {
			p.skip(reasonDropped, "an edge of the type "+p.history.types[key.edgeType].Name)
			continue
		}

		e := &lostEdge{key: key, version: p.history.edges[key].version}
		if e.named, err = namedEdge(names[key.src], def.Name, names[key.dst], &e.version); err != nil {
			return nil, err
		}
		edges = append(edges, e)
	}
	return edges, nil
}

// checkDeleted returns why a deleted edge must stay as it is. Otherwise it returns the jobs that cover the edge.
func (h *history) checkDeleted(lost *lostEdge) (reason string, covering []*job) {
	e := h.edges[lost.key]
	switch {
	case e.deleted == notDeleted:
		return reasonExists, nil
	case e.written != lost.version.written, !h.isLost(lost.key, e):
		return reasonDeleted, nil
	}

	covering = h.coveringJobs(lost.key, e)
	fromJob := slices.ContainsFunc(covering, func(j *job) bool { return j.tombstoneTime() == e.tombstone })
	fromProgram := h.incident.Kind == DeletedEdges && e.tombstone <= h.incident.Until
	if e.tombstone != 0 && !fromJob && !fromProgram {
		return reasonNewer, nil
	}
	return "", covering
}

// deletedValues returns the lost values of counters, unless those are derived or have been dropped.
func (p *pass) deletedValues(ctx context.Context, refs []graph.CounterRef) (values []*lostValue, err error) {
	var vertices []graph.Vertex
	for _, ref := range refs {
		vertices = append(vertices, ref.Vertex)
	}
	names, err := p.nameVertices(ctx, vertices)
	if err != nil {
		return nil, err
	}

	for _, ref := range refs {
		def, declared := p.live.MetricByID(ref.Vertex.Type, ref.Metric)
		if !declared || def.Derived {
			continue
		}

		for _, l := range p.history.counters[ref].losses {
			if !slices.ContainsFunc(p.history.deletionsSince(ref.Vertex, l.job.end), isSelected) {
				continue
			}
			values = append(values, &lostValue{
				counter:   ref,
				lostAt:    l.job.end,
				before:    p.history.schemaAt(l.job.start).PeriodsOf(ref.Vertex.Type, ref.Metric),
				current:   def.Periods,
				increment: newIncrement(names[ref.Vertex], def.Name, ref.Period, l.value, l.job.name),
			})
		}
	}
	return values, nil
}

func isSelected(j *job) bool { return j.selected }

func hasExpired(expireAt int64) bool { return expireAt != 0 && expireAt <= time.Now().UnixMicro() }
