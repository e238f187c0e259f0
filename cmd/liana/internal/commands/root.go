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

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// Exit codes, beside 0 for success. `liana check` has its own (see check.go).
const (
	exitFailed  = 1 // the server refused or failed, or a file could not be read
	exitUsage   = 2 // the command line is wrong
	exitPartial = 3 // an import under policy skip rejected rows
)

const defaultTimeout = 10 * time.Second

// Config holds what a command needs from its process.
type Config struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Version is the version of the binary.
	Version string

	// checkOffline, if non-nil, replaces the data directory check in tests.
	checkOffline offlineChecker
}

// run executes one command line (without the program's name) and returns the exit code.
func Run(ctx context.Context, args []string, cfg Config) int {
	env := &cli.Env{Stdin: cfg.Stdin, Stdout: cfg.Stdout, Console: cli.Console{Stderr: cfg.Stderr}}
	defer env.Conn.Close()
	// Any error before the command starts is a usage error.
	started := false
	root := newRootCommand(env, cfg, func() { started = true })
	root.SetArgs(escapeNegativeArgs(root, args))
	root.SetIn(cfg.Stdin)
	root.SetOut(cfg.Stdout)
	root.SetErr(cfg.Stderr)
	cmd, err := root.ExecuteContextC(ctx)
	if err != nil && !started {
		err = cli.Usagef("%v", err)
	}
	return exitCode(env, cmd, err)
}

// newRootCommand builds the command tree. It calls onStart once the command line has been accepted.
func newRootCommand(env *cli.Env, cfg Config, onStart func()) *cobra.Command {
	var format string
	root := &cobra.Command{
		Use:     "liana",
		Version: cfg.Version,
		Short:   "Command-line client of Liana, a store for likes, favourites and follows",
		Long: `Command-line client of Liana, a store for likes, favourites and follows.

Vertices are written type:id, for example user:42. Times are RFC 3339
("2013-09-01T12:00:00Z"), a date, a month (2013-09), a year, an integer
(microseconds since 1970), an integer with a unit (1378036800s, 1378036800000ms,
…us), "now", or relative to now ("-1h", "-30d", "+1d").

Exit codes: 0 ok, 1 the server refused or failed, 2 wrong usage, 3 an import
skipped rows.`,
		Example: `  liana demo
  liana edge add user:42 like note:7
  liana edge count note:7 like --in
  liana edge list note:7 like --in --limit 10`,
		SilenceErrors: true,
		SilenceUsage:  true,
		PersistentPreRunE: func(cmd *cobra.Command, args []string) error {
			if err := errors.Join(checkRootFlags(env, format), cmd.ValidateFlagGroups(), checkLocalPaths(cmd, args)); err != nil {
				return err
			}
			env.Out = cli.Printer{W: env.Stdout, JSON: format == "json"}
			env.HideProgress = env.Out.JSON
			if cmd.Flags().Changed("timeout") {
				env.StallTimeout = env.Conn.Timeout
			}
			onStart()
			return nil
		},
	}
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		// Its text shows all that stands behind the dash: a password, where clients of MySQL take -pPASSWORD.
		var unknown *pflag.NotExistError
		if errors.As(err, &unknown) && unknown.GetSpecifiedShortnames() != "" {
			return cli.Usagef("unknown flag: -%s", unknown.GetSpecifiedName())
		}
		return err
	})
	flags := root.PersistentFlags()
	flags.StringVar(&env.Conn.Addr, "addr", cmp.Or(os.Getenv("LIANA_ADDR"), cli.DefaultAddr), "address of lianad (host:port; default from $LIANA_ADDR)")
	addTLSFlags(&env.Conn.TLS, flags)
	flags.DurationVar(&env.Conn.Timeout, "timeout", defaultTimeout, "longest wait for one call")
	flags.StringVar(&env.Conn.KeyFile, "key-file", "", "file with the API key (default: $LIANA_KEY_FILE, or the key in $LIANA_KEY)")
	flags.StringVarP(&format, "output-format", "o", "table", "table or json (one JSON document)")
	root.AddCommand(
		newEdgeCommand(env), newVertexCommand(env), newCounterCommand(env), newWatchCommand(env),
		newTraverseCommand(env), newIntersectCommand(env), newDifferenceCommand(env), newUnionCommand(env),
		newImportCommand(env), newVerifyCommand(env), newExportCommand(env), newBackupCommand(env), newRestoreCommand(env),
		newStatusCommand(env), newTopCommand(env), newCheckCommand(env, cfg.checkOffline), newClusterCommand(env), newCacheCommand(env),
		newSchemaCommand(env), newAuthCommand(env), newDemoCommand(env), newVersionCommand(env),
	)
	return root
}

func checkRootFlags(env *cli.Env, format string) error {
	if format != "table" && format != "json" {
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

// newGroup makes a command that only holds others. Cobra would answer a wrong name
// below it with the help text and success.
func newGroup(use, short string, children ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use:   use,
		Short: short,
		Args:  cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return cli.Usagef("unknown command %q for %q", args[0], cmd.CommandPath())
			}
			return cli.Usagef("%q needs one of its commands", cmd.CommandPath())
		},
	}
	cmd.AddCommand(children...)
	return cmd
}

// takesNegatives marks commands whose last argument is a number that may be negative.
const takesNegatives = "liana.takes-negatives"

var negativeNumber = regexp.MustCompile(`^-[0-9]+$`)

// escapeNegativeArgs moves a negative number behind "--" where it is the argument of
// a command so marked: otherwise -3 would be read as a flag. The number is the last
// argument of those commands, so the order of the arguments stays.
func escapeNegativeArgs(root *cobra.Command, args []string) []string {
	cmd, _, err := root.Find(args)
	if err != nil || cmd.Annotations[takesNegatives] == "" {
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

// wantsValue says whether arg is a flag whose value is the next argument.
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
