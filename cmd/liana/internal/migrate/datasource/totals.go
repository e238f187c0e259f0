package datasource

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// An imported total counts in no period. A window is therefore right only from the time at which the source's own
// periods start, and the metric must refuse the earlier ones.

// CheckTotals returns a source that fails at a total if its metric would answer a window that omits a part of it.
// since is the value of --periods-since. If it is empty, the periods start when an export says, and otherwise with the
// current one. Unless target is nil, it must already have a value in each of the periods that since promises.
func CheckTotals(source Source, schema *graph.Schema, since string, target *Target) Source {
	return totalsSource{source, schema, since, target}
}

type totalsSource struct {
	Source
	schema *graph.Schema
	since  string
	target *Target
}

func (s totalsSource) Rows(ctx context.Context, after json.RawMessage, pageRows int) (RowReader, error) {
	rows, err := s.Source.Rows(ctx, after, pageRows)
	return totalsReader{rows, s, time.Now(), make(map[string]bool)}, err
}

type totalsReader struct {
	RowReader
	source totalsSource
	// start is when the import started, which must not fail just because a period ends.
	start time.Time
	// checked holds the names of the metrics that have passed checkDays.
	checked map[string]bool
}

func (r totalsReader) Next(ctx context.Context) (Row, error) {
	row, err := r.RowReader.Next(ctx)
	if err != nil || row.Vanished || row.Counter == nil || row.Counter.Ref.Period != nil || row.isSumOfDays {
		return row, err
	}
	return row, r.check(ctx, row)
}

// check returns no row error, because --policy skip must not skip every total.
func (r totalsReader) check(ctx context.Context, row Row) (err error) {
	name, ps := periodParser{schema: r.source.schema}.metricOf(&row)
	if ps == nil {
		return nil
	}

	now := r.start.UnixMicro()
	first := ps.First(now)
	since := row.periodsSince
	if r.source.since != "" {
		since, err = cli.ParseEdgeTime("--periods-since", cli.DateIn(r.source.since, ps.Calendar), r.start)
		if err != nil {
			return err
		}
	}

	switch {
	case since == 0 && first < ps.PeriodOf(now):
		return fmt.Errorf("a total of %s counts in no period, so its windows would be too small; if you have the "+
			"days, set periods.since to the first one, import them, and name it with --periods-since; otherwise %s",
			name, remedyForTotals(ps.Format(ps.Next(ps.PeriodOf(now)))))
	case first.Micros() < since && since == row.periodsSince && ps.PeriodOf(since).Micros() != since:
		// A later periods.since would not help, because no period of the export fits the metric.
		return fmt.Errorf("the periods of the export start at %s, which is inside a period of %s; give that metric "+
			"the step and the time zone of the exported one", cli.FormatTimeIn(since, ps.Calendar), name)
	case first.Micros() < since:
		return fmt.Errorf("the source has no periods of %s before %s, so a window that starts earlier would be too "+
			"small; %s", name, cli.FormatTimeIn(since, ps.Calendar), remedyForTotals(ps.Format(ps.FirstFrom(since))))
	}

	// An export brings its own periods, and the application counts in the current one. Any others come from another
	// import.
	until := ps.PeriodOf(now)
	if row.periodsSince != 0 {
		until = min(until, ps.PeriodOf(row.periodsSince))
	}
	if first >= until || r.source.target == nil || r.checked[name] {
		return nil
	}

	var days []graph.Period
	for p := first; p < until; p = ps.Next(p) {
		days = append(days, p)
	}
	err = r.checkDays(ctx, row.Counter.Ref, name, ps.Calendar, days)
	r.checked[name] = err == nil
	return err
}

// checkDays returns an error unless the metric of ref, which has the given name, has a value in each of the days.
func (r totalsReader) checkDays(
	ctx context.Context, ref *lianav1.CounterRef, name string, calendar graph.Calendar, days []graph.Period,
) error {
	switch empty, err := r.source.target.emptyPeriods(ctx, ref, days); {
	case status.Code(err) == codes.PermissionDenied:
		return fmt.Errorf("without the admin role, the import cannot check that %s already has the days; "+
			"use an admin key, or add --allow-empty-periods if you have imported all of them", name)
	case err != nil:
		return fmt.Errorf("searching for the periods of %s: %w", name, err)
	case len(empty) == len(days):
		return fmt.Errorf("%s has no earlier periods with a value, so its windows would be too small; "+
			"import the days first, or omit --periods-since if you have only totals", name)
	case len(empty) > 0:
		return fmt.Errorf("%s has no value in %d of its %d earlier periods, the first of which starts at %v, so its "+
			"windows may be too small; import those days first, or add --allow-empty-periods if they had no "+
			"increments", name, len(empty), len(days), calendar.Format(empty[0]))
	}
	return nil
}

// emptyPeriods returns those of the periods, which must be in ascending order, in which no vertex has a value of the
// metric of ref. It reads the counters of the cluster only until it has seen a value in each.
func (t Target) emptyPeriods(
	ctx context.Context, ref *lianav1.CounterRef, periods []graph.Period,
) ([]graph.Period, error) {
	empty := slices.Clone(periods)
	startsAt := func(p graph.Period, start int64) int { return cmp.Compare(p.Micros(), start) }
	errFoundAll := errors.New("found all periods")

	reader := t.ExportReader(cli.Console{Stderr: io.Discard})
	reader.Filter.VertexTypes = []string{ref.GetVertex().GetType()}
	_, err := reader.Counters(ctx, func(c *lianav1.ExportedCounter) error {
		if c.GetMetric() != ref.GetMetric() {
			return nil
		}

		if i, found := slices.BinarySearchFunc(empty, c.GetPeriodStart(), startsAt); found {
			empty = slices.Delete(empty, i, i+1)
		}
		if len(empty) == 0 {
			return errFoundAll
		}
		return nil
	})
	if errors.Is(err, errFoundAll) {
		return nil, nil
	}
	return empty, err
}

// remedyForTotals says how to import totals whose periods start only at since.
func remedyForTotals(since string) string {
	return fmt.Sprintf("import the totals into a second metric without periods, or set periods.since of the metric "+
		"to %s in the output of `liana schema get` and apply that with `liana schema put --yes`, after which the "+
		"metric refuses all earlier windows, even of what Liana has counted itself", since)
}
