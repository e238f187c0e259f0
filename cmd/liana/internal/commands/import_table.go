package commands

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
)

func addTableFlags(f *migrate.TableOptions, cmd *cobra.Command) {
	addPasswordFlag(&f.Credentials, cmd)
	addMappingFlags(&f.Mapping, cmd)

	flags := cmd.Flags()
	flags.StringVar(&f.Table, "table", "",
		"table or view, such as likes or shop.likes, or a pattern for its shards, such as 'part_*.likes_[0-9]*'")
	flags.StringVar(&f.ShardedBy, "sharded-by", "",
		"ID column that alone selects the table of a row, such as user_id; this declares that rows never move, "+
			"so that a deleted row is not looked up in every table")
	flags.StringVar(&f.Where, "where", "",
		`SQL condition that selects the rows, such as "score = 1 AND deleted_at IS NULL" (default: all rows)`)
	flags.StringSliceVar(&f.KeyColumns, "key-columns", nil,
		"comma-separated columns that identify a row; required for a view (default: "+
			"the primary key or another unique key)")
	flags.StringSliceVar(&f.Columns, "columns", nil,
		"comma-separated ROLE=COLUMN pairs, such as src=user_id,dst=note_id; the roles are "+migrate.TableColumnRoles)

	flags.StringVar(&f.TimeZone, "time-zone", "",
		"time zone to assume for date columns that do not store one, such as +05:30 (default: the database server's)")
	flags.StringVar(&f.DefaultTime, "default-time", "1970-01-02",
		`time to use if a row's time is NULL, zero or invalid, or "reject" to reject the row`)
	addAllow1970Flag(&f.Allow1970, cmd)
	addAllowDamagedFlag(&f.AllowDamaged, cmd)
	addDoubtFlags(&f.ReadOptions, cmd)
}

func addAssumePrimaryFlag(f *migrate.TableOptions, cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.AssumePrimary, "assume-primary", false,
		"do not check that each server is the primary; a server that lags then causes good edges to be deleted")
}

// addCounterTableFlags adds the flags of a table that may hold either edges or counters.
func addCounterTableFlags(f *migrate.TableOptions, cmd *cobra.Command) {
	addTableFlags(f, cmd)
	cmd.Flags().StringVar(&f.VertexType, "vertex-type", "", "vertex type of a table of counters, such as note")
	cmd.Flags().Lookup("columns").Usage += "; for counters, they are vertex_id and metric:NAME"
}

func newImportTableCommand(env *cli.Env, scheme string) *cobra.Command {
	flags := new(migrate.TableOptions)
	name := map[string]string{"mysql": "MySQL or MariaDB", "postgres": "PostgreSQL"}[scheme]
	cmd := &cobra.Command{
		Use:   scheme + " URL...",
		Args:  cobra.MinimumNArgs(1),
		Short: "Import edges or counters from a table in " + name,
		Long: `Import edges from a live table with one edge per row, or counters from a table with one vertex
per row.

Rows are read in pages of --batch rows, ordered by the primary key or another unique NOT NULL
key. No locks or transactions are held. Rows that are appended during the import are included.
If the database becomes unavailable, the import retries for two minutes.

For a sharded table, give the URL of every server, and a pattern with *, ? or [0-9] in --table.

--where selects the rows that are edges, for example if the table also holds downvotes or deleted
rows. A view has no primary key, so name its unique, indexed columns with --key-columns. If a
column holds the content type, give it the role dst_type and map its values in --to.

The import prints the columns that it ignores. It stops if the values of one suggest that some rows
do not count, as those of a flag or a deletion time do. Use that column in --where, or list it in
--ignore-columns if it does not matter.

Provide the password in $` + migrate.PasswordEnv + ` or with --password-file, not in the URL.

Dates without a time zone use --time-zone. NULL and invalid dates, such as '0000-00-00', are
replaced by --default-time, with a warning.

For counters, give --vertex-type, and the roles vertex_id and metric:NAME. Each counter is
incremented by the difference between its values in the table and in Liana. NULL counts as 0. The
vertex_id column must be unique, and should have an index.

` + addHelp + `

See "liana import edges --help" for the summary, rejected rows and resuming.`,
		Example: fmt.Sprintf(
			`  liana import %[1]s %[1]s://app@db.example/shop --table likes \
    --columns src=user_id,dst=note_id,time=created_at --edge-type like --from user --to note
  liana import %[1]s %[1]s://app@db.example/shop --table likes --columns src=user_id,dst=note_id,prop:device=client \
    --edge-type like --from user --to note --rows-per-second 5000 --policy skip --rejects bad.csv
  liana import %[1]s %[1]s://app@db.example/shop --table votes \
    --columns src=user_id,dst=target_id,dst_type=target_type \
    --edge-type like --from user --to note=Post,comment=Comment --where 'score = 1 AND deleted_at IS NULL'
  liana import %[1]s %[1]s://app@db.example/shop --table post_likes --key-columns id \
    --columns src=user_id,dst=target_id --edge-type like --from user --to note
  liana import %[1]s %[1]s://app@db.example/shop --table notes --vertex-type note \
    --columns vertex_id=id,metric:views=view_count,metric:shares=share_count`, scheme),
	}
	addCounterTableFlags(flags, cmd)
	configureImport(env, cmd, "TABLE", func(ctx context.Context, urls []string) (migrate.Source, error) {
		if err := flags.Compile(time.Now()); err != nil {
			return nil, err
		}
		return migrate.OpenTable(ctx, scheme, urls, flags, env.Logf)
	})
	return cmd
}
