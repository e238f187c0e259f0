package graph

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/kv"
)

// VertexJob asks for an operation on a vertex, and tells its state then. The operation
// goes on by itself when this returns. Asked for again it changes nothing. ErrDeleting: the
// vertex is being deleted, and cannot be hidden or restored.
func (g *Store) VertexJob(ctx context.Context, op VertexOp, v Vertex) (VertexJob, error) {
	if err := ValidateVertexOp(g.Schema(), op, v); err != nil {
		return VertexJob{}, err
	}
	if op == VertexGet {
		return g.vertexState(ctx, v)
	}
	if err := g.admitted(ctx, op == VertexDelete); err != nil {
		return VertexJob{}, err
	}
	id := g.shardOf(SlotOf(v))
	s, err := g.running(id)
	if err != nil {
		return VertexJob{}, g.moved(id, err)
	}
	if err := g.legible(id, v); err != nil {
		return VertexJob{}, err
	}
	res, err := s.Propose(ctx, markCommand{op, v}.encode())
	if err != nil {
		return VertexJob{}, g.moved(id, err)
	}
	r := res.(markResult)
	if r.NotOwned {
		return VertexJob{}, g.disowned(id, SlotOf(v))
	}
	return r.job, r.Rejected
}

// legible returns why a list of a vertex cannot be read here. A job that meets it would stop the shard, where
// there is no other replica at each start again: the list is repaired first.
func (g *Store) legible(id uint32, v Vertex) error {
	mb := g.members[id].Load()
	if mb == nil {
		return nil
	}
	w, err := mb.views.Acquire()
	if err != nil {
		return g.moved(id, err)
	}
	defer w.release()
	if _, err := w.counts(v); err != nil {
		return fmt.Errorf("shard %d: vertex %v: liana check --repair comes first: %w", id, v, err)
	}
	return nil
}

func ValidateVertexOp(s *Schema, op VertexOp, v Vertex) error {
	if _, ok := s.vertexByID[v.Type]; !ok {
		return Invalidf("vertex.type", "a vertex type of the schema", "vertex type %d", v.Type)
	}
	if op > VertexRestore {
		return Invalidf("op", "an operation on a vertex", "operation %d", op)
	}
	return ValidateID("vertex.id", v.ID)
}

// vertexState tells the state of a vertex, as a linearizable read finds it.
func (g *Store) vertexState(ctx context.Context, v Vertex) (VertexJob, error) {
	r, err := g.newReading(ReadOptions{Level: Linearizable}, "")
	if err != nil {
		return VertexJob{}, err
	}
	defer r.close()
	w, err := r.at(ctx, SlotOf(v))
	if err != nil {
		return VertexJob{}, err
	}
	mk, err := w.mark(v)
	return mk.describe(v), err
}

// VertexNotLocal stands for the state of a vertex whose shard another node leads.
const VertexNotLocal VertexState = 0xff

// VertexStates puts the states of vertices, of shards that this node leads, into states. plain are the
// shards among theirs in which no vertex is hidden or being deleted.
func (g *Store) VertexStates(ctx context.Context, vs []Vertex, states []VertexState) (plain []uint32, err error) {
	r, err := g.newReading(ReadOptions{Level: Linearizable}, "")
	if err != nil {
		return nil, err
	}
	defer r.close()
	for i, v := range vs {
		id := g.shardOf(SlotOf(v))
		mb := g.members[id].Load()
		if mb == nil || !g.IsLeader(id) {
			states[i] = VertexNotLocal
			continue
		}
		if shown := mb.views.Peek(); shown != nil && shown.MarkCount == 0 {
			if !slices.Contains(plain, id) {
				plain = append(plain, id)
			}
			continue
		}
		if g.LocalVertexState(v) == VertexActive {
			continue
		}
		w, err := r.at(ctx, SlotOf(v)) // none is refused once its job has ended
		if err != nil {
			return nil, err
		}
		mk, err := w.mark(v)
		if err != nil {
			return nil, err
		}
		states[i] = mk.state
	}
	return plain, nil
}

// mark is the mark of a vertex; that of a plain one is zero.
func (v *view) mark(x Vertex) (mark, error) {
	if v.MarkCount == 0 {
		return mark{}, nil
	}
	row, err := v.Snapshot.Get(nil, markKey(nil, x))
	if errors.Is(err, kv.ErrNotFound) {
		return mark{}, nil
	}
	if err != nil {
		return mark{}, err
	}
	mk, err := decodeMark(row)
	if err != nil {
		err = v.views.Fail(fmt.Errorf("shard %d: mark of vertex %v: %w", v.Shard, x, err))
	}
	return mk, err
}

// ShardJobs are the jobs at work in a shard, those of vertices and those that count
// derived counters.
type ShardJobs struct {
	Shard     uint32
	Share     float64 // of all slots
	Vertices  []VertexJob
	Backfills []Backfill
}

// ShardJobs returns the jobs of a shard that this node leads.
func (g *Store) ShardJobs(_ context.Context, id uint32) (ShardJobs, error) {
	out := ShardJobs{Shard: id}
	v, err := g.viewOf(id)
	if err != nil {
		return out, err
	}
	defer v.release()
	if !g.IsLeader(id) {
		return out, g.moved(id, fmt.Errorf("shard %d: its jobs: %w", id, kv.ErrNotLeader))
	}
	for _, j := range v.jobs {
		out.Vertices = append(out.Vertices, j.describe(j.vertex))
	}
	out.Backfills = v.BackfillProgress()
	return out, nil
}

// Fraction is the part of all slots that is claimed.
func (c *ShardDescriptor) Fraction() float64 { return float64(int(c.Last)-int(c.First)+1) / NumSlots }

// LocalVertexState is the state of a vertex as this node's replica shows it, if it has one.
func (g *Store) LocalVertexState(v Vertex) VertexState {
	mb := g.members[g.shardOf(SlotOf(v))].Load()
	if mb == nil {
		return VertexActive
	}
	w, err := mb.views.Acquire()
	if err != nil {
		return VertexActive
	}
	defer w.release()
	mk, err := w.mark(v)
	if err != nil {
		return VertexActive
	}
	return mk.state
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
