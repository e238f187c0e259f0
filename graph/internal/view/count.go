package view

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/kv"
)

// storedCount returns the length that a list has in v.Snapshot. It adds no page to the cache.
func (v *View) storedCount(l graph.ListKey) (uint64, error) {
	p, head := v.publisher, pagecache.MakeKey(&l, edgelist.PageID{})
	if n, known := p.cache.Count(head, v.generation); known {
		return n, nil
	}
	n, err := v.readCount(l, head)
	if err != nil {
		return 0, v.ListError(err, l)
	}
	if from, scan := p.cache.FillCount(head, n, v.generation, &p.generation); scan {
		// The scan is only a prefetch, so its error is ignored. A read of the corrupt list itself
		// reports the error.
		if counts, to, err := scanCounts(v.Snapshot, l, from); err == nil {
			p.cache.FillScan(head, from, to, counts, v.generation, &p.generation)
		}
	}
	return n, nil
}

// readCount reads the length of a list from its head page.
func (v *View) readCount(l graph.ListKey, head pagecache.Key) (uint64, error) {
	if page, known := v.publisher.cache.Get(head, v.generation); known {
		if n, ok := edgelist.CountFromHead(page); ok {
			return n, nil
		}
	}
	value, err := v.Snapshot.Get(nil, codec.AppendHeadKey(make([]byte, 0, codec.HeadSize), l))
	if errors.Is(err, kv.ErrNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return edgelist.DecodeCount(value)
}

// scanCounts returns the lengths of the lists with a vertex ID in [from, to). The list key passed
// as like selects their slot, vertex type, edge type and direction. The scan stops after about
// pagecache.ScanRows rows and returns the vertex ID at which it stopped.
func scanCounts(r kv.Reader, like graph.ListKey, from uint64) (counts []pagecache.VertexCount, to uint64, err error) {
	prefix := codec.AppendVertexKey(nil, like.Vertex)
	prefix = prefix[:len(prefix)-8] // Remove the vertex ID.
	span := kv.PrefixSpan(prefix)
	span.Lower = binary.BigEndian.AppendUint64(prefix, from)
	it, err := r.NewIter(span)
	if err != nil {
		return nil, 0, err
	}
	defer it.Close()
	counts = make([]pagecache.VertexCount, 0, pagecache.ScanRows)
	previous := from
	for ok, rows := it.First(), 0; ok; rows++ {
		if x, isVertex := codec.VertexOfKey(it.Key()); isVertex && x.ID != previous {
			if previous = x.ID; rows >= pagecache.ScanRows {
				return counts, x.ID, nil
			}
		}
		l, page, isList := codec.ParseListKey(it.Key())
		if isList && len(page) > 0 {
			ok = it.SeekGE(append(it.Key()[:codec.HeadSize:codec.HeadSize], 0xff)) // Skip the list's B-tree pages.
			continue
		}
		if isList && l.Type == like.Type && l.Dir == like.Dir {
			counts = append(counts, pagecache.VertexCount{ID: l.Vertex.ID, Count: headCount(it)})
		}
		ok = it.Next()
	}
	return counts, math.MaxUint64, it.Error()
}

// headCount returns the count in the head page at which the iterator is positioned.
func headCount(it kv.Iterator) uint64 {
	if value, err := it.Value(); err == nil {
		if n, err := edgelist.DecodeCount(value); err == nil {
			return n
		}
	}
	return pagecache.UnknownCount
}
