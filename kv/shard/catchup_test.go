package shard

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// A follower must catch up with at most two snapshots, even though the log exceeds its size limit
// several times during a transfer.
func TestLaggingFollowerCatchesUpUnderLoad(t *testing.T) {
	writes, counters := int64(30_000), 50_000
	if os.Getenv("LIANA_LONG") == "1" {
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
	tc.blockDelay.Store(int64(100 * time.Millisecond)) // Make the transfer outlast several truncations.
	lagging := tc.nodes[2].shards[1]
	if first := tc.leader().Status().FirstLog; first <= lagging.Status().LastLog+1 {
		t.Fatalf("setup: the log starts at %d, so no snapshot is needed", first)
	}
	w.await(w.done.Load() + 1) // Check that the writers are still running.
	start, before := time.Now(), w.done.Load()
	tc.isolate(false, 3)
	eventuallyIn(t, 2*time.Minute, "the follower to catch up under load", func() bool {
		return lagging.Status().SnapshotsInstalled > 0 && lagging.Status().Applied+maxPromoteLag/4 > tc.leader().Status().Applied
	})
	t.Logf("caught up in %v under %d writes, with %d transfers", time.Since(start), w.done.Load()-before, lagging.Status().SnapshotsInstalled)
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
	eventuallyIn(w.cluster.t, 5*time.Minute, fmt.Sprintf("%d writes", n), func() bool { return w.done.Load() >= n })
}

func (w *writers) close() {
	w.once.Do(func() { close(w.stop) })
	w.wg.Wait()
}

// A new replica receives a snapshot even though the log is complete. Existing members must not need
// one as a result.
func TestNewReplicaReceivesSnapshotIfLogIsLong(t *testing.T) {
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
}

func TestNewReplicaReplaysShortLog(t *testing.T) {
	tc := newCluster(t, 2, nil).bootstrap()
	tc.add("a")
	tc.waitForConvergence()
	if got := tc.nodes[1].shards[1].Status().SnapshotsInstalled; got != 0 {
		t.Errorf("installed %d snapshots, want 0", got)
	}
}

// The leader truncates its log while its last entry is unreplicated. To send that entry, Raft needs
// the term of the previous one. Without it, Raft would send useless snapshots forever.
func TestTruncationKeepsLastAppliedEntry(t *testing.T) {
	tc := newCluster(t, 3, func(c *NodeConfig) { keepOneEntry(c); c.PeerHeartbeat = 300 * time.Millisecond }).bootstrap()
	tc.write("a")
	tc.waitForConvergence()
	tc.close(tc.nodes[2]) // The quorum now needs both remaining nodes.
	l, other := tc.nodes[0], tc.nodes[1].shards[1]
	eventuallyIn(t, time.Minute, "an entry that only n1 has", func() bool {
		tc.makeFirstLeader()
		tc.isolate(true, 2)
		if p, err := l.shards[1].ProposeAsync([]byte("a"), Client); err == nil {
			_, _ = p.Wait(ctx(t)) // This returns when n1 steps down.
		}
		term := other.raft().CurrentTerm()
		other.instance.Load().transport.forget(term + 1) // Make n2 reject retries from the old term.
		_, last := l.shards[1].log.bounds()
		if last == other.lastEntry()+1 && last == l.shards[1].Status().Applied+1 {
			return true
		}
		tc.isolate(false, 2)
		return false
	})
	tc.must(l.node.Truncate(true))
	tc.isolate(false, 2)
	tc.write("a")
	tc.waitForConvergence()
}

// A transfer to a replica that needs a snapshot would block writes until the snapshot is installed.
func TestTransferToLaggingReplicaIsRejected(t *testing.T) {
	tc := newCluster(t, 3, func(c *NodeConfig) { keepOneEntry(c); c.PeerHeartbeat = 300 * time.Millisecond }).bootstrap()
	tc.write("a")
	tc.waitForConvergence()
	tc.isolate(true, 3)
	for i := range 4 * maxTransferLag {
		tc.write(fmt.Sprintf("%04d%s", i, strings.Repeat("x", 1900))) // Fill several snapshot blocks.
	}
	for _, r := range tc.nodes[:2] {
		tc.must(r.node.Truncate(true))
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
}
