// Package commands defines the commands, flags and help text of the liana client.
//
// Commands use only the public gRPC API, except for "backup verify" and "restore", which also open
// local stores. They validate argument syntax and leave all other validation to the server. Results
// go to stdout, and everything else goes to stderr.
package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// Exit codes. The check, verify and status commands define their own.
const (
	exitFailed  = 1 // a request or file operation failed
	exitUsage   = 2 // the command line is invalid
	exitPartial = 3 // the cluster rejected a part of the input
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
	env := &cli.Env{Stdin: cfg.Stdin, Stdout: cfg.Stdout, Console: cli.Console{Stderr: cfg.Stderr}}
	defer env.Conn.Close()

	// Any error before the command starts is a usage error.
	started := false
	root := newRootCommand(env, cfg, func(cmd *cobra.Command) error {
		started = true
		return rejectRepeatedFlags(cmd, args)
	})

	args = escapeNegativeArgs(root, args)
	root.SetArgs(args)
	root.SetIn(cfg.Stdin)
	root.SetOut(cfg.Stdout)
	root.SetErr(cfg.Stderr)

	cmd, err := root.ExecuteContextC(ctx)
	if err != nil && !started {
		err = cli.Usagef("%v", err)
	}
	return exitCode(env, cmd, err)
}

// newRootCommand builds the command tree. It calls onStart once the flags have been parsed and checked.
func newRootCommand(env *cli.Env, cfg Config, onStart func(*cobra.Command) error) *cobra.Command {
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

If standard input is a terminal, a command that destroys more than one edge or counter asks first,
unless you add --yes. In the background, it fails instead. With any other input, such as a pipe,
--yes is needed only for undo, a schema that drops data, and --mode bulk.

Exit codes: 0 success, 1 failure, 2 invalid usage, 3 an import or sync skipped rows.
The check, verify and status commands list their own exit codes.`,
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
	flags.StringVarP(&format, "output-format", "o", "table", "output format: table or json")
	addCommands(root, env)
	return root
}

// addCommands adds the top-level commands, grouped by task for the help.
func addCommands(root *cobra.Command, env *cli.Env) {
	add := func(task string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: task, Title: task + ":"})
		for _, cmd := range commands {
			cmd.GroupID = task
			root.AddCommand(cmd)
		}
	}

	add("Set up", NewDemoCommand(env), NewDeployCommand(env), NewSchemaCommand(env), NewKeyCommand(env))
	add("Read and write data", NewEdgeCommand(env), NewVertexCommand(env), NewCounterCommand(env),
		NewRankingCommand(env), NewWatchCommand(env))
	add("Query several lists", newTraverseCommand(env), newIntersectCommand(env), newDifferenceCommand(env),
		newUnionCommand(env))
	add("Migrate data", NewMigrateCommand(env), NewImportCommand(env), NewExportCommand(env), NewSyncCommand(env))
	add("Back up and recover", NewBackupCommand(env), NewRestoreCommand(env), NewUndoCommand(env))
	add("Operate the cluster", NewClusterCommand(env), NewCacheCommand(env), NewSinkCommand(env))
	add("Monitor and troubleshoot", NewStatusCommand(env), NewCheckCommand(env), NewDebugCommand(env))
	root.AddCommand(newVersionCommand(env))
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

// NewGroup returns a command that only contains subcommands. It fails for an unknown subcommand,
// whereas cobra's default is to print help and succeed.
func NewGroup(use, short string, children ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use:   use,
		Short: short,
		Args:  cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return cli.Usagef("unknown command %q for %q", args[0], cmd.CommandPath())
			}
			return cli.Usagef("%q requires a subcommand", cmd.CommandPath())
		},
	}
	cmd.AddCommand(children...)
	return cmd
}

// PrintCall calls a unary method and prints its response as JSON, or with the table function.
func PrintCall[Req, Resp proto.Message](ctx context.Context, env *cli.Env,
	method func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req, table func(io.Writer, Resp),
) error {
	resp, err := method(ctx, req)
	if err != nil {
		return err
	}
	return env.Out.Message(resp, func(w io.Writer) { table(w, resp) })
}

// checkResults returns an error unless a batch read has one result per vertex.
func checkResults(results, vertices int) error {
	if results != vertices {
		return fmt.Errorf("the server returned %d results for %d vertices", results, vertices)
	}
	return nil
}

// TakesNegatives marks commands whose last argument is a number that may be negative.
const TakesNegatives = "liana.takes-negatives"

var negativeNumber = regexp.MustCompile(`^-[0-9]+$`)

// escapeNegativeArgs moves negative numbers to the end of args, after "--", so that -3 is not
// parsed as a flag. It applies only to commands marked with takesNegatives. Those commands take the
// number last, so the order of their arguments does not change.
func escapeNegativeArgs(root *cobra.Command, args []string) []string {
	cmd, _, err := root.Find(args)
	if err != nil || cmd.Annotations[TakesNegatives] == "" {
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

	var exit *cli.ExitError
	var usage *cli.UsageError
	switch {
	case errors.As(err, &exit):
		if exit.Err != nil {
			env.PrintError(exit.Err)
		}
		return exit.Code

	case errors.As(err, &usage):
		env.Logf("error: %v", err)
		env.Logf("run '%s --help' for usage", cmd.CommandPath())
		return exitUsage

	default:
		env.PrintError(err)
		return exitFailed
	}
}
