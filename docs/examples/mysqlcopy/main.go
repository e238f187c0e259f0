// Mysqlcopy keeps a MySQL table of likes current from Liana's Kafka sink, so that an application can return
// to that table after a cutover. See docs/cutover.md.
//
//	MYSQL_DSN='app:secret@tcp(127.0.0.1)/shop' go run ./docs/examples/mysqlcopy
package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/lianadb/liana/proto/clients/go/client"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// batchEvents keeps a statement below MySQL's limit of 65,535 parameters.
const batchEvents = 5000

var errNotCutOver = errors.New("the likes of notes have no complete cutover, so the table is not ours to change")

type options struct{ liana, brokers, topic string }

func main() {
	var opts options
	var t table
	flag.StringVar(&opts.liana, "liana", "127.0.0.1:7400", "comma-separated addresses of the Liana nodes")
	flag.StringVar(&opts.brokers, "brokers", "127.0.0.1:9092", "comma-separated addresses of the Kafka brokers")
	flag.StringVar(&opts.topic, "topic", "liana.changes", "topic of the sink")
	flag.StringVar(&t.name, "table", "likes", "table with the columns user_id, note_id and created_at")
	flag.Uint64Var(&t.shards, "shards", 1, "number of tables that share the likes")
	flag.Uint64Var(&t.shard, "shard", 0, "remainder of user_id divided by -shards for the rows of this table")
	flag.Parse()
	if t.shard >= t.shards {
		log.Fatal("-shard must be less than -shards")
	}

	db, err := sql.Open("mysql", os.Getenv("MYSQL_DSN"))
	if err != nil {
		log.Fatalf("MYSQL_DSN: %v", err)
	}
	t.db = db

	log.Fatal(run(context.Background(), opts, &t))
}

// run copies events until an error occurs. The next call continues where it stopped.
func run(ctx context.Context, opts options, t *table) error {
	liana, err := client.Dial(client.Config{Addrs: strings.Split(opts.liana, ","), APIKey: os.Getenv("LIANA_KEY")})
	if err != nil {
		return err
	}
	defer liana.Close()

	offsets, err := t.open(ctx)
	if err != nil {
		return err
	}

	kafka, err := consume(ctx, opts, offsets)
	if err != nil {
		return err
	}
	defer kafka.Close()

	for hasCopied := len(offsets) > 0; ; hasCopied = true {
		fetches := kafka.PollRecords(ctx, batchEvents)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("reading %s: %w", opts.topic, err)
		}

		if err := checkCutover(ctx, lianav1.NewAdminClient(liana), hasCopied); err != nil {
			return err
		}

		byPartition := map[int32][]*kgo.Record{}
		for r := range fetches.RecordsAll() {
			byPartition[r.Partition] = append(byPartition[r.Partition], r)
		}
		for _, records := range byPartition {
			if err := t.apply(ctx, records); err != nil {
				return err
			}
		}
	}
}

// consume reads each partition from its offset, or from its start if it has none. If Kafka has deleted
// unread events, the client reports an error instead of skipping them.
func consume(ctx context.Context, opts options, offsets map[int32]int64) (*kgo.Client, error) {
	kafka, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(opts.brokers, ",")...),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()))
	if err != nil {
		return nil, err
	}
	oldest, err := kadm.NewClient(kafka).ListStartOffsets(ctx, opts.topic)
	if err := errors.Join(err, oldest.Error()); err != nil {
		kafka.Close()
		return nil, fmt.Errorf("reading %s: %w", opts.topic, err)
	}
	starts := map[int32]kgo.Offset{}
	for partition, first := range oldest[opts.topic] {
		starts[partition] = kgo.NoResetOffset().At(cmp.Or(offsets[partition], first.Offset))
	}
	kafka.AddConsumePartitions(map[string]map[int32]kgo.Offset{opts.topic: starts})
	return kafka, nil
}

// checkCutover returns an error if the application may be writing to the table, because old events would
// undo its writes. A copy that has begun continues without Liana, whose loss may be the reason to go back.
func checkCutover(ctx context.Context, admin lianav1.AdminClient, hasCopied bool) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	schema, err := admin.GetSchema(ctx, new(lianav1.GetSchemaRequest))
	if err != nil && hasCopied {
		log.Printf("continuing without checking the cutover: %v", err)
		return nil
	}
	if err != nil {
		return fmt.Errorf("checking the cutover: %w", err)
	}
	for _, c := range schema.GetCutovers() {
		if c.Type == edgeType && c.DstType == dstType && c.Complete {
			return nil
		}
	}
	return errNotCutOver
}
