package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

const (
	maxTopLabels       = 100
	maxNewestNeighbors = 20
	// maxFeedTops limits the labels and neighbors in a GetVertices response. Each takes less than 340 bytes,
	// so the response can exceed maxFeedBytes only together with edge details.
	maxFeedTops  = 10_000
	maxFeedBytes = 4<<20 - 64<<10 // leaves room for the token in a 4 MiB gRPC message
)

func checkTopLimit(field string, n, limit uint32) error {
	if n == 0 || n > limit {
		return graph.Invalidf(field, fmt.Sprintf("1 to %d", limit), "%d is out of range", n)
	}
	return nil
}

func hasListTops(req *pb.GetVerticesRequest) bool {
	return len(req.GetTopLabels())+len(req.GetNewestNeighbors()) > 0
}

// A feedTop is a resolved element of the field top_labels or newest_neighbors.
type feedTop struct {
	field  string
	column int // the index in the field
	list   feedList
	kind   graph.LookupKind
	limit  uint8
}

// resolveTops returns the top labels and newest neighbors that req asks for.
func (sc schemaCodec) resolveTops(req *pb.GetVerticesRequest) ([]feedTop, error) {
	var tops []feedTop
	for _, f := range [...]struct {
		name  string
		tops  []*pb.ListTop
		kind  graph.LookupKind
		limit uint32
	}{
		{"top_labels", req.GetTopLabels(), graph.LookupTopLabels, maxTopLabels},
		{"newest_neighbors", req.GetNewestNeighbors(), graph.LookupNewest, maxNewestNeighbors},
	} {
		for i, top := range f.tops {
			list, err := sc.resolveList(top.GetList())
			if err == nil && f.kind == graph.LookupTopLabels {
				err = checkTopLabels("type", list.def, list.label)
			}
			err = cmp.Or(checkTopLimit("limit", top.GetLimit(), f.limit), prefixField("list", err))
			if err != nil {
				return nil, prefixField(elementPath(f.name, i), err)
			}

			tops = append(tops, feedTop{
				field:  f.name,
				column: i,
				list:   list,
				kind:   f.kind,
				limit:  uint8(top.GetLimit()),
			})
		}
	}
	return tops, nil
}

// addListTops adds the lookups for the top labels and newest neighbors of q.
func (p *feedPlan) addListTops(q *feedQuery) error {
	p.firstTop = len(p.batch.qs)
	total := 0
	for _, top := range q.tops {
		if err := p.addList(top.column, top.list, top.kind, top.limit); err != nil {
			return prefixField(elementPath(top.field, top.column), prefixField("list", err))
		}

		if total += len(p.vertices) * int(top.limit); total > maxFeedTops {
			return graph.Invalidf("vertices", fmt.Sprintf("at most %d labels and neighbors in total", maxFeedTops),
				"the request asks for at least %d; request fewer vertices or lower the limits", total)
		}
		if err := checkFeedValues(p.values); err != nil {
			return err
		}
	}
	return nil
}

// encodeListTops adds the top labels and newest neighbors to an otherwise complete response.
func (p *feedPlan) encodeListTops(
	ctx context.Context, ids idCodec, resp *pb.GetVerticesResponse, req *pb.GetVerticesRequest,
) (err error) {
	resp.TopLabels = newMessages[pb.LabelsColumn](len(req.GetTopLabels()))
	for _, c := range resp.TopLabels {
		c.Values = newMessages[pb.LabelCounts](len(p.vertices))
	}
	resp.NewestNeighbors = newMessages[pb.NeighborsColumn](len(req.GetNewestNeighbors()))
	for _, c := range resp.NewestNeighbors {
		c.Values = newMessages[pb.Neighbors](len(p.vertices))
	}

	// The lookups of the tops are the last ones, and have one row each.
	n := len(p.batch.qs) - p.firstTop
	qs := p.batch.qs[p.firstTop:]
	targets := p.targets[p.firstTop:]
	results := p.batch.results[len(p.batch.results)-n:]

	enc := ids.encoder(p.sc, len(p.vertices)*len(resp.NewestNeighbors))
	for i, end := 0, 0; i < n; i = end {
		column := targets[i].column
		row := targets[i].rows[0]
		kind := qs[i].Kind
		for end < n && targets[end].column == column && targets[end].rows[0] == row && qs[end].Kind == kind {
			end++
		}

		if kind == graph.LookupTopLabels {
			err = setLabelCounts(resp.TopLabels[column].Values[row], &results[i])
		} else {
			err = enc.setNewest(resp.NewestNeighbors[column].Values[row], qs[i:end], results[i:end])
		}
		if err != nil {
			return err
		}
	}

	if err := enc.flush(ctx); err != nil {
		return err
	}
	if req.GetEdgeDetails() && proto.Size(resp) > maxFeedBytes {
		return graph.Invalidf("edge_details", fmt.Sprintf("a response of at most %d bytes", maxFeedBytes),
			"the response is too large; request fewer vertices, labels or neighbors")
	}
	return nil
}

// setNewest merges the newest edges of a list's variants, in the same order as ListEdges.
func (enc *encoder) setNewest(out *pb.Neighbors, qs []graph.Lookup, results []graph.LookupResult) error {
	type neighbor struct {
		edgelist.Key
		vertexType graph.VertexType
	}

	merged := make([]neighbor, 0, maxNewestNeighbors)
	for i := range qs {
		keys, err := results[i].Newest()
		if err != nil {
			return err
		}
		def, _ := enc.EdgeTypeByID(qs[i].List.Type)
		for _, key := range keys {
			merged = append(merged, neighbor{key, def.NeighborType(qs[i].List.Dir)})
		}
	}

	slices.SortFunc(merged, func(a, b neighbor) int {
		return cmp.Or(cmp.Compare(b.Time, a.Time), cmp.Compare(b.ID, a.ID), cmp.Compare(b.vertexType, a.vertexType))
	})

	out.Vertices = newMessages[pb.Vertex](min(len(merged), int(qs[0].Limit)))
	for i, v := range out.Vertices {
		enc.setVertex(v, graph.Vertex{Type: merged[i].vertexType, ID: merged[i].ID})
	}
	return nil
}
