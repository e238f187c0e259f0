package commands

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/debezium"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	"github.com/lianadb/liana/server/sink/kafkasink"
)

func addPasswordFlag(f *migrate.Credentials, cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.PasswordFile, "password-file", "",
		"file that contains the password of the source database (default: the password in $"+migrate.PasswordEnv+")")
}

func addMappingFlags(m *migrate.Mapping, cmd *cobra.Command) {
	cmd.Flags().StringVar(&m.Type, "edge-type", "", "edge type, such as like")
	cmd.Flags().StringVar(&m.From, "from", "", "source vertex type, such as user")
	cmd.Flags().StringVar(&m.To, "to", "",
		"destination vertex types, such as note,comment; if the dst_type column holds codes, "+
			"map them as note=1,comment=2")
	cmd.Flags().StringVar(&m.Label, "label", "",
		"label of every edge, if no column has the role label; a comma is part of the label")
}

func addRedisFlags(f *migrate.RedisOptions, cmd *cobra.Command) {
	addPasswordFlag(&f.Credentials, cmd)
	flags := cmd.Flags()
	flags.StringArrayVar(&f.Sets, "set", nil,
		"Redis sets to read as edges, given as PATTERN=FROM:TYPE:TO[:LABEL], such as 'likes:{user}=user:like:note'")
	flags.StringArrayVar(&f.SortedSets, "zset", nil,
		"Redis sorted sets to read as edges (same syntax as --set); each score is the edge's timestamp")
	flags.StringArrayVar(&f.Bitmaps, "bitmap", nil,
		"Redis bitmaps to read as edges (same syntax as --set); if bit N is set, vertex N is a member")
	flags.Uint64Var(&f.ChunkSize, "chunk-size", 0,
		"bits per chunk of a --bitmap whose pattern has {chunk}; bit N of chunk C is vertex C*size+N")
	flags.StringArrayVar(&f.Hashes, "hash", nil,
		"Redis hashes to read as counters ('stats:{note}=note:views=viewnum,shares', where viewnum is a field) "+
			"or as edges (same syntax as --set; field = ID, value = time)")
	flags.StringArrayVar(&f.Counters, "counter", nil,
		"Redis strings to read as counters of a vertex ('views:{note}=note:views') or as counters named by their "+
			"key ('quota:*')")
	flags.StringVar(&f.ScoreUnit, "score", "s",
		"unit of the timestamps in Redis sorted set scores and hash values: s, ms, us, or none (not timestamps)")
	flags.StringVar(&f.NoTime, "no-time", "1970-01-02", "time to assign to edges that have no timestamp in Redis")
	addAllow1970Flag(&f.Allow1970, cmd)
	addAllowDamagedFlag(&f.AllowDamaged, cmd)
	flags.StringVar(&f.Expiring, "expiring", "keep",
		"what to do with edges in keys that have a TTL: keep (the edges do not get it) or skip; "+
			"counters keep their TTL")
}

func newImportRedisCommand(env *cli.Env) *cobra.Command {
	flags := new(migrate.RedisOptions)
	cmd := &cobra.Command{
		Use:   "redis URL",
		Short: "Import edges and counters from Redis or Redis Cluster",
		Long: `Import edges and counters from a live Redis server or cluster. Keys and large values are
scanned incrementally, so the import does not block other clients.

Patterns select the keys. In 'likes:{user}=user:like:note', {user} marks the user's ID in the
key, and the members are note IDs. Use {src} or {dst} if both vertices have the same type.
A fourth part is the label of the edges, as in 'upvotes:{note}=user:vote:note:up'.
A string ID matches any text. If several patterns match a key, the longest pattern is used.

If a bitmap is divided among several keys, mark the chunk number with {chunk}, and give the number
of bits per chunk in --chunk-size. If the fields of a hash are counters, list them as METRIC, or as
METRIC=FIELD if the names differ. Other fields are ignored.

Every key that exists for the whole import is read, even if cluster slots move. A key may be
read twice; its edges then count as existing. Keys that expire or are deleted before they are
read cause a warning, and are listed in the --rejects file.

Each counter is incremented by the difference between its values in Redis and Liana instead of
being overwritten, so concurrent increments are not lost. It is safe to run the import again.

` + addHelp + `

Provide the password in $` + migrate.PasswordEnv + " or with --password-file.",
		Example: `  liana import redis redis://cache.example:6379/0 --set 'likes:{user}=user:like:note'
  liana import redis rediss://app@cache.example --zset 'likers:{note}=user:like:note' --score ms \
    --counter 'views:{note}=note:views' --counter 'quota:*'
  liana import redis redis://cache.example --bitmap 'bm:like:post:{note}:{chunk}=user:like:note' --chunk-size 32768
  liana import redis redis://cache.example --hash 'stats:{note}=note:views=viewnum,shares' --add legacy-stats`,
	}
	addRedisFlags(flags, cmd)
	configureImport(env, cmd, "redis", func(ctx context.Context, urls []string) (migrate.Source, error) {
		if err := flags.Compile(time.Now()); err != nil {
			return nil, err
		}
		return migrate.OpenRedis(ctx, urls[0], flags, env.Logf)
	})
	return cmd
}

func addTableFlags(f *migrate.TableOptions, cmd *cobra.Command) {
	addPasswordFlag(&f.Credentials, cmd)
	addMappingFlags(&f.Mapping, cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.Table, "table", "",
		"table or view, such as likes or shop.likes, or a pattern for its shards, such as 'part_*.likes_[0-9]*'")
	flags.StringVar(&f.Where, "where", "",
		`SQL condition that selects the rows, such as "score = 1 AND deleted_at IS NULL" (default: all rows)`)
	flags.StringSliceVar(&f.KeyColumns, "key-columns", nil,
		"comma-separated columns that identify a row; required for a view (default: "+
			"the primary key or another unique key)")
	flags.StringSliceVar(&f.Columns, "columns", nil,
		"comma-separated ROLE=COLUMN pairs, such as src=user_id,dst=note_id; the roles are "+migrate.TableColumnRoles)
	flags.StringVar(&f.TimeZone, "time-zone", "",
		"time zone to assume for date columns that do not store one, such as +05:30 (default: the database server's)")
	flags.StringVar(&f.NoTime, "no-time", "1970-01-02",
		`time to use if a row's time is NULL, zero or invalid, or "reject" to reject the row`)
	addAllow1970Flag(&f.Allow1970, cmd)
	addAllowDamagedFlag(&f.AllowDamaged, cmd)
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

The import stops if the selected rows differ in a column such as score or deleted_at that is in
neither --columns nor --where. To accept such rows, use --where true, or end --where with "AND true".

Provide the password in $` + migrate.PasswordEnv + ` or with --password-file, not in the URL.

Dates without a time zone use --time-zone. NULL and invalid dates, such as '0000-00-00', are
replaced by --no-time, with a warning.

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

// debeziumFlags are the flags of "liana import debezium".
type debeziumFlags struct {
	debezium.Options
	table      migrate.TableOptions
	duplicates string
	tls        cli.TLSOptions
	sasl       migrate.Credentials
}

func (f *debeziumFlags) register(cmd *cobra.Command) {
	addTableFlags(&f.table, cmd)
	addAssumePrimaryFlag(&f.table, cmd)
	flags := cmd.Flags()
	flags.StringSliceVar(&f.Kafka.Brokers, "brokers", nil, "Kafka brokers, as host:port,host:port")
	flags.StringVar(&f.Kafka.Topic, "topic", "", "topic with the table's change events, such as db1.shop.likes")
	flags.StringVar(&f.Group, "group", "", "consumer group that stores the progress (default: liana.TOPIC.TYPE)")
	flags.StringVar(&f.duplicates, "duplicates", "first", "which of several rows of an edge wins: first or last")
	flags.StringVar(&f.Policy, "policy", "stop", "what to do with a bad event: stop or skip (report it and continue)")
	flags.StringVar(&f.RejectsFile, "rejects", "", "append skipped events to this CSV file (default: standard error)")
	flags.DurationVar(&f.RecheckAfter, "recheck-after", 15*time.Second,
		"how long the database may take to show a change that is already in Kafka, at most 2m")
	flags.DurationVar(&f.StatusInterval, "status-interval", 10*time.Second,
		"how often to print the lag and commit the offsets")
	flags.BoolVar(&f.UntilCaughtUp, "until-caught-up", false,
		"apply all events in the topic, compare all edges with the table, and exit with code 0 if none differ")
	flags.StringVar(&f.MetricsAddr, "metrics-addr", "", "serve Prometheus metrics at /metrics on this host:port")
	flags.BoolVar(&f.tls.Enabled, "kafka-tls", false, "use TLS for Kafka, with the system's CA certificates")
	flags.StringVar(&f.tls.CAFile, "kafka-ca", "", "use TLS for Kafka, with the CA in this PEM file")
	flags.StringVar(&f.tls.CertFile, "kafka-cert", "", "PEM file with a client certificate for Kafka")
	flags.StringVar(&f.tls.KeyFile, "kafka-cert-key", "", "PEM file with the private key for --kafka-cert")
	flags.StringVar(&f.Kafka.Mechanism, "kafka-sasl", "", "SASL mechanism: PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512")
	flags.StringVar(&f.Kafka.Username, "kafka-username", "", "user name for --kafka-sasl")
	flags.StringVar(&f.sasl.PasswordFile, "kafka-password-file", "",
		"file that contains the password for --kafka-sasl (default: the password in $LIANA_KAFKA_PASSWORD)")
	cmd.MarkFlagsRequiredTogether("kafka-sasl", "kafka-username")
}

// compile validates the flags and reads the credentials for Kafka.
func (f *debeziumFlags) compile() (err error) {
	k := &f.Kafka
	if k.Password, err = f.sasl.Password("LIANA_KAFKA_PASSWORD"); err != nil {
		return err
	}
	mechanisms := []string{kafkasink.Plain, kafkasink.ScramSHA256, kafkasink.ScramSHA512}
	switch {
	case len(k.Brokers) == 0 || k.Topic == "":
		return cli.Usagef("--brokers and --topic are required, as in --brokers kafka:9092 --topic db1.shop.likes")
	case strings.ContainsAny(strings.Join(k.Brokers, ""), "@=/"):
		return cli.Usagef("--brokers: want host:port without a password or a scheme")
	case k.Mechanism != "" && (!slices.Contains(mechanisms, k.Mechanism) || k.Password == ""):
		return cli.Usagef("--kafka-sasl: want one of %s, and a password in --kafka-password-file or "+
			"LIANA_KAFKA_PASSWORD", mechanisms)
	case f.RecheckAfter < 0 || f.RecheckAfter > debezium.MaxRecheckAfter || f.StatusInterval <= 0:
		return cli.Usagef("--recheck-after must be 0s to 2m, and --status-interval must be above 0s")
	case f.Policy != "stop" && f.Policy != "skip":
		return cli.Usagef("--policy: want stop or skip, got %q", f.Policy)
	case f.Policy == "stop" && f.RejectsFile != "":
		return cli.Usagef("--policy: want skip with --rejects, got stop")
	case f.duplicates != "first" && f.duplicates != "last":
		return cli.Usagef("--duplicates: want first or last, got %q", f.duplicates)
	}
	f.Group = cmp.Or(f.Group, "liana."+k.Topic+"."+f.table.Mapping.Type)
	k.TLS, err = f.tls.Config("--kafka-", "LIANA_KAFKA_")
	return cmp.Or(err, f.table.Compile(time.Now()))
}

func newImportDebeziumCommand(env *cli.Env) *cobra.Command {
	f := new(debeziumFlags)
	cmd := &cobra.Command{
		Use:   "debezium URL...",
		Short: "Keep edges equal to a MySQL or PostgreSQL table by following its Debezium topic",
		Long: `Keep edges equal to a table by following the change events that Debezium publishes to Kafka.

Specify the database and the table as for "liana import mysql" or "liana import postgres". For each
event, the command reads the current rows of the affected edges, and adds, updates or deletes these
edges in Liana. The table needs an index that starts with the src column, ideally followed by dst.
A replica is refused. For a sharded table, give all of its servers and tables to one command, and
route their events to one topic. The events must be JSON, with or without schemas.

The command runs until it is interrupted, and prints its lag regularly. It commits an offset only after
Liana has acknowledged the writes, so the same command resumes after a crash. Several processes with
the same flags share the partitions.

It stops if Kafka has deleted unread events, if Liana has been restored from a backup, or if the
group was used with another mapping. Then use a new --group, and run "liana verify --full --repair".
It also stops when "liana cutover" ends the migration.`,
		Example: `  liana import debezium mysql://liana@db.example/shop --brokers kafka:9092 --topic db1.shop.likes \
    --table likes --columns src=user_id,dst=note_id,time=created_at --edge-type like --from user --to note
  liana import debezium postgres://liana@db.example/shop --brokers kafka:9093 --topic db1.public.votes \
    --kafka-tls --kafka-sasl SCRAM-SHA-512 --kafka-username liana --policy skip --rejects bad.csv \
    --table votes --columns src=user_id,dst=target_id,dst_type=target_type --where 'deleted_at IS NULL' \
    --edge-type like --from user --to note=Post,comment=Comment`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := f.compile(); err != nil {
				return err
			}
			ctx, scheme := cmd.Context(), "mysql"
			if strings.HasPrefix(args[0], "postgres") {
				scheme = "postgres"
			}
			table, err := migrate.OpenTable(ctx, scheme, args, &f.table, env.Logf)
			if err != nil {
				return err
			}
			defer table.Close()
			follower, err := migrate.NewFollower(ctx, table, migrationTarget(env), f.duplicates, env.Console)
			if err != nil {
				return err
			}
			status, err := debezium.Run(ctx, env, follower, f.Options)
			if err == nil && status.Rejected > 0 {
				return &cli.ExitError{Code: exitPartial}
			}
			return err
		},
	}
	f.register(cmd)
	return cmd
}
