package migrate

import (
	"context"
	"errors"
	"io"
	"slices"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// loadSource imports the rows after the checkpoint. A bulk load fills only one edge type, so a file
// that has several is read once for each of them.
func (r *importer) loadSource(ctx context.Context, source Source, opts ImportOptions) (err error) {
	if r.source.byType && r.checkpoint.Types == nil && r.wantsBulk(opts) {
		if r.checkpoint.Types, err = r.findTypes(ctx, source); err != nil {
			return err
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

// findTypes reads the whole source, and returns its edge types in the order in which they appear.
func (r *importer) findTypes(ctx context.Context, source Source) (types []string, err error) {
	if r.source.path == "" {
		return nil, cli.Usagef("--mode: a bulk load reads its input once for each edge type, so it needs a file; " +
			"to load one type from a stream, use --edge-type, --from and --to")
	}
	if r.checkpoint.Bookmark != nil {
		return nil,
			cli.Usagef("--mode: the interrupted import of this file used ordinary writes; resume it with --mode online")
	}

	rows, err := source.rows(ctx, nil, 0)
	if err != nil {
		return nil, err
	}

	bar := r.console.NewProgress("rows scanned")
	defer bar.Clear()
	for n := uint64(1); ; n++ {
		row, err := rows.next(ctx)
		if errors.Is(err, io.EOF) {
			return types, nil
		}
		if err != nil && !isRowError(err) {
			return nil, err
		}

		if row.mapping != nil && !slices.Contains(types, row.mapping.Type) {
			types = append(types, row.mapping.Type)
		}
		if n%10_000 == 0 {
			if err := ctx.Err(); err != nil {
				return nil, err
			}
			bar.Update(n, rows.fraction())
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
	rowReader
	edgeType string
	// keepUnknown also returns the invalid rows that have no type. It is set in exactly one pass.
	keepUnknown bool
}

func (f typeFilter) next(ctx context.Context) (row, error) {
	for ctx.Err() == nil {
		out, err := f.rowReader.next(ctx)
		if f.keeps(out, err) {
			return out, err
		}
	}
	return row{}, ctx.Err()
}

// keeps reports whether the result of a read belongs to this pass. An error that ends the import always does.
func (f typeFilter) keeps(r row, err error) bool {
	if r.mapping != nil {
		return r.mapping.Type == f.edgeType
	}
	return f.keepUnknown || !isRowError(err)
}
