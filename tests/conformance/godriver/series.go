package main

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/tests/conformance/protocol"
)

var calendarSteps = map[string]client.CalendarStep{
	"HOUR": client.ByHour, "DAY": client.ByDay, "WEEK": client.ByWeek, "MONTH": client.ByMonth,
}

func series(
	ctx context.Context, c *client.Client, list client.List, req protocol.Request,
) (resp protocol.Response, err error) {
	list.Since, list.Until = req.Since, req.Until
	calendar := client.Calendar{Step: calendarSteps[req.Step], TimeZone: req.TimeZone}

	periods, err := c.CountEdgesByPeriod(ctx, list, calendar)
	for _, p := range periods {
		resp.Periods = append(resp.Periods, fmt.Sprint(p.Since.Unix(), p.Until.Unix(), p.Count))
	}
	return resp, err
}
