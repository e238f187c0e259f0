package peer

import (
	"context"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/timeline"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// maxChangeWait limits a long poll of the change log.
const maxChangeWait = 10 * time.Second

// serveControl executes a request of class CONTROL.
func serveControl(ctx context.Context, local Local, req *peerv1.Request) (*peerv1.Response, error) {
	switch body := req.GetBody().(type) {
	case *peerv1.Request_ChangeRows:
		r := body.ChangeRows
		wait := durationFromMicros(r.GetWait(), maxChangeWait)
		rows, err := local.ChangeRows(ctx, graph.ChangesRequest{
			Shard: r.GetShard(),
			After: graph.Position(r.GetAfter()),
			Wait:  wait,
			Tick:  r.GetTick(),
		})

		out := &peerv1.ChangeRowsResponse{
			Owners:    mapSlice(rows.Owners, descriptorToProto),
			Floor:     uint64(rows.Trimmed),
			FloorTime: rows.TrimmedTime,
			Through:   uint64(rows.Through),
			Rows:      rows.Rows,
			Time:      rows.Time,
			History:   []byte(rows.History),
		}
		if rows.Origin != nil {
			out.Origin = &peerv1.SplitOrigin{Parent: rows.Origin.Parent, Base: uint64(rows.Origin.Base)}
		}
		return &peerv1.Response{ChangeRows: out}, err

	case *peerv1.Request_LastChanges:
		r := body.LastChanges
		positions := make([]graph.Position, len(r.GetSlots()))
		ro, err := readOptionsFromProto(req.GetOptions())
		if err != nil {
			return nil, err
		}

		head, err := local.LastChanges(ctx, ro, r.GetShard(), mapSlice(r.GetSlots(), slotFromProto), positions)
		return &peerv1.Response{LastChanges: &peerv1.LastChangesResponse{
			Head:          uint64(head.Position),
			SchemaVersion: head.SchemaVersion,
			Positions:     convertAll[uint64](positions),
		}}, err

	case *peerv1.Request_GetVertexStates:
		types := body.GetVertexStates.GetVertexTypes()
		ids := body.GetVertexStates.GetVertexIds()
		if len(types) != len(ids) {
			return nil, fmt.Errorf("malformed request: %d vertex types for %d IDs, want one type per ID",
				len(types), len(ids))
		}

		vs := make([]graph.Vertex, len(ids))
		states := make([]graph.VertexState, len(ids))
		for i := range vs {
			vs[i] = graph.Vertex{Type: graph.VertexType(types[i]), ID: ids[i]}
		}

		marks, err := local.VertexStates(ctx, vs, body.GetVertexStates.GetWantMarks(), states)
		result := &peerv1.GetVertexStatesResponse{
			States: convertAll[byte](states),
			Marks: mapSlice(marks, func(m graph.ShardMarks) *peerv1.ShardMarks {
				return &peerv1.ShardMarks{Shard: m.Shard, Filter: m.Filter}
			}),
		}
		return &peerv1.Response{VertexStates: result}, err

	case *peerv1.Request_MayLoseData:
		next, err := graph.DecodeSchema(body.MayLoseData.GetSchema())
		if err != nil {
			return nil, err
		}
		mayLose, err := local.ShardMayLoseData(ctx, descriptorFromProto(body.MayLoseData.GetShard()), next)
		return &peerv1.Response{LosesNoData: !mayLose}, err

	case *peerv1.Request_GetShardJobs:
		jobs, err := local.ShardJobs(ctx, body.GetShardJobs.GetShard())
		return &peerv1.Response{ShardJobs: &peerv1.GetShardJobsResponse{
			Vertices:      mapSlice(jobs.Vertices, vertexJobToProto),
			PurgedVersion: jobs.Purge.Version,
			PurgeDone:     jobs.Purge.Done,
			LoadingTypes:  convertAll[uint32](jobs.Loading),
			Backfills: mapSlice(jobs.Backfills, func(b graph.Backfill) *peerv1.Backfill {
				return &peerv1.Backfill{VertexType: uint32(b.Vertex), Metric: uint32(b.Metric), Done: b.Done}
			}),
		}}, err
	}

	return nil, errUnsupportedRequest
}

func (c *Client) control(ctx context.Context, req *peerv1.Request) (*peerv1.Response, error) {
	req.Class = peerv1.Request_CONTROL
	return c.call(ctx, false, req)
}

// ChangeRows implements router.Service.
func (c *Client) ChangeRows(ctx context.Context, q graph.ChangesRequest) (graph.ChangeRows, error) {
	req := &peerv1.ChangeRowsRequest{
		Shard: q.Shard,
		After: uint64(q.After),
		Wait:  uint64(q.Wait.Microseconds()),
		Tick:  q.Tick,
	}
	res, err := c.control(ctx, &peerv1.Request{Body: &peerv1.Request_ChangeRows{ChangeRows: req}})
	if err != nil {
		return graph.ChangeRows{}, err
	}

	rows := res.GetChangeRows()
	out := graph.ChangeRows{
		Owners:      mapSlice(rows.GetOwners(), descriptorFromProto),
		Trimmed:     graph.Position(rows.GetFloor()),
		Through:     graph.Position(rows.GetThrough()),
		Rows:        rows.GetRows(),
		TrimmedTime: rows.GetFloorTime(),
		Time:        rows.GetTime(),
		History:     timeline.History(rows.GetHistory()),
	}
	if b := rows.GetOrigin(); b != nil {
		out.Origin = &graph.SplitOrigin{Parent: b.GetParent(), Base: graph.Position(b.GetBase())}
	}
	return out, nil
}

// LastChanges implements router.Service.
func (c *Client) LastChanges(
	ctx context.Context, ro graph.ReadOptions, shard uint32, slots []graph.Slot, at []graph.Position,
) (graph.ShardHead, error) {
	req := &peerv1.LastChangesRequest{
		Shard: shard,
		Slots: convertAll[uint32](slots),
	}
	res, err := c.callUnbatched(ctx, false,
		&peerv1.Request{
			Class:   peerv1.Request_CONTROL,
			Options: readOptionsToProto(ro),
			Body:    &peerv1.Request_LastChanges{LastChanges: req},
		})
	if err != nil {
		return graph.ShardHead{}, err
	}

	last := res.GetLastChanges()
	copy(at, convertAll[graph.Position](last.GetPositions()))
	head := graph.ShardHead{
		Position:      graph.Position(last.GetHead()),
		SchemaVersion: last.GetSchemaVersion(),
	}
	return head, c.checkLen(len(last.GetPositions()), len(slots))
}

// VertexStates implements router.Service.
func (c *Client) VertexStates(
	ctx context.Context, vs []graph.Vertex, wantMarks []uint32, states []graph.VertexState,
) ([]graph.ShardMarks, error) {
	req := &peerv1.GetVertexStatesRequest{WantMarks: wantMarks}
	for _, v := range vs {
		req.VertexTypes, req.VertexIds = append(req.VertexTypes, uint32(v.Type)), append(req.VertexIds, v.ID)
	}

	res, err := c.control(ctx, &peerv1.Request{Body: &peerv1.Request_GetVertexStates{GetVertexStates: req}})
	if err != nil {
		return nil, err
	}
	result := res.GetVertexStates()
	if err := c.checkLen(len(result.GetStates()), len(vs)); err != nil {
		return nil, err
	}

	for i, s := range result.GetStates() {
		states[i] = graph.VertexState(s)
	}
	return mapSlice(result.GetMarks(), func(m *peerv1.ShardMarks) graph.ShardMarks {
		return graph.ShardMarks{Shard: m.GetShard(), Filter: m.GetFilter()}
	}), nil
}

// ShardMayLoseData implements router.Service.
func (c *Client) ShardMayLoseData(ctx context.Context, shard graph.ShardDescriptor, next *graph.Schema) (bool, error) {
	req := &peerv1.MayLoseDataRequest{Shard: descriptorToProto(shard), Schema: next.Encode()}
	res, err := c.control(ctx, &peerv1.Request{Body: &peerv1.Request_MayLoseData{MayLoseData: req}})
	return !res.GetLosesNoData(), err
}

// ShardJobs implements router.Service.
func (c *Client) ShardJobs(ctx context.Context, shard uint32) (graph.ShardJobs, error) {
	req := &peerv1.GetShardJobsRequest{Shard: shard}
	res, err := c.control(ctx, &peerv1.Request{Body: &peerv1.Request_GetShardJobs{GetShardJobs: req}})
	if err != nil {
		return graph.ShardJobs{}, err
	}

	jobs := res.GetShardJobs()
	return graph.ShardJobs{
		Vertices: mapSlice(jobs.GetVertices(), vertexJobFromProto),
		Purge:    graph.PurgeProgress{Version: jobs.GetPurgedVersion(), Done: jobs.GetPurgeDone()},
		Loading:  convertAll[graph.EdgeType](jobs.GetLoadingTypes()),
		Backfills: mapSlice(jobs.GetBackfills(), func(b *peerv1.Backfill) graph.Backfill {
			return graph.Backfill{
				Vertex: graph.VertexType(b.GetVertexType()),
				Metric: graph.Metric(b.GetMetric()),
				Done:   b.GetDone(),
			}
		}),
	}, nil
}
