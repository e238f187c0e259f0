package shard

import (
	"errors"
	"os"
	"testing"
	"time"
)

// copyDisk copies the stores of a closed node. The returned function replaces the stores with the copies.
func (tc *testCluster) copyDisk(r *testNode) (revert func()) {
	tc.must(r.state.Flush())
	state, log := powerLoss(r.state), powerLoss(r.log)
	stable, err := os.ReadFile(r.stable)
	tc.must(err)

	return func() {
		r.state, r.log = state, log
		tc.must(os.WriteFile(r.stable, stable, 0o600))
	}
}

func (tc *testCluster) startAgain(nodes ...*testNode) {
	for _, r := range nodes {
		tc.open(r)
		tc.startJoined(r)
	}
}

// closeAtOnce closes nodes without an election in between.
func (tc *testCluster) closeAtOnce(nodes ...*testNode) {
	time.Sleep(time.Second) // All replicas apply the last entry.
	for i := range tc.nodes {
		tc.isolate(true, i+1)
		defer tc.isolate(false, i+1)
	}
	for _, r := range nodes {
		tc.close(r)
	}
}

// writeInTerms starts the nodes once for each term, and increments a counter n times in the first term.
func (tc *testCluster) writeInTerms(name string, n, terms int, nodes ...*testNode) {
	tc.startAgain(nodes...)
	for range n {
		tc.add(name)
	}

	for range terms - 1 {
		tc.closeAtOnce(nodes...)
		tc.startAgain(nodes...)
		tc.leader()
	}
	time.Sleep(time.Second)
}

func (tc *testCluster) truncateWholeLogs(nodes ...*testNode) {
	for _, r := range nodes {
		s := r.shards[1]
		tc.must(s.Flush(func() {}))
		_, err := s.log.TruncateBefore(s.fsm.AppliedIndex())
		tc.must(err)
	}
}

// divergence describes two histories. Nodes A and B write the lost one. B then returns to an old copy of its
// disk, and writes the new one with C. Both histories usually start with the same term and index.
type divergence struct {
	lostTerms, newTerms, newWrites int
	truncateLost, truncateNew      bool
	crash                          bool // A loses the state that it has not flushed
}

func TestReplicaKeepsWhatItHasApplied(t *testing.T) {
	for name, d := range map[string]divergence{
		"shorter log":         {lostTerms: 1, newTerms: 1, newWrites: 2},
		"longer log":          {lostTerms: 1, newTerms: 1, newWrites: 30},
		"later term":          {lostTerms: 1, newTerms: 3, newWrites: 2},
		"matching last entry": {lostTerms: 1, newTerms: 2, newWrites: 30},
		"earlier term":        {lostTerms: 4, newTerms: 1, newWrites: 2},
		"truncated follower":  {lostTerms: 1, newTerms: 2, newWrites: 2, truncateLost: true},
		"truncated leader":    {lostTerms: 1, newTerms: 2, newWrites: 30, truncateNew: true},
		"crash":               {lostTerms: 1, newTerms: 2, newWrites: 2, crash: true},
	} {
		t.Run(name, func(t *testing.T) { withFakeClock(t, d.run) })
	}
}

func (d divergence) run(t *testing.T) {
	const lostWrites = 10
	tc := newCluster(t, 3, nil).bootstrap()
	a, b, c := tc.nodes[0], tc.nodes[1], tc.nodes[2]
	tc.closeAtOnce(a, b, c)
	revert := tc.copyDisk(b)
	flushed := powerLoss(a.state)

	tc.writeInTerms("lost", lostWrites, d.lostTerms, a, b)
	if d.truncateLost {
		tc.truncateWholeLogs(a)
	}
	tc.closeAtOnce(a, b)
	if d.crash {
		a.state = flushed
	}

	revert()
	tc.writeInTerms("new", d.newWrites, d.newTerms, b, c)
	if d.truncateNew {
		tc.truncateWholeLogs(b, c)
	}

	for restarts := range 2 {
		tc.startAgain(a)
		if restarts > 0 && !a.shards[1].Diverged() {
			t.Error("the restarted replica has forgotten that it must be kept")
		}

		time.Sleep(15 * time.Second)
		if err := a.shards[1].Fault(); !errors.Is(err, ErrDiverged) || IsCorrupt(err) {
			t.Fatalf("after %d restarts, the fault is %v, want ErrDiverged", restarts, err)
		}
		tc.add("new")
		tc.close(a)
	}

	tc.closeAtOnce(b, c)
	tc.open(a)
	_, err := a.node.Recover(1, nil)
	tc.must(err)
	tc.startJoined(a)
	if lost, other := tc.add("lost")-1, tc.add("new")-1; lost != lostWrites || other != 0 {
		t.Errorf("the recovered replica has %d of its %d writes, and %d of the leader's", lost, lostWrites, other)
	}
	if a.shards[1].Diverged() {
		t.Error("the recovered replica still counts as diverged")
	}
}

// A leader that has truncated its log may offer a snapshot without sending an append first.
func TestSnapshotOfAnotherHistory(t *testing.T) {
	for _, writes := range []int{1, 5, 9} {
		follower, leader := newMemNode(t, nil).start(1), newMemNode(t, nil).start(1)
		for range 5 {
			follower.add(1, "lost")
		}
		for range writes {
			leader.add(1, "new")
		}

		out, err := leader.shards[1].fsm.OpenSnapshot()
		if err != nil {
			t.Fatal(err)
		}
		here, there := newPipe(t)
		go follower.shards[1].raft().ReceiveSnapshot(there)
		_, err = out.Send(here, 100, leader.node.throttleFor("n2"))
		if fault := follower.shards[1].Fault(); err == nil || !errors.Is(fault, ErrDiverged) {
			t.Errorf("%d writes: Send returned %v, and the fault is %v, want ErrDiverged", writes, err, fault)
		}
		if err := out.Close(); err != nil {
			t.Error(err)
		}
	}
}
