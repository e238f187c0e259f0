package view

import (
	"math"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/kv/invariants"
)

// NoEdges is the newest time of an empty list.
const NoEdges = math.MinInt64

// A NewestReader finds the time of the newest edge in each of many lists, mostly without opening them. The zero value
// is ready to use. It is not safe for concurrent use.
type NewestReader struct {
	lists []viewedList
	batch pagecache.NewestBatch
	buf   ListBuffer
}

type viewedList struct {
	view *View
	key  graph.ListKey
}

// Len returns the number of lists that have been added since the last Read.
func (r *NewestReader) Len() int { return len(r.lists) }

// Add adds a list. All views must belong to one node, and must not be released before Read or Reset.
func (r *NewestReader) Add(v *View, l graph.ListKey) {
	r.lists = append(r.lists, viewedList{view: v, key: l})
	r.batch.Add(pagecache.MakeKey(&l, edgelist.PageID{}), v.cacheVersion)
}

// Reset removes all lists, and drops the references to their views.
func (r *NewestReader) Reset() {
	clear(r.lists)
	r.lists = r.lists[:0]
	r.batch.Reset()
	r.buf.Clear()
}

// Read appends the time of each list to times, and calls Reset.
func (r *NewestReader) Read(times []int64) ([]int64, error) {
	defer r.Reset()
	if len(r.lists) == 0 {
		return times, nil
	}

	r.batch.Read(r.lists[0].view.publisher.cache)
	for i := range r.lists {
		v, l := r.lists[i].view, &r.lists[i].key
		time, known := r.batch.Result(i)

		if !known || !v.showsStoredList(l) {
			var err error
			if time, err = v.fillNewest(&r.buf, l); err != nil {
				return times, err
			}
		} else if invariants.Slow {
			v.assertNewest(*l, time)
		}
		times = append(times, time)
	}
	return times, nil
}

// showsStoredList reports whether l is certain to have the same edges in v as in v.Snapshot, which the cache describes.
func (v *View) showsStoredList(l *graph.ListKey) bool {
	return !v.Unwritten.mayHave(l) && !v.Load.Hides(l.Type) && !v.Schema.EdgeTypeDropped(l.Type)
}

// fillNewest opens a list to find its newest time, and offers that to the cache.
func (v *View) fillNewest(buf *ListBuffer, l *graph.ListKey) (int64, error) {
	list, err := v.ListIn(buf, *l)
	if err != nil {
		return 0, err
	}
	time, err := newestTime(list)
	if err != nil {
		return 0, v.ListError(err, *l)
	}

	if v.showsStoredList(l) {
		v.publisher.cache.SetNewest(pagecache.MakeKey(l, edgelist.PageID{}), time, v.cacheVersion)
	}
	return time, nil
}

func newestTime(list *edgelist.List) (int64, error) {
	newest, ok, err := list.First(edgelist.Query{Order: edgelist.ByTime, Descending: true})
	if !ok {
		return NoEdges, err
	}
	return newest.Time, err
}
