package view

import (
	"bytes"
	"context"
	"encoding/binary"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wait"
)

// StoredRow is an item of a scan: a whole list, a counter row or any other row.
type StoredRow struct {
	Kind  byte // FamilyList, FamilyCounter, or 0 for any other
	Key   []byte
	List  graph.ListKey     // for lists
	Pages []edgelist.PageID // for lists, the stored pages other than the head
	Head  bool              // for lists, whether the head exists
	Owner graph.Vertex      // for counters; a free-form counter has only the type TypeFreeKey
	Value []byte            // of a row of counters or periods, or of a list's head if that is readable
}

// Scan calls fn for each list and each other data row of the shard, in key order. It skips the
// lists of dropped edge types.
func (v *View) Scan(ctx context.Context, fn func(*StoredRow) error) error {
	it, err := v.Snapshot.NewIter(codec.DataSpan(v.Descriptor))
	if err != nil {
		return err
	}
	defer it.Close()

	for ok := it.First(); ok; {
		if err := wait.Yield(ctx); err != nil {
			return err
		}

		row := StoredRow{Key: append([]byte(nil), it.Key()...)}
		switch _, isExcess := codec.ParseExcessKey(row.Key); {
		case codec.IsListKey(row.Key):
			row.Kind = codec.FamilyList
			// The head is the first row of a list. Most lists have no other, so they need no lookup. A corrupt
			// head must not end the scan, and the lookup reports it.
			if head, err := it.Value(); err == nil {
				row.Value = bytes.Clone(head)
			}
			ok = row.ConsumeList(it)
			if v.Schema.EdgeTypeDropped(row.List.Type) {
				continue
			}

		case codec.HoldsCounters(row.Key) || isExcess:
			if codec.IsCounterKey(row.Key) {
				row.Kind = codec.FamilyCounter
				row.Owner = graph.Vertex{Type: graph.VertexType(binary.BigEndian.Uint16(row.Key[2:])), ID: 0}
				if row.Owner.Type <= graph.MaxTypeID {
					row.Owner.ID = binary.BigEndian.Uint64(row.Key[4:])
				}
			}

			value, err := it.Value()
			if err != nil {
				return err
			}
			row.Value = bytes.Clone(value)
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

// ConsumeList advances the iterator past the list that starts at r.Key and records its pages. It
// reports whether the iterator is still valid.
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
			r.Pages = append(r.Pages, edgelist.PageID{
				Order: edgelist.Order(page[0]),
				Num:   binary.BigEndian.Uint32(page[1:]),
			})
		}

		if !it.Next() {
			return false
		}
	}
}

// ForEachEdge calls fn for each edge of a list in ID order.
func ForEachEdge(ctx context.Context, list *edgelist.List, fn func(*edgelist.Edge) error) error {
	it := list.Iter(edgelist.Query{Order: edgelist.ByID})
	for n := 0; it.Next(); n++ {
		if n%1024 == 0 {
			if err := wait.Yield(ctx); err != nil {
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
