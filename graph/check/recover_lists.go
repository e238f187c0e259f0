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
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/kv/statemachine"
)

// Lists of facts that cannot be read. Where no other replica has such a list, the next write to
// it stops the shard, and each start after that: the log leads through it. So it is put together
// beside the log, while the node is stopped, from the other ends of its edges. What is on its way
// to these counts as if it were there: it lies in an outbox or, where the sender has trimmed that,
// in the log of the shard that it went to.
//
// Other shards may have more of the shard than its state has, which its log would tell them again.
// With a list that has these changes already it would come to other numbers for them. So the shard
// goes on as one that has lost its majority does (recover.go), and what its log tells again is
// applied to lists that have it. A check puts right what that counts twice.

// StoppedLogs are the logs of a node's shards, none of which runs. *shard.Node implements it.
type StoppedLogs interface {
	// ForEachUnapplied calls do with the commands that the state of a shard does not have yet.
	ForEachUnapplied(shard uint32, do func(command []byte) error) error
	// TruncateApplied makes the state of a shard one that its log does not lead to.
	TruncateApplied(shard uint32) error
}

// LostList is a list of facts that cannot be read.
type LostList struct {
	Shard uint32
	Name  string
	Edges []edgelist.Edge // that other lists tell of
	Key   graph.ListKey
}

// FindLostLists looks for the lists of facts that cannot be read, in a store that no server has
// open and that has all shards. mirrors is the number of lists of other ends that cannot be read
// either: what these knew is in none of the lists.
func FindLostLists(ctx context.Context, store kv.Store, logs StoppedLogs) (lost []LostList, mirrors int, err error) {
	g, err := openStored(store)
	if err != nil {
		return nil, 0, err
	}
	defer closeStored(g)
	c := newChecker(g, nil)
	if err := c.views.take(c.members); err != nil {
		return nil, 0, err
	}
	defer c.views.release()
	if slices.Contains(c.views.at[:], nil) {
		return nil, 0, errors.New("not all shards are on this node, and with them other ends of edges: restore a backup")
	}
	if err := c.proveLists(ctx); err != nil {
		return nil, 0, err
	}
	w := witnesses{c: c, of: map[graph.ListKey]map[uint64]witness{}}
	for l := range c.broken { // any order: a set
		if l.IsInverse() {
			mirrors++
		} else if _, known := c.views.of(l.Vertex).Schema.EdgeTypeByID(l.Type); known {
			w.of[l.WithDir(graph.Out)] = map[uint64]witness{}
		}
	}
	if len(w.of) == 0 {
		return nil, mirrors, nil
	}
	if err := errors.Join(w.readMirrors(ctx), w.readRecords(logs)); err != nil {
		return nil, 0, err
	}
	lost, err = w.lists()
	return lost, mirrors, err
}

// witness is an edge as its other end has it, or will.
type witness struct {
	edgelist.Edge
	hidden bool
}

// witnesses are the other ends of edges whose facts are lost, by the OUT list of the source and
// by destination.
type witnesses struct {
	c  *checker
	of map[graph.ListKey]map[uint64]witness
}

// readMirrors reads all lists that mirror facts.
func (w *witnesses) readMirrors(ctx context.Context) error {
	for _, v := range w.c.views.views {
		if v.Schema == nil {
			continue
		}
		err := v.Scan(ctx, func(r *view.StoredRow) error {
			if r.Kind != codec.FamilyList || w.c.broken[r.List] {
				return nil
			}
			return w.readMirror(ctx, v, r.List)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (w *witnesses) readMirror(ctx context.Context, v *view.View, l graph.ListKey) error {
	def, _ := v.Schema.EdgeTypeByID(l.Type)
	if !l.IsInverse() && (l.Dir == graph.HiddenOut || !def.Symmetric) {
		return nil
	}
	list, err := edgelist.Open(&codec.UncachedSource{Key: l, Rows: v.Snapshot})
	if err != nil {
		return err
	}
	return view.ForEachEdge(ctx, list, func(e *edgelist.Edge) error {
		// The list of a symmetric type lacks mirrors, too: their facts tell of these.
		if edges, ok := w.of[def.ForwardList(e.Peer)]; ok {
			edges[l.Vertex.ID] = witness{edgelist.Edge{Peer: l.Vertex.ID, Time: e.Time, Props: bytes.Clone(e.Props)}, l.Dir == graph.HiddenIn}
		}
		return nil
	})
}

// readRecords has the mirrors follow what is on its way to them.
func (w *witnesses) readRecords(logs StoppedLogs) error {
	var late []codec.Record
	keep := func(rec *codec.Record) {
		r := *rec
		r.Props = bytes.Clone(r.Props)
		late = append(late, r)
	}
	err := w.c.undelivered(keep)
	for _, mb := range w.c.members {
		err = errors.Join(err, logs.ForEachUnapplied(mb.Views.Shard(), func(cmd []byte) error {
			if len(cmd) == 0 || cmd[0] != codec.CmdDeliver {
				return nil
			}
			return mb.machine.ForEachUnappliedRecord(cmd, keep)
		}))
	}
	// All that is told of an edge is numbered by one counter, also where its shard was split.
	slices.SortStableFunc(late, func(a, b codec.Record) int { return cmp.Compare(a.Pos, b.Pos) })
	for i := range late {
		w.hear(&late[i])
	}
	return err
}

// hear takes what a record tells of a fact.
func (w *witnesses) hear(rec *codec.Record) {
	def, ok := w.c.views.of(rec.List.Vertex).Schema.EdgeTypeByID(rec.List.Type)
	if !ok {
		return // of a counter
	}
	edges, ok := w.of[def.ForwardList(rec.Peer)]
	if !ok {
		return
	}
	dst := rec.List.Vertex.ID
	switch {
	case rec.Kind == codec.RecDelete, rec.Kind == codec.RecDeleteHidden, rec.Kind == codec.RecSync && rec.Bits == codec.SyncAbsent:
		delete(edges, dst)
	case rec.Kind == codec.RecHide, rec.Kind == codec.RecSync && rec.Bits == codec.SyncHidden:
		edges[dst] = witness{edgelist.Edge{Peer: dst, Time: rec.Time, Props: edges[dst].Props}, true}
	case rec.Kind == codec.RecAdd, rec.Kind == codec.RecUpdate, rec.Kind == codec.RecShow, rec.Kind == codec.RecSync:
		edges[dst] = witness{edgelist.Edge{Peer: dst, Time: rec.Time, Props: rec.Props}, false}
	}
}

// lists puts the lost lists together.
func (w *witnesses) lists() ([]LostList, error) {
	var out []LostList
	for source, edges := range w.of {
		for _, l := range []graph.ListKey{source, source.WithDir(graph.HiddenOut)} {
			if !w.c.broken[l] {
				continue
			}
			v := w.c.views.of(l.Vertex)
			def, _ := v.Schema.EdgeTypeByID(l.Type)
			lost := LostList{Shard: v.Shard, Name: fmt.Sprintf("%s:%d %s", v.Schema.VertexTypeName(l.Vertex.Type), l.Vertex.ID, def.Name), Key: l}
			if l.Dir == graph.HiddenOut {
				lost.Name += " (hidden)"
			}
			for _, dst := range slices.Sorted(maps.Keys(edges)) {
				e := edges[dst]
				is, err := w.belongs(l, &e)
				if err != nil {
					return nil, err
				}
				if !is {
					continue
				}
				if l.Dir == graph.HiddenOut {
					e.Props = append([]byte{w.bits(def, l, dst)}, e.Props...)
				}
				lost.Edges = append(lost.Edges, e.Edge)
			}
			out = append(out, lost)
		}
	}
	slices.SortFunc(out, func(a, b LostList) int { return codec.CompareLists(&a.Key, &b.Key) })
	return out, nil
}

// belongs reports whether an edge is to be in the list l, and not in that of the source's other
// edges, seen or hidden. That one knows better, where it can be read: the other end may have come
// further than both.
func (w *witnesses) belongs(l graph.ListKey, e *witness) (bool, error) {
	side := l.WithDir(graph.HiddenOut)
	if l.Dir == graph.HiddenOut {
		side = l.WithDir(graph.Out)
	}
	if w.c.broken[side] {
		return e.hidden == (l.Dir == graph.HiddenOut), nil
	}
	list, err := w.c.views.list(side)
	if err != nil {
		return false, err
	}
	_, there, err := list.Get(e.Peer)
	return !there, err
}

// bits are those of a hidden fact of list l, which its mirror does not have. An end that hides its
// edges is why. Where neither does, one is being restored: the source, if its job has yet to come to
// the fact, or else the destination, whose ask is on its way.
func (w *witnesses) bits(def *graph.EdgeTypeDef, l graph.ListKey, dst uint64) (bits byte) {
	source, dest := w.markOf(l.Vertex), w.markOf(def.InverseList(dst).Vertex)
	if source.State.HidesEdges() {
		bits |= codec.HiddenBySource
	}
	if dest.State.HidesEdges() {
		bits |= codec.HiddenByDestination
	}
	switch {
	case bits != 0:
		return bits
	case source.State == graph.VertexRestoring && source.HasNotReached(l, dst):
		return codec.HiddenBySource
	}
	return codec.HiddenByDestination
}

func (w *witnesses) markOf(v graph.Vertex) codec.Mark {
	mk, _ := w.c.views.of(v).Mark(v) // Opening the state machine has verified all marks.
	return mk
}

// DumpRows writes what is stored of lost lists: a line a row, its key and value in hexadecimal
// digits.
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

// RecoverLists puts what is known of lost lists in their place, all in one step. Totals are left
// as they are: a check mends them.
func RecoverLists(store kv.Store, logs StoppedLogs, lost []LostList) (err error) {
	byShard := map[uint32][]LostList{}
	for _, l := range lost {
		byShard[l.Shard] = append(byShard[l.Shard], l)
	}
	b := store.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	for id, lists := range byShard { // any order: each for itself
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
	if _, err := m.Apply(statemachine.Entry{Index: at.Index, Term: at.Term, Now: at.Now, Elapsed: at.Elapsed, Commands: [][]byte{{codec.CmdRecover}}}); err != nil {
		return err
	}
	for i := range lists {
		if err := m.ReplaceList(lists[i].Key, lists[i].Edges); err != nil {
			return err
		}
	}
	return m.WriteBatch(b)
}
