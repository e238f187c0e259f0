package migrate

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/importer"
)

const addHelp = `With --add NAME, the values are added to Liana's counters instead of replacing them. Each counter
stores a receipt for NAME, so it is changed only once, even if the import is repeated later, on another
machine or with other values. A counter that already has the receipt counts as existing.

Without --add, the import asks before it first changes a counter that has another value, and a script
stops there unless it has --yes. Such counters count as overwritten.`

const bulkHelp = `--mode bulk is much faster, but needs an empty edge type, the admin role, and about 70 bytes per edge
in --temp-dir. Until the load ends, the edge type reads as empty and rejects writes. A load that fails or
is interrupted imports nothing. A bulk load discards the change log of all types, which interrupts
watchers, the sink, backups and undo. The command therefore asks for confirmation, and a script
must add --yes.`

// importFlags holds the flags of all commands that import.
type importFlags struct {
	importer.Options
	ack    cmdutil.AckFlag
	dryRun bool
}

// register adds the flags to cmd. source is the word for the source in its usage line.
func (f *importFlags) register(cmd *cobra.Command, env *cli.Env, source string) {
	f.ack.Register(cmd)
	cmdutil.AddYesFlag(cmd, env)
	cmdutil.AddBatchFlags(&f.BatchOptions, cmd)

	flags := cmd.Flags()
	flags.StringVar(&f.Policy, "policy", "stop",
		"what to do with an invalid row: stop (end the import) or skip (report the row and continue)")
	flags.StringVar(&f.RejectsFile, "rejects", "", "write rejected rows to this CSV file (default: standard error)")
	flags.StringVar(&f.ProgressFile, "progress-file", "",
		"checkpoint file for resuming (default: "+source+".liana-progress)")
	flags.IntVar(&f.Rate, "rows-per-second", 0, "maximum rows per second (default: unlimited)")
	flags.StringVar(&f.Mode, "mode", "auto",
		"online (ordinary writes), bulk (much faster, but interrupts watchers, the sink and backups), "+
			"or auto (bulk only for a file of 8 MiB or more and an unused cluster)")
	flags.StringVar(&f.TempDir, "temp-dir", "",
		"directory in which a bulk load sorts the edges (default: $TMPDIR or /tmp)")
	flags.BoolVar(&f.SkipExpired, "skip-expired", false,
		"skip the edges that are older than the ttl of their type (default: reject them)")
	flags.BoolVar(&f.KeepErased, "keep-erased", false,
		"skip the rows of deleted vertices, so that they stay deleted (default: reject those rows)")
	flags.BoolVar(&f.RestoreErased, "restore-erased", false,
		"bring back vertices that have been deleted, with their edges")
	flags.BoolVar(&f.dryRun, "dry-run", false,
		"show how the first 10 rows are interpreted, check a whole file, and import nothing")
	flags.BoolVar(&f.NoResume, "no-resume", false, "ignore the progress file and start from the beginning")
}

// registerCounters adds the flags for sources that have counters.
func (f *importFlags) registerCounters(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.Add, "add", "",
		"add to the counters instead of setting them; each counter is changed only once for this `NAME`")
	cmd.Flags().StringVar(&f.PeriodsSince, "periods-since", "",
		"for the totals of a metric with periods, the first `DAY` of the periods that you have imported")
	cmd.Flags().BoolVar(&f.AllowEmptyPeriods, "allow-empty-periods", false,
		"with --periods-since, do not check that the cluster has a value in each of those periods")
}

// validate completes the options, or returns a usage error.
func (f *importFlags) validate(cmd *cobra.Command) (err error) {
	if f.Wait, err = f.ack.Wait(); err != nil {
		return err
	}
	if cmd.Flags().Changed("add") && f.Add == "" { // An unset shell variable must not overwrite the counters.
		return cli.Usagef("--add: want a name for this import, such as legacy-views")
	}
	return f.Validate()
}

// confirmBulk asks the user to accept the consequences of --mode bulk.
func (f *importFlags) confirmBulk(ctx context.Context, env *cli.Env) error {
	if f.Mode != "bulk" || f.dryRun {
		return nil
	}
	return env.RequireConfirmation(ctx, fmt.Sprintf("load in bulk and discard the change log of all types in the "+
		"cluster at %s (watchers and the sink stop and miss changes, earlier deletes can no longer be undone, and "+
		"no later write is backed up until a new backup exists; --mode online avoids this)", env.Conn.Addr))
}

// run imports a source, or shows its first rows in a dry run.
func (f *importFlags) run(ctx context.Context, env *cli.Env, source datasource.Source, target datasource.Target) error {
	if f.dryRun {
		return previewImport(ctx, env, source, f.Options)
	}

	opts := f.Options
	if !env.Yes {
		opts.Confirm = func(ctx context.Context, what string) error {
			return env.RequireConfirmation(ctx, fmt.Sprintf("overwrite data in the cluster at %s (%s)",
				env.Conn.Addr, what))
		}
	}
	return runImport(ctx, env, source, target, opts)
}

// configureImport turns cmd into a command that imports the file that open returns for its argument.
func configureImport(env *cli.Env, cmd *cobra.Command, open func(name string) (datasource.Source, error)) {
	var f importFlags
	f.register(cmd, env, "FILE")
	cmd.Flags().StringVar(&f.Duplicates, "duplicates", "",
		"which version of a repeated edge wins: first (keep the stored time and properties), "+
			"last (overwrite them) or newest (default: first, but stop if that is ambiguous)")
	if cmd.Name() == "counters" {
		f.registerCounters(cmd)
	}

	cmd.Args = cobra.ExactArgs(1)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := f.validate(cmd); err != nil {
			return err
		}
		if args[0] == "-" && f.ProgressFile != "" {
			return cli.Usagef("--progress-file: an import from standard input cannot be resumed; import a file instead")
		}

		source, err := open(args[0])
		if err != nil {
			return err
		}
		defer source.Close()

		if err := f.confirmBulk(cmd.Context(), env); err != nil {
			return err
		}
		return f.run(cmd.Context(), env, source, datasource.NewTarget(env))
	}
}

func runImport(
	ctx context.Context, env *cli.Env, source datasource.Source, target datasource.Target, opts importer.Options,
) error {
	s, err := importer.Run(ctx, source, target, opts, env.Console)
	if s == nil {
		return err
	}

	// A failed import also prints how far it got.
	printErr := env.Out.Value(s, func(w io.Writer) {
		fmt.Fprintf(w, "read %d = created %d", s.Read, s.Created)
		if s.Overwritten > 0 {
			fmt.Fprintf(w, " + overwritten %d", s.Overwritten)
		}
		fmt.Fprintf(w, " + existing %d + rejected %d", s.Existing, s.Rejected)
		if s.Skipped > 0 {
			fmt.Fprintf(w, " + skipped %d", s.Skipped)
		}
		fmt.Fprintln(w)
	})
	if err != nil {
		return err
	}
	if printErr != nil {
		return printErr
	}

	if s.Rejected > 0 {
		return &cli.ExitError{Code: cli.ExitPartial}
	}
	return nil
}

func previewImport(ctx context.Context, env *cli.Env, source datasource.Source, opts importer.Options) error {
	preview, err := importer.Preview(ctx, source, datasource.NewTarget(env), opts, env.Console)
	if preview == nil {
		return err
	}

	printErr := env.Out.Value(preview, func(w io.Writer) {
		if preview.Format != "" {
			fmt.Fprintf(w, "format: %s\n", cli.Escape(preview.Format))
		}
		for _, row := range preview.Rows {
			fmt.Fprintf(w, "%s %d\t%s\n", preview.RowNoun, row.Number, row)
		}
		fmt.Fprintln(w, "dry run: nothing was imported")
	})

	if err != nil {
		return err
	}
	if printErr == nil && preview.HasRejected() {
		return &cli.ExitError{Code: cli.ExitPartial}
	}
	return printErr
}

// NewImportCommand returns the command "liana import".
func NewImportCommand(env *cli.Env) *cobra.Command {
	cmd := cmdutil.NewGroup("import", "Import edges or counters from a file",
		newImportEdgesCommand(env), newImportCountersCommand(env),
		newImportStatusCommand(env), newImportAbortCommand(env))
	cmd.Long = `Import edges or counters from a file. For MySQL, PostgreSQL and Redis, see "liana migrate --help".`
	return cmd
}

func addPasswordFlag(f *datasource.Credentials, cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.PasswordFile, "password-file", "",
		"file that contains the password of the source database (default: the password in $"+datasource.PasswordEnv+")")
}

// addAmbiguityFlags adds the flags that resolve the ambiguities that every kind of source can raise.
func addAmbiguityFlags(f *datasource.ReadOptions, cmd *cobra.Command) {
	cmd.Flags().StringSliceVar(&f.IgnoreColumns, "ignore-columns", nil,
		"comma-separated columns that are neither imported nor used in --where; "+
			"without a header, a column is a number starting at 1")
	cmd.Flags().StringArrayVar(&f.IDWrappers, "id-wrapper", nil,
		"wrapper to remove from the IDs that have it; may be repeated; one of none (keep the IDs as they are), "+
			datasource.WrapperNames)
}

func addMappingFlags(m *datasource.Mapping, cmd *cobra.Command) {
	cmd.Flags().StringVar(&m.Type, "edge-type", "", "edge type, such as like")
	cmd.Flags().StringVar(&m.From, "from", "", "source vertex type, such as user")
	cmd.Flags().StringVar(&m.To, "to", "",
		"destination vertex types, such as note,comment; if the dst_type column holds codes, "+
			"map them as note=1,comment=2")
	cmd.Flags().StringVar(&m.Label, "label", "",
		"label of every edge, if no column has the role label; a comma is part of the label")
}

func addAllowDamagedFlag(allow *bool, cmd *cobra.Command) {
	cmd.Flags().BoolVar(allow, "allow-damaged", false,
		"accept text that looks as if another tool had damaged it, such as the string ID 1.31164E+18")
}
