package data

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/cmd/liana/internal/load"
)

// demoResult describes the loaded data, and the vertices used in the suggested commands.
type demoResult struct {
	Likes       int     `json:"likes"`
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
		Short: "Load 100,000 sample likes",
		Long: `Load generated sample data and suggest commands to try. The data has a realistic distribution:
100,000 likes from 16,554 users on 10,506 notes over six months of 2013. The same seed always
generates the same likes.`,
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
			source := &demoSource{likes: GenerateLikes(flags.seed, flags.likes), batch: flags.BatchSize}
			opts := load.Options{
				Client:   env.Graph(),
				Source:   source,
				Wait:     wait,
				InFlight: flags.InFlight,
			}
			return runDemo(cmd.Context(), env, opts, source.likes)
		},
	}

	cmdutil.AddBatchFlags(&flags.BatchOptions, cmd)
	flags.AckFlag.Register(cmd)
	cmd.Flags().Uint64Var(&flags.seed, "seed", 1, "random seed")
	cmd.Flags().IntVar(&flags.likes, "likes", DemoLikes, "number of likes to load, oldest first")
	return cmd
}

func runDemo(ctx context.Context, env *cli.Env, opts load.Options, likes []DemoLike) error {
	// Fail quickly if the server is unreachable or its schema has no "like" edge type.
	if err := load.CheckEdgeType(ctx, opts.Client, "user", "like", "note"); err != nil {
		return err
	}

	result := pickDemoVertices(likes)
	bar := env.NewProgress("likes")
	opts.OnBatch = func(b *load.Batch, s load.Result) error {
		result.Created += s.Created
		result.Existing += s.Existing
		if len(s.Rejected) > 0 {
			return fmt.Errorf("the server rejected a like: %s", s.Rejected[0].Reason)
		}
		bar.Update(result.Created+result.Existing, b.Fraction)
		return nil
	}

	start := time.Now()
	err := load.Run(ctx, opts)
	bar.Clear()
	if err != nil {
		return err
	}

	result.Seconds = time.Since(start).Seconds()
	return env.Out.Value(result, func(w io.Writer) { printDemoSuggestions(env, w, result) })
}

// pickDemoVertices finds the user with the most likes given, the note with the most
// received, and one liker of that note.
func pickDemoVertices(likes []DemoLike) *demoResult {
	users := make(map[uint64]int)
	notes := make(map[uint64]int)
	var user, note, liker uint64
	for _, like := range likes {
		users[like.User]++
		notes[like.Note]++
		if users[like.User] > users[user] {
			user = like.User
		}
		if notes[like.Note] > notes[note] {
			note = like.Note
		}
	}

	for _, like := range likes {
		if like.Note == note {
			liker = like.User
		}
	}

	return &demoResult{
		Likes:       len(likes),
		BusiestUser: fmt.Sprintf("user:%d", user),
		BusiestNote: fmt.Sprintf("note:%d", note),
		Liker:       fmt.Sprintf("user:%d", liker),
	}
}

func printDemoSuggestions(env *cli.Env, w io.Writer, r *demoResult) {
	addr := ""
	if env.Conn.Addr != cli.DefaultAddr {
		addr = " --addr " + env.Conn.Addr
	}

	fmt.Fprintf(w, "Loaded %d likes in %.1f s (created %d, existing %d). Try:\n\n",
		r.Likes, r.Seconds, r.Created, r.Existing)
	for _, command := range []string{
		"vertex get " + r.BusiestNote,
		"edge list " + r.BusiestNote + " liked_by --limit 5",
		"edge list " + r.BusiestUser + " like --oldest --limit 5",
		"edge has " + r.Liker + " like " + r.BusiestNote,
		"edge count " + r.BusiestNote + " liked_by --since 2013-06-01 --until 2013-07-01",
		"edge add user:1000000 like " + r.BusiestNote,
		"counter incr " + r.BusiestNote + " views",
		"check",
	} {
		fmt.Fprintf(w, "  liana%s %s\n", addr, command)
	}
}
