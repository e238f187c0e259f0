package scenario

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

const rankingsYAML = "rankings: [{name: day, count: liked_by, window: 24h}, {name: all_time, count: liked_by}]\n"

func newRankingsCommand() *cobra.Command {
	c := runConfig{mixes: []string{"write"}}
	cmd := &cobra.Command{
		Use:   "rankings",
		Short: "Measure what rankings cost writes, and compare a top 100 with a page of 100 edges",
		Long: `Start two nodes with the same likes, and add a 24-hour and an all-time ranking to
one of them. Compare their write throughput, and then the latency of reads. The
loaded likes are old, so the 24-hour ranking counts only the likes of this run.`,
	}
	bind(cmd, &c.Config, nil, c.check, c.runRankings)
	f := cmd.Flags()
	f.IntVar(&c.likes, "likes", 10_000_000, "number of likes to bulk load first")
	f.StringVar(&c.StoreDir, "store-dir", "", storeDirUsage)
	f.IntVar(&c.callers, "callers", 64, "concurrent writers")
	f.IntVar(&c.batch, "batch", 1, "number of likes per call")
	f.IntVar(&c.rounds, "rounds", 3, "number of measurement rounds")
	f.DurationVar(&c.duration, "duration", 10*time.Second, "duration of a round of writes; reads take a fifth")
	return cmd
}

// fixedCall is a measure.Worker that repeats one call.
type fixedCall func(context.Context) error

func (fixedCall) Prepare() {}

func (f fixedCall) Run(ctx context.Context) (measure.Outcome, error) {
	return measure.Outcome{Units: 1}, f(ctx)
}

func (c *runConfig) runRankings(ctx context.Context, h *harness.Harness, ids workload.IDs) error {
	c.setDefaultSizes()
	mix, err := workload.NewMix(c.mixes[0], c.Seed, c.users, c.notes, ids)
	if err != nil {
		return err
	}

	writes := &harness.Comparison{
		Name:        "write",
		Description: c.description(c.callers, c.batch),
		Unit:        "likes",
		Rounds:      c.rounds,
		Load:        measure.Load{Warmup: c.duration / 10, Duration: c.duration},
	}
	for _, name := range []string{"liana+rankings", "liana"} {
		e := &harness.Entry{Label: name, Mix: mix, Callers: c.callers, BatchSize: c.batch}
		if e.System, err = h.StartLoaded(ctx, name, datasetOf(mix), false); err != nil {
			return err
		}
		writes.Entries = append(writes.Entries, e)
	}

	ranked := writes.Entries[0].System
	session, err := ranked.Session(ctx)
	if err != nil {
		return err
	}

	top := func(name string) fixedCall {
		graph := pb.NewGraphClient(target.LianaConn(ranked.Server))
		req := &pb.GetRankingRequest{Name: name, Limit: 100}
		return func(ctx context.Context) error {
			_, err := graph.GetRanking(ctx, req)
			return err
		}
	}

	admin := pb.NewAdminClient(target.LianaConn(ranked.Server))
	start := time.Now()
	schema, err := admin.GetSchema(ctx, &pb.GetSchemaRequest{})
	if err == nil {
		_, err = admin.PutSchema(ctx, &pb.PutSchemaRequest{Yaml: schema.GetYaml() + rankingsYAML})
	}
	for _, name := range []string{"day", "all_time"} {
		if err == nil {
			err = target.Poll(ctx, 10*time.Millisecond, time.Hour, top(name))
		}
	}
	if err != nil {
		return fmt.Errorf("add the rankings: %w", err)
	}
	h.Record("computing both rankings", "s", time.Since(start).Seconds())

	if err := h.Compare(ctx, writes); err != nil {
		return err
	}

	entry := func(label string, call fixedCall) *harness.Entry {
		return &harness.Entry{Label: label, System: ranked, Pool: &harness.Pool{Workers: []measure.Worker{call}}}
	}
	var page []target.Neighbor
	popular := target.List{Vertex: ids.Space(c.notes).ID(0), In: true}
	return h.Compare(ctx, &harness.Comparison{
		Name:        "read",
		Description: "1 caller",
		Unit:        "calls",
		Rounds:      c.rounds,
		Load:        measure.Load{Duration: c.duration / 5},
		Entries: []*harness.Entry{entry("page of 100 edges", func(ctx context.Context) (err error) {
			page, err = session.ListNewest(ctx, popular, 0, 100, page[:0])
			return err
		}), entry("top 100, 24 hours", top("day")), entry("top 100, all time", top("all_time"))},
	})
}
