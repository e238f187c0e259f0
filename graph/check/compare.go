package check

import (
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
)

// maxRechecks limits how often a mismatched edge is read again before it counts as skipped.
const maxRechecks = 100

// A Source reads from a replica of the given shard. A [Checker] is the Source for local replicas.
type Source interface {
	// SumEdges assigns the shard's edges to hash buckets and returns the sum of the edge hashes in
	// each bucket.
	SumEdges(ctx context.Context, shard uint32, seed uint64) ([]uint64, error)
	// FindEdges returns up to 50,000 forward or inverse edges that hash to the given buckets.
	FindEdges(ctx context.Context, shard uint32, seed uint64, buckets []uint32) ([]Entry, error)
	// ObserveEdges reads the given edges, and how far outbox delivery to and from the shard has progressed.
	ObserveEdges(ctx context.Context, shard uint32, seed uint64, entries []Entry) (*Observation, error)
	// SumDerived returns one checksum per hash bucket. The shard's derived counters are subtracted
	// from the checksums, and the edge counts that such counters are derived from are added.
	SumDerived(ctx context.Context, shard uint32, seed uint64) ([]uint64, error)
	// FindDerived returns the derived counters in the requested hash buckets. Each result holds the
	// value that the shard stores and the number of the shard's edges that count toward that counter.
	FindDerived(ctx context.Context, req DerivedRequest) (*DerivedParts, error)
}

// A Comparison verifies the invariants that span shards and adds its results to Report.
type Comparison struct {
	Source  Source
	Shards  []uint32
	ShardOf func(graph.Slot) uint32
	Schema  *graph.Schema
	Seed    uint64 // hash seed; should be random
	Report  *Report
}

// A suspect is an edge whose forward and inverse copies differed when they were last read. Its
// arrays are indexed by the constants forward and inverse.
type suspect struct {
	name   graph.EdgeName
	at     [2]location
	states [2]EntryState
}

// CheckEdges compares all forward edges with their inverse edges.
func (c *Comparison) CheckEdges(ctx context.Context) error {
	buckets, err := c.suspectBuckets(ctx, c.Source.SumEdges)
	if err != nil {
		return err
	}
	return c.CheckEdgeBuckets(ctx, buckets)
}

// CheckEdgeBuckets is the part of CheckEdges that follows the calls of Source.SumEdges.
func (c *Comparison) CheckEdgeBuckets(ctx context.Context, buckets []uint32) error {
	if len(buckets) == 0 {
		return nil
	}

	var edges []suspect
	index := map[graph.EdgeName]int{}
	for _, id := range c.Shards {
		entries, err := c.Source.FindEdges(ctx, id, c.Seed, buckets)
		if err != nil {
			return err
		}
		if len(entries) == maxResults {
			c.Report.Skipped++ // The response may be truncated.
		}

		for _, e := range entries {
			if c.Schema.EdgeTypeDropped(e.Type) {
				continue // The shard has not applied the drop yet.
			}
			if _, ok := index[e.EdgeName]; !ok {
				at, err := locate(c.Schema, e.EdgeName)
				if err != nil {
					return err
				}
				index[e.EdgeName] = len(edges)
				edges = append(edges, suspect{name: e.EdgeName, at: at})
			}
			edges[index[e.EdgeName]].states[e.side()].Hash = e.Hash
		}
	}

	return c.confirmEdges(ctx, slices.DeleteFunc(edges, suspect.matches))
}

func (e suspect) matches() bool { return e.states[forward].Hash == e.states[inverse].Hash }

// suspectBuckets adds up the bucket sums of all shards and returns the nonzero buckets.
func (c *Comparison) suspectBuckets(
	ctx context.Context, sum func(ctx context.Context, shard uint32, seed uint64) ([]uint64, error),
) ([]uint32, error) {
	var total Sums
	for _, id := range c.Shards {
		sums, err := sum(ctx, id, c.Seed)
		if err != nil {
			return nil, err
		}
		if total, err = total.Add(sums); err != nil {
			return nil, fmt.Errorf("shard %d: %w", id, err)
		}
	}
	return total.Suspects(), nil
}

// confirmEdges rereads each edge until it matches its inverse, is confirmed as a fault or is skipped.
func (c *Comparison) confirmEdges(ctx context.Context, edges []suspect) error {
	prev, err := c.observe(ctx, edges)
	if err != nil {
		return err
	}

	for range maxRechecks {
		before := slices.Clone(edges)
		cur, err := c.observe(ctx, edges)
		if err != nil {
			return err
		}

		undecided := edges[:0]
		for i, e := range edges {
			src, dst := c.shardAt(e.at[forward]), c.shardAt(e.at[inverse])
			switch {
			case e.states[forward].Moved || e.states[inverse].Moved:
				c.Report.Skipped++
			case e.matches():
			case e.unchangedSince(before[i]) && caughtUp(prev, cur, src, dst) && caughtUp(prev, cur, dst, src):
				c.reportEdge(e)
			default:
				undecided = append(undecided, e)
			}
		}
		edges = undecided
		prev = cur

		if len(edges) == 0 {
			return nil
		}
		if err := wait.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}

	c.Report.Skipped += uint64(len(edges))
	return nil
}

func (c *Comparison) shardAt(at location) uint32 { return c.ShardOf(graph.SlotOf(at.list.Vertex)) }

func (e suspect) unchangedSince(old suspect) bool {
	return old.states[forward].Before == e.states[forward].After &&
		old.states[inverse].Before == e.states[inverse].After
}

// caughtUp reports whether a mismatch between two shards can no longer be explained by outbox records in
// transit. prev and cur are successive observations of the shards. In cur, the receiver must have applied
// every record that the sender had sent in prev. The sender may have been read from a lagging follower, so
// in cur it must also have sent every record that the receiver had applied in prev.
func caughtUp(prev, cur map[uint32]*Observation, from, to uint32) bool {
	return cur[to].Received[from] >= prev[from].Sent[to] && cur[from].Sent[to] >= prev[to].Received[from]
}

// observe reads the forward and inverse copies of each edge into edges[i].states. It sends one
// request per shard and returns the responses by shard ID.
func (c *Comparison) observe(ctx context.Context, edges []suspect) (map[uint32]*Observation, error) {
	requests := map[uint32][]Entry{}
	targets := map[uint32][]*EntryState{}
	for i := range edges {
		for side, at := range edges[i].at {
			id := c.shardAt(at)
			requests[id] = append(requests[id], Entry{EdgeName: edges[i].name, Forward: side == forward})
			targets[id] = append(targets[id], &edges[i].states[side])
		}
	}

	responses := map[uint32]*Observation{}
	for id, entries := range requests { // any order: each request fills in different entries
		obs, err := c.Source.ObserveEdges(ctx, id, c.Seed, entries)
		if err != nil {
			return nil, err
		}
		responses[id] = obs
		for i, target := range targets[id] {
			*target = obs.Entries[i]
		}
	}
	return responses, nil
}

// reportEdge adds a confirmed mismatch between an edge and its inverse to the report, along with
// the repair that it needs.
func (c *Comparison) reportEdge(e suspect) {
	problem := "the forward and inverse edges have different properties"
	switch fwd, inv := e.states[forward], e.states[inverse]; {
	case fwd.Hash == 0:
		problem = "the inverse edge has no forward edge"
	case inv.Hash == 0:
		problem = "the inverse edge is missing"
	case fwd.Time != inv.Time:
		problem = fmt.Sprintf("the forward edge has time %d, but the inverse edge has time %d", fwd.Time, inv.Time)
	}

	kind := edgeTypeName(c.Schema, e.name.Type)
	if e.name.Hidden {
		kind = "hidden " + kind
	}
	src, dst := e.at[forward], e.at[inverse]
	c.Report.Faultf("%s edge %s -> %s: %s (source in shard %d, destination in shard %d)",
		kind, c.Schema.DescribeVertex(src.list.Vertex), c.Schema.DescribeVertex(dst.list.Vertex), problem,
		c.shardAt(src), c.shardAt(dst))
	c.Report.Repairs.addEdge(e.name)
}

// WaitForDeliveries waits until every outbox record that the shards had queued for each other
// before the call has been delivered.
func WaitForDeliveries(ctx context.Context, src Source, shards []uint32) error {
	sent := map[uint32]map[uint32]graph.Position{}
	for _, id := range shards {
		obs, err := src.ObserveEdges(ctx, id, 0, nil)
		if err != nil {
			return err
		}
		sent[id] = obs.Sent
	}

	for _, to := range shards {
		for {
			obs, err := src.ObserveEdges(ctx, to, 0, nil)
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(shards, func(from uint32) bool { return obs.Received[from] < sent[from][to] }) {
				break
			}
			if err := wait.Sleep(ctx, pollInterval); err != nil {
				return err
			}
		}
	}
	return nil
}
