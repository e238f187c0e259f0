package client

import (
	"cmp"
	"context"
	"fmt"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// MetricWindow selects a time range of a metric that keeps periods. A start without an end selects the periods that
// begin at or after it, or else the current one. The call fails with ErrInvalid if any other bound in the past is
// inside a period, or if the window starts before the oldest period.
type MetricWindow struct {
	Metric string
	// Since is inclusive and Until is exclusive. A window without a start has all periods that are kept.
	Since, Until time.Time
	// Last starts the window this long before each call. Use it instead of Since in a query that is reused.
	Last time.Duration
}

func (w MetricWindow) proto() (*pb.MetricWindow, error) {
	if w.Last != 0 {
		if w.Last < 0 || !w.Since.IsZero() {
			return nil, fmt.Errorf("liana: %w: MetricWindow.Last must be positive, and excludes Since", ErrInvalid)
		}
		w.Since = time.Now().Add(-w.Last)
	}

	// A request without a window would return the total.
	return &pb.MetricWindow{Metric: w.Metric, Window: cmp.Or(window(w.Since, w.Until, false), &pb.Window{})}, nil
}

// PeriodRange describes consecutive periods of a metric. Period i starts at Since + i*Step, except that the
// days of a metric with a time_zone follow its calendar.
type PeriodRange struct {
	// Until is the end of the last period, which may be in the future. It equals Since if there is no period.
	Since, Until time.Time
	Step         time.Duration
}

func fromPeriodRange(r *pb.PeriodRange) PeriodRange {
	step := time.Duration(r.GetStep()) * time.Microsecond
	return PeriodRange{fromMicros(r.GetSince()), fromMicros(r.GetUntil()), step}
}

// WindowSum is the sum of a metric in the periods of Range.
type WindowSum struct {
	Value int64
	Range PeriodRange
	// Periods has the value of each period, oldest first. Only GetMetricPeriods sets it.
	Periods []int64
}

// GetMetricWindow returns the sum of a window of a vertex's metric, such as a note's views in the last 7 days.
func (c *Client) GetMetricWindow(ctx context.Context, v Vertex, w MetricWindow) (WindowSum, error) {
	return c.sumWindow(ctx, v, w, false)
}

// GetMetricPeriods is like GetMetricWindow, but also returns the value of each period, for example to draw a chart.
func (c *Client) GetMetricPeriods(ctx context.Context, v Vertex, w MetricWindow) (WindowSum, error) {
	return c.sumWindow(ctx, v, w, true)
}

func (c *Client) sumWindow(ctx context.Context, v Vertex, w MetricWindow, byPeriod bool) (WindowSum, error) {
	selected, err := w.proto()
	if err != nil {
		return WindowSum{}, err
	}

	req := &pb.GetCounterRequest{Counter: v.Metric(w.Metric).proto(), Window: selected.Window, ByPeriod: byPeriod}
	resp, err := read(ctx, c, c.counters.Get, req, &req.Consistency)
	if err != nil {
		return WindowSum{}, err
	}
	if len(resp.Counters) != 1 || resp.Counters[0].Range == nil {
		return WindowSum{}, errMalformed
	}

	sum := resp.Counters[0]
	return WindowSum{sum.Value, fromPeriodRange(sum.Range), sum.Periods}, nil
}
