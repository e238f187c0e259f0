package datasource

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
)

// An imported total counts in no period. A window is therefore right only from the time at which the source's own
// periods start, and the metric must refuse the earlier ones.

// CheckTotals returns a source that fails at a total if its metric would answer a window that omits a part of it.
// since is the value of --periods-since. If it is empty, the periods start when an export says, and otherwise with the
// current one.
func CheckTotals(source Source, schema *graph.Schema, since string) Source {
	return totalsSource{source, schema, since}
}

type totalsSource struct {
	Source
	schema *graph.Schema
	since  string
}

func (s totalsSource) Rows(ctx context.Context, after json.RawMessage, pageRows int) (RowReader, error) {
	rows, err := s.Source.Rows(ctx, after, pageRows)
	return totalsReader{rows, s, time.Now()}, err
}

type totalsReader struct {
	RowReader
	source totalsSource
	// start is when the import started, which must not fail just because a period ends.
	start time.Time
}

func (r totalsReader) Next(ctx context.Context) (Row, error) {
	row, err := r.RowReader.Next(ctx)
	if err != nil || row.Vanished || row.Counter == nil || row.Counter.Ref.Period != nil {
		return row, err
	}
	return row, r.check(&row)
}

// check returns no row error, because --policy skip must not skip every total.
func (r totalsReader) check(row *Row) (err error) {
	name, ps := periodParser{schema: r.source.schema}.metricOf(row)
	if ps == nil {
		return nil
	}

	now := r.start.UnixMicro()
	first := ps.First(now)
	since := row.periodsSince
	if r.source.since != "" {
		since, err = cli.ParseEdgeTime("--periods-since", cli.DateAtOffset(r.source.since, ps.Offset), r.start)
		if err != nil {
			return err
		}
	}

	switch {
	case since == 0 && first < ps.PeriodOf(now):
		return fmt.Errorf("a total of %s counts in no period, so its windows would be too small; if you import the "+
			"days too, give the first one with --periods-since, and otherwise set periods.since of the metric to %v "+
			"in the schema", name, ps.Next(ps.PeriodOf(now)))
	case first.Micros() < since:
		return fmt.Errorf("the source has no periods of %s before %s, so a window that starts earlier would be too "+
			"small; set periods.since of the metric to %v in the schema",
			name, cli.FormatTime(since), ps.Next(ps.PeriodOf(since-1)))
	}
	return nil
}
