package peer

import (
	"context"

	"google.golang.org/grpc/metadata"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/background"
	"github.com/lianadb/liana/graph/check"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// Checker answers for this node where the cluster is checked. graph.Graph implements it
// for this node, Client for another.
type Checker interface {
	Check(ctx context.Context, progress func(check.Progress)) (check.Report, error)
	Checksum(ctx context.Context, shard uint32, seal uint64) (check.Checksum, error)
	check.Source
	MarkCorrupt(ctx context.Context, shard uint32, why string) error
}

var _ Checker = (*Client)(nil)

// restsKey is the metadata of calls that are not to be felt on the other node, see
// graph.Background.
const restsKey = "liana-background"

// resting marks a call that reads much, where it is to rest as well.
func (c *Client) resting(ctx context.Context) context.Context {
	if background.IsBackground(ctx) {
		return metadata.AppendToOutgoingContext(ctx, restsKey, "1")
	}
	return ctx
}

// audit serves the Audit calls of other nodes: decode, call, encode.
type audit struct {
	peerv1.UnimplementedAuditServer
	local Checker
}

// resting is the context of a call as its caller wants it to be worked on.
func resting(ctx context.Context) context.Context {
	if len(metadata.ValueFromIncomingContext(ctx, restsKey)) > 0 {
		return background.Background(ctx)
	}
	return ctx
}

func (a *audit) CheckReplicas(ctx context.Context, _ *peerv1.CheckReplicasRequest) (*peerv1.CheckReplicasResponse, error) {
	r, err := a.local.Check(resting(ctx), nil)
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.CheckReplicasResponse{
		Lists: r.Lists, Edges: r.Edges, Counters: r.Counters, Skipped: r.Skipped, Elsewhere: r.CrossNode,
		Faults: r.Faults, Findings: r.Findings,
		MendEdges:   each(r.Repairs.Edges, func(n graph.EdgeName) *peerv1.EdgeEnd { return wireEnd(check.Entry{EdgeName: n}) }),
		MendDerived: each(r.Repairs.Derived, wireFault), MendTotals: each(r.Repairs.Totals, wireTotals), Damaged: r.Repairs.CorruptShards,
		DamagedLists: each(r.Repairs.Lists, wireListKey),
	}, nil
}

func (a *audit) Digest(ctx context.Context, req *peerv1.DigestRequest) (*peerv1.DigestResponse, error) {
	d, err := a.local.Checksum(resting(ctx), req.GetShard(), req.GetSeal())
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.DigestResponse{Applied: d.Applied, Hash: d.Hash}, nil
}

func (a *audit) SumEnds(ctx context.Context, req *peerv1.SumEndsRequest) (*peerv1.SumEndsResponse, error) {
	sums, err := a.local.SumEdges(resting(ctx), req.GetShard(), req.GetSeed())
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.SumEndsResponse{Sums: sums}, nil
}

func (a *audit) FindEnds(ctx context.Context, req *peerv1.FindEndsRequest) (*peerv1.FindEndsResponse, error) {
	ends, err := a.local.FindEdges(resting(ctx), req.GetShard(), req.GetSeed(), req.GetSums())
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.FindEndsResponse{Ends: each(ends, wireEnd)}, nil
}

func (a *audit) LookAtEnds(ctx context.Context, req *peerv1.LookAtEndsRequest) (*peerv1.LookAtEndsResponse, error) {
	seen, err := a.local.ObserveEdges(ctx, req.GetShard(), req.GetSeed(), each(req.GetEnds(), edgeEnd))
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.LookAtEndsResponse{
		Given: seen.Sent, Received: seen.Received,
		Ends: each(seen.Entries, func(e check.EntryState) *peerv1.SeenEnd {
			return &peerv1.SeenEnd{Content: e.Hash, Time: e.Time, Before: e.Before, After: e.After, Away: e.Moved}
		}),
	}, nil
}

func (a *audit) SumDerived(ctx context.Context, req *peerv1.SumEndsRequest) (*peerv1.SumEndsResponse, error) {
	sums, err := a.local.SumDerived(resting(ctx), req.GetShard(), req.GetSeed())
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.SumEndsResponse{Sums: sums}, nil
}

func (a *audit) FindDerived(ctx context.Context, req *peerv1.FindDerivedRequest) (*peerv1.FindDerivedResponse, error) {
	found, err := a.local.FindDerived(resting(ctx), check.DerivedRequest{
		Shard: req.GetShard(), Seed: req.GetSeed(), Buckets: req.GetSums(), Outgoing: req.GetOthers(), Received: req.GetReceived(),
	})
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.FindDerivedResponse{Parts: each(found.Parts, wirePart), Received: found.Received, Late: found.Retry, Slots: uint32(found.Slots)}, nil
}

func (a *audit) Condemn(ctx context.Context, req *peerv1.CondemnRequest) (*peerv1.CondemnResponse, error) {
	if err := a.local.MarkCorrupt(ctx, req.GetShard(), req.GetWhy()); err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.CondemnResponse{}, nil
}

// Check implements Auditor; it tells no progress.
func (c *Client) Check(ctx context.Context, _ func(check.Progress)) (check.Report, error) {
	r, err := call(c.resting(ctx), c, false, c.audit.CheckReplicas, &peerv1.CheckReplicasRequest{})
	return check.Report{
		Lists: r.GetLists(), Edges: r.GetEdges(), Counters: r.GetCounters(), Skipped: r.GetSkipped(), CrossNode: r.GetElsewhere(),
		Faults: r.GetFaults(), Findings: r.GetFindings(),
		Repairs: check.Repairs{
			Lists:   each(r.GetDamagedLists(), listKey),
			Edges:   each(r.GetMendEdges(), func(e *peerv1.EdgeEnd) graph.EdgeName { return edgeEnd(e).EdgeName }),
			Derived: each(r.GetMendDerived(), derivedFault), Totals: each(r.GetMendTotals(), totalsFault), CorruptShards: r.GetDamaged(),
		},
	}, err
}

// Checksum implements Auditor.
func (c *Client) Checksum(ctx context.Context, shard uint32, seal uint64) (check.Checksum, error) {
	r, err := call(c.resting(ctx), c, false, c.audit.Digest, &peerv1.DigestRequest{Shard: shard, Seal: seal})
	return check.Checksum{Shard: shard, Applied: r.GetApplied(), Hash: r.GetHash()}, err
}

// SumEdges implements Auditor.
func (c *Client) SumEdges(ctx context.Context, shard uint32, seed uint64) ([]uint64, error) {
	r, err := call(c.resting(ctx), c, false, c.audit.SumEnds, &peerv1.SumEndsRequest{Shard: shard, Seed: seed})
	return r.GetSums(), err
}

// FindEdges implements Auditor.
func (c *Client) FindEdges(ctx context.Context, shard uint32, seed uint64, sums []uint32) ([]check.Entry, error) {
	r, err := call(c.resting(ctx), c, false, c.audit.FindEnds, &peerv1.FindEndsRequest{Shard: shard, Seed: seed, Sums: sums})
	return each(r.GetEnds(), edgeEnd), err
}

// ObserveEdges implements Auditor.
func (c *Client) ObserveEdges(ctx context.Context, shard uint32, seed uint64, ends []check.Entry) (*check.Observation, error) {
	r, err := call(ctx, c, false, c.audit.LookAtEnds, &peerv1.LookAtEndsRequest{Shard: shard, Seed: seed, Ends: each(ends, wireEnd)})
	if err != nil {
		return nil, err
	}
	return &check.Observation{
		Sent: r.GetGiven(), Received: r.GetReceived(),
		Entries: each(r.GetEnds(), func(e *peerv1.SeenEnd) check.EntryState {
			return check.EntryState{Hash: e.GetContent(), Time: e.GetTime(), Before: e.GetBefore(), After: e.GetAfter(), Moved: e.GetAway()}
		}),
	}, c.sized(len(r.GetEnds()), len(ends))
}

// SumDerived implements Auditor.
func (c *Client) SumDerived(ctx context.Context, shard uint32, seed uint64) ([]uint64, error) {
	r, err := call(c.resting(ctx), c, false, c.audit.SumDerived, &peerv1.SumEndsRequest{Shard: shard, Seed: seed})
	return r.GetSums(), err
}

// FindDerived implements Auditor.
func (c *Client) FindDerived(ctx context.Context, want check.DerivedRequest) (*check.DerivedParts, error) {
	r, err := call(c.resting(ctx), c, false, c.audit.FindDerived, &peerv1.FindDerivedRequest{
		Shard: want.Shard, Seed: want.Seed, Sums: want.Buckets, Others: want.Outgoing, Received: want.Received,
	})
	if err != nil {
		return nil, err
	}
	return &check.DerivedParts{Parts: each(r.GetParts(), derivedPart), Received: r.GetReceived(), Retry: r.GetLate(), Slots: int(r.GetSlots())}, nil
}

// MarkCorrupt implements Auditor.
func (c *Client) MarkCorrupt(ctx context.Context, shard uint32, why string) error {
	_, err := call(ctx, c, true, c.audit.Condemn, &peerv1.CondemnRequest{Shard: shard, Why: why})
	return err
}
