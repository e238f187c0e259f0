package cluster

import (
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/server/peer"
)

// suspectEdge is an edge whose forward (index 0) and inverse (index 1) entries appear to differ.
type suspectEdge struct {
	ends   [2]check.Entry
	shards [2]uint32
}

// checkEdges compares forward and inverse edges that are stored on different nodes.
func (c *pass) checkEdges(ctx context.Context) error {
	if c.crossNodeEdges == 0 {
		return nil
	}
	buckets, err := c.suspectBuckets(func(a peer.Checker, id uint32) ([]uint64, error) { return a.SumEdges(ctx, id, c.seed) })
	if err != nil || len(buckets) == 0 {
		return err
	}
	edges, err := c.findSuspectEdges(ctx, buckets)
	if err != nil {
		return err
	}
	return c.recheck(ctx, edges)
}

// suspectBuckets adds up the hash buckets of all shards and returns those with a nonzero total.
func (c *pass) suspectBuckets(sum func(a peer.Checker, id uint32) ([]uint64, error)) ([]uint32, error) {
	var sums []uint64
	for _, id := range c.shardIDs() {
		part, err := callShard(c, id, func(a peer.Checker) ([]uint64, error) { return sum(a, id) })
		if err != nil {
			return nil, err
		}
		if sums == nil {
			sums = make([]uint64, len(part))
		}
		if len(part) != len(sums) {
			return nil, fmt.Errorf("shard %d returned %d hash buckets, but another shard returned %d: the nodes run different versions", id, len(part), len(sums))
		}
		for i := range part {
			sums[i] += part[i]
		}
	}
	return check.SuspectSums(sums), nil
}

// callShard calls the leader of a shard, and falls back to its other replicas on error.
func callShard[T any](c *pass, id uint32, call func(peer.Checker) (T, error)) (out T, err error) {
	nodes := slices.Clone(c.nodes[id])
	if i := slices.Index(nodes, c.leaders[id]); i > 0 {
		nodes[0], nodes[i] = nodes[i], nodes[0]
	}
	for _, node := range nodes {
		var a peer.Checker
		if a, err = c.node(node); err == nil {
			if out, err = call(a); err == nil {
				return out, nil
			}
		}
	}
	return out, fmt.Errorf("shard %d: %w", id, err)
}

// findSuspectEdges returns the mismatched edges in the given buckets.
func (c *pass) findSuspectEdges(ctx context.Context, buckets []uint32) ([]suspectEdge, error) {
	seen := map[graph.EdgeName]*[2]uint64{}
	var order []graph.EdgeName
	for _, id := range c.shardIDs() {
		ends, err := callShard(c, id, func(a peer.Checker) ([]check.Entry, error) { return a.FindEdges(ctx, id, c.seed, buckets) })
		if err != nil {
			return nil, err
		}
		if len(ends) == check.MaxFoundEnds {
			c.report.Skipped++ // The result may be truncated.
		}
		for _, e := range ends {
			both := seen[e.EdgeName]
			if both == nil {
				both = new([2]uint64)
				seen[e.EdgeName] = both
				order = append(order, e.EdgeName)
			}
			both[endIndex(e.Forward)] = e.Hash
		}
	}
	var out []suspectEdge
	for _, name := range order {
		if both := seen[name]; both[0] == both[1] {
			continue
		}
		d := suspectEdge{ends: [2]check.Entry{{EdgeName: name, Forward: true}, {EdgeName: name}}}
		for i := range d.ends {
			v, err := d.ends[i].Vertex(c.m.replicas.shards.Schema())
			if err != nil {
				return nil, err
			}
			d.shards[i] = c.shardOf(graph.SlotOf(v))
		}
		out = append(out, d)
	}
	return out, nil
}

func endIndex(atSource bool) int {
	if atSource {
		return 0
	}
	return 1
}

func (c *pass) shardOf(slot graph.Slot) uint32 {
	for i := range c.mp.Shards {
		if s := &c.mp.Shards[i]; uint16(slot) >= uint16(s.First) && uint16(slot) <= uint16(s.Last) {
			return s.ID
		}
	}
	return catalogShard
}

// observedEdge is the state of a forward edge and its inverse.
type observedEdge [2]check.EntryState

// observation is one reading of all suspect edges and of their shards' stream positions.
type observation struct {
	edges  []observedEdge
	shards map[uint32]*check.Observation
}

// recheck observes the edges until each one matches or its mismatch is confirmed.
func (c *pass) recheck(ctx context.Context, edges []suspectEdge) error {
	prev, err := c.observe(ctx, edges)
	for attempt := 0; err == nil && len(edges) > 0; attempt++ {
		if attempt == maxRechecks {
			c.report.Skipped += uint64(len(edges))
			return nil
		}
		var cur *observation
		if cur, err = c.observe(ctx, edges); err != nil {
			return err
		}
		kept := edges[:0]
		rest := &observation{shards: cur.shards}
		for i, d := range edges {
			switch e := cur.edges[i]; {
			case e[0].Moved || e[1].Moved:
				c.report.Skipped++
			case e[0].Hash == e[1].Hash:
			case d.isConfirmed(prev, cur, i):
				c.addFinding("edge type %d, %d -> %d (shards %d and %d): %s", d.ends[0].Type, d.ends[0].Src, d.ends[0].Dst,
					d.shards[0], d.shards[1], describeMismatch(e))
				c.report.Repairs.Edges = append(c.report.Repairs.Edges, d.ends[0].EdgeName)
			default:
				kept, rest.edges = append(kept, d), append(rest.edges, e)
			}
		}
		edges, prev = kept, rest
		sleep(ctx, recheckInterval)
	}
	if err == nil {
		err = ctx.Err()
	}
	return err
}

func describeMismatch(e observedEdge) string {
	switch {
	case e[0].Hash == 0:
		return "the inverse edge has no forward edge"
	case e[1].Hash == 0:
		return "the inverse edge is missing"
	}
	return "the forward and inverse edges differ in time or properties"
}

// observe reads the forward and inverse entries of the edges with one request per shard.
func (c *pass) observe(ctx context.Context, edges []suspectEdge) (*observation, error) {
	endsByShard := map[uint32][]check.Entry{}
	index := make([][2]int, len(edges))
	for i := range edges {
		for j, id := range edges[i].shards {
			index[i][j] = len(endsByShard[id])
			endsByShard[id] = append(endsByShard[id], edges[i].ends[j])
		}
	}
	out := &observation{edges: make([]observedEdge, len(edges)), shards: map[uint32]*check.Observation{}}
	for id, ends := range endsByShard { // any order: isConfirmed does not depend on the order of the reads
		seen, err := callShard(c, id, func(a peer.Checker) (*check.Observation, error) { return a.ObserveEdges(ctx, id, c.seed, ends) })
		if err != nil {
			return nil, err
		}
		out.shards[id] = seen
	}
	for i := range edges {
		for j, id := range edges[i].shards {
			out.edges[i][j] = out.shards[id].Entries[index[i][j]]
		}
	}
	return out, nil
}

// isConfirmed reports whether the mismatch of edge i is a fault. It is if neither entry changed
// between the two observations and all deliveries that were in flight have arrived.
func (d *suspectEdge) isConfirmed(prev, cur *observation, i int) bool {
	for j := range d.ends {
		if prev.edges[i][j].Before != cur.edges[i][j].After {
			return false
		}
	}
	a, b := d.shards[0], d.shards[1]
	return check.Passed(a, b, prev.shards[a], prev.shards[b], cur.shards[a], cur.shards[b]) &&
		check.Passed(b, a, prev.shards[b], prev.shards[a], cur.shards[b], cur.shards[a])
}
