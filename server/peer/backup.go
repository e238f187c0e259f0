package peer

import (
	"context"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/timeline"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// BackupSource pins and reads backup snapshots on one node.
type BackupSource interface {
	PauseWrites(ctx context.Context, backup uint64, d time.Duration) error
	PinSnapshot(ctx context.Context, name snapshot.ID) (snapshot.Info, error)
	KeepSnapshots(ctx context.Context, backup uint64, keep bool) error
	ReadSnapshot(ctx context.Context, name snapshot.ID, after []byte, known backup.Digest) (snapshot.Block, error)
	ReadExport(
		ctx context.Context, name snapshot.ID, q snapshot.ExportQuery, from snapshot.ExportCursor,
	) (snapshot.ExportPage, error)
}

var _ BackupSource = (*Client)(nil)

// backupServer implements the Backup service.
type backupServer struct {
	peerv1.UnimplementedBackupServer
	local BackupSource
}

func (k *backupServer) PauseWrites(
	ctx context.Context, req *peerv1.PauseWritesRequest,
) (*peerv1.PauseWritesResponse, error) {
	err := k.local.PauseWrites(ctx, req.GetBackup(), time.Duration(req.GetMilliseconds())*time.Millisecond)
	return &peerv1.PauseWritesResponse{}, err
}

func (k *backupServer) PinSnapshot(
	ctx context.Context, req *peerv1.PinSnapshotRequest,
) (*peerv1.PinSnapshotResponse, error) {
	f, err := k.local.PinSnapshot(ctx, snapshot.ID{Backup: req.GetBackup(), Shard: req.GetShard()})
	if err != nil {
		return nil, err
	}
	return &peerv1.PinSnapshotResponse{
		Owners:        mapSlice(f.Owners, descriptorToProto),
		Position:      uint64(f.Position),
		History:       []byte(f.History),
		Time:          f.Time,
		Sent:          convertValues[uint64](f.Queued),
		Trimmed:       convertValues[uint64](f.Trimmed),
		Received:      convertValues[uint64](f.Received),
		SchemaVersion: f.Schema,
		Backfilling:   f.Backfilling,
	}, nil
}

func (k *backupServer) RetainSnapshots(
	ctx context.Context, req *peerv1.RetainSnapshotsRequest,
) (*peerv1.RetainSnapshotsResponse, error) {
	return &peerv1.RetainSnapshotsResponse{}, k.local.KeepSnapshots(ctx, req.GetBackup(), req.GetKeep())
}

func (k *backupServer) ReadSnapshot(
	ctx context.Context, req *peerv1.ReadSnapshotRequest,
) (*peerv1.ReadSnapshotResponse, error) {
	var known backup.Digest
	copy(known[:], req.GetKnownDigest())
	b, err := k.local.ReadSnapshot(ctx, snapshot.ID{Backup: req.GetBackup(), Shard: req.GetShard()},
		req.GetAfter(), known)
	return &peerv1.ReadSnapshotResponse{
		Rows:    uint32(b.Rows),
		Bytes:   uint32(b.Bytes),
		Last:    b.Last,
		Digest:  b.Digest[:],
		Content: b.Content,
	}, err
}

func (k *backupServer) ReadExport(
	ctx context.Context, req *peerv1.ReadExportRequest,
) (*peerv1.ReadExportResponse, error) {
	q := snapshot.ExportQuery{
		Vertices: graph.VertexType(req.GetVertexType()),
		Labeled:  mapSlice(req.GetLabeled(), exportedValueFromProto),
		Counters: req.GetCounters(),
		Edges:    graph.EdgeType(req.GetEdgeType()),
		Hidden:   req.GetHidden(),
		Owner:    graph.Vertex{Type: graph.VertexType(req.GetOwnerType()), ID: req.GetOwnerId()},
		Stubs:    mapSlice(req.GetStubs(), stubFromProto),

		WithHiddenEdges: req.GetWithHiddenEdges(),
	}
	x, err := k.local.ReadExport(ctx, snapshot.ID{Backup: req.GetBackup(), Shard: req.GetShard()}, q,
		snapshot.ExportCursor{Row: req.GetRow(), Neighbor: req.GetNeighbor()})
	if err != nil {
		return nil, err
	}

	return &peerv1.ReadExportResponse{
		Edges: mapSlice(x.Edges, exportedEdgeToProto),
		Counters: mapSlice(x.Counters, func(c graph.CounterValue) *peerv1.ExportedCounter {
			return &peerv1.ExportedCounter{Counter: counterRefToProto(c.Counter), Value: counterValueToProto(c)}
		}),
		Values:   mapSlice(x.Values, exportedValueToProto),
		Hidden:   mapSlice(x.Hidden, vertexJobToProto),
		Stubs:    mapSlice(x.Stubs, stubToProto),
		Row:      x.Next.Row,
		Neighbor: x.Next.Neighbor,
		Done:     x.Done,

		HiddenEdges:     mapSlice(x.HiddenEdges, exportedEdgeToProto),
		WithHiddenEdges: q.WithHiddenEdges,
	}, nil
}

func exportedEdgeToProto(e snapshot.ExportedEdge) *peerv1.ExportedEdge {
	return &peerv1.ExportedEdge{Type: uint32(e.Type), Src: e.Src, Dst: e.Dst, Time: e.Time, Properties: e.Props}
}

func exportedEdgeFromProto(e *peerv1.ExportedEdge) snapshot.ExportedEdge {
	return snapshot.ExportedEdge{
		Type:  graph.EdgeType(e.GetType()),
		Src:   e.GetSrc(),
		Dst:   e.GetDst(),
		Time:  e.GetTime(),
		Props: e.GetProperties(),
	}
}

func stubToProto(s snapshot.Stub) *peerv1.EdgeStub {
	return &peerv1.EdgeStub{SrcType: uint32(s.Src.Type), Src: s.Src.ID, Type: uint32(s.Type), Dst: s.Dst}
}

func stubFromProto(s *peerv1.EdgeStub) snapshot.Stub {
	return snapshot.Stub{
		Src:  graph.Vertex{Type: graph.VertexType(s.GetSrcType()), ID: s.GetSrc()},
		Type: graph.EdgeType(s.GetType()),
		Dst:  s.GetDst(),
	}
}

func exportedValueToProto(v snapshot.ExportedValue) *peerv1.ExportedValue {
	return &peerv1.ExportedValue{
		Id:        v.ID,
		EdgeType:  uint32(v.Type),
		Direction: uint32(v.Dir),
		Metric:    uint32(v.Metric),
		Label:     v.Label,
		Value:     v.Value,
	}
}

func exportedValueFromProto(v *peerv1.ExportedValue) snapshot.ExportedValue {
	return snapshot.ExportedValue{
		ID:     v.GetId(),
		Type:   graph.EdgeType(v.GetEdgeType()),
		Dir:    graph.Direction(v.GetDirection()),
		Metric: graph.Metric(v.GetMetric()),
		Label:  v.GetLabel(),
		Value:  v.GetValue(),
	}
}

// PauseWrites implements BackupSource.
func (c *Client) PauseWrites(ctx context.Context, backup uint64, d time.Duration) error {
	_, err := callUnary(ctx, c, false, c.backup.PauseWrites,
		&peerv1.PauseWritesRequest{Backup: backup, Milliseconds: uint32(d.Milliseconds())})
	return err
}

// PinSnapshot implements BackupSource.
func (c *Client) PinSnapshot(ctx context.Context, name snapshot.ID) (snapshot.Info, error) {
	r, err := callUnary(ctx, c, false, c.backup.PinSnapshot,
		&peerv1.PinSnapshotRequest{Backup: name.Backup, Shard: name.Shard})
	return snapshot.Info{
		Owners:      mapSlice(r.GetOwners(), descriptorFromProto),
		Position:    graph.Position(r.GetPosition()),
		History:     timeline.History(r.GetHistory()),
		Time:        r.GetTime(),
		Queued:      convertValues[graph.Position](r.GetSent()),
		Trimmed:     convertValues[graph.Position](r.GetTrimmed()),
		Received:    convertValues[graph.Position](r.GetReceived()),
		Schema:      r.GetSchemaVersion(),
		Backfilling: r.GetBackfilling(),
	}, err
}

// KeepSnapshots implements BackupSource.
func (c *Client) KeepSnapshots(ctx context.Context, backup uint64, keep bool) error {
	_, err := callUnary(ctx, c, false, c.backup.RetainSnapshots,
		&peerv1.RetainSnapshotsRequest{Backup: backup, Keep: keep})
	return err
}

// ReadSnapshot implements BackupSource.
func (c *Client) ReadSnapshot(
	ctx context.Context, name snapshot.ID, after []byte, known backup.Digest,
) (snapshot.Block, error) {
	r, err := callUnary(ctx, c, false, c.backup.ReadSnapshot,
		&peerv1.ReadSnapshotRequest{Backup: name.Backup, Shard: name.Shard, After: after, KnownDigest: known[:]})
	b := snapshot.Block{Rows: int(r.GetRows()), Bytes: int(r.GetBytes()), Last: r.GetLast(), Content: r.GetContent()}
	copy(b.Digest[:], r.GetDigest())
	return b, err
}

// ReadExport implements BackupSource.
func (c *Client) ReadExport(
	ctx context.Context, name snapshot.ID, q snapshot.ExportQuery, from snapshot.ExportCursor,
) (snapshot.ExportPage, error) {
	r, err := callUnary(ctx, c, false, c.backup.ReadExport, &peerv1.ReadExportRequest{
		Backup:     name.Backup,
		Shard:      name.Shard,
		VertexType: uint32(q.Vertices),
		Labeled:    mapSlice(q.Labeled, exportedValueToProto),
		Counters:   q.Counters,
		EdgeType:   uint32(q.Edges),
		Hidden:     q.Hidden,
		OwnerType:  uint32(q.Owner.Type),
		OwnerId:    q.Owner.ID,
		Stubs:      mapSlice(q.Stubs, stubToProto),
		Row:        from.Row,
		Neighbor:   from.Neighbor,

		WithHiddenEdges: q.WithHiddenEdges,
	})
	if err == nil && r.GetWithHiddenEdges() != q.WithHiddenEdges {
		return snapshot.ExportPage{}, graph.Invalidf("include_hidden", "",
			"a node has an older release, which cannot export hidden edges; upgrade all nodes, or omit those edges")
	}

	return snapshot.ExportPage{
		Edges:  mapSlice(r.GetEdges(), exportedEdgeFromProto),
		Values: mapSlice(r.GetValues(), exportedValueFromProto),
		Hidden: mapSlice(r.GetHidden(), vertexJobFromProto),
		Stubs:  mapSlice(r.GetStubs(), stubFromProto),
		Counters: mapSlice(r.GetCounters(), func(e *peerv1.ExportedCounter) graph.CounterValue {
			v := e.GetValue()
			return graph.CounterValue{
				Counter:  counterRefFromProto(e.GetCounter()),
				Value:    v.GetValue(),
				Exists:   v.GetExists(),
				ExpireAt: v.GetExpireAt(),
			}
		}),
		Next: snapshot.ExportCursor{Row: r.GetRow(), Neighbor: r.GetNeighbor()},
		Done: r.GetDone(),

		HiddenEdges: mapSlice(r.GetHiddenEdges(), exportedEdgeFromProto),
	}, err
}
