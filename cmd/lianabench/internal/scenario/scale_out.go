package scenario

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// scaleOutConfig holds the flags of the scale-out command.
type scaleOutConfig struct {
	roundsConfig
	nodes []int
	mixes []string
	loads []string

	controlCallers int // per node; 0 means that the load decides
}

// scaleOutSettings shorten the start of a cluster, and keep the daily consistency check out of the rounds.
// On shared cores, a process often waits for the CPU longer than the default timeout of Redis calls.
const scaleOutSettings = `
cluster: {max_concurrent_moves: 16, scrub_interval: 0s}
cache: {redis_timeout: 250ms}`

// controlNodes is the size of each cluster of the control.
const controlNodes = 3

// scaleOutLoads returns, by name, the numbers of callers and clients for a cluster of the given size.
func scaleOutLoads(nodes int) map[string]concurrency {
	return map[string]concurrency{
		"normal":  {callers: 32 * nodes, clients: nodes / controlNodes},
		"heavy":   {callers: 128 * nodes, clients: nodes / controlNodes},
		"clients": {callers: 32 * nodes, clients: 2 * nodes},
		"lone":    {callers: 1, clients: 1},
	}
}

type concurrency struct{ callers, clients int }

func newScaleOutCommand() *cobra.Command {
	var c scaleOutConfig
	cmd := &cobra.Command{
		Use:   "scale-out",
		Short: "Estimate how much capacity more machines would add",
		Long: `Run clusters of several sizes on this machine. Their nodes share its cores, so
their throughput says nothing about more machines. Capacity is instead the inverse
of the busiest node's CPU time per call.

A cluster of N nodes alternates with a control: N/3 separate clusters of three
nodes, which divide the data and the callers. Efficiency is the cluster's capacity
divided by the control's, so 1 means linear growth. --shards does not apply to
the control.

Loads:
  normal   32 callers per node, and one client per three nodes
  heavy    128 callers per node
  clients  32 callers and two clients per node
  lone     one caller, for its latency; it has no control

A like takes longer in a larger cluster, so equal callers put fewer likes in each
of its Raft entries. Lower --control-callers until the entries per call are equal.`,
		Example: `  lianabench scale-out --memory-mib 256
  lianabench scale-out --nodes 12 --shards 4 --read-replicas 0 --mix app --loads normal`,
	}
	bind(cmd, &c.Config, nil, c.check, c.run)
	f := cmd.Flags()
	f.IntSliceVar(&c.nodes, "nodes", []int{3, 6, 12}, "cluster sizes, which must be multiples of 3")
	f.StringSliceVar(&c.mixes, "mix", []string{"app", "write"}, "workload mixes: app, write or app,write")
	f.StringSliceVar(&c.loads, "loads", []string{"normal", "heavy", "clients", "lone"}, "loads to apply")
	f.IntVar(&c.controlCallers, "control-callers", 0, "callers per node of the control (0: as many as in the cluster)")
	f.BoolVar(&c.Liana.Cached, "cache", false, "give each cluster a Redis cache")
	c.addRoundFlags(cmd)
	return cmd
}

func (c *scaleOutConfig) check() error {
	for _, n := range c.nodes {
		if n < controlNodes || n > 48 || n%controlNodes != 0 {
			return fmt.Errorf("--nodes: %d is not allowed (allowed: multiples of 3 up to 48)", n)
		}
	}

	known := slices.Sorted(maps.Keys(scaleOutLoads(controlNodes)))
	for _, name := range c.loads {
		if !slices.Contains(known, name) {
			return fmt.Errorf("--loads: unknown load %q (allowed: %v)", name, known)
		}
	}

	for _, mix := range c.mixes {
		if mix != "app" && mix != "write" {
			return fmt.Errorf("--mix: unknown mix %q (allowed: app, write)", mix)
		}
	}

	switch {
	case len(c.nodes) == 0 || len(c.mixes) == 0 || len(c.loads) == 0:
		return errors.New("--nodes, --mix and --loads must not be empty")
	case c.controlCallers < 0:
		return fmt.Errorf("--control-callers: %d is not allowed (allowed: 0 or more)", c.controlCallers)
	case slices.Contains(c.mixes[1:], "app"):
		return errors.New("--mix: app checks the initial data, so put it first")
	}
	return c.checkRounds()
}

func (c *scaleOutConfig) run(ctx context.Context, h *harness.Harness, ids workload.IDs) error {
	if err := h.ConfigureLiana(scaleOutSettings); err != nil {
		return err
	}
	var steps []harness.Step
	for _, n := range c.nodes {
		steps = append(steps, harness.Step{
			Name: fmt.Sprintf("%d nodes", n),
			Run: func(ctx context.Context) error {
				return c.measureSize(ctx, h, ids, n)
			},
		})
	}
	return h.RunSteps(ctx, steps)
}

// measureSize measures all mixes and loads on a cluster of the given size and on its control.
func (c *scaleOutConfig) measureSize(ctx context.Context, h *harness.Harness, ids workload.IDs, nodes int) error {
	groups := []*clusterGroup{{clusters: 1, nodes: nodes, options: c.Liana}}
	if nodes > controlNodes {
		control := &clusterGroup{clusters: nodes / controlNodes, nodes: controlNodes, options: c.Liana}
		control.options.Shards = 0
		groups = append(groups, control)
	}

	for i, name := range c.mixes {
		for _, g := range groups {
			var err error
			g.mix, err = c.newMix(name, g.clusters, ids)
			if err == nil && i == 0 {
				err = g.start(ctx, h)
			}
			if err != nil {
				return err
			}
		}

		for _, load := range c.loads {
			if err := c.measureLoad(ctx, h, groups, load); err != nil {
				return fmt.Errorf("%s with the %s load: %w", name, load, err)
			}
		}
	}
	return nil
}

// measureLoad alternates between the groups, of which the second is the optional control. It reports a row for each.
func (c *scaleOutConfig) measureLoad(
	ctx context.Context, h *harness.Harness, groups []*clusterGroup, load string,
) error {
	if load == "lone" {
		groups = groups[:1]
	}

	var runs []*groupRun
	for i, g := range groups {
		r := &groupRun{group: g, load: scaleOutLoads(g.nodes)[load]}
		if isControl := i > 0; isControl && c.controlCallers > 0 {
			r.load.callers = c.controlCallers * g.nodes
		}
		defer r.close()
		runs = append(runs, r)
	}

	if err := c.alternate(ctx, h, runs); err != nil {
		return err
	}

	for i, r := range runs {
		if err := r.verify(ctx); err != nil {
			return err
		}

		row := r.row(load)
		if i == 0 && len(runs) > 1 {
			row.Efficiency = new(measure.RatioOf(runs[1].busiestCPU, r.busiestCPU))
		}
		h.Report.ScaleOut = append(h.Report.ScaleOut, row)
	}
	return nil
}
