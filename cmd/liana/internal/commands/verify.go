package commands

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
)

func addVerifyFlags(f *migrate.VerifyOptions, cmd *cobra.Command, env *cli.Env) {
	addYesFlag(cmd, env)
	flags := cmd.Flags()
	flags.BoolVar(&f.Full, "full", false, "compare every edge in the source and in Liana instead of a sample")

	flags.BoolVar(&f.Repair, "repair", false, "change Liana's edges to match the source")
	flags.BoolVar(&f.DryRun, "dry-run", false, "with --repair, show what would change without changing it")
	flags.BoolVar(&f.TrustSource, "trust-source", false,
		"with --repair, allow a repair that deletes over 1% of a type, or whose sample has no edge in Liana")
	flags.IntVar(&f.MaxRepairs, "max-repairs", migrate.MaxSuspects,
		"with --full --repair, repair nothing if more than this many edges differ")
	flags.StringVar(&f.SaveDir, "save-dir", "",
		"with --repair, directory for copies of deleted and overwritten edges (default: current directory)")

	flags.IntVar(&f.Samples, "samples", 1000, "number of random edges to compare; ignored with --full")
	flags.DurationVar(&f.Tolerance, "tolerance", time.Second,
		"maximum allowed difference between an edge's time in the source and in Liana")
	flags.StringVar(&f.Duplicates, "duplicates", "",
		"which row to compare if the source repeats an edge: first or last (default: first, but stop if in doubt)")
	flags.IntVar(&f.MaxListed, "limit", 100,
		"maximum number of differences to list; the reported total includes unlisted ones")
	cmd.MarkFlagsMutuallyExclusive("full", "samples")
}

const verifyHelp = `By default, random source edges are looked up in Liana. The edge counts of some of their
vertices are also compared, which can reveal edges that only Liana has.

--full compares every edge. It needs temporary disk space: 34 bytes plus the IDs and attributes
per edge and side. Times are compared if the source has them, and properties, labels and expiry if
they are mapped. A row that has expired is not missing.

Both sides may be written during the comparison. Each difference is rechecked three times, and
is reported only if it persists.

--repair adds, updates and deletes edges in Liana to match the source. Do not use it if edges
of the same type also come from another source. An edge that is "not found on recheck" is kept: its row
was just deleted, or has an integer ID with leading zeros (007), which cannot be looked up.

Nothing is repaired if more than --max-repairs edges differ after the recheck. If you raise that limit,
the edges are repaired in batches of 10,000. To continue an interrupted repair, run the same command again.

Before --repair deletes or overwrites edges, it saves them to a new CSV file in --save-dir
and prints the command that imports them again. --repair --dry-run changes nothing.

A table, --where condition or key pattern that matches nothing is an error, and nothing is repaired.
So is a repair that would delete more than 1% of a type's edges, or that finds none of a type's
sampled edges in Liana, unless you add --trust-source. A repair refuses to read a replica.
The source must have every table and key pattern that "liana import sources" lists for its edges.

Only the destination types in --to or in the Redis patterns are compared and repaired.
For a symmetric type, a row in either direction matches the edge. Edges of vertices that
are hidden, or are being hidden, unhidden or deleted, are neither compared nor repaired.

Exit codes: 0 no differences or all repaired, 1 differences remain, 2 the comparison failed.`

func newVerifyCommand(env *cli.Env) *cobra.Command {
	return newGroup("verify", "Compare Liana's data with MySQL, PostgreSQL or Redis",
		newVerifyTableCommand(env, "mysql"), newVerifyTableCommand(env, "postgres"), newVerifyRedisCommand(env))
}

func newVerifyTableCommand(env *cli.Env, scheme string) *cobra.Command {
	flags := new(struct {
		migrate.VerifyOptions
		migrate.TableOptions
	})
	cmd := &cobra.Command{
		Use:   scheme + " URL...",
		Short: "Compare Liana's edges or counters with a table",
		Long: "Compare Liana's edges or counters with a table. Specify the table as for \"liana import " + scheme +
			"\".\nCounters are compared only with --full, and are not repaired.\n\n" +
			verifyHelp +
			"\n\nRechecks look up single rows, so the table should have an index on the src or dst column." +
			"\nRows that do not satisfy --where count as absent, so --repair deletes their edges.",
		Example: fmt.Sprintf(
			`  liana verify %[1]s %[1]s://app@db.example/shop --table likes \
    --columns src=user_id,dst=note_id,time=created_at --edge-type like --from user --to note
  liana verify %[1]s %[1]s://app@db.example/shop --table likes --columns src=user_id,dst=note_id \
    --edge-type like --from user --to note --full -o json
  liana verify %[1]s %[1]s://app@db.example/shop --table notes --vertex-type note \
    --columns vertex_id=id,metric:views=view_count --full`, scheme),
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := flags.VerifyOptions.Validate(); err != nil {
				return err
			}
			if err := flags.TableOptions.Compile(time.Now()); err != nil {
				return err
			}
			if !flags.Full && flags.HasCounters() {
				return cli.Usagef("counters are not sampled: add --full to compare them")
			}

			table, err := migrate.OpenTable(cmd.Context(), scheme, args, &flags.TableOptions, env.Logf)
			if err != nil {
				return &cli.ExitError{Code: exitNotChecked, Err: err}
			}
			defer table.Close()
			return runVerify(cmd.Context(), env, table, flags.VerifyOptions)
		},
	}

	addVerifyFlags(&flags.VerifyOptions, cmd, env)
	addCounterTableFlags(&flags.TableOptions, cmd)
	addAssumePrimaryFlag(&flags.TableOptions, cmd)
	return cmd
}

func newVerifyRedisCommand(env *cli.Env) *cobra.Command {
	flags := new(struct {
		migrate.VerifyOptions
		migrate.RedisOptions
	})
	cmd := &cobra.Command{
		Use:   "redis URL",
		Short: "Compare Liana's edges and counters with Redis",
		Long: "Compare Liana's edges and counters with Redis. Specify the keys as for \"liana import redis\".\n" +
			"Counters are compared only with --full.\n\n" +
			verifyHelp,
		Example: `  liana verify redis redis://cache.example:6379/0 --set 'likes:{user}=user:like:note'
  liana verify redis redis://cache.example:6379/0 --zset 'likers:{note}=user:like:note' \
    --counter 'views:{note}=note:views' --full
  liana verify redis redis://cache.example:6379/0 --set 'likes:{user}=user:like:note' --full --repair --dry-run`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := flags.VerifyOptions.Validate(); err != nil {
				return err
			}
			if err := flags.RedisOptions.Compile(time.Now()); err != nil {
				return err
			}
			if !flags.Full && !flags.HasEdges() {
				return cli.Usagef("counters are not sampled: add --full to compare them")
			}
			if !flags.Full && flags.HasCounters() {
				env.Logf("warning: counters are not sampled: add --full to compare them")
			}

			keys, err := migrate.OpenRedis(cmd.Context(), args[0], &flags.RedisOptions, env.Logf)
			if err != nil {
				return &cli.ExitError{Code: exitNotChecked, Err: err}
			}
			defer keys.Close()
			return runVerify(cmd.Context(), env, keys, flags.VerifyOptions)
		},
	}

	addVerifyFlags(&flags.VerifyOptions, cmd, env)
	addRedisFlags(&flags.RedisOptions, cmd)
	return cmd
}

func runVerify(ctx context.Context, env *cli.Env, source migrate.LiveSource, opts migrate.VerifyOptions) error {
	// Ask before the comparison, because its results would become stale while the user decides.
	if opts.Repair && !opts.DryRun {
		action := fmt.Sprintf("delete or overwrite the edges in the cluster at %s that differ from the source",
			env.Conn.Addr)
		if err := env.Confirm(ctx, action); err != nil {
			return &cli.ExitError{Code: exitNotChecked, Err: err}
		}
	}

	report, err := migrate.Verify(ctx, source, migrationTarget(env), opts, env.Console)
	if err != nil {
		return &cli.ExitError{Code: exitNotChecked, Err: err}
	}

	if err := env.Out.Value(report, func(w io.Writer) { printVerifyReport(w, report) }); err != nil {
		return err
	}
	if report.DifferenceCount > 0 {
		return &cli.ExitError{Code: exitFaults}
	}
	return nil
}

func printVerifyReport(w io.Writer, v migrate.Report) {
	if len(v.Differences) > 0 {
		fmt.Fprintln(w, "DIFFERENCE\tITEM\tSOURCE\tLIANA")
		for _, d := range v.Differences {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", d.Kind, d.Item, d.Source, d.Liana)
		}
	}

	scope := cli.Plural(v.SourceEdges, "sampled source edge")
	if v.Full {
		scope = cli.Plural(v.SourceEdges, "source edge") + " with " + cli.Plural(v.LianaEdges, "Liana edge")
	}
	fmt.Fprintf(w, "compared %s", scope)
	if v.Counts > 0 {
		fmt.Fprintf(w, ", %s", cli.Plural(v.Counts, "edge count"))
	}
	if v.Counters > 0 {
		fmt.Fprintf(w, ", %s", cli.Plural(v.Counters, "counter"))
	}

	fmt.Fprint(w, ": ")
	if found := v.DifferenceCount + v.Repaired; found == 0 {
		fmt.Fprint(w, "no differences")
	} else {
		fmt.Fprint(w, cli.Plural(found, "difference"))
	}
	if v.Resolved > 0 {
		fmt.Fprintf(w, " (%d resolved on recheck)", v.Resolved)
	}
	if v.Repaired > 0 {
		fmt.Fprintf(w, ", %d repaired, %d left", v.Repaired, v.DifferenceCount)
	}
	if v.Rejected > 0 {
		fmt.Fprintf(w, "; %s", cli.Plural(v.Rejected, "invalid source row"))
	}
	fmt.Fprintln(w)

	if v.Lost > 0 {
		fmt.Fprintf(w, "not repaired: %s that Liana wrote or deleted at the same or a later time than the source\n",
			cli.Plural(v.Lost, "edge"))
	}
	if v.Skipped > 0 {
		fmt.Fprintf(w, "not compared: %s of vertices that are hidden, or are being hidden, unhidden or deleted\n",
			cli.Plural(v.Skipped, "edge"))
	}
	if v.SkippedCounts > 0 {
		fmt.Fprintf(w, "not compared: %s of lists with more than %d edges; use --full\n",
			cli.Plural(v.SkippedCounts, "count"), migrate.MaxNeighbors)
	}
	if p := v.Plan; p != nil {
		fmt.Fprintf(w, "dry run: --repair would add %d, update %d and delete %s\n",
			p.Add, p.Update, cli.Plural(p.Delete, "edge"))
	}
}
