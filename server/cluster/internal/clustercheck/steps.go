package clustercheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/peer"
)

// A check consists of steps. A pass runs the remaining steps that the reachable nodes allow, and records each one
// that finds no fault. The catalog stores that progress for a scrub, so its nodes never have to be up at the same time.
//
//  1. Each node checks its replicas. It first tries all at once, because snapshots from one moment let it match
//     edges with their inverses even under heavy writes. If that is interrupted, it checks one shard at a time.
//  2. The edges and derived counters that span nodes are compared. A scrub does this only for a repair, because the
//     verification of a backup makes the same comparison without reading from the cluster.
//  3. Each voter of each shard is compared with the shard's other replicas. That takes a majority of the voters.
//
// Cursors are slots, so they stay valid when shards split or move. A step that finds faults is repeated after their
// repair. An incident makes the check start over, because it can lose changes that earlier steps have seen.

// runSteps runs the remaining steps, including the second one if acrossNodes is true. uncompared names a voter
// that the last step has had to leave out.
func (c *pass) runSteps(ctx context.Context, acrossNodes bool) (uncompared, _ error) {
	if err := c.resume(ctx); err != nil {
		return nil, err
	}

	// One voter of each shard is enough to end a repair, which a node that is down must not prevent.
	unchecked := c.checkEachNode(ctx)
	if acrossNodes && (unchecked == nil || c.hasCheckedEachShard()) {
		if err := c.checkAcrossNodes(ctx); err != nil {
			return nil, err
		}
		if err := c.finishRepair(ctx); err != nil {
			return nil, err
		}
	}

	uncompared, err := c.compareShards(ctx)
	return uncompared, errors.Join(unchecked, err)
}

// resume prepares c.progress for the current nodes. It begins a new check if there is none or if it is outdated.
func (c *pass) resume(ctx context.Context) error {
	var incidents uint64
	for _, id := range slices.Sorted(maps.Keys(c.incidents)) {
		incidents = graph.Mix64(incidents + c.incidents[id].Recoveries.Incident)
	}

	outdated := incidents != 0 && incidents != c.progress.GetIncidents()
	if c.progress == nil || outdated {
		c.progress = &catalogv1.ScrubProgress{Incidents: incidents}
	}

	nodes := map[string]*catalogv1.ScrubNode{}
	for _, members := range c.Members { // any order: fills a map
		for _, node := range members {
			nodes[node] = cmp.Or(c.progress.Nodes[node], new(catalogv1.ScrubNode))
		}
	}
	c.progress.Nodes = nodes
	return c.beginStep(ctx, "checking the replicas of each node")
}

// beginStep announces what the pass does next.
func (c *pass) beginStep(ctx context.Context, step string) error {
	if c.onProgress != nil {
		c.onProgress(check.Progress{Step: step})
	}
	if c.progress.Step == step {
		return nil
	}
	return c.save(ctx, func() { c.progress.Step = step })
}

// save calls edit, which may change c.progress, and stores the result.
func (c *pass) save(ctx context.Context, edit func()) error {
	c.progressMu.Lock()
	defer c.progressMu.Unlock()

	edit()
	if c.store == nil {
		return nil
	}
	return c.store(ctx, c.progress)
}

// completeStep is like save, and also notes that the pass has advanced.
func (c *pass) completeStep(ctx context.Context, edit func()) error {
	return c.save(ctx, func() {
		edit()
		c.advanced = true
	})
}

// hasCheckedEachShard reports whether a voter of each shard has completed step 1 for it.
func (c *pass) hasCheckedEachShard() bool {
	for _, s := range c.Map.Shards {
		hasChecked := func(node string) bool { return c.progress.Nodes[node].CheckedSlots >= slotsThrough(&s) }
		if !slices.ContainsFunc(c.voters(s.ID), hasChecked) {
			return false
		}
	}
	return true
}

// slotsThrough returns the cursor that follows a shard.
func slotsThrough(s *catalog.Shard) uint32 { return uint32(s.Last) + 1 }

// compareShards runs step 3. A voter that misses a shard continues there in a later pass, and uncompared names one.
func (c *pass) compareShards(ctx context.Context) (uncompared, _ error) {
	if err := c.beginStep(ctx, "comparing the replicas of each shard"); err != nil {
		return nil, err
	}

	behind := map[string]error{}
	for _, s := range c.Map.Shards {
		pending := slices.DeleteFunc(c.voters(s.ID), func(node string) bool {
			return behind[node] != nil || c.progress.Nodes[node].ComparedSlots >= slotsThrough(&s)
		})

		var agreed []string
		if slices.ContainsFunc(pending, c.isReachable) {
			faults := c.report.Faults
			compared, err := c.compareReplicas(ctx, s.ID)
			if err != nil {
				return nil, fmt.Errorf("shard %d: %w", s.ID, err)
			}
			if c.report.Faults == faults && 2*len(compared) > len(c.voters(s.ID)) {
				agreed = compared
			}
		}

		for _, node := range pending {
			if !slices.Contains(agreed, node) {
				behind[node] = fmt.Errorf("node %s: its replica of shard %d has not been compared", node, s.ID)
				continue
			}
			c.progress.Nodes[node].ComparedSlots = slotsThrough(&s)
			c.advanced = true
		}
		if len(agreed) == 0 {
			continue
		}
		if err := c.save(ctx, func() {}); err != nil {
			return nil, err
		}
	}

	if len(behind) > 0 {
		return behind[slices.Min(slices.Collect(maps.Keys(behind)))], nil
	}
	return nil, nil
}

func (c *pass) isReachable(node string) bool { return !slices.Contains(c.Unreachable, node) }

// checkEachNode runs step 1 on all nodes at once. It does not wait for the return of a node that has no voters.
func (c *pass) checkEachNode(ctx context.Context) error {
	nodes := slices.Sorted(maps.Keys(c.progress.Nodes))
	errs := c.callNodes(ctx, nodes, func(ctx context.Context, i int) error { return c.checkNode(ctx, nodes[i]) })

	for i, node := range nodes {
		if errs[i] != nil && c.hasVoters(node) {
			return fmt.Errorf("node %s: %w", node, errs[i])
		}
	}
	return nil
}

func (c *pass) checkNode(ctx context.Context, node string) error {
	progress := c.progress.Nodes[node]
	if progress.CheckedSlots == graph.NumSlots {
		return nil
	}
	if !c.isReachable(node) {
		return graph.ErrUnreachable
	}

	checker, err := c.node(node)
	if err != nil {
		return err
	}
	if progress.Interrupted {
		return c.checkNodeByShard(ctx, node, checker)
	}

	if err := c.save(ctx, func() { progress.Interrupted = true }); err != nil {
		return err
	}
	r, err := checker.Check(ctx, c.onProgress)
	if err != nil {
		return err
	}

	c.mergeReport(node, r)
	return c.save(ctx, func() {
		progress.Interrupted = false
		c.noteCrossNode(node, r)
		if r.Faults > 0 {
			return
		}

		progress.CheckedSlots = graph.NumSlots
		c.advanced = true
		if c.hasVoters(node) {
			c.progress.Skipped += skippedOnNode(r)
		}
	})
}

// noteCrossNode records whether a node's report makes step 2 necessary. A node without voters has fewer shards than
// those that it copies from, so it does not count. c.progressMu must be held.
func (c *pass) noteCrossNode(node string, r check.Report) {
	if r.CrossNode > 0 && c.hasVoters(node) {
		c.progress.SkippedCrossNode = true
	}
}

func (c *pass) checkNodeByShard(ctx context.Context, node string, checker peer.Checker) error {
	progress := c.progress.Nodes[node]
	clean := true
	for _, s := range c.Map.Shards {
		if !slices.Contains(c.Members[s.ID], node) || progress.CheckedSlots >= slotsThrough(&s) {
			continue
		}

		r, err := checker.CheckShard(ctx, s.ID)
		if err != nil && !c.isVoter(s.ID, node) && ctx.Err() == nil {
			continue
		}
		if err != nil {
			return err
		}

		c.mergeReport(node, r)
		if clean = clean && r.Faults == 0; !clean {
			continue // The faults of the other shards can be repaired at the same time.
		}
		err = c.completeStep(ctx, func() {
			progress.CheckedSlots = slotsThrough(&s)
			c.noteCrossNode(node, r)
			c.progress.Skipped += skippedOnNode(r)
		})
		if err != nil {
			return err
		}
	}

	if !clean {
		return nil
	}
	return c.completeStep(ctx, func() { progress.CheckedSlots = graph.NumSlots })
}
