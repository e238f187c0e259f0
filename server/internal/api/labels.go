package api

import (
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

func requireLabels(field string, def *graph.EdgeTypeDef) error {
	if def.Labels != graph.NoLabels {
		return nil
	}
	return graph.Invalidf(field, "only for an edge type with labels",
		"edge type %q has no labels; declare `labels: one` or `labels: many` in the schema", def.Name)
}

// checkTopLabels checks that a list with the given type and label filter can report its most used labels.
func checkTopLabels(field string, def *graph.EdgeTypeDef, label string) error {
	if label != "" {
		return graph.Invalidf("label", "label or top_labels", "cannot be combined with top_labels; omit one")
	}
	return requireLabels(field, def)
}

// setLabelCounts converts the result of a graph.LookupTopLabels.
func setLabelCounts(out *pb.LabelCounts, r *graph.LookupResult) error {
	top, other, err := r.TopLabels(make([]edgelist.LabelCount, 0, 8))
	out.Top = reuseMessages(out.Top, len(top))
	out.Other = other
	for i, c := range top {
		out.Top[i].Label = c.Label
		out.Top[i].Count = c.Count
	}
	return err
}
