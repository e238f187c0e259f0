package api

import (
	"context"
	"slices"

	"google.golang.org/grpc/metadata"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// hasHeader reports whether a call has a gRPC header. A multiplexed call has those of its stream.
func hasHeader(ctx context.Context, name string) bool {
	return slices.Contains(metadata.ValueFromIncomingContext(ctx, name), "1")
}

// packedType returns the vertex type of a page's neighbors, and whether they fit a packed form that the caller reads.
func (sc schemaCodec) packedType(
	ctx context.Context, def *graph.EdgeTypeDef, dir graph.Direction, page *graph.ListPage,
) (_ graph.VertexType, packable bool) {
	first := def.NeighborType(dir)
	if len(page.NeighborTypes) > 0 {
		first = page.NeighborTypes[0]
	}

	if slices.ContainsFunc(page.NeighborTypes, func(t graph.VertexType) bool { return t != first }) {
		return 0, false
	}
	return first, !sc.StringIDs(first) || hasHeader(ctx, pb.PackedStringsHeader)
}

// packIDs returns the IDs of vertices of type t in the column that suits the type. String IDs are missing until flush
// is called.
func (enc *encoder) packIDs(t graph.VertexType, ids []uint64) (numbers []uint64, texts []string) {
	if !enc.StringIDs(t) {
		return ids, nil
	}

	texts = make([]string, len(ids))
	enc.pending = slices.Grow(enc.pending, len(ids))
	enc.targets = slices.Grow(enc.targets, len(ids))
	for i, id := range ids {
		enc.setID(&texts[i], graph.Vertex{Type: t, ID: id})
	}
	return nil, texts
}

// packEdges converts edges whose neighbors have one vertex type.
func (enc *encoder) packEdges(
	def *graph.EdgeTypeDef, dir graph.Direction, neighborType graph.VertexType, edges []edgelist.Edge,
) (*pb.PackedEdges, error) {
	p := &pb.PackedEdges{
		Type:         def.Name,
		Incoming:     dir == graph.In,
		NeighborType: enc.VertexTypeName(neighborType),
		Times:        make([]int64, len(edges)),
	}

	ids := make([]uint64, len(edges))
	propBytes := 0
	for i := range edges {
		ids[i] = edges[i].Neighbor
		p.Times[i] = edges[i].Time
		propBytes += len(edges[i].Props)
	}
	p.NeighborIds, p.NeighborStringIds = enc.packIDs(neighborType, ids)
	if propBytes == 0 {
		return p, nil
	}

	p.Text = make([]byte, 0, propBytes)
	p.TextLengths = make([]uint32, 0, 2*len(edges))
	for i := range edges {
		if err := packAttributes(p, i, edges[i].Props); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// packAttributes adds the attributes of edge i to p, which has those of the earlier edges.
func packAttributes(p *pb.PackedEdges, i int, props []byte) error {
	addText := func(text []byte) {
		p.Text = append(p.Text, text...)
		p.TextLengths = append(p.TextLengths, uint32(len(text)))
	}

	var labels, properties uint32
	expireAt, data, err := edgelist.VisitAttributes(props, func(label []byte) {
		addText(label)
		labels++
	})
	if err != nil {
		return kv.Corruptionf("%w", err)
	}

	err = graph.VisitProps(data, func(name, value []byte) {
		addText(name)
		addText(value)
		properties++
	})
	if err != nil {
		return err
	}

	setSparse(&p.ExpireAt, len(p.Times), i, expireAt)
	setSparse(&p.LabelCounts, len(p.Times), i, labels)
	setSparse(&p.PropertyCounts, len(p.Times), i, properties)
	return nil
}

// setSparse sets element i of a list that has n elements, or none while all of them are zero.
func setSparse[T int64 | uint32](list *[]T, n, i int, value T) {
	if value == 0 {
		return
	}
	if *list == nil {
		*list = make([]T, n)
	}
	(*list)[i] = value
}
