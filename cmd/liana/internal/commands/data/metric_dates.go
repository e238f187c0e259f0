package data

import (
	"context"
	"math"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// daysAgoSyntax matches the relative times that count dates.
var daysAgoSyntax = regexp.MustCompile(`^-(\d{1,5})([dw])$`)

// metricDates reads and prints the dates of some metrics in their time zones. Those come from the server's schema, so
// the zone database of this machine does not matter.
type metricDates struct {
	schema   *graph.Schema
	vertices []*lianav1.Vertex
	metrics  []string // none select all
}

func fetchMetricDates(
	ctx context.Context, env *cli.Env, vertices []*lianav1.Vertex, metrics []string,
) (metricDates, error) {
	schema, err := env.FetchSchema(ctx)
	return metricDates{schema, vertices, metrics}, err
}

// calendars returns a calendar for each time zone of the metrics. It skips those that are unknown or have no periods,
// which the server reports.
func (d metricDates) calendars() (calendars []graph.Calendar) {
	for _, v := range d.vertices {
		vertexType, _ := d.schema.VertexType(v.GetType())
		for _, def := range d.schema.Metrics(vertexType) {
			isSelected := len(d.metrics) == 0 || slices.Contains(d.metrics, def.Name)
			hasItsZone := func(c graph.Calendar) bool { return c.ZoneName() == def.Periods.ZoneName() }
			if isSelected && def.Periods != nil && !slices.ContainsFunc(calendars, hasItsZone) {
				calendars = append(calendars, def.Periods.Calendar)
			}
		}
	}
	return calendars
}

// calendarOf returns the calendar of one of the metrics, or one in UTC if it has none.
func (d metricDates) calendarOf(metric string) graph.Calendar {
	d.metrics = []string{metric}
	return append(d.calendars(), graph.Calendar{})[0]
}

// resolve replaces each flag that is a date with the time at which that date starts for the metrics.
func (d metricDates) resolve(flags ...*string) error {
	calendars := d.calendars()
	for _, flag := range flags {
		switch {
		case !cli.IsDate(*flag) || len(calendars) == 0:
		case len(calendars) > 1:
			return cli.Usagef("a date is ambiguous, because the metrics differ in their time zone; read them " +
				"separately, or give a time with a zone, such as 2026-01-31T00:00:00+08:00")
		default:
			*flag = cli.DateIn(*flag, calendars[0])
		}
	}
	return nil
}

// window returns the window of the metrics that the flags select at the time now, or nil if they are empty.
func (d metricDates) window(f cli.WindowFlags, now time.Time) (*lianav1.Window, error) {
	if err := d.resolve(&f.Since, &f.Until); err != nil {
		return nil, err
	}

	// For the server, this moment is already in the past, and so would divide the current period.
	if f.Until == "now" {
		f.Until = strconv.FormatInt(math.MaxInt64, 10)
	}

	// Seven days are not always 168 hours. The added microsecond excludes an eighth date at exactly midnight.
	parts, calendars := daysAgoSyntax.FindStringSubmatch(f.Since), d.calendars()
	if parts != nil && len(calendars) == 1 {
		days, _ := strconv.Atoi(parts[1]) // The syntax guarantees a valid number.
		if parts[2] == "w" {
			days *= 7
		}

		wall := calendars[0].Local(now.UnixMicro()).AddDate(0, 0, -days)
		f.Since = cli.FormatTime(calendars[0].TimeOf(wall) + 1)
	}
	return f.Window(now)
}
