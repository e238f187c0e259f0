package tiers

import (
	"context"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
)

// Lookup is the cached version of the router's Lookup. The lookups must be valid for the schema,
// and their lists must be in the form that Schema.Resolve returns.
func (r *Reader) Lookup(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
) (string, error) {
	opt, ok := r.options(ro, "", len(qs))
	if !ok {
		return r.Router.Lookup(ctx, ro, qs, w, results)
	}
	buf := r.getBuffer(len(qs))
	defer r.putBuffer(buf)
	for i := range qs {
		q := &qs[i]
		buf.qs[i] = cache.Query{
			Kind: cache.QueryKind(q.Kind), Slot: graph.SlotOf(q.List.Vertex), List: q.List, Peer: q.Peer, Metric: q.Metric,
			Page: cache.PageQuery{Since: w.Since, Until: w.Until},
		}
	}
	token, err := r.cache.Read(ctx, opt, buf.qs, buf.results)
	if err != nil {
		return "", err
	}
	for i := range qs {
		results[i] = fromCacheResult(qs[i].Kind, &buf.results[i])
	}
	return encodeToken(&token), nil
}

func fromCacheResult(kind graph.LookupKind, r *cache.Result) graph.LookupResult {
	switch {
	case kind == graph.LookupCount:
		return graph.LookupResult{Value: int64(r.Count)}
	case kind == graph.LookupMetric:
		return graph.LookupResult{Found: r.Found, Value: r.Value, Time: r.ExpireAt}
	case r.Props != nil:
		return graph.LookupResult{Found: r.Found, Time: r.Value, Props: r.Props[0]}
	}
	return graph.LookupResult{Found: r.Found, Time: r.Value}
}

func toCacheResult(kind graph.LookupKind, r *graph.LookupResult) cache.Result {
	switch {
	case kind == graph.LookupCount:
		return cache.Result{Count: uint64(r.Value)}
	case kind == graph.LookupMetric:
		return cache.Result{Found: r.Found, Value: r.Value, ExpireAt: r.Time}
	case len(r.Props) > 0:
		return cache.Result{Found: r.Found, Value: r.Time, Props: [][]byte{r.Props}}
	}
	return cache.Result{Found: r.Found, Value: r.Time}
}
