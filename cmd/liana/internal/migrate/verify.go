package migrate

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/cutover"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/migrationfile"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/verify"
)

// AddVerifyFlags adds the flags of "liana migrate verify".
func AddVerifyFlags(f *verify.Options, cmd *cobra.Command, env *cli.Env) {
	cmdutil.AddYesFlag(cmd, env)
	flags := cmd.Flags()
	flags.BoolVar(&f.Full, "full", false, "compare every edge in the source and in Liana instead of a sample")

	flags.BoolVar(&f.Repair, "repair", false, "change Liana's edges to match the source")
	flags.BoolVar(&f.DryRun, "dry-run", false, "with --repair, show what would change without changing it")
	flags.BoolVar(&f.TrustSource, "trust-source", false,
		"with --repair, allow a repair that deletes or overwrites over 1% of a type, "+
			"or whose sample has no edge in Liana")
	flags.BoolVar(&f.RestoreErased, "restore-erased", false,
		"bring back vertices that have been deleted, with their edges")
	flags.StringVar(&f.SaveDir, "save-dir", "",
		"with --repair, directory for copies of deleted and overwritten edges (default: current directory)")

	flags.IntVar(&f.Samples, "samples", 1000, "number of random edges to compare; ignored with --full")
	flags.DurationVar(&f.Tolerance, "tolerance", time.Second,
		"maximum allowed difference between an edge's time in the source and in Liana")
	flags.IntVar(&f.MaxListed, "show", 100,
		"maximum number of differences to list; the reported total includes unlisted ones")
	cmd.MarkFlagsMutuallyExclusive("full", "samples")
}

const verifyHelp = `Compare each source in turn. See "liana migrate --help" for the file.

By default, random source edges are looked up in Liana. The edge counts of some of their
vertices are also compared, which can reveal edges that only Liana has. Counters are not sampled, but
all of them are compared.

--full compares every edge. It needs the admin role, and temporary disk
space: 34 bytes plus the IDs and attributes per edge and side. Times are compared if the source has
them, and properties, labels and expiry if they are mapped. A row that has expired is not missing.

--full also has the source count its rows, or its keys in Redis, and so does a comparison of
counters. The comparison fails if it has read fewer. While the source changes, it tolerates a
shortfall of 1%, or of 100 rows.

Both sides may be written during the comparison. Each difference is rechecked three times, and
is reported only if it persists.

--repair adds, updates and deletes edges in Liana to match the source. It is safe beside an
application that writes each edge to the source and then to Liana. Do not use it if edges of the
same type also come from elsewhere. To continue an interrupted repair, run the same command again.

A row whose vertex has been deleted is reported instead of repaired, unless it is newer than the
deletion or you add --restore-erased.

Before --repair deletes or overwrites edges, it saves them to a new CSV file in --save-dir,
and prints the command that imports them again. --repair --dry-run changes nothing.

A table, condition or key pattern that matches nothing is an error, and nothing is repaired.
So is a repair that would delete or overwrite more than 1% of a type's edges, or that finds none of
a type's sampled edges in Liana, unless you add --trust-source. A repair refuses to read a replica.

Only the destination types that the source names are compared and repaired.
For a symmetric type, a row in either direction matches the edge. Only --full compares the edges of
hidden vertices, and they are neither rechecked nor repaired.

Exit codes: 0 no differences or all repaired, 1 differences remain, 2 the comparison failed,
3 no differences, but some items could not be compared, such as invalid rows or hidden edges.`

func newMigrateVerifyCommand(env *cli.Env) *cobra.Command {
	var opts verify.Options
	cmd := &cobra.Command{
		Use:   "verify FILE [SOURCE...]",
		Short: "Compare Liana's data with the sources of a migration file, and repair it",
		Long:  verifyHelp,
		Example: `  liana migrate verify migration.yaml
  liana migrate verify migration.yaml likes --full --repair --dry-run
  liana migrate verify migration.yaml --full --repair`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := opts.Validate(); err != nil {
				return err
			}
			all, sources, err := loadSources(args[0], args[1:])
			if err != nil {
				return err
			}
			for _, s := range sources {
				if err := checkComparable(s, all); err != nil {
					return err
				}
			}

			// Ask before the comparison, because its results would become stale while the user decides.
			if opts.Repair && !opts.DryRun {
				action := fmt.Sprintf("delete or overwrite the edges in the cluster at %s that differ from the source",
					env.Conn.Addr)
				if err := env.RequireConfirmation(cmd.Context(), action); err != nil {
					return &cli.ExitError{Code: cli.ExitNotChecked, Err: err}
				}
			}

			return eachSource(env, sources, func(_ int, s *migrationfile.Source) error {
				return runVerify(cmd.Context(), env, s, opts)
			})
		},
	}

	AddVerifyFlags(&opts, cmd, env)
	return cmd
}

// checkComparable returns a usage error if a comparison with one source of a file could not be right.
func checkComparable(s *migrationfile.Source, all []*migrationfile.Source) error {
	for _, other := range all {
		for _, variant := range s.Contents().Variants {
			if other != s && slices.Contains(other.Contents().Variants, variant) {
				return cli.Usagef("the sources %s and %s both have %s, so the edges of each would look deleted "+
					"from the other; describe them as one source, with a pattern in table, a view, or a list of "+
					"key patterns", s.Name, other.Name, variant)
			}
		}
	}
	return nil
}

func runVerify(ctx context.Context, env *cli.Env, s *migrationfile.Source, opts verify.Options) error {
	opts.Duplicates = s.Duplicates

	source, err := s.Open(ctx, env.Logf)
	if err != nil {
		return &cli.ExitError{Code: cli.ExitNotChecked, Err: err}
	}
	defer source.Close()

	target, err := cutover.GuardedTarget(ctx, env, s.Name, s.Contents())
	if err != nil {
		return &cli.ExitError{Code: cli.ExitNotChecked, Err: err}
	}
	report, err := verify.Run(ctx, source, target, opts, env.Console)
	if err != nil {
		return &cli.ExitError{Code: cli.ExitNotChecked, Err: err}
	}

	if err := env.Out.Value(report, func(w io.Writer) { printVerifyReport(w, report) }); err != nil {
		return err
	}
	if report.DifferenceCount > 0 {
		return &cli.ExitError{Code: cli.ExitFaults}
	}
	if report.IsPartial() {
		return &cli.ExitError{Code: cli.ExitPartial}
	}
	return nil
}

func printVerifyReport(w io.Writer, v verify.Report) {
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
		fmt.Fprintf(w, "not repaired: %s that Liana wrote or deleted at the same or a later time than the source; "+
			"remove conflicts from the edge type until the migration has finished\n", cli.Plural(v.Lost, "edge"))
	}
	if slices.ContainsFunc(v.Differences, func(d verify.Difference) bool { return d.Kind == "counter" }) {
		fmt.Fprintln(w, "not repaired: counters; if the source has the right values, import it again")
	}
	if v.HiddenDifferences > 0 {
		fmt.Fprintf(w, "not repaired: %s of hidden vertices; correct the source, or unhide them and repair again\n",
			cli.Plural(v.HiddenDifferences, "edge"))
	}
	if v.Skipped > 0 {
		fmt.Fprintf(w, "not compared: %s of vertices that are hidden, or are being hidden, unhidden or deleted\n",
			cli.Plural(v.Skipped, "edge"))
	}
	if v.SkippedCounts > 0 {
		fmt.Fprintf(w, "not compared: %s of lists with more than %d edges; use --full\n",
			cli.Plural(v.SkippedCounts, "count"), verify.MaxNeighbors)
	}
	if p := v.Plan; p != nil {
		fmt.Fprintf(w, "dry run: --repair would add %d, update %d and delete %s\n",
			p.Add, p.Update, cli.Plural(p.Delete, "edge"))
	}
}
