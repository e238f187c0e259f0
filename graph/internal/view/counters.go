package view

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/invariants"
)

// Counter reads a counter as of v.Now. It does not allocate for a cached counter of typical size.
func (v *View) Counter(c *graph.CounterRef) (graph.CounterValue, error) {
	var keyBuf, rowBuf [96]byte
	ref := codec.AppendCounterRowRef(c, keyBuf[:0])
	row, err := v.counterRow(rowBuf[:0], c, ref.Row)
	if err != nil {
		return graph.CounterValue{}, err
	}
	got := row.Get(ref.Field, v.Now)
	return graph.CounterValue{Counter: *c, Value: got.Value, Exists: got.Exists, ExpireAt: got.ExpireAt}, nil
}

// counterRow returns the row of counter c, whose storage key is key. It returns an empty row if the
// counter does not exist. The result may point into buf.
func (v *View) counterRow(buf []byte, c *graph.CounterRef, key []byte) (counter.Row, error) {
	p := v.publisher
	b, known := v.Overlay.Get(key, v.OverlayVersion)
	if !known {
		b, known = p.counters.Get(buf, key, v.cacheVersion)
		if invariants.Slow && known {
			v.assertCounterRow(key, b)
		}
	}
	if known && len(b) == 0 {
		return counter.Row{}, nil
	}
	if known {
		return counter.ParseRow(b)
	}
	var row counter.Row
	stored, err := v.Snapshot.Get(nil, bytes.Clone(key)) // Passing a copy keeps key from escaping to the heap.
	switch {
	case errors.Is(err, kv.ErrNotFound):
	case err != nil:
		return row, fmt.Errorf("shard %d: %v: %w", v.Shard, codec.CounterRowRef(c), err)
	default:
		if row, err = counter.ParseRow(stored); err != nil {
			return row, p.counterError(err, c)
		}
	}
	p.counters.Fill(key, stored, v.cacheVersion, &p.cacheVersion)
	return row, nil
}

// CounterRowWritten updates the cache of counter rows. The state machine calls it for each row of a
// batch, between BeginWrite and Publish. A deleted row is empty.
func (p *Publisher) CounterRowWritten(key, row []byte) {
	p.counters.Replace(key, row, p.CacheVersion())
}
