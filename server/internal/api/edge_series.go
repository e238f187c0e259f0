package api

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// seriesReaders is how many periods of a series are counted at a time. It hides most of the latency of a list on
// another node, and keeps one call from filling that node's queue.
const seriesReaders = 8

// countEdgesByPeriod serves a CountEdges request that has by_period.
func (s *graphService) countEdgesByPeriod(
	ctx context.Context, req *pb.CountEdgesRequest,
) (*pb.CountEdgesResponse, error) {
	if req.GetTopLabels() != 0 {
		return nil, graph.Invalidf("top_labels", "top_labels or by_period, but not both",
			"a series has no top labels; read one series for each label")
	}

	b := s.lookups.newBatch()
	defer b.release()

	var periods []graph.Window
	session, err := s.lookups.sessions.read(ctx, req, func(sc schemaCodec) error {
		list, err := decodeList(sc, req)
		if err != nil {
			return err
		}

		b.qs = b.qs[:0] // A request with string IDs may be decoded twice.
		list.addCounts(b)
		if err := b.setWindow(sc, req.GetWindow()); err != nil {
			return err
		}

		calendar, err := decodeCalendar(sc, req.GetByPeriod())
		if err != nil {
			return graph.PrefixField("by_period", err)
		}
		periods, err = calendar.Periods(b.window, s.lookups.now().UnixMicro())
		return err
	})
	if err != nil {
		return nil, err
	}

	counts, token, err := s.lookups.countPeriods(ctx, session.ReadOptions, b.qs, periods)
	if err != nil {
		return nil, err
	}

	resp := &pb.CountEdgesResponse{Periods: counts, Token: session.extend(ctx, token)}
	for _, p := range counts {
		resp.Count += p.Count
	}
	return resp, nil
}

// countPeriods adds up the results of the counts qs in each period. A batch of lookups has one window, so each period
// is a read of its own.
func (l *lookups) countPeriods(
	ctx context.Context, opts graph.ReadOptions, qs []graph.Lookup, periods []graph.Window,
) ([]*pb.PeriodCount, *graph.Token, error) {
	counts := make([]*pb.PeriodCount, len(periods))
	tokens := make([]*graph.Token, len(periods))

	group, ctx := errgroup.WithContext(ctx)
	readers := min(seriesReaders, len(periods))
	for first := range readers {
		group.Go(func() (err error) {
			b := l.newBatch()
			defer b.release()

			b.qs = append(b.qs, qs...)
			for i := first; i < len(periods); i += readers {
				if err := ctx.Err(); err != nil {
					return err
				}

				b.window = periods[i]
				if tokens[i], err = b.run(ctx, opts); err != nil {
					return err
				}
				counts[i] = &pb.PeriodCount{Since: b.window.Since, Until: b.window.Until, Count: sumCounts(b.results)}
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return nil, nil, err
	}

	return counts, graph.MergeTokens(tokens...), nil
}

var seriesSteps = map[pb.CalendarStep]graph.SeriesStep{
	pb.CalendarStep_HOUR:  graph.ByHour,
	pb.CalendarStep_DAY:   graph.ByDay,
	pb.CalendarStep_WEEK:  graph.ByWeek,
	pb.CalendarStep_MONTH: graph.ByMonth,
}

func decodeCalendar(sc schemaCodec, c *pb.Calendar) (*graph.SeriesCalendar, error) {
	step, ok := seriesSteps[c.GetStep()]
	if !ok {
		return nil, graph.Invalidf("step", "HOUR, DAY, WEEK, MONTH", "missing or unknown enum value %d", c.GetStep())
	}

	return sc.SeriesCalendar(graph.SeriesOptions{
		Step:      step,
		TimeZone:  c.GetTimeZone(),
		UTCOffset: time.Duration(c.GetUtcOffsetSeconds()) * time.Second,
		WeekStart: c.GetWeekStart(),
	})
}
