package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	"github.com/lianadb/liana/cmd/liana/internal/undo"
	"github.com/lianadb/liana/kv/backup"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const addHelp = `With --add NAME, the values are added to Liana's counters instead of replacing them. Each counter
stores a receipt for NAME, so it is changed only once, even if the import is repeated later, on another
machine or with other values. A counter that already has the receipt counts as existing.`

// configureImport turns cmd into an import command and adds the common import flags. The command
// passes its argument to open and imports the source that open returns.
func configureImport(
	env *cli.Env, cmd *cobra.Command, source string, open func(context.Context, []string) (migrate.Source, error),
) {
	var f migrate.ImportOptions
	var wait waitFlag
	wait.register(cmd)
	addBatchFlags(&f.BatchOptions, cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.Policy, "policy", "stop",
		"what to do with an invalid row: stop (end the import) or skip (report the row and continue)")
	flags.StringVar(&f.Duplicates, "duplicates", "",
		"which version of a repeated edge wins: first (keep the stored time and properties), "+
			"last (overwrite them) or, for a file, newest (default: first, but stop if that is doubtful)")
	flags.StringVar(&f.RejectsFile, "rejects", "", "write rejected rows to this CSV file (default: standard error)")
	flags.StringVar(&f.ProgressFile, "progress-file", "",
		"checkpoint file for resuming (default: "+source+".liana-progress)")
	flags.IntVar(&f.Rate, "rate", 0, "maximum rows per second (default: unlimited)")
	flags.StringVar(&f.Mode, "mode", "auto",
		"online (ordinary writes), bulk (much faster; needs an empty edge type), "+
			"or auto (bulk for files of 8 MiB or more, if possible)")
	flags.StringVar(&f.TempDir, "temp-dir", "",
		"directory in which a bulk load sorts the edges (default: $TMPDIR or /tmp)")
	if cmd.Name() != "edges" {
		flags.StringVar(&f.Add, "add", "",
			"add to the counters instead of setting them; each counter is changed only once for this `NAME`")
	}
	dryRun := flags.Bool("dry-run", false, "show how the first 10 rows are interpreted, and import nothing")
	resume := flags.Bool("resume", true, "resume an interrupted import of the same source")
	flags.BoolVar(&f.NoResume, "no-resume", false, "ignore the progress file and start from the beginning")
	cmd.MarkFlagsMutuallyExclusive("resume", "no-resume")
	if cmd.Args == nil {
		cmd.Args = cobra.ExactArgs(1)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		f.NoResume = f.NoResume || !*resume
		f.Wait, err = wait.wait()
		if err := cmp.Or(err, f.Validate()); err != nil {
			return err
		}
		if flags.Changed("add") && f.Add == "" { // An unset shell variable must not overwrite the counters.
			return cli.Usagef("--add: want a name for this import, such as legacy-views")
		}
		if args[0] == "-" && f.ProgressFile != "" {
			return cli.Usagef("--progress-file: an import from standard input cannot be resumed; import a file instead")
		}
		src, err := open(cmd.Context(), args)
		if err != nil {
			return err
		}
		defer src.Close()
		if *dryRun {
			return previewImport(cmd.Context(), env, src, f)
		}
		return runImport(cmd.Context(), env, src, f)
	}
}

func runImport(ctx context.Context, env *cli.Env, source migrate.Source, opts migrate.ImportOptions) error {
	s, err := migrate.Import(ctx, source, migrationTarget(env), opts, env.Console)
	if s == nil {
		return err
	}
	printErr := env.Out.Value(s, func(w io.Writer) {
		fmt.Fprintf(w, "read %d = created %d + existing %d + rejected %d\n", s.Read, s.Created, s.Existing, s.Rejected)
	})
	if err = cmp.Or(err, printErr); err == nil && s.Rejected > 0 {
		return &cli.ExitError{Code: exitPartial}
	}
	return err
}

func previewImport(ctx context.Context, env *cli.Env, source migrate.Source, opts migrate.ImportOptions) error {
	preview, err := migrate.Preview(ctx, source, migrationTarget(env), opts)
	if err != nil {
		return err
	}
	err = env.Out.Value(preview, func(w io.Writer) {
		if preview.Format != "" {
			fmt.Fprintf(w, "format: %s\n", cli.Escape(preview.Format))
		}
		for _, row := range preview.Rows {
			fmt.Fprintf(w, "%s %d\t%s\n", preview.RowNoun, row.Number, row)
		}
		fmt.Fprintln(w, "dry run: nothing was imported")
	})
	if err == nil && slices.ContainsFunc(preview.Rows,
		func(row migrate.PreviewRow) bool { return row.Rejected != "" }) {
		return &cli.ExitError{Code: exitPartial}
	}
	return err
}

func migrationTarget(env *cli.Env) migrate.Target {
	env.UseBulkMode()
	return migrate.Target{Graph: env.Graph(), Counters: env.Counters(), Admin: env.Admin(), Addr: env.Conn.Addr,
		Uploads: env.Uploads(), StallTimeout: env.StallTimeout}
}

func newImportCommand(env *cli.Env) *cobra.Command {
	return newGroup("import", "Import data from a file, MySQL, PostgreSQL, Redis or Debezium",
		newImportEdgesCommand(env), newImportCountersCommand(env), newImportRecoveredCommand(env),
		newImportTableCommand(env, "mysql"), newImportTableCommand(env, "postgres"), newImportRedisCommand(env),
		newImportDebeziumCommand(env), newImportStatusCommand(env), newImportAbortCommand(env))
}

const importRecoveredHelp = `Add edges that were deleted by mistake back to the live cluster. FILE is an export in JSON Lines from
a scratch cluster that was restored to the time of --after. See docs/undo.md for the whole procedure.

--after and --until give the period of the mistake, as "liana vertex jobs --finished" prints it. The
command undoes the deletes that "liana vertex delete" and "liana edge clear" made in that period. With
--by-client, it undoes those of clients instead, including users' own, so keep the period short. For a
dropped type, give the same time twice. An edge is skipped if it has been changed in any other way, so
later likes and unlikes remain, and it is safe to run the command again.

Select the edges with the same flags as for the export. The command reads their history from the change
log, and also from the change archive in --archive LOCATION. It imports nothing unless that history
reaches back to the mistake. It exits with code 3 if the server rejects some edges.`

func newImportRecoveredCommand(env *cli.Env) *cobra.Command {
	var opts undo.Options
	var after, until, location string
	cmd := &cobra.Command{
		Use: "recovered FILE", Short: "Undo mistaken deletes of edges, keeping users' later changes",
		Long: importRecoveredHelp, Args: cobra.ExactArgs(1),
		Example: `  liana import recovered note-7.jsonl --vertex note:7 --archive s3://backups/liana \
    --after 2026-12-17T09:30:00.123456Z --until 2026-12-17T09:30:04.5Z --dry-run`,
		RunE: func(cmd *cobra.Command, args []string) error {
			env.UseBulkMode()
			now := time.Now()
			var errs [3]error
			opts.After, errs[0] = cli.ParseEdgeTime("--after", after, now)
			opts.Until, errs[1] = cli.ParseEdgeTime("--until", until, now)
			opts.Filter, errs[2] = parseFilter(cmd, env)
			if err := cmp.Or(errs[:]...); err != nil {
				return err
			}
			if opts.Until < opts.After || opts.Until > now.UnixMicro() {
				return cli.Usagef("--until: want a time from --after to now, got %s", cli.FormatTime(opts.Until))
			}
			file, err := os.Open(args[0])
			if err != nil {
				return err
			}
			defer file.Close()
			opts.Admin, opts.Graph, opts.Changes, opts.Console = env.Admin(), env.Graph(), env.Changes(), env.Console
			if cmd.Flags().Changed("archive") {
				opts.Archive = func(visit func([][]byte) error) (int64, error) {
					return readOwnArchive(cmd, env, location, opts.After, visit)
				}
			}
			s, err := undo.Import(cmd.Context(), file, opts)
			if err != nil {
				return err
			}
			return printRecovered(env, s, opts.DryRun)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&after, "after", "", "the last time before the mistake (required)")
	flags.StringVar(&until, "until", "", "the time at which the mistake had deleted its last edge (required)")
	flags.StringVar(&location, "archive", "", "the `LOCATION` of the live cluster's backups and change archive")
	flags.StringVar(&opts.EdgeType, "type", "", "recover the edges of this type")
	flags.BoolVar(&opts.ByClient, "by-client", false, "undo the deletes of single edges instead of those of a job")
	flags.BoolVar(&opts.DryRun, "dry-run", false, "count the edges that would be sent, and import nothing")
	addFilterFlags(cmd, "recover the edges from and to")
	cmd.MarkFlagsOneRequired("vertex", "vertex-type", "type")
	_, _ = cmd.MarkFlagRequired("after"), cmd.MarkFlagRequired("until")
	return withLocation(cmd)
}

func printRecovered(env *cli.Env, s undo.Summary, dryRun bool) error {
	err := env.Out.Value(s, func(w io.Writer) {
		fmt.Fprintf(w, "recovered %d, skipped %d, rejected %d\n", s.Recovered, s.Skipped, s.Rejected)
		if s.Retimed > 0 {
			fmt.Fprintln(w, "the edges of types with conflicts.by_time have the time just after --until")
		}
		if dryRun {
			fmt.Fprintln(w, "dry run: nothing was imported")
		}
	})
	if err == nil && s.Rejected > 0 {
		return &cli.ExitError{Code: exitPartial}
	}
	return err
}

// readOwnArchive implements undo.Options.Archive. It starts at the last backup before the given time,
// because only a backup's positions show that the archive has all later changes.
func readOwnArchive(
	cmd *cobra.Command, env *cli.Env, location string, after int64, visit func(rows [][]byte) error,
) (end int64, err error) {
	ctx := cmd.Context()
	repo, err := openRepository(cmd, env, location, backup.ReadOnly)
	if err != nil {
		return 0, err
	}
	defer repo.Close()
	p, err := findRestorePoint(ctx, repo, nil, cli.FormatTime(after))
	if err != nil {
		return 0, err
	}
	status, err := env.Admin().GetStatus(ctx, new(lianav1.GetStatusRequest))
	if err == nil && status.GetClusterId() != p.ClusterID {
		err = fmt.Errorf("it belongs to cluster %s, but --addr is cluster %s", p.ClusterID, status.GetClusterId())
	}
	if err != nil {
		return 0, err
	}
	chains, err := repo.Chains(ctx)
	if err == nil {
		p.chain, err = repo.ChainAfter(ctx, chains, p.Manifest) // The restore point's chain ends at the mistake.
	}
	if err != nil {
		return 0, err
	}
	return p.chain.End(), readChain(ctx, env, repo, p.chain, func(s *backup.Segment) error { return visit(s.Rows) })
}
