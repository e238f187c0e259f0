package query

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
)

// ViaQuery requests one page of the merged lists of the neighbors in another list. For example, it finds the newest
// posts of everyone whom a user follows.
type ViaQuery struct {
	Via   Via
	Types []DirectedType // the lists of each neighbor: 1 to MaxViaTypes

	// These fields apply to the merged lists.
	NeighborType graph.VertexType // 0 selects all types
	Label        string
	Window       graph.Window
	Order        graph.Order // NewestFirst or OldestFirst
	OmitProps    bool

	PageSize  int // 1 to graph.MaxPageSize, or 0 for graph.DefaultPageSize
	PageToken string
}

// Via selects the neighbors whose lists a ViaQuery merges.
type Via struct {
	List         graph.ListKey    // stands for all of its variants
	NeighborType graph.VertexType // 0 selects all types that can have one of the merged lists
	Label        string
	Limit        int // the newest edges of List to use: 1 to MaxViaNeighbors, or 0 for that
}

// DirectedType selects a list of a vertex. Type stands for all of its variants.
type DirectedType struct {
	Type graph.EdgeType
	Dir  graph.Direction
}

// Limits of a ViaQuery.
const (
	MaxViaNeighbors = graph.MaxPageSize
	MaxViaTypes     = 4
)

// ViaPage is one page of the result of a ViaQuery. Next is empty on the last page.
//
// An edge is returned exactly once if it keeps its time throughout pagination, and if Via selects the vertex of its
// list for every page.
type ViaPage struct {
	Edges []graph.MergedEdge
	Next  string
	Token *graph.Token
	// LimitReached is true if Via.Limit has left out neighbors.
	LimitReached bool
}

// A Merger reads one list, and merges many. Both the router and the store implement it.
type Merger interface {
	ListEdges(ctx context.Context, ro graph.ReadOptions, q graph.ListQuery) (graph.ListPage, error)
	MergeLists(ctx context.Context, ro graph.ReadOptions, q graph.MergeQuery) (graph.MergedEdges, *graph.Token, error)
}

var viaTokens = graph.PageTokenKind{
	Version: 4,
	Fields:  "vertex, via, edge type, neighbor type, direction, label, order or window",
}

// ListVia returns one page of the merged lists of a vertex's neighbors. All nodes must support
// graph.ListOptionsLevel.
func ListVia(
	ctx context.Context, meta *graph.Metadata, merger Merger, ro graph.ReadOptions, q ViaQuery,
) (ViaPage, error) {
	neighbors, merge, err := planVia(meta.Schema(), &q)
	if err != nil {
		return ViaPage{}, err
	}

	var firstToken *graph.Token
	if q.PageToken != "" {
		merge.From, firstToken, err = viaTokens.ParseMerged(meta.PageKey(), q.fingerprint(), q.PageToken)
		if err != nil {
			return ViaPage{}, err
		}

		// Later pages must be at least as fresh as the first.
		ro.Token = graph.MergeTokens(ro.Token, firstToken)
	}

	via, err := merger.ListEdges(ctx, ro, neighbors)
	if err != nil {
		return ViaPage{}, err
	}
	merge.Vertices = neighborsOf(&via, neighbors.NeighborTypes)

	merged, token, err := merger.MergeLists(ctx, ro, merge)
	if err != nil {
		return ViaPage{}, err
	}

	page := ViaPage{Edges: merged.Edges, Token: graph.MergeTokens(via.Token, token), LimitReached: via.Next != ""}
	if merged.More {
		last := &merged.Edges[len(merged.Edges)-1]
		page.Next = viaTokens.EncodeMerged(meta.PageKey(), q.fingerprint(), last, cmp.Or(firstToken, page.Token))
	}
	return page, nil
}

// neighborsOf returns the neighbors in a page. types must be the NeighborTypes of its query.
func neighborsOf(page *graph.ListPage, types []graph.VertexType) []graph.Vertex {
	neighbors := make([]graph.Vertex, len(page.Edges))
	for i := range page.Edges {
		neighbors[i] = graph.Vertex{Type: types[0], ID: page.Edges[i].Neighbor}
		if len(types) > 1 {
			neighbors[i].Type = page.NeighborTypes[i]
		}
	}
	return neighbors
}

// planVia validates and normalizes q. It returns the query for the neighbors, and the query that merges their lists,
// which still lacks its vertices and its start.
func planVia(s *graph.Schema, q *ViaQuery) (neighbors graph.ListQuery, merge graph.MergeQuery, err error) {
	if n := len(q.Types); n == 0 || n > MaxViaTypes {
		return neighbors, merge, graph.Invalidf("types", fmt.Sprintf("1 to %d", MaxViaTypes), "got %d edge types", n)
	}
	if err := graph.NormalizeLimit("via.limit", &q.Via.Limit, MaxViaNeighbors, MaxViaNeighbors); err != nil {
		return neighbors, merge, err
	}
	if err := graph.NormalizeLimit("page_size", &q.PageSize, graph.DefaultPageSize, graph.MaxPageSize); err != nil {
		return neighbors, merge, err
	}
	via, err := normalizeSide(s, &SetSide{List: q.Via.List, NeighborType: q.Via.NeighborType, Window: graph.AllTime()})
	if err != nil {
		return neighbors, merge, graph.PrefixField("via", err)
	}

	merge = graph.MergeQuery{
		Order:     q.Order,
		Window:    q.Window,
		Label:     q.Label,
		OmitProps: q.OmitProps,
		Limit:     q.PageSize,
	}
	for i, t := range q.Types {
		kinds, err := kindsOf(s, via.types, t, q.NeighborType)
		if err != nil {
			return neighbors, merge, err.WithField(fmt.Sprintf("types[%d]", i))
		}
		for _, kind := range kinds {
			if !slices.Contains(merge.Kinds, kind) {
				merge.Kinds = append(merge.Kinds, kind)
			}
		}
	}

	// A neighbor that can have none of the lists must not count toward the limit.
	hasNoList := func(t graph.VertexType) bool {
		return !slices.ContainsFunc(merge.Kinds, func(k graph.MergeKind) bool { return k.Vertex == t })
	}
	neighbors = graph.ListQuery{
		List:          via.list,
		NeighborTypes: slices.DeleteFunc(via.types, hasNoList),
		Label:         q.Via.Label,
		Window:        graph.AllTime(),
		PageSize:      q.Via.Limit,
		OmitProps:     true,
	}
	return neighbors, merge, merge.Validate()
}

// kindsOf returns the stored lists of type t that vertices of the given types have. It fails if there is none.
func kindsOf(
	s *graph.Schema, owners []graph.VertexType, t DirectedType, neighbor graph.VertexType,
) ([]graph.MergeKind, *graph.InvalidError) {
	def, ok := s.EdgeTypeByID(t.Type)
	if !ok {
		return nil, &graph.InvalidError{
			Limit: "an edge type declared in the schema",
			Msg:   fmt.Sprintf("unknown edge type %d", t.Type),
		}
	}
	if def.Symmetric {
		t.Dir = graph.Out
	}

	var kinds []graph.MergeKind
	for _, owner := range owners {
		for _, variant := range def.Select(owner, t.Dir, neighbor) {
			kinds = append(kinds, graph.MergeKind{Vertex: owner, Type: variant.ID, Dir: t.Dir})
		}
	}
	if len(kinds) > 0 {
		return kinds, nil
	}

	return nil, &graph.InvalidError{
		Limit: "an edge type and a direction that apply to " + s.VertexTypeNames(owners),
		Msg: fmt.Sprintf("via leads to vertices of type %s, which have no %q edges in direction %s",
			s.VertexTypeNames(owners), def.Name, t.Dir),
	}
}

// fingerprint hashes the fields of a normalized query that must not change between pages.
func (q *ViaQuery) fingerprint() uint64 {
	out := binary.BigEndian.AppendUint16(nil, uint16(q.Via.List.Vertex.Type))
	out = binary.BigEndian.AppendUint64(out, q.Via.List.Vertex.ID)
	out = binary.BigEndian.AppendUint16(out, uint16(q.Via.List.Type))
	out = binary.BigEndian.AppendUint16(out, uint16(q.Via.NeighborType))
	out = binary.BigEndian.AppendUint16(out, uint16(q.Via.Limit))
	out = append(out, byte(q.Via.List.Dir), byte(len(q.Via.Label)))
	out = append(out, q.Via.Label...)

	out = append(out, byte(q.Order), byte(len(q.Types)))
	for _, t := range q.Types {
		out = binary.BigEndian.AppendUint16(out, uint16(t.Type))
		out = append(out, byte(t.Dir))
	}
	out = binary.BigEndian.AppendUint16(out, uint16(q.NeighborType))
	out = binary.BigEndian.AppendUint64(out, uint64(q.Window.Since))
	out = binary.BigEndian.AppendUint64(out, uint64(q.Window.Until))

	sum := sha256.Sum256(append(out, q.Label...))
	return binary.BigEndian.Uint64(sum[:])
}
