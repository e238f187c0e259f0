package sink_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/sink"
	"github.com/lianadb/liana/server/sink/kafkasink"
	"github.com/lianadb/liana/server/sink/sinktest"
)

const (
	publishing   = health.SinkPublishing
	partial      = health.SinkPartial
	trimmed      = health.SinkTrimmed
	wrongCluster = health.SinkWrongCluster
)

func isSnapshot(e *sink.Event) bool { return e.Cause == "SNAPSHOT" }

// A second sink stands for a deposed leader that keeps publishing.
func TestReplayRebuildsDataWithTwoLeaders(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		m := newModel(t, 2, 1)
		m.write(20)
		first, stop := run(t, m.Store, sink.Config{Destination: b})
		waitForStates(t, first, publishing, publishing)
		second, _ := run(t, m.Store, sink.Config{Destination: b})
		waitForStates(t, second, publishing, publishing)
		m.write(40)
		stop()
		m.write(20)
		c := b.replay(t, m.matches)
		for _, kind := range []string{"EDGE_ADDED", "EDGE_UPDATED", "EDGE_DELETED", "COUNTER_CHANGED"} {
			if c.Kinds[kind] == 0 {
				t.Errorf("got events %v, want some of kind %s", c.Kinds, kind)
			}
		}
		if c.Kinds["SNAPSHOT_END"]+c.Kinds["GAP"] > 0 {
			t.Errorf("got events %v, want no snapshot or gap, because the change logs are complete", c.Kinds)
		}
	})
}

func TestChildWaitsForParent(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		m := newModel(t, 1, 1)
		d, paused, release := pauseAt(b, func(e *sink.Event) bool { return e.Kind != sink.Reset })
		s, _ := run(t, m.Store, sink.Config{Destination: d})
		m.write(20)
		<-paused
		m.split(0, 1)
		m.write(20)
		m.split(1, 2)
		m.write(20)
		waitForStates(t, s, publishing, health.SinkWaiting, health.SinkWaiting)
		release()
		if c := b.replay(t, m.matches); c.Kinds["SNAPSHOT_END"] > 0 {
			t.Errorf("got events %v, want no snapshot", c.Kinds)
		}
	})
}

func TestGapStopsShardUntilResumed(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		m := newModel(t, 2, 1)
		m.write(20)
		s, stop := run(t, m.Store, sink.Config{Destination: b})
		waitForStates(t, s, publishing, publishing)
		b.replay(t, m.matches)
		resume(t, s, sink.StartSnapshot, false, false, false)
		stop()
		m.write(20) // These changes are never published, and they include deletions.
		m.leaveGap()
		s, _ = run(t, m.Store, sink.Config{Destination: b})
		waitForStates(t, s, trimmed, trimmed)
		resume(t, s, sink.StartSnapshot, false, true, true)
		m.write(20)
		b.replay(t, m.matches)

		waitForStates(t, s, publishing, publishing)
		m.leaveGap()
		waitForStates(t, s, trimmed, trimmed)
		resume(t, s, sink.StartNow, false, true, true)
		m.write(20)
		if c := b.replay(t, m.matches); c.Kinds["GAP"] == 0 {
			t.Errorf("got events %v, want a GAP", c.Kinds)
		}
		waitForStates(t, s, partial, partial)
	})
}

// The first sink is interrupted in its snapshot, and sends the rest after the second has finished its own.
func TestFailoverAndSplitDuringSnapshot(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		m := newModel(t, 1, 1)
		m.write(30)
		m.leaveGap()
		d, paused, release := pauseAt(b, func(e *sink.Event) bool { return isSnapshot(e) && e.Counter != nil })
		run(t, m.Store, sink.Config{Destination: d, Source: onlyShard{sourceOf(m.Store), 0}})
		<-paused
		m.write(20)
		m.split(0, 1)
		m.write(20)
		second, _ := run(t, m.Store, sink.Config{Destination: b})
		waitForStates(t, second, publishing, publishing)
		b.replay(t, m.matches)
		release()
		m.write(20)
		b.replay(t, func(c *sinktest.Copy) error {
			if _, isKafka := b.Destination.(*kafkasink.Destination); isKafka && c.Duplicates == 0 {
				return errors.New("the rest of the first snapshot has not arrived")
			}
			return m.matches(c)
		})
	})
}

// onlyShard is the source of a node that leads a single shard.
type onlyShard struct {
	sink.Source
	shard uint32
}

func (o onlyShard) LeaderShards() []graph.ShardDescriptor {
	return []graph.ShardDescriptor{{Shard: o.shard}}
}

// The parent's snapshot includes the slots that move, so the child needs none.
func TestSplitDuringSnapshot(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		m := newModel(t, 1, 1)
		m.write(30)
		m.leaveGap()
		d, paused, release := pauseAt(b, isSnapshot)
		s, _ := run(t, m.Store, sink.Config{Destination: d})
		<-paused
		m.write(20)
		m.split(0, 1)
		m.write(20)
		waitForStates(t, s, health.SinkSnapshot, health.SinkWaiting)
		resume(t, s, sink.StartNow, false, false, false)
		release()
		if c := b.replay(t, m.matches); c.Kinds["RESET"] > sinktest.Partitions {
			t.Errorf("got events %v, want only the parent's RESET", c.Kinds)
		}
	})
}

func TestSnapshotIsPublishedInBatches(t *testing.T) {
	t.Parallel()
	m, b := newModel(t, 1, 1), kafkaBackend(sinktest.StartBroker(t))
	properties := map[string]string{"p": strings.Repeat("x", 500)} // The snapshot needs two pages.
	props, err := graph.EncodeProps(properties)
	must(t, err)
	var ms []graph.Mutation
	for id := range uint64(2500) {
		ms = append(ms, graph.Mutation{
			Op: graph.OpAdd, Type: m.EdgeType("like"), Src: 1, Dst: id + 1, Time: 1, Props: props,
		})
		m.data.Edges[sinktest.EdgeKey{
			Src: "user:1", Type: "like", Dst: fmt.Sprint("note:", id+1),
		}] = sinktest.Edge{Time: 1, Properties: properties}
	}
	m.MutateAll(ms)
	m.leaveGap()
	run(t, m.Store, sink.Config{Destination: hooked{b, func(_ context.Context, _ uint32, events []sink.Event) error {
		if len(events) > 1000 {
			t.Errorf("got a batch of %d events, want at most 1000", len(events))
		}
		return nil
	}}})
	b.replay(t, m.matches)
}

// The new cluster has lower positions and more shards than the old one, which is still running.
func TestOtherClusterTakesOverOnlyIfResumed(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		old := newModel(t, 1, 1)
		old.write(60)
		oldSink, _ := run(t, old.Store, sink.Config{Destination: b})
		b.replay(t, old.matches)
		old.awaitCheckpoint(oldSink)

		// A drill does not disturb the consumers.
		m := newModel(t, 2, 2)
		m.write(5)
		s, _ := run(t, m.Store, sink.Config{Destination: b, ClusterID: "new"})
		waitForStates(t, s, wrongCluster, wrongCluster)
		old.write(5)
		b.replay(t, old.matches)
		waitForStates(t, oldSink, publishing)

		// After the takeover, consumers drop what the old cluster publishes until it stops.
		resume(t, s, sink.StartSnapshot, false, true, true)
		old.write(5)
		waitForStates(t, oldSink, wrongCluster)
		m.write(5)
		b.replay(t, m.matches)
	})
}

// deposedSource loses its leadership after it has planned a generation and chosen its position.
type deposedSource struct {
	sink.Source
	confirmations atomic.Int32
}

var errDeposed = errors.New("not the leader")

func (d *deposedSource) KeptChangeRows(ctx context.Context, req graph.ChangesRequest) (graph.ChangeRows, error) {
	if req.After == graph.ChangesNow && d.confirmations.Add(1) > 2 {
		return graph.ChangeRows{}, errDeposed
	}
	return d.Source.KeptChangeRows(ctx, req)
}

// Consumers would drop the events of the real leader if a deposed one could start a newer generation.
func TestDeposedLeaderCannotStartGeneration(t *testing.T) {
	t.Parallel()
	m := newModel(t, 1, 1)
	d := hooked{kafkaBackend(sinktest.StartBroker(t)), func(_ context.Context, _ uint32, events []sink.Event) error {
		t.Errorf("the deposed leader published %+v", events[0])
		return nil
	}}
	s, _ := run(t, m.Store, sink.Config{Destination: d, Source: &deposedSource{Source: sourceOf(m.Store)}})
	poll.Until(t, "the attempt fails", func() bool {
		h := s.Health()
		return len(h) == 1 && errors.Is(h[0].Err, errDeposed)
	})
}

// delayedSource calls afterHead between reading the bounds of a change log and returning them.
type delayedSource struct {
	sink.Source
	afterHead func()
}

func (d delayedSource) KeptChangeRows(ctx context.Context, req graph.ChangesRequest) (graph.ChangeRows, error) {
	rows, err := d.Source.KeptChangeRows(ctx, req)
	if req.After == graph.ChangesNow {
		d.afterHead()
	}
	return rows, err
}

// A former leader can store a checkpoint after the new leader has read the end of the change log.
// The new leader must not mistake that checkpoint for one of another cluster.
func TestCheckpointOfFormerLeaderDoesNotStopShard(t *testing.T) {
	t.Parallel()
	m, b := newModel(t, 1, 1), redisBackend(startRedis(t))
	former, stop := run(t, m.Store, sink.Config{Destination: b})
	waitForStates(t, former, publishing)
	read, released := make(chan struct{}), make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	defer release()
	source := delayedSource{sourceOf(m.Store), sync.OnceFunc(func() { close(read); <-released })}
	s, _ := run(t, m.Store, sink.Config{Destination: b, Source: source})
	<-read
	m.write(5)
	b.replay(t, m.matches)
	stop()
	release()
	poll.Until(t, "the new leader has read the checkpoint", func() bool {
		state := s.Health()[0].State
		return state == publishing || state.NeedsResume()
	})
	if h := s.Health()[0]; h.State.NeedsResume() {
		t.Fatalf("the shard stopped: %v", h.Err)
	}
	m.write(5)
	b.replay(t, m.matches)
}

// laggingSource reports an old end of the change log, unless a tick makes it apply the later changes.
type laggingSource struct {
	sink.Source
	head graph.ChangeRows
}

func (l laggingSource) KeptChangeRows(ctx context.Context, req graph.ChangesRequest) (graph.ChangeRows, error) {
	if req.After == graph.ChangesNow && !req.Tick {
		return l.head, nil
	}
	return l.Source.KeptChangeRows(ctx, req)
}

// A former leader can apply and publish a change before the new leader has applied it.
func TestCheckpointAheadOfLeaderDoesNotStopShard(t *testing.T) {
	t.Parallel()
	m, b := newModel(t, 1, 1), redisBackend(startRedis(t))
	former, stop := run(t, m.Store, sink.Config{Destination: b})
	waitForStates(t, former, publishing)
	head, err := m.Store.KeptChangeRows(t.Context(), graph.ChangesRequest{After: graph.ChangesNow})
	if err != nil {
		t.Fatal(err)
	}

	m.write(5)
	b.replay(t, m.matches)
	stop()

	s, _ := run(t, m.Store, sink.Config{Destination: b, Source: laggingSource{sourceOf(m.Store), head}})
	poll.Until(t, "the new leader has read the checkpoint", func() bool {
		h := s.Health()
		return len(h) == 1 && (h[0].State == publishing || h[0].State.NeedsResume())
	})
	if h := s.Health()[0]; h.State.NeedsResume() {
		t.Fatalf("the shard has stopped: %v", h.Err)
	}
}
