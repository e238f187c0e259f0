package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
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
	var ack ackFlag
	ack.register(cmd)
	addYesFlag(cmd, env)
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
	flags.IntVar(&f.Rate, "rows-per-second", 0, "maximum rows per second (default: unlimited)")
	flags.StringVar(&f.Mode, "mode", "auto",
		"online (ordinary writes), bulk (much faster; needs an empty edge type), "+
			"or auto (bulk for files of 8 MiB or more, if possible)")
	flags.StringVar(&f.TempDir, "temp-dir", "",
		"directory in which a bulk load sorts the edges (default: $TMPDIR or /tmp)")
	if cmd.Name() != "edges" {
		flags.StringVar(&f.Add, "add", "",
			"add to the counters instead of setting them; each counter is changed only once for this `NAME`")
	}
	if cmd.Name() != "edges" && cmd.Name() != "counters" {
		flags.BoolVar(&f.Partial, "partial", false,
			`import only some servers of a sharded source, and add their tables to "liana import sources"`)
	}
	dryRun := flags.Bool("dry-run", false, "show how the first 10 rows are interpreted, and import nothing")
	flags.BoolVar(&f.NoResume, "no-resume", false, "ignore the progress file and start from the beginning")

	if cmd.Args == nil {
		cmd.Args = cobra.ExactArgs(1)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		f.Wait, err = ack.wait()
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
		if err := confirmImport(cmd.Context(), env, src, f); err != nil {
			return err
		}
		return runImport(cmd.Context(), env, src, f)
	}
}

// confirmImport asks the user if the import can overwrite stored data.
func confirmImport(ctx context.Context, env *cli.Env, source migrate.Source, opts migrate.ImportOptions) error {
	if !env.Asks() {
		return nil
	}
	overwrites, err := opts.Overwrites(ctx, source, migrationTarget(env))
	if err != nil {
		return err
	}
	if !overwrites {
		return nil
	}
	return env.Confirm(ctx, fmt.Sprintf("overwrite data in the cluster at %s with the imported values", env.Conn.Addr))
}

func runImport(ctx context.Context, env *cli.Env, source migrate.Source, opts migrate.ImportOptions) error {
	s, err := migrate.Import(ctx, source, migrationTarget(env), opts, env.Console)
	if s == nil {
		return err
	}
	printErr := env.Out.Value(s, func(w io.Writer) {
		fmt.Fprintf(w, "read %d = created %d + existing %d + rejected %d\n", s.Read, s.Created, s.Existing, s.Rejected)
	})
	if err := cmp.Or(err, printErr); err != nil {
		return err
	}
	if s.Rejected > 0 {
		return &cli.ExitError{Code: exitPartial}
	}
	return nil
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
	return migrate.Target{
		Graph:        env.Graph(),
		Counters:     env.Counters(),
		Admin:        env.Admin(),
		Addr:         env.Conn.Addr,
		Uploads:      env.Uploads(),
		StallTimeout: env.StallTimeout,
	}
}

func newImportCommand(env *cli.Env) *cobra.Command {
	return newGroup("import", "Import data from a file, MySQL, PostgreSQL or Redis",
		newImportEdgesCommand(env), newImportCountersCommand(env),
		newImportTableCommand(env, "mysql"), newImportTableCommand(env, "postgres"), newImportRedisCommand(env),
		newImportStatusCommand(env), newImportAbortCommand(env),
		newImportSourcesCommand(env), newImportRetireCommand(env))
}

func addPasswordFlag(f *migrate.Credentials, cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.PasswordFile, "password-file", "",
		"file that contains the password of the source database (default: the password in $"+migrate.PasswordEnv+")")
}

// addDoubtFlags adds the flags that settle the doubts that every kind of source can raise.
func addDoubtFlags(f *migrate.ReadOptions, cmd *cobra.Command) {
	cmd.Flags().StringSliceVar(&f.IgnoreColumns, "ignore-columns", nil,
		"comma-separated columns without a role that do not decide which rows count, although their values suggest it")
	cmd.Flags().StringArrayVar(&f.IDWrappers, "id-wrapper", nil,
		"wrapper to remove from the IDs that have it; may be repeated; one of "+migrate.WrapperNames+
			" (keep the IDs as they are)")
}

func addMappingFlags(m *migrate.Mapping, cmd *cobra.Command) {
	cmd.Flags().StringVar(&m.Type, "edge-type", "", "edge type, such as like")
	cmd.Flags().StringVar(&m.From, "from", "", "source vertex type, such as user")
	cmd.Flags().StringVar(&m.To, "to", "",
		"destination vertex types, such as note,comment; if the dst_type column holds codes, "+
			"map them as note=1,comment=2")
	cmd.Flags().StringVar(&m.Label, "label", "",
		"label of every edge, if no column has the role label; a comma is part of the label")
}
