package console

import (
	"cmp"
	"context"
	"time"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// contents is the part of the front page that shows what the database holds.
type contents struct {
	Schema     *graph.Schema // nil if it is unknown
	EdgeCounts totals        // by edge type and destination type
	MetricSums totals        // by metric and vertex type
	Longest    *longestLists
	// These errors say why the schema or the totals are unknown.
	SchemaError, TotalsError string
}

// totals maps the name of an edge type or a metric, and that of a vertex type, to a formatted total.
type totals map[[2]string]string

// Of returns a total. A missing one is unknown, because the server also reports those that are 0.
func (t totals) Of(name, vertexType string) string {
	return cmp.Or(t[[2]string{name, vertexType}], unknown)
}

const (
	frontPageLists = 8
	// contentsTimeout allows for the 2-second wait for an unreachable node.
	contentsTimeout = 3 * time.Second
)

// loadContents gives up early and returns no error, because the front page must report an outage even if no data
// can be read.
func (c *Console) loadContents(ctx context.Context) contents {
	ctx, cancel := context.WithTimeout(ctx, contentsTimeout)
	defer cancel()

	waitLongest := start(ctx, c.activity.ListLongest, &toolsv1.ListLongestRequest{Limit: frontPageLists})
	waitTotals := start(ctx, c.graph.GetTotals, &pb.GetTotalsRequest{})
	schema, _, schemaErr := c.loadSchema(ctx)
	got, totalsErr := waitTotals()

	out := contents{
		Schema:      schema,
		EdgeCounts:  totals{},
		MetricSums:  totals{},
		SchemaError: errorText(schemaErr),
		TotalsError: errorText(totalsErr),
	}

	longest, err := waitLongest()
	out.Longest = newLongestLists(longest, schema, frontPageLists)
	out.Longest.More, out.Longest.Error = "/console/explore", errorText(err)

	for _, t := range got.GetEdges() {
		out.EdgeCounts[[2]string{t.GetType(), t.GetDstType()}] = formatCount(t.GetCount())
	}
	for _, t := range got.GetMetrics() {
		out.MetricSums[[2]string{t.GetMetric(), t.GetVertexType()}] = formatCount(t.GetSum())
	}
	for _, t := range got.GetOverflowed() {
		out.MetricSums[[2]string{t.GetMetric(), t.GetVertexType()}] = "does not fit in 64 bits"
	}
	return out
}
