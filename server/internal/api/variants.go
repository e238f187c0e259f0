package api

import (
	"context"
	"slices"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// decodeVariant returns the variant of def for a destination type. An empty name selects the first.
func (sc schemaCodec) decodeVariant(field string, def *graph.EdgeTypeDef, dstType string) (*graph.EdgeTypeDef, error) {
	if dstType == "" {
		return def.Variants()[0], nil
	}
	if t, ok := sc.VertexType(dstType); ok {
		if variant, ok := def.Variant(t); ok {
			return variant, nil
		}
	}
	return nil, endpointTypeError(field, "destination", def, dstType, sc.destinationNames(def))
}

func (sc schemaCodec) destinationNames(def *graph.EdgeTypeDef) string {
	return sc.VertexTypeNames(graph.PeerTypes(def.Variants(), graph.Out))
}

func endpointTypeError(field, side string, def *graph.EdgeTypeDef, got, allowed string) error {
	if got == "" {
		return graph.Invalidf(field, allowed, "is missing")
	}
	return graph.Invalidf(field, allowed, "edge type %q does not accept %s type %q", def.Name, side, rpcerr.Truncate(got, 64))
}

// listKind selects the edges of a vertex.
type listKind struct {
	def  *graph.EdgeTypeDef
	dir  graph.Direction
	peer graph.VertexType // 0 selects all types
}

// listKindRequest is a message that names a listKind.
type listKindRequest interface {
	GetType() string
	GetDirection() pb.Direction
	GetPeerType() string
}

func (sc schemaCodec) decodeListKind(req listKindRequest) (k listKind, err error) {
	if k.dir, err = decodeDirection("direction", req.GetDirection()); err != nil {
		return k, err
	}
	if k.def, k.dir, err = sc.decodeDirectedType("type", req.GetType(), k.dir); err != nil {
		return k, err
	}
	if name := req.GetPeerType(); name != "" {
		allowed := slices.Compact(graph.PeerTypes(k.def.Variants(), k.dir))
		if k.peer, _ = sc.VertexType(name); !slices.Contains(allowed, k.peer) {
			return k, endpointTypeError("peer_type", "peer", k.def, name, sc.VertexTypeNames(allowed))
		}
	}
	return k, nil
}

// edgeList is a list as clients see it. It consists of one stored list per variant.
type edgeList struct {
	// ListKey has the lowest variant ID. Page tokens depend on it, and it does not change if
	// destination types are added or reordered.
	graph.ListKey
	peer     graph.VertexType // see listKind
	variants []*graph.EdgeTypeDef
}

// selectList returns a list of v, or an error for the field vertex.type if v cannot have it.
func (sc schemaCodec) selectList(v graph.Vertex, k listKind) (edgeList, error) {
	variants, err := sc.SelectVariants(k.def, v.Type, k.dir, k.peer)
	if err != nil {
		return edgeList{}, err
	}
	l := edgeList{ListKey: graph.ListKey{Vertex: v, Type: variants[0].ID, Dir: k.dir}, peer: k.peer, variants: variants}
	for _, def := range variants[1:] {
		l.Type = min(l.Type, def.ID)
	}
	return l, nil
}

// appendKeys appends the keys of the stored lists.
func (l *edgeList) appendKeys(keys []graph.ListKey) []graph.ListKey {
	for _, def := range l.variants {
		keys = append(keys, graph.ListKey{Vertex: l.Vertex, Type: def.ID, Dir: l.Dir})
	}
	return keys
}

// mergedTypes returns the value of graph.ListQuery.PeerTypes. It is set even for a single variant
// if the list can gain another one before the next page is read.
func (l *edgeList) mergedTypes() []graph.VertexType {
	if l.Dir == graph.In || l.peer != 0 || l.variants[0].Symmetric {
		return nil
	}
	return graph.PeerTypes(l.variants, l.Dir)
}

// countLists returns the number of edges of each list in a window, and a consistency token.
func (s *graphService) countLists(ctx context.Context, opts graph.ReadOptions, w graph.Window, lists ...edgeList) ([]uint64, string, error) {
	keys := make([]graph.ListKey, 0, len(lists)*len(lists[0].variants))
	for i := range lists {
		keys = lists[i].appendKeys(keys)
	}
	counts, tokens := make([]uint64, len(keys)), make([]string, 0, 1)
	for start := 0; start < len(keys); start += graph.MaxBatch {
		end := min(len(keys), start+graph.MaxBatch)
		token, err := s.backend.CountEdges(ctx, opts, keys[start:end], w, counts[start:end])
		if err != nil {
			return nil, "", readFields.rename(err)
		}
		tokens = append(tokens, token)
	}
	rest := counts
	for i := range lists {
		var sum uint64
		for range lists[i].variants {
			sum, rest = sum+rest[0], rest[1:]
		}
		counts[i] = sum
	}
	token, err := graph.MergeTokens(0, tokens) // The token of a read always names its timeline.
	return counts[:len(lists)], token, err
}
