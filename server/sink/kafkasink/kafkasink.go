// Package kafkasink publishes events to a Kafka topic, at least once and in order per key.
//
// A record's value is the JSON encoding of a sink.Event, and its key is the event's ordering key.
// Keys are assigned to partitions in the same way as by the Java client. Control messages have no
// key and are sent to every partition.
//
// A consumer drops an event unless its ID is higher than the last one that it received for the same
// partition and slot. That is correct only if no producer ever skips an event, so each Writer has
// its own idempotent producer, starts at a checkpoint, sends one batch per partition at a time and
// ends at its first error. A deposed leader that is still producing then only sends duplicates.
//
// Checkpoints are stored in partition 0 of the compacted topic "<topic>-checkpoints", after the
// brokers have acknowledged the events that they cover. A checkpoint's key is
//
//	<topic ID in hexadecimal>/<number of partitions>/<shard>/<generation>
//
// A topic that was recreated or given more partitions therefore has no checkpoints, and is filled
// like a new one. The generation is part of the key so that compaction cannot replace a checkpoint
// with one that a deposed leader wrote late for an older generation. The checkpoint's header
// "offsets" lists where each partition ended before the generation started, which reveals when
// Kafka has deleted the generation's first events.
package kafkasink

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/sink"
)

// The supported SASL mechanisms.
const (
	Plain       = "PLAIN"
	ScramSHA256 = "SCRAM-SHA-256"
	ScramSHA512 = "SCRAM-SHA-512"
)

// CheckpointSuffix is appended to the topic's name to form the name of the checkpoint topic.
const CheckpointSuffix = "-checkpoints"

const (
	// callTimeout limits each method call, or each step of one that reads all checkpoints. It is long enough for
	// Kafka to elect new partition leaders.
	callTimeout = 30 * time.Second
	// requestRetryTimeout limits the retries of a request that does not produce records.
	requestRetryTimeout = 5 * time.Second
	// checkpointInterval bounds the events that are published again after a failover.
	checkpointInterval = time.Second
	// maxBatchBytes is well below Kafka's default message.max.bytes and well above the largest event.
	maxBatchBytes = 256 << 10
)

// Destination implements sink.Destination.
type Destination struct {
	Brokers []string // host:port
	Topic   string   // must exist
	TLS     *tls.Config
	// Mechanism is a SASL mechanism, or empty to disable authentication.
	Mechanism, Username, Password string
	// Dial, if non-nil, replaces the operating system's network. Connections with TLS do not use it.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
}

// String implements sink.Destination.
func (d *Destination) String() string { return "Kafka topic " + d.Topic }

// connectOptions returns the options that a client needs to reach the brokers.
func (d *Destination) connectOptions() []kgo.Opt {
	opts := []kgo.Opt{
		kgo.SeedBrokers(d.Brokers...), kgo.ClientID("liana"), kgo.DialTLSConfig(d.TLS), kgo.DisableClientMetrics(),
		kgo.MetadataMinAge(250 * time.Millisecond), kgo.FetchMaxBytes(1 << 20),
	}
	if d.Dial != nil && d.TLS == nil {
		opts = append(opts, kgo.Dialer(d.Dial))
	}
	switch d.Mechanism {
	case Plain:
		opts = append(opts, kgo.SASL(plain.Auth{User: d.Username, Pass: d.Password}.AsMechanism()))
	case ScramSHA256:
		opts = append(opts, kgo.SASL(scram.Auth{User: d.Username, Pass: d.Password}.AsSha256Mechanism()))
	case ScramSHA512:
		opts = append(opts, kgo.SASL(scram.Auth{User: d.Username, Pass: d.Password}.AsSha512Mechanism()))
	}
	return opts
}

// Open implements sink.Destination. It creates the checkpoint topic if necessary.
func (d *Destination) Open(ctx context.Context, shard uint32) (sink.Writer, error) {
	client, err := kgo.NewClient(append(d.connectOptions(), kgo.RetryTimeout(requestRetryTimeout),
		kgo.RequiredAcks(kgo.AllISRAcks()), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchMaxBytes(maxBatchBytes), kgo.ManualFlushing(), kgo.StopProducerOnDataLossDetected())...)
	if err != nil {
		return nil, fmt.Errorf("configure the Kafka client: %w", err)
	}

	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	log, err := openCheckpointLog(ctx, client, d.Topic)
	if err != nil {
		client.Close()
		return nil, err
	}

	return &writer{
		client:      client,
		shard:       shard,
		log:         log,
		partitioner: kgo.StickyKeyPartitioner(nil).ForTopic(d.Topic),
	}, nil
}

type writer struct {
	client      *kgo.Client
	shard       uint32
	log         *checkpointLog
	partitioner kgo.TopicPartitioner

	produced  bool // the client has produced to the event topic
	saved     sink.Checkpoint
	checkedAt time.Time
}

func (w *writer) Saved() graph.Position { return w.saved.Position }

func (w *writer) Close() { w.client.Close() }

func (w *writer) Checkpoint(ctx context.Context, shard uint32) (*sink.Checkpoint, error) {
	if err := w.log.refresh(ctx); err != nil {
		return nil, err
	}
	c, ok := w.log.latest[shard]
	if !ok {
		return nil, nil
	}
	return &c.Checkpoint, nil
}

// MarkStarted stores nothing, because all shards share the same two topics.
func (w *writer) MarkStarted(context.Context, uint32, string) error { return nil }

func (w *writer) Started(context.Context, uint32, string) (bool, error) { return false, nil }

func (w *writer) LastGeneration(ctx context.Context) (sink.Generation, error) {
	err := w.log.refresh(ctx)
	return w.log.lastGeneration, err
}

func (w *writer) Trimmed(ctx context.Context, generation sink.Generation) (bool, error) {
	c := w.log.latest[w.shard]
	if c.Generation != generation {
		return false, nil // The next call to Publish detects the conflict.
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	oldest, err := w.log.offsets(ctx, w.log.events, startOffset)
	for p := range min(len(oldest), len(c.offsets)) {
		if oldest[p] > c.offsets[p] {
			return true, nil
		}
	}
	return false, err
}

func (w *writer) Publish(ctx context.Context, events []sink.Event, next sink.Checkpoint) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	records, err := w.records(events)
	if err != nil {
		return err
	}

	for len(records) > 0 {
		// Until the client has the topic's metadata, it assigns records to batches in the background. It
		// could then send a record after an earlier one has failed. Send the first record alone.
		n := 1
		if w.produced {
			n = oneBatchPerPartition(records)
		}
		if err := produce(ctx, w.client, records[:n]); err != nil {
			return err
		}
		w.produced = true
		records = records[n:]
	}

	if next.Generation == w.saved.Generation && next.Pending == w.saved.Pending &&
		time.Since(w.checkedAt) < checkpointInterval {
		return nil
	}

	w.checkedAt = time.Now()
	if err := w.log.refresh(ctx); err != nil {
		return err
	}

	w.saved = next
	return w.log.save(ctx, w.shard, next)
}

func (w *writer) records(events []sink.Event) ([]*kgo.Record, error) {
	topic := w.log.events
	records := make([]*kgo.Record, 0, len(events))
	for i := range events {
		e := &events[i]
		if e.Kind == sink.SlotsMoved { // The moved keys stay in the same partitions.
			continue
		}

		value, err := json.Marshal(e)
		if err != nil {
			return nil, err
		}

		if key := e.OrderingKey(); key != "" {
			r := &kgo.Record{Topic: topic.name, Key: []byte(key), Value: value}
			r.Partition = int32(w.partitioner.Partition(r, topic.partitions))
			records = append(records, r)
			continue
		}

		for p := range int32(topic.partitions) {
			records = append(records, &kgo.Record{Topic: topic.name, Partition: p, Value: value})
		}
	}

	return records, nil
}

// oneBatchPerPartition returns how many of the first records fit into one batch for each partition.
// The client would send a second batch without waiting for the first. Sequence numbers do not make
// that safe, because a broker forgets an idle producer and then accepts any sequence number from it.
func oneBatchPerPartition(records []*kgo.Record) int {
	const batchOverhead, recordOverhead = 1024, 64 // upper bounds, in bytes
	sizes := map[int32]int{}
	for i, r := range records {
		sizes[r.Partition] += len(r.Key) + len(r.Value) + recordOverhead
		if i > 0 && sizes[r.Partition] > maxBatchBytes-batchOverhead {
			return i
		}
	}
	return len(records)
}

// produce sends records of one topic and waits until all in-sync replicas have them. It buffers all
// records before it sends any, so that those of a partition are stored or rejected as one batch.
func produce(ctx context.Context, client *kgo.Client, records []*kgo.Record) error {
	topic := records[0].Topic
	results := make(chan error, len(records))
	onResult := func(_ *kgo.Record, err error) { results <- err }
	for _, r := range records {
		client.Produce(ctx, r, onResult)
	}

	err := client.Flush(ctx)
	for i := 0; err == nil && i < len(records); i++ {
		err = <-results
	}

	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("the Kafka brokers did not acknowledge the records for topic %s within %v",
			topic, callTimeout)
	case err != nil:
		return fmt.Errorf("write to Kafka topic %s: %w", topic, err)
	}
	return nil
}
