package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/catalog"
	"github.com/lianadb/liana/server/peer"
)

// remakeTime bounds how long a repair waits for a replica to be made anew. That goes on by
// itself.
const remakeTime = 10 * time.Minute

// repair puts right what the check has found, and reports whether it is to be looked at
// again. Damaged replicas come first and alone: they are made anew of the others, which takes
// a while, and what they say of edges and sums counts for nothing.
func (c *clusterCheck) repair(ctx context.Context) (more bool, err error) {
	if give := c.giveUp(); len(give) > 0 {
		for _, p := range give {
			a, err := c.at(p.node)
			if err == nil {
				err = a.Condemn(ctx, p.shard, "a check has found it damaged")
			}
			if err != nil {
				return false, fmt.Errorf("shard %d on node %s: %w", p.shard, p.node, err)
			}
		}
		ctx, cancel := context.WithTimeout(ctx, remakeTime)
		defer cancel()
		return true, c.awaitReplicas(ctx)
	}
	if outboxStuck(c.m.ask(ctx, c.mp)) {
		return false, nil // Repairs travel through the outboxes, so they would not arrive.
	}
	// Where others have the list, they are what the replica is made of: its shard cannot do
	// with less than a majority.
	c.report.Mends.Lists = slices.DeleteFunc(c.report.Mends.Lists, func(l graph.ListKey) bool {
		return len(c.nodes[c.mp.ShardOf(uint16(graph.SlotOf(l.Vertex))).ID]) != 1
	})
	done, err := c.m.replicas.shards.Mend(ctx, &c.report)
	if err != nil || done == 0 && c.report.Skipped == 0 {
		return false, err
	}
	ctx, cancel := context.WithTimeout(ctx, arrivalTime)
	defer cancel()
	return true, graph.AwaitStreams(ctx, c.shards(), func(id uint32) (*graph.SeenEnds, error) {
		return ask(c, id, func(a peer.Checker) (*graph.SeenEnds, error) { return a.LookAtEnds(ctx, id, c.seed, nil) })
	})
}

// giveUp chooses damaged replicas to be given up now: those of one node, and none of a shard
// that has no majority of sound ones.
func (c *clusterCheck) giveUp() (out []place) {
	damaged := map[place]bool{}
	for _, p := range c.damaged {
		damaged[p] = true
	}
	for _, p := range c.damaged {
		bad := 0
		for _, node := range c.nodes[p.shard] {
			if damaged[place{p.shard, node}] {
				bad++
			}
		}
		if 2*bad < len(c.nodes[p.shard]) && (len(out) == 0 || out[0].node == p.node) && !slices.Contains(out, p) {
			out = append(out, p)
		}
	}
	return out
}

// awaitReplicas waits until all shards have their replicas again, and none has stopped.
func (c *clusterCheck) awaitReplicas(ctx context.Context) error {
	for {
		sleep(ctx, roundEvery)
		if err := ctx.Err(); err != nil {
			return err
		}
		mp := c.m.Map()
		reports := c.m.ask(ctx, mp)
		seen := observe(reports)
		if stopped, _ := stoppedReplicas(reports, seen); len(stopped) == 0 && whole(mp, seen) {
			return nil
		}
	}
}

// whole reports whether each shard has all replicas that the map wants, as voters.
func whole(mp *catalog.Map, seen map[uint32]seenShard) bool {
	for i := range mp.Shards {
		s := &mp.Shards[i]
		v, ok := seen[s.ID]
		if !ok {
			return false
		}
		voters := 0
		for _, m := range v.members {
			if m.voter {
				voters++
			}
		}
		if voters < len(wanted(s)) {
			return false
		}
	}
	return true
}
