package console

import (
	"context"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// rankingDetail holds all vertices that a ranking keeps.
type rankingDetail struct {
	Name    string
	Counted string // the heading of the counts
	Since   int64  // start of the window, or 0
	Rows    []rankingRow
	IsFull  bool // more vertices may have a positive count
}

type rankingRow struct {
	Rank   int
	Target target
	Count  int64
}

func (c *Console) loadRanking(ctx context.Context, schema *graph.Schema, name string) (*rankingDetail, error) {
	resp, err := c.graph.GetRanking(ctx, &pb.GetRankingRequest{Name: name, Limit: graph.MaxRankingSize})
	if err != nil {
		return nil, err
	}

	out := &rankingDetail{
		Name:    name,
		Counted: describeCount(schema, name),
		Since:   resp.GetSince(),
		IsFull:  len(resp.GetEntries()) == graph.MaxRankingSize,
	}
	for i, e := range resp.GetEntries() {
		out.Rows = append(out.Rows, rankingRow{i + 1, vertexTarget(e.GetVertex()), e.GetCount()})
	}
	return out, nil
}

// describeCount returns the name of the list or the metric that a ranking counts.
func describeCount(schema *graph.Schema, ranking string) string {
	def, ok := schema.Ranking(ranking)
	if !ok {
		return "Count" // The ranking was added after the schema was read.
	}
	if metric, ok := schema.MetricByID(def.Vertex, def.Metric); ok && len(def.Edges) == 0 {
		return metric.Name
	}

	direction := pb.Direction_OUT
	if def.Dir == graph.In {
		direction = pb.Direction_IN
	}
	name := listName(schema, def.Edges[0].Name, direction)
	if def.Weights != nil {
		return name + ", weighted"
	}
	return name
}
