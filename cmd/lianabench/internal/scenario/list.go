package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sort"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// listConfig holds the flags of the list command, and describes the list that they select.
type listConfig struct {
	harness.Config
	edges, adds     int
	rounds, callers int
	duration        time.Duration
	star            workload.Star
}

func newListCommand() *cobra.Command {
	var c listConfig
	cmd := &cobra.Command{
		Use:   "list",
		Short: "Read pages and count windows of one long list that has recent adds",
		Long: `Bulk load the likes of one note, and then add more likes one by one. Their times
are spread over the whole list, so that every read has to account for them.
Measure first pages, pages with skip, and counts in a time window. The ranks and
counts in all results are checked.`,
		Example: "  lianabench list --targets liana,liana+baseline --baseline ../old/bin",
	}

	bind(cmd, &c.Config, []string{"liana"}, c.check, c.run)
	f := cmd.Flags()
	f.IntVar(&c.edges, "edges", 10_000_000, "number of likes to bulk load")
	f.IntVar(&c.adds, "adds", 250, "number of likes to add one by one after the load")
	f.IntVar(&c.rounds, "rounds", 5, "number of measurement rounds for each read and system")
	f.IntVar(&c.callers, "callers", 16, "concurrent callers")
	f.DurationVar(&c.duration, "duration", 2*time.Second, "measured duration of each round")
	f.StringVar(&c.StoreDir, "store-dir", "", storeDirUsage)
	return cmd
}

func (c *listConfig) check() error {
	switch {
	case c.edges < 1000 || c.edges > firstExtraEdge:
		return fmt.Errorf("--edges: %d is out of range (allowed: 1000 to %d)", c.edges, firstExtraEdge)
	case c.adds < 0 || c.adds > c.edges:
		return fmt.Errorf("--adds: %d is out of range (allowed: 0 to %d)", c.adds, c.edges)
	case c.duration <= 0 || c.rounds < 1 || c.callers < 1:
		return errors.New("--duration, --rounds and --callers must be positive")
	}
	for _, name := range c.Targets {
		if strings.TrimSuffix(name, "+baseline") != "liana" {
			return fmt.Errorf("--targets: this command does not support %q (allowed: liana, liana+baseline)", name)
		}
	}
	return nil
}

// added returns like i of those that follow the load. Their times increase with i.
func (c *listConfig) added(i int) workload.Edge {
	e := c.star.Edge(firstExtraEdge + i)
	e.Time = c.star.Time((i+1)*c.edges/c.adds-1) + 1
	return e
}

// since returns the number of likes at or after the time t.
func (c *listConfig) since(t int64) int {
	older := sort.Search(c.edges, func(i int) bool { return c.star.Time(i) >= t })
	older += sort.Search(c.adds, func(i int) bool { return c.added(i).Time >= t })
	return c.edges + c.adds - older
}

func (c *listConfig) run(ctx context.Context, h *harness.Harness, ids workload.IDs) error {
	c.star = workload.NewStar(0, ids)
	data := harness.Dataset{
		Data: target.Data{Likes: workload.Repeat(c.edges, c.star.Edge)},
		Name: fmt.Sprintf("list-%d-%s", c.edges, ids),
		Size: c.edges,
	}

	var systems []*harness.System
	for _, name := range c.Targets {
		s, err := h.StartLoaded(ctx, name, data, true)
		if err != nil {
			return err
		}
		if err := c.addSingly(ctx, s); err != nil {
			return err
		}
		systems = append(systems, s)
	}

	for _, read := range []string{readFirstPage, readSkip, readWindow} {
		if err := c.compare(ctx, h, systems, read); err != nil {
			return err
		}
	}
	return nil
}

func (c *listConfig) addSingly(ctx context.Context, s *harness.System) error {
	session, err := s.Session(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = session.Close() }()
	for _, i := range rand.New(rand.NewPCG(c.Seed, 0)).Perm(c.adds) {
		if _, err := session.AddEdge(ctx, c.added(i)); err != nil {
			return err
		}
	}
	return nil
}

func (c *listConfig) compare(ctx context.Context, h *harness.Harness, systems []*harness.System, read string) error {
	comparison := &harness.Comparison{
		Name:        read,
		Unit:        "reads",
		Rounds:      c.rounds,
		Load:        measure.Load{Warmup: c.duration / 10, Duration: c.duration},
		Description: fmt.Sprintf("%d callers, %d likes loaded and %d added", c.callers, c.edges, c.adds),
	}

	for _, s := range systems {
		pool := &harness.Pool{}
		for i := range c.callers {
			session, err := s.Session(ctx)
			if err != nil {
				return err
			}
			defer func() { _ = session.Close() }()
			pool.Workers = append(pool.Workers, &listReader{c: c, session: session, read: read, place: i})
		}
		comparison.Entries = append(comparison.Entries, &harness.Entry{Label: s.Name(), System: s, Pool: pool})
	}
	return h.Compare(ctx, comparison)
}

const (
	readFirstPage = "first page"
	readSkip      = "page with skip"
	readWindow    = "count in a window"

	// listPlaces is the number of different offsets and windows. Their pages stay cached, so the cost of
	// loading pages does not hide that of the reads.
	listPlaces = 32
)

// listReader is a measure.Worker that repeats one kind of read.
type listReader struct {
	c       *listConfig
	session target.Session
	read    string
	place   int
	page    []target.Neighbor
}

func (r *listReader) Prepare() { r.place = (r.place + 1) % listPlaces }

func (r *listReader) Run(ctx context.Context) (measure.Outcome, error) {
	list := target.List{Vertex: r.c.star.Center, In: true}
	offset := (r.place + 1) * r.c.edges / (listPlaces + 1)
	var err error
	switch r.read {
	case readFirstPage:
		err = r.readPage(ctx, list, 0)
	case readSkip:
		err = r.readPage(ctx, list, offset)
	case readWindow:
		err = r.countWindow(ctx, list, r.c.star.Time(offset/2), r.c.star.Time((offset+r.c.edges)/2))
	}
	return measure.Outcome{Units: 1}, err
}

func (r *listReader) readPage(ctx context.Context, list target.List, skip int) (err error) {
	r.page, err = r.session.ListNewest(ctx, list, skip, pageSize, r.page[:0])
	if err != nil {
		return err
	}
	if len(r.page) != pageSize {
		return fmt.Errorf("the page at offset %d has %d edges, want %d", skip, len(r.page), pageSize)
	}
	for _, i := range []int{0, pageSize - 1} {
		if rank := r.c.since(r.page[i].Time) - 1; rank != skip+i {
			return fmt.Errorf("the edge at offset %d belongs at offset %d", skip+i, rank)
		}
	}
	return nil
}

func (r *listReader) countWindow(ctx context.Context, list target.List, since, until int64) error {
	n, err := r.session.(target.WindowCounter).CountWindow(ctx, list, since, until)
	if err != nil {
		return err
	}
	return checkCount(n, r.c.since(since)-r.c.since(until))
}
