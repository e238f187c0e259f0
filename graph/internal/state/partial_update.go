package state

import (
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// keepFields turns an update of some fields into an update of the whole edge, so that the inverse edge, the
// change log and the archive need no further rules. It returns 0 if w must be applied, and otherwise the outcome.
func (w *write) keepFields(mu *graph.Mutation) graph.Outcome {
	if !w.visible {
		return graph.Missing
	}

	if mu.Keep.Has(graph.FieldTime) {
		w.edge.Time = w.old.Time
	}

	old := edgelist.ParseAttributes(w.old.Props)
	a := edgelist.ParseAttributes(w.def.WithDefaultExpiry(w.edge.Time, mu.Props))
	if mu.Keep.Has(graph.FieldProperties) {
		a.Data = old.Data
	}
	if mu.Keep.Has(graph.FieldLabels) {
		a.Labels = old.Labels
	}
	if mu.Keep.Has(graph.FieldExpiry) {
		a.ExpireAt = old.ExpireAt
	}

	if a.ExpireAt != 0 && a.ExpireAt <= w.edge.Time {
		return graph.RejectedEarlyExpiry
	}
	if graph.AttributesSize(a) > graph.MaxProps {
		return graph.RejectedTooLarge
	}

	w.edge.Props = a.Encode()
	return 0
}
