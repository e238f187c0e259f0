package tiers

import (
	"context"
	"slices"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/query"
)

// maxFilteredLookups limits the cache queries for one FindNeighbors call. Larger calls go to storage,
// which searches a list for many sorted IDs in one pass.
const maxFilteredLookups = 4096

// Combine is the cached version of the router's Combine.
func (r *Reader) Combine(ctx context.Context, ro graph.ReadOptions, q query.SetQuery) (query.SetPage, error) {
	lists, done := r.Throttle(r.newFilteringLister())
	defer done()
	return query.Combine(ctx, r.Meta(), lists, ro, q)
}

// IntersectMany is the cached version of the router's IntersectMany.
func (r *Reader) IntersectMany(
	ctx context.Context, ro graph.ReadOptions, q query.ManyQuery,
) ([]query.ManyResult, *graph.Token, error) {
	lists, done := r.Throttle(r.newFilteringLister())
	defer done()
	return query.IntersectMany(ctx, r.Meta(), lists, ro, q)
}

// filteringLister reads the lists of one intersection. It uses the cached bitmaps of long lists, such
// as the likers of a popular note, to rule out neighbors. The remaining neighbors are looked up in storage,
// because a bitmap has no edge times.
type filteringLister struct {
	query.Lister
	reader *Reader
	long   map[graph.ListKey]bool
}

func (r *Reader) newFilteringLister() *filteringLister {
	return &filteringLister{Lister: r.Router, reader: r, long: map[graph.ListKey]bool{}}
}

// Lookup implements query.Lister. It also records which lists are long. An intersection always
// counts its lists before it searches them, so this needs no additional request.
func (f *filteringLister) Lookup(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	token, err := f.Lister.Lookup(ctx, ro, qs, w, results)
	for i, q := range graph.SplitRows(qs) {
		if q.Kind == graph.LookupCount && results[i].Value > cache.MaxNewestEdges {
			f.long[q.List] = true
		}
	}
	return token, err
}

// FindNeighbors implements query.Lister.
func (f *filteringLister) FindNeighbors(
	ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, neighbors []uint64, found []graph.FoundNeighbors,
) (*graph.Token, error) {
	var long, short search
	for i, l := range lists {
		if f.long[l] {
			long.add(l, &found[i])
		} else {
			short.add(l, &found[i])
		}
	}

	candidates, cacheToken := f.candidates(ctx, ro, long.lists, neighbors)
	if len(candidates) == len(neighbors) {
		return f.Lister.FindNeighbors(ctx, ro, lists, neighbors, found)
	}

	longToken, err := long.run(ctx, f.Lister, ro, candidates, neighbors)
	if err != nil {
		return nil, err
	}
	shortToken, err := short.run(ctx, f.Lister, ro, neighbors, neighbors)
	if err != nil {
		return nil, err
	}

	return graph.MergeTokens(cacheToken, longToken, shortToken), nil
}

// candidates returns the neighbors that may be in one of the lists, and a consistency token for the cache
// entries that rule out the others.
func (f *filteringLister) candidates(
	ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, neighbors []uint64,
) ([]uint64, *graph.Token) {
	r := f.reader
	n := len(lists) * len(neighbors)
	if n == 0 || n > maxFilteredLookups || r.bypassesCache(ro) {
		return neighbors, nil
	}

	qs := make([]graph.Lookup, 0, len(lists))
	for _, l := range lists {
		l, err := r.Meta().Schema().Resolve(l)
		if err != nil {
			return neighbors, nil
		}
		qs = append(qs, graph.Lookup{Kind: graph.LookupExists, List: l, IDs: neighbors})
	}

	results := make([]graph.LookupResult, n)
	token := r.cache.MayContain(ctx, ro, qs, results)

	var candidates []uint64
	for i := range results {
		if results[i].Found {
			candidates = append(candidates, neighbors[i%len(neighbors)])
		}
	}
	slices.Sort(candidates)
	return slices.Compact(candidates), token
}

// search holds some of the lists of a FindNeighbors call and the locations of their results.
type search struct {
	lists   []graph.ListKey
	results []*graph.FoundNeighbors
}

func (s *search) add(l graph.ListKey, result *graph.FoundNeighbors) {
	s.lists, s.results = append(s.lists, l), append(s.results, result)
}

// run searches the lists for candidates, a subset of neighbors. The indexes in the results refer to neighbors.
func (s *search) run(
	ctx context.Context, storage query.Lister, ro graph.ReadOptions, candidates, neighbors []uint64,
) (*graph.Token, error) {
	if len(s.lists) == 0 || len(candidates) == 0 {
		return nil, nil
	}

	found := make([]graph.FoundNeighbors, len(s.lists))
	token, err := storage.FindNeighbors(ctx, ro, s.lists, candidates, found)
	if err != nil {
		return nil, err
	}

	for i, f := range found {
		for j, at := range f.Indexes {
			index, _ := slices.BinarySearch(neighbors, candidates[at])
			f.Indexes[j] = uint32(index)
		}
		*s.results[i] = f
	}
	return token, nil
}
