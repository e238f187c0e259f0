package undo

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/restore"
)

const (
	// maxChangedEdges limits the memory of a history.
	maxChangedEdges = 10_000_000
	// clockMargin is how much the commit times of two shards may differ.
	clockMargin = int64(time.Second / time.Microsecond)
	// receiptPrefix starts the receipts of the increments that recover lost values.
	receiptPrefix = "undo-"
)

// A history summarizes the changes of the affected edges and counters since the base of an incident.
type history struct {
	incident *incident
	jobs     *jobSet
	log      *logReader

	// types holds every edge type that has existed since the base.
	types map[graph.EdgeType]*graph.EdgeTypeDef
	// schemas holds the schema changes since the base.
	schemas []restore.Change
	// An edge is affected if it is in edges, or if one of its vertices or its type is in these sets.
	affectedVertices map[graph.Vertex]bool
	affectedTypes    map[graph.EdgeType]bool

	edges    map[edgeKey]*edgeHistory
	counters map[graph.CounterRef]*counterHistory
	// receipts holds the positions at which values were recovered, because a deletion removes the stored receipts.
	// It covers only the vertices with jobs.
	receipts map[receiptKey]graph.Position
	// retiredIDs holds the string IDs that the cluster may have erased since the base.
	retiredIDs map[graph.Vertex]string
}

// An edgeKey identifies an edge. The source of a symmetric edge is the vertex with the smaller ID.
type edgeKey struct {
	src, dst graph.Vertex
	edgeType graph.EdgeType
}

func keyOf(def *graph.EdgeTypeDef, src, dst uint64) edgeKey {
	list, neighbor := def.Locate(src, dst)
	return edgeKey{src: list.Vertex, dst: graph.Vertex{Type: def.To, ID: neighbor}, edgeType: def.ID}
}

// A version is the state of an edge between a write and the next change.
type version struct {
	time    int64
	props   []byte
	written int64 // the commit time of the write, or the time of the backup
	hidden  bool
}

// A cause is what has deleted an edge.
type cause uint8

const (
	notDeleted cause = iota
	byClient
	byJob
	byExpiry
	byUnknown // The log does not say what deleted a hidden edge.
)

type edgeHistory struct {
	version // the last one
	// seen is true once the edge has had a change. inBackup is true while the props have not been read from the base.
	seen, inBackup bool

	// These fields describe the last change if it was a delete.
	deleted   cause
	deletedAt int64
	// tombstone is the time of the last delete after that one, if the edge's type remembers those.
	tombstone int64

	// lostEarlier is true if the incident has deleted an earlier version.
	lostEarlier bool
}

type counterHistory struct {
	losses []loss
	// lastStep is the step of a job that has last removed the counter. See jobSet.removerOf.
	lastStep graph.Position
	// periods holds the histories of the periods of a metric, if this is that of its total.
	periods []*counterHistory
}

// A loss is a value that a deletion has removed.
type loss struct {
	job   *job
	value int64
}

type receiptKey struct {
	counter graph.CounterRef
	receipt string
}

func newHistory(opts *Options, m *incident) *history {
	h := &history{
		incident:         m,
		jobs:             m.jobs,
		log:              newLogReader(opts, m.base),
		types:            map[graph.EdgeType]*graph.EdgeTypeDef{},
		affectedVertices: map[graph.Vertex]bool{},
		affectedTypes:    map[graph.EdgeType]bool{},
		edges:            map[edgeKey]*edgeHistory{},
		counters:         map[graph.CounterRef]*counterHistory{},
		receipts:         map[receiptKey]graph.Position{},
		retiredIDs:       map[graph.Vertex]string{},
	}

	h.addTypes(m.base.rows.Schema)
	for _, j := range m.selected {
		h.affectedVertices[j.Vertex] = true
	}
	return h
}

func (h *history) addTypes(schema *graph.Schema) {
	for _, def := range schema.EdgeTypes() {
		h.types[def.ID] = def
	}
}

// schemaAt returns the newest schema that a shard had at a commit time.
func (h *history) schemaAt(t int64) *graph.Schema {
	schema := h.incident.base.rows.Schema
	for _, c := range h.schemas {
		if c.CommitTime <= t && c.Schema.Version > schema.Version {
			schema = c.Schema
		}
	}
	return schema
}

// findDeletedEdges reads the period of a DeletedEdges incident, so that the history can follow its edges from the base.
func (h *history) findDeletedEdges(ctx context.Context, opts *Options) error {
	m := h.incident
	return newLogReader(opts, m.base).read(ctx, m.Until, func(c *restore.Change) error {
		inPeriod := c.CommitTime > m.After && c.CommitTime <= m.Until
		if c.Kind != restore.EdgeDeleted || !c.Cause.IsWrite() || !inPeriod {
			return nil
		}

		for _, def := range m.edgeType.Variants() {
			if def.ID == c.List.Type {
				return h.follow(keyOf(def, c.List.Vertex.ID, c.Neighbor))
			}
		}
		return nil
	})
}

// follow starts an empty history for an edge.
func (h *history) follow(key edgeKey) error {
	h.edges[key] = new(edgeHistory)
	if len(h.edges) > maxChangedEdges {
		return fmt.Errorf("more than %d of the affected edges have changed, which is too many for one undo; "+
			"select less with --after and --through, or use `liana restore --to-time`", maxChangedEdges)
	}
	return nil
}

// catchUp applies every change that the cluster has acknowledged.
func (h *history) catchUp(ctx context.Context) error {
	return h.log.read(ctx, forever, func(c *restore.Change) error {
		switch c.Kind {
		case restore.SchemaChanged:
			h.addTypes(c.Schema)
			h.schemas = append(h.schemas, *c)
		case restore.StringIDRetired:
			h.retiredIDs[c.Vertex] = c.StringID
		case restore.MetricChanged:
			h.applyCounter(c)
		case restore.ReceiptStored:
			if len(h.jobs.byVertex[c.Counter.Vertex]) > 0 && strings.HasPrefix(c.Receipt, receiptPrefix) {
				h.receipts[receiptKey{c.Counter, c.Receipt}] = c.Position
			}
			return h.jobs.apply(ctx, c)
		case restore.JobChanged:
			return h.jobs.apply(ctx, c)
		default:
			return h.applyEdge(c)
		}
		return nil
	})
}

func (h *history) applyEdge(c *restore.Change) error {
	def := h.types[c.List.Type]
	if def == nil {
		return nil
	}
	if def.Symmetric && c.List.Vertex.ID > c.Neighbor {
		return nil // The change is that of the inverse edge.
	}

	key := keyOf(def, c.List.Vertex.ID, c.Neighbor)
	if h.affects(key) && h.edges[key] == nil && c.Kind != restore.TombstoneStored {
		if err := h.follow(key); err != nil {
			return err
		}
	}
	e := h.edges[key]
	if e == nil {
		return nil
	}

	switch c.Kind {
	case restore.TombstoneStored:
		if e.deleted != notDeleted && c.CommitTime > e.deletedAt {
			e.tombstone = c.EdgeTime
		}
	case restore.EdgeStored, restore.EdgeHidden:
		// A hide logs a delete first, which only moves the edge. An add that is stored as hidden does not.
		hidden := c.Kind == restore.EdgeHidden
		moved := hidden && e.deleted == byJob && e.deletedAt == c.CommitTime
		lost := !moved && h.isLost(key, e)
		*e = edgeHistory{seen: true, lostEarlier: e.lostEarlier || lost}
		e.version = version{time: c.EdgeTime, props: bytes.Clone(c.Props), written: c.CommitTime, hidden: hidden}
	default:
		h.applyDelete(e, c)
	}
	return nil
}

func (h *history) affects(key edgeKey) bool {
	m := h.incident
	if m.Kind == DroppedType {
		return h.affectedTypes[key.edgeType]
	}
	if !h.affectedVertices[key.src] && !h.affectedVertices[key.dst] {
		return false
	}
	return m.Kind == DeletedVertex || m.edgeType.HasVariant(key.edgeType)
}

func (h *history) applyDelete(e *edgeHistory, c *restore.Change) {
	if !e.seen {
		e.seen = true
		e.inBackup = true
		e.version = version{
			time:    c.EdgeTime,
			written: h.incident.base.rows.ShardOf(c.Slot).Time,
			hidden:  c.Kind == restore.HiddenEdgeDeleted,
		}
	}

	e.deletedAt = c.CommitTime
	switch {
	case c.Kind == restore.HiddenEdgeDeleted:
		e.deleted = byUnknown
	case c.Cause == graph.CauseExpiry:
		e.deleted = byExpiry
	case c.Cause == graph.CauseJob:
		e.deleted = byJob
	default:
		e.deleted = byClient
	}
}

// isLost reports whether the last change of an edge is a delete, and the incident made it or would have made it.
func (h *history) isLost(key edgeKey, e *edgeHistory) bool {
	m := h.incident
	if m.Kind == DeletedEdges {
		return e.deleted == byClient && !e.lostEarlier && e.deletedAt > m.After && e.deletedAt <= m.Until
	}
	if h.deleter(key, e) == nil {
		return false
	}
	return slices.ContainsFunc(h.coveringJobs(key, e), isSelected)
}

// jobsOf returns the deletions of an edge's vertices, and the clears of its lists.
func (h *history) jobsOf(key edgeKey) (jobs []*job) {
	def := h.types[key.edgeType]
	add := func(v graph.Vertex, dir graph.Direction) {
		for _, j := range h.jobs.byVertex[v] {
			hasEdge := def != nil && def.HasVariant(j.Clear.Type) && (def.Symmetric || j.Clear.Dir == dir)
			if !j.Clearing || hasEdge {
				jobs = append(jobs, j)
			}
		}
	}

	add(key.src, graph.Out)
	add(key.dst, graph.In)
	return jobs
}

// endOfClearedPeriods returns a time that follows the periods that clears with a lower bound have left in the lists
// of an edge, or 0. Such a period can defeat a new time of the edge, even if it does not cover the old one.
func (h *history) endOfClearedPeriods(key edgeKey) (end int64) {
	for _, j := range h.jobsOf(key) {
		if j.Clear.Since == 0 {
			continue
		}

		// A list remembers no part of a period that lies after the call.
		afterCall := max(j.StartTime, min(j.end, h.log.time)) + 1
		end = max(end, min(j.Clear.Until, afterCall))
	}
	return end
}

// covers reports whether j, a job of an edge's vertex or list, deletes that version if nothing else does it first.
func (j *job) covers(v *version) bool {
	if j.end < v.written || v.time < j.Clear.Since {
		return false
	}
	if !j.Clearing || v.time < j.Clear.Until {
		return true
	}

	// A clear up to now also deletes the existing edges whose time is in the future.
	return j.Clear.Until > j.StartTime && v.written <= j.start && v.time > j.start
}

// coveringJobs returns the jobs that have deleted the last version of an edge, or would have if it had still existed.
func (h *history) coveringJobs(key edgeKey, e *edgeHistory) []*job {
	deleter := h.deleter(key, e)
	return slices.DeleteFunc(h.jobsOf(key), func(j *job) bool { return j != deleter && !j.covers(&e.version) })
}

// deleter returns the job that made the last change of an edge, or nil. A delete does not name its job, so this is
// the job whose period is nearest. That is exact for a job of the source, which shares the delete's clock.
func (h *history) deleter(key edgeKey, e *edgeHistory) (nearest *job) {
	if e.deleted != byJob && e.deleted != byUnknown {
		return nil
	}

	// A job's tombstone deletes late adds long after the job, which the history may then lack.
	limit := int64(forever)
	if e.deleted == byUnknown || h.types[key.edgeType].ConflictWindow > 0 {
		limit = clockMargin
	}

	for _, j := range h.jobsOf(key) {
		distance := j.distance(e.deletedAt)
		switch {
		case distance > limit:
		case distance > 0 && j.Vertex != key.dst:
		case nearest == nil, distance < limit, j.covers(&e.version):
			nearest = j
			limit = distance
		}
	}
	return nearest
}

func (h *history) applyCounter(c *restore.Change) {
	if h.incident.Kind != DeletedVertex || !h.affectedVertices[c.Counter.Vertex] {
		return
	}

	past := h.followCounter(c.Counter)

	// Later Raft log entries can have the same commit time, so only the first change after a step is the job's.
	j, step := h.jobs.removerOf(c)
	switch {
	case j != nil && step != past.lastStep:
		past.lastStep = step
		past.addLoss(loss{job: j, value: c.Previous})
	case c.Deleted && c.Counter.Period == 0: // A client's delete would also have removed the lost values.
		past.losses = nil
		for _, period := range past.periods {
			period.losses = nil
		}
	}
}

// followCounter returns the history of a total or of a period, which it starts if necessary.
func (h *history) followCounter(ref graph.CounterRef) *counterHistory {
	if past, seen := h.counters[ref]; seen {
		return past
	}

	past := new(counterHistory)
	h.counters[ref] = past
	if ref.Period != 0 {
		total := h.followCounter(graph.CounterRef{Vertex: ref.Vertex, Metric: ref.Metric})
		total.periods = append(total.periods, past)
	}
	return past
}

// addLoss combines the losses of one job, because they share a receipt.
func (c *counterHistory) addLoss(l loss) {
	if n := len(c.losses); n > 0 && c.losses[n-1].job == l.job {
		c.losses[n-1].value += l.value
		return
	}
	c.losses = append(c.losses, l)
}

// deletionsSince returns the deletions of v that ended at a commit time or later.
func (h *history) deletionsSince(v graph.Vertex, t int64) []*job {
	return slices.DeleteFunc(slices.Clone(h.jobs.byVertex[v]), func(j *job) bool { return j.Clearing || j.end < t })
}

// anyInEffect reports whether one of the jobs has not been undone.
func (h *history) anyInEffect(jobs []*job) bool {
	return slices.ContainsFunc(jobs, func(j *job) bool { return !h.jobs.isUndone(j) })
}
