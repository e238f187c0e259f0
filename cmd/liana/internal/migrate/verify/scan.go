package verify

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// An import and a comparison read a source in the same way, so both would skip the same rows. A scan is therefore
// checked against a count that the source computes itself.
//
// Neither is a snapshot. A scan of a source that is being written may fall short of the counts before and after it,
// because rows are deleted ahead of it and added behind it. A small shortfall is therefore accepted if another scan
// shows that the source does change.

const (
	// The scan of a changing source may lack one item in shortfallDivisor, or minShortfall items if that is more.
	shortfallDivisor = 100
	minShortfall     = 100
)

// scanSource is like readSource for all rows of the source. It returns an error if the scan has skipped some.
func (v *verifier) scanSource(ctx context.Context, each func(edgeRecord, *lianav1.Mutation) error) error {
	first, err := countedScan(ctx, v.source, func(rows datasource.RowReader) error {
		return v.readSource(ctx, rows, each)
	})
	if err != nil {
		return err
	}
	return confirmScan(ctx, v.source, first)
}

// scanResult compares a scan with the count of the source.
type scanResult struct {
	datasource.Tally
	// counted is the count before the scan. If the scan has seen fewer items, it is the lower of that and the count
	// after the scan.
	counted uint64
}

func (r scanResult) shortfall() uint64 { return r.counted - min(r.Items, r.counted) }

// countedScan passes all rows to read, and counts them in the source.
func countedScan(
	ctx context.Context, source datasource.CountedSource, read func(datasource.RowReader) error,
) (r scanResult, err error) {
	if r.counted, err = source.CountAll(ctx); err != nil {
		return r, err
	}

	rows, err := source.Scan(ctx, pageRows, &r.Tally)
	if err != nil {
		return r, err
	}
	if err := read(rows); err != nil {
		return r, err
	}
	if r.shortfall() == 0 {
		return r, nil
	}

	after, err := source.CountAll(ctx)
	r.counted = min(r.counted, after)
	return r, err
}

// confirmScan returns an error if writes to the source cannot explain the shortfall of a scan.
func confirmScan(ctx context.Context, source datasource.CountedSource, first scanResult) error {
	if first.shortfall() == 0 {
		return nil
	}

	if first.shortfall() <= max(first.counted/shortfallDivisor, minShortfall) {
		for range maxRechecks - 1 {
			next, err := countedScan(ctx, source, func(rows datasource.RowReader) error { return discard(ctx, rows) })
			if err != nil {
				return err
			}
			if next.shortfall() == 0 || next.Digest != first.Digest {
				return nil
			}
		}
	}
	return fmt.Errorf("nothing was repaired, and an import may be incomplete, because the source counts %s, but the "+
		"scan has returned only %d; unless many were replaced or moved meanwhile, %s",
		cli.Plural(first.counted, first.Noun), first.Items, first.Remedy)
}

// discard reads rows to their end.
func discard(ctx context.Context, rows datasource.RowReader) error {
	for {
		_, err := rows.Next(ctx)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil && !datasource.IsRowError(err) {
			return err
		}
	}
}
