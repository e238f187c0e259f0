package shard

import (
	"strings"
	"testing"
	"time"
)

// keepOneEntry makes truncation delete as much as possible.
func keepOneEntry(c *NodeConfig) { c.Limits.KeepEntries, c.Limits.KeepBytes = 1, 1<<30 }

// truncateForSnapshots is like Truncate(true), but gives up the members that are absent or lag.
func (n *Node) truncateForSnapshots() error {
	if err := n.cfg.State.Flush(); err != nil {
		return err
	}
	n.flushes.Add(1)

	for _, s := range n.runningShards() {
		limits, err := s.logLimits(1)
		if err != nil {
			return err
		}
		limits.replayBytes = 0
		if err := s.truncate(limits); err != nil {
			return err
		}
	}
	return nil
}

// Once the configuration entry is truncated, a restart must read the configuration from the state store.
func TestRestartAfterConfigurationIsTruncated(t *testing.T) {
	r := newMemNode(t, keepOneEntry).start(1)
	for range 10 {
		r.add(1, "a")
	}
	if err := r.node.Truncate(true); err != nil {
		t.Fatal(err)
	}
	if first, _ := r.shards[1].log.Bounds(); first < 5 {
		t.Fatalf("log begins at %d: nothing was deleted", first)
	}
	r.close()
	r.start(1)
	if got := r.add(1, "a"); got != 11 {
		t.Errorf("a = %d, want 11", got)
	}
}

// Barriers and no-ops advance Raft's indexes but never reach the state machine. Truncating by those
// indexes would leave a gap between the state and the log.
func TestBarriersDoNotAdvanceTruncation(t *testing.T) {
	r := newMemNode(t, keepOneEntry).start(1)
	for range 10 {
		r.add(1, "a")
		if err := r.shards[1].raft().Barrier(time.Second).Error(); err != nil {
			t.Fatal(err)
		}
	}
	for range 5 {
		if err := r.shards[1].raft().Barrier(time.Second).Error(); err != nil {
			t.Fatal(err)
		}
	}
	if err := r.node.Truncate(true); err != nil {
		t.Fatal(err)
	}
	st := r.shards[1].Status()
	if st.FirstLog > st.Durable+1 || st.FirstLog < 2 {
		t.Fatalf("log begins at %d, state durable to %d", st.FirstLog, st.Durable)
	}
	r.crash(powerLoss)
	r.start(1)
	if got := r.add(1, "a"); got != 11 {
		t.Errorf("a = %d, want 11", got)
	}
}

// An applied index that has not been flushed can be lost in a power failure.
func TestTruncationStopsAtDurableIndex(t *testing.T) {
	r := newMemNode(t, keepOneEntry).start(1)
	for range 10 {
		r.add(1, "a")
	}
	if err := r.state.Flush(); err != nil {
		t.Fatal(err)
	}
	durable := r.shards[1].Status().Durable
	for range 10 {
		r.add(1, "a")
	}
	if err := r.node.Truncate(false); err != nil {
		t.Fatal(err)
	}
	if st := r.shards[1].Status(); st.FirstLog != durable || st.Durable != durable || st.Written <= durable {
		t.Fatalf("log starts at %d, durable %d (was %d), written %d", st.FirstLog, st.Durable, durable, st.Written)
	}
	r.crash(powerLoss)
	r.start(1)
	if got := r.add(1, "a"); got != 21 {
		t.Errorf("a = %d after loss of power, want 21", got)
	}
}

func TestOversizedLogForcesFlush(t *testing.T) {
	r := newMemNode(t, func(c *NodeConfig) { keepOneEntry(c); c.Limits.LogBytes = 1 << 20 }).start(1)
	big := "a " + strings.Repeat("x", 100<<10)
	for range 30 {
		r.add(1, big)
	}
	poll.Until(t, "the log to be truncated", func() bool { return r.shards[1].Status().LogBytes < 1<<20 })
	if got := r.add(1, big); got != 31 {
		t.Errorf("%d, want 31", got)
	}
}
