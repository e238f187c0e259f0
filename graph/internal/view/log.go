package view

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// ChangeRows returns about graph.MaxChangeBytes of change log rows after a position, and the
// position up to which they are complete.
func (v *View) ChangeRows(ctx context.Context, after uint64) (rows [][]byte, through uint64, err error) {
	it, err := v.Snapshot.NewIter(kv.Span{Lower: codec.ChangeKey(nil, v.Shard, after+1), Upper: codec.ChangeKey(nil, v.Shard, v.Position+1)})
	if err != nil {
		return nil, after, err
	}
	defer it.Close()
	size := 0
	for ok := it.First(); ok; ok = it.Next() {
		if err := ctx.Err(); err != nil {
			return nil, after, err
		}
		row, err := it.Value()
		if err != nil {
			return nil, after, err
		}
		rows = append(rows, append([]byte(nil), row...))
		k := it.Key()
		after = binary.BigEndian.Uint64(k[len(k)-8:]) // A row is keyed by its last position.
		if size += len(row); size >= graph.MaxChangeBytes {
			return rows, after, nil
		}
	}
	return rows, v.Position, it.Error()
}

// ReadChanges calls fn for the changes after a position and returns the position reached. It stops
// at the end of the row in which it reaches limit changes.
func (v *View) ReadChanges(ctx context.Context, after uint64, limit int, fn func(*graph.Change)) (through uint64, err error) {
	if after >= v.Position {
		return after, nil
	}
	it, err := v.Snapshot.NewIter(kv.Span{Lower: codec.ChangeKey(nil, v.Shard, after+1), Upper: codec.ChangeKey(nil, v.Shard, v.Position+1)})
	if err != nil {
		return after, err
	}
	defer it.Close()
	count := 0
	for ok := it.First(); ok; ok = it.Next() {
		if err := ctx.Err(); err != nil {
			return after, err
		}
		row, err := it.Value()
		if err != nil {
			return after, err
		}
		n, err := codec.ForEachChange(row, after, fn)
		if err != nil {
			return after, err
		}
		k := it.Key()
		after = binary.BigEndian.Uint64(k[len(k)-8:]) // A row is keyed by its last position.
		if count += n; count >= limit {
			return after, nil
		}
	}
	if err := it.Error(); err != nil {
		return after, err
	}
	return v.Position, nil
}

// OutboxRows returns the rows in (after, upTo] of the stream to a shard, and the position of the
// last one returned. Only a single row may exceed maxBytes.
func (v *View) OutboxRows(to uint32, after, upTo uint64, maxBytes int) (rows [][]byte, last uint64, err error) {
	id := v.Shard
	it, err := v.Snapshot.NewIter(kv.Span{Lower: codec.OutboxKey(nil, id, to, after+1), Upper: codec.OutboxKey(nil, id, to, upTo+1)})
	if err != nil {
		return nil, 0, err
	}
	size := 0
	for ok := it.First(); ok && size < maxBytes; ok = it.Next() {
		value, err := it.Value()
		if err != nil || len(rows) > 0 && size+len(value) > maxBytes {
			break
		}
		k := it.Key()
		last = binary.BigEndian.Uint64(k[len(k)-8:])
		rows = append(rows, append([]byte(nil), value...))
		size += len(value)
	}
	if err := it.Error(); err != nil {
		_ = it.Close()
		return nil, 0, err
	}
	return rows, last, it.Close()
}

// ChangeLogSize returns the size of the retained change log.
func (v *View) ChangeLogSize() graph.ChangeLogSize {
	out := graph.ChangeLogSize{Entries: v.Position - v.ChangeFloor}
	if len(v.Retention.Marks) == 0 || out.Entries == 0 {
		return out
	}
	first := v.Retention.Marks[0]
	out.Bytes, out.Since = v.Retention.Written-first.Written, time.UnixMicro(first.Time)
	return out
}
