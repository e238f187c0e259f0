package cluster

import (
	"context"

	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/server/peer"
)

// checkDerivedCounters verifies derived counters whose inputs are spread over several nodes.
func (c *pass) checkDerivedCounters(ctx context.Context) error {
	if c.crossNodeEdges == 0 {
		return nil
	}
	buckets, err := c.suspectBuckets(func(a peer.Checker, id uint32) ([]uint64, error) { return a.SumDerived(ctx, id, c.seed) })
	if err != nil || len(buckets) == 0 {
		return err
	}
	wrong, verified, err := check.ProveDerived(ctx, c.shardIDs(), c.seed, buckets, func(want check.DerivedRequest) (*check.DerivedParts, error) {
		return callShard(c, want.Shard, func(a peer.Checker) (*check.DerivedParts, error) { return a.FindDerived(ctx, want) })
	})
	if err == nil && !verified {
		c.report.Skipped++
	}
	for i := range wrong {
		c.addFinding("%v (summed over all shards)", &wrong[i])
	}
	c.report.Repairs.Derived = append(c.report.Repairs.Derived, wrong...)
	return err
}
