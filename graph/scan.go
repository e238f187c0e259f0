package graph

import (
	"context"
	"encoding/binary"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/kv"
)

// storedRow is one row of the data of a shard, as a scan meets it.
type storedRow struct {
	kind  byte // familyList, familyCounter, or 0 for any other
	key   []byte
	list  ListKey           // familyList
	pages []edgelist.PageID // familyList: the list's pages beside its head
	head  bool              // familyList: the head is there
	owner Vertex            // familyCounter; of a free-form one only the type
	value []byte            // familyCounter
}

// scan calls do for each list and counter row of the view's shard, in key order.
func (v *view) scan(ctx context.Context, do func(*storedRow) error) error {
	it, err := v.Snapshot.NewIter(dataSpan(v.Descriptor))
	if err != nil {
		return err
	}
	defer it.Close()
	for ok := it.First(); ok; {
		if err := Yield(ctx); err != nil {
			return err
		}
		row := storedRow{key: append([]byte(nil), it.Key()...)}
		switch {
		case IsListKey(row.key):
			row.kind = familyList
			ok = row.ConsumeList(it)
		case IsCounterKey(row.key):
			row.kind = familyCounter
			row.owner = Vertex{Type: VertexType(binary.BigEndian.Uint16(row.key[2:])), ID: 0}
			if row.owner.Type <= maxTypeID {
				row.owner.ID = binary.BigEndian.Uint64(row.key[4:])
			}
			value, err := it.Value()
			if err != nil {
				return err
			}
			row.value = append([]byte(nil), value...)
			ok = it.Next()
		default:
			ok = it.Next()
		}
		if err := do(&row); err != nil {
			return err
		}
	}
	return it.Error()
}

// IsCounterKey reports whether key is that of a vertex's counters or of a free-form one.
func IsCounterKey(key []byte) bool {
	return len(key) == 13 && key[12] == familyCounter && key[2] != 0xff || len(key) > 4 && key[2] == 0xff && key[3] == 0xff
}

func IsListKey(key []byte) bool {
	_, _, ok := parseListKey(key)
	return ok
}

// ConsumeList reads the keys of one list, from its head or first page on.
func (r *storedRow) ConsumeList(it kv.Iterator) bool {
	r.list, _, _ = parseListKey(r.key)
	for {
		l, page, ok := parseListKey(it.Key())
		if !ok || l != r.list {
			return true
		}
		if len(page) == 0 {
			r.head = true
		} else {
			r.pages = append(r.pages, edgelist.PageID{Order: edgelist.Order(page[0]), Num: binary.BigEndian.Uint32(page[1:])})
		}
		if !it.Next() {
			return false
		}
	}
}
