package scenario

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/server/sink"
	"github.com/lianadb/liana/server/sink/kafkasink"
)

// kafkaConfig holds the flags of the kafka command.
type kafkaConfig struct {
	harness.Config
	brokers  string
	rate     float64 // likes per second
	batch    int
	duration time.Duration
	rounds   int
}

// kafkaScenario measures the delay between a commit and its receipt by a Kafka consumer.
type kafkaScenario struct {
	h        *harness.Harness
	c        *kafkaConfig
	ids      workload.IDs
	consumer *kgo.Client
	lastID   map[[2]int32]string // by partition and slot

	p50, p99 []float64 // of each round, in milliseconds
}

const kafkaPartitions = 6

func newKafkaCommand() *cobra.Command {
	var c kafkaConfig
	cmd := &cobra.Command{
		Use:   "kafka",
		Short: "Measure the lag of publishing changes to Kafka",
		Long: `Write likes at a fixed rate while Liana publishes them to Kafka. Lag is the time
from a like's commit time until a consumer receives it. The run fails if the
consumer misses a like.

By default, the broker is an in-memory imitation (kfake) in this process, which
neither replicates nor writes to disk. With --kafka-brokers, the benchmark creates
two temporary topics on a real cluster, without TLS or SASL.`,
		Example: "  lianabench kafka\n  lianabench kafka --kafka-brokers 127.0.0.1:9092 --duration 1m",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ids, err := c.Validate()
			switch {
			case err != nil:
				return err
			case c.rate <= 0 || c.batch < 1 || c.rounds < 1 || c.duration < time.Second:
				return errors.New("--batch, --rounds and --rate must be positive, and --duration at least 1s")
			case c.Liana.Addr != "":
				return errors.New("--liana-addr is not supported, because the benchmark must configure the server's sink")
			}
			return harness.Run(&c.Config, "Liana benchmark: Kafka sink", cmd.OutOrStdout(), func(h *harness.Harness) error {
				run := kafkaScenario{h: h, c: &c, ids: ids, lastID: map[[2]int32]string{}}
				return run.run(cmd.Context())
			})
		},
	}
	c.AddFlags(cmd, nil)
	f := cmd.Flags()
	f.StringVar(&c.brokers, "kafka-brokers", "", "addresses of a Kafka cluster, as host:port,host:port (default: an in-process broker)")
	f.Float64Var(&c.rate, "rate", 5000, "likes per second")
	f.IntVar(&c.batch, "batch", 20, "likes per call")
	f.DurationVar(&c.duration, "duration", 20*time.Second, "duration of each round")
	f.IntVar(&c.rounds, "rounds", 3, "number of rounds")
	return cmd
}

func (r *kafkaScenario) run(ctx context.Context) (err error) {
	brokers, topic := r.c.brokers, "lianabench-"+rand.Text()
	if brokers == "" {
		fake, err := kfake.NewCluster(kfake.NumBrokers(1))
		if err != nil {
			return err
		}
		defer fake.Close()
		brokers = fake.ListenAddrs()[0]
		r.h.Notef("The broker was kfake, which runs in the benchmark's process and keeps records in memory.")
	}
	if r.consumer, err = kgo.NewClient(kgo.SeedBrokers(strings.Split(brokers, ",")...)); err != nil {
		return fmt.Errorf("--kafka-brokers: %w", err)
	}
	defer r.consumer.Close()
	if err := r.createTopic(ctx, topic); err != nil {
		return fmt.Errorf("create Kafka topic %s: %w", topic, err)
	}
	defer func() {
		err = errors.Join(err, r.deleteTopics(context.WithoutCancel(ctx), topic, topic+kafkasink.CheckpointSuffix))
	}()
	r.consumer.AddConsumeTopics(topic)
	file := filepath.Join(r.h.Dir, "sink.yaml")
	if err := os.WriteFile(file, fmt.Appendf(nil, "sink: {kafka: {brokers: %q, topic: %q}}\n", brokers, topic), 0o600); err != nil {
		return err
	}
	r.h.Config.Liana.Args = []string{"--config", file}
	s, err := r.h.Start(ctx, "liana", true)
	if err != nil {
		return err
	}
	// The server must stop first, or it would create the checkpoint topic again.
	return errors.Join(r.runRounds(ctx, s), r.h.Stop(s))
}

func (r *kafkaScenario) createTopic(ctx context.Context, name string) error {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: kafkaPartitions, ReplicationFactor: -1}}
	resp, err := req.RequestWith(ctx, r.consumer)
	if err == nil && len(resp.Topics) == 1 {
		err = kerr.ErrorForCode(resp.Topics[0].ErrorCode)
	}
	return err
}

func (r *kafkaScenario) deleteTopics(ctx context.Context, names ...string) error {
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TopicNames = names
	for _, name := range names {
		req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &name})
	}
	_, err := req.RequestWith(ctx, r.consumer)
	return err
}

func (r *kafkaScenario) runRounds(ctx context.Context, s *harness.System) error {
	mix, err := workload.NewMix("write", r.h.Config.Seed, 1_000_000, 1_000_000, r.ids)
	if err != nil {
		return err
	}
	// Round 0 is not recorded. It includes the time that the sink and the consumer need to connect.
	for i := range r.c.rounds + 1 {
		writers, err := harness.NewPool(ctx, s, mix, 16, max(r.c.batch, 2), uint64(i))
		if err != nil {
			return err
		}
		for _, c := range writers.Callers {
			c.Batch = c.Batch[:r.c.batch]
		}
		if err := errors.Join(r.runRound(ctx, i, writers), writers.Close()); err != nil {
			return err
		}
	}
	r.h.Record(fmt.Sprintf("p50 lag at %s likes/s", report.Number(r.c.rate)), "ms", r.p50...)
	r.h.Record(fmt.Sprintf("p99 lag at %s likes/s", report.Number(r.c.rate)), "ms", r.p99...)
	return nil
}

// runRound applies the write load, waits until the consumer has received all likes, and records the lag.
func (r *kafkaScenario) runRound(ctx context.Context, i int, writers *harness.Pool) error {
	w := &watcher{lag: measure.NewHistogram()}
	consuming, stopConsuming := context.WithCancel(ctx)
	defer stopConsuming()
	consumed := make(chan error, 1)
	go func() { consumed <- r.consume(consuming, w) }()
	var live atomic.Int64
	load := measure.Load{Duration: r.c.duration, Rate: r.c.rate / float64(r.c.batch), Progress: &live, Seed: uint64(i)}
	if i == 0 {
		load.Duration = time.Second
	}
	stop := r.h.Progress.Track("likes written", &live, 0)
	result, err := measure.Run(ctx, load, writers.Workers)
	stop()
	likes := int64(0)
	for _, c := range writers.Callers {
		likes += c.Positive
	}
	for end := time.Now().Add(time.Minute); err == nil && len(consumed) == 0 && w.seen.Load() < likes; {
		if err = wait.Sleep(ctx, 10*time.Millisecond); time.Now().After(end) {
			err = fmt.Errorf("the consumer received only %d of %d likes after one minute", w.seen.Load(), likes)
		}
	}
	stopConsuming()
	if err := errors.Join(err, <-consumed); err != nil || i == 0 {
		return err
	}
	if result.Missed > 0 {
		r.h.Notef("Round %d: %d scheduled calls were missed, because the machine cannot sustain the rate.", i, result.Missed)
	}
	p50, p99 := measure.Micros(w.lag, 50), measure.Micros(w.lag, 99)
	r.h.Progress.Logf("round %d: %s likes/s, %d published, lag p50 %s, p99 %s, max %s", i, report.Number(result.Rate()), likes,
		report.Micros(p50), report.Micros(p99), report.Micros(measure.Micros(w.lag, 100)))
	r.p50, r.p99 = append(r.p50, p50/1000), append(r.p99, p99/1000)
	return nil
}

// consume passes the commit time of each new like to w until ctx is done.
func (r *kafkaScenario) consume(ctx context.Context, w *watcher) error {
	for {
		fetches := r.consumer.PollFetches(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("read from Kafka: %w", err)
		}
		var times []int64
		for record := range fetches.RecordsAll() {
			var e sink.Event
			if err := json.Unmarshal(record.Value, &e); err != nil {
				return err
			}
			if from := [2]int32{record.Partition, int32(e.Slot)}; e.Kind == sink.EdgeAdded && e.ID > r.lastID[from] {
				r.lastID[from], times = e.ID, append(times, e.CommitTime)
			}
		}
		w.record(times)
	}
}
