package peer

import (
	"context"

	"google.golang.org/grpc/metadata"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/background"
	"github.com/lianadb/liana/graph/check"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// Checker runs consistency checks on the replicas of one node.
type Checker interface {
	Check(ctx context.Context, progress func(check.Progress)) (check.Report, error)
	Checksum(ctx context.Context, shard uint32, checkpoint uint64) (check.Checksum, error)
	check.Source
	MarkCorrupt(ctx context.Context, shard uint32, reason string) error
}

var _ Checker = (*Client)(nil)

// backgroundKey is the metadata key that marks a call as throttled background work.
const backgroundKey = "liana-background"

// sendPriority adds backgroundKey to the outgoing metadata if ctx belongs to background work.
func (c *Client) sendPriority(ctx context.Context) context.Context {
	if background.IsBackground(ctx) {
		return metadata.AppendToOutgoingContext(ctx, backgroundKey, "1")
	}
	return ctx
}

// checkServer implements the Check service.
type checkServer struct {
	peerv1.UnimplementedAuditServer
	local Checker
}

// withCallerPriority marks ctx as background work if the caller set backgroundKey.
func withCallerPriority(ctx context.Context) context.Context {
	if len(metadata.ValueFromIncomingContext(ctx, backgroundKey)) > 0 {
		return background.Background(ctx)
	}
	return ctx
}

func (a *checkServer) CheckReplicas(ctx context.Context, _ *peerv1.CheckReplicasRequest) (*peerv1.CheckReplicasResponse, error) {
	r, err := a.local.Check(withCallerPriority(ctx), nil)
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.CheckReplicasResponse{
		Lists: r.Lists, Edges: r.Edges, Counters: r.Counters, Skipped: r.Skipped, Elsewhere: r.CrossNode,
		Faults: r.Faults, Findings: r.Findings,
		MendEdges:   mapSlice(r.Repairs.Edges, func(n graph.EdgeName) *peerv1.EdgeEnd { return entryToProto(check.Entry{EdgeName: n}) }),
		MendDerived: mapSlice(r.Repairs.Derived, derivedFaultToProto), MendTotals: mapSlice(r.Repairs.Totals, totalsFaultToProto), Damaged: r.Repairs.CorruptShards,
		DamagedLists: mapSlice(r.Repairs.Lists, listKeyToProto),
	}, nil
}

func (a *checkServer) Digest(ctx context.Context, req *peerv1.DigestRequest) (*peerv1.DigestResponse, error) {
	d, err := a.local.Checksum(withCallerPriority(ctx), req.GetShard(), req.GetSeal())
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.DigestResponse{Applied: d.Applied, Hash: d.Hash}, nil
}

func (a *checkServer) SumEnds(ctx context.Context, req *peerv1.SumEndsRequest) (*peerv1.SumEndsResponse, error) {
	buckets, err := a.local.SumEdges(withCallerPriority(ctx), req.GetShard(), req.GetSeed())
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.SumEndsResponse{Sums: buckets}, nil
}

func (a *checkServer) FindEnds(ctx context.Context, req *peerv1.FindEndsRequest) (*peerv1.FindEndsResponse, error) {
	entries, err := a.local.FindEdges(withCallerPriority(ctx), req.GetShard(), req.GetSeed(), req.GetSums())
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.FindEndsResponse{Ends: mapSlice(entries, entryToProto)}, nil
}

func (a *checkServer) LookAtEnds(ctx context.Context, req *peerv1.LookAtEndsRequest) (*peerv1.LookAtEndsResponse, error) {
	seen, err := a.local.ObserveEdges(ctx, req.GetShard(), req.GetSeed(), mapSlice(req.GetEnds(), entryFromProto))
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.LookAtEndsResponse{
		Given: seen.Sent, Received: seen.Received,
		Ends: mapSlice(seen.Entries, func(e check.EntryState) *peerv1.SeenEnd {
			return &peerv1.SeenEnd{Content: e.Hash, Time: e.Time, Before: e.Before, After: e.After, Away: e.Moved}
		}),
	}, nil
}

func (a *checkServer) SumDerived(ctx context.Context, req *peerv1.SumEndsRequest) (*peerv1.SumEndsResponse, error) {
	buckets, err := a.local.SumDerived(withCallerPriority(ctx), req.GetShard(), req.GetSeed())
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.SumEndsResponse{Sums: buckets}, nil
}

func (a *checkServer) FindDerived(ctx context.Context, req *peerv1.FindDerivedRequest) (*peerv1.FindDerivedResponse, error) {
	found, err := a.local.FindDerived(withCallerPriority(ctx), check.DerivedRequest{
		Shard: req.GetShard(), Seed: req.GetSeed(), Buckets: req.GetSums(), Outgoing: req.GetOthers(), Received: req.GetReceived(),
	})
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.FindDerivedResponse{Parts: mapSlice(found.Parts, derivedPartToProto), Received: found.Received, Late: found.Retry, Slots: uint32(found.Slots)}, nil
}

func (a *checkServer) Condemn(ctx context.Context, req *peerv1.CondemnRequest) (*peerv1.CondemnResponse, error) {
	if err := a.local.MarkCorrupt(ctx, req.GetShard(), req.GetWhy()); err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.CondemnResponse{}, nil
}

// Check implements Checker. It does not report progress.
func (c *Client) Check(ctx context.Context, _ func(check.Progress)) (check.Report, error) {
	r, err := callUnary(c.sendPriority(ctx), c, false, c.check.CheckReplicas, &peerv1.CheckReplicasRequest{})
	return check.Report{
		Lists: r.GetLists(), Edges: r.GetEdges(), Counters: r.GetCounters(), Skipped: r.GetSkipped(), CrossNode: r.GetElsewhere(),
		Faults: r.GetFaults(), Findings: r.GetFindings(),
		Repairs: check.Repairs{
			Lists:   mapSlice(r.GetDamagedLists(), listKeyFromProto),
			Edges:   mapSlice(r.GetMendEdges(), func(e *peerv1.EdgeEnd) graph.EdgeName { return entryFromProto(e).EdgeName }),
			Derived: mapSlice(r.GetMendDerived(), derivedFaultFromProto), Totals: mapSlice(r.GetMendTotals(), totalsFaultFromProto), CorruptShards: r.GetDamaged(),
		},
	}, err
}

// Checksum implements Checker.
func (c *Client) Checksum(ctx context.Context, shard uint32, checkpoint uint64) (check.Checksum, error) {
	r, err := callUnary(c.sendPriority(ctx), c, false, c.check.Digest, &peerv1.DigestRequest{Shard: shard, Seal: checkpoint})
	return check.Checksum{Shard: shard, Applied: r.GetApplied(), Hash: r.GetHash()}, err
}

// SumEdges implements Checker.
func (c *Client) SumEdges(ctx context.Context, shard uint32, seed uint64) ([]uint64, error) {
	r, err := callUnary(c.sendPriority(ctx), c, false, c.check.SumEnds, &peerv1.SumEndsRequest{Shard: shard, Seed: seed})
	return r.GetSums(), err
}

// FindEdges implements Checker.
func (c *Client) FindEdges(ctx context.Context, shard uint32, seed uint64, buckets []uint32) ([]check.Entry, error) {
	r, err := callUnary(c.sendPriority(ctx), c, false, c.check.FindEnds, &peerv1.FindEndsRequest{Shard: shard, Seed: seed, Sums: buckets})
	return mapSlice(r.GetEnds(), entryFromProto), err
}

// ObserveEdges implements Checker.
func (c *Client) ObserveEdges(ctx context.Context, shard uint32, seed uint64, entries []check.Entry) (*check.Observation, error) {
	r, err := callUnary(ctx, c, false, c.check.LookAtEnds, &peerv1.LookAtEndsRequest{Shard: shard, Seed: seed, Ends: mapSlice(entries, entryToProto)})
	if err != nil {
		return nil, err
	}
	return &check.Observation{
		Sent: r.GetGiven(), Received: r.GetReceived(),
		Entries: mapSlice(r.GetEnds(), func(e *peerv1.SeenEnd) check.EntryState {
			return check.EntryState{Hash: e.GetContent(), Time: e.GetTime(), Before: e.GetBefore(), After: e.GetAfter(), Moved: e.GetAway()}
		}),
	}, c.checkLen(len(r.GetEnds()), len(entries))
}

// SumDerived implements Checker.
func (c *Client) SumDerived(ctx context.Context, shard uint32, seed uint64) ([]uint64, error) {
	r, err := callUnary(c.sendPriority(ctx), c, false, c.check.SumDerived, &peerv1.SumEndsRequest{Shard: shard, Seed: seed})
	return r.GetSums(), err
}

// FindDerived implements Checker.
func (c *Client) FindDerived(ctx context.Context, req check.DerivedRequest) (*check.DerivedParts, error) {
	r, err := callUnary(c.sendPriority(ctx), c, false, c.check.FindDerived, &peerv1.FindDerivedRequest{
		Shard: req.Shard, Seed: req.Seed, Sums: req.Buckets, Others: req.Outgoing, Received: req.Received,
	})
	if err != nil {
		return nil, err
	}
	return &check.DerivedParts{Parts: mapSlice(r.GetParts(), derivedPartFromProto), Received: r.GetReceived(), Retry: r.GetLate(), Slots: int(r.GetSlots())}, nil
}

// MarkCorrupt implements Checker.
func (c *Client) MarkCorrupt(ctx context.Context, shard uint32, reason string) error {
	_, err := callUnary(ctx, c, true, c.check.Condemn, &peerv1.CondemnRequest{Shard: shard, Why: reason})
	return err
}
