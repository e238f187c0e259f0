package clustercheck

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/kv/wait"
)

// rebuildTimeout limits how long a repair waits for a replica to be rebuilt. The rebuild continues
// after the timeout.
const rebuildTimeout = 10 * time.Minute

const rebuildPollInterval = 500 * time.Millisecond

// repair fixes the faults that this pass found and reports whether another pass is needed. If it
// rebuilds corrupt replicas, it fixes nothing else, because faults found in their data may be spurious.
func (c *pass) repair(ctx context.Context) (recheck bool, err error) {
	if rebuild := c.replicasToRebuild(); len(rebuild) > 0 {
		for _, p := range rebuild {
			a, err := c.node(p.node)
			if err == nil {
				err = a.MarkCorrupt(ctx, p.shard, "a consistency check found the replica to be corrupt")
			}
			if err != nil {
				return false, fmt.Errorf("shard %d on node %s: %w", p.shard, p.node, err)
			}
		}
		ctx, cancel := context.WithTimeout(ctx, rebuildTimeout)
		defer cancel()
		return true, c.waitForRebuild(ctx)
	}
	if c.topology(ctx).OutboxStuck {
		return false, nil // Repairs are sent through shard outboxes, and one of them is stuck.
	}
	// An unreadable edge list is cleared and rebuilt in place only if its shard has a single
	// replica. Otherwise the whole corrupt replica is replaced with a healthy copy.
	c.report.Repairs.Lists = slices.DeleteFunc(c.report.Repairs.Lists, func(l graph.ListKey) bool {
		return len(c.nodes[c.mp.ShardOf(uint16(graph.SlotOf(l.Vertex))).ID]) != 1
	})
	done, err := c.shards.Repair(ctx, &c.report)
	if err != nil || done == 0 && c.report.Skipped == 0 {
		return false, err
	}
	ctx, cancel := context.WithTimeout(ctx, repairDeliveryTimeout)
	defer cancel()
	return true, check.WaitForDeliveries(ctx, c.source(), c.shardIDs())
}

// replicasToRebuild returns the corrupt replicas to rebuild in this pass. It selects replicas from
// only one node, and skips shards that lack a healthy majority.
func (c *pass) replicasToRebuild() (out []replicaLocation) {
	corrupt := map[replicaLocation]bool{}
	for _, p := range c.corrupt {
		corrupt[p] = true
	}
	for _, p := range c.corrupt {
		bad := 0
		for _, node := range c.nodes[p.shard] {
			if corrupt[replicaLocation{p.shard, node}] {
				bad++
			}
		}
		if 2*bad < len(c.nodes[p.shard]) && (len(out) == 0 || out[0].node == p.node) && !slices.Contains(out, p) {
			out = append(out, p)
		}
	}
	return out
}

// waitForRebuild waits until every shard has all its voters and no replica has failed.
func (c *pass) waitForRebuild(ctx context.Context) error {
	for {
		_ = wait.Sleep(ctx, rebuildPollInterval)
		if err := ctx.Err(); err != nil {
			return err
		}
		if c.topology(ctx).Healthy {
			return nil
		}
	}
}
