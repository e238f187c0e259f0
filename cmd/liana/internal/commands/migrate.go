package commands

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	"github.com/lianadb/liana/cmd/liana/internal/migrationfile"
)

const migrateHelp = `Move edges and counters from MySQL, MariaDB, PostgreSQL or Redis to Liana, while the application
runs. docs/migration.md has the steps. One file describes the sources:

  urls: [mysql://liana@db1/shop, mysql://liana@db2/shop]
  sources:
    likes:
      table: part_*.likes_[0-9]*
      tables: 256
      sharded_by: user_id
      columns: src=user_id,dst=note_id,time=created_at
      where: deleted_at IS NULL
      edge_type: like
      from: user
      to: note
    favorites:
      urls: [redis://cache1:6379]
      zset: 'favorites:{user}=user:favorite:note'

A key outside sources applies to every source that does not have it. docs/migration-reference.md
lists all keys. The password belongs in $` + migrate.PasswordEnv + ` or in the file that the key
password_file names. Relative paths start at the current directory.

Each step applies to all sources, or to those that are named after FILE.`

func newMigrateCommand(env *cli.Env) *cobra.Command {
	cmd := newGroup("migrate", "Move edges and counters from SQL tables or Redis to Liana",
		newMigrateImportCommand(env), newMigrateVerifyCommand(env))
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

If it is doubtful how a source should be read, nothing is imported, and the error names the keys to
add to the file. Use --dry-run to see the tables that match, and how the first rows are read.

--mode bulk is much faster, but needs an empty edge type and the admin role. Until the load ends,
the edge type reads as empty and rejects writes.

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

			return eachSource(env, sources, func(s *migrationfile.Source) error {
				return importSource(cmd.Context(), env, s, flags)
			})
		},
	}

	flags.register(cmd, env, "SOURCE")
	flags.registerAdd(cmd)
	return cmd
}

func importSource(ctx context.Context, env *cli.Env, s *migrationfile.Source, flags importFlags) error {
	flags.Duplicates = s.Duplicates
	if flags.ProgressFile == "" {
		flags.ProgressFile = s.Name + ".liana-progress"
	}

	source, err := s.Open(ctx, env.Logf)
	if err != nil {
		return err
	}
	defer source.Close()

	return s.Explain(flags.run(ctx, env, source, migrationTarget(env)))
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

// eachSource runs a step for each source. A step that has finished with findings, such as differences or skipped
// rows, sets the exit code but does not stop the others.
func eachSource(env *cli.Env, sources []*migrationfile.Source, step func(*migrationfile.Source) error) error {
	var findings error
	for i, s := range sources {
		if len(sources) > 1 {
			env.Logf("source %s:", s.Name)
		}

		err := step(s)
		if exit, ok := errors.AsType[*cli.ExitError](err); ok && exit.Err == nil {
			findings = err
			continue
		}
		if err != nil && i > 0 {
			env.Logf("to continue without the finished sources, add after the file: %s", namesOf(sources[i:]))
		}
		if err != nil {
			return err
		}
	}
	return findings
}

func namesOf(sources []*migrationfile.Source) string {
	var names []string
	for _, s := range sources {
		names = append(names, s.Name)
	}
	return strings.Join(names, " ")
}
