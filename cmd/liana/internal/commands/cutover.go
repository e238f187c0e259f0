package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cutover"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const cutoverHelp = `A cutover makes the cluster refuse every follower, repair and database import of these edges,
including those that are already running.

For a table with a topic, the command first compares all edges while the application and the
follower run. It then pauses the application's writes, applies the last events, and moves the
writes to Liana. That takes seconds at any size. Afterward it audits all edges against the table,
which must not change until the command has ended. To resume an audit, repeat the command.

--writes-command gets one more argument: paused, liana or source. It must return only when every
instance of the application is in that mode. Without it, the command asks on the terminal.

Without a topic, the application must write to both databases, and does not pause. If all edges
are equal, the command exits with code 0. Then let the application write only to Liana.

If the cutover is canceled, keep using the old database, and restart its followers.`

func newCutoverCommand(env *cli.Env) *cobra.Command {
	return newGroup("cutover", "End a migration, so that the old database can no longer change Liana's edges",
		newCutoverSourceCommand(env, "mysql"), newCutoverSourceCommand(env, "postgres"),
		newCutoverSourceCommand(env, "redis"),
		newCutoverStatusCommand(env), newCutoverCompleteCommand(env), newCutoverRevertCommand(env))
}

func newCutoverSourceCommand(env *cli.Env, scheme string) *cobra.Command {
	var flags cutoverFlags
	source := &cutoverSource{scheme: scheme}
	cmd := &cobra.Command{
		Use:   scheme + " URL...",
		Short: "Move the writes of a table's edges to Liana, and refuse further changes from the table",
		Long:  "End the migration of edges. Specify the source as for \"liana verify\".\n\n" + cutoverHelp,
		Example: fmt.Sprintf(`  liana cutover %[1]s %[1]s://app@db.example/shop --table likes \
    --columns src=user_id,dst=note_id,time=created_at --edge-type like --from user --to note \
    --brokers kafka:9092 --topic db1.shop.likes --writes-command ./set-write-mode`, scheme),
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			source.urls = args
			return flags.run(cmd.Context(), env, []*cutoverSource{source})
		},
	}

	if scheme == "redis" {
		cmd.Use = "redis URL"
		cmd.Short = "Prove that Liana has the edges of Redis keys, and refuse further changes from them"
		cmd.Example = `  liana cutover redis redis://cache.example:6379/0 --set 'likes:{user}=user:like:note'`
		cmd.Args = cobra.ExactArgs(1)
	}

	source.register(cmd)
	flags.register(cmd, scheme != "redis")
	return cmd
}

// cutoverSource holds the arguments and flags that describe one source of a cutover.
type cutoverSource struct {
	cutover.Source
	scheme string
	urls   []string
	table  migrate.TableOptions
	redis  migrate.RedisOptions
	topic  topicFlags
}

func (s *cutoverSource) register(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.DurationVar(&s.Tolerance, "tolerance", time.Second,
		"maximum allowed difference between an edge's time in the source and in Liana")
	flags.StringVar(&s.Duplicates, "duplicates", "",
		"which row to compare if the source repeats an edge: first or last (default: first, but stop if in doubt)")
	flags.StringVar(&s.Policy, "policy", "stop",
		"what to do with an invalid row: stop (cancel the cutover) or skip (accept that Liana lacks it)")

	if s.scheme == "redis" {
		addRedisFlags(&s.redis, cmd)
		return
	}
	addTableFlags(&s.table, cmd)
	addAssumePrimaryFlag(&s.table, cmd)
	s.topic.register(cmd)
	addMarkerTableFlag(&s.topic.MarkerTable, cmd)
}

func addMarkerTableFlag(name *string, cmd *cobra.Command) {
	cmd.Flags().StringVar(name, "marker-table", "liana_markers",
		"table in each database whose events the connector also sends to --topic")
}

var errCutoverOfCounters = cli.Usagef("a cutover applies only to edges; remove the counters from the flags")

// open checks the flags, and sets s.Rows and s.Events.
func (s *cutoverSource) open(ctx context.Context, env *cli.Env) (err error) {
	if err := migrate.CheckPolicy(s.Policy); err != nil {
		return err
	}
	comparison := migrate.FullComparison(s.Duplicates, s.Tolerance)
	if err := comparison.Validate(); err != nil {
		return err
	}

	if s.scheme == "redis" {
		if err := s.redis.Compile(time.Now()); err != nil {
			return err
		}
		if s.redis.HasCounters() {
			return errCutoverOfCounters
		}
		s.Rows, err = migrate.OpenRedis(ctx, s.urls[0], &s.redis, env.Logf)
		return err
	}

	if err := s.table.Compile(time.Now()); err != nil {
		return err
	}
	if s.table.HasCounters() {
		return errCutoverOfCounters
	}
	if s.topic.Kafka.Topic != "" || len(s.topic.Kafka.Brokers) > 0 {
		if err := s.topic.compile(s.table.Mapping.Type); err != nil {
			return err
		}
		s.topic.Policy = s.Policy
		s.Events = &s.topic.Options
	}

	s.Rows, err = migrate.OpenTable(ctx, s.scheme, s.urls, &s.table, env.Logf)
	return err
}

// cutoverFlags apply to all sources of a cutover.
type cutoverFlags struct {
	cutover.Options
	writesCommand string
}

// defaultAuditRepairs is low because all edges were equal just before the audit. Many differences suggest that a
// table was emptied without an event.
const defaultAuditRepairs = 100

func (f *cutoverFlags) register(cmd *cobra.Command, mayPause bool) {
	flags := cmd.Flags()
	flags.DurationVar(&f.Settle, "settle", 2*time.Second,
		"time in which an application that still writes only to the old database must reveal itself")

	f.MaxRepairs = defaultAuditRepairs
	if !mayPause {
		return
	}

	flags.StringVar(&f.writesCommand, "writes-command", "",
		"shell command that sets the application's write mode, which is appended to it")
	flags.DurationVar(&f.MaxPause, "max-pause", 10*time.Second,
		"cancel the cutover if it needs longer than this after the application has paused")
	flags.BoolVar(&f.SkipComparison, "skip-comparison", false,
		"pause at once, because an earlier attempt or a full verification has just found no differences")
	flags.BoolVar(&f.AcceptLateWrites, "accept-late-writes", false,
		"let a resumed audit copy the changes that were made to the table after the switch")
	flags.IntVar(&f.MaxRepairs, "max-repairs", defaultAuditRepairs,
		"let the audit repair nothing if more than this many edges differ")
	flags.BoolVar(&f.TrustSource, "trust-source", false, "let the audit delete over 1% of a type's edges")
	flags.StringVar(&f.SaveDir, "save-dir", "",
		"directory for copies of the edges that the audit deletes or overwrites (default: current directory)")
}

func (f *cutoverFlags) run(ctx context.Context, env *cli.Env, sources []*cutoverSource) error {
	start := time.Now()
	var opened []cutover.Source
	for _, s := range sources {
		if err := s.open(ctx, env); err != nil {
			return err
		}
		defer s.Rows.Close()
		opened = append(opened, s.Source)
	}

	switch {
	case f.writesCommand != "":
		f.SetWriteMode = func(ctx context.Context, mode cutover.WriteMode) error {
			return runWritesCommand(ctx, env, f.writesCommand, mode)
		}
	case opened[0].Events != nil && env.Asks():
		f.SetWriteMode = func(ctx context.Context, mode cutover.WriteMode) error {
			return askForWriteMode(ctx, env, mode)
		}
	}

	result, err := cutover.Run(ctx, opened, migrationTarget(env), f.Options, env.Console)
	if err != nil && len(result.Comparisons)+len(result.Audits) == 0 {
		return err
	}

	return cmp.Or(err, env.Out.Value(result, func(w io.Writer) {
		printCutoverResult(w, result)
		if err != nil {
			return
		}

		advice := "the application no longer needs the old database"
		if result.HasExceptions() {
			advice = "keep a copy of the old database, because Liana may differ from it as reported above"
		}
		fmt.Fprintf(w, "the cutover is complete after %.1fs; %s\n", time.Since(start).Seconds(), advice)
	}))
}

func printCutoverResult(w io.Writer, result cutover.Result) {
	for _, report := range result.Comparisons {
		fmt.Fprintln(w, "before the pause:")
		printVerifyReport(w, *report)
	}

	for _, report := range result.Audits {
		fmt.Fprintln(w, "audit:")
		printVerifyReport(w, *report)
		if report.NotAddedCount > 0 {
			fmt.Fprintf(w, "not added: %s whose vertex has kept no other edge, and may have been erased:\n  %s\n",
				cli.Plural(report.NotAddedCount, "missing edge"), strings.Join(report.NotAdded, "\n  "))
		}
	}

	if result.Conflicts > 0 {
		fmt.Fprintf(w, "not copied: %s that had a new event and a change in Liana; unless the connector has "+
			"repeated old events, something still writes to the old tables\n", cli.Plural(result.Conflicts, "edge"))
	}
}

func runWritesCommand(ctx context.Context, env *cli.Env, command string, mode cutover.WriteMode) error {
	cmd := exec.CommandContext(ctx, "sh", "-c", command+" "+string(mode))
	cmd.Stdout = env.Stderr
	cmd.Stderr = env.Stderr
	cmd.WaitDelay = time.Second // A child that keeps the output open must not prolong the pause.
	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return fmt.Errorf("--writes-command failed for the mode %s: %w", mode, err)
	}
	return nil
}

// askForWriteMode lets the operator set the write mode.
func askForWriteMode(ctx context.Context, env *cli.Env, mode cutover.WriteMode) error {
	env.Logf("set the write mode of every instance of the application to %q now", mode)
	if mode == cutover.WriteToSource { // The command is about to fail, so nothing depends on the answer.
		return nil
	}

	// The error of Confirm would claim that nothing has changed.
	if env.Confirm(ctx, fmt.Sprintf("continue, because the write mode is %q", mode)) != nil {
		return fmt.Errorf("the write mode %s was not confirmed", mode)
	}
	return nil
}

func newCutoverCompleteCommand(env *cli.Env) *cobra.Command {
	var dstTypes []string
	cmd := &cobra.Command{
		Use:   "complete TYPE",
		Short: "Complete a cutover without finishing its audit",
		Long: `Complete a cutover whose audit cannot finish, for example because the old tables were emptied.

Liana then keeps any difference that the audit would have repaired. These are the changes that had
no event and came after the comparison of their rows. The command asks for confirmation, so a
script must add --yes.`,
		Example: "  liana cutover complete like --yes",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx := cmd.Context()
			schema, err := env.Admin().GetSchema(ctx, new(lianav1.GetSchemaRequest))
			if err != nil {
				return err
			}

			pending := make(map[uint64][]string) // The destination types of each attempt.
			for _, c := range schema.GetCutovers() {
				isSelected := c.Type == args[0] && (dstTypes == nil || slices.Contains(dstTypes, c.DstType))
				if isSelected && c.AuditPosition != "" {
					pending[c.Attempt] = append(pending[c.Attempt], c.DstType)
				}
			}
			if len(pending) == 0 {
				return fmt.Errorf("no audit of these %s edges is pending; see `liana cutover status`", args[0])
			}
			if err := env.RequireConfirmation(ctx, "give up the audit of the "+args[0]+" edges"); err != nil {
				return err
			}

			var resp *lianav1.SetCutoverResponse
			for attempt, dstTypes := range pending {
				resp, err = env.Admin().SetCutover(ctx, &lianav1.SetCutoverRequest{
					Targets: []*lianav1.CutoverTarget{{Type: args[0], DstTypes: dstTypes}},
					Step:    lianav1.CutoverStep_CUTOVER_COMPLETE,
					Attempt: attempt,
				})
				if err != nil {
					return err
				}
			}
			return env.Out.Message(resp, func(w io.Writer) { fmt.Fprintln(w, "the cutover is complete") })
		},
	}

	cmd.Flags().StringSliceVar(&dstTypes, "to", nil, "destination types, such as note,comment (default: all)")
	addYesFlag(cmd, env)
	return cmd
}

func newCutoverStatusCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "List the edge types that refuse changes from their old database",
		Long: `List the edge types that refuse changes from their old database.

If the command of a cutover was killed, the state shows what to do:

  incomplete  Let the application write to the old database, run "liana cutover revert TYPE", restart
              the followers, and start again.
  auditing    Repeat the command.
  complete    Let the application write to Liana.`,
		Example: "  liana cutover status",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := env.Admin().GetSchema(cmd.Context(), new(lianav1.GetSchemaRequest))
			if err != nil {
				return err
			}

			list := []cli.ProtoJSON[*lianav1.Cutover]{}
			for _, c := range resp.GetCutovers() {
				list = append(list, cli.ProtoJSON[*lianav1.Cutover]{Msg: c})
			}
			return env.Out.Value(map[string]any{"cutovers": list}, func(w io.Writer) {
				printCutovers(w, resp.GetCutovers())
			})
		},
	}
}

func printCutovers(w io.Writer, cutovers []*lianav1.Cutover) {
	if len(cutovers) == 0 {
		fmt.Fprintln(w, "no edge type has been cut over")
		return
	}
	fmt.Fprintln(w, "TYPE\tTO\tSTATE\tSINCE")
	for _, c := range cutovers {
		state := "incomplete"
		switch {
		case c.Complete:
			state = "complete"
		case migrate.DecodeCutover(c).Switched():
			state = "auditing"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", c.Type, c.DstType, state, cli.FormatTime(c.Time))
	}
}

func newCutoverRevertCommand(env *cli.Env) *cobra.Command {
	target := new(lianav1.CutoverTarget)
	cmd := &cobra.Command{
		Use:   "revert TYPE",
		Short: "Let the old database change the edges of a type again",
		Long: `Accept followers, repairs and database imports of an edge type again.

They delete the edges that the old database lacks, including those that the application has written
since the cutover. First bring that database up to date, and check it with "liana verify --full".
The command asks for confirmation, so a script must add --yes.`,
		Example: "  liana cutover revert like --to note --yes",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			target.Type = args[0]
			action := fmt.Sprintf("let followers and repairs delete the %s edges that the old database lacks", args[0])
			if err := env.RequireConfirmation(cmd.Context(), action); err != nil {
				return err
			}

			req := &lianav1.SetCutoverRequest{
				Targets: []*lianav1.CutoverTarget{target},
				Step:    lianav1.CutoverStep_CUTOVER_REVERT,
			}
			return printCall(cmd.Context(), env, env.Admin().SetCutover, req,
				func(w io.Writer, _ *lianav1.SetCutoverResponse) {
					fmt.Fprintln(w, "followers, imports and repairs are accepted again")
				})
		},
	}
	cmd.Flags().StringSliceVar(&target.DstTypes, "to", nil, "destination types, such as note,comment (default: all)")
	addYesFlag(cmd, env)
	return cmd
}
