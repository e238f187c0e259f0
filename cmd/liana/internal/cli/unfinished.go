package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// ErrUnfinished means that a background job is still producing some values, so they must not be published.
var ErrUnfinished = errors.New("the values in Liana are not final")

// Values selects the counts and metrics that a command publishes.
type Values struct {
	// EdgeTypes holds the names or inverse names of the edge types that are counted.
	EdgeTypes []string
	// HasMetric reports whether a metric is selected.
	HasMetric func(vertexType, metric string) bool
}

// Derived returns the selected ones of some derived counters of a schema.
func (v Values) Derived(schema *graph.Schema, counters []*graph.Derived) []*graph.Derived {
	return slices.DeleteFunc(slices.Clone(counters), func(d *graph.Derived) bool {
		def, _ := schema.MetricByID(d.Vertex, d.Metric)
		return !v.HasMetric(schema.VertexTypeName(d.Vertex), def.Name)
	})
}

// CheckFinished returns an error that wraps ErrUnfinished if one of the values is being backfilled, or depends on
// an edge type that is being loaded in bulk.
//
// The last updates of a backfill may still be on their way to other shards. A later read with the consistency token
// of a watch waits for them.
func (v Values) CheckFinished(ctx context.Context, client lianav1.GraphClient, schema *graph.Schema) error {
	var edgeTypes []string
	for _, name := range v.EdgeTypes {
		if def, ok := schema.EdgeTypeByInverse(name); ok {
			name = def.Name
		}
		edgeTypes = append(edgeTypes, name)
	}
	for _, d := range v.Derived(schema, schema.DerivedCounters()) {
		over, _ := schema.EdgeTypeByID(d.Over)
		edgeTypes = append(edgeTypes, d.SumName, over.Name)
	}
	if len(edgeTypes) == 0 {
		return nil
	}

	jobs, err := client.ListJobs(ctx, new(lianav1.ListJobsRequest))
	if err != nil {
		return err
	}
	for _, name := range jobs.GetLoadingTypes() {
		if slices.Contains(edgeTypes, name) {
			return fmt.Errorf("%w until a bulk load of the edge type %q has ended; see `liana import status`",
				ErrUnfinished, name)
		}
	}
	for _, b := range jobs.GetBackfills() {
		if v.HasMetric(b.GetVertexType(), b.GetMetric()) {
			return fmt.Errorf("%w until the derived counter %s.%s has been computed; see `liana jobs`",
				ErrUnfinished, b.GetVertexType(), b.GetMetric())
		}
	}
	return nil
}
