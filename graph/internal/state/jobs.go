package state

import (
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

const (
	maxStepEdges   = 512  // edges that one step of a job processes
	maxRunningJobs = 1000 // per shard
)

// jobRunner applies the Raft commands of background jobs that delete, hide or unhide all edges of a vertex.
//
// CmdMark starts a job. CmdJobStep commands then scan each of the vertex's edge lists once. A step
// changes outgoing edges directly. For an incoming edge, it sends a request to the source vertex's
// shard. Each step includes its starting cursor, so a duplicate step is detected and ignored.
// CmdJobEnd finishes the job once all lists are scanned and other shards have applied its records.
type jobRunner struct {
	meta     *metadata
	log      *changeLog
	streams  *streamSet
	lists    *listSet
	marks    *markSet
	counters *counterSet
	edges    *edgeWriter
}

// applyMark starts a job that deletes, hides or unhides the edges of a vertex. It does nothing if
// the vertex is already in the requested state, or will be when its current job finishes.
func (jr *jobRunner) applyMark(cmd codec.MarkCommand) (res codec.MarkResult, err error) {
	v, schema := cmd.Vertex, jr.meta.schema
	if !schema.HasVertexType(v.Type) || !jr.meta.serves(graph.SlotOf(v)) {
		return codec.MarkResult{NotOwned: true}, nil
	}
	old := jr.marks.byVertex[v]
	next, rejected := nextVertexState(old.State, cmd.Op)
	if next == old.State {
		return codec.MarkResult{Job: old.Describe(v), Rejected: rejected}, nil
	}
	if jr.meta.loadConnects(v.Type) {
		return codec.MarkResult{Rejected: graph.ErrLoading}, nil
	}
	if _, running := jr.marks.running[v]; !running && len(jr.marks.running) >= maxRunningJobs {
		res.Rejected = fmt.Errorf("shard %d already runs %d jobs: %w",
			jr.meta.own.Shard, maxRunningJobs, graph.ErrTooManyJobs)
		return res, nil
	}
	mark := codec.Mark{
		State: next, Job: uint64(jr.log.reserve()), StartTime: jr.meta.clock.Now, LastRequest: old.LastRequest,
	}
	for _, l := range listsToScan(schema, v, next) {
		n, err := jr.lists.count(l)
		if err != nil {
			return res, err
		}
		mark.Total += n
	}
	if next == graph.VertexDeleting {
		err = jr.counters.removeVertex(v)
	}
	jr.marks.set(v, mark)
	return codec.MarkResult{Job: mark.Describe(v)}, err
}

func nextVertexState(s graph.VertexState, op graph.VertexOp) (graph.VertexState, error) {
	switch {
	case op == graph.VertexDelete:
		return graph.VertexDeleting, nil
	case s == graph.VertexDeleting:
		return s, graph.ErrDeleting
	case op == graph.VertexHide && !s.HidesEdges():
		return graph.VertexHiding, nil
	case op == graph.VertexRestore && s.HidesEdges():
		return graph.VertexRestoring, nil
	}
	return s, nil
}

// listsToScan returns the edge lists that a delete, hide or unhide job must scan, in order. For
// each edge type, the lists of hidden edges come first. Hiding an edge moves it to one of those
// lists, so scanning them later would visit the edge twice.
func listsToScan(schema *graph.Schema, v graph.Vertex, state graph.VertexState) (lists []graph.ListKey) {
	for _, def := range schema.EdgeTypes() {
		add := func(dir graph.Direction, include bool) {
			if include {
				lists = append(lists, graph.ListKey{Vertex: v, Type: def.ID, Dir: dir})
			}
		}
		isSrc, isDst := def.From == v.Type, def.To == v.Type
		add(graph.HiddenOut, isSrc)
		add(graph.HiddenIn, isDst)
		if state != graph.VertexRestoring {
			add(graph.Out, isSrc)
			add(graph.In, isDst && !def.Symmetric)
		}
	}
	return lists
}

func (jr *jobRunner) applyStep(step codec.JobStep) (err error) {
	mark, ok := jr.marks.byVertex[step.Vertex]
	if !ok || mark.Job != step.Job || mark.Cursor != step.From || mark.Scanned || !mark.Running() {
		return nil
	}
	remaining, start := int(min(step.Edges, maxStepEdges)), jr.log.pos
	mark.Scanned = true
	for _, l := range listsToScan(jr.meta.schema, step.Vertex, mark.State) {
		if !mark.Cursor.HasNotPassed(l) {
			continue
		}
		if mark.Cursor.Type != l.Type || mark.Cursor.Dir != l.Dir {
			mark.Cursor = codec.JobCursor{Type: l.Type, Dir: l.Dir}
		}
		neighbors, err := jr.neighborsFrom(l, mark.Cursor.Next, remaining)
		if err != nil {
			return err
		}
		for _, neighbor := range neighbors {
			if err := jr.processEdge(l, neighbor, mark.State); err != nil {
				return fmt.Errorf("list %v, neighbor %d: %w", l, neighbor, err)
			}
			mark.Cursor.Next = neighbor + 1
			mark.Done++
		}
		if remaining -= len(neighbors); remaining == 0 {
			mark.Scanned = false
			break
		}
	}
	if jr.log.pos > start {
		mark.LastRequest = jr.log.pos
	}
	if mark.Scanned {
		mark.Cursor = codec.JobCursor{} // It would keep the ID of a neighbor, which may be deleted later.
	}
	jr.marks.set(step.Vertex, mark)
	return nil
}

// neighborsFrom returns up to limit neighbor IDs from an edge list, in ascending order, starting with
// the smallest ID >= first.
func (jr *jobRunner) neighborsFrom(key graph.ListKey, first uint64, limit int) (neighbors []uint64, err error) {
	l, err := jr.lists.open(key)
	if err != nil {
		return nil, err
	}
	q := edgelist.Query{Order: edgelist.ByID}
	if first > 0 {
		q.From = &edgelist.Key{ID: first - 1}
	}
	it := l.w.Iter(q)
	for len(neighbors) < limit && it.Next() {
		neighbors = append(neighbors, it.Edge().Neighbor)
	}
	return neighbors, l.wrap(it.Err())
}

func (jr *jobRunner) processEdge(l graph.ListKey, neighbor uint64, state graph.VertexState) error {
	request := codec.RecRequestShow
	switch state {
	case graph.VertexDeleting:
		request = codec.RecRequestDelete
	case graph.VertexHiding:
		request = codec.RecRequestHide
	}
	def, _ := jr.meta.schema.EdgeTypeByID(l.Type)
	// For a symmetric edge type, the vertex with the smaller ID stores the authoritative copy of the edge.
	if l.IsInverse() || def.Symmetric && l.Dir == graph.Out && l.Vertex.ID >= neighbor {
		return jr.edges.request(request, l, neighbor)
	}
	return jr.edges.changeOnBehalfOf(codec.HiddenBySource, request, forwardEdge{def, l.Vertex.ID, neighbor})
}

// applyEnd ends a vertex's job if the work is complete. A delete job is complete only if the vertex
// has no edges left, and a hide job only if it has no visible ones.
func (jr *jobRunner) applyEnd(cmd codec.JobEnd) (err error) {
	mark, ok := jr.marks.byVertex[cmd.Vertex]
	if !ok || mark.Job != cmd.Job || !mark.Running() || !mark.Scanned || !jr.streams.trimmedUpTo(mark.LastRequest) {
		return nil
	}
	for _, l := range listsToScan(jr.meta.schema, cmd.Vertex, mark.State) {
		if mark.State != graph.VertexDeleting && l.Dir > graph.In {
			continue
		}
		if n, err := jr.lists.count(l); err != nil || n > 0 {
			return err
		}
	}
	finished := graph.FinishedJob{Vertex: cmd.Vertex, StartTime: mark.StartTime, Edges: mark.Done}
	switch mark.State {
	case graph.VertexHiding:
		finished.Kind, mark.State = graph.JobHideVertex, graph.VertexHidden
	case graph.VertexDeleting:
		finished.Kind, mark, err = graph.JobDeleteVertex, codec.Mark{}, jr.counters.removeVertex(cmd.Vertex)
	default:
		finished.Kind, mark = graph.JobRestoreVertex, codec.Mark{}
	}
	jr.marks.set(cmd.Vertex, mark)
	if err == nil {
		jr.log.reportFinished(finished, jr.meta.clock.Now)
	}
	return err
}
