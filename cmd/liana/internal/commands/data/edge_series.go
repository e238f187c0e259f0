package data

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// seriesFlags are the flags of "liana edge count" that ask for a series.
type seriesFlags struct {
	byPeriod                  bool
	step, timeZone, weekStart string
}

func (f *seriesFlags) register(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.byPeriod, "by-period", false,
		fmt.Sprintf("print the count of each period from --since on, for up to %d periods", graph.MaxSeriesPeriods))
	cmd.Flags().StringVar(&f.step, "step", "day", "with --by-period, the length of a period: hour, day, week or month")
	cmd.Flags().StringVar(&f.timeZone, "time-zone", "UTC",
		"with --by-period, the zone of the periods and of all dates, such as Europe/Berlin or +08:00")
	cmd.Flags().StringVar(&f.weekStart, "week-start", "",
		"with --step week, the first day of a week, such as sunday (default: monday)")
}

// check rejects the flags that would have no effect.
func (f *seriesFlags) check(cmd *cobra.Command) error {
	for _, name := range []string{"step", "time-zone", "week-start"} {
		if cmd.Flags().Changed(name) && !f.byPeriod {
			return cli.Usagef("--%s requires --by-period", name)
		}
	}
	return nil
}

// calendar returns the calendar for the request, and the days of its time zone.
func (f *seriesFlags) calendar() (c *lianav1.Calendar, days graph.Calendar, _ error) {
	step := lianav1.CalendarStep_value[strings.ToUpper(f.step)]
	if step == 0 {
		return nil, days, cli.Usagef("--step: want hour, day, week or month, got %q", f.step)
	}
	c = &lianav1.Calendar{Step: lianav1.CalendarStep(step), WeekStart: strings.ToLower(f.weekStart)}

	const day = 24 * time.Hour
	if fixed, err := time.Parse("-07:00", f.timeZone); err == nil {
		_, seconds := fixed.Zone()
		c.UtcOffsetSeconds = int32(seconds)
		return c, graph.Calendar{Step: day, Offset: time.Duration(seconds) * time.Second}, nil
	}

	zone, err := graph.LoadZone(f.timeZone)
	if err != nil {
		return nil, days, cli.Usagef("--time-zone: want a name such as Europe/Berlin, or an offset such as +08:00, "+
			"got %q", f.timeZone)
	}
	c.TimeZone = zone.Name
	return c, zone.Calendar(day), nil
}

// print completes request with the calendar and the window, sends it, and prints a row for each period.
func (f *seriesFlags) print(
	ctx context.Context, env *cli.Env, request *lianav1.CountEdgesRequest, window cli.WindowFlags,
) error {
	if window.Since == "" {
		return cli.Usagef("--by-period requires --since, such as --since -30d")
	}
	calendar, days, err := f.calendar()
	if err != nil {
		return err
	}

	request.ByPeriod = calendar
	window.Since, window.Until = cli.DateIn(window.Since, days), cli.DateIn(window.Until, days)
	if request.Window, err = window.Window(time.Now()); err != nil {
		return err
	}

	resp, err := env.Graph().CountEdges(ctx, request)
	if err != nil {
		return err
	}

	return env.Out.Message(resp, func(w io.Writer) {
		fmt.Fprintln(w, "SINCE\tUNTIL\tCOUNT")
		for _, p := range resp.GetPeriods() {
			fmt.Fprintf(w, "%s\t%s\t%d\n",
				cli.FormatTimeIn(p.GetSince(), days), cli.FormatTimeIn(p.GetUntil(), days), p.GetCount())
		}
	})
}
