package sinktest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Partitions is the number of partitions of a Broker's topic.
const Partitions = 3

// Broker is a Kafka cluster with one topic for a test.
type Broker struct {
	Addrs []string
	Topic string
	// Fake is nil for a real cluster.
	Fake *kfake.Cluster
	// ClientOptions are added to the options of a consumer's client, for example for TLS.
	ClientOptions []kgo.Opt

	down atomic.Bool
}

// StartBroker returns the real cluster whose comma-separated addresses are in $LIANA_KAFKA, or
// otherwise the result of StartFake. It deletes the test's topics when the test ends.
func StartBroker(t testing.TB) *Broker {
	t.Helper()
	addrs := os.Getenv("LIANA_KAFKA")
	if addrs == "" {
		return StartFake(t)
	}
	b := &Broker{Addrs: strings.Split(addrs, ","), Topic: "liana-test-" + rand.Text()}
	client := b.client(t)
	t.Cleanup(func() {
		defer client.Close()
		remove := kmsg.NewPtrDeleteTopicsRequest()
		for _, name := range []string{b.Topic, b.Topic + "-checkpoints"} {
			remove.TopicNames = append(remove.TopicNames, name)
			remove.Topics = append(remove.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &name})
		}
		if _, err := remove.RequestWith(context.Background(), client); err != nil {
			t.Errorf("delete the Kafka topics: %v", err)
		}
	})
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: b.Topic, NumPartitions: Partitions, ReplicationFactor: -1}}
	resp, err := create.RequestWith(t.Context(), client)
	if err == nil {
		err = kerr.ErrorForCode(resp.Topics[0].ErrorCode)
	}
	if err != nil {
		t.Fatalf("create a topic on %s: %v", addrs, err)
	}
	return b
}

// StartFake starts two in-process brokers on loopback ports and stops them when the test ends.
func StartFake(t testing.TB, opts ...kfake.Opt) *Broker {
	t.Helper()
	b := &Broker{Topic: "changes"}
	listen := func(network, addr string) (net.Listener, error) {
		l, err := net.Listen(network, addr)
		return faultyListener{l, &b.down}, err
	}
	var err error
	b.Fake, err = kfake.NewCluster(append(opts, kfake.NumBrokers(2), kfake.SeedTopics(Partitions, b.Topic),
		kfake.ListenFn(listen))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.Fake.Close)
	b.Addrs = b.Fake.ListenAddrs()
	return b
}

// SetDown starts or ends an outage of a fake broker. During an outage, the broker closes a
// connection instead of responding, so a request in flight may or may not have taken effect.
func (b *Broker) SetDown(down bool) { b.down.Store(down) }

type faultyListener struct {
	net.Listener
	down *atomic.Bool
}

func (l faultyListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return faultyConn{conn, l.down}, err
}

type faultyConn struct {
	net.Conn
	down *atomic.Bool
}

func (c faultyConn) Write(p []byte) (int, error) {
	if c.down.Load() {
		return 0, errors.Join(net.ErrClosed, c.Close())
	}
	return c.Conn.Write(p)
}

// Config returns the part of a node's YAML configuration that publishes to b. More keys of
// sink.kafka can be appended, indented by four spaces.
func (b *Broker) Config() string {
	return "sink:\n  kafka:\n    brokers: " + strings.Join(b.Addrs, ",") + "\n    topic: " + b.Topic + "\n"
}

func (b *Broker) client(t testing.TB, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append(append(opts, kgo.SeedBrokers(b.Addrs...), kgo.DisableClientMetrics()),
		b.ClientOptions...)...)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// TopicConsumer builds a Copy from a Kafka topic.
type TopicConsumer struct {
	*Copy
	client *kgo.Client
}

// NewConsumer returns a consumer that starts at the oldest records. The caller must close it.
func (b *Broker) NewConsumer(t testing.TB) *TopicConsumer {
	t.Helper()
	return &TopicConsumer{
		NewCopy(), b.client(t, kgo.ConsumeTopics(b.Topic), kgo.FetchMaxWait(pollWait), kgo.MetadataMinAge(pollWait)),
	}
}

const pollWait = 100 * time.Millisecond

// Poll waits briefly for new records and applies them.
func (c *TopicConsumer) Poll(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pollWait)
	defer cancel()
	for r := range c.client.PollFetches(ctx).RecordsAll() {
		if err := c.Apply(int(r.Partition), r.Value); err != nil {
			return fmt.Errorf("partition %d, offset %d: %w", r.Partition, r.Offset, err)
		}
	}
	return nil
}

// Close disconnects from the brokers.
func (c *TopicConsumer) Close() { c.client.Close() }

// Replay applies the topic's events to a new Copy until check returns nil, and returns the Copy.
func (b *Broker) Replay(t testing.TB, check func(*Copy) error) *Copy {
	t.Helper()
	c := b.NewConsumer(t)
	defer c.Close()
	return c.PollUntil(t, c.Poll, check)
}

// PollUntil calls poll until check returns nil for c, and returns c. It fails the test with the last
// error of check if that takes more than two minutes.
func (c *Copy) PollUntil(t testing.TB, poll func(context.Context) error, check func(*Copy) error) *Copy {
	t.Helper()
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(10 * time.Millisecond) {
		if err := poll(t.Context()); err != nil {
			t.Fatal(err)
		}
		err := check(c)
		if err == nil {
			return c
		}
		if time.Now().After(end) {
			t.Fatalf("after replaying %v: %v", c.Kinds, err)
		}
	}
}

// Trim deletes all records of the topic, as Kafka's retention limits eventually do.
func (b *Broker) Trim(t testing.TB) {
	t.Helper()
	client, topic := b.client(t), kmsg.DeleteRecordsRequestTopic{Topic: b.Topic}
	defer client.Close()
	for p := range int32(Partitions) {
		topic.Partitions = append(topic.Partitions, kmsg.DeleteRecordsRequestTopicPartition{Partition: p, Offset: -1})
	}
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Topics = append(req.Topics, topic)
	if _, err := req.RequestWith(t.Context(), client); err != nil {
		t.Fatal(err)
	}
}
