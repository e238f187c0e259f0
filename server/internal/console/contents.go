package console

import (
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
}

// totals maps the name of an edge type or a metric, and that of a vertex type, to a total.
type totals map[[2]string]int64

// Of formats a total. A missing one is unknown, because the server also reports those that are 0.
func (t totals) Of(name, vertexType string) string {
	if total, ok := t[[2]string{name, vertexType}]; ok {
		return formatCount(total)
	}
	return unknown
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
	schema, _, _ := c.loadSchema(ctx) // The page says so if it is nil.

	out := contents{Schema: schema, EdgeCounts: totals{}, MetricSums: totals{}, Longest: &longestLists{Unknown: true}}
	if longest, err := waitLongest(); err == nil {
		out.Longest = newLongestLists(longest, schema)
	}

	got, _ := waitTotals() // After an error, all totals are missing.
	for _, t := range got.GetEdges() {
		out.EdgeCounts[[2]string{t.GetType(), t.GetDstType()}] = t.GetCount()
	}
	for _, t := range got.GetMetrics() {
		out.MetricSums[[2]string{t.GetMetric(), t.GetVertexType()}] = t.GetSum()
	}
	return out
}
