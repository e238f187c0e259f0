package scenario

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// gatewaysConfig holds the flags of the gateways command.
type gatewaysConfig struct {
	roundsConfig
	gateways []int
}

// flushRounds is the number of rounds in which the cache is measured while it refills.
const flushRounds = 3

func newGatewaysCommand() *cobra.Command {
	var c gatewaysConfig
	cmd := &cobra.Command{
		Use:   "gateways",
		Short: "Estimate how much capacity more gateways with Redis would add",
		Long: `Send the app workload through gateways that share a warm Redis. Behind them are
four shards, or --shards, each on three nodes of its own.

The numbers of gateways take turns, with 32 callers per gateway and one client per
two gateways. As in scale-out, capacity is the inverse of the busiest Liana
process's CPU time per call. Finally, Redis is flushed under the last load.`,
		Example: `  lianabench gateways --memory-mib 256
  lianabench gateways --gateways 2 --shards 1`,
	}
	bind(cmd, &c.Config, nil, c.check, c.run)
	c.addRoundFlags(cmd)
	cmd.Flags().IntSliceVar(&c.gateways, "gateways", []int{2, 4, 8}, "numbers of gateways")
	return cmd
}

func (c *gatewaysConfig) check() error {
	if len(c.gateways) == 0 || slices.Min(c.gateways) < 1 || slices.Max(c.gateways) > 32 {
		return fmt.Errorf("--gateways: %v is not allowed (allowed: numbers from 1 to 32)", c.gateways)
	}
	if c.Liana.Shards > 16 {
		return fmt.Errorf("--shards: %d is out of range (allowed: up to 16)", c.Liana.Shards)
	}
	return c.checkRounds()
}

func (c *gatewaysConfig) run(ctx context.Context, h *harness.Harness, ids workload.IDs) error {
	if err := h.ConfigureLiana(scaleOutSettings); err != nil {
		return err
	}

	mix, err := c.newMix("app", 1, ids)
	if err != nil {
		return err
	}

	options := c.Liana
	options.Cached = true
	options.Shards = cmp.Or(options.Shards, 4)
	options.ReadReplicas = cmp.Or(options.ReadReplicas, "0")
	storage := clusterGroup{clusters: 1, nodes: controlNodes * options.Shards, options: options, mix: mix}
	if err := storage.start(ctx, h); err != nil {
		return err
	}

	var runs []*groupRun
	for i, n := range c.gateways {
		view, err := storage.cluster(0).WithGateways(ctx, n)
		if err != nil {
			return err
		}
		defer func() { _ = view.SetClients(0) }()

		g := storage
		g.gateways = n
		g.systems = []*harness.System{{Server: view}}
		g.loads = uint64(i) // The loads share the data, so they must not repeat each other's writes.
		r := &groupRun{group: &g, load: concurrency{callers: 32 * n, clients: max(1, n/2)}}
		defer r.close()
		runs = append(runs, r)
	}

	if err := c.alternate(ctx, h, runs); err != nil {
		return err
	}

	for _, r := range runs {
		name := fmt.Sprintf("%d gateways", r.group.gateways)
		h.Report.ScaleOut = append(h.Report.ScaleOut, r.row(name))
		h.Report.Metrics = append(h.Report.Metrics, report.Metric{
			Name:  fmt.Sprintf("capacity of %s relative to %d", name, c.gateways[0]),
			Unit:  "ratio",
			Value: measure.RatioOf(runs[0].busiestCPU, r.busiestCPU),
		})
	}

	if err := c.measureFlush(ctx, h, runs[len(runs)-1]); err != nil {
		return err
	}

	var pools []*harness.Pool
	for _, r := range runs {
		pools = append(pools, r.pools...)
	}
	all := harness.Entry{Label: "the cache tier", Mix: mix, Pool: harness.JoinPools(pools)}
	return all.Verify(ctx)
}

// measureFlush continues the load of r, flushes Redis soon after it has started, and reports a row for each round.
func (c *gatewaysConfig) measureFlush(ctx context.Context, h *harness.Harness, r *groupRun) error {
	flushed := make(chan error, 1)
	r.onStart = sync.OnceFunc(func() {
		time.AfterFunc(c.duration/10, func() { flushed <- r.group.cluster(0).FlushCache(ctx) })
	})
	for round := range flushRounds {
		r.roundResults = roundResults{}
		if err := r.runRound(ctx, c.duration); err != nil {
			return err
		}
		h.Report.ScaleOut = append(h.Report.ScaleOut, r.row(fmt.Sprintf("flush, round %d", round+1)))
	}
	return <-flushed
}
