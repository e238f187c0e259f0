package view

import (
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/invariants"
)

// A CountColumn reads the lengths of lists that differ only in the vertex ID. It can read from the
// views of all shards of a node. It is not safe for concurrent use.
type CountColumn struct {
	list   graph.ListKey
	cached pagecache.Column
	shows  *View // the last view in which the edge type was neither dropped nor hidden
}

// NewCountColumn returns the column that contains the length of l. cache is the node's page cache.
func NewCountColumn(cache *pagecache.Cache, l graph.ListKey) CountColumn {
	return CountColumn{list: l, cached: cache.Column(pagecache.MakeKey(&l, edgelist.PageID{}))}
}

// Read is like View.Count for the list of the vertex with the given ID, but it does not report a cached
// length to Activity.
func (c *CountColumn) Read(v *View, id uint64) (uint64, error) {
	c.list.Vertex.ID = id
	if v != c.shows {
		if v.Schema.EdgeTypeDropped(c.list.Type) || v.Load.Hides(c.list.Type) {
			return v.Count(c.list)
		}
		c.shows = v
	}
	if v.Unwritten.mayHave(&c.list) {
		return v.Count(c.list)
	}
	n, known := c.cached.Count(id, v.cacheVersion)
	if !known {
		return v.Count(c.list)
	}
	if invariants.Slow {
		v.assertCount(c.list, n)
	}
	return n, nil
}

// A MetricColumn is like a CountColumn, but reads one metric of many vertices.
type MetricColumn struct {
	ref    graph.CounterRef
	cached pagecache.Column
}

// NewMetricColumn returns the column of a metric. cache is the node's page cache.
func NewMetricColumn(cache *pagecache.Cache, t graph.VertexType, m graph.Metric) MetricColumn {
	x := graph.Vertex{Type: t}
	return MetricColumn{ref: graph.CounterRef{Vertex: x, Metric: m}, cached: cache.Column(pagecache.MetricKey(x, m))}
}

// Read returns the metric of the vertex with the given ID as of v.Now.
func (c *MetricColumn) Read(v *View, id uint64) (counter.Counter, error) {
	c.ref.Vertex.ID = id
	if !v.Overlay.IsEmpty() {
		var buf [16]byte
		ref := codec.AppendCounterRowRef(&c.ref, buf[:0])
		if b, unwritten := v.Overlay.Get(ref.Row, v.OverlayVersion); unwritten {
			row, err := parseRow(b)
			return row.Get(ref.Field, v.Now), err
		}
	}
	n, known := c.cached.Count(id, v.cacheVersion)
	if !known {
		return v.loadMetric(&c.ref)
	}
	if invariants.Slow {
		v.assertMetric(codec.CounterRowRef(&c.ref), n)
	}
	return counter.Counter{Exists: n > 0, Value: int64(max(n, 1) - 1)}, nil
}
