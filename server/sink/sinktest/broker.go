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

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/server/testenv/kafkatest"
)

// Partitions is the number of partitions of a Broker's topic.
const Partitions = 3

// Broker is a Kafka cluster with one topic for a test.
type Broker struct {
	Addrs []string
	Topic string
	// Server is nil unless the broker comes from kafkatest.
	Server *kafkatest.Broker
	// Fake is nil for a real cluster.
	Fake *kfake.Cluster

	network  Network // nil for that of the operating system
	down     atomic.Bool
	replicas int16 // of new topics, or 0 for the default of the cluster
}

// StartBroker returns a new topic on the cluster whose comma-separated addresses are in $LIANA_KAFKA.
// Without that variable, it calls StartFake under "go test -short", and StartReal otherwise.
func StartBroker(t testing.TB) *Broker {
	t.Helper()
	if addrs := os.Getenv("LIANA_KAFKA"); addrs != "" {
		return withTopic(t, &Broker{Addrs: strings.Split(addrs, ",")})
	}
	if testing.Short() {
		return StartFake(t)
	}
	return StartReal(t)
}

// StartReal returns a new topic on the broker of kafkatest.Shared.
func StartReal(t testing.TB) *Broker {
	t.Helper()
	server := kafkatest.Shared(t)
	return withTopic(t, &Broker{Addrs: []string{server.Addr}, Server: server})
}

// StartReplicated starts three real brokers. Their topic has a replica on each, and needs two to be in sync.
func StartReplicated(t testing.TB) (*Broker, []*kafkatest.Broker) {
	t.Helper()
	b := &Broker{Topic: "changes", replicas: 3}
	servers := kafkatest.StartCluster(t, int(b.replicas))
	for _, server := range servers {
		b.Addrs = append(b.Addrs, server.Addr)
	}
	b.CreateTopic(t, b.Topic, Partitions)
	b.SetConfig(t, b.Topic, "min.insync.replicas", "2")
	return b, servers
}

// withTopic creates a topic with a unique name for b. It deletes the test's topics when the test ends.
func withTopic(t testing.TB, b *Broker) *Broker {
	t.Helper()
	b.Topic = "liana-test-" + rand.Text()
	t.Cleanup(func() {
		if b.Server != nil {
			b.Server.Restart(t) // The test may have failed during an outage.
		}
		b.DeleteTopic(t, b.Topic)
		b.DeleteTopic(t, b.Topic+checkpointSuffix)
	})
	b.CreateTopic(t, b.Topic, Partitions)
	return b
}

// StartFake starts two in-process brokers on loopback ports and stops them when the test ends.
func StartFake(t testing.TB) *Broker {
	t.Helper()
	return startFake(t, &Broker{Topic: "changes"}, net.Listen)
}

// Network is a simulated network. simtest.Network implements it.
type Network interface {
	Listen(network, addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// StartSimulated is like StartFake, but the brokers and their consumers use a simulated network.
func StartSimulated(t testing.TB, network Network) *Broker {
	t.Helper()
	return startFake(t, &Broker{Topic: "changes", network: network}, network.Listen)
}

func startFake(t testing.TB, b *Broker, open func(network, addr string) (net.Listener, error)) *Broker {
	t.Helper()
	listen := func(network, addr string) (net.Listener, error) {
		l, err := open(network, addr)
		return faultyListener{l, &b.down}, err
	}
	var err error
	b.Fake, err = kfake.NewCluster(kfake.NumBrokers(2), kfake.SeedTopics(Partitions, b.Topic), kfake.ListenFn(listen))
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
	if b.network != nil {
		dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return b.network.Dial(ctx, addr) }
		opts = append(opts, kgo.Dialer(dial))
	}
	client, err := kgo.NewClient(append(opts,
		kgo.SeedBrokers(b.Addrs...), kgo.DisableClientMetrics(), kgo.MetadataMinAge(pollWait))...)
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
	return &TopicConsumer{NewCopy(), b.client(t, kgo.ConsumeTopics(b.Topic), kgo.FetchMaxWait(pollWait))}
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
	poller := polltest.Poller{Interval: 10 * time.Millisecond, Timeout: 2 * time.Minute}
	err := poller.Retry(func() error {
		if err := poll(t.Context()); err != nil {
			t.Fatal(err)
		}
		return check(c)
	})
	if err != nil {
		t.Fatalf("after replaying %v: %v", c.Kinds, err)
	}
	return c
}
