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
	// LookupVersioned is Lookup at level MinimizeLatency for the lookups of several callers. It
	// stores the version of slots[i] in versions[i], with which each caller checks and extends its own token.
	LookupVersioned(
		ctx context.Context, qs []graph.Lookup, slots []graph.Slot,
		results []graph.LookupResult, versions []graph.ReadVersion,
	) error
	ListEdges(ctx context.Context, ro graph.ReadOptions, q graph.ListQuery) (graph.ListPage, error)
	// ReadLists and FindNeighbors read many lists per request, for traversals and set queries.
	ReadLists(
		ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun,
	) (*graph.Token, error)
	FindNeighbors(
		ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, neighbors []uint64,
		found []graph.FoundNeighbors,
	) (*graph.Token, error)
	MergeLists(ctx context.Context, ro graph.ReadOptions, q graph.MergeQuery) (graph.MergedEdges, *graph.Token, error)
	ShardRanking(ctx context.Context, q graph.RankingQuery) (graph.Ranking, error)
	ShardTotals(ctx context.Context, q graph.TotalsQuery) (graph.Totals, error)
	EditCounters(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error)
	VertexJobs(ctx context.Context, reqs []graph.JobRequest) ([]graph.JobResult, error)
	ShardJobs(ctx context.Context, shard uint32) (graph.ShardJobs, error)
	ShardMayLoseData(ctx context.Context, shard graph.ShardDescriptor, next *graph.Schema) (bool, error)
	VertexStates(
		ctx context.Context, vs []graph.Vertex, wantMarks []uint32, states []graph.VertexState,
	) ([]graph.ShardMarks, error)
	// These methods access the dictionary of string IDs.
	LookupIDs(ctx context.Context, ro graph.ReadOptions, ids []graph.StringID, internal []uint64) error
	LookupStrings(ctx context.Context, ro graph.ReadOptions, vertices []graph.Vertex, texts []string) error
	InternIDs(ctx context.Context, ids []graph.StringID, internal []uint64) error
	// ChangeRows reads the change log of a shard.
	ChangeRows(ctx context.Context, want graph.ChangesRequest) (graph.ChangeRows, error)
	// Caches call LastChanges to validate entries and ReadFills to load them.
	LastChanges(
		ctx context.Context, ro graph.ReadOptions, shard uint32, slots []graph.Slot, at []graph.Position,
	) (graph.ShardHead, error)
	ReadFills(ctx context.Context, reqs []graph.FillRequest, got []graph.Fill) error
}

// Lookup stores the result of each row of qs in results. The time window w applies only to lookups that
// count edges. Unless it has to retry or hedge, Lookup sends at most one request to each node.
func (r *Router) Lookup(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	// A node with a fresh replica of all the data passes the columns on whole, and never splits them into rows.
	var token *graph.Token
	isLocal := func() bool { return r.hasEdgesOf(qs) }
	done, localErr := r.tryLocally(ctx, ro, isLocal, func(ctx context.Context) (err error) {
		token, err = r.cfg.Local.Lookup(ctx, ro, qs, w, results)
		return err
	})
	if done {
		return token, localErr
	}
	return r.routeLookups(ctx, ro, qs, w, results, localErr)
}

// hasEdgesOf reports whether all lookups read the edges of lists that this node can probably serve. That is what
// remains of a feed page whose counts have copies.
func (r *Router) hasEdgesOf(qs []graph.Lookup) bool {
	for i := range qs {
		q := &qs[i]
		isChecked := i > 0 && q.List.Vertex == qs[i-1].List.Vertex
		if !q.ReadsEdges() {
			return false
		}
		if !isChecked && !r.servesVertex(q.List.Vertex) {
			return false
		}
	}
	return true
}

func (r *Router) servesVertex(v graph.Vertex) bool {
	return r.ServesShard(r.meta.ShardOf(graph.SlotOf(v)))
}

// LookupVertices reads the same columns for each of the given vertex IDs. The columns have no IDs of their own. Each
// row comes from a replica that has reached the position after(slot).
func (r *Router) LookupVertices(
	ctx context.Context, columns []graph.Lookup, ids []uint64, after func(graph.Slot) graph.Position,
) ([]graph.VersionedRow, error) {
	items := make([]vertexLookup, len(ids))
	for i, id := range ids {
		slot := graph.SlotOf(graph.Vertex{Type: columns[0].List.Vertex.Type, ID: id})
		items[i] = vertexLookup{columns: columns, id: id, slot: slot, stride: 1}
	}

	call := readCall[vertexLookup, vertexResult]{
		router:  r,
		items:   items,
		results: make([]vertexResult, len(items)),
		slotOf:  vertexSlot,
		read: func(
			ctx context.Context, s Service, _ graph.ReadOptions, items []vertexLookup, results []vertexResult,
		) (*graph.Token, error) {
			var req columnRequest
			if err := req.readVersioned(ctx, s, items, results); err != nil {
				return nil, err
			}

			for i := range items {
				if results[i].version.Applied < after(items[i].slot) {
					return nil, errBehindToken
				}
			}
			return nil, nil
		},
	}
	if _, err := call.run(ctx); err != nil {
		return nil, err
	}

	rows := make([]graph.VersionedRow, len(items))
	for i, result := range call.results {
		rows[i] = graph.VersionedRow{Results: make([]graph.LookupResult, len(columns)), Version: result.version}
		items[i].store(rows[i].Results, &result)
	}
	return rows, nil
}

// tryLocally calls read if this node can probably serve it alone, which saves the routing. isLocal decides that if the
// node lacks a shard. If done is false, the caller must route the read, and err is its readCall.localErr.
func (r *Router) tryLocally(
	ctx context.Context, ro graph.ReadOptions, isLocal func() bool, read func(context.Context) error,
) (done bool, err error) {
	// A follower cannot serve a linearizable read, so such a read stays here only if this node leads every shard.
	kind := readKind(ro)
	leads := r.leadsAllShards()
	if !leads && kind != kindLocalRead {
		return false, nil
	}
	if !leads && !r.ServesAllShards() && !isLocal() {
		return false, nil
	}

	inner, step := r.startSpan(ctx, r.cfg.Self)
	if leads {
		err = read(inner) // It needs no time limit, because a retry would choose this node again.
	} else {
		err = runAttempt(inner, kind, read)
	}
	step.End()

	// Another node may still succeed, because a local replica can be behind the token or have lost its leadership.
	if canRetry(err, kind) {
		return false, err
	}
	return true, err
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

	isLocal := func() bool { return r.servesVertex(l.Vertex) }
	done, localErr := r.tryLocally(ctx, ro, isLocal, func(ctx context.Context) (err error) {
		page, err = r.cfg.Local.ListEdges(ctx, ro, q)
		return err
	})
	if done {
		return page, localErr
	}

	// The page is read as a call of one item, so that it is hedged and retried like any other read.
	call := readCall[graph.ListQuery, graph.ListPage]{
		router:   r,
		opts:     ro,
		items:    []graph.ListQuery{q},
		results:  make([]graph.ListPage, 1),
		slotOf:   func(*graph.ListQuery) graph.Slot { return graph.SlotOf(l.Vertex) },
		localErr: localErr,
		read: func(
			ctx context.Context, s Service, ro graph.ReadOptions, qs []graph.ListQuery, pages []graph.ListPage,
		) (_ *graph.Token, err error) {
			pages[0], err = s.ListEdges(ctx, ro, qs[0])
			return nil, err
		},
	}

	_, err = call.run(ctx)
	return call.results[0], err
}

// ReadLists stores the result of reads[i] in runs[i] and returns a consistency token.
func (r *Router) ReadLists(
	ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun,
) (*graph.Token, error) {
	if err := graph.ValidateListReads(reads); err != nil {
		return nil, err
	}

	call := readCall[graph.ListRead, graph.ListRun]{
		router:  r,
		opts:    ro,
		items:   reads,
		results: runs,
		slotOf:  func(q *graph.ListRead) graph.Slot { return graph.SlotOf(q.List.Vertex) },
		read: func(
			ctx context.Context, s Service, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun,
		) (*graph.Token, error) {
			return s.ReadLists(ctx, ro, reads, runs)
		},
	}
	return call.run(ctx)
}

// FindNeighbors searches each list for edges to the vertex IDs in neighbors, which must be in ascending
// order. It stores the matches for lists[i] in found[i].
func (r *Router) FindNeighbors(
	ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, neighbors []uint64, found []graph.FoundNeighbors,
) (*graph.Token, error) {
	if err := graph.ValidateSearch(lists, neighbors); err != nil {
		return nil, err
	}

	call := readCall[graph.ListKey, graph.FoundNeighbors]{
		router:  r,
		opts:    ro,
		items:   lists,
		results: found,
		slotOf:  func(l *graph.ListKey) graph.Slot { return graph.SlotOf(l.Vertex) },
		read: func(
			ctx context.Context, s Service, ro graph.ReadOptions, lists []graph.ListKey, found []graph.FoundNeighbors,
		) (*graph.Token, error) {
			return s.FindNeighbors(ctx, ro, lists, neighbors, found)
		},
	}
	return call.run(ctx)
}

// ReadFills reads the data for cache entries from any replica that has reached the MinPosition of the
// request. It stores the result of reqs[i] in fills[i].
func (r *Router) ReadFills(ctx context.Context, reqs []graph.FillRequest, fills []graph.Fill) error {
	if err := graph.ValidateFills(reqs); err != nil {
		return err
	}

	call := readCall[graph.FillRequest, graph.Fill]{
		router:  r,
		items:   reqs,
		results: fills,
		slotOf:  func(q *graph.FillRequest) graph.Slot { return graph.SlotOf(q.List.Vertex) },
		read: func(
			ctx context.Context, s Service, _ graph.ReadOptions, reqs []graph.FillRequest, fills []graph.Fill,
		) (*graph.Token, error) {
			return nil, s.ReadFills(ctx, reqs, fills)
		},
	}
	_, err := call.run(ctx)
	return err
}
