package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// outageFaults holds the values of --fault. Each fault lasts until the benchmark ends.
var outageFaults = map[string]func(*target.Cluster) error{
	"killed":    (*target.Cluster).Crash,
	"paused":    (*target.Cluster).Pause,
	"no-quorum": func(c *target.Cluster) error { return errors.Join(c.CrashNode(1), c.CrashNode(2)) },
}

// outageClients names the rows that use a Liana client.
var outageClients = []string{"go", "java-blocking", "java-async", "typescript", "python-asyncio", "python-sync"}

// memorySamples is how often a phase measures the memory of each driver.
const memorySamples = 4

// outageConfig holds the flags of the outage command.
type outageConfig struct {
	harness.Config
	driverFlags
	fault                     string
	rate                      int
	warmup, duration, timeout time.Duration
}

// An outagePhase is what one driver did during one period of load.
type outagePhase struct {
	succeeded, failed int64
	cpu               time.Duration // until the last call has ended
	resident          [memorySamples]uint64
}

func newOutageCommand() *cobra.Command {
	var c outageConfig
	cmd := &cobra.Command{
		Use:   "outage",
		Short: "Measure the CPU and memory of each client while the cluster is down",
		Long: `Start calls at a fixed rate, first on three healthy nodes and then during an
outage. One call in ten is a write. All clients run at the same time, each in its
own process. "make bench-outage" builds their drivers and runs this command.`,
		Example: `  lianabench outage
  lianabench outage --clients typescript --fault paused --timeout 30s`,
	}

	bind(cmd, &c.Config, nil, c.check, c.run)
	c.addDriverFlags(cmd, outageClients)

	f := cmd.Flags()
	f.StringVar(&c.fault, "fault", "killed", "killed or paused (all nodes), or no-quorum (two nodes are killed)")
	f.IntVar(&c.rate, "rate", 300, "calls per second of each client")
	f.DurationVar(&c.warmup, "warmup", 20*time.Second, "unmeasured load for JIT compilers")
	f.DurationVar(&c.duration, "duration", 20*time.Second, "duration of normal operation, and of the outage")
	f.DurationVar(&c.timeout, "timeout", 5*time.Second, "deadline of each call")
	return cmd
}

func (c *outageConfig) check() error {
	switch {
	case outageFaults[c.fault] == nil:
		return fmt.Errorf("--fault: unknown fault %q (allowed: killed, paused, no-quorum)", c.fault)
	case c.rate < 1:
		return errors.New("--rate must be at least 1")
	case min(c.warmup, c.duration, c.timeout) < 100*time.Millisecond:
		return errors.New("--warmup, --duration and --timeout must be at least 100ms")
	}
	return c.checkDrivers(outageClients)
}

func (c *outageConfig) run(ctx context.Context, h *harness.Harness, _ workload.IDs) error {
	cluster, err := h.StartCluster(ctx, c.Liana.Shards)
	if err != nil {
		return err
	}

	var drivers []*target.Driver
	for _, name := range c.rows {
		command, err := c.command(clientRows[slices.Index(clientNames(), name)])
		if err != nil {
			return err
		}

		d, err := target.StartDriver(ctx, cluster, command, target.FeedLoad{})
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		defer d.Close()
		drivers = append(drivers, d)
	}

	h.Progress.Logf("warm-up for %v", c.warmup)
	if _, err := c.runPhase(ctx, drivers, c.warmup); err != nil {
		return err
	}

	h.Progress.Logf("normal operation for %v", c.duration)
	normal, err := c.runPhase(ctx, drivers, c.duration)
	if err != nil {
		return err
	}

	h.Progress.Logf("outage (%s) for %v", c.fault, c.duration)
	if err := outageFaults[c.fault](cluster); err != nil {
		return err
	}
	outage, err := c.runPhase(ctx, drivers, c.duration)
	if err != nil {
		return err
	}

	for i, name := range c.rows {
		if normal[i].failed > 0 {
			return fmt.Errorf("%s: %d calls failed before the outage; use fewer --clients or a lower --rate",
				name, normal[i].failed)
		}
		c.record(h, name, normal[i], outage[i])
	}

	h.Notef("Each client started %d calls/s with a deadline of %v. The fault was %q.", c.rate, c.timeout, c.fault)
	return nil
}

// runPhase applies the load with all drivers, and waits until their calls have ended.
func (c *outageConfig) runPhase(
	ctx context.Context, drivers []*target.Driver, duration time.Duration,
) ([]outagePhase, error) {
	phases := make([]outagePhase, len(drivers))
	errs := make([]error, len(drivers))
	var wg sync.WaitGroup

	for i, d := range drivers {
		phase := &phases[i]
		wg.Go(func() {
			before := measure.UsageOf(d.PID()).CPU
			var err error
			phase.succeeded, phase.failed, err = d.RunAtRate(ctx, c.rate, duration, c.timeout)
			if err != nil {
				errs[i] = fmt.Errorf("%s: %w", c.rows[i], err)
			}
			phase.cpu = measure.UsageOf(d.PID()).CPU - before
		})

		wg.Go(func() {
			ticks := time.Tick(duration / memorySamples)
			for n := range phase.resident {
				select {
				case <-ticks:
					phase.resident[n] = measure.UsageOf(d.PID()).Resident
				case <-ctx.Done():
					return
				}
			}
		})
	}

	wg.Wait()
	return phases, errors.Join(errs...)
}

func (c *outageConfig) record(h *harness.Harness, name string, normal, outage outagePhase) {
	h.Record(name+": CPU, normal", "s", normal.cpu.Seconds())
	h.Record(name+": CPU, outage", "s", outage.cpu.Seconds())
	h.Record(name+": CPU, outage / normal", "ratio", outage.cpu.Seconds()/normal.cpu.Seconds())
	h.Record(name+": succeeded, normal", "calls", float64(normal.succeeded))
	h.Record(name+": failed, outage", "calls", float64(outage.failed))
	h.Record(name+": memory, normal", "MiB", float64(normal.resident[memorySamples-1])/(1<<20))
	for n, resident := range outage.resident {
		elapsed := c.duration * time.Duration(n+1) / memorySamples
		h.Record(fmt.Sprintf("%s: memory after %v of outage", name, elapsed), "MiB", float64(resident)/(1<<20))
	}
}
