package client

import (
	"context"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// Via selects the neighbors whose lists ListEdgesVia merges.
type Via struct {
	// Edges is the list that leads to the neighbors.
	Edges ListKind
	// Limit is the maximum number of neighbors, up to 10,000, which is the default. Those with the newest edges are
	// used.
	Limit int
	// ExtraTypes names up to 3 further edge types whose lists are merged, with the same direction and filters.
	ExtraTypes []string
}

// ViaPage is one page of merged lists.
type ViaPage struct {
	Edges []Edge
	// Next is the token for the next page. It is empty after the last page.
	Next string
	// LimitReached is true if Via.Limit has left out some neighbors, so that the page may lack edges.
	LimitReached bool
}

// ListEdgesVia returns one page of the merged lists of a vertex's neighbors, ordered by time. via selects the
// neighbors of list.Vertex, and the other fields of list describe their lists. This call reads a timeline:
//
//	c.ListEdgesVia(ctx, me.Out("published"), client.Via{Edges: client.Out("follow")}, client.Page{Size: 50})
//
// It does not support Page.Skip, Page.IncludeHidden or an order by ID.
func (c *Client) ListEdgesVia(ctx context.Context, list List, via Via, page Page) (ViaPage, error) {
	req := listRequest(list, page)
	req.Via = &pb.Via{
		Type:         via.Edges.Type,
		Direction:    direction(via.Edges.Incoming),
		NeighborType: via.Edges.NeighborType,
		Label:        via.Edges.Label,
		Limit:        toInt32(via.Limit),
		ExtraTypes:   via.ExtraTypes,
	}

	resp, err := read(ctx, c, c.graph.ListEdges, req, &req.Consistency)
	return ViaPage{convert(resp.GetEdges(), fromEdge), resp.GetNextPageToken(), resp.GetViaLimitReached()}, err
}
