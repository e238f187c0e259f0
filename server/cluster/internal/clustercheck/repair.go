package clustercheck

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/kv"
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

	c.report.Repairs.Lists = c.listsToClear()
	done, err := c.shards.Repair(ctx, &c.report)
	if err != nil {
		return false, err
	}
	if done == 0 && c.report.Skipped == 0 {
		return false, nil
	}

	ctx, cancel := context.WithTimeout(ctx, repairDeliveryTimeout)
	defer cancel()
	_, err = c.comparison().WaitForDeliveries(ctx)
	return true, err
}

// listsToClear returns the inverse lists that at least half of the voters have reported as corrupt. They are
// rebuilt in place, because the other voters are too few to replace those replicas.
func (c *pass) listsToClear() (lists []graph.ListKey) {
	reports := map[graph.ListKey]int{}
	for _, l := range c.report.Repairs.Lists {
		reports[l]++
		if reports[l] == (len(c.voters(c.shardOf(l)))+1)/2 {
			lists = append(lists, l)
		}
	}
	return lists
}

// findIncidents finds the shards that need a repair.
func (c *pass) findIncidents(ctx context.Context) error {
	c.incidents = map[uint32]*check.Observation{}
	for _, id := range c.shardIDs() {
		obs, err := shardSource{c}.ObserveEdges(ctx, id, c.seed, nil)
		if err != nil {
			return err
		}
		if obs.Recoveries.NeedsRepair() {
			c.incidents[id] = obs
		}
	}
	return nil
}

// repairFromLogs repairs what recoveries have lost. Afterward, c.incidents holds the shards that also need a check.
func (c *pass) repairFromLogs(ctx context.Context) error {
	if len(c.incidents) == 0 {
		return nil
	}
	if err := c.requireNoSplit(); err != nil {
		return err
	}

	start := time.Now()
	done, err := c.shards.RepairFromLogs(ctx, c.comparison())
	if err != nil {
		return fmt.Errorf("repair from the change logs: %w", err)
	}

	if done.Ran {
		c.log.Info("repaired what the change logs name", "compared_edges", done.Compared, "resent_edges", done.Resent,
			"repeated_deletions", done.Erased, "corrected_counters", done.Counters, "duration", time.Since(start))
	}
	if done.Incomplete != "" {
		c.log.Warn("the repair needs a check of all data", "reason", done.Incomplete)
	}
	return c.findIncidents(ctx)
}

// requireNoSplit returns an error while a shard is being split. A recovery may have lost that split. Repeating it
// can then drop changes from other shards, so the repair must come afterward.
func (c *pass) requireNoSplit() error {
	for _, s := range c.Map.Shards {
		if s.Splitting != nil {
			return fmt.Errorf("the repair waits for the split of shard %d%.0w", s.ID, kv.ErrNotLeader)
		}
	}
	return nil
}

// finishRepair ends the repair of the shards in c.incidents. It does nothing unless the steps have checked every edge
// and found no fault.
func (c *pass) finishRepair(ctx context.Context) error {
	if len(c.incidents) == 0 || c.report.Faults > 0 || c.report.Skipped > 0 || c.progress.Skipped > 0 {
		return nil
	}
	if err := c.requireNoSplit(); err != nil {
		return err
	}
	return c.shards.FinishRepair(ctx, c.comparison(), c.incidents)
}

// replicasToRebuild returns the corrupt replicas to rebuild in this pass. It selects replicas from
// only one node, and skips shards that lack a healthy majority of voters. A learner waits for the voters,
// because it would otherwise copy a corrupt leader again.
func (c *pass) replicasToRebuild() (out []replicaLocation) {
	for _, p := range c.corrupt {
		bad := 0
		voters := c.voters(p.shard)
		for _, node := range voters {
			if slices.Contains(c.corrupt, replicaLocation{p.shard, node}) {
				bad++
			}
		}
		if bad > 0 && !slices.Contains(voters, p.node) {
			continue
		}

		inMinority := 2*bad < len(voters)
		sameNode := len(out) == 0 || out[0].node == p.node
		if inMinority && sameNode && !slices.Contains(out, p) {
			out = append(out, p)
		}
	}
	return out
}

// waitForRebuild waits until every shard has all its voters and no replica has failed.
func (c *pass) waitForRebuild(ctx context.Context) error {
	for {
		if err := wait.Sleep(ctx, rebuildPollInterval); err != nil {
			return err
		}
		if c.topology(ctx).Healthy {
			return nil
		}
	}
}
