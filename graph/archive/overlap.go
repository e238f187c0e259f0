package archive

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// RowsAfter returns archived change log rows without the records that are at or before the position of their slot.
// It keeps schemas and feature levels, which belong to no slot and may be replayed more than once.
func RowsAfter(rows [][]byte, position func(graph.Slot) graph.Position) ([][]byte, error) {
	var kept [][]byte
	for _, row := range rows {
		in := codec.ReadRow(row)
		out := codec.RowWriter{ChangeLog: true, CommitTime: in.CommitTime}
		for in.Next() {
			if rec := &in.Rec; rec.LocalFamily() != 0 || rec.Position > position(rec.Slot()) {
				out.Add(rec)
			}
		}
		if err := in.Err(); err != nil {
			return nil, err
		}

		if !out.Empty() {
			kept = append(kept, out.Buf)
		}
	}
	return kept, nil
}
