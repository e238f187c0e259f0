package check

import (
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
)

func internalEdgeName(n graph.EdgeName) edgeName { return edgeName{n.Type, n.Src, n.Dst, n.Hidden} }

// EdgeEnd is one end of an edge. Content is a hash of all that the ends must agree on;
// 0: the edge is not there.
type EdgeEnd struct {
	graph.EdgeName
	AtSource bool
	Content  uint64
}

// Vertex is the vertex at which the end lies.
func (e *EdgeEnd) Vertex(s *graph.Schema) (graph.Vertex, error) {
	_, l, err := e.list(s)
	return l.Vertex, err
}

// list is the list that has the end, which names the edge's other vertex.
func (e *EdgeEnd) list(s *graph.Schema) (def *graph.EdgeTypeDef, l graph.ListKey, err error) {
	def, ok := s.EdgeTypeByID(e.Type)
	if !ok {
		return nil, l, fmt.Errorf("edge type %d is not in the schema", e.Type)
	}
	l = def.ForwardList(e.Src)
	if e.Hidden {
		l.Dir = graph.HiddenOut
	}
	if e.AtSource {
		return def, l, nil
	}
	return def, def.OppositeList(l, e.Dst), nil
}

func (e *EdgeEnd) peer() uint64 {
	if e.AtSource {
		return e.Dst
	}
	return e.Src
}

// SeenEnd is an end as a look has found it. Before and After are positions of its
// slot's last change: the content is no older than Before, and no newer than After. Away: it
// does not lie in the shard that was asked.
type SeenEnd struct {
	Content       uint64
	Before, After uint64
	Away          bool
}

// SeenEnds answers for the ends that were asked for, in their order. Given and Received
// say how far the shard's streams to and from others have come.
type SeenEnds struct {
	Ends            []SeenEnd
	Given, Received map[uint32]uint64
}

// Passed reports whether what was on its way from a shard to another at a look has
// arrived at a later one, as these two see it.
func Passed(from, to uint32, fromThen, toThen, fromNow, toNow *SeenEnds) bool {
	return passed(
		map[uint32]streamEnds{from: {fromThen.Given, fromThen.Received}, to: {toThen.Given, toThen.Received}},
		map[uint32]streamEnds{from: {fromNow.Given, fromNow.Received}, to: {toNow.Given, toNow.Received}},
		from, to)
}

// MaxFoundEnds bounds the ends that FindEnds returns.
const MaxFoundEnds = 50_000

// SumEnds returns sums over the ends of all edges in the lists of this node's replica of
// a shard. Those of all shards, by the same seed, add up to 0 but for edges that differ.
func (g *Checker) SumEnds(ctx context.Context, id uint32, seed uint64) ([]uint64, error) {
	sums := newEndSums(seed)
	err := g.eachEnd(ctx, id, func(def *graph.EdgeTypeDef, l graph.ListKey, e *edgelist.Edge) error {
		sums.add(def, l, e)
		return nil
	})
	return sums.sums, err
}

// FindEnds returns the ends of edges in the lists of this node's replica of a shard
// whose sums are among the numbered ones: the first MaxFoundEnds.
func (g *Checker) FindEnds(ctx context.Context, id uint32, seed uint64, sums []uint32) ([]EdgeEnd, error) {
	wanted := make([]bool, checkBuckets)
	for _, n := range sums {
		wanted[n%checkBuckets] = true
	}
	var out []EdgeEnd
	err := g.eachEnd(ctx, id, func(def *graph.EdgeTypeDef, l graph.ListKey, e *edgelist.Edge) error {
		name, source := nameOfEdge(def, l, e.Peer)
		h := name.hash(seed)
		if wanted[h%checkBuckets] && len(out) < MaxFoundEnds {
			out = append(out, EdgeEnd{graph.EdgeName{Type: name.kind, Src: name.src, Dst: name.dst, Hidden: name.hidden}, source, contentHash(h, e, name.hidden)})
		}
		return nil
	})
	return out, err
}

// eachEnd calls do with the edges of all lists of a replica.
func (g *Checker) eachEnd(ctx context.Context, id uint32, do func(*graph.EdgeTypeDef, graph.ListKey, *edgelist.Edge) error) error {
	v, err := g.acquire(id)
	if err != nil {
		return err
	}
	defer v.Release()
	if v.Schema == nil {
		return nil
	}
	return v.Scan(ctx, func(r *view.StoredRow) error {
		if r.Kind != codec.FamilyList {
			return nil
		}
		def, ok := v.Schema.EdgeTypeByID(r.List.Type)
		if !ok {
			return kv.Corruptionf("list %v of an unknown edge type", r.List)
		}
		list, err := edgelist.Open(&codec.UncachedSource{Key: r.List, Rows: v.Snapshot})
		if err != nil {
			return fmt.Errorf("list %v: %w", r.List, err)
		}
		return view.ForEachEdge(ctx, list, func(e *edgelist.Edge) error { return do(def, r.List, e) })
	})
}

// LookAtEnds looks at ends in the lists of this node's replica of a shard.
func (g *Checker) LookAtEnds(ctx context.Context, id uint32, seed uint64, ends []EdgeEnd) (*SeenEnds, error) {
	mb, err := g.host.Replica(id)
	if err != nil {
		return nil, err
	}
	out := &SeenEnds{Ends: make([]SeenEnd, len(ends))}
	schema, slots := g.meta.Schema(), make([]graph.Slot, len(ends))
	for i := range ends {
		v, err := ends[i].Vertex(schema)
		if err != nil {
			return nil, err
		}
		slots[i] = graph.SlotOf(v)
	}
	highest := uint64(0)
	for i, slot := range slots {
		out.Ends[i].Before = mb.Views.LastChange(slot)
		highest = max(highest, out.Ends[i].Before)
	}
	// A change is told before the view that shows it is out.
	v, err := mb.Views.AcquireAt(ctx, sealWait, view.Freshness{Pos: highest})
	if err != nil {
		return nil, err
	}
	defer v.Release()
	streams, err := readStreamEnds(v)
	if err != nil {
		return nil, err
	}
	out.Given, out.Received = streams.given, streams.received
	for i := range ends {
		if err := lookAtEnd(v, &ends[i], slots[i], seed, &out.Ends[i]); err != nil {
			return nil, err
		}
		out.Ends[i].After = mb.Views.LastChange(slots[i])
	}
	return out, nil
}

func lookAtEnd(v *view.View, e *EdgeEnd, slot graph.Slot, seed uint64, seen *SeenEnd) error {
	if v.Descriptor == nil || v.Schema == nil || slot < v.Descriptor.First || slot > v.Descriptor.Last {
		seen.Away = true
		return nil
	}
	_, l, err := e.list(v.Schema)
	if err != nil {
		return err
	}
	list, err := edgelist.Open(&codec.UncachedSource{Key: l, Rows: v.Snapshot})
	if err != nil {
		return fmt.Errorf("list %v: %w", l, err)
	}
	found, ok, err := list.Get(e.peer())
	if err != nil || !ok {
		return err
	}
	seen.Content = contentHash(internalEdgeName(e.EdgeName).hash(seed), &found, e.Hidden)
	return nil
}

// SuspectSums returns the numbers of those sums of all shards together that are not 0.
func SuspectSums(sums []uint64) []uint32 {
	var out []uint32
	for i, s := range sums {
		if s != 0 {
			out = append(out, uint32(i))
		}
	}
	return slices.Clip(out)
}
