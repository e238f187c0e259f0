package data

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/shellword"
)

// demoResult describes the loaded data, and the vertices used in the suggested commands.
type demoResult struct {
	Likes int `json:"likes"`
	// Created and Existing count the edges of all types.
	Created     uint64  `json:"created"`
	Existing    uint64  `json:"existing"`
	Seconds     float64 `json:"seconds"`
	BusiestUser string  `json:"busiest_user"`
	BusiestNote string  `json:"busiest_note"`
	// Liker is a user who likes BusiestNote.
	Liker string `json:"liker"`
}

// NewDemoCommand returns the command "liana demo".
func NewDemoCommand(env *cli.Env) *cobra.Command {
	flags := new(struct {
		load.BatchOptions
		cmdutil.AckFlag
		seed  uint64
		likes int
	})
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Load 100,000 sample likes, with authors, follows and views",
		Long: `Load generated sample data and suggest commands to try. The data has a realistic distribution:
100,000 likes from 16,554 users on 10,506 notes over the last 60 days, with authors, follows,
favorites and views. A second run with the same flags adds nothing.

The command first extends the default schema with rankings, with views by day, and with the views of
each author. It needs the admin role, and refuses a cluster that has a schema or data of its own.`,
		Example: `  liana demo
  liana demo --likes 1000 --seed 7`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := flags.Validate(); err != nil {
				return err
			}
			if flags.likes < 1 || flags.likes > DemoLikes {
				return cli.Usagef("--likes: want 1 to %d, got %d", DemoLikes, flags.likes)
			}
			wait, err := flags.Wait()
			if err != nil {
				return err
			}

			env.UseBulkMode()
			data := newDemoData(flags.seed, GenerateLikes(flags.seed, flags.likes, time.Now()))
			opts := load.Options{Client: env.Graph(), Wait: wait, InFlight: flags.InFlight}
			return runDemo(cmd.Context(), env, opts, flags.BatchSize, data)
		},
	}

	cmdutil.AddBatchFlags(&flags.BatchOptions, cmd)
	flags.AckFlag.Register(cmd)
	cmd.Flags().Uint64Var(&flags.seed, "seed", 1, "random seed")
	cmd.Flags().IntVar(&flags.likes, "likes", DemoLikes, "number of likes to load")
	return cmd
}

func runDemo(ctx context.Context, env *cli.Env, opts load.Options, batchSize int, data *demoData) error {
	if err := prepareDemoCluster(ctx, env, data); err != nil {
		return err
	}

	result := &demoResult{
		Likes:       len(data.likes),
		BusiestUser: fmt.Sprintf("user:%d", data.busiestUser),
		BusiestNote: fmt.Sprintf("note:%d", data.busiestNote),
		Liker:       fmt.Sprintf("user:%d", data.liker),
	}

	start := time.Now()
	opts.Source = &demoSource{edges: slices.Concat(data.likes, data.otherEdges), batch: batchSize}
	if err := loadDemoEdges(ctx, env, opts, result); err != nil {
		return err
	}
	if err := loadDemoCounters(ctx, env, data.increments, batchSize); err != nil {
		return err
	}

	result.Seconds = time.Since(start).Seconds()
	return env.Out.Value(result, func(w io.Writer) { printDemoSuggestions(env, w, result) })
}

func loadDemoEdges(ctx context.Context, env *cli.Env, opts load.Options, result *demoResult) error {
	bar := env.NewProgress("edges")
	defer bar.Clear()

	opts.OnBatch = func(b *load.Batch, s load.Result) error {
		result.Created += s.Created
		result.Existing += s.Existing
		if len(s.Rejected) > 0 {
			return fmt.Errorf("the server rejected an edge: %s", s.Rejected[0].Reason)
		}
		bar.Update(result.Created+result.Existing, b.Fraction)
		return nil
	}
	return load.Run(ctx, opts)
}

func loadDemoCounters(ctx context.Context, env *cli.Env, increments []*lianav1.Increment, batchSize int) error {
	bar := env.NewProgress("counters")
	defer bar.Clear()

	sent := 0
	for batch := range slices.Chunk(increments, batchSize) {
		resp, err := env.Counters().BatchIncrBy(ctx,
			&lianav1.BatchIncrByRequest{Increments: batch, Cause: lianav1.Cause_IMPORT})
		if err != nil {
			return err
		}
		for _, failure := range resp.GetErrors() {
			if failure.GetReason() != "CONDITION_FAILED" { // An earlier run has left the receipt.
				return fmt.Errorf("the server rejected an increment: %s", failure.GetMessage())
			}
		}

		sent += len(batch)
		bar.Update(uint64(sent), float64(sent)/float64(len(increments)))
	}
	return nil
}

func printDemoSuggestions(env *cli.Env, w io.Writer, r *demoResult) {
	addr := ""
	if env.Conn.Addr != cli.DefaultAddr {
		addr = " --addr " + shellword.Quote(env.Conn.Addr)
	}

	commands := []string{
		"vertex get " + r.BusiestNote,
		"edge list " + r.BusiestNote + " liked_by --limit 5",
		"edge list " + r.BusiestUser + " like --oldest --limit 5",
		"edge has " + r.Liker + " like " + r.BusiestNote,
		"edge count " + r.BusiestNote + " liked_by --since -7d",
		"edge add user:1000000 like " + r.BusiestNote,
		"counter incr " + r.BusiestNote + " views",
		"counter get " + r.BusiestNote + " views --since -7d --by-period",
		"vertex get " + r.BusiestUser,
		"ranking get most_viewed --limit 5",
		"check",
	}

	fmt.Fprintf(w, "Loaded %d likes with authors, follows and views in %.1f s (edges: created %d, existing %d). "+
		"Try:\n\n", r.Likes, r.Seconds, r.Created, r.Existing)
	for _, command := range commands {
		fmt.Fprintf(w, "  liana%s %s\n", addr, command)
	}
	fmt.Fprintln(w, "\nRankings and totals can take 10 seconds to show the new data.")
}
