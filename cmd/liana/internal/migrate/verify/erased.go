package verify

import (
	"context"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
)

// keepErased cancels the repairs that would add an edge of a vertex that has been deleted since the edge's time. It
// must run after Liana's edges were read, so that it knows the deletion that has removed them.
func (v *verifier) keepErased(ctx context.Context, mismatches []mismatch) error {
	if !v.opts.Repair || v.opts.RestoreErased {
		return nil
	}

	check := datasource.ErasureCheck{Schema: v.schema, DefaultTime: v.defaultTime}
	for i, d := range mismatches {
		if d.stored == nil && d.repair != nil {
			check.AddEdge(i, d.repair)
		}
	}

	erased, err := check.Run(ctx, v.target)
	for i, name := range erased { // any order: the mismatches are independent
		mismatches[i].repair = nil
		mismatches[i].Liana = name + " was deleted (delete its rows, or add --restore-erased)"
	}
	return err
}
