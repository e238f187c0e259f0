package shard

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/snapshot"
)

// outage is a group of three voters and a learner. Only members that need them keep entries in its logs.
type outage struct {
	*testCluster
	spareDisk *atomic.Int64
}

const (
	absentVoter   = 2
	absentLearner = 3
)

func newOutage(t *testing.T, logBytes int64) outage {
	spareDisk := new(atomic.Int64)
	spareDisk.Store(1 << 40)
	tc := newCluster(t, 4, func(c *NodeConfig) {
		c.PeerHeartbeat = time.Second
		c.SpareDisk = spareDisk.Load
		c.Limits.KeepEntries = 4
		c.Limits.LogBytes = logBytes
	})
	for _, r := range tc.nodes {
		tc.open(r)
	}

	tc.nodes[0].startShard(1)
	tc.join(tc.nodes[1])
	tc.join(tc.nodes[absentVoter])

	learner, err := tc.nodes[absentLearner].node.NewReplica(1)
	tc.must(err)
	tc.startJoined(tc.nodes[absentLearner])
	tc.must(tc.leader().AddLearner(ctx(t), learner))
	return outage{tc, spareDisk}
}

func (o outage) start(i int) {
	o.open(o.nodes[i])
	o.startJoined(o.nodes[i])
}

// stop closes a node that has the whole log.
func (o outage) stop(i int) {
	time.Sleep(2 * time.Second)
	o.close(o.nodes[i])
}

// write appends entries of 100 kB, which leave the state small.
func (o outage) write(entries int) {
	for range entries {
		o.add("a " + strings.Repeat("x", 100_000))
	}
}

// truncate truncates all logs after a few heartbeats, and returns the number of entries in the longest one.
func (o outage) truncate() (longest uint64) {
	time.Sleep(2 * time.Second)
	for _, r := range o.nodes {
		if r.node != nil {
			o.must(r.node.Truncate(true))
			first, last := r.shards[1].log.Bounds()
			longest = max(longest, last-first+1)
		}
	}
	return longest
}

func (o outage) wantShortLogs() {
	o.t.Helper()
	if entries := o.truncate(); entries > 5 {
		o.t.Errorf("a log has %d entries, want at most 5", entries)
	}
}

// finish restarts a node, and checks how many snapshots it needs.
func (o outage) finish(i int, wantSnapshots uint64) {
	o.t.Helper()
	o.start(i)
	o.add("b")
	o.waitForConvergence()
	if got := o.nodes[i].shards[1].Status().SnapshotsInstalled; got != wantSnapshots {
		o.t.Errorf("the node installed %d snapshots, want %d", got, wantSnapshots)
	}
}

func TestLogIsKeptForAbsentMember(t *testing.T) {
	events := map[string]func(outage){
		"same leader": func(outage) {},
		"new leader":  func(o outage) { o.makeLeader(o.nodes[1].shards[1]) },
		"restarts": func(o outage) {
			for i := range 2 {
				o.close(o.nodes[i])
				o.start(i)
				o.must(o.nodes[i].node.Truncate(true)) // It has heard from no other node yet.
				o.truncate()
			}
		},
		"former leader": func(o outage) {
			o.makeLeader(o.nodes[1].shards[1])
			o.truncate()
			o.makeFirstLeader()
		},
		"new learner": func(o outage) { o.must(o.leader().truncateForJoin(ctx(o.t), "another")) },
	}
	for kind, absent := range map[string]int{"voter": absentVoter, "learner": absentLearner} {
		for name, event := range events {
			t.Run(kind+"/"+name, func(t *testing.T) {
				withFakeClock(t, func(t *testing.T) {
					o := newOutage(t, 0)
					o.write(10)
					o.wantShortLogs()

					o.stop(absent)
					o.write(20)
					o.truncate()
					event(o)
					o.write(20)
					o.truncate()

					o.finish(absent, 0)
					o.wantShortLogs()
				})
			})
		}
	}
}

func TestLogOfLargeShardExceedsLogBytes(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		o := newOutage(t, 1<<20)
		for i := range 3000 {
			o.add(fmt.Sprintf("%01900d", i))
		}

		o.stop(absentVoter)
		o.write(20)
		o.truncate()
		o.finish(absentVoter, 0)

		o.stop(absentVoter)
		o.write(40) // This is more than half of the state.
		o.truncate()
		o.finish(absentVoter, 1)
	})
}

func TestLogIsGivenUp(t *testing.T) {
	for name, event := range map[string]func(outage){
		"long log": func(o outage) { o.write(40) },
		"low disk": func(o outage) { o.spareDisk.Store(1 << 20) },
	} {
		t.Run(name, func(t *testing.T) {
			withFakeClock(t, func(t *testing.T) {
				o := newOutage(t, 4<<20)
				o.stop(absentVoter)
				o.write(20)
				if entries := o.truncate(); entries < 20 {
					t.Fatalf("setup: the logs have at most %d entries", entries)
				}

				event(o)
				o.truncate() // The followers learn from the next heartbeat that the leader has given up.
				o.wantShortLogs()
				o.finish(absentVoter, 1)
			})
		})
	}
}

func TestRemovalFreesLogOnAllMembers(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		o := newOutage(t, 0)
		id := o.nodes[absentLearner].shards[1].replica
		o.stop(absentLearner)
		o.write(20)
		o.makeLeader(o.nodes[1].shards[1])

		o.must(o.leader().RemoveReplica(ctx(t), id))
		o.wantShortLogs()
	})
}

// A member that is out of reach must not cost one that left later its entries.
func TestLogIsKeptForSecondAbsentMember(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		o := newOutage(t, 4<<20)
		o.stop(absentLearner)
		o.write(30)
		o.stop(absentVoter)
		o.makeLeader(o.nodes[1].shards[1])
		o.write(25)
		o.truncate()

		o.finish(absentVoter, 0)
		o.finish(absentLearner, 1)
	})
}

func TestSnapshotWaitsForDiskSpace(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		o := newOutage(t, 0)
		for _, r := range o.nodes { // The size of a snapshot is an estimate of its sender.
			o.close(r)
			r.state = largeStore{r.state}
		}
		for i := range absentLearner {
			o.start(i)
		}
		o.spareDisk.Store(0)
		o.write(20)
		o.truncate()

		o.start(absentLearner)
		learner := o.nodes[absentLearner].shards[1]
		time.Sleep(30 * time.Second)
		if st := learner.Status(); st.SnapshotsInstalled != 0 || !errors.Is(st.SnapshotProblem, snapshot.ErrNoSpace) {
			t.Errorf("got %d snapshots and %v, want ErrNoSpace", st.SnapshotsInstalled, st.SnapshotProblem)
		}
		if !o.leader().CatchUpFailed(learner.replica) {
			t.Error("the leader does not report the learner")
		}

		o.spareDisk.Store(1 << 40)
		time.Sleep(20 * time.Second)
		o.waitForConvergence()
		if err := learner.Status().SnapshotProblem; err != nil || o.leader().CatchUpFailed(learner.replica) {
			t.Errorf("the learner is still reported after it has caught up: %v", err)
		}
	})
}

// largeStore claims that every span takes 1 GiB.
type largeStore struct{ kv.Store }

func (largeStore) EstimateDiskUsage(kv.Span) (uint64, error) { return 1 << 30, nil }

// slowCopy is a leader with learners whose snapshots take a long time.
type slowCopy struct{ *testCluster }

func newSlowCopy(t *testing.T) slowCopy {
	c := slowCopy{newCluster(t, 3, func(c *NodeConfig) {
		keepOneEntry(c)
		c.PeerHeartbeat = 2 * time.Second
		c.Transfers.Limit = 1
		c.Limits.LogBytes = 1 << 20
		c.Limits.CopyLogBytes = 1 << 20
	})}
	for _, r := range c.nodes {
		c.open(r)
	}
	c.nodes[0].startShard(1)
	for i := range 1500 {
		c.add(fmt.Sprintf("%01900d", i))
	}
	c.grow(0)
	return c
}

// grow appends entries of about 2.6 kB, and truncates the log. It returns the number of entries that remain.
func (c slowCopy) grow(entries int) uint64 {
	for range entries {
		c.add("a " + strings.Repeat("x", 2600))
	}
	c.must(c.leader().Flush(func() {}))
	c.must(c.nodes[0].node.truncateForSnapshots())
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
	c.wantFailed(id, false)
	return id
}

func (c slowCopy) wantFailed(id string, want bool) {
	c.t.Helper()
	if failed := c.leader().CatchUpFailed(id); failed != want {
		c.t.Fatalf("%s: CatchUpFailed = %t, want %t", id, failed, want)
	}
}

func TestOnlySlowestCopyLosesItsLog(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		c := newSlowCopy(t)
		older := c.addLearner(1)
		c.grow(350)
		newer := c.addLearner(2)
		if kept := c.grow(350); kept < 350 || kept > 360 {
			t.Errorf("the log has %d entries, want about the 350 that the newer copy needs", kept)
		}
		c.wantFailed(older, true)
		c.wantFailed(newer, false)
		for range 4 { // Both catch up in the end, although the log is truncated meanwhile.
			c.add("a")
			time.Sleep(20 * time.Second)
			c.grow(0)
		}
		c.wantFailed(older, false)
		c.wantFailed(newer, false)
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
			c.wantFailed(id, false)
			c.isolate(true, 2)
			time.Sleep(3 * time.Second)
			c.isolate(false, 2)
			time.Sleep(6 * time.Second)
		}
		c.wantFailed(id, true)
		c.must(c.leader().RemoveReplica(ctx(t), id))
		if kept := c.grow(50); kept > 2 {
			t.Errorf("the log has %d entries after the removal, want at most 2", kept)
		}
	})
}
