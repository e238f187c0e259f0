package client

import (
	"context"
	"fmt"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// CalendarStep is the length of the periods of a Calendar.
type CalendarStep int32

// The steps of a Calendar.
const (
	ByHour  = CalendarStep(pb.CalendarStep_HOUR)
	ByDay   = CalendarStep(pb.CalendarStep_DAY)
	ByWeek  = CalendarStep(pb.CalendarStep_WEEK)
	ByMonth = CalendarStep(pb.CalendarStep_MONTH)
)

// Calendar divides time into the hours, days, weeks or months of a time zone, which is UTC by default.
type Calendar struct {
	Step CalendarStep
	// TimeZone is an IANA name, such as "Europe/Berlin".
	TimeZone string
	// UTCOffset selects a fixed zone east of UTC, instead of TimeZone. It must be a whole number of minutes.
	UTCOffset time.Duration
	// WeekStart is the first day of a week, from "monday", which is the default, to "sunday".
	WeekStart string
}

// PeriodCount is the number of edges whose time is at or after Since, and before Until.
type PeriodCount struct {
	Since, Until time.Time
	Count        int64
}

// CountEdgesByPeriod returns the number of edges in each of up to 1,000 periods, oldest first, for example to draw a
// chart. The series ends with the current period at the latest.
//
// list.Since is required. Without list.Until, it selects the periods that begin at or after it, or else the current
// one. With list.Until, each bound that has passed must be the start of a period, or the call fails with ErrInvalid.
func (c *Client) CountEdgesByPeriod(ctx context.Context, list List, calendar Calendar) ([]PeriodCount, error) {
	if calendar.UTCOffset%time.Minute != 0 || calendar.UTCOffset.Abs() > 18*time.Hour {
		return nil, fmt.Errorf("liana: %w: Calendar.UTCOffset must be whole minutes of up to 18 hours, got %v",
			ErrInvalid, calendar.UTCOffset)
	}

	req := countRequest(list)
	req.ByPeriod = &pb.Calendar{
		Step:             pb.CalendarStep(calendar.Step),
		TimeZone:         calendar.TimeZone,
		UtcOffsetSeconds: int32(calendar.UTCOffset / time.Second),
		WeekStart:        calendar.WeekStart,
	}

	resp, err := read(ctx, c, c.graph.CountEdges, req, &req.Consistency)
	if err != nil {
		return nil, err
	}

	return convert(resp.Periods, func(p *pb.PeriodCount) PeriodCount {
		return PeriodCount{fromMicros(p.Since), fromMicros(p.Until), int64(p.Count)}
	}), nil
}
