package check

import (
	"maps"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
)

// totalsCheck compares the stored edge totals of shards with the edges that a scan counted.
type totalsCheck struct {
	report   *Report
	schema   *graph.Schema
	families []*splitFamily
}

// A splitFamily is the set of shards that were split from one ancestor. A split does not recount
// edges, so the stored edge totals are exact only when summed over all of these shards.
type splitFamily struct {
	lineage   *codec.Lineage
	slots     int // number of slots that the members seen so far own
	deltas    totalDeltas
	members   map[uint32]totalDeltas // by shard; they include the edges that went to other members
	recovered bool                   // a member has been affected by a recovery
}

// totalDeltas holds counted edges minus stored totals, by edge type and direction.
type totalDeltas map[graph.EdgeType][4]int64

func (d totalDeltas) add(totals codec.EdgeCounts, sign int64) {
	for _, t := range totals {
		deltas := d[t.Type]
		for dir := range deltas {
			deltas[dir] += sign * int64(t.Edges[dir])
		}
		d[t.Type] = deltas
		if deltas == [4]int64{} {
			delete(d, t.Type)
		}
	}
}

func (c *totalsCheck) addShard(v *view.View, counted codec.EdgeCounts) {
	deltas := totalDeltas{}
	deltas.add(counted, 1)
	deltas.add(v.Totals, -1)

	if v.Lineage != nil {
		f := c.family(v.Lineage)
		f.slots += ownedSlots(v)
		f.deltas.add(counted, 1)
		f.deltas.add(v.Totals, -1)
		f.deltas.add(v.Lineage.Base, 1)
		f.members[v.Shard] = deltas
		f.recovered = f.recovered || v.Recoveries.Incident != 0
		return
	}

	repairs := &c.report.Repairs
	for _, t := range slices.Sorted(maps.Keys(deltas)) {
		c.report.repairableFaultf("shard %d: %s", v.Shard, describeTotals(c.schema, t, deltas[t]))
		// Do not repair the totals of a shard with a corrupt list, because some edges were not counted.
		if !slices.Contains(repairs.CorruptShards, v.Shard) {
			repairs.Totals = append(repairs.Totals, TotalsFault{Shard: v.Shard, Type: t, Deltas: deltas[t]})
		}
	}
}

// family finds or creates the splitFamily for l. It matches on the slot range as well as the
// ancestor shard, because one shard can be the ancestor of two families. That happens if the Raft
// entry for its first split was lost during recovery from quorum loss.
func (c *totalsCheck) family(l *codec.Lineage) *splitFamily {
	for _, f := range c.families {
		if f.lineage.Root == l.Root && f.lineage.First == l.First && f.lineage.Last == l.Last {
			return f
		}
	}
	f := &splitFamily{lineage: l, deltas: totalDeltas{}, members: map[uint32]totalDeltas{}}
	c.families = append(c.families, f)
	return f
}

// finish verifies the combined edge totals of shards split from one ancestor, if all of them are on this node.
func (c *totalsCheck) finish() {
	for _, f := range c.families {
		if f.slots != int(f.lineage.Last-f.lineage.First)+1 {
			continue
		}

		for _, t := range slices.Sorted(maps.Keys(f.deltas)) {
			if c.schema.EdgeTypeDropped(t) {
				continue // Lineage.Base still counts its edges.
			}
			c.report.repairableFaultf("shard %d and the shards split from it: %s",
				f.lineage.Root, describeTotals(c.schema, t, f.deltas[t]))
			if f.recovered {
				c.report.StaleTotals++
			}

			repairs := &c.report.Repairs
			if !slices.ContainsFunc(repairs.CorruptShards, func(id uint32) bool { return f.members[id] != nil }) {
				repairs.Totals = append(repairs.Totals, f.corrections(t)...)
			}
		}
	}
}

// corrections divides the error in the family's totals of one type among the members. A shard skips the lists of a
// type whose total is zero, so each member must be left with a total of at least its own edges. Writes do not change
// the differences that decide this, so all nodes compute the same corrections.
func (f *splitFamily) corrections(t graph.EdgeType) (faults []TotalsFault) {
	rest := f.deltas[t]
	for _, deltas := range f.members { // any order: computes a sum
		for dir, missing := range deltas[t] {
			rest[dir] -= max(missing, 0)
		}
	}

	for _, shard := range slices.Sorted(maps.Keys(f.members)) {
		fault := TotalsFault{Shard: shard, Type: t}
		for dir, missing := range f.members[shard][t] {
			surplus := max(-missing, 0)
			share := max(rest[dir], -surplus)
			rest[dir] -= share
			fault.Deltas[dir] = max(missing, 0) + share
		}
		if fault.Deltas != [4]int64{} {
			faults = append(faults, fault)
		}
	}
	return faults
}
