package api

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/timeline"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/backend"
)

type changeLogReader interface {
	ChangeRows(ctx context.Context, req graph.ChangesRequest) (graph.ChangeRows, error)
}

// backupService implements liana.tools.v1.Backup.
type backupService struct {
	toolsv1.UnimplementedBackupServer
	backup      backend.Backup
	cluster     backend.Cluster
	logs        changeLogReader
	jobs        vertexJobRunner
	schemas     schemaSyncer
	changes     *changeService
	schema      schemaFunc
	owners      func() graph.Owners
	encodedKeys func() []byte
	clusterID   string
	epoch       epoch.Epoch
}

func (s *backupService) BeginBackup(
	ctx context.Context, _ *toolsv1.BeginBackupRequest,
) (*toolsv1.BeginBackupResponse, error) {
	resp, err := s.backup.BeginBackup(ctx)
	if err != nil {
		return nil, err
	}
	resp.Epoch = s.epoch.String()
	resp.RestoredFrom, resp.RestoredAt = s.schema().RestoredFrom, s.schema().RestoredAt
	resp.Keys = s.encodedKeys()
	return resp, nil
}

func (s *backupService) ReadBackup(
	ctx context.Context, req *toolsv1.ReadBackupRequest,
) (*toolsv1.ReadBackupResponse, error) {
	return s.backup.ReadBackup(ctx, req)
}

func (s *backupService) RenewBackupLease(
	ctx context.Context, req *toolsv1.RenewBackupLeaseRequest,
) (*toolsv1.RenewBackupLeaseResponse, error) {
	return &toolsv1.RenewBackupLeaseResponse{}, s.backup.RenewBackupLease(ctx, req)
}

func (s *backupService) RecordBackup(
	ctx context.Context, req *toolsv1.RecordBackupRequest,
) (*toolsv1.RecordBackupResponse, error) {
	start := req.GetArchiveStart()
	end := req.GetArchiveTime()
	problem := req.GetProblem()
	isReport := start != 0 || end != 0 || problem != ""
	resp := &toolsv1.RecordBackupResponse{Keys: s.encodedKeys(), ClusterId: s.clusterID}

	switch {
	case isReport && req.GetRetire():
		return nil, graph.Invalidf("retire", "no other field", "is combined with a report")
	case isReport || req.GetRetire():
		return resp, s.cluster.RecordArchive(ctx, start, end, problem)
	}
	return resp, s.cluster.RecordBackup(ctx)
}

const maxChangeLogDelay = time.Minute

func (s *backupService) ReadChangeLogs(
	req *toolsv1.ReadChangeLogsRequest, stream grpc.ServerStreamingServer[toolsv1.ReadChangeLogsResponse],
) error {
	delay := time.Duration(req.GetDelayMs()) * time.Millisecond
	if delay > maxChangeLogDelay {
		return graph.Invalidf("delay_ms", "at most 60000", "is %d", req.GetDelayMs())
	}

	var cursors []changelog.Cursor
	for _, p := range req.GetPositions() {
		cursors = append(cursors, changelog.Cursor{ // NewRound rejects graph.NumSlots.
			First:    graph.Slot(min(p.FirstSlot, graph.NumSlots)),
			Last:     graph.Slot(min(p.LastSlot, graph.NumSlots)),
			After:    graph.Position(p.Position),
			Timeline: timeline.ID(p.Timeline),
		})
	}
	round, err := changelog.NewRound(s.logs.ChangeRows, s.owners(), cursors)
	if err != nil {
		return err
	}

	respond := func(rows [][]byte) *toolsv1.ReadChangeLogsResponse {
		resp := &toolsv1.ReadChangeLogsResponse{
			ClusterId: s.clusterID,
			Level:     s.cluster.FeatureLevel(),
			Time:      round.Time,
			Gap:       round.Gap,
			Diverged:  round.Diverged,
			Rows:      rows,
			Epoch:     s.epoch.String(),
		}
		resp.RestoredFrom = s.schema().RestoredFrom
		for _, c := range round.Cursors {
			resp.Positions = append(resp.Positions, &toolsv1.ChangeLogPosition{
				FirstSlot: uint32(c.First),
				LastSlot:  uint32(c.Last),
				Position:  uint64(c.After),
				Timeline:  uint32(c.Timeline),
			})
		}
		return resp
	}

	if err := round.Begin(stream.Context(), delay); err != nil {
		return err
	}

	first := respond(nil)
	for _, c := range round.Cursors {
		first.Histories = append(first.Histories, []byte(round.History(&c)))
	}
	if err := stream.Send(first); err != nil {
		return err
	}

	return round.Read(stream.Context(), func(rows [][]byte) error { return stream.Send(respond(rows)) })
}

func (s *backupService) DecodeChanges(
	req *toolsv1.DecodeChangesRequest, stream grpc.ServerStreamingServer[pb.WatchResponse],
) error {
	rows := &graph.ChangeRows{Rows: req.GetRows()}
	if size := rows.Size(); size == 0 || size > 2*graph.MaxChangeBytes {
		return graph.Invalidf("rows", "1 byte to 256 KiB", "got %d bytes", size)
	}
	return s.changes.watch(req.GetFilter(), rows, stream)
}
