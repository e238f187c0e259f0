package view

import (
	"context"
	"encoding/binary"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/background"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// StoredRow is one row of the data of a shard, as a scan meets it.
type StoredRow struct {
	Kind  byte // FamilyList, FamilyCounter, or 0 for any other
	Key   []byte
	List  graph.ListKey     // FamilyList
	Pages []edgelist.PageID // FamilyList: the list's pages beside its head
	Head  bool              // FamilyList: the head is there
	Owner graph.Vertex      // FamilyCounter; of a free-form one only the type
	Value []byte            // FamilyCounter
}

// Scan calls do for each list and counter row of the view's shard, in key order.
func (v *View) Scan(ctx context.Context, fn func(*StoredRow) error) error {
	it, err := v.Snapshot.NewIter(codec.DataSpan(v.Descriptor))
	if err != nil {
		return err
	}
	defer it.Close()
	for ok := it.First(); ok; {
		if err := background.Yield(ctx); err != nil {
			return err
		}
		row := StoredRow{Key: append([]byte(nil), it.Key()...)}
		switch {
		case codec.IsListKey(row.Key):
			row.Kind = codec.FamilyList
			ok = row.ConsumeList(it)
		case codec.IsCounterKey(row.Key):
			row.Kind = codec.FamilyCounter
			row.Owner = graph.Vertex{Type: graph.VertexType(binary.BigEndian.Uint16(row.Key[2:])), ID: 0}
			if row.Owner.Type <= graph.MaxTypeID {
				row.Owner.ID = binary.BigEndian.Uint64(row.Key[4:])
			}
			value, err := it.Value()
			if err != nil {
				return err
			}
			row.Value = append([]byte(nil), value...)
			ok = it.Next()
		default:
			ok = it.Next()
		}
		if err := fn(&row); err != nil {
			return err
		}
	}
	return it.Error()
}

// ConsumeList reads the keys of one list, from its head or first page on.
func (r *StoredRow) ConsumeList(it kv.Iterator) bool {
	r.List, _, _ = codec.ParseListKey(r.Key)
	for {
		l, page, ok := codec.ParseListKey(it.Key())
		if !ok || l != r.List {
			return true
		}
		if len(page) == 0 {
			r.Head = true
		} else {
			r.Pages = append(r.Pages, edgelist.PageID{Order: edgelist.Order(page[0]), Num: binary.BigEndian.Uint32(page[1:])})
		}
		if !it.Next() {
			return false
		}
	}
}

// ForEachEdge calls do with the edges of a list.
func ForEachEdge(ctx context.Context, list *edgelist.List, fn func(*edgelist.Edge) error) error {
	it := list.Iter(edgelist.Query{Order: edgelist.ByID})
	for n := 0; it.Next(); n++ {
		if n%1024 == 0 {
			if err := background.Yield(ctx); err != nil {
				return err
			}
		}
		e := it.Edge()
		if err := fn(&e); err != nil {
			return err
		}
	}
	return it.Err()
}
