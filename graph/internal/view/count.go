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
	"github.com/lianadb/liana/kv/invariants"
)

// storedCount returns the length that a list has in v.Snapshot. It adds no page to the cache.
func (v *View) storedCount(l graph.ListKey) (uint64, error) {
	p, head := v.publisher, pagecache.MakeKey(&l, edgelist.PageID{})
	if n, known := p.cache.Count(head, v.cacheVersion); known {
		if invariants.Slow {
			v.assertCount(l, n)
		}
		return n, nil
	}

	p.cache.BeginMiss()
	defer p.cache.EndMiss()

	n, err := v.readCount(l, head)
	if err != nil {
		return 0, v.ListError(err, l)
	}
	v.fillCount(head, l.Vertex, n, func(it kv.Iterator) (uint64, bool) {
		if row, _, isList := codec.ParseListKey(it.Key()); isList && row.Type == l.Type && row.Dir == l.Dir {
			return headCount(it), true
		}
		return 0, false
	})
	return n, nil
}

// A rowCounter returns the count that the iterator's current row holds for its vertex. It returns
// false if the row is of another kind.
type rowCounter func(kv.Iterator) (n uint64, ok bool)

// fillCount caches the count n for a key of vertex x, and prefetches other counts of the same kind.
func (v *View) fillCount(key pagecache.Key, x graph.Vertex, n uint64, count rowCounter) {
	p := v.publisher
	if from, scan := p.cache.FillCount(key, n, v.cacheVersion, &p.cacheVersion); scan {
		// The scan is only a prefetch, so its error is ignored. A read of the corrupt row itself
		// reports the error.
		if counts, to, err := v.scanCounts(x, from, count); err == nil {
			p.cache.FillScan(key, from, to, counts, v.cacheVersion, &p.cacheVersion)
		}
	}
}

// readCount reads the length of a list from its head page.
func (v *View) readCount(l graph.ListKey, head pagecache.Key) (uint64, error) {
	if page, known := v.publisher.cache.GetForWrite(head, v.cacheVersion); known {
		if n, ok := edgelist.CountFromHead(page); ok {
			if invariants.Slow {
				v.assertCount(l, n)
			}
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

// scanCounts returns the counts of the vertices that have an ID in [from, to) and the same slot and
// type as like. The scan stops after about pagecache.ScanRows rows and returns the vertex ID at
// which it stopped.
func (v *View) scanCounts(
	like graph.Vertex, from uint64, count rowCounter,
) (counts []pagecache.VertexCount, to uint64, err error) {
	prefix := codec.AppendVertexKey(nil, like)
	prefix = prefix[:len(prefix)-8] // Remove the vertex ID.
	span := kv.PrefixSpan(prefix)
	span.Lower = binary.BigEndian.AppendUint64(prefix, from)
	it, err := v.Snapshot.NewIter(span)
	if err != nil {
		return nil, 0, err
	}
	defer it.Close()
	counts = make([]pagecache.VertexCount, 0, pagecache.ScanRows)
	previous := from
	bytes := 0
	defer func() { v.publisher.cache.ChargeScan(bytes) }()
	for ok, rows := it.First(), 0; ok; rows++ {
		x, isVertex := codec.VertexOfKey(it.Key())
		if isVertex && x.ID != previous {
			previous = x.ID
			if rows >= pagecache.ScanRows {
				return counts, x.ID, nil
			}
		}
		value, _ := it.Value() // If the row matters, count gets the same error.
		bytes += len(value)
		if _, page, isList := codec.ParseListKey(it.Key()); isList && len(page) > 0 {
			ok = it.SeekGE(append(it.Key()[:codec.HeadSize:codec.HeadSize], 0xff)) // Skip the list's B-tree pages.
			continue
		}
		if n, matches := count(it); matches && isVertex {
			counts = append(counts, pagecache.VertexCount{ID: x.ID, Count: n})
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

// DropWrongCount evicts the cached count of a list unless it is stored, the list's length in v.Snapshot. A blind add
// increments the cached count even if it overwrites an edge.
func (v *View) DropWrongCount(l graph.ListKey, stored uint64) {
	cache, head := v.publisher.cache, pagecache.MakeKey(&l, edgelist.PageID{})
	if n, known := cache.Count(head, v.cacheVersion); known && n != stored {
		cache.Drop(head)
	}
}
