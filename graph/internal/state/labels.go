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
func (w *write) previousLabel() string {
	given := edgelist.ParseAttributes(w.edge.Props).Labels
	for _, label := range edgelist.ParseAttributes(w.old.Props).Labels {
		if w.def.Labels == graph.OneLabel || slices.Contains(given, label) {
			return label
		}
	}
	return ""
}

// addsLabel reports whether w has a label that the stored edge lacks.
func (w *write) addsLabel() bool {
	stored := edgelist.ParseAttributes(w.old.Props).Labels
	given := edgelist.ParseAttributes(w.edge.Props).Labels
	return slices.ContainsFunc(given, func(label string) bool { return !slices.Contains(stored, label) })
}

// indexUnknownLabel returns the index of a label that w would add although the schema does not allow it, or -1.
func (w *write) indexUnknownLabel() int {
	if w.op == graph.OpDelete || len(w.def.AllowedLabels) == 0 {
		return -1
	}
	given := edgelist.ParseAttributes(w.edge.Props).Labels
	stored := edgelist.ParseAttributes(w.old.Props).Labels
	return w.def.IndexUnknownLabel(given, stored)
}

// mergeLabels turns a write of some labels of an existing edge into a write of the whole edge. It returns
// 0 if w must be applied, and otherwise the outcome.
func (w *write) mergeLabels() graph.Outcome {
	given := edgelist.ParseAttributes(w.edge.Props).Labels
	if len(given) == 0 || !w.exists() {
		return 0
	}

	a := edgelist.ParseAttributes(w.old.Props)
	before := len(a.Labels)
	switch {
	case w.op == graph.OpDelete, w.op == graph.OpToggle && w.visible && slices.Contains(a.Labels, given[0]):
		a.Labels = slices.DeleteFunc(a.Labels, func(label string) bool { return slices.Contains(given, label) })
		if len(a.Labels) == before {
			return graph.Unchanged
		}
		if len(a.Labels) == 0 {
			w.op = graph.OpDelete
			return 0
		}
		w.op = graph.OpUpdate

	case w.op == graph.OpToggle && (w.def.Labels == graph.OneLabel || w.hidden):
		w.op = graph.OpUpsert
		return 0

	case w.op == graph.OpToggle, w.op == graph.OpAdd && w.def.Labels == graph.ManyLabels:
		props, ok := graph.UniteLabels(w.old.Props, w.edge.Props)
		if !ok {
			return graph.RejectedLabels
		}
		if len(props) > len(w.old.Props) {
			w.op = graph.OpUpsert
			w.edge.Time = w.old.Time
			w.edge.Props = props
		}
		return 0

	default:
		return 0
	}

	w.edge.Time = w.old.Time
	w.edge.Props = a.Encode()
	return 0
}
