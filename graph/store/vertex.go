package store

import (
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// VertexJob asks for an operation on a vertex, and tells its state then. The operation
// goes on by itself when this returns. Asked for again it changes nothing. ErrDeleting: the
// vertex is being deleted, and cannot be hidden or restored.
func (g *Store) VertexJob(ctx context.Context, op graph.VertexOp, v graph.Vertex) (graph.VertexJob, error) {
	if err := graph.ValidateVertexOp(g.Schema(), op, v); err != nil {
		return graph.VertexJob{}, err
	}
	if op == graph.VertexGet {
		return g.vertexState(ctx, v)
	}
	if err := g.admitted(ctx, op == graph.VertexDelete); err != nil {
		return graph.VertexJob{}, err
	}
	id := g.ShardOf(graph.SlotOf(v))
	s, err := g.running(id)
	if err != nil {
		return graph.VertexJob{}, g.moved(id, err)
	}
	if err := g.legible(id, v); err != nil {
		return graph.VertexJob{}, err
	}
	res, err := s.Propose(ctx, codec.MarkCommand{Op: op, Vertex: v}.Encode())
	if err != nil {
		return graph.VertexJob{}, g.moved(id, err)
	}
	r := res.(codec.MarkResult)
	if r.NotOwned {
		return graph.VertexJob{}, g.disowned(id, graph.SlotOf(v))
	}
	return r.Job, r.Rejected
}

// legible returns why a list of a vertex cannot be read here. A job that meets it would stop the shard, where
// there is no other replica at each start again: the list is repaired first.
func (g *Store) legible(id uint32, v graph.Vertex) error {
	mb := g.members[id].Load()
	if mb == nil {
		return nil
	}
	w, err := mb.views.Acquire()
	if err != nil {
		return g.moved(id, err)
	}
	defer w.Release()
	if _, err := w.Counts(v); err != nil {
		return fmt.Errorf("shard %d: vertex %v: liana check --repair comes first: %w", id, v, err)
	}
	return nil
}

// vertexState tells the state of a vertex, as a linearizable read finds it.
func (g *Store) vertexState(ctx context.Context, v graph.Vertex) (graph.VertexJob, error) {
	r, err := g.newReading(graph.ReadOptions{Level: graph.Linearizable}, "")
	if err != nil {
		return graph.VertexJob{}, err
	}
	defer r.close()
	w, err := r.at(ctx, graph.SlotOf(v))
	if err != nil {
		return graph.VertexJob{}, err
	}
	mk, err := w.Mark(v)
	return mk.Describe(v), err
}

// VertexStates puts the states of vertices, of shards that this node leads, into states. plain are the
// shards among theirs in which no vertex is hidden or being deleted.
func (g *Store) VertexStates(ctx context.Context, vs []graph.Vertex, states []graph.VertexState) (plain []uint32, err error) {
	r, err := g.newReading(graph.ReadOptions{Level: graph.Linearizable}, "")
	if err != nil {
		return nil, err
	}
	defer r.close()
	for i, v := range vs {
		id := g.ShardOf(graph.SlotOf(v))
		mb := g.members[id].Load()
		if mb == nil || !g.IsLeader(id) {
			states[i] = graph.VertexNotLocal
			continue
		}
		if shown := mb.views.Peek(); shown != nil && shown.MarkCount == 0 {
			if !slices.Contains(plain, id) {
				plain = append(plain, id)
			}
			continue
		}
		if g.LocalVertexState(v) == graph.VertexActive {
			continue
		}
		w, err := r.at(ctx, graph.SlotOf(v)) // none is refused once its job has ended
		if err != nil {
			return nil, err
		}
		mk, err := w.Mark(v)
		if err != nil {
			return nil, err
		}
		states[i] = mk.State
	}
	return plain, nil
}

// ShardJobs returns the jobs of a shard that this node leads.
func (g *Store) ShardJobs(_ context.Context, id uint32) (graph.ShardJobs, error) {
	out := graph.ShardJobs{Shard: id}
	v, err := g.viewOf(id)
	if err != nil {
		return out, err
	}
	defer v.Release()
	if !g.IsLeader(id) {
		return out, g.moved(id, fmt.Errorf("shard %d: its jobs: %w", id, kv.ErrNotLeader))
	}
	for _, j := range v.Jobs {
		out.Vertices = append(out.Vertices, j.Describe(j.Vertex))
	}
	out.Backfills = v.BackfillProgress()
	return out, nil
}

// LocalVertexState is the state of a vertex as this node's replica shows it, if it has one.
func (g *Store) LocalVertexState(v graph.Vertex) graph.VertexState {
	mb := g.members[g.ShardOf(graph.SlotOf(v))].Load()
	if mb == nil {
		return graph.VertexActive
	}
	w, err := mb.views.Acquire()
	if err != nil {
		return graph.VertexActive
	}
	defer w.Release()
	mk, err := w.Mark(v)
	if err != nil {
		return graph.VertexActive
	}
	return mk.State
}

// HasVertexMarks reports whether this node's replicas show any vertex that is not plain.
func (g *Store) HasVertexMarks() bool {
	for _, mb := range g.replicas() {
		if v := mb.views.Peek(); v != nil && v.MarkCount > 0 {
			return true
		}
	}
	return false
}
