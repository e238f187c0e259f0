package api

import (
	"context"
	"slices"
	"strings"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

func (s *graphService) GetTotals(ctx context.Context, _ *pb.GetTotalsRequest) (*pb.GetTotalsResponse, error) {
	schema := s.schema()
	totals, err := s.backend.Totals(ctx, schema)
	if err != nil {
		return nil, err
	}

	resp := new(pb.GetTotalsResponse)
	for _, def := range schema.EdgeTypes() {
		resp.Edges = append(resp.Edges,
			&pb.EdgeTotal{Type: def.Name, DstType: schema.VertexTypeName(def.To), Count: totals.Edges(def)})
	}
	// The schema lists the further destination types of an edge type after all other types.
	slices.SortStableFunc(resp.Edges, func(a, b *pb.EdgeTotal) int { return strings.Compare(a.Type, b.Type) })

	for _, v := range schema.VertexTypes() {
		for _, m := range schema.Metrics(v.ID) {
			// One metric that holds large values, such as times, must not make the other totals unavailable.
			sum, fits := totals.Metric(v.ID, m.ID)
			total := &pb.MetricTotal{VertexType: v.Name, Metric: m.Name, Sum: sum}
			if fits {
				resp.Metrics = append(resp.Metrics, total)
			} else {
				resp.Overflowed = append(resp.Overflowed, total)
			}
		}
	}
	return resp, nil
}
