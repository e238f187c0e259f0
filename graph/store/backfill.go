package store

import (
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// beginBackfills notes the derived counters that the schema adds to old. Where the shard
// has no edge of one of the types, all sums are 0, and there is nothing to do.
func (m *Machine) beginBackfills(old *graph.Schema) {
	next := slices.Clone(m.backfills)
	for _, d := range m.schema.DerivedAddedSince(old) {
		if m.own != nil && m.totals.Of(d.Over).Edges[graph.In] > 0 && m.totals.Of(d.Sum).Edges[graph.In] > 0 {
			next = append(next, codec.BackfillCursor{DerivedName: codec.DerivedNameOf(d)})
		}
	}
	slices.SortFunc(next, func(a, b codec.BackfillCursor) int {
		return int(a.Vertex)<<16 + int(a.Metric) - int(b.Vertex)<<16 - int(b.Metric)
	})
	m.setBackfills(next)
}

func (m *Machine) setBackfills(b codec.BackfillCursors) {
	m.backfills, m.backfillsNew = b, true
}

// applyBackfill makes a step. It does nothing where the shard is at another place: the
// step was made before.
func (m *Machine) applyBackfill(body []byte) error {
	s, err := codec.DecodeBackfillStep(body)
	if err != nil {
		return err
	}
	i := m.backfills.Find(s.DerivedName)
	if i < 0 || m.own == nil || m.backfills[i].UpTo != s.From {
		return nil
	}
	to := s.To
	if end := codec.AfterSlot(m.own.Last); to.Compare(end) >= 0 {
		to = end // the rest was split off since
	}
	if to.Compare(s.From) > 0 {
		d := codec.FindDerivedCounter(m.schema, s.DerivedName)
		owned, err := m.ownedBetween(d, s.From, to)
		if err != nil {
			return err
		}
		for _, v := range owned {
			if err := m.sendSum(d, v); err != nil {
				return err
			}
		}
	}
	next := slices.Clone(m.backfills)
	if next[i].UpTo = to; to == codec.AfterSlot(m.own.Last) || s.From.Compare(to) >= 0 {
		next = slices.Delete(next, i, i+1)
	}
	m.setBackfills(next)
	return nil
}

// sendSum adds the sum of a vertex to the counter of each that owns it, as the operations
// before this one left it.
func (m *Machine) sendSum(d *graph.Derived, v graph.Vertex) error {
	counted, err := m.open(graph.ListKey{Vertex: v, Type: d.Sum, Dir: graph.In})
	if err != nil {
		return err
	}
	n := int64(counted.w.Count())
	if n == 0 {
		return nil
	}
	return m.addToOwners(d, v, n)
}

// ownedBetween returns the vertices of the shard past from, up to to, that something owns:
// those of the last cut, and those that were changed since.
func (m *Machine) ownedBetween(d *graph.Derived, from, to codec.VertexPrefix) ([]graph.Vertex, error) {
	def, _ := m.schema.EdgeTypeByID(d.Over)
	from = from.ClampTo(m.own)
	it, err := m.cfg.Store.NewIter(kv.Span{Lower: from[:], Upper: codec.UpperBound(to)})
	if err != nil {
		return nil, err
	}
	defer it.Close()
	seen := map[graph.Vertex]bool{}
	w := codec.VertexScanner{Iter: it, Type: def}
	for ok := w.SeekAfter(from); ok; ok = w.Next() {
		if w.HasInEdges {
			seen[w.Vertex] = true
		}
	}
	if err := it.Error(); err != nil {
		return nil, err
	}
	for l := range m.lists { // any order: what it gives is sorted
		if p := codec.PrefixOf(l.Vertex); l.Type == d.Over && l.Dir == graph.In && p.Compare(from) > 0 && p.Compare(to) <= 0 {
			seen[l.Vertex] = true
		}
	}
	out := make([]graph.Vertex, 0, len(seen))
	for v := range seen {
		out = append(out, v)
	}
	slices.SortFunc(out, func(a, b graph.Vertex) int { return codec.PrefixOf(a).Compare(codec.PrefixOf(b)) })
	return out, nil
}

// Bounds of a step.
const (
	backfillOwned  = 128  // vertices whose sums are sent
	backfillWalked = 2048 // vertices that are looked at
)

// addToOwners adds to the derived counters of all that own a vertex.
func (m *Machine) addToOwners(d *graph.Derived, v graph.Vertex, delta int64) error {
	owners, err := m.open(graph.ListKey{Vertex: v, Type: d.Over, Dir: graph.In})
	if err != nil {
		return err
	}
	it := owners.w.Iter(edgelist.Query{Order: edgelist.ByID})
	for it.Next() {
		m.derived.add(graph.CounterRef{Vertex: graph.Vertex{Type: d.Vertex, ID: it.Edge().Peer}, Metric: d.Metric}, delta)
	}
	if err := it.Err(); err != nil {
		return fmt.Errorf("list %v: %w", owners.key, err)
	}
	return nil
}

func (m *Machine) cutBackfills(b kv.Batch) error {
	key := codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalBackfills)
	switch {
	case !m.backfillsNew:
		return nil
	case len(m.backfills) == 0:
		return b.Delete(key)
	}
	return b.Set(key, m.backfills.Encode())
}

func (m *Machine) loadBackfills() error {
	row, err := codec.ReadLocal(m.cfg.Store, m.cfg.ID, codec.LocalBackfills)
	if row == nil || err != nil {
		return err
	}
	m.backfills, err = codec.DecodeBackfills(row)
	return err
}
