package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
)

// scaleOutConfig holds the flags of the scale-out command.
type scaleOutConfig struct {
	harness.Config
	layouts     []string
	mix         string
	store       string
	slowdown    int
	callers     int
	warmupCalls int
	rounds      int
	duration    time.Duration
	profileTime time.Duration
	drive       string // the layout of which this process is the driver, if any
}

// A run is valid only if the ratio of its control, which should be 4, is within these bounds.
const (
	minControlRatio = 3.3
	maxControlRatio = 4.7
)

const scaleOutHelp = `Measure the throughput of cluster layouts at saturation, as if each server had
a machine with one core. Each server gets an equal share of a core, and a clock
that is slower in proportion. The layouts take turns, and the others are frozen
meanwhile. The command needs root, cgroup v1, and the programs that
"make -C cmd/lianabench build-slow" puts in bin/slow.

Layouts:
  alone       three storage nodes, with which the other layouts are compared
  control     four such clusters; the run fails unless they give 3.3 to 4.7
  cached      three storage nodes with Redis
  gateways-N  N gateways and Redis in front of three storage nodes
  copies-N    N storage nodes, each with a full copy of the data
  divided-N   N storage nodes with N/3 shards and no read replicas

Suffixes of a layout:
  +baseline  it runs the server and the client in --baseline
  +small     it has the small store, and is compared with alone+small
  +tenth     each node keeps copies of the counts of a tenth of the active notes

Stores:
  small          240,000 likes of 10,000 users on 50,000 notes
  medium         3.6 million likes of 150,000 users on 750,000 notes
  beyond-memory  24 million likes of 1 million users on 5 million notes, with a
                 tenth of both active; a node and its file cache together get
                 1.5 times --memory-mib`

func newScaleOutCommand() *cobra.Command {
	var c scaleOutConfig
	cmd := &cobra.Command{
		Use:   "scale-out",
		Short: "Measure how much throughput more machines add",
		Long:  scaleOutHelp,
		Example: `  bin/slow/lianabench scale-out --layouts alone,control,copies-12,divided-12
  bin/slow/lianabench scale-out --layouts alone,control,cached --mix write
  bin/slow/lianabench scale-out --layouts alone,gateways-4 --store medium --store-dir /tmp/stores
  bin/slow/lianabench scale-out --layouts alone,alone+baseline --baseline bin/slow/baseline`,
	}
	c.Liana.MemoryMiB = 256
	bind(cmd, &c.Config, nil, c.check, c.run)

	f := cmd.Flags()
	f.StringSliceVar(&c.layouts, "layouts", []string{"alone", "control", "gateways-4"}, "layouts to measure")
	f.StringVar(&c.mix, "mix", "app", "workload mix: app, example or write")
	f.StringVar(&c.store, "store", "small", "initial data: small, medium or beyond-memory")
	f.StringVar(&c.StoreDir, "store-dir", "", storeDirUsage)
	f.StringVar(&c.Baseline, "baseline", "", harness.BaselineUsage)
	f.IntVar(&c.slowdown, "slowdown", 12, "number of servers that share a core, and the factor that slows their clocks")
	f.IntVar(&c.callers, "callers", 128, "concurrent callers per serving node")
	f.IntVar(&c.warmupCalls, "warmup-calls", 20_000, "warm-up calls per serving node, at most one per active user")
	f.IntVar(&c.rounds, "rounds", 8, "number of measurement rounds for each layout")
	// A round covers a whole period of the cache's polls and pushes.
	f.DurationVar(&c.duration, "duration", 250*time.Millisecond, "duration of each round on the slow clock")
	f.DurationVar(&c.profileTime, "profile-time", time.Second, "duration of the profiles on the slow clock (1s to 10s)")
	f.Lookup("profile-dir").Usage = "directory for a CPU profile of each node, which is taken after the rounds"
	f.StringVar(&c.drive, "drive", "", "run one layout for a parent process")
	f.Lookup("drive").Hidden = true
	return cmd
}

func (c *scaleOutConfig) check() error {
	switch {
	case !isService(c.mix) && c.mix != "write":
		return fmt.Errorf("--mix: unknown mix %q (allowed: app, example, write)", c.mix)
	case storeShapes()[c.store].users == 0:
		return fmt.Errorf("--store: unknown store %q (allowed: small, medium, beyond-memory)", c.store)
	case c.slowdown < 1 || c.slowdown > 1000:
		return fmt.Errorf("--slowdown: %d is out of range (allowed: 1 to 1000)", c.slowdown)
	case c.callers < 1 || c.rounds < 1 || c.duration <= 0:
		return errors.New("--callers, --rounds and --duration must be positive")
	}

	for _, name := range c.layouts {
		if _, err := c.parseLayout(name); err != nil {
			return fmt.Errorf("--layouts: %w", err)
		}
		if !slices.Contains(c.layouts, referenceOf(name)) {
			return fmt.Errorf("--layouts: add %s, with which %s is compared", referenceOf(name), name)
		}
	}
	return nil
}

func (c *scaleOutConfig) run(ctx context.Context, h *harness.Harness) error {
	if c.drive != "" {
		return c.runDriver(ctx, h)
	}

	if err := c.alternate(ctx, h); err != nil {
		return err
	}

	// A step makes an invalid run fail after its report has been written.
	return h.RunSteps(ctx, []harness.Step{{
		Name: "check the results",
		Run:  func(context.Context) error { return compareLayouts(h) },
	}})
}

// alternate starts a driver for each layout, lets the drivers take turns, and collects their results.
func (c *scaleOutConfig) alternate(ctx context.Context, h *harness.Harness) error {
	var drivers []*driverProcess
	for _, name := range c.layouts {
		h.Progress.Logf("starting and warming %s", name)
		d, err := startDriver(ctx, h, name, "-q")
		if err != nil {
			return err
		}
		defer d.stop()

		if err := d.takeTurn(new(float64)); err != nil {
			return err
		}
		drivers = append(drivers, d)
	}

	for round := range c.rounds {
		for _, d := range drivers {
			var rate float64
			if err := d.takeTurn(&rate); err != nil {
				return err
			}
			h.Progress.Logf("%s · round %d/%d: %s calls/s", d.name, round+1, c.rounds, report.Number(rate))
		}
	}

	for _, d := range drivers {
		var r report.Report
		if err := d.takeTurn(&r); err != nil {
			return err
		}
		h.Report.ScaleOut = append(h.Report.ScaleOut, r.ScaleOut...)
		h.Report.Notes = append(h.Report.Notes, r.Notes...)
	}
	return nil
}

// compareLayouts adds the ratios and warnings to the report. It returns an error if the run is invalid.
func compareLayouts(h *harness.Harness) error {
	const saturated = 85 // percent
	var errs []error
	hasControl := false

	rows := h.Report.ScaleOut
	for i := range rows {
		r := &rows[i]
		alone := rows[slices.IndexFunc(rows, func(other report.ScaleOutRow) bool {
			return other.Layout == referenceOf(r.Layout)
		})]
		r.Ratio = measure.RatioOf(r.PerRound, alone.PerRound)
		r.OverallRatio = r.Rate / alone.Rate
		r.StorageCPURatio = r.CPU[storageTier] / alone.CPU[storageTier]

		if r.Busy[busiestServer] < saturated {
			h.Notef("%s saturated no server; raise --callers or --slowdown.", r.Layout)
		}
		if max(r.Busy[loadGenerator], r.Busy[wholeMachine]) > saturated {
			h.Notef("The load generator or the machine may have limited %s; raise --slowdown.", r.Layout)
		}
		if r.Errors > 0 {
			errs = append(errs, fmt.Errorf("%d calls to %s failed; first error: %s", r.Errors, r.Layout, r.FirstError))
		}

		if strings.HasPrefix(r.Layout, "control") {
			hasControl = true
			if r.Ratio.Median < minControlRatio || r.Ratio.Median > maxControlRatio {
				errs = append(errs, fmt.Errorf("the run is invalid: the control gave %.2f (allowed: %v to %v)",
					r.Ratio.Median, minControlRatio, maxControlRatio))
			}
		}
	}

	if !hasControl {
		h.Notef("The run has no control, so its validity is unknown.")
	}
	return errors.Join(errs...)
}

// takeTurn lets the driver of a layout take a turn. The first turn starts and warms the layout. Each round is a turn
// that returns its rate. The last turn cleans up, and returns a report.
func (d *driverProcess) takeTurn(result any) error {
	if err := d.startTurn(0); err != nil {
		return err
	}
	return d.awaitResult(result)
}
