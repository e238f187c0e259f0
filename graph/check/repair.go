package check

import (
	"context"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

const (
	// repairBatchSize is the number of edges per repair command. It is small because writes wait
	// while the command reads the edges' lists.
	repairBatchSize = 64
	// maxEdgeRepairs limits the edge repairs that one check collects. The next check finds the rest.
	maxEdgeRepairs = 1 << 16
)

// Repairs lists the faults that can be repaired.
type Repairs struct {
	// Lists holds the corrupt lists of inverse edges. Repair empties these lists, which is
	// appropriate only if the shard cannot be rebuilt from another replica.
	Lists []graph.ListKey
	// Edges are the edges whose inverse or expiry queue entry must be rewritten from the forward edge.
	Edges []graph.EdgeName
	// Derived holds the derived counters whose stored Value differs from Sum, the total of all shards.
	Derived []DerivedPart
	Totals  []TotalsFault
	// CorruptShards are the shards whose replica on the checked node is corrupt.
	CorruptShards []uint32
}

// A TotalsFault is an error in a shard's stored number of edges of one type.
type TotalsFault struct {
	Shard  uint32
	Type   graph.EdgeType
	Deltas [4]int64 // counted minus stored, indexed by graph.Direction
}

// Add appends the repairs of another node, except for CorruptShards. Duplicates are harmless.
func (r *Repairs) Add(other *Repairs) {
	r.Lists = append(r.Lists, other.Lists...)
	r.Edges = append(r.Edges, other.Edges...)
	r.Derived = append(r.Derived, other.Derived...)
	r.Totals = append(r.Totals, other.Totals...)
}

// IsEmpty reports whether Checker.Repair would have nothing to do.
func (r *Repairs) IsEmpty() bool { return len(r.Lists)+len(r.Edges)+len(r.Derived)+len(r.Totals) == 0 }

func (r *Repairs) addEdge(e graph.EdgeName) {
	if len(r.Edges) < maxEdgeRepairs {
		r.Edges = append(r.Edges, e)
	}
}

// Repair applies one stage of the repairs in report and returns the number of repairs applied. The
// caller must alternate between checking and repairing until no faults remain. Client writes may
// continue meanwhile.
//
// The first stage clears corrupt lists, the second rewrites inverse edges, and the third corrects counters
// and edge totals. The order matters because a missing edge makes a correct counter appear wrong.
func (c *Checker) Repair(ctx context.Context, report *Report) (applied int, err error) {
	repairs := &report.Repairs
	execute := func(shard uint32, cmd []byte, n int) {
		if err != nil {
			return
		}
		if _, err = c.host.Execute(ctx, shard, cmd); err != nil {
			err = fmt.Errorf("shard %d: %w", shard, err)
			return
		}
		applied += n
	}

	switch {
	case len(repairs.Lists) > 0:
		// Clear the corrupt lists. The next check reports their edges as missing, and the next repair
		// restores them.
		for _, l := range repairs.Lists {
			execute(c.shardOf(l.Vertex), codec.EncodeClearList(l), 1)
		}

	case len(repairs.Edges) > 0:
		for id, edges := range c.groupBySource(repairs.Edges) { // any order: the shards are independent
			for batch := range slices.Chunk(edges, repairBatchSize) {
				execute(id, codec.EncodeRepairInverse(batch), len(batch))
			}
		}

	case report.Skipped > report.CrossNode:
	// An edge that the check skipped may still need repair, which would change the edge counts. Do
	// not correct counters and totals yet.
	default:
		// Several nodes or concurrent checks can find the same fault. They all derive the same adjustment ID
		// from the fault, so the shard ignores the duplicates that arrive within its deduplication period.
		for _, f := range repairs.Derived {
			lack := f.lack().AtLevel(c.meta.FeatureLevel())
			a := codec.Adjustment{Counter: f.counter(), Delta: lack.Value, Wraps: lack.Wraps}
			a.ID = fmt.Sprintf("fix:%v:%d:%d", f.Owner, f.Metric, a.Delta)
			if a.Wraps != 0 {
				a.ID = fmt.Sprintf("fix:%x", xxhash.Sum64String(fmt.Sprint(a.ID, ":", a.Wraps)))
			}
			if f.Period != 0 {
				a.ID = fmt.Sprintf("fix:%x", xxhash.Sum64String(fmt.Sprint(a.ID, f.Period)))
			}
			execute(c.shardOf(f.Owner), a.Encode(), 1)
		}
		for _, f := range repairs.Totals {
			a := codec.Adjustment{Type: f.Type, TotalDeltas: f.Deltas}
			a.ID = fmt.Sprintf("fix:%d:%x", f.Type, xxhash.Sum64String(fmt.Sprint(f.Deltas)))
			execute(f.Shard, a.Encode(), 1)
		}
	}
	return applied, err
}

func (c *Checker) shardOf(v graph.Vertex) uint32 { return c.meta.ShardOf(graph.SlotOf(v)) }

// groupBySource groups edges by the shard that stores their source vertex.
func (c *Checker) groupBySource(edges []graph.EdgeName) map[uint32][]graph.EdgeName {
	byShard := map[uint32][]graph.EdgeName{}
	for _, e := range edges {
		if def, ok := c.meta.Schema().EdgeTypeByID(e.Type); ok {
			id := c.shardOf(def.ForwardList(e.Src).Vertex)
			byShard[id] = append(byShard[id], e)
		}
	}
	return byShard
}

// MarkCorrupt stops the local replica of a shard so that the cluster rebuilds it. It fails and leaves
// the replica running if the other replicas do not form a majority.
func (c *Checker) MarkCorrupt(_ context.Context, shard uint32, reason string) error {
	r, err := c.host.Replica(shard)
	if err != nil {
		return err
	}
	if !r.Fail(kv.Corruptionf("shard %d: %s", shard, reason)) {
		return fmt.Errorf("shard %d: cannot rebuild the replica because the other replicas do not form a majority",
			shard)
	}
	return nil
}
