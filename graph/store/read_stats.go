package store

import (
	"cmp"
	"context"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// TakeHotKeys returns the vertices and counter keys that this node has frequently read or changed
// since the previous call.
func (r *Reader) TakeHotKeys() []graph.HotKeyLoad { return r.replicas.Activity().TakeHotKeys() }

// AddCachedReads counts n reads of a vertex that a cache has served, so that TakeHotKeys includes them.
func (r *Reader) AddCachedReads(key graph.HotKey, n uint64) {
	r.replicas.Activity().AddSampledRead(graph.SlotOf(key.Vertex), key, n)
}

// TakeFinishedJobs returns the jobs that have finished on this node since the previous call.
func (r *Reader) TakeFinishedJobs() []graph.FinishedJob {
	return r.replicas.Activity().TakeFinishedJobs()
}

// LongestLists returns the n longest local lists accessed since the node started, longest first.
// It omits hidden edges.
func (r *Reader) LongestLists(n int) []graph.ListCount {
	var out []graph.ListCount
	for key := range r.replicas.Activity().LongLists() { // any order: sorted below
		if key.Dir.IsHidden() {
			continue
		}
		if v := r.localView(key.Vertex); v != nil {
			if list, err := v.List(key); err == nil && list.Count() > 0 {
				out = append(out, graph.ListCount{List: key, Count: list.Count()})
			}
			v.Release()
		}
	}
	slices.SortFunc(out, func(a, b graph.ListCount) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.List.Vertex.ID, b.List.Vertex.ID),
			cmp.Compare(a.List.Type, b.List.Type), cmp.Compare(a.List.Dir, b.List.Dir))
	})
	return out[:min(n, len(out))]
}

// ListShape returns the page layout of a list in the local replica. Other replicas may differ.
func (r *Reader) ListShape(ctx context.Context, key graph.ListKey) (shape edgelist.Shape, err error) {
	opts := graph.ReadOptions{MaxStaleness: graph.MaxStalenessLimit}
	_, err = r.forEachList(ctx, opts, []graph.ListKey{key}, func(_ int, list *edgelist.List) (err error) {
		shape, err = list.Shape()
		return err
	})
	return shape, err
}

// ShardRanking returns one shard's part of a ranking.
func (r *Reader) ShardRanking(ctx context.Context, q graph.RankingQuery) (graph.Ranking, error) {
	if err := r.checkServesShard(ctx, q.Shard); err != nil {
		return graph.Ranking{}, err
	}
	return r.rankings.Read(q)
}

// ShardTotals returns one shard's part of the totals.
func (r *Reader) ShardTotals(ctx context.Context, q graph.TotalsQuery) (graph.Totals, error) {
	if err := r.checkServesShard(ctx, q.Shard); err != nil {
		return nil, err
	}
	return r.rankings.ReadTotals(q)
}

// checkServesShard returns an error unless the local replica has all slots of shard. It must also be the leader, or a
// follower within the staleness limit.
func (r *Reader) checkServesShard(ctx context.Context, shard graph.ShardDescriptor) error {
	rep, err := r.replicas.Lookup(shard.Shard)
	if err != nil {
		return err
	}
	if err := r.checkLevel(ctx, rep, graph.MinimizeLatency, 0); err != nil {
		return r.replicas.WithLeaderHint(rep.ID, err)
	}
	if v := rep.Views.Peek(); v != nil && !v.Serves(shard.Last) {
		return r.errNotServed(v, shard.Last)
	}
	return nil
}
