package sink_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/sink"
	"github.com/lianadb/liana/server/sink/kafkasink"
	"github.com/lianadb/liana/server/sink/sinktest"
)

func waitForError(t *testing.T, s *sink.Sink, text string) {
	t.Helper()
	poll.Until(t, "the sink reports "+text, func() bool {
		h := s.Health()
		return len(h) > 0 && strings.Contains(fmt.Sprint(h[0].Err), text)
	})
}

// If a later batch of the partition were stored, consumers would drop the retry of the rejected one.
func TestKafkaRejectedBatchLeavesNoGap(t *testing.T) {
	t.Parallel()
	m, broker := newModel(t, 1, 1), sinktest.StartFake(t)
	s, _ := run(t, m.Store, sink.Config{Destination: kafkaBackend(broker)})
	waitForStates(t, s, publishing)
	properties := map[string]string{"p": strings.Repeat("x", 900)} // The events fill several batches.
	props, err := graph.EncodeProps(properties)
	must(t, err)
	var ms []graph.Mutation
	for id := range uint64(900) {
		ms = append(ms, graph.Mutation{
			Op: graph.OpAdd, Type: m.EdgeType("like"), Src: 1, Dst: id + 1, Time: 1, Props: props,
		})
		m.data.Edges[sinktest.EdgeKey{
			Src: "user:1", Type: "like", Dst: fmt.Sprint("note:", id+1),
		}] = sinktest.Edge{Time: 1, Properties: properties}
	}
	requests := 0
	fault := broker.Fake.Fault(kfake.Fault{
		Keys: []kmsg.Key{kmsg.Produce}, Topic: broker.Topic, Err: kerr.InvalidRecord,
		When: func(kmsg.Request) bool { requests++; return requests >= 2 },
	})
	m.MutateAll(ms)
	broker.Replay(t, m.matches)
	if fault.Hits() != 1 {
		t.Errorf("the broker rejected %d requests, want 1", fault.Hits())
	}
}

func TestKafkaOutage(t *testing.T) {
	t.Parallel()
	m, broker := newModel(t, 1, 1), sinktest.StartFake(t)
	broker.SetDown(true)
	s, stop := run(t, m.Store, sink.Config{Destination: kafkaBackend(broker)})
	m.write(10)
	waitForError(t, s, "connect to Kafka")
	broker.SetDown(false)
	broker.Replay(t, m.matches)
	broker.SetDown(true)
	m.write(10)
	stop() // It must not wait for the brokers.
	broker.SetDown(false)
	run(t, m.Store, sink.Config{Destination: kafkaBackend(broker)})
	broker.Replay(t, m.matches)
}

func TestKafkaRecreatedTopicIsFilledAgain(t *testing.T) {
	t.Parallel()
	m, broker := newModel(t, 1, 1), sinktest.StartBroker(t)
	m.write(20)
	m.leaveGap()
	s, _ := run(t, m.Store, sink.Config{Destination: kafkaBackend(broker)})
	broker.Replay(t, m.matches)
	broker.DeleteTopic(t, broker.Topic)
	m.write(5) // Kafka must not create the topic automatically for these events.
	waitForError(t, s, "does not exist; create it")
	broker.CreateTopic(t, broker.Topic, sinktest.Partitions)
	broker.Replay(t, m.matches)

	// The sink may not see that the topic is missing before it is back.
	broker.DeleteTopic(t, broker.Topic)
	broker.CreateTopic(t, broker.Topic, sinktest.Partitions-1)
	m.write(5)
	broker.Replay(t, m.matches)
}

func TestKafkaDeletedCheckpointsAreReplaced(t *testing.T) {
	t.Parallel()
	m, broker := newModel(t, 2, 1), sinktest.StartBroker(t)
	var resets [2]atomic.Int32 // by shard
	d := hooked{kafkaBackend(broker), func(_ context.Context, shard uint32, events []sink.Event) error {
		if events[0].Kind == sink.Reset {
			resets[shard].Add(1)
		}
		return nil
	}}
	s, _ := run(t, m.Store, sink.Config{Destination: d})
	m.write(10)
	waitForStates(t, s, publishing, publishing)
	resets[0].Store(0)
	resets[1].Store(0)
	broker.DeleteTopic(t, broker.Topic+kafkasink.CheckpointSuffix)
	m.write(10)
	poll.Until(t, "both shards start again", func() bool { return resets[0].Load() > 0 && resets[1].Load() > 0 })
	m.write(10)
	broker.Replay(t, m.matches)
	waitForStates(t, s, publishing, publishing)
}

func TestKafkaCheckpointSurvivesLateWriteAndCompaction(t *testing.T) {
	t.Parallel()
	broker := sinktest.StartBroker(t)
	open := func() sink.Writer {
		w, err := kafkaBackend(broker).Open(t.Context(), 0)
		must(t, err)
		t.Cleanup(w.Close)
		return w
	}
	old, current := sink.Checkpoint{Generation: 1, Position: 9}, sink.Checkpoint{Generation: 2, Pending: true}
	must(t, open().Publish(t.Context(), nil, old))
	must(t, open().Publish(t.Context(), nil, current))
	if err := open().Publish(t.Context(), nil, old); err != sink.ErrConflict {
		t.Errorf("publishing an older generation returned %v, want ErrConflict", err)
	}
	// A request that was already in flight cannot be stopped.
	client, err := kgo.NewClient(kgo.SeedBrokers(broker.Addrs...))
	must(t, err)
	defer client.Close()
	key := fmt.Appendf(nil, "%x/%d/0/1", broker.TopicID(t), sinktest.Partitions)
	late := &kgo.Record{Topic: broker.Topic + kafkasink.CheckpointSuffix, Key: key, Value: old.Encode()}
	must(t, client.ProduceSync(t.Context(), late).FirstErr())
	broker.CompactCheckpoints(t)
	if got, err := open().Checkpoint(t.Context(), 0); err != nil || got == nil || *got != current {
		t.Errorf("got checkpoint %v and error %v, want %v", got, err, current)
	}
}
