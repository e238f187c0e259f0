package sink_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/sink"
)

// Two stores with the same timeline stand for the sides of a recovery.
func TestEarlierEpochCannotReplaceTheRecoveredData(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b backend) {
		old, recovered := newModel(t, 1, 1), newModel(t, 1, 1)
		old.write(20)
		oldSink, _ := run(t, old.Store, sink.Config{Destination: b})
		b.replay(t, old.matches)

		recovered.write(5)
		recovered.leaveGap()
		s, _ := run(t, recovered.Store, sink.Config{Destination: b, Epoch: epoch.Epoch{Number: 1, ID: 1}})
		poll.Until(t, "the recovered shard has stopped", func() bool {
			states := s.Health()
			return len(states) == 1 && states[0].State.NeedsResume()
		})
		resume(t, s, sink.StartSnapshot, false, true)
		b.replay(t, recovered.matches)

		old.write(20)
		waitForStates(t, oldSink, health.SinkRetrying)
		results := oldSink.Resume(t.Context(), sink.StartSnapshot, true)
		if err := results[0].Err; err == nil || !strings.Contains(err.Error(), "recovered without this node") {
			t.Errorf("resuming the old side returned %v", results)
		}

		recovered.write(5)
		b.replay(t, recovered.matches)
	})
}

// A shard that kept its quorum needs no snapshot. A separate recovery cannot continue its checkpoint.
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
		waitForStates(t, s, health.SinkRestored)
		resume(t, s, sink.StartSnapshot, false, true)
		m.write(10)
		b.replay(t, m.matches)
	})
}
