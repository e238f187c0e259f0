package commands

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	"github.com/lianadb/liana/cmd/liana/internal/migrationfile"
)

const migrateHelp = `Run the steps of a migration from one file that describes its sources:

  urls: [mysql://liana@db1/part_0, mysql://liana@db2/part_8]
  sources:
    likes:
      table: part_*.likes_[0-9]*
      columns: src=user_id,dst=note_id,time=created_at
      edge_type: like
      from: user
      to: note

Except for urls and sources, each key is a flag of "liana import" or "liana cutover"
that describes the source, with underscores instead of hyphens. A key outside sources applies to
every source that does not have it. Relative paths start at the current directory.

If an error recommends a flag such as --ignore-columns, add its key to the file. The flags in the
help of each step belong on the command line. Of those, the file may set defaults for batch,
duplicates, policy, rows_per_second, status_interval, temp_dir and tolerance.

Each step applies to all sources, or to those that are named after FILE.`

func newMigrateCommand(env *cli.Env) *cobra.Command {
	keys := newSourceKeys()
	cmd := newGroup("migrate", "Import and verify the sources in a migration file",
		newMigrateImportCommand(env, keys), newMigrateVerifyCommand(env, keys))
	cmd.Long = migrateHelp

	cmd.SetFlagErrorFunc(func(step *cobra.Command, err error) error {
		unknown, ok := errors.AsType[*pflag.NotExistError](err)
		if ok && keys.has(unknown.GetSpecifiedName()) {
			name := unknown.GetSpecifiedName()
			return cli.Usagef("--%s describes a source, so add the key %s to its entry in the file",
				name, strings.ReplaceAll(name, "-", "_"))
		}
		return cmd.Root().FlagErrorFunc()(step, err)
	})
	return cmd
}

func newMigrateImportCommand(env *cli.Env, keys sourceKeys) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "import FILE [SOURCE...]",
		Short: "Import the sources of a migration file",
		Long: `Import each source in turn, as "liana import mysql", "postgres" or "redis" does.
See "liana migrate --help" for the file.`,
		Example: `  liana migrate import migration.yaml --dry-run
  liana migrate import migration.yaml likes --mode bulk
  liana migrate import migration.yaml views --add legacy-views`,
	}

	keys.configureStep(cmd, env, keys.loadSources, func(scheme string) *cobra.Command {
		if scheme == "redis" {
			return newImportRedisCommand(env)
		}
		return newImportTableCommand(env, scheme)
	})
	cmd.Flag("progress-file").Usage = "checkpoint file for resuming (default: SOURCE.liana-progress)"
	return cmd
}

func newMigrateVerifyCommand(env *cli.Env, keys sourceKeys) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "verify FILE [SOURCE...]",
		Short: "Compare Liana's data with the sources of a migration file",
		Long:  "Compare each source in turn. See \"liana migrate --help\" for the file.\n\n" + verifyHelp,
		Example: `  liana migrate verify migration.yaml --full
  liana migrate verify migration.yaml likes --full --repair --dry-run`,
	}

	keys.configureStep(cmd, env, keys.loadSources, func(scheme string) *cobra.Command {
		if scheme == "redis" {
			return newVerifyRedisCommand(env)
		}
		return newVerifyTableCommand(env, scheme)
	})
	return cmd
}

// configureStep makes cmd run another command for each source that load selects.
func (keys sourceKeys) configureStep(
	cmd *cobra.Command, env *cli.Env, load func(path string, names []string) ([]migrationfile.Source, error),
	newCommand func(scheme string) *cobra.Command,
) {
	keys.copyStepFlags(cmd, newCommand("mysql"))
	cmd.Args = cobra.MinimumNArgs(1)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		sources, err := load(args[0], args[1:])
		if err != nil {
			return err
		}
		for _, name := range []string{"rejects", "progress-file"} {
			if cmd.Flags().Changed(name) && len(sources) > 1 {
				return cli.Usagef("--%s applies to one source; add its name after the file", name)
			}
		}

		// A mistake in the last source must stop the command before the first one runs.
		var steps []*cobra.Command
		for _, s := range sources {
			step := newCommand(schemeOf(s))
			if err := applySource(step, cmd, args[0], s); err != nil {
				return err
			}
			step.SetContext(cmd.Context())
			steps = append(steps, step)
		}
		return runSteps(env, steps, sources)
	}
}

// runSteps runs one command for each source. A command that has finished with findings, such as differences or
// skipped rows, sets the exit code but does not stop the others.
func runSteps(env *cli.Env, steps []*cobra.Command, sources []migrationfile.Source) error {
	var findings error
	for i, step := range steps {
		if len(sources) > 1 {
			env.Logf("source %s:", sources[i].Name)
		}

		err := step.RunE(step, sources[i].URLs)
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

// sourceKeys holds the flags that say what and where a source is. A step takes them only from the file.
type sourceKeys struct{ table, redis *pflag.FlagSet }

func newSourceKeys() sourceKeys {
	table := new(cobra.Command)
	addCounterTableFlags(new(migrate.TableOptions), table)
	addAssumePrimaryFlag(new(migrate.TableOptions), table)

	redis := new(cobra.Command)
	addRedisFlags(new(migrate.RedisOptions), redis)
	return sourceKeys{table: table.Flags(), redis: redis.Flags()}
}

// has reports whether a flag describes a source of any kind.
func (keys sourceKeys) has(flag string) bool {
	return keys.table.Lookup(flag) != nil || keys.redis.Lookup(flag) != nil
}

// tuningFlags may be in the file or on the command line. The file accepts no other flag of a step, because flags
// such as --repair and --add are decisions about one run.
var tuningFlags = []string{
	"batch", "duplicates", "policy", "rows-per-second", "status-interval", "temp-dir", "tolerance",
}

// copyStepFlags adds the flags of another command to cmd, except for those that describe the source.
func (keys sourceKeys) copyStepFlags(cmd, from *cobra.Command) {
	from.Flags().VisitAll(func(f *pflag.Flag) {
		if keys.table.Lookup(f.Name) == nil && cmd.Flags().Lookup(f.Name) == nil {
			cmd.Flags().AddFlag(f)
		}
	})
}

// applySource sets the flags of step from the command line of cmd, and then from a source in the file at path.
func applySource(step, cmd *cobra.Command, path string, s migrationfile.Source) (err error) {
	flags := step.Flags()
	if f := flags.Lookup("progress-file"); f != nil { // Two sources may select rows of the same table.
		err = f.Value.Set(s.Name + ".liana-progress")
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if flags.Lookup(f.Name) != nil {
			err = errors.Join(err, flags.Set(f.Name, f.Value.String()))
		}
	})
	if err != nil {
		return err
	}

	if err := errors.Join(s.Apply(flags), step.ValidateFlagGroups(), checkLocalPaths(step, nil)); err != nil {
		return cli.Usagef("%s: source %s: %v", path, s.Name, err)
	}
	return nil
}

// loadSources checks a whole migration file, and returns the named sources, or all if there are no names.
func (keys sourceKeys) loadSources(path string, names []string) ([]migrationfile.Source, error) {
	sources, err := migrationfile.Load(path)
	if err != nil {
		return nil, cli.Usagef("%s: %v", path, err)
	}
	for _, s := range sources {
		if err := keys.check(s); err != nil {
			return nil, cli.Usagef("%s: %v", path, err)
		}
	}

	for _, name := range names {
		if !slices.ContainsFunc(sources, func(s migrationfile.Source) bool { return s.Name == name }) {
			return nil, cli.Usagef("%s has no source %q; its sources are: %s", path, name, namesOf(sources))
		}
	}
	return slices.DeleteFunc(sources, func(s migrationfile.Source) bool {
		return len(names) > 0 && !slices.Contains(names, s.Name)
	}), nil
}

// check returns an error for a key that no step would use.
func (keys sourceKeys) check(s migrationfile.Source) error {
	scheme := schemeOf(s)
	if scheme == "redis" && len(s.URLs) > 1 {
		return fmt.Errorf("source %s: want one URL for Redis, even for a cluster", s.Name)
	}

	own := keys.table
	if scheme == "redis" {
		own = keys.redis
	}

	for _, setting := range s.Settings {
		switch name := setting.Flag; {
		case own.Lookup(name) != nil || slices.Contains(tuningFlags, name):
		case !keys.has(name):
			return setting.Errorf("unknown key; the file describes the sources, and flags such as --addr, --mode and " +
				"--repair belong on the command line")
		case !setting.Inherited:
			return setting.Errorf("the key does not apply to a source in %s", scheme)
		}
	}
	return nil
}

func schemeOf(s migrationfile.Source) string {
	if strings.HasPrefix(s.URLs[0], "redis") {
		return "redis"
	}
	if strings.HasPrefix(s.URLs[0], "postgres") {
		return "postgres"
	}
	return "mysql"
}

func namesOf(sources []migrationfile.Source) string {
	var names []string
	for _, s := range sources {
		names = append(names, s.Name)
	}
	return strings.Join(names, " ")
}
