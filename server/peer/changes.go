package peer

import (
	"context"
	"time"

	"github.com/lianadb/liana/graph"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// maxChangeWait limits a long poll of the change log.
const maxChangeWait = 10 * time.Second

func (c *calls) ChangeRows(ctx context.Context, req *peerv1.ChangeRowsRequest) (*peerv1.ChangeRowsResponse, error) {
	wait := time.Duration(min(req.GetWait(), uint64(maxChangeWait/time.Microsecond))) * time.Microsecond
	rows, err := c.local.ChangeRows(ctx, graph.ChangesRequest{Shard: req.GetShard(), After: req.GetPast(), Wait: wait})
	if err != nil {
		return nil, ToStatus(err)
	}
	out := &peerv1.ChangeRowsResponse{
		Timeline: rows.Timeline, Owners: mapSlice(rows.Owners, descriptorToProto), Floor: rows.Floor, Through: rows.Through, Rows: rows.Rows,
	}
	if rows.Origin != nil {
		out.Birth = &peerv1.Birth{Parent: rows.Origin.Parent, Base: rows.Origin.Base}
	}
	return out, nil
}

// ChangeRows implements router.Service.
func (c *Client) ChangeRows(ctx context.Context, want graph.ChangesRequest) (graph.ChangeRows, error) {
	res, err := callUnary(ctx, c, false, c.calls.ChangeRows, &peerv1.ChangeRowsRequest{
		Shard: want.Shard, Past: want.After, Wait: uint64(want.Wait.Microseconds()),
	})
	if err != nil {
		return graph.ChangeRows{}, err
	}
	out := graph.ChangeRows{
		Timeline: res.GetTimeline(), Owners: mapSlice(res.GetOwners(), descriptorFromProto), Floor: res.GetFloor(), Through: res.GetThrough(), Rows: res.GetRows(),
	}
	if b := res.GetBirth(); b != nil {
		out.Origin = &graph.SplitOrigin{Parent: b.GetParent(), Base: b.GetBase()}
	}
	return out, nil
}
