package view

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// NextPurge plans the next step of deleting the rows of types dropped from the schema. v.Purge must
// not be nil. The step scans at most maxScanned rows and deletes at most maxKeys.
func (v *View) NextPurge(maxKeys, maxScanned int) (step codec.PurgeStep, err error) {
	step = codec.PurgeStep{Job: v.Purge.Job, From: v.Purge.Next}
	step.Keys, step.To, err = v.findDropped(drops{after: v.Schema}, step.From, maxKeys, maxScanned)
	return step, err
}

// NextDiscard plans the next step of deleting the rows of v.Load, which must be aborting. The step visits about
// maxScanned rows, and at most two of each list.
func (v *View) NextDiscard(maxScanned int) (codec.UploadCommand, error) {
	span := codec.DataSpan(v.Descriptor)
	step := codec.UploadCommand{Op: codec.UploadOpDiscard, UploadID: v.Load.UploadID, Until: span.Upper}
	it, err := v.Snapshot.NewIter(span)
	if err != nil {
		return step, err
	}
	defer it.Close()

	ok := it.SeekGE(v.Load.NextDiscard)
	for ; ok && maxScanned > 0; maxScanned-- {
		if l, page, isList := codec.ParseListKey(it.Key()); isList && len(page) > 0 {
			ok = it.SeekGE(codec.ListSpan(l).Upper)
		} else {
			ok = it.Next()
		}
	}

	if ok {
		step.Until = bytes.Clone(it.Key())
	}
	return step, it.Error()
}

// PurgeProgress returns the progress of deleting the rows of dropped types.
func (v *View) PurgeProgress() (p graph.PurgeProgress) {
	if v.Purge == nil {
		if v.Schema != nil {
			p.Version = v.Schema.Version
		}
		return p
	}
	if own, next := v.Descriptor, v.Purge.Next; len(next) >= 2 {
		done := (float64(binary.BigEndian.Uint16(next)) - float64(own.First)) / (float64(own.Last-own.First) + 1)
		p.Done = min(max(done, 0), 1)
	}
	p.Version = v.Purge.Since
	return p
}

// MayLoseData reports whether switching to the given schema might delete any of this shard's data.
// It returns true if it cannot decide within maxScanned rows. Call it only on a view whose counter
// updates have all been written to the store.
func (v *View) MayLoseData(next *graph.Schema, maxScanned int) (bool, error) {
	d := drops{before: v.Schema, after: next}
	// A zero edge count proves that there are no edges to lose. A nonzero count still requires a
	// scan, because the counts are only upper bounds after a shard split.
	if next.DroppedOnlyEdgesSince(v.Schema.Version) &&
		!slices.ContainsFunc(v.Totals, func(t codec.EdgeCount) bool {
			return d.edgeType(t.Type) && t.Edges != [4]uint64{}
		}) {
		return false, nil
	}
	keys, reached, err := v.findDropped(d, nil, 1, maxScanned)
	return len(keys) > 0 || !bytes.Equal(reached, codec.DataSpan(v.Descriptor).Upper), err
}

// findDropped scans from the given key for rows of types that were dropped from the schema. It
// returns their keys and the key at which to resume.
func (v *View) findDropped(d drops, from []byte, maxKeys, maxScanned int) (keys [][]byte, next []byte, err error) {
	span := codec.DataSpan(v.Descriptor)
	it, err := v.Snapshot.NewIter(span)
	if err != nil {
		return nil, nil, err
	}
	defer it.Close()

	for ok := it.SeekGE(from); ok; maxScanned-- {
		key := it.Key()
		if len(keys) == maxKeys || maxScanned == 0 {
			return keys, bytes.Clone(key), nil
		}

		if l, page, isList := codec.ParseListKey(key); isList && len(page) > 0 {
			ok = it.SeekGE(codec.ListSpan(l).Upper)
			continue
		}

		_, isExpiry := codec.ParseEdgeExpiryKey(key)
		_, isReceipt := codec.ParseReceiptKey(key)
		_, isPeriod := codec.ParsePeriodKey(key)
		_, isExcess := codec.ParseExcessKey(key)
		if !isExpiry && !isReceipt && !isPeriod && !isExcess && binary.BigEndian.Uint16(key[2:]) >= codec.TypeDedupe {
			ok = it.SeekGE(nextTypedRows(key))
			continue
		}

		dropped, err := d.row(it)
		if err != nil {
			return nil, nil, err
		}
		if dropped {
			keys = append(keys, bytes.Clone(key))
		}
		ok = it.Next()
	}

	return keys, span.Upper, it.Error()
}

// nextTypedRows returns the key at which the next rows with types begin, after a per-slot row without one. Among those
// rows, only the expiry entries of edges, which sort first, and the receipts, periods and excesses of metrics have
// types.
func nextTypedRows(key []byte) []byte {
	slot := binary.BigEndian.Uint16(key)
	prefixes := [][]byte{codec.SlotReceiptPrefix(slot), codec.SlotPeriodPrefix(slot), codec.SlotExcessPrefix(slot)}
	for _, prefix := range prefixes {
		if bytes.Compare(key, prefix) < 0 {
			return prefix
		}
	}
	return binary.BigEndian.AppendUint16(nil, slot+1)
}

// drops identifies the types that were dropped between two schemas. If the earlier schema is nil,
// it includes every type dropped so far.
type drops struct{ before, after *graph.Schema }

func (d drops) edgeType(t graph.EdgeType) bool {
	return d.after.EdgeTypeDropped(t) && !d.before.EdgeTypeDropped(t)
}

func (d drops) metric(t graph.VertexType, m graph.Metric) bool {
	return d.after.MetricDropped(t, m) && !d.before.MetricDropped(t, m)
}

// row reports whether the iterator's current row holds data of a type that was dropped from the schema.
func (d drops) row(it kv.Iterator) (bool, error) {
	if l, _, isList := codec.ParseListKey(it.Key()); isList {
		return d.edgeType(l.Type), nil
	}
	if x, isExpiry := codec.ParseEdgeExpiryKey(it.Key()); isExpiry {
		return d.edgeType(x.List.Type), nil
	}
	if c, isReceipt := codec.ParseReceiptKey(it.Key()); isReceipt {
		return d.metric(c.Vertex.Type, c.Metric), nil
	}
	if r, isPeriod := codec.ParsePeriodKey(it.Key()); isPeriod {
		return d.metric(r.Vertex.Type, r.Metric), nil
	}
	if c, isExcess := codec.ParseExcessKey(it.Key()); isExcess {
		return d.metric(c.Vertex.Type, c.Metric), nil
	}

	owner, ok := codec.VertexOfKey(it.Key())
	if !ok || !codec.IsCounterKey(it.Key()) {
		return d.after.VertexTypeDropped(owner.Type) && !d.before.VertexTypeDropped(owner.Type), nil
	}

	value, err := it.Value()
	if err != nil {
		return false, err
	}

	counters, err := codec.AppendCounters(nil, d.after, it.Key(), value, 0)
	isDropped := func(c graph.CounterValue) bool { return d.metric(owner.Type, c.Counter.Metric) }
	return slices.ContainsFunc(counters, isDropped), err
}
