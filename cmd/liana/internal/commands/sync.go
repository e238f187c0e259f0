package commands

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/sqlsync"
)

func newSyncCommand(env *cli.Env) *cobra.Command {
	return newGroup("sync", "Keep count columns or edge tables in another database current", newSyncMySQLCommand(env))
}

// addSyncTargetFlags adds the flags that describe one target.
func addSyncTargetFlags(t *sqlsync.Target, cmd *cobra.Command) {
	addCounterTableFlags(&t.TableOptions, cmd)
	addAssumePrimaryFlag(&t.TableOptions, cmd)
	addNewRowFlags(t, cmd)

	flags := cmd.Flags()
	flags.Lookup("columns").Usage += ", and count:LIST"
	flags.StringVar(&t.Policy, "policy", "stop",
		"what to do with a row that is invalid or that MySQL rejects: stop or skip (report it and continue)")
	flags.BoolVar(&t.Full, "full", false, "start by comparing all rows, even if there is a saved position")
	flags.BoolVar(&t.TrustLiana, "trust-liana", false,
		"let a comparison delete more than 1% of the rows, or reset their counts to 0")
}

// addNewRowFlags adds the flags that say where and how to insert a row.
func addNewRowFlags(t *sqlsync.Target, cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&t.ShardRule, "shard-rule", "",
		"SQL expression that computes the name of a row's table from its IDs, "+
			`such as "CONCAT('likes_', user_id % 256)"`)
	flags.StringArrayVar(&t.InsertValues, "insert-value", nil,
		"COLUMN=SQL to set in new rows of an edge table, such as deleted_at=NULL (repeatable)")
}

// addSyncFlags adds the flags that apply to all targets.
func addSyncFlags(opts *sqlsync.Options, cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.DurationVar(&opts.Interval, "sync-interval", 5*time.Second,
		"how often to write the rows that have changed, 10ms to 1h")
	flags.BoolVar(&opts.UntilCaughtUp, "until-caught-up", false,
		"exit once the tables have all changes that were made before the start")
	flags.StringVar(&opts.TempDir, "temp-dir", "",
		"directory for the temporary files of a comparison (default: the system's)")
	flags.StringVar(&opts.MetricsAddr, "metrics-addr", "", "serve Prometheus metrics at /metrics on this host:port")
}

func newSyncMySQLCommand(env *cli.Env) *cobra.Command {
	var target sqlsync.Target
	var opts sqlsync.Options
	cmd := &cobra.Command{
		Use:   "mysql URL...",
		Short: "Keep count columns or edge tables in MySQL or MariaDB equal to Liana",
		Long: `Keep count columns, such as notes.like_count, or the old edge tables equal to Liana.

For counts, give --vertex-type, and the roles vertex_id, count:LIST and metric:NAME in --columns.
A LIST is TYPE[:in|out[:NEIGHBOR_TYPE]][=LABEL], such as like:in. The command writes absolute
values, and updates a row at most once per --sync-interval. It never inserts or deletes such rows.

For edges, give the same flags as to "liana import mysql". The command inserts, updates and deletes
rows, so that the application can return to the tables. It waits until their cutover is complete.

For a sharded table, give the URL of every server, a pattern in --table, and --shard-rule.

The command runs until it is interrupted, and saves its position in the table liana_sync. It compares
all rows on its first start, after a restore or a bulk load, and if Liana no longer has the changes
that it missed. A second process with the same flags waits until the first has stopped.

Counts need an API key with the read role, and edges need the admin role. If standard input is a
terminal, the command asks for confirmation unless you add --yes.`,
		Example: `  liana sync mysql mysql://liana@db.example/shop --table notes --vertex-type note \
    --columns vertex_id=id,count:like:in=like_count,metric:views=view_count
  liana sync mysql mysql://liana@db1.example/shop mysql://liana@db2.example/shop \
    --table 'likes_[0-9]*' --shard-rule "CONCAT('likes_', user_id % 256)" \
    --columns src=user_id,dst=note_id,time=created_at --edge-type like --from user --to note`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, urls []string) error {
			target.URLs = urls
			return runSync(cmd.Context(), env, []sqlsync.Target{target}, opts)
		},
	}

	addSyncTargetFlags(&target, cmd)
	addSyncFlags(&opts, cmd)
	addYesFlag(cmd, env)
	return cmd
}

// runSync runs the targets, and prints what it has written when all have stopped.
func runSync(ctx context.Context, env *cli.Env, targets []sqlsync.Target, opts sqlsync.Options) error {
	for i := range targets {
		if err := targets[i].Validate(); err != nil {
			return err
		}
	}
	if err := env.Confirm(ctx, "overwrite data in MySQL with that of the cluster at "+env.Conn.Addr); err != nil {
		return err
	}

	env.UseBulkMode()
	statuses, err := sqlsync.Run(ctx, env, targets, opts)
	if err != nil {
		return err
	}

	err = env.Out.Value(map[string]any{"targets": statuses}, func(w io.Writer) {
		fmt.Fprintln(w, "TARGET\tCHANGES\tINSERTED\tUPDATED\tDELETED\tMISSING\tREJECTED")
		for _, s := range statuses {
			fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%d\t%d\t%d\n",
				s.Target, s.Changes, s.Inserted, s.Updated, s.Deleted, s.Missing, s.Rejected)
		}
	})
	if err != nil {
		return err
	}

	if slices.ContainsFunc(statuses, func(s sqlsync.Status) bool { return s.Rejected > 0 }) {
		return &cli.ExitError{Code: exitPartial}
	}
	return nil
}
