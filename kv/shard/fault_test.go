package shard

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
)

func TestCorruptLogAffectsOnlyItsShard(t *testing.T) {
	r := newMemNode(t, nil).start(2)
	for range 5 {
		r.add(1, "a")
		r.add(2, "a")
	}
	l := r.shards[2].log
	at := r.shards[2].Status().Applied
	r.close()
	b := r.log.NewBatch()
	if err := errors.Join(b.Set(l.Key(at), []byte("garbage")), b.Commit(kv.Sync), b.Close()); err != nil {
		t.Fatal(err)
	}
	r.open()
	_, err := r.node.StartShard(Config{ID: 2, Machine: newCounterMachine(t, r.state, 2)})
	if !errors.Is(err, kv.ErrCorruption) || !strings.Contains(err.Error(), "shard 2") {
		t.Fatalf("start of shard 2: %v", err)
	}
	r.startShard(1)
	if err := r.shards[1].WaitForLeadership(ctx(t)); err != nil {
		t.Fatal(err)
	}
	if got := r.add(1, "a"); got != 6 {
		t.Errorf("shard 1: %d, want 6", got)
	}
}

// Raft panics at startup if it cannot read an unapplied entry.
func TestCorruptUnappliedEntryFailsStart(t *testing.T) {
	r := newMemNode(t, nil).start(1)
	if err := r.state.Flush(); err != nil {
		t.Fatal(err)
	}
	for range 5 {
		r.add(1, "a")
	}
	l, at := r.shards[1].log, r.shards[1].Status().Applied
	r.crash(powerLoss)
	b := r.log.NewBatch()
	if err := errors.Join(b.Set(l.Key(at-2), []byte("garbage")), b.Commit(kv.Sync), b.Close()); err != nil {
		t.Fatal(err)
	}
	r.open()
	_, err := r.node.StartShard(Config{ID: 1, Machine: newCounterMachine(t, r.state, 1)})
	if err == nil || !strings.Contains(err.Error(), "unknown version") {
		t.Fatalf("start: %v", err)
	}
}

// newFaultyNode starts a node with two shards whose log store can fail for shard 2.
func newFaultyNode(t *testing.T, cfg func(*NodeConfig)) (*testNode, *faultyStore, chan error) {
	t.Helper()
	log := &faultyStore{Store: kvtest.NewMem(nil), prefix: raftlog.ShardPrefix(2)}
	faults := make(chan error, 4)
	r := newTestNode(t, kvtest.NewMem(nil), log, func(c *NodeConfig) {
		c.OnFault = func(shard uint32, err error) {
			if shard == 2 {
				faults <- err
			}
		}
		if cfg != nil {
			cfg(c)
		}
	})
	return r.start(2), log, faults
}

func TestFailedAppendStopsReplica(t *testing.T) {
	r, log, faults := newFaultyNode(t, nil)
	r.add(2, "a")
	disk := errors.New("disk on fire")
	log.set(func(f *faultyStore) { f.setErr = disk })
	_, err := r.shards[2].Propose(ctx(t), []byte("a"))
	if !errors.Is(err, kv.ErrOutcomeUnknown) || !errors.Is(err, disk) {
		t.Errorf("in-flight command: unexpected error %v", err)
	}
	if err := <-faults; !errors.Is(err, disk) {
		t.Errorf("OnFault: %v", err)
	}
	_, err = r.shards[2].Propose(ctx(t), []byte("a"))
	if !errors.Is(err, kv.ErrReplicaFailed) || !errors.Is(err, disk) {
		t.Errorf("the next command: %v", err)
	}
	if err := r.shards[2].ReadIndex(ctx(t)); !errors.Is(err, kv.ErrReplicaFailed) {
		t.Errorf("ReadIndex: %v", err)
	}
	if got := r.add(1, "a"); got != 1 {
		t.Errorf("shard 1: %d", got)
	}
	if err := r.shards[2].Close(); err != nil {
		t.Errorf("close: %v", err)
	}
	if got := r.machines[2].leaderChanges; len(got) != 2 || got[1] {
		t.Errorf("unexpected SetLeader calls %v", got)
	}
	log.set(func(f *faultyStore) { f.setErr = nil })
	r.startShard(2) // A restart clears the failure.
	if err := r.shards[2].WaitForLeadership(ctx(t)); err != nil {
		t.Fatal(err)
	}
	r.add(2, "a")
}

func TestSoleVoterWaitsForAStalledAppend(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		r, log, _ := newFaultyNode(t, nil)
		s, release := r.shards[2], make(chan struct{})
		log.set(func(f *faultyStore) { f.setWait = release })
		p, err := s.ProposeAsync([]byte("a"), Client)
		if err != nil {
			t.Fatal(err)
		}

		time.Sleep(time.Minute)
		if err := s.ReadIndex(ctx(t)); err != nil || !s.Stalled() {
			t.Errorf("during the stall, ReadIndex = %v and Stalled = %t; want nil and true", err, s.Stalled())
		}

		close(release)
		if _, err := p.Wait(ctx(t)); err != nil {
			t.Errorf("the stalled command returned %v", err)
		}
		if got := r.add(2, "a"); got != 2 {
			t.Errorf("the counter is %d, want 2", got)
		}
	})
}

func TestMachineFailureAffectsOnlyItsShard(t *testing.T) {
	for _, cmd := range []string{"corrupt", "panic"} {
		r, _, faults := newFaultyNode(t, nil)
		r.add(2, "a")
		if _, err := r.shards[2].Propose(ctx(t), []byte(cmd)); !errors.Is(err, kv.ErrOutcomeUnknown) {
			t.Errorf("%s: %v", cmd, err)
		}
		<-faults
		if err := r.shards[2].Fault(); err == nil {
			t.Errorf("%s: no fault", cmd)
		}
		r.add(1, "a")
		r.close()
		r.start(1)
		// The entry that caused the failure is replayed from the log, so shard 2 fails again.
		s, err := r.node.StartShard(Config{ID: 2, Machine: newCounterMachine(t, r.state, 2)})
		if err != nil {
			t.Fatal(err)
		}
		if err := s.WaitForLeadership(ctx(t)); !errors.Is(err, kv.ErrReplicaFailed) {
			t.Errorf("%s: after restart: %v", cmd, err)
		}
		r.close()
	}
}

// fixedMachine is a version of counterMachine that can apply the command "corrupt".
type fixedMachine struct{ *counterMachine }

func (m fixedMachine) Apply(e kv.LogEntry) ([]any, error) {
	if len(e.Commands) == 1 && string(e.Commands[0]) == "corrupt" {
		e.Commands = [][]byte{[]byte("fixed")}
	}
	return m.counterMachine.Apply(e)
}

func TestFixedVersionContinuesAfterApplyFailed(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, nil).bootstrap()
		tc.add("a")
		if _, err := tc.leader().Propose(ctx(t), []byte("corrupt")); !errors.Is(err, kv.ErrOutcomeUnknown) {
			t.Fatalf("the command returned %v", err)
		}
		// The last replica may never learn that the entry is committed.
		poll.Until(t, "a majority to fail", func() bool {
			failed := 0
			for _, r := range tc.nodes {
				if r.shards[1].Fault() != nil {
					failed++
				}
			}
			return failed >= 2
		})
		for _, r := range tc.nodes {
			tc.close(r)
			tc.open(r)
			m := newCounterMachine(t, r.state, 1)
			s, err := r.node.StartShard(Config{ID: 1, Machine: fixedMachine{m}})
			tc.must(err)
			r.shards[1], r.machines[1] = s, m
		}
		if a, fixed := tc.add("a"), tc.add("fixed"); a != 2 || fixed != 2 {
			t.Errorf("the counters are %d and %d, want 2 and 2", a, fixed)
		}
		tc.waitForConvergence()
	})
}

// damagedMachine is a counterMachine on a replica that cannot read the counter "damaged".
type damagedMachine struct{ *counterMachine }

func (m damagedMachine) Apply(e kv.LogEntry) ([]any, error) {
	if len(e.Commands) == 1 && string(e.Commands[0]) == "damaged" {
		return nil, kv.Corruptionf("unreadable counter")
	}
	return m.counterMachine.Apply(e)
}

func TestReplicaThatCannotApplyVotesWhileItIsNeeded(t *testing.T) {
	for name, leader := range map[string]int{"leader": 0, "follower": 1} {
		t.Run(name, func(t *testing.T) {
			withFakeClock(t, func(t *testing.T) {
				tc := newCluster(t, 3, nil).bootstrap()
				r, absent := tc.nodes[0], tc.nodes[2]
				tc.close(r)
				tc.open(r)
				m := newCounterMachine(t, r.state, 1)
				damaged, err := r.node.StartShard(Config{ID: 1, Machine: damagedMachine{m}})
				tc.must(err)
				r.shards[1], r.machines[1] = damaged, m
				tc.makeLeader(tc.nodes[leader].shards[1])
				tc.close(absent)

				_, _ = tc.leader().Propose(ctx(t), []byte("damaged"))
				poll.Until(t, "the replica to fail", func() bool { return damaged.Fault() != nil })
				time.Sleep(time.Minute)
				if got := tc.add("damaged"); got != 2 {
					t.Errorf("the counter is %d, want 2", got)
				}
				if _, err := damaged.Propose(ctx(t), []byte("a")); !errors.Is(err, kv.ErrReplicaFailed) {
					t.Errorf("a write to the failed replica returned %v", err)
				}
				if st := damaged.Status(); st.IsLeader || !IsCorrupt(st.Fault) {
					t.Errorf("the failed replica reports IsLeader %v and the fault %v", st.IsLeader, st.Fault)
				}

				tc.open(absent)
				tc.startJoined(absent)
				poll.Until(t, "the failed replica to stop", func() bool { return damaged.fault.getFatal() != nil })
				if got := tc.add("damaged"); got != 3 {
					t.Errorf("the counter is %d, want 3", got)
				}
			})
		})
	}
}

func TestMismatchedStoresAreRejected(t *testing.T) {
	a, b := newMemNode(t, nil).start(1), newMemNode(t, nil).start(1)
	a.add(1, "a")
	a.close()
	b.close()
	for name, c := range map[string]struct {
		change   func(c *NodeConfig)
		wantText string
	}{
		"foreign state":  {func(c *NodeConfig) { c.State = b.state }, "the state store belongs to node"},
		"foreign log":    {func(c *NodeConfig) { c.Log = b.log }, "the log store belongs to node"},
		"foreign stable": {func(c *NodeConfig) { c.StablePath = b.stable }, "the state store belongs to node"},
		"lost state": {
			func(c *NodeConfig) { c.State = kvtest.NewMem(nil) }, "the state store has no node identity",
		},
		"lost log":       {func(c *NodeConfig) { c.Log = kvtest.NewMem(nil) }, "the log store has no node identity"},
		"lost stable":    {func(c *NodeConfig) { c.StablePath += ".new" }, "the state store holds data"},
		"other identity": {func(c *NodeConfig) { c.NodeID = "n2" }, "configured as"},
	} {
		cfg := a.config()
		c.change(&cfg)
		n, err := OpenNode(cfg)
		if !errors.Is(err, ErrForeignStore) || !strings.Contains(err.Error(), c.wantText) {
			t.Errorf("%s: %v", name, err)
		}
		if n != nil {
			n.Close()
		}
	}
	a.start(1)
	if got := a.add(1, "a"); got != 2 {
		t.Errorf("own stores: %d, want 2", got)
	}
}

func TestInterruptedBootstrapStartsOver(t *testing.T) {
	r := newMemNode(t, nil)
	for _, leave := range []string{"state", "log"} {
		key, store := stateIdentityKey(), r.state
		if leave == "log" {
			key, store = logIdentityKey(), r.log
		}
		if err := setSync(store, key, identity{nodeID: "half"}.encode()); err != nil {
			t.Fatal(err)
		}
	}
	r.start(1)
	r.add(1, "a")
	old := r.shards[1].Status().Replica
	r.close()
	// Simulate a crash before the replica row recorded the end of the bootstrap.
	row, err := r.state.Get(nil, stateRowKey(stateReplica, 1))
	if err != nil {
		t.Fatal(err)
	}
	row[1] = 1
	b := r.state.NewBatch()
	if err := errors.Join(b.Set(stateRowKey(stateReplica, 1), row),
		b.Delete(stateRowKey(stateApplied, 1)), b.Commit(kv.Sync), b.Close()); err != nil {
		t.Fatal(err)
	}
	r.start(1)
	if got := r.shards[1].Status().Replica; got == old || !strings.HasPrefix(got, "n1-") {
		t.Errorf("replica ID = %s, want one other than %s", got, old)
	}
}

func TestLogWithLostEntriesIsRejected(t *testing.T) {
	for name, corrupt := range map[string]func(b kv.Batch, l *raftlog.Log, applied uint64) error{
		"all": func(b kv.Batch, l *raftlog.Log, _ uint64) error {
			return b.DeleteRange(kv.PrefixSpan(raftlog.ShardPrefix(1)))
		},
		"the tail": func(b kv.Batch, l *raftlog.Log, a uint64) error {
			return b.DeleteRange(kv.Span{Lower: l.Key(a), Upper: l.Key(a + 9)})
		},
		"the term": func(b kv.Batch, l *raftlog.Log, a uint64) error {
			return l.StoreLog(&raft.Log{Index: a, Type: raft.LogCommand, Term: 99})
		},
	} {
		r := newMemNode(t, nil).start(1)
		for range 5 {
			r.add(1, "a")
		}
		l, applied := r.shards[1].log, r.shards[1].Status().Applied
		r.close()
		b := r.log.NewBatch()
		if err := errors.Join(corrupt(b, l, applied), b.Commit(kv.Sync), b.Close()); err != nil {
			t.Fatal(err)
		}
		r.open()
		_, err := r.node.StartShard(Config{ID: 1, Machine: newCounterMachine(t, r.state, 1)})
		if !errors.Is(err, ErrLogLost) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestStableStoreIsLocked(t *testing.T) {
	t.Parallel()
	r := newMemNode(t, nil)
	r.open()
	if _, err := OpenNode(r.config()); !errors.Is(err, kv.ErrLocked) {
		t.Errorf("second node on the file: %v", err)
	}
	r.close()
	cfg := r.config()
	cfg.StablePath = cfg.StablePath + "/no/such/dir"
	_, err := OpenNode(cfg)
	if err == nil {
		t.Fatal("a bad path was accepted")
	}
	if !errors.Is(err, os.ErrNotExist) && !strings.Contains(err.Error(), "not a directory") {
		t.Errorf("bad path: %v", err)
	}
}
