package sink_test

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	"github.com/lianadb/liana/server/sink"
	"github.com/lianadb/liana/server/sink/kafkasink"
	"github.com/lianadb/liana/server/sink/sinktest"
	"github.com/lianadb/liana/server/testenv/kafkatest"
)

// Most tests in this file need Apache Kafka. Those that disturb the shared broker are not parallel.

// Three sinks meet the crash in different states: busy, idle, and stopped with unacknowledged events.
func TestKafkaBrokerRestart(t *testing.T) {
	type publisher struct {
		*model
		broker *sinktest.Broker
		sink   *sink.Sink
		stop   func()
	}
	var busy, idle, stopped publisher
	all := []*publisher{&busy, &idle, &stopped}
	for _, p := range all {
		p.broker, p.model = sinktest.StartReal(t), newModel(t, 1, 1)
		p.sink, p.stop = run(t, p.Store, sink.Config{Destination: kafkaBackend(p.broker)})
	}
	for _, p := range all {
		waitForStates(t, p.sink, publishing)
		p.write(10)
	}
	idle.broker.Replay(t, idle.matches)
	busy.write(10)
	busy.broker.Server.Kill()
	busy.write(10)
	stopped.write(10)
	stopped.stop() // It must not wait for the broker.
	stopped.sink, _ = run(t, stopped.Store, sink.Config{Destination: kafkaBackend(stopped.broker)})
	waitForError(t, stopped.sink, "connect to Kafka")
	busy.broker.Server.Restart(t)
	for _, p := range all {
		p.write(10)
		if c := p.broker.Replay(t, p.matches); c.Kinds["RESET"] != sinktest.Partitions {
			t.Errorf("got events %v, want only the first RESET in each partition", c.Kinds)
		}
		waitForStates(t, p.sink, publishing)
	}
}

// Each broker is killed once, so that the leaders of all partitions and of the checkpoints fail.
func TestKafkaClusterLosesEachBroker(t *testing.T) {
	testscale.RequireLong(t, "the test starts three Kafka brokers")
	broker, servers := sinktest.StartReplicated(t)
	m := newModel(t, 1, 1)
	s, _ := run(t, m.Store, sink.Config{Destination: kafkaBackend(broker)})
	waitForStates(t, s, publishing)
	for i, server := range servers {
		broker.WaitUntilInSync(t)
		m.write(20)
		server.Kill()
		m.write(20)
		waitForCheckpoint(t, s, m)
		if c := broker.Replay(t, m.matches); c.Kinds["RESET"] != sinktest.Partitions {
			t.Errorf("broker %d: got events %v, want only the first RESET in each partition", i+1, c.Kinds)
		}
		server.Restart(t)
	}
}

func waitForCheckpoint(t *testing.T, s *sink.Sink, m *model) {
	t.Helper()
	bounds, err := m.Store.ChangeBounds(0)
	must(t, err)
	poll.Until(t, "the checkpoint reaches the end of the log", func() bool {
		saved, _ := s.Saved(0)
		return saved >= bounds.Last
	})
}

// The change log is trimmed up to the result of Saved, so that must not be ahead of the stored checkpoint.
func TestKafkaSavedExcludesPostponedCheckpoints(t *testing.T) {
	t.Parallel()
	w, err := kafkaBackend(sinktest.StartFake(t)).Open(t.Context(), 0)
	must(t, err)
	defer w.Close()
	for next := (sink.Checkpoint{Generation: 1, Position: 1}); next.Position < 5; next.Position++ {
		must(t, w.Publish(t.Context(), nil, next))
		stored, err := w.Checkpoint(t.Context(), 0)
		must(t, err)
		if got := w.Saved(); got != stored.Position {
			t.Errorf("Saved() = %d, but the stored position is %d", got, stored.Position)
		}
	}
}

// Kafka accepts any sequence number from a producer that it has forgotten. If it stored the batch
// after a rejected one, consumers would drop the retry of the rejected batch as a duplicate.
func TestKafkaForgottenProducerLeavesNoGap(t *testing.T) {
	broker := sinktest.StartReal(t)
	broker.SetConfig(t, broker.Topic, "max.message.bytes", "150000")
	w, err := kafkaBackend(broker).Open(t.Context(), 0)
	must(t, err)
	defer w.Close()
	// The events share a partition. Their IDs are long and random, so that they do not compress.
	events := func(n int, kind sink.Kind) (out []sink.Event) {
		for range n {
			var id strings.Builder
			for id.Len() < 1000 {
				id.WriteString(rand.Text())
			}
			out = append(out, sink.Event{ID: id.String(), Kind: kind, Counter: &sink.Counter{Key: "key"}})
		}
		return out
	}
	checkpoint := sink.Checkpoint{Generation: 1}
	must(t, w.Publish(t.Context(), events(2, sink.SnapshotEnd), checkpoint))
	broker.ForgetProducers(t)
	// The first batch is too large for the topic, and the second, which ends with a GAP, is not.
	err = w.Publish(t.Context(), append(events(260, sink.SnapshotEnd), events(1, sink.Gap)...), checkpoint)
	if !strings.Contains(fmt.Sprint(err), "MESSAGE_TOO_LARGE") {
		t.Fatalf("got error %v, want MESSAGE_TOO_LARGE", err)
	}
	// A RESET from a new Writer marks the end of the partition.
	next, err := kafkaBackend(broker).Open(t.Context(), 0)
	must(t, err)
	defer next.Close()
	must(t, next.Publish(t.Context(), events(1, sink.Reset), checkpoint))
	c := broker.Replay(t, func(c *sinktest.Copy) error {
		if c.Kinds["RESET"] == 0 {
			return errors.New("the last event is missing")
		}
		return nil
	})
	if c.Kinds["GAP"] > 0 {
		t.Errorf("got events %v, want none from after the rejected batch", c.Kinds)
	}
}

// Compaction would keep only the last event of each vertex.
func TestKafkaCompactedTopicIsRejected(t *testing.T) {
	t.Parallel()
	broker, m := sinktest.StartReal(t), newModel(t, 1, 1)
	s, _ := run(t, m.Store, sink.Config{Destination: kafkaBackend(broker)})
	waitForStates(t, s, publishing)
	broker.SetConfig(t, broker.Topic, "cleanup.policy", "compact")
	waitForError(t, s, "set cleanup.policy=delete")
	m.write(5)
	broker.SetConfig(t, broker.Topic, "cleanup.policy", "delete")
	broker.Replay(t, m.matches)
}

// Retention would delete the checkpoints of idle shards. A broker creates such a topic by default as
// soon as any client asks for it.
func TestKafkaCheckpointTopicWithRetentionIsRejected(t *testing.T) {
	t.Parallel()
	broker, m := sinktest.StartReal(t), newModel(t, 1, 1)
	checkpoints := broker.Topic + kafkasink.CheckpointSuffix
	broker.CreateTopic(t, checkpoints, 1)
	s, _ := run(t, m.Store, sink.Config{Destination: kafkaBackend(broker)})
	waitForError(t, s, "set cleanup.policy=compact")
	m.write(5)
	broker.SetConfig(t, checkpoints, "cleanup.policy", "compact")
	broker.Replay(t, m.matches)
}

func secureDestination(t *testing.T, broker *sinktest.Broker) *kafkasink.Destination {
	server := broker.Server
	cert, err := tls.LoadX509KeyPair(server.CertFile, server.KeyFile)
	must(t, err)
	ca, err := os.ReadFile(server.CAFile)
	must(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return &kafkasink.Destination{
		Brokers: []string{server.SecureAddr}, Topic: broker.Topic,
		TLS:       &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{cert}},
		Mechanism: kafkasink.ScramSHA512, Username: kafkatest.User, Password: kafkatest.Password,
	}
}

func TestKafkaConnectionErrorsNameTheSetting(t *testing.T) {
	t.Parallel()
	type destination = kafkasink.Destination
	broker := sinktest.StartReal(t)
	for name, test := range map[string]struct {
		change func(*destination)
		want   string
	}{
		"wrong SCRAM password": {func(d *destination) { d.Password = "wrong" }, "sink.kafka.sasl"},
		"wrong PLAIN password": {
			func(d *destination) { d.Mechanism, d.Password = kafkasink.Plain, "wrong" }, "sink.kafka.sasl",
		},
		"wrong address":   {func(d *destination) { d.Brokers = []string{"127.0.0.1:1"} }, "sink.kafka.brokers"},
		"no SASL":         {func(d *destination) { d.Mechanism = "" }, "sink.kafka.sasl"},
		"unexpected SASL": {func(d *destination) { d.Brokers, d.TLS = broker.Addrs, nil }, "sink.kafka.sasl"},
		"no TLS":          {func(d *destination) { d.TLS = nil }, "sink.kafka.tls"},
		"unexpected TLS":  {func(d *destination) { d.Brokers = broker.Addrs }, "sink.kafka.tls"},
		"no certificate":  {func(d *destination) { d.TLS.Certificates = nil }, "sink.kafka.tls"},
		"unknown CA":      {func(d *destination) { d.TLS.RootCAs = x509.NewCertPool() }, "sink.kafka.tls"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := secureDestination(t, broker)
			test.change(d)
			w, err := d.Open(t.Context(), 0)
			if err == nil {
				w.Close()
			}
			if !strings.Contains(fmt.Sprint(err), test.want) {
				t.Errorf("got error %v, want one that names %s", err, test.want)
			}
		})
	}
}

// The sink reports each missing permission, and needs no more than the documented ones.
func TestKafkaPermissions(t *testing.T) {
	t.Parallel()
	broker, m := sinktest.StartReal(t), newModel(t, 1, 1)
	checkpoints := broker.Topic + kafkasink.CheckpointSuffix
	m.write(5)
	s, _ := run(t, m.Store, sink.Config{Destination: secureDestination(t, broker)})
	waitForError(t, s, "describe Kafka topic "+broker.Topic+": TOPIC_AUTHORIZATION_FAILED")
	broker.Grant(t, broker.Topic, kmsg.ACLOperationDescribe)
	broker.Grant(t, checkpoints, kmsg.ACLOperationWrite)
	waitForError(t, s, "create Kafka topic "+checkpoints+": TOPIC_AUTHORIZATION_FAILED")
	broker.Grant(t, checkpoints, kmsg.ACLOperationCreate)
	waitForError(t, s, "read Kafka topic "+checkpoints+": TOPIC_AUTHORIZATION_FAILED")
	broker.Grant(t, checkpoints, kmsg.ACLOperationRead)
	waitForError(t, s, "write to Kafka topic "+broker.Topic+": TOPIC_AUTHORIZATION_FAILED")
	broker.GrantSink(t)
	broker.Replay(t, m.matches)
}
