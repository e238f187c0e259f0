package commands

import (
	"cmp"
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

// topicFlags locate the change events of a table, and the progress of its followers.
type topicFlags struct {
	debezium.Options
	tls  cli.TLSOptions
	sasl migrate.Credentials
}

func (f *topicFlags) register(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringSliceVar(&f.Kafka.Brokers, "brokers", nil, "Kafka brokers, as host:port,host:port")
	flags.StringVar(&f.Kafka.Topic, "topic", "", "topic with the table's change events, such as db1.shop.likes")
	flags.StringVar(&f.Group, "group", "",
		"consumer group that stores the followers' progress (default: liana.TOPIC.TYPE)")
	flags.DurationVar(&f.RecheckAfter, "recheck-after", 15*time.Second,
		"how long the database may take to show a change that is already in Kafka, at most 2m")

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
func (f *topicFlags) compile(edgeType string) (err error) {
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
	case f.RecheckAfter < 0 || f.RecheckAfter > debezium.MaxRecheckAfter:
		return cli.Usagef("--recheck-after must be 0s to 2m")
	}

	f.Group = cmp.Or(f.Group, "liana."+k.Topic+"."+edgeType)
	k.TLS, err = f.tls.Config("--kafka-", "LIANA_KAFKA_")
	return err
}

// debeziumFlags are the flags of "liana import debezium".
type debeziumFlags struct {
	topicFlags
	table      migrate.TableOptions
	duplicates string
}

func (f *debeziumFlags) register(cmd *cobra.Command) {
	addTableFlags(&f.table, cmd)
	addAssumePrimaryFlag(&f.table, cmd)
	f.topicFlags.register(cmd)

	flags := cmd.Flags()
	flags.StringVar(&f.duplicates, "duplicates", "",
		"which of several rows of an edge wins: first or last (default: first, but stop if in doubt)")
	flags.StringVar(&f.Policy, "policy", "stop", "what to do with a bad event: stop or skip (report it and continue)")
	flags.StringVar(&f.RejectsFile, "rejects", "", "append skipped events to this CSV file (default: standard error)")
	flags.DurationVar(&f.StatusInterval, "status-interval", 10*time.Second,
		"how often to print the lag and commit the offsets")
	flags.BoolVar(&f.UntilCaughtUp, "until-caught-up", false,
		"apply all events in the topic, compare all edges with the table, and exit with code 0 if none differ")
	flags.StringVar(&f.MetricsAddr, "metrics-addr", "", "serve Prometheus metrics at /metrics on this host:port")
}

func (f *debeziumFlags) compile() error {
	if err := f.topicFlags.compile(f.table.Mapping.Type); err != nil {
		return err
	}
	if err := migrate.CheckPolicy(f.Policy); err != nil {
		return err
	}

	switch {
	case f.StatusInterval <= 0:
		return cli.Usagef("--status-interval must be above 0s")
	case f.Policy == "stop" && f.RejectsFile != "":
		return cli.Usagef("--policy: want skip with --rejects, got stop")
	case f.duplicates != "" && f.duplicates != "first" && f.duplicates != "last":
		return cli.Usagef("--duplicates: want first or last, got %q", f.duplicates)
	}

	return f.table.Compile(time.Now())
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
route their events to one topic. Add --sharded-by if rows never move between the tables, because each
deletion is otherwise looked up in all of them. The events must be JSON, with or without schemas.

The command runs until it is interrupted, and prints its lag regularly. It commits an offset only after
Liana has acknowledged the writes, so the same command resumes after a crash. Several processes with
the same flags share the partitions.

It stops if Kafka has deleted unread events, if Liana has been restored from a backup, or if the
group was used with another mapping. Then use a new --group, and run "liana verify --full --repair".
It also stops when "liana cutover" ends the migration.

If standard input is a terminal, the command asks for confirmation unless you add --yes.`,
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
			ctx := cmd.Context()
			action := fmt.Sprintf("delete or overwrite %s edges in the cluster at %s as the table changes",
				f.table.Mapping.Type, env.Conn.Addr)
			if err := env.Confirm(ctx, action); err != nil {
				return err
			}
			table, err := migrate.OpenTable(ctx, sqlScheme(args[0]), args, &f.table, env.Logf)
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
	addYesFlag(cmd, env)
	return cmd
}

// sqlScheme returns "postgres" for a URL of PostgreSQL, and "mysql" for any other.
func sqlScheme(url string) string {
	if strings.HasPrefix(url, "postgres") {
		return "postgres"
	}
	return "mysql"
}
