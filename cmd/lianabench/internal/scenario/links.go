package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// linksConfig holds the flags of the links command.
type linksConfig struct {
	harness.Config
	sources   int
	maxDegree int
	callers   int
	rounds    int
	duration  time.Duration
}

func newLinksCommand() *cobra.Command {
	var c linksConfig
	cmd := &cobra.Command{
		Use:   "links",
		Short: "Compare Liana and MySQL on a mix that is modeled on LinkBench",
		Long: `Load a graph whose edges have properties in batches of 1,024, check it, and run a
mix with LinkBench's parameters in alternating rounds. Two thirds of the calls
read a list of up to 10,000 edges, and a quarter are writes. This is not
LinkBench: it has no node objects, and a delete removes its link.`,
		Example: `  lianabench links
  lianabench links --sources 50000 --max-degree 100000 --targets liana`,
	}
	bind(cmd, &c.Config, []string{"liana", "mysql"}, c.check, c.run)

	f := cmd.Flags()
	f.IntVar(&c.sources, "sources", 500_000, "number of source vertices")
	f.IntVar(&c.maxDegree, "max-degree", 1_000_000, "limit on the links of one source")
	f.IntVar(&c.callers, "callers", 32, "concurrent callers")
	f.IntVar(&c.rounds, "rounds", 5, "number of measurement rounds for each system")
	f.DurationVar(&c.duration, "duration", 5*time.Second, "measured duration of each round")
	return cmd
}

func (c *linksConfig) check() error {
	if min(c.sources, c.maxDegree, c.callers, c.rounds) < 1 || c.duration <= 0 {
		return errors.New("--sources, --max-degree, --callers, --rounds and --duration must be positive")
	}
	if c.sources > 100_000_000 {
		return fmt.Errorf("--sources: %d is out of range (allowed: 1 to 100000000)", c.sources)
	}
	return nil
}

func (c *linksConfig) run(ctx context.Context, h *harness.Harness, _ workload.IDs) error {
	c.Liana.Links = true
	graph := workload.NewLinkGraph(c.Seed, c.sources, c.maxDegree)
	size := float64(graph.Size())
	comparison := &harness.Comparison{
		Name:        "links",
		Description: fmt.Sprintf("%d callers, %s links loaded", c.callers, report.Number(size)),
		Unit:        "requests",
		Rounds:      c.rounds,
		Load:        measure.Load{Warmup: c.duration / 10, Duration: c.duration},
	}

	var loadRates []float64
	for _, name := range c.Targets {
		entry, elapsed, err := c.start(ctx, h, name, graph)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}

		loadRates = append(loadRates, size/elapsed.Seconds())
		h.Record(name+": load", "links/s", size/elapsed.Seconds())
		comparison.Entries = append(comparison.Entries, entry)
	}

	for i, name := range c.Targets[1:] {
		h.Record("load, "+c.Targets[0]+" / "+name, "ratio", loadRates[0]/loadRates[i+1])
	}
	return h.Compare(ctx, comparison)
}

// start starts and loads a system. It returns the time that the load took.
func (c *linksConfig) start(
	ctx context.Context, h *harness.Harness, name string, graph *workload.LinkGraph,
) (*harness.Entry, time.Duration, error) {
	system, err := h.Start(ctx, name)
	if err != nil {
		return nil, 0, err
	}
	if err := h.HideUsers(ctx, system.Server); err != nil {
		return nil, 0, err
	}
	store, err := target.OpenLinks(ctx, system.Server)
	if err != nil {
		return nil, 0, err
	}

	var loaded atomic.Int64
	stop := h.Progress.Track("loading "+name, &loaded, int64(graph.Size()))
	finishProfile := h.ProfileNode(ctx, "load-"+name, system, measure.Load{Duration: time.Minute})
	start := time.Now()
	err = loadLinks(ctx, store, graph, &loaded)
	elapsed := time.Since(start)
	stop()
	if err := errors.Join(err, finishProfile()); err != nil {
		return nil, 0, err
	}

	measure.WaitIdle(system.PIDs(), harness.IdleTimeout)
	if err := verifyLinks(ctx, store, graph); err != nil {
		return nil, 0, err
	}

	pool := &harness.Pool{}
	for i := range c.callers {
		pool.Workers = append(pool.Workers, &linkCaller{store: store, stream: graph.Stream(i)})
	}
	return &harness.Entry{Label: name, System: system, Callers: c.callers, Pool: pool}, elapsed, nil
}

// loadLinks generates the graph one range of sources at a time, and adds it in concurrent batches.
func loadLinks(ctx context.Context, store target.LinkStore, graph *workload.LinkGraph, loaded *atomic.Int64) error {
	const rangeSize = 2048
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(workload.LinkLoaders)

	for first := 1; first <= graph.Sources(); first += rangeSize {
		var links []workload.Link
		for src := first; src < first+rangeSize && src <= graph.Sources(); src++ {
			for linkType := range workload.LinkTypes {
				links = graph.AppendLinks(links, uint64(src), linkType)
			}
		}

		for batch := range slices.Chunk(links, workload.LinkBatchSize) {
			group.Go(func() error {
				defer loaded.Add(int64(len(batch)))
				return store.AddLinks(groupCtx, batch)
			})
		}
	}

	if err := group.Wait(); err != nil {
		return err
	}
	return store.FinishLoad(ctx)
}

// verifyLinks compares the count and the newest page of lists of all lengths with the graph.
func verifyLinks(ctx context.Context, store target.LinkStore, graph *workload.LinkGraph) error {
	newestFirst := func(a, b workload.Link) int {
		return cmp.Or(cmp.Compare(b.Time, a.Time), cmp.Compare(b.Dst, a.Dst))
	}

	for src := uint64(1); src <= uint64(graph.Sources()); src += 1 + src/2 {
		list := workload.Link{Src: src, Type: int(src % workload.LinkTypes)}
		want := graph.AppendLinks(nil, src, list.Type)
		slices.SortFunc(want, newestFirst)

		count, countErr := store.CountLinks(ctx, list)
		page, err := store.ListLinks(ctx, list, nil)
		if err := errors.Join(countErr, err); err != nil {
			return err
		}

		slices.SortFunc(page, newestFirst)
		if count != int64(len(want)) || !slices.Equal(page, want[:min(len(want), workload.LinkPageSize)]) {
			return fmt.Errorf("source %d has a count of %d and a page of %d links that differ from its %d links",
				src, count, len(page), len(want))
		}
	}
	return nil
}

// linkCaller is a measure.Worker for the "links" workload.
type linkCaller struct {
	store  target.LinkStore
	stream *workload.LinkStream
	op     workload.LinkOp
	page   []workload.Link
}

func (c *linkCaller) Prepare() { c.stream.Next(&c.op) }

func (c *linkCaller) Run(ctx context.Context) (_ measure.Outcome, err error) {
	link := c.op.Link
	switch c.op.Kind {
	case workload.Add, workload.Update:
		err = c.store.PutLink(ctx, link)
	case workload.Delete:
		err = c.store.DeleteLink(ctx, link)
	case workload.Count:
		_, err = c.store.CountLinks(ctx, link)
	case workload.Has:
		c.page, err = c.store.GetLinks(ctx, link, c.op.Dsts, c.page[:0])
	default:
		c.page, err = c.store.ListLinks(ctx, link, c.page[:0])
	}
	return measure.Outcome{Kind: int(c.op.Kind), Units: 1}, err
}
