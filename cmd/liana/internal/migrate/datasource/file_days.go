package datasource

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// A file with the role day has the periods of a metric. Writing a period does not change the total, so the reader adds
// a row with the sum of each vertex's days, after the first of them.

// totalsBatch is the number of totals that checkStoredTotals reads at once.
const totalsBatch = 500

const totalsChoices = "use --totals keep to import only the days; with --totals sum, the sum of a vertex's days " +
	"replaces its total, or is added to it if the import has --add"

func (f *counterFile) hasDays() bool { return slices.Contains(f.columns.roles, "day") }

func (f *counterFile) writesTotals() bool { return f.hasDays() && f.opts.Totals != "keep" }

// validateTotals checks --totals.
func (f *counterFile) validateTotals() error {
	switch totals := f.opts.Totals; {
	case !slices.Contains([]string{"", "keep", "sum"}, totals):
		return cli.Usagef("--totals: want keep or sum, got %q", totals)
	case totals == "keep" && !f.hasDays():
		return cli.Usagef("--totals: keep applies only to a file with the role day in --columns")
	case f.writesTotals() && !f.Seekable():
		return cli.Usagef("the days of standard input cannot be added up; save it to a file, " +
			"or use --totals keep to leave the totals as they are")
	}
	return nil
}

// hasTimesOfDay reports whether the role day holds the times of events, because one of its first values is not a
// midnight. A day must be exactly one period, but an event counts in the period that contains it.
func (f *counterFile) hasTimesOfDay() bool {
	day := slices.Index(f.columns.roles, "day")
	if day < 0 {
		return false
	}

	times, records := f.newTimeParser(), f.sampleRecords(true)
	for range sampleTimes {
		var row Row
		if err := records.read(&row); err == nil && times.hasTimeOfDay(row.Fields[day]) {
			return true
		} else if err != nil && !IsRowError(err) {
			break
		}
	}
	return false
}

// sumDays computes the totals. The duplicates must have been resolved.
func (f *counterFile) sumDays(ctx context.Context) (ambiguities []string, _ error) {
	totals := &rowChoice{sums: make(map[uint64]int64)}
	days := f.newRows(f.selectedRecords())

	_, err := findDuplicates(ctx, withoutPeriods{days}, func(kept *occurrence, next occurrence) {
		if !totals.add(kept, next) && ambiguities == nil {
			ambiguities = []string{f.overflowAmbiguity(next)}
		}
	})
	f.totals = totals
	f.logf("the sum of each vertex's days is one more row, for its total (see --totals)")
	return ambiguities, err
}

// withoutPeriods makes each row of a period a row of its total.
type withoutPeriods struct{ RowReader }

func (r withoutPeriods) Next(ctx context.Context) (Row, error) {
	row, err := r.RowReader.Next(ctx)
	if row.Counter != nil {
		row.Counter.Ref.Period = nil
	}
	return row, err
}

// totalAfter returns the row of the total that follows a day, or nil if that is not the first day of its vertex.
func (f *counterFile) totalAfter(day Row) *Row {
	if f.totals == nil || f.totals.dropped(day.Number) {
		return nil
	}

	value, ok := f.totals.sums[day.Number]
	if !ok {
		value = day.Counter.Value
	}
	ref := &lianav1.CounterRef{Vertex: day.Counter.Ref.Vertex, Metric: day.Counter.Ref.Metric}
	return &Row{
		Number:      day.Number,
		Text:        day.Text,
		After:       day.After,
		Counter:     &load.CounterRow{Ref: ref, Key: day.Counter.Key, Value: value},
		isSumOfDays: true,
	}
}

// checkStoredTotals returns an ambiguity if a sum of days would replace another total without --totals. The file may
// have only some days, so a general consent to overwrite is not enough.
func (f *counterFile) checkStoredTotals(ctx context.Context, target Target) (ambiguities []string, _ error) {
	if !f.hasDays() || f.opts.Totals != "" {
		return nil, nil
	}

	rows := f.newRows(f.sampleRecords(false))
	for {
		totals, err := readTotals(ctx, rows)
		if err != nil || len(totals) == 0 {
			return nil, err
		}

		req := &lianav1.BatchGetCountersRequest{
			Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE},
		}
		for _, total := range totals {
			req.Counters = append(req.Counters, total.Ref)
		}
		resp, err := target.Counters.BatchGet(ctx, req)
		if err != nil {
			return nil, fmt.Errorf("reading the totals: %w", err)
		}

		for i, stored := range resp.GetCounters() {
			if value := stored.GetValue(); value != 0 && value != totals[i].Value {
				return []string{fmt.Sprintf("%s is already %d, but its days in the file add up to %d; %s",
					cli.FormatCounter(totals[i].Ref), value, totals[i].Value, totalsChoices)}, nil
			}
		}
	}
}

// readTotals returns up to totalsBatch sums of days.
func readTotals(ctx context.Context, rows RowReader) (totals []*load.CounterRow, _ error) {
	for len(totals) < totalsBatch {
		row, err := rows.Next(ctx)
		switch {
		case errors.Is(err, io.EOF):
			return totals, nil
		case err != nil && !IsRowError(err):
			return nil, err
		case row.isSumOfDays:
			totals = append(totals, row.Counter)
		}
	}
	return totals, nil
}
