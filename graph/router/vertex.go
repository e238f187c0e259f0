package router

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// VertexJob is Graph.VertexJob over the cluster.
func (r *Router) VertexJob(ctx context.Context, op graph.VertexOp, v graph.Vertex) (job graph.VertexJob, err error) {
	if err := graph.ValidateVertexOp(r.meta.Schema(), op, v); err != nil {
		return job, err
	}
	p := toWrite
	if op == graph.VertexGet {
		p = toReadLeader
	}
	err = r.one(ctx, graph.SlotOf(v), p, func(ctx context.Context, s Service) error {
		job, err = s.VertexJob(ctx, op, v)
		return err
	})
	return job, err
}

// Jobs returns the jobs at work in all shards of the cluster that have any.
func (r *Router) Jobs(ctx context.Context) (all []graph.ShardJobs, err error) {
	for _, c := range r.meta.Owners() {
		var jobs graph.ShardJobs
		err = r.one(ctx, c.First, toReadLeader, func(ctx context.Context, s Service) error {
			jobs, err = s.ShardJobs(ctx, r.meta.ShardOf(c.First))
			return err
		})
		if err != nil {
			return nil, err
		}
		jobs.Share = c.Fraction()
		if len(jobs.Vertices)+len(jobs.Backfills) > 0 {
			all = append(all, jobs)
		}
	}
	return all, nil
}

// refusals are the adds among mutations whose destination is being deleted, or is hidden,
// with why. The shard of the source knows the state of its own vertices only, so this is
// asked before: what slips through while a job begins is undone by the job itself.
func (r *Router) refusals(ctx context.Context, s *graph.Schema, ms []graph.Mutation) (map[int]error, error) {
	shown, far := r.suspects(s, ms)
	if len(shown)+len(far) == 0 {
		return nil, nil
	}
	states := map[graph.Vertex]graph.VertexState{}
	if err := r.confirm(ctx, shown, states); err != nil {
		return nil, err
	}
	r.look(ctx, far, states)
	var hidden []int
	out := map[int]error{}
	refuse := func(i int, why error) {
		v := r.destination(s, &ms[i])
		out[i] = fmt.Errorf("%s %d: %w", s.VertexTypeName(v.Type), v.ID, why)
	}
	for i := range ms {
		if ms[i].Op != graph.OpAdd {
			continue
		}
		switch state := states[r.destination(s, &ms[i])]; {
		case state == graph.VertexDeleting:
			refuse(i, graph.ErrDeleting)
		case state.HidesEdges():
			hidden = append(hidden, i)
		}
	}
	for _, i := range r.absent(ctx, ms, hidden) {
		refuse(i, graph.ErrHidden)
	}
	return out, nil
}

// destination is the vertex at the other end of an edge than the one that its source's shard knows.
func (r *Router) destination(s *graph.Schema, m *graph.Mutation) graph.Vertex {
	def, _ := s.EdgeTypeByID(m.Type)
	return def.InverseList(m.Dst).Vertex
}

// Times of looks at shards without a replica on this node.
const (
	// plainTime is how long a shard is taken to have no vertex that is hidden or being deleted, once its
	// leader has said so, or has not answered.
	plainTime = time.Second
	// lookTime bounds a look: a write does not wait for a shard without a leader.
	lookTime = 100 * time.Millisecond
)

// suspects are the destinations of adds whose state is to be asked of their shards' leaders. shown are those
// that a replica here shows as hidden or being deleted. far are those of shards without one; in most graphs
// nothing is hidden, and then a shard is asked once a second.
func (r *Router) suspects(s *graph.Schema, ms []graph.Mutation) (shown, far []graph.Vertex) {
	now := time.Now()
	marked := r.cfg.Local.HasVertexMarks()
	seen, asks := map[graph.Vertex]bool{}, map[uint32]bool{}
	for i := range ms {
		if ms[i].Op != graph.OpAdd {
			continue
		}
		v := r.destination(s, &ms[i])
		id := r.meta.ShardOf(graph.SlotOf(v))
		here := r.cfg.Local.IsLeader(id) || r.cfg.Local.CanServeStale(id)
		switch {
		case here && !marked || seen[v]:
		case here:
			if state := r.cfg.Local.LocalVertexState(v); state == graph.VertexDeleting || state.HidesEdges() {
				shown = append(shown, v)
			}
			seen[v] = true
		case asks[id] || r.mayAsk(id, now):
			asks[id], seen[v] = true, true
			far = append(far, v)
		}
	}
	return shown, far
}

// mayAsk reports whether a shard is to be asked for states of vertices. Where its last answer is over, one
// caller asks, and the others go on: it may not answer.
func (r *Router) mayAsk(id uint32, now time.Time) bool {
	until := r.plain[id].Load()
	return until == 0 || now.UnixNano() >= until && r.plain[id].CompareAndSwap(until, now.Add(lookTime).UnixNano())
}

// confirm puts the states of vertices that a replica here shows as not plain.
func (r *Router) confirm(ctx context.Context, vs []graph.Vertex, into map[graph.Vertex]graph.VertexState) error {
	answered, err := r.vertexStates(ctx, vs, into)
	for i, v := range vs {
		if err == nil && !answered[i] { // the leader has an older program
			into[v] = r.cfg.Local.LocalVertexState(v)
		}
	}
	return err
}

// look puts the states of vertices as far as the leaders of their shards answer at once.
func (r *Router) look(ctx context.Context, vs []graph.Vertex, into map[graph.Vertex]graph.VertexState) {
	patience := lookTime
	if end, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(end)/4)
	}
	short, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	answered, _ := r.vertexStates(short, vs, into)
	for i, v := range vs {
		if !answered[i] && ctx.Err() == nil {
			r.plain[r.meta.ShardOf(graph.SlotOf(v))].Store(time.Now().Add(plainTime).UnixNano())
		}
	}
}

// vertexStates asks the leaders for the states of vertices, and puts those that are not plain. Not answered
// are those whose leader has an older program; with an error, others too.
func (r *Router) vertexStates(ctx context.Context, vs []graph.Vertex, into map[graph.Vertex]graph.VertexState) (answered []bool, err error) {
	answered = make([]bool, len(vs))
	if len(vs) == 0 {
		return answered, nil
	}
	states := make([]graph.VertexState, len(vs))
	shardOf := func(i int) uint32 { return r.meta.ShardOf(graph.SlotOf(vs[i])) }
	_, left, err := r.batch(ctx, len(vs), toReadLeader, shardOf, func(ctx context.Context, s Service, pick []int) (string, []int, error) {
		got := make([]graph.VertexState, len(pick))
		plain, err := s.VertexStates(ctx, pickOf(vs, pick), got)
		if err != nil && !again(err, toReadLeader) && ctx.Err() == nil {
			return "", nil, nil
		}
		if err != nil {
			return "", nil, err
		}
		until := time.Now().Add(plainTime).UnixNano()
		var retry []int
		for j, i := range pick {
			id := shardOf(i)
			switch {
			case got[j] == graph.VertexNotLocal:
				retry = append(retry, i)
				continue
			case slices.Contains(plain, id):
				r.plain[id].Store(until)
			default:
				r.plain[id].Store(0)
			}
			states[i], answered[i] = got[j], true
		}
		return "", retry, nil
	})
	if err == nil && len(left) > 0 {
		err = fmt.Errorf("states of %d vertices: %w", len(left), kv.ErrNotLeader)
	}
	for i, v := range vs {
		if states[i] != graph.VertexActive {
			into[v] = states[i]
		}
	}
	return answered, err
}

// absent returns those of some adds whose edges are not there to be seen.
func (r *Router) absent(ctx context.Context, ms []graph.Mutation, adds []int) (out []int) {
	of := map[graph.EdgeType][]int{}
	for _, i := range adds {
		of[ms[i].Type] = append(of[ms[i].Type], i)
	}
	for t, adds := range of {
		srcs, dsts, exists := make([]uint64, len(adds)), make([]uint64, len(adds)), make([]bool, len(adds))
		for j, i := range adds {
			srcs[j], dsts[j] = ms[i].Src, ms[i].Dst
		}
		_, err := r.HasEdges(ctx, graph.ReadOptions{Level: graph.Linearizable}, t, srcs, dsts, exists)
		for j, i := range adds {
			if err != nil || !exists[j] {
				out = append(out, i)
			}
		}
	}
	return out
}
