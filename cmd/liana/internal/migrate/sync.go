package migrate

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/sqlsync"
)

// NewSyncCommand returns the command "liana sync".
func NewSyncCommand(env *cli.Env) *cobra.Command {
	return cmdutil.NewGroup("sync", "Keep count columns in another database current", newSyncMySQLCommand(env))
}

func newSyncMySQLCommand(env *cli.Env) *cobra.Command {
	var credentials datasource.Credentials
	config := &sqlsync.Config{Password: credentials.Password}
	cmd := &cobra.Command{
		Use:   "mysql URL...",
		Short: "Keep count columns in MySQL or MariaDB equal to Liana",
		Long: `Keep count columns, such as notes.like_count, equal to Liana.

The roles in --columns are vertex_id, count:LIST and metric:NAME. A LIST is
TYPE[:in|out[:NEIGHBOR_TYPE]][=LABEL], such as like:in. The command writes absolute values, and
updates a row at most once per --sync-interval. It never inserts or deletes a row, and keeps the
other columns of a row from changing. Triggers that write to other tables do run. A locked row is
written once it is free. The command waits while a derived counter or a bulk load is unfinished.

For a sharded table, give the URL of every server, a pattern in --table, and --shard-rule.

` + uuidHelp + `

The command runs until it is interrupted, and saves its position in the table liana_sync. It compares
all rows on its first start, after a bulk load, and if Liana no longer has the changes that it missed.
After a restore or a promotion, it stops until you add --full. A second process with the same flags
waits until the first has stopped.

The API key needs the read role. The command asks for confirmation, because it overwrites the columns,
so a service or a script must add --yes.`,
		Example: `  liana sync mysql mysql://liana@db.example/shop --table notes --vertex-type note \
    --columns vertex_id=id,count:like:in=like_count,metric:views=view_count
  liana sync mysql mysql://liana@db1.example/shop mysql://liana@db2.example/shop \
    --table 'notes_[0-9]*' --shard-rule "CONCAT('notes_', id % 256)" \
    --vertex-type note --columns vertex_id=id,count:like:in=like_count`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, urls []string) error {
			for _, text := range urls {
				u, _, err := credentials.ParseURL("mysql", text)
				if err != nil {
					return err
				}
				config.URLs = append(config.URLs, u)
			}
			return runSync(cmd.Context(), env, config)
		},
	}

	addPasswordFlag(&credentials, cmd)
	addSyncFlags(config, cmd)
	cmdutil.AddYesFlag(cmd, env)
	return cmd
}

func addSyncFlags(c *sqlsync.Config, cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&c.Table, "table", "",
		"table, such as notes or shop.notes, or a pattern for its shards, such as 'part_*.notes_[0-9]*'")
	flags.StringVar(&c.ShardRule, "shard-rule", "",
		`SQL expression that computes the name of a row's table from its ID, such as "CONCAT('notes_', id % 256)"`)
	flags.StringVar(&c.Where, "where", "",
		`SQL condition that selects the rows, such as "kind = 'note'" (default: all rows)`)
	flags.StringSliceVar(&c.KeyColumns, "key-columns", nil,
		"comma-separated columns that identify a row (default: the primary key or another unique key)")
	flags.StringVar(&c.VertexType, "vertex-type", "", "type of the vertices that the rows describe, such as note")
	flags.StringSliceVar(&c.Columns, "columns", nil,
		"comma-separated ROLE=COLUMN pairs, such as vertex_id=id,count:like:in=like_count")
	flags.BoolVar(&c.AssumePrimary, "assume-primary", false, "do not check that each server is the primary")

	flags.StringVar(&c.Policy, "policy", "stop",
		"what to do with a row that is invalid or that MySQL rejects: stop or skip (report it and continue)")
	flags.BoolVar(&c.Full, "full", false, "start by comparing all rows, even if there is a saved position")
	flags.BoolVar(&c.TrustLiana, "trust-liana", false,
		"let a comparison reset the counts of more than 1% of the rows to 0, or remove more than 10% of a column")
	flags.DurationVar(&c.Interval, "sync-interval", 5*time.Second,
		"how often to write the rows that have changed, 10ms to 1h")
	flags.BoolVar(&c.UntilCaughtUp, "until-caught-up", false,
		"exit once the tables have all changes that were made before the start")
	flags.StringVar(&c.TempDir, "temp-dir", "",
		"directory for the temporary files of a comparison (default: the system's)")
	flags.StringVar(&c.MetricsAddr, "metrics-addr", "", "serve Prometheus metrics at /metrics on this host:port")
}

// runSync runs a sync, and prints what it has written when it has stopped.
func runSync(ctx context.Context, env *cli.Env, config *sqlsync.Config) error {
	if err := config.Validate(); err != nil {
		return err
	}
	action := "overwrite data in MySQL with that of the cluster at " + env.Conn.Addr
	if err := env.RequireConfirmation(ctx, action); err != nil {
		return err
	}

	env.UseBulkMode()
	status, err := sqlsync.Run(ctx, env, config)
	if err != nil {
		return err
	}

	err = env.Out.Value(status, func(w io.Writer) {
		fmt.Fprintln(w, "CHANGES\tUPDATED\tMISSING\tREJECTED")
		fmt.Fprintf(w, "%d\t%d\t%d\t%d\n", status.Changes, status.Updated, status.Missing, status.Rejected)
	})
	if err != nil {
		return err
	}

	if status.Rejected > 0 {
		return &cli.ExitError{Code: cli.ExitPartial}
	}
	return nil
}
