package check

import (
	"context"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/wait"
	"github.com/lianadb/liana/kv"
)

// tellAtOnce is how many facts one command tells. It reads their lists, writes wait
// meanwhile, and all that goes to one shard is one delivery.
const tellAtOnce = 64

// maxMends bounds the edges that one check has mended. A check after it finds the others.
const maxMends = 1 << 16

// Repairs are what puts the findings of a check right.
//
// Sums are only to be mended where no edge is, or is in doubt: the edges that are come back
// into the lists, or leave them, which the sums know already.
type Repairs struct {
	// Lists of mirrors that cannot be read, to be emptied. That is for shards with one replica.
	Lists   []graph.ListKey
	Edges   []graph.EdgeName // whose other ends are to be told what the facts are
	Derived []DerivedFault
	Totals  []TotalsFault
	// CorruptShards are the shards of which the node that was checked holds a damaged replica.
	CorruptShards []uint32
}

// TotalsFault is what a shard's numbers of edges of a type lack, by direction.
type TotalsFault struct {
	Shard  uint32
	Type   graph.EdgeType
	Deltas [4]int64
}

func totalsFault(shard uint32, told, found *codec.Total) TotalsFault {
	f := TotalsFault{Shard: shard, Type: told.Type}
	for i := range f.Deltas {
		f.Deltas[i] = int64(found.Edges[i]) - int64(told.Edges[i])
	}
	return f
}

// Add adds what another node has found. Most it will have found, too.
func (m *Repairs) Add(other *Repairs) {
	m.Lists = append(m.Lists, other.Lists...)
	m.Edges = append(m.Edges, other.Edges...)
	m.Derived = append(m.Derived, other.Derived...)
	m.Totals = append(m.Totals, other.Totals...)
}

func (m *Repairs) edge(name edgeName) {
	if len(m.Edges) < maxMends {
		m.Edges = append(m.Edges, graph.EdgeName{Type: name.kind, Src: name.src, Dst: name.dst})
	}
}

func (m *Repairs) damaged(shard uint32) {
	if !slices.Contains(m.CorruptShards, shard) {
		m.CorruptShards = append(m.CorruptShards, shard)
	}
}

// Repair puts right what a check has found, and returns how many of its findings it has
// dealt with. Lists come first, then edges, then sums: see Mends. Writes may go on. The nodes of a
// cluster, and two checks at once, find the same: what a sum lacks is its name, and is
// added once in the time for which names are kept.
func (g *Checker) Repair(ctx context.Context, r *Report) (done int, err error) {
	m := &r.Repairs
	for _, l := range m.Lists {
		if err := g.host.Execute(ctx, g.meta.Owners().OfSlot(graph.SlotOf(l.Vertex)).Shard, codec.EncodeClearList(l)); err != nil {
			return done, fmt.Errorf("list %v: %w", l, err)
		}
		done++
	}
	if done > 0 {
		return done, nil // their edges are found by the next check
	}
	if len(m.Edges) > 0 {
		return g.mendEdges(ctx, m.Edges)
	}
	if r.Skipped > r.CrossNode {
		return 0, nil // some may be edges to mend, which are written to too often to tell
	}
	for _, f := range m.Derived {
		a := codec.Adjustment{
			ID: fmt.Sprintf("mend:%v:%d:%d", f.Owner, f.Metric, f.Sum-f.Value), Counter: graph.CounterRef{Vertex: f.Owner, Metric: f.Metric}, Delta: f.Sum - f.Value,
		}
		if err := g.amend(ctx, g.meta.Owners().OfSlot(graph.SlotOf(f.Owner)).Shard, &a); err != nil {
			return done, err
		}
		done++
	}
	for _, f := range m.Totals {
		a := codec.Adjustment{ID: fmt.Sprintf("mend:%d:%x", f.Type, xxhash.Sum64String(fmt.Sprint(f.Deltas))), Type: f.Type, TotalDeltas: f.Deltas}
		if err := g.amend(ctx, f.Shard, &a); err != nil {
			return done, err
		}
		done++
	}
	return done, nil
}

func (g *Checker) amend(ctx context.Context, shard uint32, a *codec.Adjustment) error {
	if err := g.host.Execute(ctx, shard, a.Encode()); err != nil {
		return fmt.Errorf("shard %d: %w", shard, err)
	}
	return nil
}

// mendEdges has the shards of facts tell the other ends what they are.
func (g *Checker) mendEdges(ctx context.Context, edges []graph.EdgeName) (done int, err error) {
	byShard := map[uint32][]graph.EdgeName{}
	for _, e := range edges {
		def, ok := g.meta.Schema().EdgeTypeByID(e.Type)
		if !ok {
			continue
		}
		id := g.meta.Owners().OfSlot(graph.SlotOf(def.ForwardList(e.Src).Vertex)).Shard
		byShard[id] = append(byShard[id], e)
	}
	for id, all := range byShard { // any order: each tells for itself
		for part := range slices.Chunk(all, tellAtOnce) {
			if err := g.host.Execute(ctx, id, codec.EncodeRepairInverse(part)); err != nil {
				return done, fmt.Errorf("shard %d: %w", id, err)
			}
			done += len(part)
		}
	}
	return done, nil
}

// AwaitStreams waits until all that was on its way between shards has arrived. look looks at
// no ends of a shard, see LookAtEnds.
func AwaitStreams(ctx context.Context, shards []uint32, look func(shard uint32) (*Observation, error)) error {
	var then map[uint32]*Observation
	for {
		now := map[uint32]*Observation{}
		for _, id := range shards {
			seen, err := look(id)
			if err != nil {
				return fmt.Errorf("shard %d: %w", id, err)
			}
			now[id] = seen
		}
		if then == nil {
			then = now
		}
		if received(then, now) {
			return nil
		}
		if err := wait.Sleep(ctx, settlePause); err != nil {
			return err
		}
	}
}

// received reports whether what shards had given then has arrived now.
func received(then, now map[uint32]*Observation) bool {
	for from, a := range then { // any order: all count
		for to, given := range a.Sent {
			if b := now[to]; b != nil && b.Received[from] < given {
				return false
			}
		}
	}
	return true
}

// MarkCorrupt gives up this node's replica of a shard as damaged, for a check has found that it
// says what the others do not. Another is made of these; where there are none, the replica
// goes on.
func (g *Checker) MarkCorrupt(_ context.Context, shard uint32, why string) error {
	mb, err := g.host.Replica(shard)
	if err != nil {
		return err
	}
	if !mb.Fail(kv.Corruptionf("shard %d: %s", shard, why)) {
		return fmt.Errorf("shard %d: there is no other replica on another node", shard)
	}
	return nil
}
