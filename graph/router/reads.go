package router

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// ReadLists is Graph.ReadLists over the cluster: one call for each node that is asked.
func (r *Router) ReadLists(ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun) (string, error) {
	if err := graph.ValidateListReads(reads); err != nil {
		return "", err
	}
	shardOf := func(i int) uint32 { return r.meta.ShardOf(graph.SlotOf(reads[i].List.Vertex)) }
	token, left, err := r.batch(ctx, len(reads), purposeOf(ro), shardOf, func(ctx context.Context, svc Service, pick []int) (string, []int, error) {
		got := make([]graph.ListRun, len(pick))
		token, err := svc.ReadLists(ctx, ro, pickOf(reads, pick), got)
		if err != nil {
			return "", nil, err
		}
		for j, i := range pick {
			runs[i] = got[j]
		}
		return token, nil, nil
	})
	return token, unanswered(left, err)
}

// unanswered is the error of a batch of which items were left.
func unanswered(left []int, err error) error {
	if err == nil && len(left) > 0 {
		return graph.ErrUnreachable
	}
	return err
}

// FindPeers is Graph.FindPeers over the cluster.
func (r *Router) FindPeers(ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, peers []uint64, found []graph.FoundPeers) (string, error) {
	if err := graph.ValidateLookups(lists, peers); err != nil {
		return "", err
	}
	shardOf := func(i int) uint32 { return r.meta.ShardOf(graph.SlotOf(lists[i].Vertex)) }
	token, left, err := r.batch(ctx, len(lists), purposeOf(ro), shardOf, func(ctx context.Context, svc Service, pick []int) (string, []int, error) {
		got := make([]graph.FoundPeers, len(pick))
		token, err := svc.FindPeers(ctx, ro, pickOf(lists, pick), peers, got)
		if err != nil {
			return "", nil, err
		}
		for j, i := range pick {
			found[i] = got[j]
		}
		return token, nil, nil
	})
	return token, unanswered(left, err)
}

// ReadFills is Graph.Excerpts over the cluster, by the leaders.
func (r *Router) ReadFills(ctx context.Context, wants []graph.FillRequest, got []graph.Fill) error {
	if err := graph.ValidateFills(wants); err != nil {
		return err
	}
	shardOf := func(i int) uint32 { return r.meta.ShardOf(graph.SlotOf(wants[i].List.Vertex)) }
	_, _, err := r.batch(ctx, len(wants), toReadLeader, shardOf, func(ctx context.Context, svc Service, pick []int) (string, []int, error) {
		found := make([]graph.Fill, len(pick))
		err := svc.ReadFills(ctx, pickOf(wants, pick), found)
		for j, i := range pick {
			got[i] = found[j]
		}
		return "", nil, err
	})
	return err
}

// Service is what a node answers for the shards that it has replicas of. Graph
// implements it for this node, a client of the peer protocol for another.
type Service interface {
	Mutate(ctx context.Context, ms []graph.Mutation, wait graph.Wait) ([]graph.MutationResult, string, error)
	HasEdges(ctx context.Context, ro graph.ReadOptions, t graph.EdgeType, srcs, dsts []uint64, exists []bool) (string, error)
	GetEdge(ctx context.Context, ro graph.ReadOptions, t graph.EdgeType, src, dst uint64) (edgelist.Edge, string, error)
	CountEdges(ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, w graph.Window, counts []uint64) (string, error)
	ListEdges(ctx context.Context, ro graph.ReadOptions, q graph.ListQuery) (graph.ListPage, error)
	// What walks and sets of lists ask: many lists in one call.
	ReadLists(ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun) (string, error)
	FindPeers(ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, peers []uint64, found []graph.FoundPeers) (string, error)
	// IncrPart is a part of an IncrBy call: ordinals are the places of the increments
	// in the whole.
	IncrPart(ctx context.Context, ins []graph.Increment, ordinals []uint32, requestID string) ([]graph.IncrResult, string, error)
	GetCounters(ctx context.Context, ro graph.ReadOptions, refs []graph.CounterRef) ([]graph.CounterValue, string, error)
	SetCounter(ctx context.Context, c graph.CounterRef, value, expireAt int64) (string, error)
	DeleteCounter(ctx context.Context, c graph.CounterRef) (bool, string, error)
	EditCounters(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error)
	// Operations on whole vertices, and what is at work in the background.
	VertexJob(ctx context.Context, op graph.VertexOp, v graph.Vertex) (graph.VertexJob, error)
	ShardJobs(ctx context.Context, shard uint32) (graph.ShardJobs, error)
	VertexStates(ctx context.Context, vs []graph.Vertex, states []graph.VertexState) (plain []uint32, err error)
	// ChangeRows reads the change log of a shard.
	ChangeRows(ctx context.Context, want graph.ChangesRequest) (graph.ChangeRows, error)
	// What caches ask.
	LastChanges(ctx context.Context, shard uint32, slots []graph.Slot, at []uint64) (timeline uint64, err error)
	ReadFills(ctx context.Context, wants []graph.FillRequest, got []graph.Fill) error
}

// HasEdges is Graph.HasEdges over the cluster.
func (r *Router) HasEdges(ctx context.Context, ro graph.ReadOptions, t graph.EdgeType, srcs, dsts []uint64, exists []bool) (string, error) {
	if r.alone() {
		inner, step := r.enter(ctx, r.cfg.Self)
		token, err := r.cfg.Local.HasEdges(inner, ro, t, srcs, dsts, exists)
		step.End()
		if !again(err, toReadLeader) {
			return token, err
		}
	}
	def, ok := r.meta.Schema().EdgeTypeByID(t)
	if !ok {
		return "", graph.Invalidf("type", "an edge type of the schema", "edge type %d", t)
	}
	if err := graph.ValidatePairs(srcs, dsts); err != nil {
		return "", err
	}
	src := func(i int) uint64 {
		if len(srcs) == 1 {
			return srcs[0]
		}
		return srcs[i]
	}
	shardOf := func(i int) uint32 {
		id := src(i)
		if def.Symmetric {
			id = min(id, dsts[i])
		}
		return r.meta.ShardOf(graph.SlotOf(def.ForwardList(id).Vertex))
	}
	token, _, err := r.batch(ctx, len(dsts), purposeOf(ro), shardOf, func(ctx context.Context, svc Service, pick []int) (string, []int, error) {
		from := make([]uint64, len(pick))
		for j, i := range pick {
			from[j] = src(i)
		}
		found := make([]bool, len(pick))
		token, err := svc.HasEdges(ctx, ro, t, from, pickOf(dsts, pick), found)
		for j, i := range pick {
			exists[i] = found[j]
		}
		return token, nil, err
	})
	return token, err
}

// GetEdge is Graph.GetEdge over the cluster.
func (r *Router) GetEdge(ctx context.Context, ro graph.ReadOptions, t graph.EdgeType, src, dst uint64) (e edgelist.Edge, token string, err error) {
	def, ok := r.meta.Schema().EdgeTypeByID(t)
	if !ok {
		return e, "", graph.Invalidf("type", "an edge type of the schema", "edge type %d", t)
	}
	at := src
	if def.Symmetric {
		at = min(src, dst)
	}
	err = r.one(ctx, graph.SlotOf(def.ForwardList(at).Vertex), purposeOf(ro), func(ctx context.Context, s Service) error {
		e, token, err = s.GetEdge(ctx, ro, t, src, dst)
		return err
	})
	return e, token, err
}

// CountEdges is Graph.CountEdges over the cluster.
func (r *Router) CountEdges(ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, w graph.Window, counts []uint64) (string, error) {
	if err := graph.ValidateBatchSize("lists", len(lists)); err != nil {
		return "", err
	}
	if err := graph.ValidateWindow(w); err != nil {
		return "", err
	}
	s, resolved := r.meta.Schema(), make([]graph.ListKey, len(lists))
	for i, l := range lists {
		var err error
		if resolved[i], err = s.Resolve(l); err != nil {
			return "", err
		}
	}
	shardOf := func(i int) uint32 { return r.meta.ShardOf(graph.SlotOf(resolved[i].Vertex)) }
	token, _, err := r.batch(ctx, len(lists), purposeOf(ro), shardOf, func(ctx context.Context, svc Service, pick []int) (string, []int, error) {
		found := make([]uint64, len(pick))
		token, err := svc.CountEdges(ctx, ro, pickOf(lists, pick), w, found)
		for j, i := range pick {
			counts[i] = found[j]
		}
		return token, nil, err
	})
	return token, err
}

// ListEdges is Graph.ListEdges over the cluster.
func (r *Router) ListEdges(ctx context.Context, ro graph.ReadOptions, q graph.ListQuery) (page graph.ListPage, err error) {
	l, err := r.meta.Schema().Resolve(q.List)
	if err != nil {
		return page, err
	}
	if err := graph.NormalizeListQuery(&q); err != nil {
		return page, err
	}
	err = r.one(ctx, graph.SlotOf(l.Vertex), purposeOf(ro), func(ctx context.Context, s Service) error {
		page, err = s.ListEdges(ctx, ro, q)
		return err
	})
	return page, err
}

// GetCounters is Graph.GetCounters over the cluster.
func (r *Router) GetCounters(ctx context.Context, ro graph.ReadOptions, refs []graph.CounterRef) ([]graph.CounterValue, string, error) {
	if err := graph.ValidateBatchSize("counters", len(refs)); err != nil {
		return nil, "", err
	}
	s := r.meta.Schema()
	for i := range refs {
		if err := graph.ValidateCounter(s, fmt.Sprintf("counters[%d]", i), &refs[i], false); err != nil {
			return nil, "", err
		}
	}
	out := make([]graph.CounterValue, len(refs))
	shardOf := func(i int) uint32 { return r.meta.ShardOf(refs[i].Slot()) }
	token, _, err := r.batch(ctx, len(refs), purposeOf(ro), shardOf, func(ctx context.Context, svc Service, pick []int) (string, []int, error) {
		found, token, err := svc.GetCounters(ctx, ro, pickOf(refs, pick))
		if err != nil {
			return "", nil, err
		}
		for j, i := range pick {
			out[i] = found[j]
		}
		return token, nil, nil
	})
	if err != nil { // a read without all answers is none
		return nil, "", err
	}
	return out, token, nil
}
