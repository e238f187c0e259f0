package state

import "github.com/lianadb/liana/kv"

// An ingester writes the rows of one restore or bulk load as SSTables, which bypass the batch that
// holds the applied index. The zero value is ready to use.
//
// After a crash, the store may therefore contain rows from Raft entries that are about to be
// replayed. Ingesting those rows again is harmless, but the other replayed entries must not see
// them. The caller must first write a state in which the rows are hidden, such as a bulk load in
// progress. The ingester flushes the store before its first SSTable, which makes that state
// durable.
type ingester struct{ flushed bool }

func (in *ingester) ingest(store kv.Store, rows []kv.Row) error {
	if !in.flushed && len(rows) > 0 {
		if err := store.Flush(); err != nil {
			return err
		}
		in.flushed = true
	}
	return store.Ingest(rows)
}
