package shard

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	"github.com/lianadb/liana/kv/pebblekv"
	"github.com/lianadb/liana/kv/pebblekv/pebbletest"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
)

// splitMachine is a counterMachine whose first "split" command creates childShard with a copy of
// all values.
type splitMachine struct {
	*counterMachine
	effects      kv.Effects
	childPending bool // whether the next batch must write the child's rows
}

const childShard = 2

func (m *splitMachine) Apply(e kv.LogEntry) ([]any, error) {
	before := m.values["split"]
	results, err := m.counterMachine.Apply(e)
	m.effects = kv.Effects{}
	if err == nil && before == 0 && m.values["split"] > 0 {
		m.effects, m.childPending = kv.Effects{Split: true, Child: childShard}, true
	}
	return results, err
}

func (m *splitMachine) AfterEntry() kv.Effects { return m.effects }

func (m *splitMachine) WriteBatch(b kv.Batch) error {
	if err := m.counterMachine.WriteBatch(b); err != nil || !m.childPending {
		return err
	}
	m.childPending = false
	prefix := (&counterMachine{shard: childShard}).prefix()
	for name, v := range m.values {
		err := b.Set(append(slices.Clone(prefix), name...), binary.BigEndian.AppendUint64(nil, uint64(v)))
		if err != nil {
			return err
		}
	}
	return nil
}

func (m *splitMachine) IsSplitCommand(command []byte) bool { return string(command) == "split" }

func (m *splitMachine) ForbidsReplay() bool { return m.values["split"] > 0 }

func (m *splitMachine) PartsToReplace(in kv.SpanSet) (kv.SpanSet, error) { return in, nil }

// splitCluster is a test cluster with a splittable shard 1 and disks that can lose power.
type splitCluster struct {
	*testCluster
	disks []*nodeDisk
	rng   *rand.Rand
}

type nodeDisk struct {
	state, log *pebbletest.CrashFS
	open       [2]*pebblekv.Store
	node       atomic.Pointer[Node]
}

// newSplitCluster creates three nodes. The members argument is how many of them replicate shard 1.
func newSplitCluster(t *testing.T, seed uint64, members int, change ...func(*NodeConfig)) *splitCluster {
	tc := &splitCluster{testCluster: newCluster(t, 3, func(c *NodeConfig) {
		for _, f := range change {
			f(c)
		}
	}), rng: rand.New(rand.NewPCG(seed, 0))}
	for _, r := range tc.nodes {
		d := &nodeDisk{state: pebbletest.NewCrashFS(), log: pebbletest.NewCrashFS()}
		tc.disks = append(tc.disks, d)
		tc.mount(r, d)
	}
	t.Cleanup(func() {
		for i := range tc.nodes {
			tc.unmount(i)
		}
	})
	t.Cleanup(tc.logStatusOnFailure)
	tc.open(tc.nodes[0])
	tc.start(tc.nodes[0], false)
	for _, r := range tc.nodes[1:members] {
		tc.joinParent(r)
	}
	return tc
}

func (tc *splitCluster) joinParent(r *testNode) {
	tc.t.Helper()
	tc.open(r)
	id, err := r.node.NewReplica(1)
	tc.must(err)
	tc.start(r, true)
	tc.addVoter(id)
}

func (tc *splitCluster) logStatusOnFailure() {
	if !tc.t.Failed() {
		return
	}
	for _, r := range tc.nodes {
		for id, s := range r.shards {
			tc.t.Logf("%s: shard %d: %+v, members %v", s.replica, id, s.Status(), s.Members())
		}
	}
}

func (tc *splitCluster) mount(r *testNode, d *nodeDisk) {
	tc.t.Helper()
	var err error
	d.open[0], err = pebblekv.Open("state",
		pebblekv.Options{FS: d.state.FS(), MemTableBytes: 64 << 10, OnFlush: func() {
			if node := d.node.Load(); node != nil {
				node.StateFlushed()
			}
		}})
	tc.must(err)
	d.open[1], err = pebblekv.Open("log",
		pebblekv.Options{FS: d.log.FS(), Profile: pebblekv.Log, MemTableBytes: 64 << 10})
	tc.must(err)
	r.state, r.log = d.open[0], d.open[1]
}

// unmount stops a node and closes its disk.
func (tc *splitCluster) unmount(i int) {
	tc.t.Helper()
	if tc.nodes[i].node != nil {
		tc.close(tc.nodes[i])
	}
	tc.disks[i].node.Store(nil)
	tc.must(errors.Join(tc.disks[i].open[0].Close(), tc.disks[i].open[1].Close()))
}

// start starts r's replica of shard 1, the shard that the test splits.
func (tc *splitCluster) start(r *testNode, join bool) {
	tc.t.Helper()
	tc.disks[slices.Index(tc.nodes, r)].node.Store(r.node)
	m := &splitMachine{counterMachine: newCounterMachine(tc.t, r.state, 1)}
	s, err := r.node.StartShard(Config{ID: 1, Machine: m, Join: join})
	tc.must(err)
	r.shards[1], r.machines[1] = s, m.counterMachine
}

// losePower simulates a simultaneous power loss on the given nodes and restarts them. A random part
// of the unsynced data survives. The nodes are isolated first, so that they acknowledge nothing
// afterward.
func (tc *splitCluster) losePower(nodes ...int) {
	tc.t.Helper()
	tc.losePowerKeeping(func() int { return tc.rng.IntN(3) * 50 }, nodes...)
}

// losePowerKeeping is like losePower, but it calls the keeps function to choose the percentage of
// unsynced data that survives.
func (tc *splitCluster) losePowerKeeping(keeps func() int, nodes ...int) {
	tc.t.Helper()
	for _, i := range nodes {
		tc.isolate(true, i+1)
	}
	for _, i := range nodes {
		tc.close(tc.nodes[i])
		d := tc.disks[i]
		keep := keeps()
		next := &nodeDisk{state: d.state.PowerLoss(tc.rng.Uint64(), keep), log: d.log.PowerLoss(tc.rng.Uint64(), keep)}
		tc.unmount(i)
		tc.disks[i] = next
		tc.mount(tc.nodes[i], next)
	}
	for _, i := range nodes {
		tc.isolate(false, i+1)
	}
	for _, i := range nodes {
		tc.open(tc.nodes[i])
		tc.start(tc.nodes[i], true)
	}
}

// startChildren starts the child replicas that exist and returns the number running.
func (tc *splitCluster) startChildren() (running int) {
	tc.t.Helper()
	for _, r := range tc.nodes {
		if r.node == nil {
			continue
		}
		if r.shards[childShard] == nil && slices.Contains(r.replicas(), childShard) {
			m := newCounterMachine(tc.t, r.state, childShard)
			s, err := r.node.StartShard(Config{ID: childShard, Machine: m, Join: true})
			tc.must(err)
			r.shards[childShard], r.machines[childShard] = s, m
		}
		if r.shards[childShard] != nil {
			running++
		}
	}
	return running
}

// propose retries a command until it succeeds, and returns the number of attempts with an unknown
// outcome.
func (tc *splitCluster) propose(shard uint32, name string) (unknown int64) {
	tc.t.Helper()
	poll.Until(tc.t, name+" to be acknowledged", func() bool {
		tc.startChildren()
		for _, r := range tc.nodes {
			s := r.shards[shard]
			if s == nil {
				continue
			}
			c, cancel := context.WithTimeout(context.Background(), time.Second)
			_, err := s.Propose(c, []byte(name))
			cancel()
			switch {
			case err == nil:
				return true
			case errors.Is(err, kv.ErrOutcomeUnknown):
				unknown++
			}
		}
		return false
	})
	return unknown
}

// values waits until the replicas of a shard converge and returns their counters.
func (tc *splitCluster) values(shard uint32) (values map[string]int64) {
	tc.t.Helper()
	poll.Until(tc.t, "the replicas to converge", func() bool {
		tc.startChildren()
		values = nil
		for _, r := range tc.nodes {
			m := r.machines[shard]
			if m == nil {
				return false
			}
			m.mu.Lock()
			got := maps.Clone(m.published)
			m.mu.Unlock()
			if values == nil {
				values = got
			}
			if !maps.Equal(values, got) {
				return false
			}
		}
		return true
	})
	return values
}

// victims picks the nodes that will lose power: one random node or all of them.
func (tc *splitCluster) victims() []int {
	if tc.rng.IntN(2) == 0 {
		return []int{0, 1, 2}
	}
	return []int{tc.rng.IntN(3)}
}

// Nodes lose power during a split and again afterward. Each node must create the child exactly
// once, with the parent's state at the split, and no acknowledged write may be lost.
func TestSplitSurvivesPowerLoss(t *testing.T) {
	t.Parallel()
	rounds := testscale.RaiseForLong(6, 100)
	seed := rand.Uint64()
	for round := range uint64(rounds) { // Subtests close their nodes before the next round.
		t.Run(fmt.Sprint(seed+round), func(t *testing.T) { runSplitWithPowerLoss(t, seed+round) })
	}
}

func runSplitWithPowerLoss(t *testing.T, seed uint64) {
	tc := newSplitCluster(t, seed, 3)
	before, unknownBefore := int64(tc.rng.IntN(20)), int64(0)
	for range before {
		unknownBefore += tc.propose(1, "a")
	}
	split := make(chan struct{})
	leader := tc.leader()
	go func() { // The outcome does not matter, because the split is retried below.
		defer close(split)
		c, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_, _ = leader.Propose(c, []byte("split"))
	}()
	time.Sleep(time.Duration(tc.rng.IntN(5000)) * time.Microsecond)
	tc.losePower(tc.victims()...)
	<-split
	tc.propose(1, "split")
	acked, lost := int64(0), int64(0)
	for range 2 {
		for range 1 + tc.rng.IntN(20) {
			lost += tc.propose(childShard, "b")
			acked++
		}
		tc.losePower(tc.victims()...)
	}
	lost += tc.propose(childShard, "b")
	acked++
	tc.propose(1, "c")
	parent, child := tc.values(1), tc.values(childShard)
	if got := child["b"]; got < acked || got > acked+lost {
		t.Errorf("the child has b = %d, %d were acknowledged and %d are unknown", got, acked, lost)
	}
	if got := child["a"]; got < before || got > before+unknownBefore || got != parent["a"] {
		t.Errorf("the child has a = %d, its parent %d; %d were acknowledged and %d are unknown",
			got, parent["a"], before, unknownBefore)
	}
	if child["split"] != 1 || child["c"] != 0 || parent["b"] != 0 || parent["c"] == 0 {
		t.Errorf("the child has %v, its parent %v", child, parent)
	}
	ids := map[string]bool{}
	for _, m := range tc.nodes[0].shards[childShard].Members() {
		ids[m.Replica] = m.Voter
	}
	for _, r := range tc.nodes {
		if s := r.shards[childShard]; !ids[s.replica] {
			t.Errorf("child replica %s is not a voter in %v", s.replica, ids)
		}
	}
}

// A new replica must not replay a log that contains a split, even after the leader restarts. Doing
// so would overwrite the child's rows and create a child replica that is not a member.
func TestReplicaAddedAfterSplitReceivesSnapshot(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		for _, restarted := range []bool{false, true} {
			tc := newSplitCluster(t, 1, 2)
			for range 5 {
				tc.propose(1, "a")
			}
			tc.propose(1, "split")
			tc.propose(childShard, "b")
			if restarted {
				tc.losePower(0, 1)
			}
			tc.propose(1, "a")
			if first, _ := tc.leader().log.Bounds(); first != 1 {
				t.Fatalf("setup: the log starts at %d, want 1", first)
			}
			r := tc.nodes[2]
			tc.joinParent(r)
			tc.propose(1, "a")
			if got := tc.values(1)["a"]; got < 7 {
				t.Errorf("a = %d, want 7 or more", got)
			}
			if got := r.shards[1].Status().SnapshotsInstalled; got != 1 {
				t.Errorf("the new replica installed %d snapshots, want 1", got)
			}
			if got := r.replicas(); !slices.Equal(got, []uint32{1}) {
				t.Errorf("the new node has shards %v, want [1]", got)
			}
			tc.losePower(2) // The new replica must also survive a restart.
			tc.propose(1, "a")
			tc.values(1)
		}
	})
}

// A new leader has a split in its log that it has not applied. Both its log and its state would
// make a new replica replay the split, so it must send neither until it has caught up.
func TestLeaderWithUnappliedSplitWithholdsOldData(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		release, hang := make(chan struct{}), &faultyStore{prefix: []byte{1}}
		tc := newSplitCluster(t, 1, 2, func(c *NodeConfig) {
			withLongTimeouts(c)
			if c.NodeID == "n2" {
				hang.Store, c.State = c.State, hang
			}
		})
		unblock := sync.OnceFunc(func() { close(release) })
		defer unblock()
		for range 5 {
			tc.propose(1, "a")
		}
		first, second, r := tc.nodes[0].shards[1], tc.nodes[1].shards[1], tc.nodes[2]
		tc.open(r)
		id, err := r.node.NewReplica(1)
		tc.must(err)
		tc.start(r, true)
		tc.isolate(true, 3)
		poll.Until(t, "n1 to lead and n2 to catch up", func() bool {
			if second.proposer.openTerm.Load() != 0 {
				_ = second.TransferLeadership(ctx(t), first.replica)
			}
			return first.proposer.openTerm.Load() != 0 &&
				second.fsm.appliedIndex.Load() == first.fsm.appliedIndex.Load()
		})
		hang.set(func(f *faultyStore) { f.setWait = release })
		_, err = first.Propose(ctx(t), []byte("split"))
		tc.must(err)
		tc.must(first.AddLearner(ctx(t), id))
		poll.Until(t, "n2 to be elected", func() bool {
			if second.raft().State() != raft.Leader {
				_ = first.TransferLeadership(ctx(t), second.replica) // A transfer can time out on a busy machine.
			}
			return second.raft().State() == raft.Leader
		})
		tc.isolate(false, 3)
		for range 40 { // Give the leader time to send something.
			if _, last := r.shards[1].log.Bounds(); last > 0 || r.shards[1].Status().SnapshotsInstalled > 0 {
				t.Fatalf("the new replica received %d entries and %d snapshots, want none",
					last, r.shards[1].Status().SnapshotsInstalled)
			}
			time.Sleep(20 * time.Millisecond)
		}
		if second.proposer.openTerm.Load() != 0 {
			t.Fatal("setup: n2 has already applied the split")
		}
		unblock()
		tc.propose(1, "a")
		poll.Until(t, "the snapshot to be installed", func() bool {
			return r.shards[1].Status().SnapshotsInstalled == 1
		})
		tc.must(tc.leader().Promote(ctx(t), id))
		tc.propose(1, "a")
		tc.values(1)
		if got := r.replicas(); !slices.Equal(got, []uint32{1}) {
			t.Errorf("the new node has shards %v, want [1]", got)
		}
	})
}

// The replica that bootstrapped the shard has the whole log but loses its state in a crash. It is
// elected before it has replayed the split, while a new replica is waiting for entry 1.
func TestLeaderReplayingSplitWithholdsOldData(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		release, hang := make(chan struct{}), &faultyStore{prefix: []byte{raftlog.KeyPrefix}}
		tc := newSplitCluster(t, 1, 2, func(c *NodeConfig) {
			c.PeerHeartbeat = time.Second
			if c.NodeID == "n2" {
				hang.Store, c.Log = c.Log, hang
			}
		})
		unblock := sync.OnceFunc(func() { close(release) })
		defer unblock()
		for range 5 {
			tc.propose(1, "a")
		}
		r := tc.nodes[2]
		tc.open(r)
		id, err := r.node.NewReplica(1)
		tc.must(err)
		tc.start(r, true)
		tc.isolate(true, 3)
		tc.propose(1, "split")
		tc.retryOnLeader("AddLearner", func(l *Shard) error { return l.AddLearner(ctx(t), id) })
		poll.Until(t, "n2 to have the whole log", func() bool {
			return tc.nodes[1].shards[1].raft().Status().LastIndex == tc.nodes[0].shards[1].raft().Status().LastIndex
		})
		hang.set(func(f *faultyStore) { f.setWait = release }) // Stall log writes, so that no new entry can commit.
		tc.losePowerKeeping(func() int { return 0 }, 0, 1)
		bootstrapper := tc.nodes[0].shards[1]
		bootstrapper.raft().ForceElection()
		poll.Until(t, "n1 to be elected", func() bool { return bootstrapper.raft().State() == raft.Leader })
		tc.isolate(false, 3)
		for range 40 { // Give the leader time to send something.
			if _, last := r.shards[1].log.Bounds(); last > 0 || r.shards[1].Status().SnapshotsInstalled > 0 {
				t.Fatalf("the new replica received %d entries and %d snapshots, want none",
					last, r.shards[1].Status().SnapshotsInstalled)
			}
			time.Sleep(20 * time.Millisecond)
		}
		if bootstrapper.raft().State() != raft.Leader || bootstrapper.fsm.appliedIndex.Load() != 0 {
			t.Fatalf("setup: got %+v, want a leader that has applied nothing", bootstrapper.Status())
		}
		unblock()
		tc.propose(1, "a")
		poll.Until(t, "the snapshot to be installed", func() bool {
			return r.shards[1].Status().SnapshotsInstalled == 1
		})
		if got := r.replicas(); !slices.Equal(got, []uint32{1}) {
			t.Errorf("the new node has shards %v, want [1]", got)
		}
	})
}

// A shard created by a split has never had a leader, so it need not wait for an election timeout.
func TestChildElectsLeaderWithoutTimeout(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newSplitCluster(t, 1, 3, func(c *NodeConfig) { c.PeerHeartbeat = time.Hour })
		tc.propose(1, "a")
		tc.propose(1, "split")
		poll.Until(t, "the child replicas to start", func() bool { return tc.startChildren() == 3 })
		child := tc.nodes[0].shards[childShard]
		child.Campaign(ctx(t))
		tc.must(child.WaitForLeadership(ctx(t)))
		_, err := child.Propose(ctx(t), []byte("b"))
		tc.must(err)
		child.Campaign(ctx(t))
		if !child.Status().IsLeader {
			t.Error("a second Campaign deposed the leader")
		}
		tc.close(tc.nodes[1]) // Close the followers first, so that no leadership transfer is attempted.
		tc.close(tc.nodes[2])
	})
}

// A replica must not increment its term for an election that it cannot win.
func TestChildDoesNotCampaignWithoutQuorum(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newSplitCluster(t, 1, 3, func(c *NodeConfig) { c.PeerHeartbeat = 3 * time.Second })
		tc.propose(1, "split")
		r := tc.nodes[slices.IndexFunc(tc.nodes, func(r *testNode) bool { return r.shards[1].Status().IsLeader })]
		m := newCounterMachine(t, r.state, childShard)
		s, err := r.node.StartShard(Config{ID: childShard, Machine: m, Join: true})
		tc.must(err)
		r.shards[childShard], r.machines[childShard] = s, m
		before := s.Status().Term
		c, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
		defer cancel()
		s.Campaign(c)
		if after := s.Status().Term; after != before {
			t.Errorf("the term rose to %d without a quorum", after)
		}
		tc.propose(childShard, "b")
	})
}

// A node lags for so long that the child's group replaces the replica that the node has yet to
// create. When the node finally applies the split, it must keep the replacement.
func TestLateSplitKeepsReplacementChild(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newSplitCluster(t, 1, 3)
		tc.propose(1, "a")
		tc.isolate(true, 3)
		tc.propose(1, "split")
		tc.propose(childShard, "b")
		lead := func(what string, do func(l *Shard) error) {
			t.Helper()
			poll.Until(t, what, func() bool {
				return slices.ContainsFunc(tc.nodes[:2], func(r *testNode) bool {
					return do(r.shards[childShard]) == nil
				})
			})
		}
		lead("removal of the child replica", func(l *Shard) error {
			for _, m := range l.Members() {
				if m.Node == "n3" {
					return l.RemoveReplica(ctx(t), m.Replica)
				}
			}
			return nil
		})
		r := tc.nodes[2]
		id, err := r.node.NewReplica(childShard)
		tc.must(err)
		tc.startChildren()
		tc.isolate(false, 3)
		poll.Until(t, "n3 to apply the split", func() bool { return r.machines[1].get("split") == 1 })
		for _, again := range []bool{false, true} {
			if again {
				tc.losePowerKeeping(func() int { return 100 }, 2)
				tc.startChildren()
			}
			if got := r.shards[childShard].replica; got != id {
				t.Fatalf("restarted=%v: child replica = %s, want %s", again, got, id)
			}
			if !again {
				lead("AddLearner", func(l *Shard) error { return l.AddLearner(ctx(t), id) })
				lead("Promote", func(l *Shard) error { return l.Promote(ctx(t), id) })
			}
			tc.propose(childShard, "b")
			if got := tc.values(childShard); got["a"] != 1 || got["b"] < 2 {
				t.Errorf("child values = %v, want a = 1 and b >= 2", got)
			}
		}
	})
}

// A membership change that directly follows a split must not create the child a second time. That
// would overwrite the child's applied index and members with those of its parent.
func TestMembershipChangeAfterSplitLeavesChildAlone(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newSplitCluster(t, 1, 1)
		tc.propose(1, "split")
		tc.propose(childShard, "a")
		tc.joinParent(tc.nodes[1])
		at, err := readAppliedRow(tc.nodes[0].state.Get, childShard)
		tc.must(err)
		if c, err := raftlog.DecodeConfiguration(at.Configuration); err != nil || len(c.Servers) != 1 {
			t.Errorf("the child's stored members are %v (%v), want only the first node", c.Servers, err)
		}
	})
}

// Offline recovery does not replay the parent's log, so it must find a running child on disk.
func TestStartedChildIsDurable(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newSplitCluster(t, 1, 1)
		tc.propose(1, "split")
		tc.propose(childShard, "a")
		state, err := pebblekv.Open("state", pebblekv.Options{FS: tc.disks[0].state.PowerLoss(1, 0).FS()})
		tc.must(err)
		defer state.Close()
		if _, err := state.Get(nil, stateRowKey(stateReplica, childShard)); err != nil {
			t.Errorf("the child's replica row after a power loss: %v", err)
		}
	})
}
