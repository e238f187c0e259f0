package console

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

const (
	day = 24 * time.Hour
	// historyBars is the number of days, or of longer periods, in the chart of a vertex.
	historyBars = 30
)

// barChart shows an edge list or a metric over time. It is embedded in the page as JSON and drawn by console.js.
type barChart struct {
	Title string `json:"title"`
	// Start is when the first bar begins, in Unix seconds plus the UTC offset of the periods.
	Start  int64   `json:"start"`
	Step   int64   `json:"step"` // in seconds
	Values []int64 `json:"values"`
}

func newBarChart(name string, bars graph.Calendar, r graph.PeriodRange) barChart {
	title := name + " per day"
	if bars.Step%day != 0 {
		title = fmt.Sprintf("%s per %d hours", name, bars.Step/time.Hour)
	} else if bars.Step != day {
		title = fmt.Sprintf("%s per %d days", name, bars.Step/day)
	}
	if zone := bars.ZoneName(); zone != "UTC" {
		title += " (" + zone + ")"
	}

	start := bars.Local(r.Since.Micros())
	_, offset := start.Zone()
	return barChart{
		Title:  title,
		Start:  start.Unix() + int64(offset),
		Step:   int64(bars.Step.Seconds()),
		Values: make([]int64, bars.Len(r)),
	}
}

// recentBars returns the last historyBars periods, including the current one.
func recentBars(bars graph.Calendar, now time.Time) graph.PeriodRange {
	return graph.PeriodRange{
		Since: bars.Nth(bars.Ordinal(now.UnixMicro()) - (historyBars - 1)),
		Until: bars.Next(bars.PeriodOf(now.UnixMicro())),
	}
}

// chartLists returns a chart for each list of the vertex that has recent edges. The lists must have their Counts.
func (c *Console) chartLists(ctx context.Context, p *vertexDetail) (charts []barChart, _ error) {
	days := graph.Calendar{Step: day}
	recent := recentBars(days, p.now)
	for _, l := range p.Lists {
		if l.Counts[len(l.Counts)-1] == 0 { // The longest window covers the chart.
			continue
		}

		got, err := c.graph.CountEdges(ctx, &pb.CountEdgesRequest{
			Vertex:    p.Vertex,
			Type:      l.Type,
			Direction: l.Direction,
			Window:    &pb.Window{Since: new(recent.Since.Micros()), Until: new(recent.Until.Micros())},
			ByPeriod:  &pb.Calendar{Step: pb.CalendarStep_DAY},
		})
		if err != nil {
			return nil, err
		}

		chart := newBarChart(l.Name, days, recent)
		for i, period := range got.GetPeriods() {
			chart.Values[i] = int64(period.GetCount())
		}
		charts = append(charts, chart)
	}
	return charts, nil
}

// chartMetrics returns a chart for each metric of the vertex that keeps periods. It also returns the names of those
// that have no complete bar yet, because their periods have just been declared.
func (c *Console) chartMetrics(
	ctx context.Context, p *vertexDetail, metrics []*graph.MetricDef,
) (charts []barChart, pending []string, _ error) {
	for _, m := range metrics {
		if m.Periods == nil {
			continue
		}

		bars := m.Periods.Calendar
		if day%bars.Step == 0 {
			bars = bars.Days()
		}

		// A bar for a part of a day would look like a quiet day, so the chart starts with a complete one.
		recent := recentBars(bars, p.now)
		first := m.Periods.First(p.now.UnixMicro())
		recent.Since = max(recent.Since, bars.FirstFrom(first.Micros()))
		if recent.Since >= recent.Until {
			pending = append(pending, m.Name)
			continue
		}

		got, err := c.counters.Get(ctx, &pb.GetCounterRequest{
			Counter:  &pb.CounterRef{Vertex: p.Vertex, Metric: m.Name},
			Window:   &pb.Window{Since: new(recent.Since.Micros()), Until: new(recent.Until.Micros())},
			ByPeriod: true,
		})
		if status.Code(err) == codes.InvalidArgument { // A schema file does not show that periods are pending.
			pending = append(pending, m.Name)
			continue
		}
		if err != nil {
			return nil, nil, err
		}

		chart := newBarChart(m.Name, bars, recent)
		period := recent.Since
		for _, value := range got.GetCounters()[0].GetPeriods() {
			earlierBars := graph.PeriodRange{Since: recent.Since, Until: bars.PeriodOf(period.Micros())}
			chart.Values[bars.Len(earlierBars)] += value
			period = m.Periods.Next(period)
		}
		charts = append(charts, chart)
	}
	return charts, pending, nil
}
