package importer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// loadSource imports the rows after the checkpoint. A bulk load fills only one edge type, so a file
// that has several is read once for each of them.
func (r *importer) loadSource(ctx context.Context, source datasource.Source, opts Options) (err error) {
	if r.source.ByType && r.checkpoint.Types == nil {
		wanted, err := r.wantsBulk(ctx, opts)
		if err != nil {
			return err
		}
		if wanted {
			if r.checkpoint.Types, err = r.findTypes(ctx, source); err != nil {
				return err
			}
		}
	}
	if r.checkpoint.Types == nil {
		return r.loadRows(ctx, source, opts)
	}

	for r.checkpoint.Pass < len(r.checkpoint.Types) {
		if err := r.loadRows(ctx, source, opts); err != nil {
			return err
		}

		r.checkpoint.Pass++
		r.checkpoint.Bookmark = nil
		r.checkpoint.LastRow = 0
		if err := r.save(); err != nil {
			return err
		}

		r.bar.Clear()
		r.bar = r.console.NewProgress("rows")
	}
	return nil
}

// findTypes reads the whole source, and returns its edge types in the order in which they appear. Unless bad
// rows are skipped, it also checks the rows, so that a bad one is found before the first type is committed.
func (r *importer) findTypes(ctx context.Context, source datasource.Source) (types []string, err error) {
	if r.source.Path == "" {
		return nil, cli.Usagef("--mode: a bulk load reads its input once for each edge type, so it needs a file; " +
			"to load one type from a stream, use --edge-type, --from and --to")
	}
	if r.checkpoint.Bookmark != nil {
		return nil,
			cli.Usagef("--mode: the interrupted import of this file used ordinary writes; resume it with --mode online")
	}

	rows, err := source.Rows(ctx, nil, 0)
	if err != nil {
		return nil, err
	}

	bar := r.console.NewProgress("rows scanned")
	defer bar.Clear()
	for n := uint64(1); ; n++ {
		row, err := rows.Next(ctx)
		if errors.Is(err, io.EOF) {
			return types, nil
		}
		if err != nil && !datasource.IsRowError(err) {
			return nil, err
		}

		if err == nil && r.stopAtBadRow {
			err = row.Mapping.Apply(new(lianav1.Mutation), row.Fields)
		}
		if err != nil && r.stopAtBadRow {
			r.progress = progressFile{} // There is nothing to resume.
			bad := load.RejectedRow{Number: row.Number, Reason: err.Error(), Text: datasource.TruncateRow(row.Text)}
			return nil, fmt.Errorf("the bulk load imported nothing: %w", r.refuseRow(bad))
		}

		if row.Mapping != nil && !slices.Contains(types, row.Mapping.Type) {
			types = append(types, row.Mapping.Type)
		}
		if n%10_000 == 0 {
			if err := ctx.Err(); err != nil {
				return nil, err
			}
			bar.Update(n, rows.Fraction())
		}
	}
}

// currentType returns the edge type of the current pass, or "" if all types are read together.
func (c *checkpoint) currentType() string {
	if c.Pass >= len(c.Types) {
		return ""
	}
	return c.Types[c.Pass]
}

// typeFilter returns the rows of one edge type.
type typeFilter struct {
	datasource.RowReader
	edgeType string
	// keepUnknown also returns the invalid rows that have no type. It is set in exactly one pass.
	keepUnknown bool
}

func (f typeFilter) Next(ctx context.Context) (datasource.Row, error) {
	for ctx.Err() == nil {
		out, err := f.RowReader.Next(ctx)
		if f.keeps(out, err) {
			return out, err
		}
	}
	return datasource.Row{}, ctx.Err()
}

// keeps reports whether the result of a read belongs to this pass. An error that ends the import always does.
func (f typeFilter) keeps(r datasource.Row, err error) bool {
	if r.Mapping != nil {
		return r.Mapping.Type == f.edgeType
	}
	return f.keepUnknown || !datasource.IsRowError(err)
}
