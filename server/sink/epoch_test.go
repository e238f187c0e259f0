package sink_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/sink"
	"github.com/lianadb/liana/server/sink/sinktest"
)

// recoverShard applies the command that follows the loss of a quorum to shard 0.
func (m *model) recoverShard() {
	_, err := m.Store.Replicas.Get(0).Propose(replica.RecoverCommand())
	must(m.t, err)
}

// awaitCheckpoint waits until the checkpoint of shard 0 covers its log, so that no event is published again.
func (m *model) awaitCheckpoint(s *sink.Sink) {
	bounds, err := m.Store.ChangeBounds(0)
	must(m.t, err)
	poll.Until(m.t, "the checkpoint is current", func() bool {
		saved, _ := s.Saved(0)
		return saved >= bounds.Last
	})
}

// repairableSource lets a test decide when the repair ends.
type repairableSource struct {
	sink.Source
	isRepaired atomic.Bool
}

func (s *repairableSource) NeedsRepair(uint32) bool { return !s.isRepaired.Load() }

// like adds likes from the users first to last to a note that model.write does not use.
func (m *model) like(first, last uint64) {
	for user := first; user <= last; user++ {
		m.Add(m.EdgeType("like"), user, 99, 1)
		key := sinktest.EdgeKey{Src: fmt.Sprint("user:", user), Type: "like", Dst: "note:99"}
		m.data.Edges[key] = sinktest.Edge{Time: 1}
	}
}

// announced returns a check that a copy has applied exactly n writes as ordinary changes.
func announced(n int) func(*sinktest.Copy) error {
	return func(c *sinktest.Copy) error {
		if got := c.Causes["APPLICATION"]; got != n {
			return fmt.Errorf("%d writes were announced, want %d", got, n)
		}
		return nil
	}
}

func (m *model) matchesAndAnnounced(n int) func(*sinktest.Copy) error {
	return func(c *sinktest.Copy) error { return errors.Join(m.matches(c), announced(n)(c)) }
}

// Two stores with the same cluster ID stand for the sides of a recovery.
func TestRecoveredShardAnnouncesNewWritesAndReplacesLostOnes(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		old, recovered := newModel(t, 1, 1), newModel(t, 1, 1)
		old.like(1, 10)
		oldSink, _ := run(t, old.Store, sink.Config{Destination: b})
		b.replay(t, old.matches)
		old.awaitCheckpoint(oldSink)

		recovered.like(1, 5)
		recovered.recoverShard()
		recovered.like(11, 13)
		source := &repairableSource{Source: sourceOf(recovered.Store)}
		cfg := sink.Config{Destination: b, Source: source, Epoch: epoch.Epoch{Number: 1, ID: 1}}
		s, stop := run(t, recovered.Store, cfg)
		b.replay(t, announced(13))
		waitForStates(t, s, partial)

		// The old side notices the new epoch, and consumers drop what it has published until then.
		old.like(101, 110)
		waitForStates(t, oldSink, health.SinkRetrying)
		results := oldSink.Resume(t.Context(), sink.StartSnapshot, true)
		if err := results[0].Err; err == nil || !strings.Contains(err.Error(), "recovered without this node") {
			t.Errorf("resuming the old side returned %v", results)
		}

		// The next leader knows that a snapshot is due.
		recovered.awaitCheckpoint(s)
		stop()
		recovered.like(14, 15)
		s, _ = run(t, recovered.Store, cfg)
		if c := b.replay(t, announced(15)); c.Kinds["SNAPSHOT_END"] > 0 {
			t.Errorf("got events %v, want no snapshot before the repair has ended", c.Kinds)
		}

		source.isRepaired.Store(true)
		recovered.like(16, 20)
		b.replay(t, recovered.matchesAndAnnounced(20))
		waitForStates(t, s, publishing)
	})
}

// The shard is recovered twice while it publishes nothing. The snapshot that follows is interrupted, and the shard is
// split before the next leader takes over.
func TestInterruptedSnapshotAfterRecoveryHidesNoWrite(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		m := newModel(t, 1, 1)
		m.like(1, 5)
		s, stop := run(t, m.Store, sink.Config{Destination: b})
		b.replay(t, m.matches)
		m.awaitCheckpoint(s)
		stop()

		m.like(6, 7)
		m.recoverShard()
		m.like(8, 9)
		m.recoverShard()
		m.like(10, 10)
		source := &repairableSource{Source: sourceOf(m.Store)}
		source.isRepaired.Store(true)
		d, paused, _ := pauseAt(b, isSnapshot)
		_, stop = run(t, m.Store, sink.Config{Destination: d, Source: source})
		<-paused
		stop()

		m.like(11, 20)
		m.split(0, 1)
		m.like(21, 40)
		run(t, m.Store, sink.Config{Destination: b, Source: source})
		b.replay(t, m.matchesAndAnnounced(40))
	})
}

func TestRecoveryWithoutSnapshots(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		m := newModel(t, 1, 1)
		m.like(1, 5)
		s, stop := run(t, m.Store, sink.Config{Destination: b})
		b.replay(t, m.matches)
		m.awaitCheckpoint(s)
		stop()

		m.recoverShard()
		m.like(6, 10)
		source := &repairableSource{Source: sourceOf(m.Store)}
		source.isRepaired.Store(true)
		s, _ = run(t, m.Store, sink.Config{Destination: b, Source: source, Start: sink.StartNow})
		b.replay(t, announced(10))

		m.like(11, 15)
		if c := b.replay(t, announced(15)); c.Kinds["GAP"] == 0 || c.Kinds["SNAPSHOT_END"] > 0 {
			t.Errorf("got events %v, want a GAP and no snapshot", c.Kinds)
		}
		waitForStates(t, s, partial)
	})
}

// A node of the old side publishes between the two steps in which the recovered shard takes over.
func TestBusyOldEpochCannotDelayTheNewOne(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		ctx := t.Context()
		open := func() sink.Writer {
			w, err := b.Open(ctx, 0)
			must(t, err)
			t.Cleanup(w.Close)
			_, err = w.Checkpoint(ctx, 0)
			must(t, err)
			return w
		}
		events := []sink.Event{{ID: "1", Kind: sink.Gap}}

		old, at := open(), sink.Checkpoint{ClusterID: "a", Generation: 1, Position: 9}
		must(t, old.Publish(ctx, events, at))

		recovered := open()
		at.Position++
		must(t, old.Publish(ctx, events, at))
		claim := sink.Checkpoint{ClusterID: "a", Epoch: epoch.Epoch{Number: 1, ID: 1}, Generation: 2, Pending: true}
		must(t, recovered.Publish(ctx, nil, claim))
		must(t, recovered.Publish(ctx, events, claim))

		late := sink.Checkpoint{ClusterID: "a", Generation: 3, Pending: true}
		if err := old.Publish(ctx, nil, late); !errors.Is(err, sink.ErrConflict) {
			t.Errorf("the old side started a generation and got %v, want ErrConflict", err)
		}
	})
}

// A shard that kept its quorum needs no operator. A separate recovery cannot continue its checkpoint.
func TestCheckpointOfAnotherEpoch(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		m := newModel(t, 1, 1)
		for _, e := range []epoch.Epoch{{}, {Number: 1, ID: 1}} {
			m.write(10)
			s, stop := run(t, m.Store, sink.Config{Destination: b, Epoch: e})
			waitForStates(t, s, publishing)
			b.replay(t, m.matches)
			stop()
		}

		s, _ := run(t, m.Store, sink.Config{Destination: b, Epoch: epoch.Epoch{Number: 1, ID: 2}})
		waitForStates(t, s, health.SinkWrongCluster)
		resume(t, s, sink.StartSnapshot, false, true)
		m.write(10)
		b.replay(t, m.matches)
	})
}
