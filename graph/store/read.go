package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
)

// reading holds the views that one read needs: one a shard, each at least as
// fresh as the read asks.
type reading struct {
	g      *Store
	level  graph.ReadLevel
	tokens []*graph.Token
	views  []*view.View // one a shard
	least  uint64       // a position that every view has to be at
	gone   error        // of a view that was let go: see view.still
	out    graph.Token
	// awaitAllInverses is set if a token had no room to list its pending inverse edges.
	awaitAllInverses bool
}

// newReading prepares a read under ro, and under the token of an earlier page.
func (g *Store) newReading(ro graph.ReadOptions, page string) (*reading, error) {
	r := &reading{g: g, level: ro.Level, out: graph.Token{Timeline: g.Timeline()}}
	for _, text := range [...]string{ro.Token, page} {
		t, err := graph.ParseToken(text)
		if err != nil {
			return nil, err
		}
		if t == nil || t.IsEmpty() && t.Timeline != r.out.Timeline && graph.TimelineAfter(r.out.Timeline, t.Timeline) {
			continue
		}
		if err := g.CheckTimeline(t.Timeline); err != nil {
			return nil, err
		}
		r.tokens = append(r.tokens, t)
		if t.Overflow {
			r.level = graph.Linearizable
			r.awaitAllInverses = r.awaitAllInverses || t.Undelivered
		}
	}
	return r, nil
}

func (r *reading) close() {
	for _, v := range r.views {
		v.Release()
	}
}

// at returns a view of the shard of slot that is fresh enough for it. Slots of one
// shard share a view; it is taken anew only where a later slot needs more.
func (r *reading) at(ctx context.Context, slot graph.Slot) (*view.View, error) {
	for {
		id := r.g.ShardOf(slot)
		v, err := r.of(ctx, id, slot)
		if err != nil {
			return nil, err
		}
		if v.Serves(slot) {
			if v.Timeline != r.out.Timeline {
				return nil, fmt.Errorf("shard %d: a restore is being applied on this node: %w", id, graph.ErrNotFresh)
			}
			r.g.activity.AddRead(slot)
			v.Publisher().Reads.Add(1)
			r.out.Observe(slot, r.g.lastChange(id, slot))
			return v, nil
		}
		// The shard has learnt that it is another's (RULES F1).
		r.g.ObserveOwners(v.Owners)
		if r.g.ShardOf(slot) == id {
			return nil, v.WithOwners(slot, r.g.moved(id, fmt.Errorf("shard %d: slot %d: %w", id, slot, kv.ErrNotLeader)))
		}
	}
}

// of returns a view of shard id that is fresh enough for slot.
func (r *reading) of(ctx context.Context, id uint32, slot graph.Slot) (*view.View, error) {
	mb, err := r.g.member(id)
	if err != nil {
		return nil, err
	}
	if s := mb.group.Load(); s != nil && s.Fault() != nil {
		return nil, fmt.Errorf("shard %d: %w: %w", id, kv.ErrReplicaFailed, s.Fault())
	}
	if err := mb.views.WaitReadable(ctx, slot); err != nil {
		return nil, err
	}
	v, fresh := r.view(id), r.needs(mb, slot)
	if v == nil {
		if err := r.admit(ctx, mb); err != nil {
			return nil, r.g.moved(id, err)
		}
		if r.awaitAllInverses {
			if fresh.Incoming, err = r.outboxEnds(ctx, id, slot); err != nil {
				return nil, err
			}
		}
	}
	// A view that was acquired for another slot may predate the deliveries that this slot needs.
	if v == nil || v.Position < fresh.Pos || len(fresh.Incoming) > 0 {
		r.drop(id)
		if v, err = mb.views.AcquireAt(ctx, mb.freshWait(r.g.cfg.TokenWaitTimeout), fresh); err != nil {
			return nil, err
		}
		r.views = append(r.views, v)
	}
	return v, nil
}

// outboxEnds is Graph.outboxEnds with the timeout and the error of a read that waits for a token.
func (r *reading) outboxEnds(ctx context.Context, id uint32, slot graph.Slot) ([]codec.StreamPosition, error) {
	ctx, cancel := context.WithTimeout(ctx, r.g.cfg.TokenWaitTimeout)
	defer cancel()
	ends, ok := r.g.outboxEnds(ctx, id, slot)
	if !ok {
		return nil, fmt.Errorf("shard %d: cannot confirm that the token's inverse edges have arrived: %w", id, graph.ErrNotFresh)
	}
	return ends, nil
}

// admit refuses a read that the replica must not answer now. It is asked before the view
// is taken, whoever has sent the read here: a router knows only that nobody else is left.
func (r *reading) admit(ctx context.Context, mb *member) error {
	id := mb.id
	switch {
	case r.level == graph.Linearizable:
		return mb.confirm(ctx)
	case r.level != graph.MinimizeLatency:
		return nil
	case r.g.IsLeader(id):
		if s, err := mb.running(); err != nil || !s.WasPaused() {
			return err
		}
		return mb.confirm(ctx)
	case r.g.CanServeStale(id):
		return nil
	}
	return fmt.Errorf("shard %d: the replica is older than %v: %w", id, r.g.cfg.MaxStaleness, kv.ErrNotLeader)
}

// view returns the view of a shard that was taken, or nil.
func (r *reading) view(id uint32) *view.View {
	for _, v := range r.views {
		if v.Shard == id {
			return v
		}
	}
	return nil
}

func (r *reading) drop(id uint32) {
	r.views = slices.DeleteFunc(r.views, func(v *view.View) bool {
		if v.Shard == id {
			r.gone = errors.Join(r.gone, v.Validate())
			v.Release()
			return true
		}
		return false
	})
}

// end returns the token of what was read. It fails where the state under a view was replaced
// meanwhile: what was not found may be there.
func (r *reading) end() (string, error) {
	gone := r.gone
	for _, v := range r.views {
		gone = errors.Join(gone, v.Validate())
	}
	if gone != nil {
		return "", gone
	}
	return r.out.Encode(), nil
}

// freshWait returns how long a read may wait for the replica to catch up. A replica without a leader
// receives nothing, so the read returns to the router at once.
func (mb *member) freshWait(limit time.Duration) time.Duration {
	if s := mb.group.Load(); s != nil && !s.HasLeader() {
		return 0
	}
	return limit
}

func (mb *member) confirm(ctx context.Context) error {
	s, err := mb.running()
	if err != nil {
		return err
	}
	return s.ReadIndex(ctx)
}

// needs returns the freshness that the tokens require for slot.
func (r *reading) needs(mb *member, slot graph.Slot) (f view.Freshness) {
	f.Pos = r.least
	for _, t := range r.tokens {
		f.Pos = max(f.Pos, t.Position(slot))
		for _, p := range t.Pending {
			if p.Dst != slot {
				continue
			}
			if p.Src == mb.id {
				f.Pos = max(f.Pos, p.Pos)
				continue
			}
			f.Incoming = append(f.Incoming, codec.StreamPosition{Shard: p.Src, Pos: p.Pos})
		}
	}
	return f
}

// list opens a list in a view that is fresh enough for it.
func (r *reading) list(ctx context.Context, l graph.ListKey) (*edgelist.List, error) {
	v, err := r.at(ctx, graph.SlotOf(l.Vertex))
	if err != nil {
		return nil, err
	}
	return v.List(l)
}

// ListError is Machine.ListError of the shard that was read.
func (r *reading) faultOf(err error, l graph.ListKey) error {
	for _, v := range r.views {
		if v.Descriptor.Owns(graph.SlotOf(l.Vertex)) {
			return v.ListError(err, l)
		}
	}
	return err
}

// HasEdges tells for each destination whether its edge exists. srcs holds one
// source for all destinations, or one for each.
func (g *Store) HasEdges(ctx context.Context, ro graph.ReadOptions, t graph.EdgeType, srcs, dsts []uint64, exists []bool) (string, error) {
	def, ok := g.Schema().EdgeTypeByID(t)
	if !ok {
		return "", graph.Invalidf("type", "an edge type of the schema", "edge type %d", t)
	}
	if err := graph.ValidatePairs(srcs, dsts); err != nil {
		return "", err
	}
	r, err := g.newReading(ro, "")
	if err != nil {
		return "", err
	}
	defer r.close()
	h := hasReader{r: r, def: def}
	for i, dst := range dsts {
		src := srcs[0]
		if len(srcs) > 1 {
			src = srcs[i]
		}
		if exists[i], err = h.has(ctx, src, dst); err != nil {
			return "", err
		}
	}
	return r.end()
}

// hasReader keeps the list of the last source open.
type hasReader struct {
	r    *reading
	def  *graph.EdgeTypeDef
	src  uint64
	list *edgelist.List
}

func (h *hasReader) has(ctx context.Context, src, dst uint64) (bool, error) {
	if h.def.Symmetric && src > dst {
		src, dst = dst, src
	}
	if h.list == nil || h.src != src {
		var err error
		if h.list, err = h.r.list(ctx, h.def.ForwardList(src)); err != nil {
			return false, err
		}
		h.src = src
	}
	ok, err := h.list.Has(dst)
	if err != nil {
		l := h.def.ForwardList(src)
		return false, h.r.faultOf(err, l)
	}
	return ok, nil
}

// GetEdge returns an edge, or ErrNoEdge. Peer is the destination.
func (g *Store) GetEdge(ctx context.Context, ro graph.ReadOptions, t graph.EdgeType, src, dst uint64) (edgelist.Edge, string, error) {
	def, ok := g.Schema().EdgeTypeByID(t)
	if !ok {
		return edgelist.Edge{}, "", graph.Invalidf("type", "an edge type of the schema", "edge type %d", t)
	}
	if err := graph.ValidateID("src.id", src); err != nil {
		return edgelist.Edge{}, "", err
	}
	if err := graph.ValidateID("dst.id", dst); err != nil {
		return edgelist.Edge{}, "", err
	}
	r, err := g.newReading(ro, "")
	if err != nil {
		return edgelist.Edge{}, "", err
	}
	defer r.close()
	asked := dst
	if def.Symmetric && src > dst {
		src, dst = dst, src
	}
	l := def.ForwardList(src)
	list, err := r.list(ctx, l)
	if err != nil {
		return edgelist.Edge{}, "", err
	}
	e, ok, err := list.Get(dst)
	if err != nil {
		return edgelist.Edge{}, "", r.faultOf(err, l)
	}
	token, err := r.end()
	if err == nil && !ok {
		err = graph.ErrNoEdge
	}
	if err != nil {
		return edgelist.Edge{}, "", err
	}
	e.Peer = asked
	return e, token, nil
}

// CountEdges counts the edges of each list in a window of time.
func (g *Store) CountEdges(ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, w graph.Window, counts []uint64) (string, error) {
	if err := graph.ValidateBatchSize("lists", len(lists)); err != nil {
		return "", err
	}
	if err := graph.ValidateWindow(w); err != nil {
		return "", err
	}
	return g.eachList(ctx, ro, lists, func(i int, list *edgelist.List) (err error) {
		if w.IsAll() {
			counts[i] = list.Count()
			return nil
		}
		counts[i], err = list.CountWindow(w.Since, w.Until)
		return err
	})
}

// eachList has do read each of lists, and returns the token of what was seen.
func (g *Store) eachList(ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, do func(i int, list *edgelist.List) error) (string, error) {
	r, err := g.newReading(ro, "")
	if err != nil {
		return "", err
	}
	defer r.close()
	s := g.Schema()
	for i, l := range lists {
		if l, err = s.Resolve(l); err != nil {
			return "", err
		}
		list, err := r.list(ctx, l)
		if err != nil {
			return "", err
		}
		if err := do(i, list); err != nil {
			return "", r.faultOf(err, l)
		}
	}
	return r.end()
}

// ListEdges returns a page of a list. It ends at PageSize edges or
// MaxPageBytes, whichever comes first.
func (g *Store) ListEdges(ctx context.Context, ro graph.ReadOptions, q graph.ListQuery) (graph.ListPage, error) {
	from, err := g.PageStart(&q)
	if err != nil {
		return graph.ListPage{}, err
	}
	first := ""
	if from != nil {
		first = from.Token
	}
	r, err := g.newReading(ro, first)
	if err != nil {
		return graph.ListPage{}, err
	}
	defer r.close()
	list, err := r.list(ctx, q.List)
	if err != nil {
		return graph.ListPage{}, err
	}
	page, more, err := readEdges(list, &q, from)
	if err != nil {
		return graph.ListPage{}, r.faultOf(err, q.List)
	}
	if page.Token, err = r.end(); err != nil {
		return graph.ListPage{}, err
	}
	if more {
		if first == "" {
			first = page.Token
		}
		last := page.Edges[len(page.Edges)-1]
		page.Next = g.PageToken(&q, graph.PageCursor{Time: last.Time, ID: last.Peer, Token: first})
	}
	return page, nil
}

// edgeBytes is what an edge takes in an answer, beside its properties.
const edgeBytes = 64

func readEdges(list *edgelist.List, q *graph.ListQuery, from *graph.PageCursor) (page graph.ListPage, more bool, err error) {
	eq := edgelist.Query{
		Order: edgelist.ByTime, Descending: q.Order == graph.NewestFirst || q.Order == graph.IDDescending,
		Skip: q.Skip,
	}
	if q.Window.Since == q.Window.Until {
		return page, false, nil // no time lies in it
	}
	if !q.Window.IsAll() {
		eq.Since, eq.Until = q.Window.Since, q.Window.Until
	}
	if q.Order == graph.IDAscending || q.Order == graph.IDDescending {
		eq.Order = edgelist.ByID
	}
	if from != nil {
		eq.From = &edgelist.Key{Time: from.Time, ID: from.ID}
	}
	it := list.Iter(eq)
	size := 0
	page.Edges = make([]edgelist.Edge, 0, min(uint64(q.PageSize), list.Count()))
	for it.Next() {
		e := it.Edge()
		if len(page.Edges) == q.PageSize || size > graph.MaxPageBytes {
			return page, true, nil
		}
		size += edgeBytes + len(e.Props)
		page.Edges = append(page.Edges, e)
	}
	return page, false, it.Err()
}
