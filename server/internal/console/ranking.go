package console

import (
	"context"
	"time"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// rankingDetail holds all vertices that a ranking keeps.
type rankingDetail struct {
	Name    string
	Counted string // the heading of the counts
	Window  string // a sentence about its bounds, or ""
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
		Window:  describeWindow(schema, name, resp.GetSince()),
		IsFull:  len(resp.GetEntries()) == graph.MaxRankingSize,
	}
	for i, e := range resp.GetEntries() {
		out.Rows = append(out.Rows, rankingRow{i + 1, vertexTarget(e.GetVertex()), e.GetCount()})
	}
	return out, nil
}

// describeWindow names the bounds of a ranking's window in its time zone. since is 0 if it has no window.
func describeWindow(schema *graph.Schema, ranking string, since int64) string {
	if since == 0 {
		return ""
	}
	def, ok := schema.Ranking(ranking)
	if !ok {
		def = new(graph.RankingDef) // The ranking was added after the schema was read.
	}

	calendar := def.Calendar()
	text := "The counts start at " + calendar.Local(since).Format(time.DateTime)
	if !def.Slides() {
		text += " and end at " + calendar.Local(def.Until(since)).Format(time.DateTime)
	}
	return text + " " + calendar.ZoneName() + "."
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
