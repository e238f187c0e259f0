package state

import (
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// Labels are part of an edge's Props, so the inverse edge, the change log and repairs carry them without
// further rules. Only the shard of the source decides which labels an edge has.

// onlyLabels returns props without properties and expiry.
func onlyLabels(props []byte) []byte {
	return edgelist.Attributes{Labels: edgelist.ParseAttributes(props).Labels}.Encode()
}

// previousLabel returns the value for graph.MutationResult.PreviousLabel.
func (d *edgeDraft) previousLabel() string {
	given := edgelist.ParseAttributes(d.edge.Props).Labels
	for _, label := range edgelist.ParseAttributes(d.old.Props).Labels {
		if d.def.Labels == graph.OneLabel || slices.Contains(given, label) {
			return label
		}
	}
	return ""
}

// addsLabel reports whether d has a label that the stored edge lacks.
func (d *edgeDraft) addsLabel() bool {
	stored := edgelist.ParseAttributes(d.old.Props).Labels
	given := edgelist.ParseAttributes(d.edge.Props).Labels
	return slices.ContainsFunc(given, func(label string) bool { return !slices.Contains(stored, label) })
}

// indexUnknownLabel returns the index of a label that d would add although the schema does not allow it, or -1.
func (d *edgeDraft) indexUnknownLabel() int {
	if d.op == graph.OpDelete || len(d.def.AllowedLabels) == 0 {
		return -1
	}
	given := edgelist.ParseAttributes(d.edge.Props).Labels
	stored := edgelist.ParseAttributes(d.old.Props).Labels
	return d.def.IndexUnknownLabel(given, stored)
}

// mergeLabels turns a write of some labels of an existing edge into a write of the whole edge. It returns
// 0 if d must be applied, and otherwise the outcome.
func (d *edgeDraft) mergeLabels() graph.Outcome {
	given := edgelist.ParseAttributes(d.edge.Props).Labels
	if len(given) == 0 || !d.exists() {
		return 0
	}

	a := edgelist.ParseAttributes(d.old.Props)
	before := len(a.Labels)
	switch {
	case d.op == graph.OpDelete, d.op == graph.OpToggle && d.visible && slices.Contains(a.Labels, given[0]):
		a.Labels = slices.DeleteFunc(a.Labels, func(label string) bool { return slices.Contains(given, label) })
		if len(a.Labels) == before {
			return graph.Unchanged
		}
		if len(a.Labels) == 0 {
			d.op = graph.OpDelete
			return 0
		}
		d.op = graph.OpUpdate

	case d.op == graph.OpToggle && (d.def.Labels == graph.OneLabel || d.hidden):
		d.op = graph.OpUpsert
		return 0

	case d.op == graph.OpToggle, d.op == graph.OpAdd && d.def.Labels == graph.ManyLabels:
		props, ok := graph.UniteLabels(d.old.Props, d.edge.Props)
		if !ok {
			return graph.RejectedLabels
		}
		if len(props) > len(d.old.Props) {
			d.op = graph.OpUpsert
			d.edge.Time = d.old.Time
			d.edge.Props = props
		}
		return 0

	default:
		return 0
	}

	d.edge.Time = d.old.Time
	d.edge.Props = a.Encode()
	return 0
}
