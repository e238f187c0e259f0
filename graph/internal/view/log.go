package view

import (
	"context"
	"encoding/binary"
	"slices"
	"sort"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// scanRows calls fn with each row in [lower, upper) and the sequence number of the row's last
// record. It stops if fn returns false or an error, and reports whether it scanned the whole range.
func (v *View) scanRows(lower, upper []byte, fn func(row []byte, last uint64) (bool, error)) (bool, error) {
	it, err := v.Snapshot.NewIter(kv.Span{Lower: lower, Upper: upper})
	if err != nil {
		return false, err
	}
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		row, err := it.Value()
		if err != nil {
			return false, err
		}
		k := it.Key()
		if more, err := fn(row, binary.BigEndian.Uint64(k[len(k)-8:])); !more || err != nil {
			return false, err
		}
	}
	return it.Error() == nil, it.Error()
}

// LogRow is a change log row that has not been written to the store.
type LogRow struct {
	Last  uint64 // sequence number of the last record
	Value []byte
}

// scanChanges calls fn with the change log rows that follow the given sequence number. It returns
// the sequence number up to which it has read.
func (v *View) scanChanges(ctx context.Context, after uint64, fn func(row []byte) (more bool, err error)) (uint64, error) {
	visit := func(row []byte, last uint64) (bool, error) {
		if err := ctx.Err(); err != nil {
			return false, err
		}
		more, err := fn(row)
		if err == nil {
			after = last
		}
		return more, err
	}
	rows := v.UnwrittenLog
	if after < v.Snapshot.position {
		lower, upper := codec.ChangeKey(nil, v.Shard, after+1), codec.ChangeKey(nil, v.Shard, v.Position+1)
		if complete, err := v.scanRows(lower, upper, visit); !complete {
			return after, err
		}
	}
	for _, row := range rows[sort.Search(len(rows), func(i int) bool { return rows[i].Last > after }):] {
		if more, err := visit(row.Value, row.Last); !more || err != nil {
			return after, err
		}
	}
	return v.Position, nil
}

// ChangeRows returns the change log rows for sequence numbers in (after, through]. It chooses
// through so that the rows total at most about graph.MaxChangeBytes.
func (v *View) ChangeRows(ctx context.Context, after uint64) (rows [][]byte, through uint64, err error) {
	size := 0
	through, err = v.scanChanges(ctx, after, func(row []byte) (bool, error) {
		rows, size = append(rows, slices.Clone(row)), size+len(row)
		return size < graph.MaxChangeBytes, nil
	})
	return rows, through, err
}

// ReadChanges calls fn for each change with a sequence number in (after, through]. Once the number
// of changes reaches the limit, it finishes the current change log row and stops.
func (v *View) ReadChanges(ctx context.Context, after uint64, limit int, fn func(*graph.Change)) (through uint64, err error) {
	if after >= v.Position {
		return after, nil
	}
	return v.scanChanges(ctx, after, func(row []byte) (bool, error) {
		n, err := codec.ForEachChange(row, after, fn)
		limit -= n
		return limit > 0, err
	})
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
