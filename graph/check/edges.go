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

// Entry is one end of an edge. Content is a hash of all that the ends must agree on;
// 0: the edge is not there.
type Entry struct {
	graph.EdgeName
	Forward bool
	Hash    uint64
}

// Vertex is the vertex at which the end lies.
func (e *Entry) Vertex(s *graph.Schema) (graph.Vertex, error) {
	_, l, err := e.list(s)
	return l.Vertex, err
}

// list is the list that has the end, which names the edge's other vertex.
func (e *Entry) list(s *graph.Schema) (def *graph.EdgeTypeDef, l graph.ListKey, err error) {
	def, ok := s.EdgeTypeByID(e.Type)
	if !ok {
		return nil, l, fmt.Errorf("edge type %d is not in the schema", e.Type)
	}
	l = def.ForwardList(e.Src)
	if e.Hidden {
		l.Dir = graph.HiddenOut
	}
	if e.Forward {
		return def, l, nil
	}
	return def, def.OppositeList(l, e.Dst), nil
}

func (e *Entry) peer() uint64 {
	if e.Forward {
		return e.Dst
	}
	return e.Src
}

// EntryState is an end as a look has found it. Before and After are positions of its
// slot's last change: the content is no older than Before, and no newer than After. Away: it
// does not lie in the shard that was asked.
type EntryState struct {
	Hash          uint64
	Before, After uint64
	Moved         bool
}

// Observation answers for the ends that were asked for, in their order. Given and Received
// say how far the shard's streams to and from others have come.
type Observation struct {
	Entries        []EntryState
	Sent, Received map[uint32]uint64
}

// Passed reports whether what was on its way from a shard to another at a look has
// arrived at a later one, as these two see it.
func Passed(from, to uint32, fromThen, toThen, fromNow, toNow *Observation) bool {
	return passed(
		map[uint32]streamEnds{from: {fromThen.Sent, fromThen.Received}, to: {toThen.Sent, toThen.Received}},
		map[uint32]streamEnds{from: {fromNow.Sent, fromNow.Received}, to: {toNow.Sent, toNow.Received}},
		from, to)
}

// MaxFoundEnds bounds the ends that FindEdges returns.
const MaxFoundEnds = 50_000

// SumEdges returns sums over the ends of all edges in the lists of this node's replica of
// a shard. Those of all shards, by the same seed, add up to 0 but for edges that differ.
func (g *Checker) SumEdges(ctx context.Context, id uint32, seed uint64) ([]uint64, error) {
	sums := newEndSums(seed)
	err := g.eachEnd(ctx, id, func(def *graph.EdgeTypeDef, l graph.ListKey, e *edgelist.Edge) error {
		sums.add(def, l, e)
		return nil
	})
	return sums.sums, err
}

// FindEdges returns the ends of edges in the lists of this node's replica of a shard
// whose sums are among the numbered ones: the first MaxFoundEnds.
func (g *Checker) FindEdges(ctx context.Context, id uint32, seed uint64, sums []uint32) ([]Entry, error) {
	wanted := make([]bool, checkBuckets)
	for _, n := range sums {
		wanted[n%checkBuckets] = true
	}
	var out []Entry
	err := g.eachEnd(ctx, id, func(def *graph.EdgeTypeDef, l graph.ListKey, e *edgelist.Edge) error {
		name, source := nameOfEdge(def, l, e.Peer)
		h := name.hash(seed)
		if wanted[h%checkBuckets] && len(out) < MaxFoundEnds {
			out = append(out, Entry{graph.EdgeName{Type: name.kind, Src: name.src, Dst: name.dst, Hidden: name.hidden}, source, contentHash(h, e, name.hidden)})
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

// ObserveEdges looks at ends in the lists of this node's replica of a shard.
func (g *Checker) ObserveEdges(ctx context.Context, id uint32, seed uint64, ends []Entry) (*Observation, error) {
	mb, err := g.host.Replica(id)
	if err != nil {
		return nil, err
	}
	out := &Observation{Entries: make([]EntryState, len(ends))}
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
		out.Entries[i].Before = mb.Views.LastChange(slot)
		highest = max(highest, out.Entries[i].Before)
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
	out.Sent, out.Received = streams.given, streams.received
	for i := range ends {
		if err := lookAtEnd(v, &ends[i], slots[i], seed, &out.Entries[i]); err != nil {
			return nil, err
		}
		out.Entries[i].After = mb.Views.LastChange(slots[i])
	}
	return out, nil
}

func lookAtEnd(v *view.View, e *Entry, slot graph.Slot, seed uint64, seen *EntryState) error {
	if v.Descriptor == nil || v.Schema == nil || slot < v.Descriptor.First || slot > v.Descriptor.Last {
		seen.Moved = true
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
	seen.Hash = contentHash(internalEdgeName(e.EdgeName).hash(seed), &found, e.Hidden)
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
