package api

import (
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/snapshot"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/proto/protocodec"
)

// sendPacked sends edges by column, in messages of limited size.
func sendPacked(
	ctx context.Context, enc *encoder, edges []snapshot.ExportedEdge, send func(*pb.PackedExport) error,
) error {
	for chunk := range slices.Chunk(edges, exportMessageRows) {
		packed, err := enc.packExport(ctx, chunk)
		if err != nil {
			return err
		}
		if err := send(packed); err != nil {
			return err
		}
	}
	return nil
}

// packExport converts the edges of one message. It looks up all of their string IDs in one batch.
func (enc *encoder) packExport(ctx context.Context, edges []snapshot.ExportedEdge) (*pb.PackedExport, error) {
	groups, order := groupRuns(edges)
	out := &pb.PackedExport{Groups: newMessages[pb.PackedRuns](len(groups)), Order: order}

	pages := make([]*pb.PackedEdges, len(groups))
	for i, g := range groups {
		def, err := enc.exportedType(g.edgeType)
		if err != nil {
			return nil, err
		}
		if pages[i], err = enc.packEdges(def, graph.Out, def.To, g.edges); err != nil {
			return nil, err
		}

		runs := out.Groups[i]
		runs.SrcType, runs.Lengths = enc.VertexTypeName(def.From), g.lengths
		runs.SrcIds, runs.SrcStringIds = enc.packIDs(def.From, g.sources)
	}

	if err := enc.flush(ctx); err != nil {
		return nil, err
	}

	for i, page := range pages {
		var err error
		if out.Groups[i].Edges, err = protocodec.Append(nil, page); err != nil {
			return nil, fmt.Errorf("encode the edges of type %s: %w", page.Type, err)
		}
	}
	return out, nil
}

// A runGroup holds the runs of one edge type. A run is a sequence of edges with the same source.
type runGroup struct {
	edgeType graph.EdgeType
	sources  []uint64 // one for each run
	lengths  []uint32 // one for each run
	edges    []edgelist.Edge
}

// groupRuns divides edges into runs, and groups those by type. order has the index of each run's group. The types
// alternate in an export, so a page for each run would often hold only one edge.
func groupRuns(edges []snapshot.ExportedEdge) (groups []runGroup, order []uint32) {
	var current *runGroup
	for i, e := range edges {
		if i == 0 || e.Type != edges[i-1].Type || e.Src != edges[i-1].Src {
			index := slices.IndexFunc(groups, func(g runGroup) bool { return g.edgeType == e.Type })
			if index < 0 {
				index = len(groups)
				groups = append(groups, runGroup{edgeType: e.Type})
			}
			order = append(order, uint32(index))

			current = &groups[index]
			current.sources = append(current.sources, e.Src)
			current.lengths = append(current.lengths, 0)
		}

		current.lengths[len(current.lengths)-1]++
		current.edges = append(current.edges, edgelist.Edge{Neighbor: e.Dst, Time: e.Time, Props: e.Props})
	}
	return groups, order
}
