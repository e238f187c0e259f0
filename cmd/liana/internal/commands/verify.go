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

func addVerifyFlags(f *migrate.VerifyOptions, cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&f.Full, "full", false, "compare every edge, both ways, instead of samples")
	flags.BoolVar(&f.Repair, "repair", false, "change the edges of Liana that still differ to what the source has")
	flags.BoolVar(&f.DryRun, "dry-run", false, "with --repair: show what would change, and change nothing")
	flags.StringVar(&f.SaveDir, "save-dir", "", "with --repair: directory in which edges are saved before they are deleted or overwritten (default: the current one)")
	flags.IntVar(&f.Samples, "samples", 1000, "how many edges are drawn without --full")
	flags.DurationVar(&f.Tolerance, "tolerance", time.Second, "by how much times may differ")
	flags.StringVar(&f.Duplicates, "duplicates", "first", "of several rows of one edge, the one that counts: first, or last")
	flags.IntVar(&f.MaxListed, "limit", 100, "differences to show; all are counted")
	cmd.MarkFlagsMutuallyExclusive("full", "samples")
}

const verifyHelp = `Without --full, edges at random places are looked up in Liana, and for some of their
vertices the numbers of edges are compared, which also shows edges that only Liana has.

With --full everything is read from both sides, sorted in files of a temporary directory
(48 bytes an edge and side), and merged: edges that only one side has, and times that
differ by more than --tolerance. Times that the source does not know are not compared,
nor are properties unless --columns names some.

Both sides may be written meanwhile: what differs is looked at again, three times, and
only what still differs is told. With --repair Liana is then made to agree: edges that only
it has are deleted, missing ones are added, others get the time of the source. Edges that
the source had and that are not found there again are told, and stay: their rows were just
deleted, or have ids with leading zeros (007), which cannot be looked up. The source speaks
for all edges of the type: do not repair where some came from elsewhere. Where more than
10,000 differ, nothing is repaired.

Before --repair deletes or overwrites edges, it saves them to a new CSV file in --save-dir
and prints the command that imports them again. --repair --dry-run changes nothing.

For a symmetric type, a row in either direction stands for the edge. Edges of vertices that
are hidden, or are being hidden, restored or deleted, are neither compared nor repaired.

Exit codes: 0 no difference, 1 differences found, 2 could not compare.`

func newVerifyCommand(env *cli.Env) *cobra.Command {
	return newGroup("verify", "Compare a database or a Redis with Liana",
		newVerifyTableCommand(env, "mysql"), newVerifyTableCommand(env, "postgres"), newVerifyRedisCommand(env))
}

func newVerifyTableCommand(env *cli.Env, scheme string) *cobra.Command {
	flags := new(struct {
		migrate.VerifyOptions
		migrate.TableOptions
	})
	cmd := &cobra.Command{
		Use:   scheme + " URL",
		Short: "Compare a table with the edges of Liana",
		Long: "Compare a table with the edges of Liana. The table is told as in \"import " + scheme + "\".\n\n" + verifyHelp +
			"\n\nLooking again asks the table for single edges: an index that begins with the column of src\nor dst makes that quick.",
		Example: fmt.Sprintf(`  liana verify %s %s://app@db.example/shop --table likes --columns src=user_id,dst=note_id,time=created_at --type like --from user --to note
  liana verify %s %s://app@db.example/shop --table likes --columns src=user_id,dst=note_id --type like --from user --to note --full -o json`,
			scheme, scheme, scheme, scheme),
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := flags.VerifyOptions.Validate(); err != nil {
				return err
			}
			if err := flags.TableOptions.Compile(time.Now()); err != nil {
				return err
			}
			table, err := migrate.OpenTable(cmd.Context(), scheme, args[0], &flags.TableOptions, env.Logf)
			if err != nil {
				return &cli.ExitError{Code: exitNotChecked, Err: err}
			}
			defer table.Close()
			return runVerify(cmd.Context(), env, table, flags.VerifyOptions)
		},
	}
	addVerifyFlags(&flags.VerifyOptions, cmd)
	addTableFlags(&flags.TableOptions, cmd)
	return cmd
}

func newVerifyRedisCommand(env *cli.Env) *cobra.Command {
	flags := new(struct {
		migrate.VerifyOptions
		migrate.RedisOptions
	})
	cmd := &cobra.Command{
		Use:   "redis URL",
		Short: "Compare keys of a Redis with the edges and counters of Liana",
		Long: "Compare keys of a Redis with the edges and counters of Liana. The keys are told as in\n\"import redis\". Counters are all compared, with --full.\n\n" +
			verifyHelp,
		Example: `  liana verify redis redis://cache.example:6379/0 --set 'likes:{user}=user:like:note'
  liana verify redis redis://cache.example:6379/0 --zset 'likers:{note}=user:like:note' --counter 'views:{note}=note:views' --full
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
	addVerifyFlags(&flags.VerifyOptions, cmd)
	addRedisFlags(&flags.RedisOptions, cmd)
	return cmd
}

func runVerify(ctx context.Context, env *cli.Env, source migrate.LiveSource, opts migrate.VerifyOptions) error {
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
		fmt.Fprintln(w, "DIFFERENCE\tWHAT\tSOURCE\tLIANA")
		for _, d := range v.Differences {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", d.Kind, d.Item, d.Source, d.Liana)
		}
	}
	how := "edges drawn from the source"
	if v.Full {
		how = fmt.Sprintf("edges of the source with %d of Liana", v.LianaEdges)
	}
	fmt.Fprintf(w, "compared %d %s", v.SourceEdges, how)
	if v.Counts > 0 {
		fmt.Fprintf(w, ", %d counts", v.Counts)
	}
	if v.Counters > 0 {
		fmt.Fprintf(w, ", %d counters", v.Counters)
	}
	fmt.Fprint(w, ": ")
	if v.DifferenceCount == 0 {
		fmt.Fprint(w, "no difference")
	} else {
		fmt.Fprintf(w, "%d differences", v.DifferenceCount)
	}
	if v.Resolved > 0 {
		fmt.Fprintf(w, " (%d more were gone when looked at again)", v.Resolved)
	}
	if v.Repaired > 0 {
		fmt.Fprintf(w, ", %d repaired", v.Repaired)
	}
	if v.Rejected > 0 {
		fmt.Fprintf(w, "; %d rows of the source are no edges", v.Rejected)
	}
	fmt.Fprintln(w)
	if v.Skipped > 0 {
		fmt.Fprintf(w, "not compared: %d edges of vertices that are hidden, or are being hidden, restored or deleted\n", v.Skipped)
	}
	if v.SkippedCounts > 0 {
		fmt.Fprintf(w, "not compared: %d counts of lists with more than %d edges; use --full\n", v.SkippedCounts, migrate.MaxNeighbors)
	}
	if p := v.Plan; p != nil {
		fmt.Fprintf(w, "dry run: --repair would add %d, update %d and delete %d edges\n", p.Add, p.Update, p.Delete)
	}
}
