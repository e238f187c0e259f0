package view

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// ScanOutbox calls fn, in order, with the outbox rows for one destination shard that end after the
// given position. It stops if fn returns false or an error. A row is valid only during the call.
// Rows that the destination has already acknowledged may have been deleted.
func (v *View) ScanOutbox(
	to uint32, after graph.Position, fn func(row []byte, last graph.Position) (bool, error),
) error {
	scan := func(prefix uint32, fn func([]byte, graph.Position) (bool, error)) (bool, error) {
		return v.scanRows(codec.OutboxKey(nil, v.Shard, prefix, after+1),
			codec.OutboxKey(nil, v.Shard, prefix+1, 0), fn)
	}

	visitShared := func(shared []byte, _ graph.Position) (bool, error) {
		var part codec.OutboxRow
		err := codec.ForEachOutboxRow(shared, func(r codec.OutboxRow) {
			if r.To == to {
				part = r
			}
		})
		if err != nil {
			return true, err
		}
		if part.Last <= after {
			return true, nil
		}

		return fn(part.Records, part.Last)
	}

	more, err := scan(to, fn) // A destination's separate rows are older than all shared rows.
	if more {
		more, err = scan(codec.SharedOutbox, visitShared)
	}
	for i := 0; more && err == nil && i < len(v.Outbox); i++ {
		if r := v.Outbox[i]; r.Last > after {
			more, err = visitShared(r.Value, r.Last)
		}
	}
	return err
}
