package view

import (
	"bytes"
	"errors"
	"fmt"
	"math"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/invariants"
)

// Counter reads a counter as of v.Now. It does not allocate for a cached counter of typical size.
func (v *View) Counter(c *graph.CounterRef) (counter.Counter, error) {
	if c.Key == "" {
		column := NewMetricColumn(v.publisher.cache, c.Vertex.Type, c.Metric)
		return column.Read(v, c.Vertex.ID)
	}
	var keyBuf, rowBuf [96]byte
	ref := codec.AppendCounterRowRef(c, keyBuf[:0])
	row, err := v.counterRow(rowBuf[:0], c, ref.Row)
	return row.Get(ref.Field, v.Now), err
}

// loadMetric reads a metric from its row, and caches it as a count if possible. The row must have no
// unwritten change that v sees.
func (v *View) loadMetric(c *graph.CounterRef) (counter.Counter, error) {
	v.publisher.cache.BeginMiss()
	defer v.publisher.cache.EndMiss()

	var keyBuf, rowBuf [96]byte
	ref := codec.AppendCounterRowRef(c, keyBuf[:0])
	key := pagecache.MetricKey(c.Vertex, c.Metric)
	row, err := v.counterRow(rowBuf[:0], c, ref.Row)
	if field, n := ref.Field, metricCount(row, ref.Field); err == nil && n != pagecache.UnknownCount {
		v.fillCount(key, c.Vertex, n, func(it kv.Iterator) (uint64, bool) {
			if _, ok := codec.ParseMetricsKey(it.Key()); !ok {
				return 0, false
			}
			if b, err := it.Value(); err == nil && len(b) > 0 {
				return encodedMetricCount(b, field), true
			}
			return pagecache.UnknownCount, true
		})
	}
	return row.Get(ref.Field, v.Now), err
}

// metricCount returns the count under which package pagecache holds a metric: 0 if the metric does not
// exist, and otherwise its value plus 1. A metric that is negative or expires is left to package rowcache.
func metricCount(row counter.Row, field uint16) uint64 {
	switch c := row.Get(field, math.MinInt64); {
	case !c.Exists:
		return 0
	case c.Value < 0 || c.ExpireAt != 0:
		return pagecache.UnknownCount
	default:
		return uint64(c.Value) + 1
	}
}

func encodedMetricCount(b []byte, field uint16) uint64 {
	if row, err := parseRow(b); err == nil {
		return metricCount(row, field)
	}
	return pagecache.UnknownCount
}

// parseRow is like counter.ParseRow, but accepts the empty row with which caches record a missing one.
func parseRow(b []byte) (counter.Row, error) {
	if len(b) == 0 {
		return counter.Row{}, nil
	}
	return counter.ParseRow(b)
}

// counterRow returns the row of counter c, whose storage key is key. It returns an empty row if the
// counter does not exist. The result may point into buf.
func (v *View) counterRow(buf []byte, c *graph.CounterRef, key []byte) (counter.Row, error) {
	if b, found := v.Overlay.Get(key, v.OverlayVersion); found {
		return parseRow(b)
	}
	p := v.publisher
	if b, known := p.rows.Get(buf, key, v.cacheVersion); known {
		if invariants.Slow {
			v.assertRow(key, b)
		}
		return parseRow(b)
	}
	var row counter.Row
	stored, err := v.Snapshot.Get(nil, bytes.Clone(key)) // Passing a copy keeps key from escaping to the heap.
	switch {
	case errors.Is(err, kv.ErrNotFound):
	case err != nil:
		return row, fmt.Errorf("shard %d: %v: %w", v.Shard, codec.CounterRowRef(c), err)
	default:
		if row, err = counter.ParseRow(stored); err != nil {
			return counter.Row{}, p.counterError(err, c)
		}
	}
	p.rows.Fill(key, stored, v.cacheVersion, &p.cacheVersion)
	return row, nil
}

// CounterRowWritten updates the caches of counters. The state machine calls it for each row of a
// batch, between BeginWrite and Publish. A deleted row is empty.
func (p *Publisher) CounterRowWritten(key, row []byte) {
	p.rows.Replace(key, row, p.CacheVersion())
	if x, ok := codec.ParseMetricsKey(key); ok {
		p.cache.SetMetrics(x, p.CacheVersion(), func(m graph.Metric) uint64 {
			return encodedMetricCount(row, uint16(m)-1)
		})
	}
}
