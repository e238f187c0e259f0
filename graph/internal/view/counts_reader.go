package view

import (
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/kv/counter"
)

// A CountsReader reads the same edge counts and metrics of many vertices of one type. It can read from the
// views of all shards of a node. It is not safe for concurrent use.
type CountsReader struct {
	cached  pagecache.CountsReader
	columns []countsColumn
	values  []counter.Counter
}

// countsColumn is the length of a list or a metric. Its vertex ID is that of the last vertex read.
type countsColumn struct {
	list     graph.ListKey
	metric   graph.Metric
	isMetric bool
}

// Reset removes all columns. cache is the node's page cache. Reset must precede the other methods.
func (r *CountsReader) Reset(cache *pagecache.Cache) {
	r.cached.Reset(cache)
	r.columns = r.columns[:0]
	r.values = r.values[:0]
}

// AddCount adds a column for the lengths of the lists that differ from l only in the vertex ID.
func (r *CountsReader) AddCount(l graph.ListKey) {
	r.cached.Add(pagecache.MakeKey(&l, edgelist.PageID{}))
	r.columns = append(r.columns, countsColumn{list: l})
	r.values = append(r.values, counter.Counter{})
}

// AddMetric adds a column for a metric.
func (r *CountsReader) AddMetric(t graph.VertexType, m graph.Metric) {
	r.cached.Add(pagecache.MetricKey(graph.Vertex{Type: t}, m))
	r.columns = append(r.columns, countsColumn{metric: m, isMetric: true})
	r.values = append(r.values, counter.Counter{})
}

// Prefetch makes the next reads of up to pagecache.PrefetchVertices vertices faster.
func (r *CountsReader) Prefetch(t graph.VertexType, ids []uint64) { r.cached.Prefetch(t, ids) }

// Read returns one value for each column, as of v.Now. slot is that of x. An edge count has only a Value, and is
// not reported to Activity. The result is valid until the next call.
func (r *CountsReader) Read(v *View, x graph.Vertex, slot graph.Slot) (_ []counter.Counter, err error) {
	for i, cached := range r.cached.Read(x, slot, v.cacheVersion) {
		if c := &r.columns[i]; c.isMetric {
			r.values[i], err = v.metric(&graph.CounterRef{Vertex: x, Metric: c.metric}, cached)
		} else {
			var n uint64
			c.list.Vertex = x
			n, err = v.count(&c.list, cached)
			r.values[i].Value = int64(n)
		}

		if err != nil {
			return nil, err
		}
	}
	return r.values, nil
}
