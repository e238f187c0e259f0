package sink_test

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/sink"
	"github.com/lianadb/liana/server/sink/sinktest"
)

// The tests in this file check that a consumer gets an exact copy, or that the status says why not.

// evenIfNew returns a function that checks both a consumer that has followed the streams all along
// and one that starts now.
func evenIfNew(m *model, c *redis.Client) func() {
	old := sinktest.NewStreamConsumer(c, "s")
	return func() {
		m.t.Helper()
		old.PollUntil(m.t, old.Poll, m.matches)
		// A consumer that starts while a lost stream is being replaced must also recover.
		redisBackend(c).replay(m.t, m.matches)
	}
}

func TestDeletedStreamAfterSplit(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		keys          []string
		trim, restart bool
	}{
		"parent":                {keys: []string{"s:0"}},
		"parent and checkpoint": {keys: []string{"s:0", "s:checkpoint:{s:0}"}, restart: true},
		"child":                 {keys: []string{"s:1"}, restart: true},
		"child and checkpoint":  {keys: []string{"s:1", "s:checkpoint:{s:1}"}},
		"all, after being read": {keys: []string{"s:2", "s:1", "s:0"}, trim: true},
		"child while stopped":   {keys: []string{"s:1", "s:checkpoint:{s:1}"}, restart: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m, c := newModel(t, 1, 1), startRedis(t)
			s, stop := run(t, m.Store, sink.Config{Destination: streams(c)})
			waitForStates(t, s, publishing)
			check := evenIfNew(m, c)
			for parent := range uint32(2) {
				m.write(15)
				m.split(parent, parent+1)
			}
			m.write(15)
			check()
			waitForStates(t, s, publishing, publishing, publishing)
			if test.trim {
				redisBackend(c).trim(t)
			}
			if test.restart {
				stop()
			}
			m.write(5) // The old consumer never sees these changes.
			must(t, c.Del(t.Context(), test.keys...).Err())
			if test.restart {
				s, _ = run(t, m.Store, sink.Config{Destination: streams(c)})
			}
			poll.Until(t, "the stream starts with a RESET", func() bool {
				first := c.XRangeN(t.Context(), test.keys[0], "-", "+", 1).Val()
				return len(first) > 0 && first[0].Values["kind"] == "RESET"
			})
			m.write(5)
			check()
			waitForStates(t, s, publishing, publishing, publishing)
		})
	}
}

// A child without a stream and a checkpoint looks like a new one. It must not return to its parent's
// generation, because a consumer that has seen the child's own generation would drop those events.
func TestChildLosesOwnGenerationWhileStopped(t *testing.T) {
	t.Parallel()
	m, c := newModel(t, 1, 1), startRedis(t)
	s, stop := run(t, m.Store, sink.Config{Destination: streams(c)})
	waitForStates(t, s, publishing)
	check := evenIfNew(m, c)
	m.split(0, 1)
	m.write(15)
	check()
	must(t, c.Del(t.Context(), "s:1").Err()) // The child starts its own generation.
	m.write(15)
	check()
	stop()
	must(t, c.Del(t.Context(), "s:1", "s:checkpoint:{s:1}").Err())
	s, _ = run(t, m.Store, sink.Config{Destination: streams(c)})
	m.write(15)
	waitForStates(t, s, publishing, publishing)
	check()
}

// A consumer that has seen a RESET would drop all further events of the generation before it.
func TestRedisFailoverLosesSnapshot(t *testing.T) {
	t.Parallel()
	m, c := newModel(t, 1, 1), startRedis(t)
	s, _ := run(t, m.Store, sink.Config{Destination: streams(c)})
	check := evenIfNew(m, c)
	m.write(10)
	check()
	rollBack := saveKeys(t, c, "s:0", "s:checkpoint:{s:0}")
	resume(t, s, sink.StartSnapshot, true, true)
	m.write(10)
	check()
	rollBack()
	m.write(10)
	check()
}

// saveKeys returns a function that moves keys back to their current state, as a Redis failover can.
func saveKeys(t *testing.T, c *redis.Client, keys ...string) (rollBack func()) {
	dumps := map[string]*redis.StringCmd{}
	_, err := c.TxPipelined(t.Context(), func(tx redis.Pipeliner) error {
		for _, key := range keys {
			dumps[key] = tx.Dump(t.Context(), key)
		}
		return nil
	})
	must(t, err)
	return func() {
		_, err := c.TxPipelined(t.Context(), func(tx redis.Pipeliner) error {
			for key, dump := range dumps {
				tx.RestoreReplace(t.Context(), key, 0, dump.Val())
			}
			return nil
		})
		must(t, err)
	}
}

func TestTrimmedDestinationIsReported(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		m := newModel(t, 1, 1)
		s, stop := run(t, m.Store, sink.Config{Destination: b})
		m.write(10)
		b.replay(t, m.matches)
		waitForStates(t, s, publishing)
		stop()
		b.trim(t)
		s, _ = run(t, m.Store, sink.Config{Destination: b})
		waitForStates(t, s, partial)
		waitForError(t, s, "liana sink resume --all")
		resume(t, s, sink.StartSnapshot, true, true)
		m.write(5)
		b.replay(t, m.matches)
		waitForStates(t, s, publishing)
	})
}

func TestConsumerNoticesTrimmedEntries(t *testing.T) {
	t.Parallel()
	m, c := newModel(t, 1, 1), startRedis(t)
	run(t, m.Store, sink.Config{Destination: streams(c)})
	consumer := sinktest.NewStreamConsumer(c, "s")
	m.write(5)
	consumer.PollUntil(t, consumer.Poll, m.matches)
	m.write(5)
	redisBackend(c).replay(t, m.matches)
	redisBackend(c).trim(t)
	m.write(5)
	consumer.PollUntil(t, consumer.Poll, func(c *sinktest.Copy) error {
		if errors.Is(c.Err(), sinktest.ErrMissed) {
			return nil
		}
		return errors.New("the consumer has not noticed the missing entries")
	})
}

// changeSchema applies modelSchema with the given replacements.
func (m *model) changeSchema(oldNew ...string) {
	next, err := graph.ParseSchema([]byte(strings.NewReplacer(oldNew...).Replace(modelSchema)))
	must(m.t, err)
	next, err = m.Store.Meta().Schema().Successor(next)
	must(m.t, err)
	m.Store.Meta().ObserveSchema(next)
}

func TestRenameAndDropReplaceCopy(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		m := newModel(t, 2, 1)
		s, stop := run(t, m.Store, sink.Config{Destination: b})
		m.write(30)
		b.replay(t, m.matches)
		rename := []string{"{name: friend,", "{name: pal, renamed_from: friend,"}
		m.changeSchema(rename...)
		for key, edge := range maps.Clone(m.data.Edges) {
			if key.Type == "friend" {
				delete(m.data.Edges, key)
				key.Type = "pal"
				m.data.Edges[key] = edge
			}
		}
		b.replay(t, m.matches)

		// A drop is also noticed by a leader that was not running at the time. The snapshot does not
		// replace the events of changes that had not been published yet.
		waitForStates(t, s, publishing, publishing)
		stop()
		m.Add(m.EdgeType("like"), 500, 500, 1)
		m.Delete(m.EdgeType("like"), 500, 500)
		m.changeSchema("  - {name: friend, from: user, to: user, symmetric: true}\n", "",
			", metrics: [{name: views}]", "")
		maps.DeleteFunc(m.data.Edges, func(key sinktest.EdgeKey, _ sinktest.Edge) bool { return key.Type == "pal" })
		delete(m.data.Counters, "note:13 views")
		var kinds sync.Map
		run(t, m.Store, sink.Config{
			Destination: hooked{b, func(_ context.Context, _ uint32, events []sink.Event) error {
				for _, e := range events {
					if e.OrderingKey() == "user:500" {
						kinds.Store(e.Kind, true)
					}
				}
				return nil
			}},
		})
		b.replay(t, m.matches)
		poll.Until(t, "the deletion is published", func() bool { _, ok := kinds.Load(sink.EdgeDeleted); return ok })
	})
}

func TestRenameWithoutSnapshotsIsReported(t *testing.T) {
	t.Parallel()
	m := newModel(t, 1, 1)
	s, _ := run(t, m.Store, sink.Config{Destination: kafkaBackend(sinktest.StartBroker(t)), Start: sink.StartNow})
	waitForStates(t, s, publishing)
	m.changeSchema("{name: friend,", "{name: pal, renamed_from: friend,")
	waitForStates(t, s, partial)
}

// The parent's snapshot was pinned before a split. It must not replace what the child publishes.
func TestSplitBeforeAutomaticSnapshot(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		m := newModel(t, 1, 1)
		s, stop := run(t, m.Store, sink.Config{Destination: b})
		waitForStates(t, s, publishing)
		stop()
		m.write(20)
		m.changeSchema("{name: loaded,", "{name: imported, renamed_from: loaded,")
		d, paused, release := pauseAt(b, func(*sink.Event) bool { return true })
		run(t, m.Store, sink.Config{Destination: d, Source: onlyShard{sourceOf(m.Store), 0}})
		<-paused
		m.split(0, 1)
		child, _ := run(t, m.Store, sink.Config{Destination: b, Source: onlyShard{sourceOf(m.Store), 1}})
		waitForStates(t, child, health.SinkWaiting)
		resume(t, child, sink.StartSnapshot, true, true)
		waitForStates(t, child, publishing)
		release()
		m.write(20)
		b.replay(t, m.matches)
		m.write(20)
		b.replay(t, m.matches)
	})
}

func TestRepairOfOrphanIsPublished(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		m, key := newModel(t, 2, 1), sinktest.EdgeKey{Src: "user:500", Type: "loaded", Dst: "note:13"}
		_, stop := run(t, m.Store, sink.Config{Destination: b})
		def, _ := m.Store.Meta().Schema().EdgeType("loaded")
		m.Add(def.ID, 500, 13, 1)
		m.data.Edges[key] = sinktest.Edge{Time: 1}
		b.replay(t, m.matches)
		stop()

		// Lose the forward edge, which is the only row of its slot.
		m.Close()
		m.OpenStores()
		batch := m.State.NewBatch()
		must(t, batch.DeleteRange(kv.PrefixSpan(binary.BigEndian.AppendUint16(nil,
			uint16(graph.SlotOf(def.ForwardList(500).Vertex))))))
		must(t, batch.Commit(false))
		must(t, batch.Close())
		m.Open()
		delete(m.data.Edges, key)

		run(t, m.Store, sink.Config{Destination: b})
		poll.Until(t, "the data is repaired", func() bool {
			report, err := m.Store.Checker.Check(t.Context(), nil)
			must(t, err)
			_, err = m.Store.Checker.Repair(t.Context(), &report)
			must(t, err)
			return report.Faults == 0 && report.Skipped == 0
		})
		m.write(5) // An empty copy must not match.
		b.replay(t, m.matches)
	})
}

// The old cluster had more shards, and the clock of its last shard's leader was ahead.
func TestRestoreIntoFewerShards(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		w, err := b.Open(t.Context(), 2)
		must(t, err)
		_, err = w.Checkpoint(t.Context(), 2)
		must(t, err)
		ahead := sink.Generation(time.Now().Add(time.Hour).UnixMicro())
		must(t, w.Publish(t.Context(), nil,
			sink.Checkpoint{ClusterID: "a", Generation: ahead, Start: sink.StartSnapshot, Pending: true}))
		w.Close()
		old := newModel(t, 3, 1)
		old.write(40)
		_, stop := run(t, old.Store, sink.Config{Destination: b})
		b.replay(t, old.matches)
		stop()

		m := newModel(t, 1, 2)
		m.write(5)
		s, _ := run(t, m.Store, sink.Config{Destination: b, ClusterID: "new"})
		waitForStates(t, s, wrongCluster)
		resume(t, s, sink.StartSnapshot, false, true)
		m.write(5)
		b.replay(t, m.matches)
		m.split(0, 1) // The new shard reuses a stream of the old cluster.
		m.write(10)
		b.replay(t, m.matches)
		waitForStates(t, s, publishing, publishing)
	})
}
