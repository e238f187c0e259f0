package api

import (
	"context"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// A ranker provides the results of package ranking, which include the totals.
type ranker interface {
	Ranking(ctx context.Context, def *graph.RankingDef, limit int) (graph.Ranking, error)
	Totals(ctx context.Context, schema *graph.Schema) (graph.Totals, error)
}

const defaultRankingSize = 100

func (s *graphService) GetRanking(ctx context.Context, req *pb.GetRankingRequest) (*pb.GetRankingResponse, error) {
	limit, err := decodeLimit("limit", req.GetLimit(), defaultRankingSize, graph.MaxRankingSize)
	if err != nil {
		return nil, err
	}

	if _, ok := s.schema().Ranking(req.GetName()); !ok { // This node may not have the latest schema yet.
		if err := s.sessions.schemas.SyncSchema(ctx); err != nil {
			return nil, err
		}
	}
	sc := s.ids.codec()
	def, ok := sc.Ranking(req.GetName())
	if !ok {
		var known []string
		for _, d := range sc.Rankings() {
			known = append(known, d.Name)
		}
		return nil, unknownNameError("name", req.GetName(), "ranking", known)
	}
	if err := def.CheckReadable(s.lookups.now().UnixMicro()); err != nil {
		return nil, err
	}

	ranking, err := s.backend.Ranking(ctx, def, limit)
	if err != nil {
		return nil, err
	}

	n := len(ranking.Entries)
	resp := &pb.GetRankingResponse{Since: ranking.Since, Entries: newMessages[pb.RankedVertex](n)}
	enc := s.ids.encoder(sc, n)
	vertices := make([]pb.Vertex, n)
	for i, v := range ranking.Entries {
		resp.Entries[i].Vertex = enc.setVertex(&vertices[i], graph.Vertex{Type: def.Vertex, ID: v.ID})
		resp.Entries[i].Count = v.Count
	}
	return resp, enc.flush(ctx)
}
