package data

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// NewCounterCommand returns the command "liana counter".
func NewCounterCommand(env *cli.Env) *cobra.Command {
	return cmdutil.NewGroup("counter", "Increment, read, set and delete counters",
		newCounterIncrCommand(env), newCounterGetCommand(env), newCounterSetCommand(env), newCounterDeleteCommand(env))
}

// keyFlag is the --key flag, which selects a counter by an arbitrary key instead of by vertex and metric.
type keyFlag struct{ key string }

func (f *keyFlag) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.key, "key", "",
		"key of a named counter, to use instead of the VERTEX and METRIC arguments")
}

// counter parses the counter from --key or the first two arguments, and returns the other
// arguments.
func (f *keyFlag) counter(cmd *cobra.Command, args []string) (*lianav1.CounterRef, []string, error) {
	if cmd.Flags().Changed("key") {
		if f.key == "" {
			return nil, nil, cli.Usagef("--key: want a name of 1 to 512 bytes")
		}
		return &lianav1.CounterRef{Key: f.key}, args, nil
	}
	if len(args) < 2 {
		return nil, nil, cli.Usagef("no counter specified: want VERTEX METRIC, such as note:7 views, or --key KEY")
	}
	vertex, err := cli.ParseVertex("VERTEX", args[0])
	if err != nil {
		return nil, nil, err
	}
	return &lianav1.CounterRef{Vertex: vertex, Metric: args[1]}, args[2:], nil
}

// counterWriteFlags are the flags of every command that changes a counter.
type counterWriteFlags struct {
	keyFlag
	writeFlags
}

func (f *counterWriteFlags) register(cmd *cobra.Command) {
	f.keyFlag.register(cmd)
	f.writeFlags.register(cmd)
}

type incrFlags struct {
	counterWriteFlags
	quota      cli.QuotaFlag
	min, max   int64
	expireAt   string
	time       string
	receipt    string
	receiptTTL time.Duration
}

func (f *incrFlags) register(cmd *cobra.Command) {
	f.counterWriteFlags.register(cmd)
	cmd.Flags().Int64Var(&f.min, "min", 0, "skip the increment if the result would be below this value")
	cmd.Flags().Int64Var(&f.max, "max", 0, "skip the increment if the result would be above this value")
	cmd.Flags().StringVar(&f.expireAt, "expire-at", "",
		"with --key, the expiration time, such as +1d; ignored if the counter already exists")
	cmd.Flags().StringVar(&f.time, "time", "",
		"when the event happened, such as -2d, for a metric with periods; a date is in its zone (default: now)")
	cmd.Flags().StringVar(&f.receipt, "receipt", "",
		"name of up to 64 bytes; a later increment of the counter with the same receipt fails")
	cmd.Flags().DurationVar(&f.receiptTTL, "receipt-ttl", 0,
		"how long the receipt lasts, such as 1h or 24h (default: forever)")
	cmd.Flags().Var(&f.quota, "quota",
		"quota as NAME=LIMIT/PERIOD: increments that pass user:42=5/1d can add at most 5 per day in total; "+
			cli.QuotaZoneHelp)
}

func (f *incrFlags) request(cmd *cobra.Command, env *cli.Env, args []string) (*lianav1.IncrByRequest, error) {
	counter, rest, err := f.counter(cmd, args)
	if err != nil {
		return nil, err
	}

	if f.receiptTTL%time.Second != 0 {
		return nil, cli.Usagef("--receipt-ttl: want whole seconds, got %v", f.receiptTTL)
	}

	increment := &lianav1.Increment{
		Counter:           counter,
		Delta:             1,
		Quota:             f.quota.Quota,
		Receipt:           f.receipt,
		ReceiptTtlSeconds: int64(f.receiptTTL / time.Second),
	}
	if len(rest) > 1 {
		return nil, cli.Usagef("DELTA: want one number, got %q", rest)
	}
	if len(rest) == 1 {
		if increment.Delta, err = cli.ParseInt("DELTA", rest[0]); err != nil {
			return nil, err
		}
	}

	if cmd.Flags().Changed("min") {
		increment.Min = &f.min
	}
	if cmd.Flags().Changed("max") {
		increment.Max = &f.max
	}
	if increment.ExpireAt, err = parseExpiry(f.expireAt); err != nil {
		return nil, err
	}

	if cli.IsDate(f.time) {
		dates, err := fetchMetricDates(cmd.Context(), env, []*lianav1.Vertex{counter.Vertex}, []string{counter.Metric})
		if err != nil {
			return nil, err
		}
		if err := dates.resolve(&f.time); err != nil {
			return nil, err
		}
	}
	if f.time != "" {
		if increment.Time, err = cli.ParseEdgeTime("--time", f.time, time.Now()); err != nil {
			return nil, err
		}
	}

	return &lianav1.IncrByRequest{Increment: increment, RequestId: f.requestID, Token: f.token}, nil
}

// parseExpiry parses --expire-at. It returns 0, meaning no expiration, for an empty value.
func parseExpiry(text string) (int64, error) {
	if text == "" {
		return 0, nil
	}
	return cli.ParseEdgeTime("--expire-at", text, time.Now())
}

func newCounterIncrCommand(env *cli.Env) *cobra.Command {
	flags := new(incrFlags)
	cmd := &cobra.Command{
		Use:   "incr VERTEX METRIC [DELTA] | --key KEY [DELTA]",
		Short: "Increment or decrement a counter",
		Long: `Add DELTA to a counter. DELTA defaults to 1 and may be negative. If the result would be outside
--min or --max, the counter is not changed and the output says so.

With --request-id, identical retries are applied only once. Use an absolute --expire-at or --time
in that case, because a relative time differs on each retry.`,
		Example: `  liana counter incr note:7 views
  liana counter incr note:7 views -3 --request-id visit-1
  liana counter incr note:7 views 25 --time -2d
  liana counter incr note:7 views --quota user:42=5/1d
  liana counter incr note:7 views --receipt user:42 --receipt-ttl 1h
  liana counter incr --key daily:user:42 --max 5 --expire-at +1d`,
		Annotations: map[string]string{cmdutil.TakesNegatives: "yes"},
		Args:        cobra.MaximumNArgs(3),
		RunE: func(cmd *cobra.Command, args []string) error {
			request, err := flags.request(cmd, env, args)
			if err != nil {
				return err
			}
			resp, err := env.Counters().IncrBy(cmd.Context(), request)
			if err != nil {
				return err
			}
			return env.Out.Message(resp, func(w io.Writer) {
				changed := "no (limit reached)"
				switch {
				case resp.GetChanged():
					changed = "yes"
				case request.Increment.Time != 0:
					changed = "no (limit reached, or the vertex was deleted after that time)"
				}
				row := fmt.Sprintf("%d\t%s", resp.GetValue(), changed)
				header, row := cli.AppendQuotaColumns("VALUE\tCHANGED", row, resp.GetQuota())
				fmt.Fprintf(w, "%s\n%s\n", header, row)
			})
		},
	}
	flags.register(cmd)
	return cmd
}

func newCounterGetCommand(env *cli.Env) *cobra.Command {
	flags := new(struct {
		keyFlag
		readFlags
		window   cli.WindowFlags
		byPeriod bool
	})
	cmd := &cobra.Command{
		Use:   "get VERTEX [METRIC...] | --key KEY",
		Short: "Read the metrics of a vertex, or a counter by key",
		Long: `Read the metrics of a vertex, or a counter by key.

With --since, --until or --by-period, it reads a window of the metrics that keep periods. Dates are in
the metric's time zone. --since alone selects the periods that begin at or after it, so -7d is today and
the six days before. With --until, a bound in the past must be the start of a period. The output says
which range it covers. A window that starts before the oldest period is rejected.`,
		Example: `  liana counter get note:7
  liana counter get note:7 views shares
  liana counter get note:7 views --since -7d
  liana counter get note:7 views --since -30d --by-period
  liana counter get --key daily:user:42`,
		RunE: func(cmd *cobra.Command, args []string) error {
			request := &lianav1.GetCounterRequest{Consistency: flags.consistency, ByPeriod: flags.byPeriod}
			var err error
			if cmd.Flags().Changed("key") || len(args) == 0 {
				var rest []string
				if request.Counter, rest, err = flags.counter(cmd, args); err != nil {
					return err
				}
				if len(rest) > 0 {
					return cli.Usagef("--key cannot be used with VERTEX or METRIC, got %q", rest)
				}
			} else {
				vertex, err := cli.ParseVertex("VERTEX", args[0])
				if err != nil {
					return err
				}
				request.Counter = &lianav1.CounterRef{Vertex: vertex}
				request.Metrics = args[1:]
			}

			if flags.window == (cli.WindowFlags{}) && !flags.byPeriod {
				return cmdutil.PrintCall(cmd.Context(), env, env.Counters().Get, request, printCounters)
			}

			vertices := []*lianav1.Vertex{request.Counter.Vertex}
			dates, err := fetchMetricDates(cmd.Context(), env, vertices, request.Metrics)
			if err != nil {
				return err
			}
			if request.Window, err = dates.window(flags.window, time.Now()); err != nil {
				return err
			}
			return cmdutil.PrintCall(cmd.Context(), env, env.Counters().Get, request,
				func(w io.Writer, resp *lianav1.GetCounterResponse) { printWindows(w, resp, dates) })
		},
	}

	flags.keyFlag.register(cmd)
	flags.readFlags.register(cmd)
	addPeriodFlags(cmd, &flags.window)
	cmd.Flags().BoolVar(&flags.byPeriod, "by-period", false, "print the value of each period instead of their sum")
	return cmd
}

// addPeriodFlags adds the flags that select a window of a metric.
func addPeriodFlags(cmd *cobra.Command, f *cli.WindowFlags) {
	cmd.Flags().StringVar(&f.Since, "since", "",
		"add up a metric from this time, such as -7d; a date is in the metric's zone")
	cmd.Flags().StringVar(&f.Until, "until", "", "add up a metric until this time; a date is in the metric's zone")
}

// printWindows prints a row for each period, or else for each sum.
func printWindows(w io.Writer, resp *lianav1.GetCounterResponse, dates metricDates) {
	fmt.Fprintln(w, "COUNTER\tSINCE\tUNTIL\tVALUE")
	for _, c := range resp.GetCounters() {
		calendar := dates.calendarOf(c.GetCounter().GetMetric())
		printRow := func(since, until, value int64) {
			fmt.Fprintf(w, "%s\t%s\t%s\t%d\n", cli.FormatCounter(c.GetCounter()), cli.FormatTimeIn(since, calendar),
				cli.FormatTimeIn(until, calendar), value)
		}

		r := c.GetRange()
		if len(c.GetPeriods()) == 0 {
			printRow(r.GetSince(), r.GetUntil(), c.GetValue())
		}

		since := r.GetSince()
		for _, value := range c.GetPeriods() {
			until := since + r.GetStep()
			if calendar.FollowsZone() {
				until = calendar.FirstFrom(since + 1).Micros()
			}
			printRow(since, until, value)
			since = until
		}
	}
}

func printCounters(w io.Writer, resp *lianav1.GetCounterResponse) {
	fmt.Fprintln(w, "COUNTER\tVALUE\tEXISTS\tEXPIRES")
	for _, counter := range resp.GetCounters() {
		expires := "never"
		if counter.GetExpireAt() != 0 {
			expires = cli.FormatTime(counter.GetExpireAt())
		}
		fmt.Fprintf(w, "%s\t%d\t%s\t%s\n", cli.FormatCounter(counter.GetCounter()), counter.GetValue(),
			cli.YesNo(counter.GetExists()), expires)
	}
}

func newCounterSetCommand(env *cli.Env) *cobra.Command {
	flags := new(counterWriteFlags)
	var expireAt string
	cmd := &cobra.Command{
		Use:   "set VERTEX METRIC VALUE | --key KEY VALUE",
		Short: "Set a counter to a value",
		Long:  "Set a counter to a value. The periods of a metric do not change.",
		Example: `  liana counter set note:7 views 1000
  liana counter set --key balance -25 --expire-at 2030-01-01`,
		Annotations: map[string]string{cmdutil.TakesNegatives: "yes"},
		Args:        cobra.MaximumNArgs(3),
		RunE: func(cmd *cobra.Command, args []string) error {
			counter, rest, err := flags.counter(cmd, args)
			if err != nil {
				return err
			}
			if len(rest) != 1 {
				return cli.Usagef("VALUE: want one number, got %q", rest)
			}

			request := &lianav1.SetCounterRequest{Counter: counter, Token: flags.token, RequestId: flags.requestID}
			if request.Value, err = cli.ParseInt("VALUE", rest[0]); err != nil {
				return err
			}
			if request.ExpireAt, err = parseExpiry(expireAt); err != nil {
				return err
			}

			resp, err := env.Counters().Set(cmd.Context(), request)
			if err != nil {
				return err
			}
			return env.Out.Messagef(resp, "VALUE\n%d\n", request.Value)
		},
	}

	flags.register(cmd)
	cmd.Flags().StringVar(&expireAt, "expire-at", "", "with --key, the expiration time, such as +1d (default: never)")
	return cmd
}

func newCounterDeleteCommand(env *cli.Env) *cobra.Command {
	flags := new(counterWriteFlags)
	cmd := &cobra.Command{
		Use:   "delete VERTEX METRIC | --key KEY",
		Short: "Delete a counter, including its periods",
		Example: `  liana counter delete note:7 views
  liana counter delete --key daily:user:42`,
		Args: cobra.MaximumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			counter, rest, err := flags.counter(cmd, args)
			if err != nil {
				return err
			}
			if len(rest) > 0 {
				return cli.Usagef("unexpected arguments %q; want either VERTEX METRIC or --key KEY", rest)
			}

			resp, err := env.Counters().Delete(cmd.Context(),
				&lianav1.DeleteCounterRequest{Counter: counter, Token: flags.token, RequestId: flags.requestID})
			if err != nil {
				return err
			}

			return env.Out.Messagef(resp, "CHANGED\n%s\n", cli.YesNo(resp.GetChanged()))
		},
	}

	flags.register(cmd)
	return cmd
}
