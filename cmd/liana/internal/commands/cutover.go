package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const cutoverHelp = `End the migration of edges. Specify the source as for "liana verify".

First pause the application's writes, and wait until the follower's lag is 0. An application that
writes to both databases does not have to pause.

The command makes the cluster refuse every follower, repair and database import of these edges,
including those that are already running. It then compares all edges, which takes as long as
"liana verify --full". If it exits with code 0, let the application write only to Liana.

If an edge differs, the cutover is canceled. Then keep using the old database, and restart its followers.`

func newCutoverCommand(env *cli.Env) *cobra.Command {
	return newGroup("cutover", "End a migration, so that the old database can no longer change Liana's edges",
		newCutoverTableCommand(env, "mysql"), newCutoverTableCommand(env, "postgres"), newCutoverRedisCommand(env),
		newCutoverStatusCommand(env), newCutoverRevertCommand(env))
}

var errCutoverOfCounters = cli.Usagef("a cutover applies only to edges; remove the counters from the flags")

func newCutoverTableCommand(env *cli.Env, scheme string) *cobra.Command {
	flags := new(migrate.TableOptions)
	cmd := &cobra.Command{
		Use:   scheme + " URL...",
		Short: "Prove that Liana has the edges of a table, and refuse further changes from it",
		Example: fmt.Sprintf(`  liana cutover %[1]s %[1]s://app@db.example/shop --table likes \
    --columns src=user_id,dst=note_id,time=created_at --edge-type like --from user --to note`, scheme),
		Args: cobra.MinimumNArgs(1),
	}

	addTableFlags(flags, cmd)
	addAssumePrimaryFlag(flags, cmd)

	configureCutover(env, cmd, func(ctx context.Context, urls []string) (migrate.LiveSource, error) {
		if err := flags.Compile(time.Now()); err != nil {
			return nil, err
		}
		if flags.HasCounters() {
			return nil, errCutoverOfCounters
		}
		return migrate.OpenTable(ctx, scheme, urls, flags, env.Logf)
	})
	return cmd
}

func newCutoverRedisCommand(env *cli.Env) *cobra.Command {
	flags := new(migrate.RedisOptions)
	cmd := &cobra.Command{
		Use:     "redis URL",
		Short:   "Prove that Liana has the edges of Redis keys, and refuse further changes from them",
		Example: `  liana cutover redis redis://cache.example:6379/0 --set 'likes:{user}=user:like:note'`,
		Args:    cobra.ExactArgs(1),
	}

	addRedisFlags(flags, cmd)
	configureCutover(env, cmd, func(ctx context.Context, urls []string) (migrate.LiveSource, error) {
		if err := flags.Compile(time.Now()); err != nil {
			return nil, err
		}
		if flags.HasCounters() {
			return nil, errCutoverOfCounters
		}
		return migrate.OpenRedis(ctx, urls[0], flags, env.Logf)
	})
	return cmd
}

// configureCutover adds what the cutovers from all kinds of sources have in common.
func configureCutover(
	env *cli.Env, cmd *cobra.Command, open func(context.Context, []string) (migrate.LiveSource, error),
) {
	var opts migrate.CutoverOptions
	flags := cmd.Flags()
	flags.DurationVar(&opts.Settle, "settle", 2*time.Second,
		"time before the comparison, in which an application that has not paused causes differences")
	flags.DurationVar(&opts.Tolerance, "tolerance", time.Second,
		"maximum allowed difference between an edge's time in the source and in Liana")
	flags.StringVar(&opts.Duplicates, "duplicates", "first",
		"which row to compare if the source repeats an edge: first or last")
	flags.StringVar(&opts.Policy, "policy", "stop",
		"what to do with an invalid row: stop (cancel the cutover) or skip (accept that Liana lacks it)")

	cmd.Long = cutoverHelp
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := opts.Validate(); err != nil {
			return err
		}

		start := time.Now()
		source, err := open(cmd.Context(), args)
		if err != nil {
			return err
		}
		defer source.Close()

		report, err := migrate.Cutover(cmd.Context(), source, migrationTarget(env), opts, env.Console)
		if report == nil {
			return err
		}

		return cmp.Or(err, env.Out.Value(report, func(w io.Writer) {
			printVerifyReport(w, *report)
			if err == nil {
				fmt.Fprintf(w, "the cutover is complete after %.1fs; let the application write to Liana\n",
					time.Since(start).Seconds())
			}
		}))
	}
}

func newCutoverStatusCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:     "status",
		Short:   "List the edge types that refuse changes from their old database",
		Example: "  liana cutover status",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := env.Admin().GetSchema(cmd.Context(), new(lianav1.GetSchemaRequest))
			if err != nil {
				return err
			}

			list := []cli.ProtoJSON[*lianav1.Cutover]{}
			for _, c := range resp.GetCutovers() {
				list = append(list, cli.ProtoJSON[*lianav1.Cutover]{Msg: c})
			}
			return env.Out.Value(map[string]any{"cutovers": list}, func(w io.Writer) {
				printCutovers(w, resp.GetCutovers())
			})
		},
	}
}

func printCutovers(w io.Writer, cutovers []*lianav1.Cutover) {
	if len(cutovers) == 0 {
		fmt.Fprintln(w, "no edge type has been cut over")
		return
	}
	fmt.Fprintln(w, "TYPE\tTO\tSTATE\tSINCE")
	for _, c := range cutovers {
		state := "incomplete"
		if c.Complete {
			state = "complete"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", c.Type, c.DstType, state, cli.FormatTime(c.Time))
	}
}

func newCutoverRevertCommand(env *cli.Env) *cobra.Command {
	req := &lianav1.SetCutoverRequest{Step: lianav1.CutoverStep_CUTOVER_REVERT}
	cmd := &cobra.Command{
		Use:   "revert TYPE",
		Short: "Let the old database change the edges of a type again",
		Long: `Accept followers, repairs and database imports of an edge type again.

They delete the edges that the old database lacks, including those that the application has written
since the cutover. First bring that database up to date, and check it with "liana verify --full".
The command asks for confirmation, so a script must add --yes.`,
		Example: "  liana cutover revert like --to note --yes",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			req.Type = args[0]
			action := fmt.Sprintf("let followers and repairs delete the %s edges that the old database lacks", req.Type)
			if err := env.RequireConfirmation(cmd.Context(), action); err != nil {
				return err
			}
			return printCall(cmd.Context(), env, env.Admin().SetCutover, req,
				func(w io.Writer, _ *lianav1.SetCutoverResponse) {
					fmt.Fprintln(w, "followers, imports and repairs are accepted again")
				})
		},
	}
	cmd.Flags().StringSliceVar(&req.DstTypes, "to", nil, "destination types, such as note,comment (default: all)")
	addYesFlag(cmd, env)
	return cmd
}
