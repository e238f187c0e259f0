package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// listEdgesVia merges the lists of a vertex's neighbors, and checks the edges of each neighbor.
func (c *systemClient) listEdgesVia() error {
	via, l := c.drawList(), c.drawList()
	for !slices.Contains(c.model.schema.neighborTypes(via), l.vertex().kind) {
		via, l = c.drawList(), c.drawList()
	}

	v, k := via.selector(), l.selector()
	req := &pb.ListEdgesRequest{
		Vertex:       via.vertex().ref(),
		Via:          &pb.Via{Type: v.Type, Direction: v.Direction, NeighborType: v.NeighborType},
		Type:         k.Type,
		Direction:    k.Direction,
		NeighborType: k.NeighborType,
		Window:       c.drawWindow(),
		PageSize:     10 * onePage,
	}
	return c.read(req, func(ctx context.Context, d *daemon, v modelView) error {
		req.Consistency = v.consistency
		resp, err := d.graph.ListEdges(ctx, req)
		if err != nil {
			return err
		}
		if !slices.IsSortedFunc(resp.Edges, func(a, b *pb.Edge) int { return int(b.GetTime() - a.GetTime()) }) {
			return fmt.Errorf("%v via %v is not newest first: %v", l, via, resp.Edges)
		}

		peers := map[vertexName][]vertexName{} // by the vertex whose list has them
		for _, e := range resp.Edges {
			owner, peer := vertexOf(e.GetSrc()), vertexOf(e.GetDst())
			if l.in {
				owner, peer = peer, owner
			}
			peers[owner] = append(peers[owner], peer)
		}

		// A neighbor that the read may have missed contributes either all of its edges or none.
		neighbors := v.peers(via, nil)
		for _, owner := range neighbors.may {
			if got := peers[owner]; len(got) > 0 || slices.Contains(neighbors.must, owner) {
				err = errors.Join(err, v.neighborsAt(owner, l, req.Window).check(owner, got))
			}
			delete(peers, owner)
		}
		if len(peers) > 0 {
			return fmt.Errorf("%v via %v has the edges of other vertices: %v", l, via, peers)
		}
		return err
	})
}
