package cluster

import (
	"context"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/peer"
)

// derived compares derived counters with sums over all shards, where no node has all.
func (c *clusterCheck) derived(ctx context.Context) error {
	if c.elsewhere == 0 {
		return nil
	}
	suspects, err := c.suspects(func(a peer.Checker, id uint32) ([]uint64, error) { return a.SumDerived(ctx, id, c.seed) })
	if err != nil || len(suspects) == 0 {
		return err
	}
	wrong, settled, err := graph.ProveDerived(ctx, c.shards(), c.seed, suspects, func(want graph.DerivedWant) (*graph.DerivedParts, error) {
		return ask(c, want.Shard, func(a peer.Checker) (*graph.DerivedParts, error) { return a.FindDerived(ctx, want) })
	})
	if err == nil && !settled {
		c.report.Skipped++
	}
	for i := range wrong {
		c.fault("%v, over all shards", &wrong[i])
	}
	c.report.Mends.Derived = append(c.report.Mends.Derived, wrong...)
	return err
}
