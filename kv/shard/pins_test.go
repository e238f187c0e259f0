package shard

import (
	"fmt"
	"testing"
	"time"
)

// slowCopy is a leader with learners whose snapshots take a long time.
type slowCopy struct{ *testCluster }

func newSlowCopy(t *testing.T) slowCopy {
	c := slowCopy{newCluster(t, 3, func(c *NodeConfig) {
		keepOneEntry(c)
		c.PeerHeartbeat = 2 * time.Second
		c.Limits.TransferBytes = 1
		c.Limits.PinBytes = 1 << 20
	})}
	for _, r := range c.nodes {
		c.open(r)
	}
	c.nodes[0].startShard(1)
	c.grow(1500)
	return c
}

// grow appends entries of about 2 kB, and truncates the log. It returns the number of entries that remain.
func (c slowCopy) grow(entries int) uint64 {
	for i := range entries {
		c.add(fmt.Sprintf("%01900d", i))
	}
	c.must(c.leader().Flush(func() {}))
	c.must(c.nodes[0].node.Truncate(true))
	first, last := c.leader().log.Bounds()
	return last - first + 1
}

// addLearner returns once the snapshot for the learner on c.nodes[i] is under way.
func (c slowCopy) addLearner(i int) string {
	id, err := c.nodes[i].node.NewReplica(1)
	c.must(err)
	c.startJoined(c.nodes[i])
	c.must(c.leader().AddLearner(ctx(c.t), id))
	time.Sleep(3 * time.Second)
	c.wantStatus(id, true, false)
	return id
}

func (c slowCopy) wantStatus(id string, wantPin, wantFailed bool) {
	c.t.Helper()
	if pin, failed := c.leader().CatchUpStatus(id); pin != wantPin || failed != wantFailed {
		c.t.Fatalf("%s: pins the log %t and failed %t, want %t and %t", id, pin, failed, wantPin, wantFailed)
	}
}

func TestOnlySlowestCopyLosesItsPin(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		c := newSlowCopy(t)
		older := c.addLearner(1)
		c.grow(350)
		newer := c.addLearner(2)
		if kept := c.grow(350); kept < 350 || kept > 360 {
			t.Errorf("the log has %d entries, want about the 350 that the newer copy needs", kept)
		}
		c.wantStatus(older, false, true)
		c.wantStatus(newer, true, false)
		for range 4 { // Both catch up in the end, although the log is truncated meanwhile.
			c.add("a")
			time.Sleep(20 * time.Second)
			c.grow(0)
		}
		c.wantStatus(older, false, false)
		c.wantStatus(newer, false, false)
		if got := c.nodes[2].shards[1].Status().SnapshotsInstalled; got != 1 {
			t.Errorf("the newer copy needed %d snapshots, want 1", got)
		}
	})
}

func TestInterruptedCopyFailsAndRemovalFreesLog(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		c := newSlowCopy(t)
		id := c.addLearner(1)
		for range 3 {
			c.wantStatus(id, true, false)
			c.isolate(true, 2)
			time.Sleep(3 * time.Second)
			c.isolate(false, 2)
			time.Sleep(6 * time.Second)
		}
		c.wantStatus(id, true, true)
		c.must(c.leader().RemoveReplica(ctx(t), id))
		if kept := c.grow(50); kept > 2 {
			t.Errorf("the log has %d entries after the removal, want at most 2", kept)
		}
	})
}
