package state

import (
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// keepFields turns an update of some fields into an update of the whole edge, so that the inverse edge, the
// change log and the archive need no further rules. It returns 0 if d must be applied, and otherwise the outcome.
func (d *edgeDraft) keepFields(mu *graph.Mutation) graph.Outcome {
	if !d.visible {
		return graph.Missing
	}

	if mu.Keep.Has(graph.FieldTime) {
		d.edge.Time = d.old.Time
	}

	old := edgelist.ParseAttributes(d.old.Props)
	a := edgelist.ParseAttributes(d.def.WithDefaultExpiry(d.edge.Time, mu.Props))
	if mu.Keep.Has(graph.FieldProperties) {
		a.Data = old.Data
	}
	if mu.Keep.Has(graph.FieldLabels) {
		a.Labels = old.Labels
	}
	if mu.Keep.Has(graph.FieldExpiry) {
		a.ExpireAt = old.ExpireAt
	}

	if a.ExpireAt != 0 && a.ExpireAt <= d.edge.Time {
		return graph.RejectedEarlyExpiry
	}
	if graph.AttributesSize(a) > graph.MaxProps {
		return graph.RejectedTooLarge
	}

	d.edge.Props = a.Encode()
	return 0
}
