package store

import (
	"fmt"

	"github.com/lianadb/liana/graph"
)

// checkComplete returns an error if a lookup may have read a derived counter from a view in which it is incomplete.
func (tx *readTxn) checkComplete(qs []graph.Lookup) error {
	latest := tx.reader.meta.Schema()
	for _, viewed := range tx.schemas {
		if viewed.Version == latest.Version && len(latest.IncompleteCounters()) == 0 {
			continue
		}

		for i := range qs {
			t, m := qs[i].List.Vertex.Type, qs[i].Metric
			if def, ok := latest.MetricByID(t, m); !ok || !def.Derived {
				continue
			}
			if err := latest.CheckComplete(t, m); err != nil {
				return err
			}

			// If the view lacks the counter, a version between the two may have had it as incomplete.
			_, isDeclared := viewed.MetricByID(t, m)
			mayPrecedeBackfill := !isDeclared && viewed.Version+1 < latest.Version
			if mayPrecedeBackfill || viewed.IsIncomplete(t, m) {
				return fmt.Errorf("the replica has only a part of a derived counter: %w", graph.ErrNotFresh)
			}
		}
	}
	return nil
}

// noteSchema records the schema of a view that tx has acquired. It is nil if the shard has none yet.
func (tx *readTxn) noteSchema(s *graph.Schema) {
	if n := len(tx.schemas); s != nil && (n == 0 || tx.schemas[n-1].Version != s.Version) {
		tx.schemas = append(tx.schemas, s)
	}
}
