package api

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv/wait"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/internal/backend"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

type replicaInspector interface {
	Status() []replica.Status
	// Check verifies the data on this node. Calls to progress are never concurrent.
	Check(ctx context.Context, progress func(check.Progress)) (check.Report, error)
}

// adminService implements liana.v1.Admin.
type adminService struct {
	pb.UnimplementedAdminServer
	schema  schemaFunc
	ids     idCodec
	backend replicaInspector
	schemas schemaSyncer
	node    Node
	now     func() time.Time // returns the cluster time
	cluster backend.Cluster
	backup  backend.Backup
	// scans is a semaphore for consistency checks and exports, each of which reads all data.
	scans chan struct{}
}

// maxScans limits concurrent full scans of the data. A limit of two lets an export and a
// consistency check run at the same time.
const maxScans = 2

func (s *adminService) GetStatus(ctx context.Context, _ *pb.GetStatusRequest) (*pb.GetStatusResponse, error) {
	_, polled := s.cluster.Overview(ctx)
	report := health.Evaluate(s.node.Health(), polled)
	resp := &pb.GetStatusResponse{
		Version:   s.node.Version,
		ClusterId: s.node.ClusterID,
		NodeId:    s.node.ID,
		Health:    report.Proto(),
	}

	schema := s.schema()
	for _, st := range s.backend.Status() {
		resp.Shards = append(resp.Shards, &pb.ShardStatus{
			Id:            st.ID,
			FirstSlot:     uint32(st.FirstSlot),
			LastSlot:      uint32(st.LastSlot),
			Leader:        st.Leader,
			Applied:       st.Applied,
			Position:      uint64(st.Position),
			OutboxPending: st.OutboxPending,
			Fault:         rpcerr.FirstLine(st.Fault),
			Backfills:     encodeBackfills(schema, st.Backfills),
			Health:        report.ShardState(st.ID).String(),
		})
	}
	return resp, nil
}

func encodeBackfills(s *graph.Schema, all []graph.Backfill) (out []*pb.Backfill) {
	for _, b := range all {
		name := strconv.Itoa(int(b.Metric))
		if def, ok := s.MetricByID(b.Vertex, b.Metric); ok {
			name = def.Name
		}
		out = append(out, &pb.Backfill{VertexType: s.VertexTypeName(b.Vertex), Metric: name, Done: b.Done})
	}
	return out
}

func (s *adminService) startScan() (end func(), err error) {
	select {
	case s.scans <- struct{}{}:
		return func() { <-s.scans }, nil
	default:
		return nil, rpcerr.ErrTooManyScans
	}
}

// maxFindings limits how many problems a CheckResponse lists.
const maxFindings = 1000

func (s *adminService) Check(req *pb.CheckRequest, stream grpc.ServerStreamingServer[pb.CheckResponse]) error {
	runCheck := s.backend.Check
	if req.GetCluster() || req.GetRepair() {
		runCheck = func(ctx context.Context, progress func(check.Progress)) (check.Report, error) {
			return s.cluster.Check(ctx, req.GetRepair(), progress)
		}
	}

	end, err := s.startScan()
	if err != nil {
		return err
	}
	defer end()

	ctx := stream.Context()
	report, err := sendProgressDuring(stream, runCheck)
	if err != nil {
		return err
	}

	report.ResolveStringIDs(s.schema(), func(vertices []graph.Vertex) []string {
		// Ignore the error. If a string ID cannot be looked up, for example because a shard is
		// unavailable, the report shows the internal numeric ID and is still useful.
		texts, _ := s.ids.dict.Strings(ctx, vertices)
		return texts
	})

	return stream.Send(&pb.CheckResponse{
		Lists:          report.Lists,
		Edges:          report.Edges,
		ListsTotal:     report.Lists,
		Counters:       report.Counters,
		Skipped:        report.Skipped,
		Findings:       encodeFindings(report.Findings),
		Faults:         report.Faults,
		Done:           true,
		Repaired:       encodeFindings(report.Repaired),
		RepairedFaults: report.RepairedFaults,
	})
}

// checkHeartbeat is the longest silence of a check. Most of its steps have no progress to report.
const checkHeartbeat = 5 * time.Second

// sendProgressDuring runs a check, and sends its latest progress whenever that changes and at each heartbeat.
func sendProgressDuring(
	stream grpc.ServerStreamingServer[pb.CheckResponse],
	runCheck func(context.Context, func(check.Progress)) (check.Report, error),
) (check.Report, error) {
	ctx, cancel := context.WithCancelCause(stream.Context())
	var heartbeats sync.WaitGroup
	defer heartbeats.Wait()
	defer cancel(nil)

	var mu wait.Mutex
	var last check.Progress
	send := func(p check.Progress) {
		mu.Lock()
		defer mu.Unlock()

		// A progress has either a step or numbers.
		last.Step = cmp.Or(p.Step, last.Step)
		if p.Lists > 0 {
			last.Lists, last.Edges, last.ListsTotal = p.Lists, p.Edges, p.ListsTotal
		}

		resp := &pb.CheckResponse{Lists: last.Lists, Edges: last.Edges, ListsTotal: last.ListsTotal, Step: last.Step}
		if err := stream.Send(resp); err != nil {
			cancel(err)
		}
	}

	heartbeats.Go(func() {
		for wait.Sleep(ctx, checkHeartbeat) == nil {
			send(check.Progress{})
		}
	})

	report, err := runCheck(ctx, send)
	if err != nil && ctx.Err() != nil {
		return report, context.Cause(ctx)
	}
	return report, err
}

func encodeFindings(all []string) []string {
	out := slices.Clone(all[:min(len(all), maxFindings)])
	for i := range out {
		out[i] = rpcerr.Truncate(out[i], 1024)
	}
	return out
}
