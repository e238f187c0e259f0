package bulk

import (
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// Merge returns the edge that an import with ordinary writes leaves if it adds next after kept, and the
// outcome of that add. Both edges must include their default expiry. keepLast is Config.KeepLast, and
// now is in Unix microseconds. The result may alias the Props of either edge.
func Merge(o *graph.EdgeOptions, kept, next edgelist.Edge, keepLast bool, now int64) (edgelist.Edge, graph.Outcome) {
	switch expired := kept.ExpireAt() != 0 && kept.ExpireAt() <= now; {
	case o.ConflictWindow > 0:
		losesToExpiry := expired && next.Time <= kept.Time // An expiry wins a tie.
		if graph.CompareAdds(next, kept) > 0 && !losesToExpiry {
			return next, graph.Changed
		}
	case expired:
		return next, graph.Changed
	case keepLast:
		return next, graph.Unchanged // The add finds the edge, and an update replaces it.
	case o.Labels == graph.ManyLabels:
		props, ok := graph.UniteLabels(kept.Props, next.Props)
		if !ok {
			return kept, graph.RejectedLabels
		}
		if len(props) > len(kept.Props) {
			kept.Props = props
			return kept, graph.Changed
		}
	}

	return kept, graph.Unchanged
}
