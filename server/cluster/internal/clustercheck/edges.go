package clustercheck

import (
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/server/peer"
)

// checkAcrossNodes verifies the edges and derived counters whose data is spread over several nodes.
func (c *pass) checkAcrossNodes(ctx context.Context) error {
	if !c.progress.SkippedCrossNode {
		return nil
	}
	if c.unreadable {
		c.report.Skipped++ // Reading a corrupt list would fail the check, and so prevent its repair.
		return nil
	}

	comparison := c.comparison()
	if err := c.beginStep(ctx, "comparing the edges of different nodes"); err != nil {
		return err
	}
	if err := comparison.CheckEdges(ctx); err != nil {
		return err
	}

	if err := c.beginStep(ctx, "comparing derived counters with the edges of all nodes"); err != nil {
		return err
	}
	return comparison.CheckDerived(ctx)
}

func (c *pass) comparison() *check.Comparison {
	return &check.Comparison{
		Source:  shardSource{c},
		Shards:  c.shardIDs(),
		ShardOf: func(slot graph.Slot) uint32 { return c.Map.ShardOf(uint16(slot)).ID },
		Schema:  c.shards.Schema(),
		Seed:    c.seed,
		Report:  &c.report,

		FeatureLevel: c.Map.Level,
	}
}

// shardSource is a check.Source that sends each request to a node with a replica of the shard.
type shardSource struct{ *pass }

func (s shardSource) SumEdges(ctx context.Context, id uint32, seed uint64) ([]uint64, error) {
	return callShard(s, id, func(n peer.Checker) ([]uint64, error) { return n.SumEdges(ctx, id, seed) })
}

func (s shardSource) FindEdges(
	ctx context.Context, id uint32, seed uint64, buckets []uint32, found func([]check.Entry) error,
) error {
	n, err := s.leader(id)
	if err != nil {
		return err
	}
	return n.FindEdges(ctx, id, seed, buckets, found)
}

func (s shardSource) ObserveEdges(
	ctx context.Context, id uint32, seed uint64, entries []check.Entry,
) (*check.Observation, error) {
	return callShard(s, id, func(n peer.Checker) (*check.Observation, error) {
		return n.ObserveEdges(ctx, id, seed, entries)
	})
}

func (s shardSource) SumDerived(ctx context.Context, id uint32, seed uint64) ([]uint64, error) {
	return callShard(s, id, func(n peer.Checker) ([]uint64, error) { return n.SumDerived(ctx, id, seed) })
}

func (s shardSource) FindDerived(
	ctx context.Context, req check.DerivedRequest, found func(*check.DerivedParts) error,
) error {
	n, err := s.leader(req.Shard)
	if err != nil {
		return err
	}
	return n.FindDerived(ctx, req, found)
}

func (s shardSource) ReadLog(ctx context.Context, id uint32, after graph.Position) (*check.LogPage, error) {
	return callShard(s, id, func(n peer.Checker) (*check.LogPage, error) { return n.ReadLog(ctx, id, after) })
}

// leader returns the node for a call with several responses. Another replica could not continue such a call.
func (s shardSource) leader(id uint32) (peer.Checker, error) { return s.node(s.Leaders[id]) }

// callShard calls the leader of a shard, and falls back to its other replicas on error.
func callShard[T any](s shardSource, id uint32, call func(peer.Checker) (T, error)) (out T, err error) {
	err = graph.ErrUnreachable
	// The answers of standby nodes may be late or stale.
	nodes := slices.DeleteFunc(s.reachable(id), s.isOptional)
	if i := slices.Index(nodes, s.Leaders[id]); i > 0 {
		nodes[0], nodes[i] = nodes[i], nodes[0]
	}
	for _, node := range nodes {
		var a peer.Checker
		if a, err = s.node(node); err == nil {
			if out, err = call(a); err == nil {
				return out, nil
			}
		}
	}
	return out, fmt.Errorf("shard %d: %w", id, err)
}
