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

// scanRows calls fn with each row in [lower, upper) and the position of the row's last
// record. It stops if fn returns false or an error, and reports whether it scanned the whole range.
func (v *View) scanRows(lower, upper []byte, fn func(row []byte, last graph.Position) (bool, error)) (bool, error) {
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
		more, err := fn(row, graph.Position(binary.BigEndian.Uint64(k[len(k)-8:])))
		if err != nil {
			return false, err
		}
		if !more {
			return false, nil
		}
	}

	return it.Error() == nil, it.Error()
}

// LogRow is a change log row that has not been written to the store.
type LogRow struct {
	Last  graph.Position // position of the last record
	Value []byte
}

// ChangeRows returns the change log rows for positions in (after, through]. It chooses
// through so that the rows total at most about graph.MaxChangeBytes.
func (v *View) ChangeRows(
	ctx context.Context, after graph.Position,
) (rows [][]byte, through graph.Position, err error) {
	size := 0
	add := func(row []byte, last graph.Position) (more bool, err error) {
		rows = append(rows, slices.Clone(row))
		size += len(row)
		after = last
		return size < graph.MaxChangeBytes, ctx.Err()
	}

	if after < v.Snapshot.position {
		lower, upper := codec.ChangeKey(nil, v.Shard, after+1), codec.ChangeKey(nil, v.Shard, v.Position+1)
		if complete, err := v.scanRows(lower, upper, add); !complete {
			return rows, after, err
		}
	}

	log := v.UnwrittenLog
	for _, row := range log[sort.Search(len(log), func(i int) bool { return log[i].Last > after }):] {
		more, err := add(row.Value, row.Last)
		if err != nil {
			return rows, after, err
		}
		if !more {
			return rows, after, nil
		}
	}

	return rows, v.Position, nil
}

// Changes decodes all changes with a position > after, for assertions and tests.
func (v *View) Changes(after graph.Position) (changes []graph.Change, err error) {
	for err == nil && after < v.Position {
		var rows [][]byte
		from := after
		rows, after, err = v.ChangeRows(context.Background(), from)
		for i := 0; err == nil && i < len(rows); i++ {
			err = codec.ForEachChange(rows[i], from, func(c *graph.Change) { changes = append(changes, *c) })
		}
	}
	return changes, err
}

// ChangeLogSize returns the size of the retained change log.
func (v *View) ChangeLogSize() graph.ChangeLogSize {
	out := graph.ChangeLogSize{Entries: uint64(v.Position - v.ChangesTrimmed)}
	if len(v.Retention.Marks) == 0 || out.Entries == 0 {
		return out
	}
	first := v.Retention.Marks[0]
	out.Bytes, out.Since = v.Retention.Written-first.Written, time.UnixMicro(first.Time)
	out.HoldUsage = v.Retention.HoldUsage(v.Position, v.Now)
	return out
}
