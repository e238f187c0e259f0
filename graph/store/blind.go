package store

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/kv"
)

// Blind adds. That an edge is delivered once, and after the delete of an earlier
// one, proves that an inverse list does not have it. So an add to a list that is
// not in the cache needs no read: its merge operand is enough. What has to hold:
//
//   - the list is packed, for the head of a tree takes no operands: trees remembers
//     the IN lists that are trees, in memory and as rows;
//   - chains of operands stay short and lists are split in time: after blindAdds the
//     list is read. The counters are by hash, and lost at a restart, which costs at
//     most that many operands more.
//
// The form of a list may differ by replica, its content does not.
type blind struct {
	adds  []uint8 // since the list was last read, by hash
	trees map[uint64]uint32
}

const (
	blindAdds  = 64
	blindTable = 1 << 20
)

func newBlind() blind {
	return blind{adds: make([]uint8, blindTable), trees: map[uint64]uint32{}}
}

func hashList(l *graph.ListKey) uint64 {
	return graph.Mix64(l.Vertex.ID + (uint64(l.Vertex.Type)<<32|uint64(l.Type)<<8|uint64(l.Dir))*0x9E3779B97F4A7C15)
}

// allows reports whether l may be added to without being read, and counts that.
func (b *blind) allows(l *graph.ListKey) bool {
	h := hashList(l)
	n := &b.adds[h%blindTable]
	if b.trees[h] > 0 || *n >= blindAdds {
		*n = 0
		return false
	}
	*n++
	return true
}

// mayAddBlind reports whether rec can be applied to its list unread.
func (m *Machine) mayAddBlind(rec *codec.Record) bool {
	// Properties could take an unread head far past the limit of a page.
	if rec.Kind != codec.RecAdd || rec.List.Dir != graph.In || len(rec.Props) > 0 {
		return false
	}
	if o, ok := m.lists[rec.List]; ok {
		// A sender that was recovered may add what is there already; twice unread it could not be written.
		again := slices.ContainsFunc(o.unread, func(e edgelist.Edge) bool { return e.Peer == rec.Peer })
		return o.w == nil && !again && m.blind.allows(&rec.List)
	}
	return !m.cache.Contains(pagecache.MakeKey(&rec.List, edgelist.PageID{}), m.views.Generation()) && m.blind.allows(&rec.List)
}

// addBlind gives the list of rec its edge.
func (m *Machine) addBlind(rec *codec.Record) {
	o, ok := m.lists[rec.List]
	if !ok {
		o = &openList{key: rec.List}
		m.lists[rec.List] = o
	}
	o.unread = append(o.unread, edgelist.Edge{Peer: rec.Peer, Time: rec.Time, Props: bytes.Clone(rec.Props)})
	m.number(o, *rec)
}

// readNow turns a list with blind adds into one that is read.
func (m *Machine) readNow(o *openList) error {
	w, err := m.openWriter(o.key)
	if err != nil {
		return err
	}
	o.wasTree = w.IsTree()
	for _, e := range o.unread {
		ok, err := w.Insert(e)
		if err == nil && !ok {
			m.misfit(&codec.Record{Kind: codec.RecAdd, Peer: e.Peer, Pos: o.version}, o.key)
			_, _, err = w.Update(e)
		}
		if err != nil {
			return fmt.Errorf("list %v: %w", o.key, err)
		}
	}
	if len(o.unread) > 0 {
		w.SetVersion(o.version)
	}
	o.w, o.unread = w, nil
	return nil
}

// flushBlind writes the operand of a list that was not read.
func (m *Machine) flushBlind(b kv.Batch, o *openList) error {
	op, err := edgelist.AppendInsert(nil, o.version, o.unread)
	if err != nil {
		return err
	}
	m.stale = append(m.stale, pagecache.MakeKey(&o.key, edgelist.PageID{}))
	return b.Merge(codec.AppendHeadKey(nil, o.key), op)
}

// noteForm keeps trees up to date after the list was flushed.
func (m *Machine) noteForm(b kv.Batch, o *openList) error {
	tree := o.w.IsTree()
	if tree == o.wasTree || o.key.Dir != graph.In {
		return nil
	}
	if m.child != nil {
		m.treesNoted[string(codec.AppendHeadKey(nil, o.key))] = tree
	}
	row := codec.AppendHeadKey(codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalTree), o.key)
	h := hashList(&o.key)
	if tree {
		m.blind.trees[h]++
		return b.Set(row, nil)
	}
	if m.blind.trees[h]--; m.blind.trees[h] == 0 {
		delete(m.blind.trees, h)
	}
	return b.Delete(row)
}

// loadTrees reads which lists are trees.
func (m *Machine) loadTrees() error {
	it, err := m.cfg.Store.NewIter(kv.PrefixSpan(codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalTree)))
	if err != nil {
		return err
	}
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		l, _, ok := codec.ParseListKey(it.Key()[len(codec.AppendLocalKey(nil, 0, 0)):])
		if !ok {
			return kv.Corruptionf("row of a tree: key %x", it.Key())
		}
		m.blind.trees[hashList(&l)]++
	}
	return it.Error()
}
