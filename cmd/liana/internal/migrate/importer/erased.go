package importer

import (
	"context"

	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
)

// unerasedBatches keeps an import from bringing back the data of deleted vertices. It asks the cluster about each
// batch, so it also knows the deletions that happen during the import.
type unerasedBatches struct {
	source load.BatchSource
	target datasource.Target
	check  *datasource.ErasureCheck
	skip   bool // skip such rows, instead of rejecting them
}

func (u unerasedBatches) Next(ctx context.Context) (*load.Batch, error) {
	b, err := u.source.Next(ctx)
	if err != nil {
		return nil, err
	}

	edges := len(b.Mutations)
	for i, m := range b.Mutations {
		u.check.AddEdge(i, m)
	}
	for i, c := range b.Counters {
		u.check.AddCounter(edges+i, c.Ref)
	}

	erased, err := u.check.Run(ctx, u.target)
	if err != nil {
		return nil, err
	}
	if len(erased) == 0 {
		return b, nil
	}

	all := *b
	b.Mutations, b.RowNumbers, b.RowTexts, b.Counters = nil, nil, nil, nil
	for i, m := range all.Mutations {
		if vertex := erased[i]; vertex != "" {
			u.omit(b, load.RejectedRow{Number: all.RowNumbers[i], Text: all.RowTexts[i]}, vertex)
			continue
		}
		b.Mutations = append(b.Mutations, m)
		b.RowNumbers = append(b.RowNumbers, all.RowNumbers[i])
		b.RowTexts = append(b.RowTexts, all.RowTexts[i])
	}

	for i, c := range all.Counters {
		if vertex := erased[edges+i]; vertex != "" {
			u.omit(b, load.RejectedRow{Number: c.Number, Text: []byte(c.Key)}, vertex)
			continue
		}
		b.Counters = append(b.Counters, c)
	}
	return b, nil
}

// omit records in b that a row is not imported, because the named vertex has been deleted.
func (u unerasedBatches) omit(b *load.Batch, row load.RejectedRow, vertex string) {
	if u.skip {
		row.Reason = "skipped, because a vertex of the row has been deleted"
		b.Vanished = append(b.Vanished, row)
		return
	}

	remedy := "add --keep-erased to omit the rows of deleted vertices, or --restore-erased to import them"
	if u.check.Restoring {
		remedy = "the type has conflicts, so give the row a later time, or import it after that window has passed"
	}
	row.Reason = vertex + " was deleted; " + remedy
	b.Rejected = append(b.Rejected, row)
}
