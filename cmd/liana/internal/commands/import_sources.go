package commands

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
)

func addPasswordFlag(f *migrate.Credentials, cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.PasswordFile, "password-file", "", "file with the password of the source (default: the environment variable "+migrate.PasswordEnv+")")
}

func addFileFlags(f *migrate.FileOptions, cmd *cobra.Command) {
	addMappingFlags(&f.Mapping, cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.Mapping.Columns, "columns", "src,dst", "what the columns hold: "+migrate.FileColumnRoles)
	flags.StringVar(&f.Mapping.Delimiter, "delimiter", ",", `what separates columns: one character (CSV with quotes) or several ("::", no quotes); \t is a tab`)
	flags.BoolVar(&f.Mapping.Header, "header", false, "pass over the first row")
	flags.BoolVar(&f.Gzip, "gzip", false, "the file must be gzip (it is also recognised by itself)")
}

func newImportFileCommand(env *cli.Env) *cobra.Command {
	flags := new(migrate.FileOptions)
	cmd := &cobra.Command{
		Use:   "edges FILE",
		Short: "Add the edges of a CSV or other column file",
		Long: `Add the edges of a file with one row an edge ("-": the standard input).

Each row is created, already there, or rejected, and the summary counts them:
read = created + already there + rejected. Rejected rows are told with their line
number. Under policy stop the import ends at the first bad row (exit code 1): the
rows before it are in. Under policy skip it goes on (exit code 3 at the end).

Progress is kept beside the file. An import that was interrupted goes on from
there when the same command is run again; a row that was sent but not yet
answered then counts as already there. The progress file goes when all is done.`,
		Example: `  liana import edges ratings.dat --type like --from user --to note --columns src,dst,-,time_s --delimiter '::'
  liana import edges likes.csv.gz --type like --from user --to note --columns src,dst,time --header --policy skip --rejects bad.csv
  liana import edges edges.csv --type like --from user --to note --columns src,type,dst,time,properties --header`,
	}
	addFileFlags(flags, cmd)
	configureImport(env, cmd, "FILE", func(_ context.Context, name string) (migrate.Source, error) {
		return migrate.OpenFile(name, env.Stdin, *flags)
	})
	return cmd
}

// addMappingFlags adds the flags that say which edges the rows are.
func addMappingFlags(m *migrate.Mapping, cmd *cobra.Command) {
	cmd.Flags().StringVar(&m.Type, "type", "", "edge type, such as like")
	cmd.Flags().StringVar(&m.From, "from", "", "vertex type of src, such as user")
	cmd.Flags().StringVar(&m.To, "to", "", "vertex type of dst, such as note")
}

func addRedisFlags(f *migrate.RedisOptions, cmd *cobra.Command) {
	addPasswordFlag(&f.Credentials, cmd)
	flags := cmd.Flags()
	flags.StringArrayVar(&f.Sets, "set", nil, "sets of edges, as PATTERN=FROM:TYPE:TO: 'likes:{user}=user:like:note' or 'likers:{note}=user:like:note'")
	flags.StringArrayVar(&f.SortedSets, "zset", nil, "the same for sorted sets; the score is the time")
	flags.StringArrayVar(&f.Bitmaps, "bitmap", nil, "the same for bitmaps: a bit's place is the id of the other end")
	flags.StringArrayVar(&f.Hashes, "hash", nil, "the same for hashes (field: the other end, value: the time), or metrics: 'stats:{note}=note:views,shares'")
	flags.StringArrayVar(&f.Counters, "counter", nil, "strings that are counters: 'views:{note}=note:views', or under their own names 'quota:*'")
	flags.StringVar(&f.ScoreUnit, "score", "s", "unit of scores and times: s, ms or us; none where they are no times")
	flags.StringVar(&f.NoTime, "no-time", "1970-01-02", "the time of edges that have none")
	flags.StringVar(&f.Expiring, "expiring", "keep", "edges of keys that expire: keep them for good, or skip them; counters keep their expiry")
}

func newImportRedisCommand(env *cli.Env) *cobra.Command {
	flags := new(migrate.RedisOptions)
	cmd := &cobra.Command{
		Use:   "redis URL",
		Short: "Add edges and counters of a Redis, or of a Redis Cluster",
		Long: `Add what keys of a Redis hold, while it is in use. Keys are found by SCAN; long values
are read in small steps, so that no command of the import holds up others.

Patterns say what a key holds: {user} is where the id stands, and says which end of
the edge that is ({src} and {dst} where both ends have one type). The members are the
other ends. Keys that fit no pattern are passed over.

Each key that is there from the beginning to the end is read. Some may be read twice:
their edges then count as already there. Where slots of a cluster move meanwhile, their
keys are read again. Keys that expire or are deleted before their turn are counted in a
warning, and named in the file of --rejects.

Counters are brought to the value of the Redis by adding the difference, so that what
is counted on both sides meanwhile is not lost; run it again, it changes what differs.

The password is in the environment variable ` + migrate.PasswordEnv + `, or in the file
that --password-file names.`,
		Example: `  liana import redis redis://cache.example:6379/0 --set 'likes:{user}=user:like:note'
  liana import redis rediss://app@cache.example --zset 'likers:{note}=user:like:note' --score ms --counter 'views:{note}=note:views' --counter 'quota:*'`,
	}
	addRedisFlags(flags, cmd)
	configureImport(env, cmd, "redis", func(ctx context.Context, url string) (migrate.Source, error) {
		if err := flags.Compile(time.Now()); err != nil {
			return nil, err
		}
		return migrate.OpenRedis(ctx, url, flags, env.Logf)
	})
	return cmd
}

func addTableFlags(f *migrate.TableOptions, cmd *cobra.Command) {
	addPasswordFlag(&f.Credentials, cmd)
	addMappingFlags(&f.Mapping, cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.Table, "table", "", "the table, such as likes or shop.likes")
	flags.StringSliceVar(&f.Columns, "columns", nil, "what the table's columns hold, as MEANING=COLUMN: src=user_id,dst=note_id,time=created_at; meanings are "+migrate.TableColumnRoles)
	flags.StringVar(&f.TimeZone, "time-zone", "", "time zone of dates that have none, such as +05:30 (default: the server's)")
	flags.StringVar(&f.NoTime, "no-time", "1970-01-02", "the time of rows whose time is NULL, zero or impossible; reject rejects them")
}

func newImportTableCommand(env *cli.Env, scheme string) *cobra.Command {
	flags := new(migrate.TableOptions)
	name := map[string]string{"mysql": "MySQL or MariaDB", "postgres": "PostgreSQL"}[scheme]
	cmd := &cobra.Command{
		Use:   scheme + " URL",
		Short: "Add the edges of a table of " + name,
		Long: `Add the edges of a table, one row an edge, while the table is in use.

Rows are read in the order of the table's primary key (or another unique key without
NULL), --batch at a time: each page is a short query, nothing is locked and no
transaction stays open. Rows that are added behind the last one meanwhile come too.
While the server is away the import waits for two minutes.

The password is in the environment variable ` + migrate.PasswordEnv + `, or in the
file that --password-file names; a URL with a password is refused.

Times: a column that knows its moment is exact; dates without a time zone are taken
in that of the server, or in --time-zone, and a line says so. NULL, '0000-00-00' and
times that cannot be become --no-time, and a warning counts them. Of several rows of
one pair --duplicates says which one gives the time. Ids are exact up to 2^64-2.

Counts, bad rows and going on after an end are as in "import edges".`,
		Example: fmt.Sprintf(`  liana import %s %s://app@db.example/shop --table likes --columns src=user_id,dst=note_id,time=created_at --type like --from user --to note
  liana import %s %s://app@db.example/shop --table likes --columns src=user_id,dst=note_id,prop:device=client --type like --from user --to note --rate 5000 --policy skip --rejects bad.csv`,
			scheme, scheme, scheme, scheme),
	}
	addTableFlags(flags, cmd)
	configureImport(env, cmd, "TABLE", func(ctx context.Context, url string) (migrate.Source, error) {
		if err := flags.Compile(time.Now()); err != nil {
			return nil, err
		}
		return migrate.OpenTable(ctx, scheme, url, flags, env.Logf)
	})
	return cmd
}
