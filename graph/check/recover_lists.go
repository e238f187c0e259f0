package check

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
)

// A write to a corrupt list of forward edges stops the replica, and log replay stops it again at every
// restart. If there is no other replica, the list must be rebuilt offline from the inverse copies of its
// edges. The rebuild also applies the updates that have not reached those copies yet. It finds them in the
// sending shard's outbox or, if that was trimmed, in the receiving shard's Raft log.
//
// A corrupt inverse list can normally be repaired online, but it too stops the replica once a vertex job or a
// backfill reads it. It is rebuilt from the stored forward edges. Updates that are still in flight then
// contradict the list, which the shard resolves as it does after any recovery.
//
// The inverse copies may reflect writes that the damaged shard has yet to replay from its Raft log. The
// rebuilt list already includes those writes, so replay would assign different positions than
// the original run did. To avoid reusing numbers, the shard skips its sequence ahead, as it does after the
// loss of a quorum. Replay can count some changes twice, which a later repair corrects.

// StoppedLogs gives access to the Raft logs of a stopped node. *shard.Node implements it.
type StoppedLogs interface {
	// ForEachUnapplied calls fn with each command in the shard's Raft log that has not been applied
	// to the stored state.
	ForEachUnapplied(shard uint32, fn func(command []byte) error) error
	// TruncateApplied discards the applied Raft log entries. After an offline repair, replaying them
	// would no longer reproduce the shard's state.
	TruncateApplied(shard uint32) error
}

// A LostList is an unreadable edge list.
type LostList struct {
	Shard uint32
	Name  string
	Edges []edgelist.Edge // reconstructed from the other copy of each edge
	Key   graph.ListKey
}

// FindLostLists finds and reconstructs unreadable lists without modifying the store, and returns them in key
// order. The store must contain all shards, and no server may have it open. An edge is missing from the result
// if both of its lists are unreadable.
func FindLostLists(ctx context.Context, store kv.Store, logs StoppedLogs) ([]LostList, error) {
	s := newScan(nil)
	host := offlineHost{}
	defer host.close()
	defer s.views.release()
	if err := host.open(store, &s.views); err != nil {
		return nil, err
	}
	if slices.Contains(s.views.bySlot[:], nil) {
		return nil, errors.New("cannot rebuild lists because some shards and their inverse edges are on other " +
			"nodes; restore a backup instead")
	}

	if err := s.verifyRows(ctx); err != nil {
		return nil, err
	}

	b := listRebuilder{
		views:   &s.views,
		corrupt: s.corrupt,
		edges:   map[graph.ListKey]map[uint64]recoveredEdge{},
		inverse: map[graph.ListKey][]edgelist.Edge{},
	}
	for l := range s.corrupt { // any order: fills maps
		if _, known := s.views.of(l.Vertex).Schema.EdgeTypeByID(l.Type); !known {
			continue
		}
		if l.IsInverse() {
			b.inverse[l] = nil
		} else {
			b.edges[l.WithDir(graph.Out)] = map[uint64]recoveredEdge{}
		}
	}
	if len(b.edges)+len(b.inverse) == 0 {
		return nil, nil
	}

	if err := errors.Join(b.readCopies(ctx), b.applyUndelivered(host, logs)); err != nil {
		return nil, err
	}
	return b.lostLists()
}

// A recoveredEdge is a forward edge that was reconstructed from its inverse.
type recoveredEdge struct {
	edgelist.Edge
	hidden bool
}

// A listRebuilder reconstructs corrupt edge lists from the other copies of their edges.
type listRebuilder struct {
	views   *viewSet
	corrupt map[graph.ListKey]bool
	edges   map[graph.ListKey]map[uint64]recoveredEdge // by visible forward list, then destination
	inverse map[graph.ListKey][]edgelist.Edge          // by corrupt inverse list
}

func (b *listRebuilder) readCopies(ctx context.Context) error {
	visit := func(def *graph.EdgeTypeDef, l graph.ListKey, e *edgelist.Edge) error {
		if !l.IsInverse() {
			b.addInverse(def, l, e)
		}

		// Only two kinds of lists hold copies of another list's edges: inverse lists, and non-hidden
		// lists of a symmetric edge type. Skip all others.
		visibleSymmetric := def.Symmetric && l.Dir != graph.HiddenOut
		if !l.IsInverse() && !visibleSymmetric {
			return nil
		}
		if edges, ok := b.edges[def.ForwardList(e.Neighbor)]; ok {
			edge := edgelist.Edge{Neighbor: l.Vertex.ID, Time: e.Time, Props: bytes.Clone(e.Props)}
			edges[edge.Neighbor] = recoveredEdge{edge, l.Dir == graph.HiddenIn}
		}
		return nil
	}

	for _, v := range b.views.all {
		if err := forEachEntry(ctx, v, b.corrupt, visit); err != nil {
			return err
		}
	}
	return nil
}

// addInverse adds the inverse of an edge of the forward list l, if its list is corrupt.
func (b *listRebuilder) addInverse(def *graph.EdgeTypeDef, l graph.ListKey, e *edgelist.Edge) {
	opposite := def.OppositeList(l, e.Neighbor)
	edges, ok := b.inverse[opposite]
	if !ok {
		return
	}

	inverse := edgelist.Edge{Neighbor: l.Vertex.ID, Time: e.Time}
	if l.Dir == graph.Out { // Hidden inverse edges have no properties.
		inverse.Props = bytes.Clone(e.Props)
	}
	b.inverse[opposite] = append(edges, inverse)
}

// applyUndelivered updates the reconstructed edges with the outbox records that have not been
// applied to the inverse lists yet.
func (b *listRebuilder) applyUndelivered(host offlineHost, logs StoppedLogs) error {
	var records []codec.Record
	collect := func(rec *codec.Record) {
		r := *rec
		r.Props = bytes.Clone(r.Props)
		records = append(records, r)
	}

	err := host.forEachUndelivered(collect)
	for _, v := range b.views.all {
		err = errors.Join(err, logs.ForEachUnapplied(v.Shard, func(cmd []byte) error {
			if len(cmd) == 0 || cmd[0] != codec.CmdDeliver {
				return nil
			}
			return host[v.Shard].ForEachUnappliedRecord(cmd, collect)
		}))
	}

	// Sort the records into write order. Their positions increase even across a shard split.
	slices.SortStableFunc(records, func(a, b codec.Record) int { return cmp.Compare(a.Position, b.Position) })
	for i := range records {
		b.applyRecord(&records[i])
	}
	return err
}

func (b *listRebuilder) applyRecord(rec *codec.Record) {
	def, ok := b.views.of(rec.List.Vertex).Schema.EdgeTypeByID(rec.List.Type)
	if !ok {
		return // The record is for a counter.
	}
	edges, ok := b.edges[def.ForwardList(rec.Neighbor)]
	if !ok {
		return
	}

	dst := rec.List.Vertex.ID
	switch {
	case rec.Kind == codec.RecDelete, rec.Kind == codec.RecDeleteHidden,
		rec.Kind == codec.RecSync && rec.Bits == codec.SyncAbsent:
		delete(edges, dst)
	case rec.Kind == codec.RecHide, rec.Kind == codec.RecSync && rec.Bits == codec.SyncHidden:
		edges[dst] = recoveredEdge{edgelist.Edge{Neighbor: dst, Time: rec.Time, Props: edges[dst].Props}, true}
	case rec.Kind == codec.RecAdd, rec.Kind == codec.RecUpdate, rec.Kind == codec.RecShow, rec.Kind == codec.RecSync:
		edges[dst] = recoveredEdge{edgelist.Edge{Neighbor: dst, Time: rec.Time, Props: rec.Props}, false}
	}
}

// lostLists returns the reconstructed lists in key order.
func (b *listRebuilder) lostLists() ([]LostList, error) {
	var out []LostList
	for source, edges := range b.edges {
		for _, l := range []graph.ListKey{source, source.WithDir(graph.HiddenOut)} {
			if !b.corrupt[l] {
				continue
			}

			def, _ := b.views.of(l.Vertex).Schema.EdgeTypeByID(l.Type)
			lost := b.newLostList(l, nil)
			for _, dst := range slices.Sorted(maps.Keys(edges)) {
				e := edges[dst]
				belongs, err := b.belongsIn(l, &e)
				if err != nil {
					return nil, err
				}
				if !belongs {
					continue
				}
				if l.Dir == graph.HiddenOut {
					e.Edge = codec.HiddenEdge{Edge: e.Edge, By: b.hiddenBits(def, l, dst)}.Encode()
				}
				lost.Edges = append(lost.Edges, e.Edge)
			}
			out = append(out, lost)
		}
	}

	for l, edges := range b.inverse { // any order: the result is sorted
		out = append(out, b.newLostList(l, edges))
	}

	slices.SortFunc(out, func(a, b LostList) int { return codec.CompareLists(&a.Key, &b.Key) })
	return out, nil
}

func (b *listRebuilder) newLostList(l graph.ListKey, edges []edgelist.Edge) LostList {
	v := b.views.of(l.Vertex)
	def, _ := v.Schema.EdgeTypeByID(l.Type)
	name := v.Schema.DescribeVertex(l.Vertex) + " " + def.Name
	if l.IsInverse() {
		name += " (incoming)"
	}
	if l.Dir.IsHidden() {
		name += " (hidden)"
	}

	return LostList{
		Shard: v.Shard,
		Name:  name,
		Edges: edges,
		Key:   l,
	}
}

// belongsIn reports whether e belongs in l. A source vertex has one list for visible edges and one
// for hidden edges, and l is one of them. If the other list is readable, e belongs in l unless the
// other list contains e. Otherwise e.hidden decides. That flag is only a fallback, because it comes
// from the inverse edge, which may be newer than both lists.
func (b *listRebuilder) belongsIn(l graph.ListKey, e *recoveredEdge) (bool, error) {
	sibling := l.WithDir(graph.HiddenOut)
	if l.Dir == graph.HiddenOut {
		sibling = l.WithDir(graph.Out)
	}
	if b.corrupt[sibling] {
		return e.hidden == (l.Dir == graph.HiddenOut), nil
	}
	list, err := openList(b.views.of(sibling.Vertex), sibling)
	if err != nil {
		return false, err
	}
	_, inSibling, err := list.Get(e.Neighbor)
	return !inSibling, err
}

// hiddenBits infers whether an edge is hidden because of its source vertex, its destination vertex or both.
// The inverse edge does not store the cause. If neither vertex is hidden now, one of them must be in the
// process of being unhidden. The cause is then the source if the source's unhide job has not reached the
// edge yet. Otherwise the cause is the destination, whose request to unhide the edge is still in flight.
func (b *listRebuilder) hiddenBits(def *graph.EdgeTypeDef, l graph.ListKey, dst uint64) (bits codec.HiddenBy) {
	source := b.markOf(l.Vertex)
	dest := b.markOf(def.InverseList(dst).Vertex)
	if source.State.HidesEdges() {
		bits |= codec.HiddenBySource
	}
	if dest.State.HidesEdges() {
		bits |= codec.HiddenByDestination
	}
	switch {
	case bits != 0:
		return bits
	case source.State == graph.VertexUnhiding && source.HasNotReached(l, dst):
		return codec.HiddenBySource
	}
	return codec.HiddenByDestination
}

func (b *listRebuilder) markOf(v graph.Vertex) codec.Mark {
	mark, _ := b.views.of(v).Mark(v) // Opening the state machine has verified all vertex state rows.
	return mark
}

// DumpRows writes the stored rows of lost lists to w, one per line, as a hexadecimal key and value.
func DumpRows(w io.Writer, store kv.Store, lost []LostList) error {
	out := bufio.NewWriter(w)
	for i := range lost {
		it, err := store.NewIter(codec.ListSpan(lost[i].Key))
		if err != nil {
			return err
		}
		for ok := it.First(); ok; ok = it.Next() {
			if value, err := it.Value(); err != nil {
				fmt.Fprintf(out, "%x # %v\n", it.Key(), err)
			} else {
				fmt.Fprintf(out, "%x %x\n", it.Key(), value)
			}
		}
		if err := errors.Join(it.Error(), it.Close()); err != nil {
			return err
		}
	}
	return out.Flush()
}

// RecoverLists atomically replaces the corrupt lists in lost with their reconstructed edges. It does not
// update the shards' total edge counts, so the operator must run `liana check --repair` afterward.
func RecoverLists(store kv.Store, logs StoppedLogs, lost []LostList) (err error) {
	byShard := map[uint32][]LostList{}
	for _, l := range lost {
		byShard[l.Shard] = append(byShard[l.Shard], l)
	}

	b := store.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	for id, lists := range byShard { // any order: the shards are independent
		if err := logs.TruncateApplied(id); err != nil {
			return err
		}

		m, err := state.Open(state.Config{ID: id, Store: store, Lists: edgelist.DefaultOptions()}, pagecache.New(1<<20))
		if err != nil {
			return err
		}
		err = recoverShardLists(m, store, b, lists)
		m.Close()
		if err != nil {
			return fmt.Errorf("shard %d: %w", id, err)
		}
	}

	return b.Commit(kv.Sync)
}

func recoverShardLists(m *state.Machine, store kv.Store, b kv.Batch, lists []LostList) error {
	at, err := shard.ReadApplied(store, m.Views().Shard())
	if err != nil {
		return err
	}

	cmd := []byte{codec.CmdRecover, codec.RecoverLogIntact}
	entry := kv.LogEntry{Index: at.Index, Term: at.Term, Now: at.Now, Elapsed: at.Elapsed, Commands: [][]byte{cmd}}
	if _, err := m.Apply(entry); err != nil {
		return err
	}

	for i := range lists {
		if err := m.ReplaceList(lists[i].Key, lists[i].Edges); err != nil {
			return err
		}
	}
	for i := range lists {
		if lists[i].Key.IsInverse() {
			continue
		}
		if err := m.ReconcileExpiry(lists[i].Key); err != nil {
			return err
		}
	}
	return m.WriteBatch(b)
}
