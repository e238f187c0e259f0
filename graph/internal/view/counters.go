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
		cached, _ := v.publisher.cache.Count(pagecache.MetricKey(c.Vertex, c.Metric), v.cacheVersion)
		return v.metric(c, cached)
	}

	var keyBuf, rowBuf [96]byte
	ref := codec.AppendCounterRowRef(c, keyBuf[:0])
	row, err := v.counterRow(rowBuf[:0], c, ref.Row)
	return row.Get(ref.Field, v.Now), err
}

// metric returns a metric as of v.Now. cached is its count in v.Snapshot, or pagecache.UnknownCount.
func (v *View) metric(c *graph.CounterRef, cached uint64) (counter.Counter, error) {
	if !v.Overlay.IsEmpty() {
		var buf [16]byte
		ref := codec.AppendCounterRowRef(c, buf[:0])
		if b, unwritten := v.Overlay.Get(ref.Row, v.OverlayVersion); unwritten {
			row, err := parseRow(b)
			return row.Get(ref.Field, v.Now), err
		}
	}

	if cached == pagecache.UnknownCount {
		return v.loadMetric(c)
	}
	if invariants.Slow {
		v.assertMetric(codec.CounterRowRef(c), cached)
	}
	return counter.Counter{Exists: cached > 0, Value: int64(max(cached, 1) - 1)}, nil
}

// loadMetric reads a metric from its row, and caches it as a count if possible. The row must have no
// unwritten change that v sees.
func (v *View) loadMetric(c *graph.CounterRef) (counter.Counter, error) {
	v.publisher.cache.Misses.Begin()
	defer v.publisher.cache.Misses.End()

	var keyBuf, rowBuf [96]byte
	ref := codec.AppendCounterRowRef(c, keyBuf[:0])
	row, err := v.counterRow(rowBuf[:0], c, ref.Row)
	if err != nil {
		return counter.Counter{}, err
	}

	if n := metricCount(row, ref.Field); n != pagecache.UnknownCount {
		v.fillCount(pagecache.MetricKey(c.Vertex, c.Metric), n)
	}
	return row.Get(ref.Field, v.Now), nil
}

// metricField returns the field that a metric has in the stored row of its vertex.
func metricField(m graph.Metric) uint16 { return uint16(m) - 1 }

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

// HasCounterRow reports whether ReadCounterRow would find a row in the cache.
func (p *Publisher) HasCounterRow(key []byte) bool {
	var buf [96]byte
	_, known := p.rows.Get(buf[:0], key, p.CacheVersion())
	return known
}

// ReadCounterRow implements counter.Cache. Only the state machine may call it, and store must have its last batch.
func (p *Publisher) ReadCounterRow(store kv.Reader, dst, key []byte) ([]byte, error) {
	version := p.CacheVersion()
	if row, known := p.rows.Get(dst, key, version); known {
		if invariants.Slow {
			p.assertLatestRow(key, row[len(dst):])
		}
		if len(row) == len(dst) {
			return dst, kv.ErrNotFound
		}
		return row, nil
	}

	row, err := store.Get(dst, key)
	switch {
	case errors.Is(err, kv.ErrNotFound):
		p.rows.Fill(key, nil, version, &p.cacheVersion)
	case err == nil && len(row) > len(dst): // An empty row is corrupt, and must not be cached as a missing one.
		p.rows.Fill(key, row[len(dst):], version, &p.cacheVersion)
	}
	return row, err
}

// CounterRowWritten updates the caches of counters. The state machine calls it for each row of a
// batch, between BeginWrite and Publish. A deleted row is empty.
func (p *Publisher) CounterRowWritten(key, row []byte) {
	p.rows.Replace(key, row, p.CacheVersion())
	if x, ok := codec.ParseMetricsKey(key); ok {
		p.writtenMetrics = append(p.writtenMetrics, writtenMetrics{x, bytes.Clone(row), p.CacheVersion()})
	}
}

// writtenMetrics is a row of metrics that the packed counts do not have yet.
type writtenMetrics struct {
	vertex  graph.Vertex
	row     []byte
	version pagecache.Version
}

// cacheWrittenMetrics updates the packed counts. That hides all counts of a slot from the current view, so it is
// done just before the next view is published, and not while the batch is being committed.
func (p *Publisher) cacheWrittenMetrics() {
	version := p.CacheVersion()
	for _, w := range p.writtenMetrics {
		if !pagecache.SameRange(w.version, version) {
			continue
		}
		p.cache.SetMetrics(w.vertex, version, func(m graph.Metric) uint64 {
			return encodedMetricCount(w.row, metricField(m))
		})
	}
	p.writtenMetrics = nil
}
