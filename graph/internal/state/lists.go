package state

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
)

// listSet holds the edge lists opened by the current write batch, and the shard's total edge count
// for each edge type.
type listSet struct {
	rows  shardRows
	cfg   *Config
	cache *pagecache.Cache
	views *view.Publisher

	totals  codec.Totals
	blind   blindWrites
	scratch edgelist.Scratch
	opened  map[graph.ListKey]*openList

	// The page cache is updated with these pages after the batch has been committed.
	writtenPages []writtenPage
	stalePages   []pagecache.Key
}

type writtenPage struct {
	key  pagecache.Key
	page *edgelist.Page // nil if the page was deleted
}

// openList is an edge list with the changes of the current batch.
type openList struct {
	key     graph.ListKey
	w       *edgelist.Writer // nil if the list has not been read
	wasTree bool             // the stored list is in tree form
	cleared bool             // the batch deletes all stored pages first

	blindAdds    []edgelist.Edge // edges that were added without reading the list
	blindVersion uint64          // position of the last edge in blindAdds
}

// wrap adds the list's key to a non-nil error.
func (l *openList) wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("list %v: %w", l.key, err)
}

func newListSet(rows shardRows, cfg *Config, cache *pagecache.Cache, views *view.Publisher) *listSet {
	return &listSet{
		rows: rows, cfg: cfg, cache: cache, views: views,
		blind: newBlindWrites(rows), opened: map[graph.ListKey]*openList{},
	}
}

func (ls *listSet) load() error {
	row, err := ls.rows.store.Get(nil, ls.rows.key(codec.LocalTotals))
	if err != nil {
		return fmt.Errorf("read edge totals: %w", err)
	}
	if ls.totals, err = codec.DecodeTotals(row); err != nil {
		return err
	}
	return ls.blind.load()
}

// mayHave reports whether the shard may have edges of a type and direction. It does not read the store.
func (ls *listSet) mayHave(t graph.EdgeType, dir graph.Direction) bool {
	return ls.totals.Of(t).Edges[dir] > 0
}

// open returns an edge list that is ready to be modified. It reads the list unless the current
// batch has already done so.
func (ls *listSet) open(key graph.ListKey) (*openList, error) {
	l, ok := ls.opened[key]
	if !ok {
		l = &openList{key: key}
	} else if l.w != nil {
		return l, nil
	}
	w, err := ls.scratch.OpenWriter(ls.views.Pages(ls.rows.store, key), &ls.cfg.Lists)
	if err != nil {
		return nil, l.wrap(err)
	}
	l.wasTree = w.IsTree()
	for _, e := range l.blindAdds {
		inserted, err := w.Insert(e)
		if err == nil && !inserted {
			ls.reportMismatch(&codec.Record{Kind: codec.RecAdd, List: key, Peer: e.Peer, Pos: l.blindVersion})
			_, _, err = w.Update(e)
		}
		if err != nil {
			return nil, l.wrap(err)
		}
		w.SetVersion(l.blindVersion)
	}
	l.w, l.blindAdds = w, nil
	ls.opened[key] = l
	return l, nil
}

// get opens a list and looks up the edge to peer.
func (ls *listSet) get(key graph.ListKey, peer uint64) (l *openList, e edgelist.Edge, found bool, err error) {
	if l, err = ls.open(key); err != nil {
		return nil, e, false, err
	}
	e, found, err = l.w.Get(peer)
	return l, e, found, l.wrap(err)
}

// count opens a list and returns its length.
func (ls *listSet) count(key graph.ListKey) (uint64, error) {
	l, err := ls.open(key)
	if err != nil {
		return 0, err
	}
	return l.w.Count(), nil
}

// openEmpty replaces a list with an empty one. It does not decode the stored pages, which may be corrupt.
func (ls *listSet) openEmpty(key graph.ListKey) (l *openList, err error) {
	l = &openList{key: key, cleared: true}
	if l.wasTree, err = codec.HasTreeRow(ls.rows.store, ls.rows.shard, key); err != nil {
		return nil, err
	}
	if l.w, err = ls.scratch.OpenWriter(noPages{}, &ls.cfg.Lists); err != nil {
		return nil, err
	}
	ls.opened[key] = l
	return l, ls.rows.scan(codec.ListSpan(key), func(it kv.Iterator) error {
		var id edgelist.PageID
		if suffix := it.Key()[codec.HeadSize:]; len(suffix) == codec.PageSuffix {
			id = edgelist.PageID{Order: edgelist.Order(suffix[0]), Num: binary.BigEndian.Uint32(suffix[1:])}
		}
		ls.stalePages = append(ls.stalePages, pagecache.MakeKey(&key, id))
		return nil
	})
}

// noPages is an edgelist.Source for a list that has no stored pages.
type noPages struct{}

func (noPages) Page(edgelist.PageID) (*edgelist.Page, error) { return nil, nil }

// canAddBlind reports whether a record can be applied to its list without reading the list.
func (ls *listSet) canAddBlind(rec *codec.Record) bool {
	// An edge with properties can be large. Adding it without reading the list would skip the size
	// check and could grow the page far beyond its limit.
	if rec.Kind != codec.RecAdd || rec.List.Dir != graph.In || len(rec.Props) > 0 {
		return false
	}
	if l, ok := ls.opened[rec.List]; ok {
		// A shard that was recovered after losing quorum may send the same edge twice. One merge
		// operand cannot hold duplicates, so the second add must read the list.
		duplicate := slices.ContainsFunc(l.blindAdds, func(e edgelist.Edge) bool { return e.Peer == rec.Peer })
		return l.w == nil && !duplicate && ls.blind.allow(&rec.List)
	}
	cached := ls.cache.Contains(pagecache.MakeKey(&rec.List, edgelist.PageID{}), ls.views.Generation())
	return !cached && ls.blind.allow(&rec.List)
}

// addBlind adds rec's edge to its list without reading the list, and sets the list's version to
// pos. Call it only if canAddBlind returned true.
func (ls *listSet) addBlind(rec *codec.Record, pos uint64) {
	l, ok := ls.opened[rec.List]
	if !ok {
		l = &openList{key: rec.List}
		ls.opened[rec.List] = l
	}
	l.blindAdds, l.blindVersion = append(l.blindAdds, edgelist.Edge{Peer: rec.Peer, Time: rec.Time}), pos
}

func (ls *listSet) reportMismatch(rec *codec.Record) {
	ls.views.Mismatches.Add(1)
	if ls.cfg.OnMismatch != nil {
		ls.cfg.OnMismatch(fmt.Errorf("shard %d: list %v, peer %d: delivered edge change %d (kind %d) did not match the inverse list's contents",
			ls.rows.shard, rec.List, rec.Peer, rec.Pos, rec.Kind))
	}
}

// tolerate suppresses err if it reports a corrupt list of incoming edges and the shard would lose
// quorum without this replica. The replica then keeps running, and a later repair rebuilds the list
// from the source vertices' outgoing edges.
func (ls *listSet) tolerate(key graph.ListKey, err error) error {
	if err == nil || !key.IsInverse() || !ls.views.Tolerate(err) {
		return err
	}
	// Discard the open lists, because the failed change may be partly applied.
	delete(ls.opened, key)
	delete(ls.opened, key.WithDir(graph.HiddenIn))
	ls.reportMismatch(&codec.Record{Kind: codec.RecSync, List: key})
	return nil
}

func (ls *listSet) write(b kv.Batch) error {
	lists := make([]*openList, 0, len(ls.opened))
	for _, l := range ls.opened { // any order: sorted below
		lists = append(lists, l)
	}
	slices.SortFunc(lists, func(a, b *openList) int { return codec.CompareLists(&a.key, &b.key) })
	for _, l := range lists {
		if err := ls.writeList(b, l); err != nil {
			return l.wrap(err)
		}
	}
	return b.Set(ls.rows.key(codec.LocalTotals), ls.totals.Encode())
}

func (ls *listSet) writeList(b kv.Batch, l *openList) error {
	if l.w == nil {
		operand, err := edgelist.AppendInsert(nil, l.blindVersion, l.blindAdds)
		if err != nil {
			return err
		}
		ls.stalePages = append(ls.stalePages, pagecache.MakeKey(&l.key, edgelist.PageID{}))
		return b.Merge(codec.AppendHeadKey(nil, l.key), operand)
	}
	if l.cleared {
		if err := b.DeleteRange(codec.ListSpan(l.key)); err != nil {
			return err
		}
	}
	if err := l.w.Flush(&pageSink{batch: b, list: l.key, written: &ls.writtenPages}); err != nil {
		return err
	}
	ls.cfg.Activity.ListWritten(l.key, l.w.Count(), l.w.DeletedBytes())
	if l.key.Dir != graph.In || l.w.IsTree() == l.wasTree {
		return nil
	}
	return ls.blind.setTree(b, l.key, l.w.IsTree())
}

// updateCache applies a committed batch to the page cache. Call it before making the batch visible
// to readers.
func (ls *listSet) updateCache() {
	generation := ls.views.Generation()
	for _, p := range ls.writtenPages {
		ls.cache.Replace(p.key, p.page, generation)
	}
	for _, key := range ls.stalePages {
		ls.cache.Drop(key)
	}
	reset(&ls.writtenPages)
	reset(&ls.stalePages)
}

// finishBatch closes the batch's edge lists once their changes are visible to readers.
func (ls *listSet) finishBatch() {
	for _, l := range ls.opened { // any order: at most one list has the fault
		if l.cleared {
			ls.views.ClearListFault(l.key)
		}
	}
	clear(ls.opened)
	clear(ls.blind.changed)
}

// pageSink is an edgelist.Sink that writes the pages of one list to a batch.
type pageSink struct {
	batch   kv.Batch
	list    graph.ListKey
	written *[]writtenPage
	buf     [codec.HeadSize + codec.PageSuffix]byte
}

// track queues a page to be added to the page cache after the commit, and returns the page's storage key.
func (s *pageSink) track(id edgelist.PageID, p *edgelist.Page) []byte {
	*s.written = append(*s.written, writtenPage{pagecache.MakeKey(&s.list, id), p})
	return codec.AppendPageKey(s.buf[:0], s.list, id)
}

func (s *pageSink) Put(id edgelist.PageID, p *edgelist.Page, value []byte) error {
	return s.batch.Set(s.track(id, p), value)
}

func (s *pageSink) Merge(id edgelist.PageID, p *edgelist.Page, operand []byte) error {
	return s.batch.Merge(s.track(id, p), operand)
}

func (s *pageSink) Remove(id edgelist.PageID) error { return s.batch.Delete(s.track(id, nil)) }
