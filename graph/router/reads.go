package router

import (
	"cmp"
	"context"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// Service is the API that a node provides for its own replicas. The store implements it for this
// node, and the peer client for other nodes. String results are consistency tokens.
type Service interface {
	Mutate(ctx context.Context, ms []graph.Mutation, wait graph.Wait) ([]graph.MutationResult, string, error)
	HasEdges(ctx context.Context, ro graph.ReadOptions, t graph.EdgeType, srcs, dsts []uint64, exists []bool) (string, error)
	Lookup(ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult) (string, error)
	ListEdges(ctx context.Context, ro graph.ReadOptions, q graph.ListQuery) (graph.ListPage, error)
	// ReadLists and FindPeers read many lists per request, for traversals and set queries.
	ReadLists(ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun) (string, error)
	FindPeers(ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, peers []uint64, found []graph.FoundPeers) (string, error)
	// IncrPart applies a subset of the increments of an IncrBy request. ordinals[i] is the index of
	// ins[i] in the original request, and is used to detect retried increments.
	IncrPart(ctx context.Context, ins []graph.Increment, ordinals []uint32, requestID string) ([]graph.IncrResult, string, error)
	GetCounters(ctx context.Context, ro graph.ReadOptions, refs []graph.CounterRef) ([]graph.CounterValue, string, error)
	SetCounter(ctx context.Context, c graph.CounterRef, value, expireAt int64, requestID string) (string, error)
	DeleteCounter(ctx context.Context, c graph.CounterRef, requestID string) (bool, string, error)
	EditCounters(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error)
	VertexJob(ctx context.Context, op graph.VertexOp, v graph.Vertex) (graph.VertexJob, error)
	ShardJobs(ctx context.Context, shard uint32) (graph.ShardJobs, error)
	ShardMayLoseData(ctx context.Context, shard graph.ShardDescriptor, next *graph.Schema) (bool, error)
	VertexStates(ctx context.Context, vs []graph.Vertex, states []graph.VertexState) (unmarked []uint32, err error)
	// These methods access the dictionary of string IDs. Their uint64 result is the timeline, an ID
	// that changes when a backup is restored.
	LookupIDs(ctx context.Context, level graph.ReadLevel, ids []graph.StringID, internal []uint64) (uint64, error)
	LookupStrings(ctx context.Context, level graph.ReadLevel, vertices []graph.Vertex, texts []string) (uint64, error)
	InternIDs(ctx context.Context, ids []graph.StringID, internal []uint64) (uint64, error)
	// ChangeRows reads the change log of a shard.
	ChangeRows(ctx context.Context, want graph.ChangesRequest) (graph.ChangeRows, error)
	// Caches call LastChanges to validate entries and ReadFills to load them.
	LastChanges(ctx context.Context, ro graph.ReadOptions, shard uint32, slots []graph.Slot, at []uint64) (graph.ShardHead, error)
	ReadFills(ctx context.Context, reqs []graph.FillRequest, got []graph.Fill) error
}

// HasEdges sets exists[i] to whether the edge from srcs[i] to dsts[i] exists. If srcs has only one
// element, that source is used for all destinations.
func (r *Router) HasEdges(
	ctx context.Context, ro graph.ReadOptions, t graph.EdgeType, srcs, dsts []uint64, exists []bool,
) (string, error) {
	if r.leadsAllShards() {
		inner, step := r.startSpan(ctx, r.cfg.Self)
		token, err := r.cfg.Local.HasEdges(inner, ro, t, srcs, dsts, exists)
		step.End()
		if !canRetry(err, kindLeaderRead) {
			return token, err
		}
	}
	def, ok := r.meta.Schema().EdgeTypeByID(t)
	if !ok {
		return "", graph.Invalidf("type", "an edge type declared in the schema", "unknown edge type %d", t)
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
		l, _ := def.Locate(src(i), dsts[i])
		return r.meta.ShardOf(graph.SlotOf(l.Vertex))
	}
	token, _, err := r.routeBatch(ctx, len(dsts), readKind(ro), shardOf, func(ctx context.Context, svc Service, indexes []int) (string, []int, error) {
		from := make([]uint64, len(indexes))
		for j, i := range indexes {
			from[j] = src(i)
		}
		found := make([]bool, len(indexes))
		token, err := svc.HasEdges(ctx, ro, t, from, selectItems(dsts, indexes), found)
		for j, i := range indexes {
			exists[i] = found[j]
		}
		return token, nil, err
	})
	return token, err
}

// Lookup stores the result of qs[i] in results[i]. The time window w applies only to lookups that
// count edges. Unless it has to retry, Lookup sends at most one request to each node.
func (r *Router) Lookup(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
) (string, error) {
	if r.leadsAllShards() {
		inner, step := r.startSpan(ctx, r.cfg.Self)
		token, err := r.cfg.Local.Lookup(inner, ro, qs, w, results)
		step.End()
		if !canRetry(err, kindLeaderRead) {
			return token, err
		}
	}
	return routeReads(ctx, r, readKind(ro), qs, results, func(q *graph.Lookup) graph.Vertex { return q.List.Vertex },
		func(ctx context.Context, s Service, qs []graph.Lookup, results []graph.LookupResult) (string, error) {
			return s.Lookup(ctx, ro, qs, w, results)
		})
}

// GetEdge returns an edge with its properties, or graph.ErrNoEdge.
func (r *Router) GetEdge(
	ctx context.Context, ro graph.ReadOptions, t graph.EdgeType, src, dst uint64,
) (e edgelist.Edge, token string, err error) {
	def, ok := r.meta.Schema().EdgeTypeByID(t)
	if !ok {
		return e, "", graph.Invalidf("type", "an edge type declared in the schema", "unknown edge type %d", t)
	}
	if err := cmp.Or(graph.ValidateID("src.id", src), graph.ValidateID("dst.id", dst)); err != nil {
		return e, "", err
	}
	l, peer := def.Locate(src, dst)
	var result [1]graph.LookupResult
	token, err = r.Lookup(ctx, ro, []graph.Lookup{{Kind: graph.LookupEdge, List: l, Peer: peer}}, graph.AllTime(), result[:])
	if err != nil || !result[0].Found {
		return e, "", cmp.Or(err, graph.ErrNoEdge)
	}
	return edgelist.Edge{Peer: dst, Time: result[0].Time, Props: result[0].Props}, token, nil
}

// CountEdges sets counts[i] to the number of edges of lists[i] in the window.
func (r *Router) CountEdges(
	ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, w graph.Window, counts []uint64,
) (string, error) {
	if err := graph.ValidateBatchSize("lists", len(lists)); err != nil {
		return "", err
	}
	if err := graph.ValidateWindow(w); err != nil {
		return "", err
	}
	if w.IsAll() && r.leadsAllShards() {
		inner, step := r.startSpan(ctx, r.cfg.Self)
		token, err := r.cfg.Local.CountLists(inner, ro, lists, counts)
		step.End()
		if !canRetry(err, kindLeaderRead) {
			return token, err
		}
	}
	schema := r.meta.Schema()
	qs, results := make([]graph.Lookup, len(lists)), make([]graph.LookupResult, len(lists))
	for i, l := range lists {
		if _, err := schema.Resolve(l); err != nil {
			return "", err
		}
		qs[i] = graph.Lookup{Kind: graph.LookupCount, List: l}
	}
	token, err := r.Lookup(ctx, ro, qs, w, results)
	for i := range results {
		counts[i] = uint64(results[i].Value)
	}
	return token, err
}

// ListEdges returns one page of a list.
func (r *Router) ListEdges(ctx context.Context, ro graph.ReadOptions, q graph.ListQuery) (page graph.ListPage, err error) {
	l, err := r.meta.Schema().Resolve(q.List)
	if err != nil {
		return page, err
	}
	if err := graph.NormalizeListQuery(&q); err != nil {
		return page, err
	}
	err = r.routeOne(ctx, graph.SlotOf(l.Vertex), readKind(ro), func(ctx context.Context, s Service) error {
		page, err = s.ListEdges(ctx, ro, q)
		return err
	})
	return page, err
}

// GetCounters returns the values of counters in request order.
func (r *Router) GetCounters(
	ctx context.Context, ro graph.ReadOptions, refs []graph.CounterRef,
) ([]graph.CounterValue, string, error) {
	if r.leadsAllShards() {
		inner, step := r.startSpan(ctx, r.cfg.Self)
		values, token, err := r.cfg.Local.GetCounters(inner, ro, refs)
		step.End()
		if !canRetry(err, kindLeaderRead) {
			return values, token, err
		}
	}
	if err := graph.ValidateCounterReads(r.meta.Schema(), refs); err != nil {
		return nil, "", err
	}
	out := make([]graph.CounterValue, len(refs))
	shardOf := func(i int) uint32 { return r.meta.ShardOf(refs[i].Slot()) }
	token, _, err := r.routeBatch(ctx, len(refs), readKind(ro), shardOf, func(ctx context.Context, svc Service, indexes []int) (string, []int, error) {
		found, token, err := svc.GetCounters(ctx, ro, selectItems(refs, indexes))
		if err != nil {
			return "", nil, err
		}
		for j, i := range indexes {
			out[i] = found[j]
		}
		return token, nil, nil
	})
	if err != nil { // Reads never return partial results.
		return nil, "", err
	}
	return out, token, nil
}

// ReadLists stores the result of reads[i] in runs[i] and returns a consistency token.
func (r *Router) ReadLists(ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun) (string, error) {
	if err := graph.ValidateListReads(reads); err != nil {
		return "", err
	}
	return routeReads(ctx, r, readKind(ro), reads, runs, func(q *graph.ListRead) graph.Vertex { return q.List.Vertex },
		func(ctx context.Context, s Service, reads []graph.ListRead, runs []graph.ListRun) (string, error) {
			return s.ReadLists(ctx, ro, reads, runs)
		})
}

// FindPeers searches each list for edges to the vertex IDs in peers, which must be in ascending
// order. It stores the matches for lists[i] in found[i].
func (r *Router) FindPeers(
	ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, peers []uint64, found []graph.FoundPeers,
) (string, error) {
	if err := graph.ValidateLookups(lists, peers); err != nil {
		return "", err
	}
	return routeReads(ctx, r, readKind(ro), lists, found, listVertex,
		func(ctx context.Context, s Service, lists []graph.ListKey, found []graph.FoundPeers) (string, error) {
			return s.FindPeers(ctx, ro, lists, peers, found)
		})
}

// ReadFills reads the data for cache entries from the shard leaders. It stores the result of
// reqs[i] in fills[i].
func (r *Router) ReadFills(ctx context.Context, reqs []graph.FillRequest, fills []graph.Fill) error {
	if err := graph.ValidateFills(reqs); err != nil {
		return err
	}
	_, err := routeReads(ctx, r, kindLeaderRead, reqs, fills, func(q *graph.FillRequest) graph.Vertex { return q.List.Vertex },
		func(ctx context.Context, s Service, reqs []graph.FillRequest, fills []graph.Fill) (string, error) {
			return "", s.ReadFills(ctx, reqs, fills)
		})
	return err
}

func listVertex(l *graph.ListKey) graph.Vertex { return l.Vertex }
