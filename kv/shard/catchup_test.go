package shard

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	"github.com/lianadb/liana/kv/shard/internal/override"
)

// A follower must catch up with at most two snapshots, even though the log exceeds its size limit
// several times during a transfer.
func TestLaggingFollowerCatchesUpUnderLoad(t *testing.T) {
	writes, counters := int64(30_000), 50_000
	if testscale.Long() {
		writes, counters = 500_000, 500_000
	}
	tc := newCluster(t, 3, func(c *NodeConfig) {
		c.PeerHeartbeat = 500 * time.Millisecond
		c.Limits.LogBytes, c.Limits.KeepEntries = 128<<10, 64
	}).bootstrap()
	tc.add("a")
	tc.waitForConvergence()
	tc.isolate(true, 3)

	w := startWriters(tc, counters)
	defer w.close()
	w.await(writes)

	// Truncations are at least minFlushInterval apart, and a fast machine finishes those writes sooner.
	lagging := tc.nodes[2].shards[1]
	poll.Within(2*time.Minute).Until(t, "the leader to delete entries that the follower needs", func() bool {
		return tc.leader().Status().FirstLog > lagging.Status().LastLog+1
	})

	tc.blockDelay.Store(int64(100 * time.Millisecond)) // Make the snapshot transfer outlast several log truncations.

	w.await(w.done.Load() + 1) // Check that the writers are still running.
	start, before := time.Now(), w.done.Load()
	tc.isolate(false, 3)
	poll.Within(2*time.Minute).Until(t, "the follower to catch up under load", func() bool {
		return lagging.Status().SnapshotsInstalled > 0 &&
			lagging.Status().Applied+maxPromoteLag/4 > tc.leader().Status().Applied
	})
	t.Logf("caught up in %v under %d writes, with %d transfers",
		time.Since(start), w.done.Load()-before, lagging.Status().SnapshotsInstalled)
	if got := lagging.Status().SnapshotsInstalled; got > 2 {
		t.Errorf("installed %d snapshots, want at most 2", got)
	}
	w.close()
	tc.waitForConvergence()
}

// writers increments counters in the background until it is closed.
type writers struct {
	cluster *testCluster
	done    atomic.Int64
	stop    chan struct{}
	once    sync.Once
	wg      sync.WaitGroup
}

func startWriters(tc *testCluster, counters int) *writers {
	w := &writers{cluster: tc, stop: make(chan struct{})}
	for i := range 64 {
		w.wg.Go(func() {
			for n := i; ; n += 64 {
				select {
				case <-w.stop:
					return
				default:
				}
				w.write(fmt.Appendf(nil, "counter-%07d", n%counters))
			}
		})
	}
	return w
}

// write proposes an increment to the current leader and ignores failures.
func (w *writers) write(name []byte) {
	for _, r := range w.cluster.nodes {
		s := r.shards[1]
		if s.proposer.openTerm.Load() == 0 {
			continue
		}
		c, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		if _, err := s.Propose(c, name); err == nil {
			w.done.Add(1)
		}
		cancel()
		return
	}
	time.Sleep(time.Millisecond)
}

func (w *writers) await(n int64) {
	w.cluster.t.Helper()
	poll.Within(5*time.Minute).Until(w.cluster.t, fmt.Sprintf("%d writes", n), func() bool {
		return w.done.Load() >= n
	})
}

func (w *writers) close() {
	w.once.Do(func() { close(w.stop) })
	w.wg.Wait()
}

// If the log is long, the leader truncates it so that a new replica receives a snapshot instead.
// The truncation must not force existing members to receive a snapshot too.
func TestNewReplicaReceivesSnapshotIfLogIsLong(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, withLongTimeouts)
		for _, r := range tc.nodes {
			tc.open(r)
		}
		tc.nodes[0].startShard(1)
		tc.join(tc.nodes[1])
		name := strings.Repeat("x", 2000)
		for range joinEntries + joinBytes/len(name) {
			tc.add(name)
		}
		if first := tc.leader().Status().FirstLog; first > 2 {
			t.Fatalf("setup: the log was already truncated to %d", first)
		}
		tc.join(tc.nodes[2])
		tc.add("a")
		tc.waitForConvergence()
		for i, want := range []uint64{0, 0, 1} {
			if got := tc.nodes[i].shards[1].Status().SnapshotsInstalled; got != want {
				t.Errorf("replica %d installed %d snapshots, want %d", i+1, got, want)
			}
		}
	})
}

func TestNewReplicaReplaysShortLog(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 2, nil).bootstrap()
		tc.add("a")
		tc.waitForConvergence()
		if got := tc.nodes[1].shards[1].Status().SnapshotsInstalled; got != 0 {
			t.Errorf("installed %d snapshots, want 0", got)
		}
	})
}

// The leader truncates its log while its last entry is unreplicated. To send that entry, Raft needs
// the term of the previous one. Without it, Raft would send useless snapshots forever.
func TestTruncationKeepsLastAppliedEntry(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, func(c *NodeConfig) {
			keepOneEntry(c)
			c.PeerHeartbeat = 300 * time.Millisecond
		}).bootstrap()
		tc.write("a")
		tc.waitForConvergence()
		tc.close(tc.nodes[2]) // The quorum now needs both remaining nodes.
		l, other := tc.nodes[0], tc.nodes[1].shards[1]
		poll.Until(t, "an entry that only n1 has", func() bool {
			tc.makeFirstLeader()
			tc.isolate(true, 2)
			if p, err := l.shards[1].ProposeAsync([]byte("a"), Client); err == nil {
				_, _ = p.Wait(ctx(t)) // This returns when n1 steps down.
			}
			term := other.raft().CurrentTerm()
			tc.sendAppend(other, raft.AppendEntriesRequest{Term: term + 1}) // Make n2 reject retries from the old term.
			_, last := l.shards[1].log.Bounds()
			if last == other.raft().Status().LastIndex+1 && last == l.shards[1].Status().Applied+1 {
				return true
			}
			tc.isolate(false, 2)
			return false
		})
		tc.must(l.node.truncateForSnapshots())
		tc.isolate(false, 2)
		tc.write("a")
		tc.waitForConvergence()
	})
}

// Transferring leadership to a replica that needs a snapshot would block writes until it installs one.
func TestTransferToLaggingReplicaIsRejected(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, func(c *NodeConfig) {
			keepOneEntry(c)
			c.PeerHeartbeat = 300 * time.Millisecond
		}).bootstrap()
		tc.write("a")
		tc.waitForConvergence()
		tc.isolate(true, 3)
		for i := range 4 * maxTransferLag {
			tc.write(fmt.Sprintf("%04d%s", i, strings.Repeat("x", 1900))) // Fill several snapshot blocks.
		}
		for _, r := range tc.nodes[:2] {
			tc.must(r.node.truncateForSnapshots())
		}
		tc.blockDelay.Store(int64(time.Second))
		tc.isolate(false, 3)
		lagging := tc.nodes[2].shards[1]
		for range 3 {
			err := tc.leader().TransferLeadership(ctx(t), lagging.replica)
			if !errors.Is(err, ErrLagging) && lagging.Status().SnapshotsInstalled == 0 {
				t.Errorf("TransferLeadership = %v, want ErrLagging", err)
			}
			tc.write("b")
		}
		tc.blockDelay.Store(0)
		tc.waitForConvergence()
		tc.makeLeader(lagging)
	})
}

func TestQuiescedGroupReplicatesImmediately(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, func(c *NodeConfig) { c.PeerHeartbeat = 2 * time.Second }).bootstrap()
		tc.add("a")
		tc.waitForConvergence()
		time.Sleep(100 * time.Millisecond)
		checkDuration(t, "a write to a quiesced group", time.Second, func() {
			tc.add("a")
			tc.waitForConvergence() // The followers must also learn the commit index.
		})
	})
}

func TestSnapshotsAreThrottled(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		const rate = 100 << 10
		tc := newCluster(t, 3, func(c *NodeConfig) {
			keepOneEntry(c)
			c.Transfers.Limit = rate
		}).bootstrap()
		tc.waitForConvergence()
		tc.isolate(true, 3)
		for i := range 100 {
			tc.add(fmt.Sprintf("%01900d", i))
		}
		for _, r := range tc.nodes[:2] {
			tc.must(r.node.truncateForSnapshots())
		}
		tc.isolate(false, 3)
		start := time.Now()
		tc.add("a")
		tc.waitForConvergence()
		if tc.nodes[2].shards[1].Status().SnapshotsInstalled == 0 {
			t.Fatal("no snapshot was sent")
		}
		// The snapshot is about 190 kB, so sending it at the rate limit takes almost 2 s.
		if elapsed, minimum := time.Since(start), 1500*time.Millisecond; elapsed < minimum {
			t.Errorf("190 kB at %d bytes per second took only %v", rate, elapsed)
		}
	})
}

// appendUncommitted appends n entries to the log of a leader that has no quorum.
func appendUncommitted(t *testing.T, tc *testCluster, l *Shard, n int) {
	t.Helper()
	before := l.Status().LastLog
	for i := range n {
		e := logEntry{
			kind: kindCommands, term: l.raft().CurrentTerm(), wall: 1,
			commands: [][]byte{fmt.Appendf(nil, "lost%d", i)},
		}
		l.raft().Apply(e.encode(), 0)
	}
	poll.Until(t, "the entries to be stored", func() bool { return l.Status().LastLog >= before+uint64(n) })
}

// A replica receives a snapshot that ends before its divergent log does. It must recover without a
// process restart and never apply the divergent entries.
func TestSnapshotDiscardsLongerDivergentLog(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 4, func(c *NodeConfig) { keepOneEntry(c); c.PeerHeartbeat = 500 * time.Millisecond })
		for _, r := range tc.nodes {
			tc.open(r)
		}
		tc.nodes[0].startShard(1)
		tc.must(tc.nodes[0].shards[1].WaitForLeadership(ctx(t)))
		tc.join(tc.nodes[1])
		tc.join(tc.nodes[2])
		learner, err := tc.nodes[3].node.NewReplica(1)
		tc.must(err)
		tc.startJoined(tc.nodes[3])
		tc.must(tc.leader().AddLearner(ctx(t), learner))
		tc.add("a")
		tc.waitForConvergence()

		tc.makeFirstLeader()
		old := tc.nodes[0].shards[1]
		for _, voter := range []int{2, 3} { // n1 stays connected to the learner.
			for _, lost := range []int{1, 4} {
				tc.setBlocked(true, lost, voter)
				tc.setBlocked(true, voter, lost)
			}
		}
		appendUncommitted(t, tc, old, 400)
		poll.Until(t, "the learner to receive divergent entries", func() bool {
			return tc.nodes[3].shards[1].Status().LastLog > 100
		})
		poll.Until(t, "another leader", func() bool { return tc.leader().node.ID() != "n1" })
		for range 40 {
			tc.add("b")
		}
		for _, r := range tc.nodes[1:3] {
			tc.must(r.node.truncateForSnapshots())
		}
		// A new leader does not know the followers' positions and probes from the end of its log.
		second := tc.leader()
		for tc.leader() == second {
			_ = second.TransferLeadership(ctx(t), "")
		}
		tc.add("b")
		tc.must(tc.leader().node.truncateForSnapshots())
		time.Sleep(400 * time.Millisecond) // Let the previous leader stop retrying.
		first := []*override.Raft{tc.nodes[0].shards[1].raft(), tc.nodes[3].shards[1].raft()}
		st := tc.leader().Status()
		if tail := old.Status(); st.FirstLog <= tail.Applied+1 || st.LastLog >= tail.LastLog {
			t.Fatalf("setup: the leader's log is %d to %d, and the divergent log ends at %d",
				st.FirstLog, st.LastLog, tail.LastLog)
		}
		for node := range tc.nodes {
			tc.isolate(false, node+1)
		}
		tc.add("c")
		tc.waitForConvergence()
		for i, r := range []*testNode{tc.nodes[0], tc.nodes[3]} {
			s := r.shards[1]
			poll.Until(t, r.node.ID()+" to restart Raft", func() bool { return s.raft() != first[i] })
			if got := s.Status().SnapshotsInstalled; got < 1 || got > 2 {
				t.Errorf("%s: %d installs", r.node.ID(), got)
			}
			tc.must(s.Fault())
		}
		// The old leader, whose divergent log was discarded, must be able to lead again.
		tc.makeLeader(old)
		tc.add("c")
		tc.waitForConvergence()
		for name, v := range tc.nodes[3].machines[1].published {
			if len(name) > 4 && name[:4] == "lost" {
				t.Fatalf("%s = %d was never committed", name, v)
			}
		}
		tc.close(tc.nodes[0])
		tc.open(tc.nodes[0])
		tc.startJoined(tc.nodes[0])
		tc.add("c")
		tc.waitForConvergence()
	})
}

// A follower that reconnects after an outage must not have to wait for Raft's exponential backoff.
func TestReconnectedFollowerCatchesUpPromptly(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, nil).bootstrap()
		tc.add("a")
		tc.isolate(true, 3)
		for range 27 { // After 2.7 s, Raft would back off for another 2.5 s.
			tc.add("a")
			time.Sleep(100 * time.Millisecond)
		}
		tc.isolate(false, 3)
		checkDuration(t, "catching up", 500*time.Millisecond, tc.waitForConvergence)
	})
}

// If the response to the first append after a snapshot is lost, the leader resends it. The previous
// entry is then only in the snapshot, not in the log.
func TestAppendAfterSnapshotIsIdempotent(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 2, keepOneEntry)
		tc.open(tc.nodes[0])
		tc.nodes[0].startShard(1)
		r := tc.nodes[1]
		s := tc.addLearnerBySnapshot(r)
		tc.close(tc.nodes[0])
		at, term := s.fsm.written.Load(), s.raft().CurrentTerm()
		e := logEntry{kind: kindCommands, term: term, wall: 1, commands: [][]byte{[]byte("b")}}
		send := func(committed uint64) {
			t.Helper()
			req := raft.AppendEntriesRequest{
				Term:         term,
				PrevLogEntry: at.Index, PrevLogTerm: at.Term, LeaderCommitIndex: committed,
				Entries: []*raft.Log{{Index: at.Index + 1, Term: term, Type: raft.LogCommand, Data: e.encode()}},
			}
			if !tc.sendAppend(s, req) {
				t.Fatalf("append %+v was rejected", req)
			}
		}
		send(at.Index)
		send(at.Index + 1)
		poll.Until(t, "the entry to be applied", func() bool { return s.fsm.written.Load().Index > at.Index })
		send(at.Index + 1)
		if got := r.machines[1].get("b"); got != 1 {
			t.Errorf("applied %d times, want 1", got)
		}
	})
}

func TestSnapshotWithLargeKeys(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 2, keepOneEntry)
		tc.open(tc.nodes[0])
		tc.nodes[0].startShard(1)
		l, long := tc.leader(), strings.Repeat("k", 1992)
		for i := range 1000 {
			_, err := l.Propose(ctx(t), fmt.Appendf(nil, "%s%08d", long, i))
			tc.must(err)
		}
		tc.must(tc.nodes[0].node.truncateForSnapshots())
		r := tc.nodes[1]
		tc.open(r)
		start := time.Now()
		tc.join(r)
		tc.waitForConvergence()
		if got := r.shards[1].Status().SnapshotsInstalled; got != 1 {
			t.Errorf("installed %d snapshots, want 1", got)
		}
		t.Logf("promoted and converged after %v", time.Since(start))
	})
}

// A follower has an uncommitted entry from a deposed leader. The new leader sends an empty append
// whose commit index covers that position. The follower must not commit its own entry.
func TestUnverifiedEntryIsNotCommitted(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 2, nil).bootstrap()
		tc.add("a")
		tc.waitForConvergence()
		tc.isolate(true, 1)
		r := tc.nodes[1]
		s := r.shards[1]
		last, term := tc.lastEntry(s), s.raft().CurrentTerm()
		entry := func(term uint64, name string) []*raft.Log {
			e := logEntry{kind: kindCommands, term: term, wall: 1, commands: [][]byte{[]byte(name)}}
			return []*raft.Log{{Index: last.Index + 1, Term: term, Type: raft.LogCommand, Data: e.encode()}}
		}
		send := func(term, committed uint64, entries []*raft.Log) {
			t.Helper()
			req := raft.AppendEntriesRequest{
				Term:         term,
				PrevLogEntry: last.Index, PrevLogTerm: last.Term, Entries: entries, LeaderCommitIndex: committed,
			}
			if !tc.sendAppend(s, req) {
				t.Fatalf("append %+v was rejected", req)
			}
		}
		send(term, last.Index, entry(term, "lost"))
		send(term+1, last.Index+1, nil)
		send(term+1, last.Index+1, entry(term+1, "b"))
		m := r.machines[1]
		poll.Until(t, "the next entry to be applied", func() bool { return m.get("lost")+m.get("b") > 0 })
		if m.get("lost") != 0 {
			t.Error("an uncommitted entry was applied")
		}
	})
}
