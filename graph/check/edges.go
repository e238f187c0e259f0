package check

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
)

// An Entry is the forward or the inverse copy of an edge.
type Entry struct {
	graph.EdgeName
	Forward bool
	Hash    uint64 // hash of the edge's name, time and properties
}

// newEntry returns the Entry and hash bucket for edge e of list l. For a symmetric edge, the vertex
// with the smaller ID is treated as the source. paired is false for a symmetric self-loop, which is
// stored only once.
func newEntry(
	seed uint64, def *graph.EdgeTypeDef, l graph.ListKey, e *edgelist.Edge,
) (entry Entry, bucket uint64, paired bool) {
	entry.EdgeName = graph.EdgeName{Type: def.ID, Src: l.Vertex.ID, Dst: e.Neighbor, Hidden: l.Dir.IsHidden()}
	entry.Forward = !l.IsInverse()
	if def.Symmetric {
		entry.Forward = l.Vertex.ID <= e.Neighbor
	}
	if !entry.Forward {
		entry.Src, entry.Dst = entry.Dst, entry.Src
	}
	h := hashName(seed, entry.EdgeName)
	entry.Hash = hashContent(h, e, entry.Hidden)
	return entry, h % numBuckets, !def.Symmetric || entry.Src != entry.Dst
}

// A location identifies the forward or inverse copy of an edge by the list that stores the copy and
// the vertex that the copy points to.
type location struct {
	list     graph.ListKey
	neighbor uint64
}

// These constants index the arrays that describe the forward and the inverse copy of an edge.
const (
	forward = iota
	inverse
)

func (e *Entry) side() int {
	if e.Forward {
		return forward
	}
	return inverse
}

// locate returns where the forward and inverse copies of an edge are stored.
func locate(s *graph.Schema, n graph.EdgeName) ([2]location, error) {
	def, ok := s.EdgeTypeByID(n.Type)
	if !ok {
		return [2]location{}, fmt.Errorf("edge type %d is not in the schema", n.Type)
	}
	l := def.ForwardList(n.Src)
	if n.Hidden {
		l.Dir = graph.HiddenOut
	}
	return [2]location{{l, n.Dst}, {def.OppositeList(l, n.Dst), n.Src}}, nil
}

// EntryState is the result of reading the forward or inverse copy of an edge.
type EntryState struct {
	Hash uint64 // as in Entry, or 0 if the entry does not exist
	Time int64  // the edge's time in Unix microseconds
	// Before and After hold the position of the last change to the entry's slot, sampled
	// before and after the edge was read. If they are equal, the slot did not change in between.
	Before, After graph.Position
	// Moved reports that the edge could not be read, because the shard does not serve its hash slot
	// or its edge type was dropped.
	Moved bool
	// LostID reports that a recovery has lost the string ID of the vertex that stores the entry.
	LostID bool
}

// An Observation holds the state of some edges and of outbox delivery, read from one snapshot of a shard.
type Observation struct {
	Entries        []EntryState              // in request order
	Sent, Received map[uint32]graph.Position // position of the last outbox record, by remote shard
	Position       graph.Position            // of the shard's last change
	Slots          int                       // number of slots that the shard owns
	Recoveries     Recoveries
}

// SumEdges implements [Source].
func (c *Checker) SumEdges(ctx context.Context, shard uint32, seed uint64) ([]uint64, error) {
	b := newBuckets(seed)
	add := func(def *graph.EdgeTypeDef, l graph.ListKey, e *edgelist.Edge) error {
		b.addEdge(def, l, e)
		return nil
	}

	return b.sums, c.withView(shard, func(v *view.View) error {
		return c.scanInTurn(ctx, func(ctx context.Context) error { return forEachEntry(ctx, v, nil, add) })
	})
}

// FindEdges implements [Source].
func (c *Checker) FindEdges(
	ctx context.Context, shard uint32, seed uint64, buckets []uint32, found func([]Entry) error,
) error {
	wanted := bucketSet(buckets)
	var batch []Entry
	add := func(def *graph.EdgeTypeDef, l graph.ListKey, e *edgelist.Edge) error {
		if entry, bucket, paired := newEntry(seed, def, l, e); paired && wanted[bucket] {
			batch = append(batch, entry)
		}
		if len(batch) < suspectBatchSize {
			return nil
		}

		full := batch
		batch = nil
		return found(full)
	}

	if err := c.withView(shard, func(v *view.View) error { return forEachEntry(ctx, v, nil, add) }); err != nil {
		return err
	}
	return found(batch)
}

// ObserveEdges implements [Source].
func (c *Checker) ObserveEdges(ctx context.Context, shard uint32, seed uint64, entries []Entry) (*Observation, error) {
	r, err := c.host.Replica(shard)
	if err != nil {
		return nil, err
	}

	schema := c.meta.Schema()
	if v := r.Views.Peek(); v != nil {
		schema = newerSchema(schema, v.Schema)
	}

	obs := &Observation{Entries: make([]EntryState, len(entries))}
	locations := make([]location, len(entries))
	var latest graph.Position
	for i, e := range entries {
		if obs.Entries[i].Moved = schema.EdgeTypeDropped(e.Type); obs.Entries[i].Moved {
			continue
		}
		both, err := locate(schema, e.EdgeName)
		if err != nil {
			return nil, err
		}
		locations[i] = both[e.side()]
		obs.Entries[i].Before = r.Views.LastChange(graph.SlotOf(locations[i].list.Vertex))
		latest = max(latest, obs.Entries[i].Before)
	}

	// LastChange can report a change that readers cannot see yet, so wait for a view that includes
	// that change.
	v, err := r.Views.AcquireAt(ctx, catchUpTimeout, view.Freshness{Position: latest})
	if err != nil {
		return nil, err
	}
	v.Release()

	if v, err = r.Acquire(); err != nil { // The following reads need all changes to be in the store.
		return nil, err
	}
	defer v.Release()

	streams, err := codec.ReadStreams(v.Snapshot, shard)
	if err != nil {
		return nil, fmt.Errorf("shard %d: %w", shard, err)
	}
	obs.Sent, obs.Received = streamPositions(streams)
	obs.Position = v.Position
	obs.Slots = ownedSlots(v)
	obs.Recoveries = v.Recoveries

	for i, at := range locations {
		entry := &obs.Entries[i]
		slot := graph.SlotOf(at.list.Vertex)
		entry.Moved = entry.Moved || v.Schema == nil || v.Schema.EdgeTypeDropped(at.list.Type) || !v.Serves(slot)
		if entry.Moved {
			continue
		}

		if err := entry.read(v, seed, entries[i].EdgeName, at); err != nil {
			return nil, err
		}
		entry.After = r.Views.LastChange(slot)
	}
	return obs, nil
}

// read looks up one copy of an edge in v and sets s.Hash and s.Time if it exists.
func (s *EntryState) read(v *view.View, seed uint64, name graph.EdgeName, at location) error {
	list, err := openList(v, at.list)
	if err != nil {
		return err
	}
	e, ok, err := list.Get(at.neighbor)
	if err != nil {
		return err
	}
	if !ok {
		return nil
	}

	s.Hash = hashContent(hashName(seed, name), &e, name.Hidden)
	s.Time = e.Time
	s.LostID, err = hasLostStringID(v, at.list.Vertex)
	return err
}
