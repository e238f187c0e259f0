package migrate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/cutover"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/migrationfile"
	"github.com/lianadb/liana/server/shellword"
)

const uuidHelp = `A UUID in a binary column, such as BINARY(16), stands for the string of Java's UUID.toString(). If the
values do not show their format, write COLUMN:uuid, or COLUMN:swapped_uuid for UUID_TO_BIN(id, 1).`

const migrateHelp = `Move edges and counters from MySQL, MariaDB, PostgreSQL or Redis to Liana, while the application
runs. docs/migration.md has the steps. One file describes the sources:

  urls: [mysql://liana@db1/shop, mysql://liana@db2/shop]
  sources:
    likes:
      table: part_*.likes_[0-9]*
      tables: 256
      sharded_by: user_id
      columns: src=user_id,dst=note_id,time=created_at
      time_zone: Asia/Shanghai
      where: deleted_at IS NULL
      edge_type: like
      from: user
      to: note
    favorites:
      urls: [redis://cache1:6379]
      zset: 'favorites:{user}=user:favorite:note'

A key outside sources applies to every source that does not have it. docs/import.md
lists all keys. The password belongs in $` + datasource.PasswordEnv + ` or in the file that the key
password_file names. Relative paths start at the current directory.

` + uuidHelp + `

Each step applies to all sources, or to those that are named after FILE.`

// NewCommand returns the command "liana migrate".
func NewCommand(env *cli.Env) *cobra.Command {
	cmd := cmdutil.NewGroup("migrate", "Move edges and counters from SQL tables or Redis to Liana",
		newMigrateImportCommand(env), newMigrateVerifyCommand(env), newMigrateFinishCommand(env))
	cmd.Long = migrateHelp

	cmd.SetFlagErrorFunc(func(step *cobra.Command, err error) error {
		if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
			name := unknown.GetSpecifiedName()
			if key := strings.ReplaceAll(name, "-", "_"); migrationfile.IsKey(key) {
				return cli.Usagef("--%s describes a source, so add the key %s to its entry in the file", name, key)
			}
		}
		return cmd.Root().FlagErrorFunc()(step, err)
	})
	return cmd
}

func newMigrateImportCommand(env *cli.Env) *cobra.Command {
	var flags importFlags
	cmd := &cobra.Command{
		Use:   "import FILE [SOURCE...]",
		Short: "Import the sources of a migration file",
		Long: `Import each source in turn. See "liana migrate --help" for the file.

A table is read in pages of --batch rows, in the order of its primary key. Redis is scanned
incrementally. Neither holds a lock or a transaction. If a database becomes unavailable, the import
retries for two minutes. Rows that change meanwhile may be missed, so a repair must follow.

If a source can be read in several ways, nothing is imported, and the error names the keys to
add to the file. Use --dry-run to see the tables that match, and how the first rows are read.

` + bulkHelp + ` It takes one source. Counters and Redis keys always get ordinary writes.

A counter is incremented by the difference between its values in the source and in Liana.

` + addHelp + `

To resume an interrupted import, run it again with the names of the unfinished sources.
See "liana import edges --help" for the summary and for rejected rows.`,
		Example: `  liana migrate import migration.yaml --dry-run
  liana migrate import migration.yaml likes --mode bulk
  liana migrate import migration.yaml views --add legacy-views`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := flags.validate(cmd); err != nil {
				return err
			}
			_, sources, err := loadSources(args[0], args[1:])
			if err != nil {
				return err
			}
			for _, name := range []string{"rejects", "progress-file"} {
				if cmd.Flags().Changed(name) && len(sources) > 1 {
					return cli.Usagef("--%s applies to one source; add its name after the file", name)
				}
			}

			if flags.Mode == "bulk" && slices.ContainsFunc(sources, allowsBulk) {
				// The failure of another source would leave the load behind, and a load cannot be repeated.
				if len(sources) > 1 {
					return cli.Usagef("--mode bulk applies to one source; run the command once for each of these, "+
						"with its name after the file: %s", namesOf(sources))
				}
				if err := flags.confirmBulk(cmd.Context(), env); err != nil {
					return err
				}
			}

			return eachSource(env, sources, func(i int, s *migrationfile.Source) error {
				err := importSource(cmd.Context(), env, s, flags)
				if err != nil && !isFinding(err) && !flags.dryRun && i > 0 && !errors.Is(err, cli.ErrHistoryChanged) {
					env.Logf("to continue without the finished sources, add after the file: %s", namesOf(sources[i:]))
				}
				return err
			})
		},
	}

	flags.register(cmd, env, "SOURCE")
	flags.registerCounters(cmd)
	return cmd
}

func allowsBulk(s *migrationfile.Source) bool { return s.Table != nil && !s.Contents().HasCounters() }

func importSource(ctx context.Context, env *cli.Env, s *migrationfile.Source, flags importFlags) error {
	flags.Duplicates = s.Duplicates
	if flags.Mode == "bulk" && !allowsBulk(s) {
		env.Logf("importing with ordinary writes, because a bulk load takes only a table of edges")
		flags.Mode = "online"
	}
	if flags.ProgressFile == "" {
		flags.ProgressFile = s.Name + ".liana-progress"
	}

	source, err := s.Open(ctx, env.Logf)
	if err != nil {
		return err
	}
	defer source.Close()

	guarded := s.Contents()
	if flags.Add != "" { // Old values are added once the source has stopped counting.
		guarded = datasource.Contents{Variants: guarded.Variants}
	}
	target, err := cutover.GuardedTarget(ctx, env, s.Name, guarded)
	if err != nil {
		return err
	}
	return flags.run(ctx, env, source, target)
}

func newMigrateFinishCommand(env *cli.Env) *cobra.Command {
	var revert bool
	cmd := &cobra.Command{
		Use:   "finish FILE [SOURCE...]",
		Short: "Keep the sources of a migration file from changing Liana again",
		Long: `Run this command before the application stops writing to the old database. A repair from a
frozen table would delete every new edge, so from then on, "liana migrate" refuses to import the
sources or to repair from them. Running commands stop too. A comparison without --repair and an
import of counters with --add stay allowed.

The command compares nothing, and does not connect to the sources. It applies to their edge types
and metrics, and records them in counters whose keys start with "liana:migrated:". It is safe to
repeat.`,
		Example: `  liana migrate finish migration.yaml
  liana migrate finish migration.yaml likes --revert`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			_, sources, err := loadSources(args[0], args[1:])
			if err != nil {
				return err
			}
			return finishSources(cmd.Context(), env, sources, revert)
		},
	}

	cmd.Flags().BoolVar(&revert, "revert", false,
		"allow imports and repairs again; only for an application that has never stopped writing to the sources")
	cmdutil.AddYesFlag(cmd, env)
	return cmd
}

func finishSources(ctx context.Context, env *cli.Env, sources []*migrationfile.Source, revert bool) error {
	change, effect := (*cutover.Marker).Set, "refused"
	if revert {
		change, effect = (*cutover.Marker).Clear, "allowed"
		action := fmt.Sprintf("let repairs delete the edges in the cluster at %s that the sources lack", env.Conn.Addr)
		if err := env.RequireConfirmation(ctx, action); err != nil {
			return err
		}
	}

	schema, err := env.FetchSchema(ctx)
	if err != nil {
		return err
	}

	finished := make(map[string]bool)
	for _, s := range sources {
		if err := change(cutover.New(env.Counters(), schema, s.Name, s.Contents()), ctx); err != nil {
			return cli.Annotate(err, "source "+s.Name)
		}
		finished[s.Name] = !revert
	}

	return env.Out.Value(map[string]any{"finished": finished}, func(w io.Writer) {
		for _, s := range sources {
			fmt.Fprintf(w, "%s: imports and repairs are now %s in the cluster at %s\n", s.Name, effect, env.Conn.Addr)
		}
	})
}

// loadSources checks a whole migration file, so that a mistake in the last source stops a command before the first
// one runs. It returns all sources, and those that are selected by name. No names select all.
func loadSources(path string, names []string) (all, selected []*migrationfile.Source, err error) {
	all, err = migrationfile.Load(path)
	if err != nil {
		return nil, nil, cli.Usagef("%s: %v", path, err)
	}
	if len(names) == 0 {
		return all, all, nil
	}

	for _, name := range names {
		if !slices.ContainsFunc(all, func(s *migrationfile.Source) bool { return s.Name == name }) {
			return nil, nil, cli.Usagef("%s has no source %q; its sources are: %s", path, name, namesOf(all))
		}
	}
	isOther := func(s *migrationfile.Source) bool { return !slices.Contains(names, s.Name) }
	return all, slices.DeleteFunc(slices.Clone(all), isOther), nil
}

// eachSource runs a step for each source. Findings set the exit code, but do not stop the other sources.
func eachSource(env *cli.Env, sources []*migrationfile.Source, step func(int, *migrationfile.Source) error) error {
	var findings error
	for i, s := range sources {
		if len(sources) > 1 {
			env.Logf("source %s:", s.Name)
		}

		err := step(i, s)
		if err != nil && !isFinding(err) {
			return err
		}

		// Skipped rows must not hide the differences of another source.
		if exit, ok := errors.AsType[*cli.ExitError](err); ok && (findings == nil || exit.Code != cli.ExitPartial) {
			findings = err
		}
	}
	return findings
}

// isFinding reports whether err is the exit code of a step that has finished, but found differences or skipped rows.
func isFinding(err error) bool {
	exit, ok := errors.AsType[*cli.ExitError](err)
	return ok && exit.Err == nil
}

func namesOf(sources []*migrationfile.Source) string {
	var names []string
	for _, s := range sources {
		names = append(names, shellword.Quote(s.Name))
	}
	return strings.Join(names, " ")
}
