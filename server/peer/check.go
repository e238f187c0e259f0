package peer

import (
	"context"
	"errors"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/kv/wait"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// Checker runs consistency checks on the replicas of one node.
type Checker interface {
	Check(ctx context.Context, progress func(check.Progress)) (check.Report, error)
	CheckShard(ctx context.Context, shard uint32) (check.Report, error)
	Checksum(ctx context.Context, shard uint32, checkpoint uint64) (check.Checksum, error)
	check.Source
	MarkCorrupt(ctx context.Context, shard uint32, reason string) error
}

var _ Checker = (*Client)(nil)

// backgroundKey is the metadata key that marks a call as throttled background work.
const backgroundKey = "liana-background"

// sendPriority adds backgroundKey to the outgoing metadata if ctx belongs to background work.
func (c *Client) sendPriority(ctx context.Context) context.Context {
	if wait.IsBackground(ctx) {
		return metadata.AppendToOutgoingContext(ctx, backgroundKey, "1")
	}
	return ctx
}

// checkServer implements the Check service.
type checkServer struct {
	peerv1.UnimplementedCheckServer
	local Checker
}

// withCallerPriority marks ctx as background work if the caller set backgroundKey.
func withCallerPriority(ctx context.Context) context.Context {
	if len(metadata.ValueFromIncomingContext(ctx, backgroundKey)) > 0 {
		return wait.Background(ctx)
	}
	return ctx
}

func (s *checkServer) CheckReplicas(
	ctx context.Context, req *peerv1.CheckReplicasRequest,
) (*peerv1.CheckReplicasResponse, error) {
	var r check.Report
	var err error
	if req.Shard == nil {
		r, err = s.local.Check(withCallerPriority(ctx), nil)
	} else {
		r, err = s.local.CheckShard(withCallerPriority(ctx), req.GetShard())
	}
	if err != nil {
		return nil, err
	}

	return &peerv1.CheckReplicasResponse{
		Lists:     r.Lists,
		Edges:     r.Edges,
		Counters:  r.Counters,
		Skipped:   r.Skipped,
		CrossNode: r.CrossNode,
		Faults:    r.Faults,
		Findings:  r.Findings,
		RepairEdges: mapSlice(r.Repairs.Edges, func(n graph.EdgeName) *peerv1.EdgeEntry {
			return entryToProto(check.Entry{EdgeName: n})
		}),
		RepairDerived: mapSlice(r.Repairs.Derived, derivedPartToProto),
		RepairTotals:  mapSlice(r.Repairs.Totals, totalsFaultToProto),
		CorruptShards: r.Repairs.CorruptShards,
		CorruptLists:  mapSlice(r.Repairs.Lists, listKeyToProto),
	}, nil
}

func (s *checkServer) GetChecksum(
	ctx context.Context, req *peerv1.GetChecksumRequest,
) (*peerv1.GetChecksumResponse, error) {
	d, err := s.local.Checksum(withCallerPriority(ctx), req.GetShard(), req.GetCheckpoint())
	return &peerv1.GetChecksumResponse{Applied: d.Applied, Hash: d.Hash}, err
}

func (s *checkServer) SumEdges(ctx context.Context, req *peerv1.SumRequest) (*peerv1.SumResponse, error) {
	buckets, err := s.local.SumEdges(withCallerPriority(ctx), req.GetShard(), req.GetSeed())
	return &peerv1.SumResponse{Sums: buckets}, err
}

func (s *checkServer) FindEdges(
	req *peerv1.FindEdgesRequest, stream grpc.ServerStreamingServer[peerv1.FindEdgesResponse],
) error {
	ctx := withCallerPriority(stream.Context())
	return s.local.FindEdges(ctx, req.GetShard(), req.GetSeed(), req.GetBuckets(), func(entries []check.Entry) error {
		return stream.Send(&peerv1.FindEdgesResponse{Entries: mapSlice(entries, entryToProto)})
	})
}

func (s *checkServer) ObserveEdges(
	ctx context.Context, req *peerv1.ObserveEdgesRequest,
) (*peerv1.ObserveEdgesResponse, error) {
	seen, err := s.local.ObserveEdges(ctx, req.GetShard(), req.GetSeed(), mapSlice(req.GetEntries(), entryFromProto))
	if err != nil {
		return nil, err
	}

	return &peerv1.ObserveEdgesResponse{
		Sent:       convertValues[uint64](seen.Sent),
		Received:   convertValues[uint64](seen.Received),
		Position:   uint64(seen.Position),
		Slots:      uint32(seen.Slots),
		Recoveries: seen.Recoveries.Encode(),
		Entries: mapSlice(seen.Entries, func(e check.EntryState) *peerv1.EntryState {
			return &peerv1.EntryState{
				Hash:   e.Hash,
				Time:   e.Time,
				Before: uint64(e.Before),
				After:  uint64(e.After),
				Moved:  e.Moved,
				LostId: e.LostID,
			}
		}),
	}, nil
}

func (s *checkServer) SumDerived(ctx context.Context, req *peerv1.SumRequest) (*peerv1.SumResponse, error) {
	buckets, err := s.local.SumDerived(withCallerPriority(ctx), req.GetShard(), req.GetSeed())
	return &peerv1.SumResponse{Sums: buckets}, err
}

func (s *checkServer) FindDerived(
	req *peerv1.FindDerivedRequest, stream grpc.ServerStreamingServer[peerv1.FindDerivedResponse],
) error {
	request := check.DerivedRequest{
		Shard:    req.GetShard(),
		Seed:     req.GetSeed(),
		Buckets:  req.GetBuckets(),
		Outgoing: req.GetOutgoing(),
		Received: convertValues[graph.Position](req.GetReceived()),
	}

	return s.local.FindDerived(withCallerPriority(stream.Context()), request, func(found *check.DerivedParts) error {
		return stream.Send(&peerv1.FindDerivedResponse{
			Parts:    mapSlice(found.Parts, derivedPartToProto),
			Received: convertValues[uint64](found.Received),
			Retry:    found.Retry,
			Now:      found.Now,
			Slots:    uint32(found.Slots),
		})
	})
}

func (s *checkServer) ReadLog(ctx context.Context, req *peerv1.ReadLogRequest) (*peerv1.ReadLogResponse, error) {
	page, err := s.local.ReadLog(ctx, req.GetShard(), graph.Position(req.GetAfter()))
	if err != nil {
		return nil, err
	}
	return &peerv1.ReadLogResponse{Rows: page.Rows, Through: uint64(page.Through), Trimmed: page.Trimmed}, nil
}

func (s *checkServer) MarkCorrupt(
	ctx context.Context, req *peerv1.MarkCorruptRequest,
) (*peerv1.MarkCorruptResponse, error) {
	return &peerv1.MarkCorruptResponse{}, s.local.MarkCorrupt(ctx, req.GetShard(), req.GetReason())
}

// Check implements Checker. It does not report progress.
func (c *Client) Check(ctx context.Context, _ func(check.Progress)) (check.Report, error) {
	return c.checkReplicas(ctx, &peerv1.CheckReplicasRequest{})
}

// CheckShard implements Checker.
func (c *Client) CheckShard(ctx context.Context, shard uint32) (check.Report, error) {
	return c.checkReplicas(ctx, &peerv1.CheckReplicasRequest{Shard: &shard})
}

func (c *Client) checkReplicas(ctx context.Context, req *peerv1.CheckReplicasRequest) (check.Report, error) {
	r, err := callUnary(c.sendPriority(ctx), c, false, c.check.CheckReplicas, req)

	return check.Report{
		Lists:     r.GetLists(),
		Edges:     r.GetEdges(),
		Counters:  r.GetCounters(),
		Skipped:   r.GetSkipped(),
		CrossNode: r.GetCrossNode(),
		Faults:    r.GetFaults(),
		Findings:  r.GetFindings(),
		Repairs: check.Repairs{
			Lists: mapSlice(r.GetCorruptLists(), listKeyFromProto),
			Edges: mapSlice(r.GetRepairEdges(),
				func(e *peerv1.EdgeEntry) graph.EdgeName { return entryFromProto(e).EdgeName }),
			Derived:       mapSlice(r.GetRepairDerived(), derivedPartFromProto),
			Totals:        mapSlice(r.GetRepairTotals(), totalsFaultFromProto),
			CorruptShards: r.GetCorruptShards(),
		},
	}, err
}

// Checksum implements Checker.
func (c *Client) Checksum(ctx context.Context, shard uint32, checkpoint uint64) (check.Checksum, error) {
	r, err := callUnary(c.sendPriority(ctx), c, false, c.check.GetChecksum,
		&peerv1.GetChecksumRequest{Shard: shard, Checkpoint: checkpoint})
	return check.Checksum{Applied: r.GetApplied(), Hash: r.GetHash()}, err
}

// SumEdges implements Checker.
func (c *Client) SumEdges(ctx context.Context, shard uint32, seed uint64) ([]uint64, error) {
	r, err := callUnary(c.sendPriority(ctx), c, false, c.check.SumEdges, &peerv1.SumRequest{Shard: shard, Seed: seed})
	return r.GetSums(), err
}

// FindEdges implements Checker.
func (c *Client) FindEdges(
	ctx context.Context, shard uint32, seed uint64, buckets []uint32, found func([]check.Entry) error,
) error {
	req := &peerv1.FindEdgesRequest{Shard: shard, Seed: seed, Buckets: buckets}
	return callStreaming(c.sendPriority(ctx), c, c.check.FindEdges, req, func(r *peerv1.FindEdgesResponse) error {
		return found(mapSlice(r.GetEntries(), entryFromProto))
	})
}

// callStreaming invokes a server-streaming RPC that changes nothing, and calls receive with each response.
func callStreaming[Req, Res any](
	ctx context.Context, c *Client,
	method func(context.Context, Req, ...grpc.CallOption) (grpc.ServerStreamingClient[Res], error),
	req Req, receive func(*Res) error,
) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	stream, err := method(ctx, req)
	if err != nil {
		return fromStatus(c.node, err, false, false)
	}

	for {
		res, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fromStatus(c.node, err, false, true)
		}
		if err := receive(res); err != nil {
			return err
		}
	}
}

// ObserveEdges implements Checker.
func (c *Client) ObserveEdges(
	ctx context.Context, shard uint32, seed uint64, entries []check.Entry,
) (*check.Observation, error) {
	r, err := callUnary(ctx, c, false, c.check.ObserveEdges,
		&peerv1.ObserveEdgesRequest{Shard: shard, Seed: seed, Entries: mapSlice(entries, entryToProto)})
	if err != nil {
		return nil, err
	}

	recoveries, err := check.DecodeRecoveries(r.GetRecoveries())
	if err != nil {
		return nil, err
	}

	return &check.Observation{
		Sent:       convertValues[graph.Position](r.GetSent()),
		Received:   convertValues[graph.Position](r.GetReceived()),
		Position:   graph.Position(r.GetPosition()),
		Slots:      int(r.GetSlots()),
		Recoveries: recoveries,
		Entries: mapSlice(r.GetEntries(), func(e *peerv1.EntryState) check.EntryState {
			return check.EntryState{
				Hash:   e.GetHash(),
				Time:   e.GetTime(),
				Before: graph.Position(e.GetBefore()),
				After:  graph.Position(e.GetAfter()),
				Moved:  e.GetMoved(),
				LostID: e.GetLostId(),
			}
		}),
	}, c.checkLen(len(r.GetEntries()), len(entries))
}

// SumDerived implements Checker.
func (c *Client) SumDerived(ctx context.Context, shard uint32, seed uint64) ([]uint64, error) {
	r, err := callUnary(c.sendPriority(ctx), c, false, c.check.SumDerived, &peerv1.SumRequest{Shard: shard, Seed: seed})
	return r.GetSums(), err
}

// FindDerived implements Checker.
func (c *Client) FindDerived(
	ctx context.Context, req check.DerivedRequest, found func(*check.DerivedParts) error,
) error {
	request := &peerv1.FindDerivedRequest{
		Shard:    req.Shard,
		Seed:     req.Seed,
		Buckets:  req.Buckets,
		Outgoing: req.Outgoing,
		Received: convertValues[uint64](req.Received),
	}

	ctx = c.sendPriority(ctx)
	return callStreaming(ctx, c, c.check.FindDerived, request, func(r *peerv1.FindDerivedResponse) error {
		return found(&check.DerivedParts{
			Parts:    mapSlice(r.GetParts(), derivedPartFromProto),
			Received: convertValues[graph.Position](r.GetReceived()),
			Retry:    r.GetRetry(),
			Now:      r.GetNow(),
			Slots:    int(r.GetSlots()),
		})
	})
}

// ReadLog implements Checker.
func (c *Client) ReadLog(ctx context.Context, shard uint32, after graph.Position) (*check.LogPage, error) {
	r, err := callUnary(ctx, c, false, c.check.ReadLog, &peerv1.ReadLogRequest{Shard: shard, After: uint64(after)})
	if err != nil {
		return nil, err
	}
	return &check.LogPage{Rows: r.GetRows(), Through: graph.Position(r.GetThrough()), Trimmed: r.GetTrimmed()}, nil
}

// MarkCorrupt implements Checker.
func (c *Client) MarkCorrupt(ctx context.Context, shard uint32, reason string) error {
	_, err := callUnary(ctx, c, true, c.check.MarkCorrupt, &peerv1.MarkCorruptRequest{Shard: shard, Reason: reason})
	return err
}
