package state

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
)

// decodePart validates a part. It returns the rows, and the totals of the load including the part.
//
// A malformed list would stop every replica at the next write to it. A list that spans several parts
// is nevertheless verified only page by page, because reading all of it could block the shard for long.
func (bl *bulkLoader) decodePart(content []byte) (rows []kv.Row, totals codec.EdgeCounts, err error) {
	const typicalRowBytes = 80
	rows = make([]kv.Row, 0, len(content)/typicalRowBytes)
	totals = slices.Clone(bl.Load.Totals)
	err = backup.EachRow(content, func(key, value []byte) error {
		l, page, ok := codec.ParseListKey(key)
		if x, isExpiry := codec.ParseEdgeExpiryKey(key); isExpiry {
			l = x.List
			page = nil
			ok = x.Time > 0 && len(value) == 0 && bytes.Equal(key, x.Key())
		}

		if !ok || !bl.accepts(l, graph.Slot(binary.BigEndian.Uint16(key))) {
			return fmt.Errorf("key %x does not belong to this shard and edge type", key)
		}
		if len(page) > 0 && treePageID(key).Num == 0 {
			return fmt.Errorf("key %x has page number 0", key)
		}

		rows = append(rows, kv.Row{Key: key, Value: value})
		return nil
	})
	if err != nil {
		return nil, nil, err
	}
	if err := kv.CheckAscending(rows); err != nil {
		return nil, nil, err
	}

	for start, end := 0, 0; start < len(rows); start = end {
		for end < len(rows) && bytes.HasPrefix(rows[end].Key, rows[start].Key[:codec.HeadSize]) {
			end++
		}

		l, _, isList := codec.ParseListKey(rows[start].Key)
		if !isList {
			continue // The rows are entries of the expiry queue.
		}

		count, err := inspectList(rows[start:end], start == 0, end == len(rows))
		if err != nil {
			return nil, nil, fmt.Errorf("list %v: %w", l, err)
		}
		totals.Of(l.Type).Edges[l.Dir] += count
	}

	return rows, totals, nil
}

// accepts reports whether the load may store list l in the given slot.
func (bl *bulkLoader) accepts(l graph.ListKey, slot graph.Slot) bool {
	resolved, err := bl.meta.schema.Resolve(l)
	return err == nil && resolved == l && bl.Locks(l.Type) && slot == graph.SlotOf(l.Vertex) && bl.meta.own.Owns(slot)
}

// inspectList verifies the rows that a part has of one list. If they include the head page, it returns
// the list's length. first and last report whether the rows start and end the part.
//
// If a list spans several parts, its head is a part by itself, and its other pages start their parts.
func inspectList(rows []kv.Row, first, last bool) (count uint64, err error) {
	if len(rows[0].Key) > codec.HeadSize {
		if !first {
			return 0, errors.New("the head page is missing")
		}
		for i := 0; i < len(rows) && err == nil; i++ {
			_, _, err = edgelist.InspectPage(treePageID(rows[i].Key), rows[i].Value)
		}
		return 0, err
	}

	count, isTree, err := edgelist.InspectPage(edgelist.PageID{}, rows[0].Value)
	if err != nil {
		return 0, err
	}
	spansParts := isTree && first && last
	if len(rows) == 1 && (!isTree || spansParts) {
		return count, nil
	}

	pages := partPages{{}: rows[0].Value}
	ids := make([]edgelist.PageID, len(rows)-1)
	for i, r := range rows[1:] {
		ids[i] = treePageID(r.Key)
		pages[ids[i]] = r.Value
	}
	_, err = edgelist.Check(pages, func() ([]edgelist.PageID, error) { return ids, nil })
	return count, err
}

// treePageID returns the ID in the key of a page other than the head.
func treePageID(key []byte) edgelist.PageID {
	return edgelist.PageID{
		Order: edgelist.Order(key[codec.HeadSize]),
		Num:   binary.BigEndian.Uint32(key[codec.HeadSize+1:]),
	}
}

// partPages is an edgelist.Source for the encoded pages of one list.
type partPages map[edgelist.PageID][]byte

func (p partPages) Page(id edgelist.PageID) (*edgelist.Page, error) {
	if value, ok := p[id]; ok {
		return edgelist.DecodePage(value)
	}
	return nil, nil
}
