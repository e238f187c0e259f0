package importer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// shownBadRows is the number of invalid rows that an error describes.
	shownBadRows = 5
	// maxBadRows ends a check early, because so many invalid rows most likely have one cause.
	maxBadRows = 1000
)

// checkFile reads a file as the import would, so that a file that stops the import has written nothing. It cannot
// foresee the rows that the cluster rejects. file must come from datasource.ForCheck, and searched is the target of
// datasource.CheckTotals.
func checkFile(
	ctx context.Context, file datasource.Source, schema *graph.Schema, searched *datasource.Target, opts Options,
	console cli.Console,
) error {
	bar := console.NewProgress("rows checked")
	err := checkRows(ctx, datasource.CheckTotals(file, schema, opts.PeriodsSince, searched), opts, bar)
	if err != nil && file.Info().HasCounters {
		// A refused total ends the pass early. Report a fault of the file first, because it may change the remedy.
		if err := checkRows(ctx, file, opts, bar); err != nil {
			return err
		}
	}
	return err
}

func checkRows(ctx context.Context, file datasource.Source, opts Options, bar *cli.Progress) error {
	defer bar.Clear()

	rows, err := file.Rows(ctx, nil, 0)
	if err != nil {
		return err
	}

	// The start of a stream may end within a row, so its invalid rows are left to the import.
	info := file.Info()
	stopAtBadRow := opts.Policy == "stop" && info.Path != ""

	converter := &batcher{skipExpired: opts.SkipExpired}
	mutation := new(lianav1.Mutation)
	var bad badRows
	for n := uint64(1); bad.count < maxBadRows; n++ {
		row, err := rows.Next(ctx)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil && !datasource.IsRowError(err) {
			return fmt.Errorf("nothing was written: %w", err)
		}

		if err == nil && row.Counter == nil && stopAtBadRow {
			mutation.Reset()
			err = converter.convert(&row, mutation)
		}
		if err != nil && stopAtBadRow {
			bad.add(info.RowNoun, row.Number, err)
		}

		if n%10_000 == 0 {
			if err := ctx.Err(); err != nil {
				return fmt.Errorf("nothing was written: %w", err)
			}
			bar.Update(n, rows.Fraction())
		}
	}
	return bad.err()
}

// badRows describes the invalid rows of a file.
type badRows struct {
	count int
	first strings.Builder
}

func (b *badRows) add(rowNoun string, number uint64, reason error) {
	if b.count++; b.count <= shownBadRows {
		fmt.Fprintf(&b.first, "\n  %s %d: %v", rowNoun, number, reason)
	}
}

// err returns nil if there are no invalid rows.
func (b *badRows) err() error {
	if b.count == 0 {
		return nil
	}

	count := cli.Plural(b.count, "invalid row")
	if b.count == maxBadRows {
		count = "at least " + count
	}
	return fmt.Errorf("nothing was written, because the file has %s:%s\n"+
		"correct the file or the flags, or add --policy skip to omit all bad rows", count, &b.first)
}
