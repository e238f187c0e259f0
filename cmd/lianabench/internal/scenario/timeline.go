package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// timelineConfig holds the flags of the timeline command.
type timelineConfig struct {
	harness.Config
	shape    workload.TimelineShape
	idTypes  []string
	nodes    int
	callers  int
	rounds   int
	duration time.Duration
}

// maxFollows is the number of neighbors up to which Liana merges all lists.
const maxFollows = 10_000

func newTimelineCommand() *cobra.Command {
	var c timelineConfig
	cmd := &cobra.Command{
		Use:   "timeline",
		Short: "Compare the CPU time of a timeline's first page with PostgreSQL's best query",
		Long: `Read the newest 50 posts of the authors whom a viewer follows, from one Liana
node, from a cluster that divides the data, and from PostgreSQL.

Each type of ID and each number of follows is a comparison of its own, in which
PostgreSQL runs the query that has taken the least CPU time in trials. The run
fails unless all systems return the expected pages.`,
		Example: `  lianabench timeline
  lianabench timeline --id-types integer --follows 600 --nodes 0 --profile-dir profiles`,
	}
	bind(cmd, &c.Config, nil, c.check, c.run)

	f := cmd.Flags()
	f.IntVar(&c.shape.Authors, "authors", 100_000, "number of users who can post")
	f.IntVar(&c.shape.Posts, "posts", 200_000, "number of posts")
	f.IntSliceVar(&c.shape.Follows, "follows", []int{100, 600, 6000}, "numbers of authors that a viewer follows")
	f.IntVar(&c.shape.Viewers, "viewers", 50, "number of viewers for each number of follows")
	f.StringSliceVar(&c.idTypes, "id-types", []string{"integer", "string"}, "types of vertex IDs: integer, string")
	f.IntVar(&c.nodes, "nodes", 9, "nodes of the cluster, which has one shard for every three (0: no cluster)")
	f.IntVar(&c.callers, "callers", 16, "concurrent callers")
	f.IntVar(&c.rounds, "rounds", 7, "number of measurement rounds for each system under test")
	f.DurationVar(&c.duration, "duration", 400*time.Millisecond, "duration of each round")
	f.Lookup("pool").Usage = "connections to PostgreSQL (0: two for each core)"
	return cmd
}

func (c *timelineConfig) check() error {
	switch {
	case c.shape.Authors < 1 || c.shape.Posts < 1 || c.shape.Viewers < 1:
		return errors.New("--authors, --posts and --viewers must be positive")
	case c.callers < 1 || c.rounds < 1 || c.duration <= 0:
		return errors.New("--callers, --rounds and --duration must be positive")
	case c.nodes != 0 && (c.nodes < 6 || c.nodes%3 != 0):
		return fmt.Errorf("--nodes: %d nodes cannot divide the data (allowed: 0, 6, 9, 12 and so on)", c.nodes)
	case len(c.idTypes) == 0 || len(c.shape.Follows) == 0:
		return errors.New("--id-types and --follows need at least one value")
	}

	for _, idType := range c.idTypes {
		if idType != "integer" && idType != "string" {
			return fmt.Errorf("--id-types: unknown type %q (allowed: integer, string)", idType)
		}
	}
	for _, follows := range c.shape.Follows {
		if follows < 1 || follows > min(maxFollows, c.shape.Authors/2) {
			return fmt.Errorf("--follows: %d is out of range (allowed: 1 to %d, and at most half of --authors)",
				follows, maxFollows)
		}
	}
	return nil
}

func (c *timelineConfig) run(ctx context.Context, h *harness.Harness) error {
	// The benchmark shares the cores with the servers, so it should rarely collect garbage.
	defer debug.SetGCPercent(debug.SetGCPercent(400))

	// These settings shorten the creation of a cluster, and keep the scrub out of the rounds.
	if err := h.ConfigureLiana("cluster: {max_concurrent_moves: 16, scrub_interval: 0s}"); err != nil {
		return err
	}

	c.Mix = "timeline"
	data := c.NewTimelines(c.shape)

	var steps []harness.Step
	for _, idType := range c.idTypes {
		run := func(ctx context.Context) error { return c.runIDType(ctx, h, data, idType) }
		steps = append(steps, harness.Step{Name: idType + " IDs", Run: run})
	}
	return h.RunSteps(ctx, steps)
}

// runIDType loads the systems with one type of ID, and compares them for each number of follows.
func (c *timelineConfig) runIDType(
	ctx context.Context, h *harness.Harness, data *workload.Timelines, idType string,
) error {
	systems, err := c.start(ctx, h, idType == "string")
	if err != nil {
		return err
	}
	if err := loadTimelines(ctx, h, systems, data); err != nil {
		return err
	}

	for _, follows := range c.shape.Follows {
		viewers := newViewerGroup(data, follows)
		comparison := &harness.Comparison{
			Name: fmt.Sprintf("%d follows, %s IDs", follows, idType),
			Description: fmt.Sprintf("%d callers, %d viewers, %s posts by %s authors, %v per round", c.callers,
				c.shape.Viewers, report.Number(float64(c.shape.Posts)), report.Number(float64(c.shape.Authors)),
				c.duration),
			Unit:   "pages",
			Rounds: c.rounds,
			Load:   measure.Load{Duration: c.duration},
		}

		for _, s := range systems {
			entry, err := c.newEntry(ctx, h, comparison.Name, s, viewers)
			if err != nil {
				return fmt.Errorf("%s, %s: %w", comparison.Name, s.Name(), err)
			}
			comparison.Entries = append(comparison.Entries, entry)
		}

		if err := h.Compare(ctx, comparison); err != nil {
			return err
		}
		for _, cell := range h.Report.Loads[len(h.Report.Loads)-1].Cells {
			if cell.Errors > 0 {
				return fmt.Errorf("%s, %s: %s", comparison.Name, cell.Label, cell.FirstError)
			}
		}
	}
	return nil
}

// A timelineSystem is a system together with the ways in which it can read a timeline.
type timelineSystem struct {
	*harness.System
	queries []target.TimelineQuery
}

// start starts the systems with empty stores. PostgreSQL is the last, so that it is the divisor of its ratios.
func (c *timelineConfig) start(ctx context.Context, h *harness.Harness, uuids bool) ([]*timelineSystem, error) {
	suffix := ""
	if uuids {
		suffix = "-uuid"
	}

	node, err := h.Start(ctx, "liana"+suffix)
	if err != nil {
		return nil, err
	}
	systems := []*timelineSystem{{System: node}}

	if c.nodes > 0 {
		name := fmt.Sprintf("liana-divided-%d%s", c.nodes, suffix)
		dir, err := h.NewDir(name)
		if err != nil {
			return nil, err
		}

		options := c.Liana
		options.Shards = c.nodes / 3
		options.ReadReplicas = "0"
		options.UUIDs = uuids

		h.Progress.Logf("starting %s", name)
		cluster, err := target.StartCluster(ctx, name, dir, c.nodes, options)
		if err != nil {
			return nil, err
		}
		systems = append(systems, &timelineSystem{System: h.Register(cluster, dir)})
	}

	postgres, err := h.Start(ctx, "postgres"+suffix)
	if err != nil {
		return nil, err
	}
	err = postgres.Server.(target.Pooler).SetPoolSize(cmp.Or(c.PoolSize, 2*runtime.NumCPU()))
	return append(systems, &timelineSystem{System: postgres}), err
}

// loadTimelines loads all systems at the same time, and waits until they have finished their background work.
func loadTimelines(ctx context.Context, h *harness.Harness, systems []*timelineSystem, data *workload.Timelines) error {
	h.Progress.Logf("loading %s posts and %s follows", report.Number(float64(len(data.Posts))),
		report.Number(float64(len(data.Follows))))

	group, ctx := errgroup.WithContext(ctx)
	for _, s := range systems {
		group.Go(func() (err error) {
			loader, ok := s.Server.(target.TimelineLoader)
			if !ok {
				return fmt.Errorf("this build cannot read a timeline from %s; use bin/lianabench", s.Name())
			}

			if s.queries, err = loader.LoadTimelines(ctx, data); err != nil {
				return fmt.Errorf("load %s: %w", s.Name(), err)
			}
			if err := h.HideUsers(ctx, s.Server); err != nil {
				return err
			}

			measure.WaitIdle(s.PIDs(), time.Minute)
			h.Progress.Logf("loaded %s", s.Name())
			return nil
		})
	}
	return group.Wait()
}

// newEntry chooses the query of a system, and checks the page of every viewer. That also fills the caches.
func (c *timelineConfig) newEntry(
	ctx context.Context, h *harness.Harness, comparison string, s *timelineSystem, viewers viewerGroup,
) (*harness.Entry, error) {
	query, label := s.queries[0], s.Name()
	if len(s.queries) > 1 {
		var err error
		if query, err = c.cheapestQuery(ctx, h, comparison, s, viewers); err != nil {
			return nil, err
		}
		label += " (" + query.Name + ")"
	}

	// Each node of a cluster has its own caches, and the client spreads the calls among them.
	for range max(len(target.StorageNodes(s.Server)), 1) {
		if err := viewers.check(ctx, query); err != nil {
			return nil, err
		}
	}

	return &harness.Entry{
		Label:  label,
		System: s.System,
		Mix:    &workload.Mix{Name: c.Mix},
		Pool:   &harness.Pool{Workers: viewers.readers(query, c.callers)},
	}, nil
}
