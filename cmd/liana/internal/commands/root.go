// Package commands assembles the command tree of the liana client, and runs a command line.
//
// The packages [data], [admin], [backup] and [migrate] define the commands, and do not import each
// other. The tests that run whole commands are beside their group, and share package clitest.
//
// Commands use only the public gRPC API, except for "backup verify" and "restore", which also open
// local stores. They validate argument syntax and leave all other validation to the server. Results
// go to stdout, and everything else goes to stderr.
package commands

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lianadb/liana/cmd/liana/internal/backup"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/cmd/liana/internal/commands/admin"
	"github.com/lianadb/liana/cmd/liana/internal/commands/data"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
)

const defaultTimeout = 10 * time.Second

// Config holds what a command needs from its process.
type Config struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Version is the version of the binary.
	Version string
}

// Run executes a command line, excluding the executable's name, and returns the exit code.
func Run(ctx context.Context, args []string, cfg Config) int {
	env := &cli.Env{Stdin: cfg.Stdin, Stdout: cfg.Stdout, Stderr: cfg.Stderr}
	defer env.Conn.Close()

	// Any error before the command starts is a usage error.
	started := false
	root := NewRootCommand(env, cfg, func(cmd *cobra.Command) error {
		started = true
		return rejectRepeatedFlags(cmd, args)
	})

	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		addCompletions(root, env)
	}

	args = escapeNegativeArgs(root, args)
	root.SetArgs(args)
	root.SetIn(cfg.Stdin)
	root.SetOut(cfg.Stdout)
	root.SetErr(cfg.Stderr)

	cmd, err := root.ExecuteContextC(ctx)
	if err != nil && !started {
		err = cli.Usagef("%v", err)
		env.Out.JSON = wantsJSON(args)
	}
	return exitCode(env, cmd, err)
}

// NewRootCommand builds the command tree. It calls onStart once the flags have been parsed and checked.
func NewRootCommand(env *cli.Env, cfg Config, onStart func(*cobra.Command) error) *cobra.Command {
	var format string
	root := &cobra.Command{
		Use:     "liana",
		Version: cfg.Version,
		Short:   "Command-line client for Liana, a store for likes, favorites and follows",
		Long: `Command-line client for Liana, a store for likes, favorites and follows.

Write vertices as type:id, such as user:42. The ID is everything after the first colon. Tables
quote IDs that contain unprintable characters. Times can have these formats:

  RFC 3339 or a date  2013-09-01T12:00:00Z, 2013-09-01, 2013-09, 2013
  Unix time           1378036800s, 1378036800000ms, 1378036800000000 (microseconds)
  Relative            now, -1h, -30d, +1d

A command that destroys more than one edge or counter asks first, unless you add --yes. It fails if
it runs in the background or its standard input is not a terminal, so a script must add --yes.

Exit codes: 0 success, 1 failure, 2 invalid usage, 3 skipped rows or an incomplete answer.
The check, verify and status commands list their own exit codes.

With -o json, the last line of standard error describes a failure as {"error": {...}}. That object has
a message and the exit_code. It also has the server's code, reason and metadata, a hint and a command
for help, where they apply. Earlier lines are notes in plain text.

Your shell can complete commands, flags and the names in the schema. See "liana completion --help".`,
		Example: `  liana demo
  liana edge add user:42 like note:7
  liana edge count note:7 like --in
  liana edge list note:7 liked_by --limit 10`,
		SilenceErrors: true,
		SilenceUsage:  true,
		PersistentPreRunE: func(cmd *cobra.Command, args []string) error {
			if err := errors.Join(checkRootFlags(cmd, env, format), cmd.ValidateRequiredFlags(),
				cmd.ValidateFlagGroups(), checkLocalPaths(cmd, args)); err != nil {
				return err
			}
			env.Out = cli.Printer{W: env.Stdout, JSON: format == "json"}
			env.HideProgress = env.Out.JSON
			if cmd.Flags().Changed("timeout") {
				env.StallTimeout = env.Conn.Timeout
			}
			return onStart(cmd)
		},
	}
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		// Report only the flag's name. The error from pflag includes the whole argument, which could be
		// a MySQL-style -pPASSWORD.
		var unknown *pflag.NotExistError
		if errors.As(err, &unknown) && unknown.GetSpecifiedShortnames() != "" {
			return cli.Usagef("unknown flag: -%s", unknown.GetSpecifiedName())
		}
		return err
	})
	flags := root.PersistentFlags()
	flags.StringVar(&env.Conn.Addr, "addr", cmp.Or(os.Getenv("LIANA_ADDR"), cli.DefaultAddr),
		"gRPC addresses of one or more nodes, as host:port,host:port; overrides $LIANA_ADDR")
	addTLSFlags(&env.Conn.TLS, flags)
	flags.DurationVar(&env.Conn.Timeout, "timeout", defaultTimeout,
		"timeout for each request, including retries; "+
			"for import, migrate, sync, backup, restore and cluster init, the default is 1m")
	flags.StringVar(&env.Conn.KeyFile, "key-file", "",
		"file that contains the API key (default: the key in $LIANA_KEY, or the file in $LIANA_KEY_FILE)")
	addFormatFlag(&format, flags)
	addCommands(root, env)
	return root
}

// addCommands adds the top-level commands, grouped by task for the help.
func addCommands(root *cobra.Command, env *cli.Env) {
	add := func(task string, constructors ...func(*cli.Env) *cobra.Command) {
		root.AddGroup(&cobra.Group{ID: task, Title: task + ":"})
		for _, newCommand := range constructors {
			cmd := newCommand(env)
			cmd.GroupID = task
			root.AddCommand(cmd)
		}
	}

	add("Set up",
		data.NewDemoCommand, admin.NewDeployCommand, data.NewSchemaCommand, admin.NewKeyCommand)
	add("Read and write data",
		data.NewEdgeCommand, data.NewVertexCommand, data.NewCounterCommand, data.NewRankingCommand,
		data.NewTotalsCommand, data.NewQueryCommand, data.NewWatchCommand)
	add("Migrate data",
		migrate.NewCommand, migrate.NewImportCommand, migrate.NewExportCommand, migrate.NewSyncCommand)
	add("Back up and recover",
		backup.NewCommand, backup.NewRestoreCommand, backup.NewUndoCommand)
	add("Operate the cluster",
		newClusterCommand, admin.NewCacheCommand, admin.NewSinkCommand)
	add("Monitor and troubleshoot",
		admin.NewStatusCommand, data.NewJobsCommand, admin.NewCheckCommand, admin.NewDebugCommand)
	root.AddCommand(newVersionCommand(env))
}

func newClusterCommand(env *cli.Env) *cobra.Command {
	return admin.NewClusterCommand(env, backup.LostDeletions{})
}

func checkRootFlags(cmd *cobra.Command, env *cli.Env, format string) error {
	if format != "table" && format != "json" {
		if cmd.Flag("file") != nil {
			return cli.Usagef("-o: want table or json, got %q; to write to a file, use --file", format)
		}
		return cli.Usagef("-o: want table or json, got %q", format)
	}
	if strings.Contains(env.Conn.Addr, "@") {
		return cli.Usagef("--addr: want host:port without a user name or password; give an API key with --key-file")
	}
	if env.Conn.Timeout <= 0 {
		return cli.Usagef("--timeout: want a duration above 0, such as 10s, got %s", env.Conn.Timeout)
	}
	return nil
}

var negativeNumber = regexp.MustCompile(`^-[0-9]+$`)

// escapeNegativeArgs moves negative numbers to the end of args, after "--", so that -3 is not
// parsed as a flag. It applies only to commands marked with cmdutil.TakesNegatives. Those commands
// take the number last, so the order of their arguments does not change.
func escapeNegativeArgs(root *cobra.Command, args []string) []string {
	cmd, _, err := root.Find(args)
	if err != nil || cmd.Annotations[cmdutil.TakesNegatives] == "" {
		return args
	}

	var kept, moved, tail []string
	for i, arg := range args {
		if arg == "--" {
			tail = args[i+1:]
			break
		}
		if negativeNumber.MatchString(arg) && (i == 0 || !wantsValue(cmd, args[i-1])) {
			moved = append(moved, arg)
		} else {
			kept = append(kept, arg)
		}
	}

	if len(moved)+len(tail) == 0 {
		return kept
	}
	return append(append(append(kept, "--"), moved...), tail...)
}

// wantsValue reports whether arg is a flag whose value is the next argument.
func wantsValue(cmd *cobra.Command, arg string) bool {
	name, long := strings.CutPrefix(arg, "--")
	if !long || strings.Contains(name, "=") {
		return false
	}
	flag := cmd.Flags().Lookup(name)
	if flag == nil {
		flag = cmd.InheritedFlags().Lookup(name)
	}
	return flag != nil && flag.NoOptDefVal == ""
}

// exitCode prints err, if there is one, and returns the exit code.
func exitCode(env *cli.Env, cmd *cobra.Command, err error) int {
	if err == nil {
		return 0
	}

	code, help := cli.ExitFailed, ""
	if exit, ok := errors.AsType[*cli.ExitError](err); ok {
		code, err = exit.Code, exit.Err
	} else if _, ok := errors.AsType[*cli.UsageError](err); ok {
		code, help = cli.ExitUsage, cmd.CommandPath()+" --help"
	}

	if err != nil {
		report := env.Report(err)
		report.ExitCode, report.Help = code, help
		report.Print(env.Console, env.Out.JSON)
	}
	return code
}
