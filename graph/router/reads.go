package router

import (
	"context"

	"github.com/lianadb/liana/graph"
)

// Service is the API that a node provides for its own replicas. The store implements it for this
// node, and the peer client for other nodes.
type Service interface {
	Mutate(ctx context.Context, ms []graph.Mutation, wait graph.Wait) ([]graph.MutationResult, *graph.Token, error)
	Lookup(
		ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
	) (*graph.Token, error)
	ListEdges(ctx context.Context, ro graph.ReadOptions, q graph.ListQuery) (graph.ListPage, error)
	// ReadLists and FindNeighbors read many lists per request, for traversals and set queries.
	ReadLists(
		ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun,
	) (*graph.Token, error)
	FindNeighbors(
		ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, neighbors []uint64,
		found []graph.FoundNeighbors,
	) (*graph.Token, error)
	ShardRanking(ctx context.Context, q graph.RankingQuery) (graph.Ranking, error)
	EditCounters(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error)
	VertexJob(ctx context.Context, req graph.JobRequest) (graph.VertexJob, error)
	ShardJobs(ctx context.Context, shard uint32) (graph.ShardJobs, error)
	ShardMayLoseData(ctx context.Context, shard graph.ShardDescriptor, next *graph.Schema) (bool, error)
	VertexStates(ctx context.Context, vs []graph.Vertex, states []graph.VertexState) (unmarked []uint32, err error)
	// These methods access the dictionary of string IDs. Their uint64 result is the timeline, an ID
	// that changes when a backup is restored.
	LookupIDs(
		ctx context.Context, level graph.ReadLevel, ids []graph.StringID, internal []uint64,
	) (graph.Timeline, error)
	LookupStrings(
		ctx context.Context, level graph.ReadLevel, vertices []graph.Vertex, texts []string,
	) (graph.Timeline, error)
	InternIDs(ctx context.Context, ids []graph.StringID, internal []uint64) (graph.Timeline, error)
	// ChangeRows reads the change log of a shard.
	ChangeRows(ctx context.Context, want graph.ChangesRequest) (graph.ChangeRows, error)
	// Caches call LastChanges to validate entries and ReadFills to load them.
	LastChanges(
		ctx context.Context, ro graph.ReadOptions, shard uint32, slots []graph.Slot, at []graph.Position,
	) (graph.ShardHead, error)
	ReadFills(ctx context.Context, reqs []graph.FillRequest, got []graph.Fill) error
}

// Lookup stores the result of qs[i] in results[i]. The time window w applies only to lookups that
// count edges. Unless it has to retry, Lookup sends at most one request to each node.
func (r *Router) Lookup(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	kind := readKind(ro)
	if leads := r.leadsAllShards(); leads || kind == kindLocalRead && r.servesAllShards() {
		var token *graph.Token
		var err error
		inner, step := r.startSpan(ctx, r.cfg.Self)
		if leads {
			token, err = r.cfg.Local.Lookup(inner, ro, qs, w, results)
		} else {
			err = runAttempt(inner, kind, func(ctx context.Context) (err error) {
				token, err = r.cfg.Local.Lookup(ctx, ro, qs, w, results)
				return err
			})
		}
		if step.End(); !canRetry(err, kind) {
			r.refreshTimeline(ctx, err)
			return token, err
		}
		for _, c := range r.meta.Owners() {
			r.observeResponse(c.Shard, r.cfg.Self, err)
		}
		kind = kindLeaderRead // The local followers have had their attempt.
	}
	return routeReads(ctx, r, kind, qs, results, (*graph.Lookup).Slot,
		func(ctx context.Context, s Service, qs []graph.Lookup, results []graph.LookupResult) (*graph.Token, error) {
			return s.Lookup(ctx, ro, qs, w, results)
		})
}

// ListEdges returns one page of a list.
func (r *Router) ListEdges(
	ctx context.Context, ro graph.ReadOptions, q graph.ListQuery,
) (page graph.ListPage, err error) {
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

// ReadLists stores the result of reads[i] in runs[i] and returns a consistency token.
func (r *Router) ReadLists(
	ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun,
) (*graph.Token, error) {
	if err := graph.ValidateListReads(reads); err != nil {
		return nil, err
	}
	return routeReads(ctx, r, readKind(ro), reads, runs,
		func(q *graph.ListRead) graph.Slot { return graph.SlotOf(q.List.Vertex) },
		func(ctx context.Context, s Service, reads []graph.ListRead, runs []graph.ListRun) (*graph.Token, error) {
			return s.ReadLists(ctx, ro, reads, runs)
		})
}

// FindNeighbors searches each list for edges to the vertex IDs in neighbors, which must be in ascending
// order. It stores the matches for lists[i] in found[i].
func (r *Router) FindNeighbors(
	ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, neighbors []uint64, found []graph.FoundNeighbors,
) (*graph.Token, error) {
	if err := graph.ValidateSearch(lists, neighbors); err != nil {
		return nil, err
	}
	return routeReads(ctx, r, readKind(ro), lists, found,
		func(l *graph.ListKey) graph.Slot { return graph.SlotOf(l.Vertex) },
		func(
			ctx context.Context, s Service, lists []graph.ListKey, found []graph.FoundNeighbors,
		) (*graph.Token, error) {
			return s.FindNeighbors(ctx, ro, lists, neighbors, found)
		})
}

// ReadFills reads the data for cache entries from the shard leaders. It stores the result of
// reqs[i] in fills[i].
func (r *Router) ReadFills(ctx context.Context, reqs []graph.FillRequest, fills []graph.Fill) error {
	if err := graph.ValidateFills(reqs); err != nil {
		return err
	}
	_, err := routeReads(ctx, r, kindLeaderRead, reqs, fills,
		func(q *graph.FillRequest) graph.Slot { return graph.SlotOf(q.List.Vertex) },
		func(ctx context.Context, s Service, reqs []graph.FillRequest, fills []graph.Fill) (*graph.Token, error) {
			return nil, s.ReadFills(ctx, reqs, fills)
		})
	return err
}
