package shard

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	metrics "github.com/hashicorp/go-metrics/compat"
	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
)

// ReadIndex must fail on a deposed leader, even if its lease is still valid and a learner still
// responds.
func TestReadIndexIgnoresLearners(t *testing.T) {
	tc := newCluster(t, 4, func(c *NodeConfig) { c.PeerHeartbeat = 3 * time.Second })
	for _, r := range tc.nodes {
		tc.open(r)
	}
	tc.nodes[0].startShard(1)
	tc.must(tc.nodes[0].shards[1].WaitForLeadership(ctx(t)))
	for _, r := range tc.nodes[1:3] {
		tc.join(r)
	}
	learner, err := tc.nodes[3].node.NewReplica(1)
	tc.must(err)
	tc.startJoined(tc.nodes[3])
	old := tc.leader()
	tc.must(old.AddLearner(ctx(t), learner))
	tc.add("a")
	tc.waitForConvergence()

	for _, voter := range []int{2, 3} { // n1 and n4 on one side, n2 and n3 on the other
		for _, lost := range []int{1, 4} {
			tc.setBlocked(true, lost, voter)
			tc.setBlocked(true, voter, lost)
		}
	}
	next := tc.nodes[1].shards[1]
	next.instance.Load().transport.standNow()
	tc.must(next.WaitForLeadership(ctx(t)))
	if v, err := next.Propose(ctx(t), []byte("a")); err != nil || v != int64(2) {
		t.Fatal(v, err)
	}
	if old.raft().State() != raft.Leader {
		t.Fatal("setup: the old leader has already stepped down")
	}
	if err := old.ReadIndex(ctx(t)); !errors.Is(err, kv.ErrNotLeader) {
		t.Errorf("ReadIndex on the old leader = %v with a = %d, want ErrNotLeader", err, tc.nodes[0].machines[1].get("a"))
	}
	if err := next.ReadIndex(ctx(t)); err != nil {
		t.Errorf("ReadIndex on the new leader: %v", err)
	}
}

func TestReadIndexOnIdleGroup(t *testing.T) {
	tc := newCluster(t, 3, withLongTimeouts).bootstrap()
	tc.close(tc.nodes[0])
	l := tc.leader()
	tc.must(l.raft().Barrier(time.Second).Error())
	st := l.Status()
	if st.Commit <= st.Applied {
		t.Fatalf("setup: commit index %d is not above applied index %d", st.Commit, st.Applied)
	}
	tc.must(l.ReadIndex(ctx(t)))
}

// Log time follows the majority of the clocks, both at the start of a term and during it.
func TestWrongLeaderClockIsOutvoted(t *testing.T) {
	clocks := map[string]*manualClock{}
	tc := newCluster(t, 3, func(c *NodeConfig) {
		h := newManualClock()
		clocks[c.NodeID] = h
		c.Clock = h.read
	})
	tc.bootstrap()
	tc.add("a")
	tc.waitForConvergence()
	right, _ := clocks["n2"].read()
	tc.makeFirstLeader()
	clocks["n1"].jump(time.Hour)
	pass := func(d time.Duration) {
		for _, h := range clocks {
			h.advance(d)
		}
		right = right.Add(d)
	}
	check := func(when string) {
		t.Helper()
		tc.add("a")
		if got := tc.leader().Status().Now - right.UnixMicro(); got < -5_000_000 || got > 5_000_000 {
			t.Errorf("%s: log time is %v off", when, time.Duration(got)*time.Microsecond)
		}
	}
	for range 5 { // This is more than clockJumpSamples.
		pass(61 * time.Second)
		tc.add("a")
		time.Sleep(20 * time.Millisecond) // Sampling is asynchronous.
	}
	check("in the same term")
	tc.makeLeader(tc.nodes[1].shards[1])
	check("under another leader")
	tc.makeFirstLeader()
	check("after reelection")
}

// A replica that receives heartbeats but does not apply entries must not appear fresh.
func TestLaggingReplicaReportsStaleness(t *testing.T) {
	tc := newCluster(t, 3, nil).bootstrap()
	tc.add("a")
	tc.waitForConvergence()
	r := tc.nodes[2]
	s := r.shards[1]
	age := func() time.Duration { _, age := s.Leader(); return age }
	eventually(t, "a fresh follower", func() bool { return age() < 400*time.Millisecond })

	block := make(chan struct{})
	s.fsm.mu.Lock() // Synchronize with Apply.
	r.machines[1].block = block
	s.fsm.mu.Unlock()
	tc.add("a")
	written := time.Now()
	eventually(t, "a heartbeat 0.7 s after the write", func() bool {
		return s.raft().LastContact().Sub(written) > 700*time.Millisecond
	})
	if got := age(); got < 500*time.Millisecond {
		t.Errorf("age = %v after lagging for 0.7 s", got)
	}
	close(block)
	eventually(t, "a fresh follower again", func() bool { return age() < 400*time.Millisecond })
	if got := r.machines[1].get("a"); got != 2 {
		t.Errorf("a = %d", got)
	}
	if node, age := tc.leader().Leader(); node != tc.leader().node.ID() || age != 0 {
		t.Errorf("Leader on the leader = %q, %v; want its own node and 0", node, age)
	}
}

// appendUncommitted appends n entries to the log of a leader that has no quorum.
func appendUncommitted(t *testing.T, tc *testCluster, l *Shard, n int) {
	t.Helper()
	before := l.Status().LastLog
	for i := range n {
		e := logEntry{kind: kindCommands, term: l.raft().CurrentTerm(), wall: 1, commands: [][]byte{fmt.Appendf(nil, "lost%d", i)}}
		l.raft().Apply(e.encode(), 0)
	}
	eventually(t, "the entries to be stored", func() bool { return l.Status().LastLog >= before+uint64(n) })
}

// A replica receives a snapshot that ends before its divergent log does. It must recover without a
// process restart and never apply the divergent entries.
func TestSnapshotDiscardsLongerDivergentLog(t *testing.T) {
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
	for _, voter := range []int{2, 3} { // n1 keeps the learner
		for _, lost := range []int{1, 4} {
			tc.setBlocked(true, lost, voter)
			tc.setBlocked(true, voter, lost)
		}
	}
	appendUncommitted(t, tc, old, 400)
	eventually(t, "the learner to receive divergent entries", func() bool { return tc.nodes[3].shards[1].Status().LastLog > 100 })
	eventually(t, "another leader", func() bool { return tc.leader().node.ID() != "n1" })
	for range 40 {
		tc.add("b")
	}
	for _, r := range tc.nodes[1:3] {
		tc.must(r.node.Truncate(true))
	}
	// A new leader does not know the followers' positions and probes from the end of its log.
	second := tc.leader()
	for tc.leader() == second {
		_ = second.TransferLeadership(ctx(t), "")
	}
	tc.add("b")
	tc.must(tc.leader().node.Truncate(true))
	time.Sleep(2 * retryLast) // Let the previous leader stop retrying.
	first := []*instance{tc.nodes[0].shards[1].instance.Load(), tc.nodes[3].shards[1].instance.Load()}
	st := tc.leader().Status()
	if tail := old.Status(); st.FirstLog <= tail.Applied+1 || st.LastLog >= tail.LastLog {
		t.Fatalf("setup: the leader's log is %d to %d, and the divergent log ends at %d", st.FirstLog, st.LastLog, tail.LastLog)
	}
	for node := range tc.nodes {
		tc.isolate(false, node+1)
	}
	tc.add("c")
	tc.waitForConvergence()
	for i, r := range []*testNode{tc.nodes[0], tc.nodes[3]} {
		s := r.shards[1]
		eventually(t, r.node.ID()+" to restart Raft", func() bool { return s.instance.Load() != first[i] })
		if got := s.Status().SnapshotsInstalled; got < 1 || got > 2 {
			t.Errorf("%s: %d installs", r.node.ID(), got)
		}
		tc.must(s.Fault())
	}
	// The formerly divergent replica must work as a leader too.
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
}

// A replica that missed its own removal must not cause elections. The test retries, because a busy
// machine can cause unrelated elections.
func TestRemovedReplicaDoesNotDisruptGroup(t *testing.T) {
	tc := newCluster(t, 3, nil).bootstrap()
	tc.add("a")
	tc.isolate(true, 3)
	removed := tc.nodes[2].shards[1]
	tc.retryOnLeader("RemoveReplica", func(l *Shard) error { return l.RemoveReplica(ctx(t), removed.replica) })
	tc.isolate(false, 3)
	for try := 1; ; try++ {
		l := tc.leader()
		term := l.Status().Term
		for range 20 {
			time.Sleep(50 * time.Millisecond)
			tc.add("a")
		}
		now := tc.leader()
		if now == l && now.Status().Term == term {
			break
		}
		if try == 4 {
			t.Fatalf("the term keeps changing, most recently from %d to %d", term, now.Status().Term)
		}
	}
	if _, err := removed.Propose(ctx(t), []byte("a")); !errors.Is(err, kv.ErrNotLeader) {
		t.Errorf("Propose on the removed replica = %v, want ErrNotLeader", err)
	}
	if err := removed.ReadIndex(ctx(t)); !errors.Is(err, kv.ErrNotLeader) {
		t.Errorf("ReadIndex on the removed replica = %v, want ErrNotLeader", err)
	}
	if _, age := removed.Leader(); age < 500*time.Millisecond {
		t.Errorf("age of the removed replica = %v, want at least 500ms", age)
	}
}

func TestMembershipChangesPreserveQuorum(t *testing.T) {
	tc := newCluster(t, 3, withLongTimeouts)
	tc.open(tc.nodes[0])
	tc.nodes[0].startShard(1)
	tc.open(tc.nodes[1])
	tc.open(tc.nodes[2])
	tc.must(tc.nodes[0].shards[1].WaitForLeadership(ctx(t)))
	l := tc.leader()
	offline, err := tc.nodes[2].node.NewReplica(1)
	tc.must(err)
	tc.must(l.AddLearner(ctx(t), offline)) // The replica is not running.
	if err := l.Promote(ctx(t), offline); !errors.Is(err, ErrLagging) {
		t.Errorf("Promote of a stopped learner = %v, want ErrLagging", err)
	}
	if err := l.Promote(ctx(t), "n9-0000000000000001"); err == nil {
		t.Error("Promote of a non-member succeeded")
	}
	tc.must(l.RemoveReplica(ctx(t), offline))
	if err := l.RemoveReplica(ctx(t), l.replica); !errors.Is(err, ErrNoQuorum) {
		t.Errorf("removing the last voter = %v, want ErrNoQuorum", err)
	}
	tc.join(tc.nodes[1])
	if err := tc.leader().TransferLeadership(ctx(t), offline); err == nil {
		t.Error("TransferLeadership to a non-member succeeded")
	}
	tc.startJoined(tc.nodes[2])
	tc.addVoter(offline)
	tc.close(tc.nodes[2])
	// While one of three voters is down, neither of the others may be removed.
	l = tc.leader()
	other := tc.nodes[0].shards[1]
	if other == l {
		other = tc.nodes[1].shards[1]
	}
	if err := l.RemoveReplica(ctx(t), other.replica); !errors.Is(err, ErrNoQuorum) {
		t.Errorf("removing a reachable voter = %v, want ErrNoQuorum", err)
	}
	tc.must(l.RemoveReplica(ctx(t), offline))
	if got := len(tc.leader().Members()); got != 2 {
		t.Errorf("unexpected member count %d", got)
	}
}

func TestCloseTransfersLeadership(t *testing.T) {
	quickly(t, 4*time.Second, "a write after closing the leader (an election timeout is at least 5 s)", func() time.Duration {
		tc := newCluster(t, 3, func(c *NodeConfig) { c.PeerHeartbeat = 5 * time.Second })
		tc.open(tc.nodes[0])
		tc.nodes[0].startShard(1)
		tc.must(tc.nodes[0].shards[1].WaitForLeadership(ctx(t)))
		for _, r := range tc.nodes[1:] {
			tc.open(r)
			tc.join(r)
		}
		tc.add("a")
		tc.waitForConvergence()
		start := time.Now()
		tc.close(tc.nodes[0])
		if got := tc.add("a"); got != 2 {
			t.Errorf("a = %d", got)
		}
		return time.Since(start)
	})
}

// The successor may need a new connection to request the closing leader's vote. If that were
// rejected, Close would wait until a heartbeat revealed the new term.
func TestClosingLeaderAcceptsVoteRequest(t *testing.T) {
	quickly(t, 10*time.Second, "closing an idle leader (a heartbeat takes at least 15 s)", func() time.Duration {
		tc := newCluster(t, 3, withoutTimeouts).bootstrap()
		tc.add("a")
		tc.waitForConvergence()
		time.Sleep(300 * time.Millisecond) // Let the group quiesce, so that no append reveals the new term.
		start := time.Now()
		tc.nodes[0].close()
		elapsed := time.Since(start)
		tc.closeFollowers()
		return elapsed
	})
}

// Raft's own backoff would delay a follower that was unreachable for a while.
func TestReconnectedFollowerCatchesUpPromptly(t *testing.T) {
	tc := newCluster(t, 3, nil).bootstrap()
	quickly(t, 1500*time.Millisecond, "catching up", func() time.Duration {
		tc.add("a")
		tc.isolate(true, 3)
		for range 27 { // After 2.7 s, Raft would back off for another 2.5 s.
			tc.add("a")
			time.Sleep(100 * time.Millisecond)
		}
		tc.isolate(false, 3)
		start := time.Now()
		tc.waitForConvergence()
		return time.Since(start)
	})
}

// viewCounter counts the iterators of snapshots.
type viewCounter struct {
	kv.Store
	iterators chan struct{}
}

func (c viewCounter) NewSnapshot() (kv.Snapshot, error) {
	s, err := c.Store.NewSnapshot()
	return countedView{s, c.iterators}, err
}

type countedView struct {
	kv.Snapshot
	iterators chan struct{}
}

func (c countedView) NewIter(s kv.Span) (kv.Iterator, error) {
	c.iterators <- struct{}{}
	return c.Snapshot.NewIter(s)
}

func TestTheStateIsNotCopiedForAReplicaThatIsAway(t *testing.T) {
	copies := make(chan struct{}, 1000)
	tc := newCluster(t, 3, func(c *NodeConfig) { c.State = viewCounter{c.State, copies} }).bootstrap()
	tc.add("a")
	tc.waitForConvergence()
	tc.isolate(true, 3)
	i, to := tc.leader().instance.Load(), tc.nodes[2].shards[1].replica
	meta, out, err := snapshotsOf(tc.leader().fsm).Open(snapshotID)
	tc.must(err)
	done := make(chan error, 1)
	go func() {
		req := raft.InstallSnapshotRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: 3}, SnapshotVersion: meta.Version,
			Term: i.raft.CurrentTerm(), LastLogIndex: meta.Index, LastLogTerm: meta.Term,
			Configuration: raft.EncodeConfiguration(meta.Configuration), ConfigurationIndex: meta.ConfigurationIndex,
		}
		done <- i.transport.InstallSnapshot(raft.ServerID(to), raft.ServerAddress(to), &req, new(raft.InstallSnapshotResponse), out)
	}()
	time.Sleep(300 * time.Millisecond)
	if n := len(copies); n != 0 {
		t.Errorf("copied %d times for nobody", n)
	}
	tc.isolate(false, 3)
	if err := <-done; err != nil && !errors.Is(err, errTransfer) { // it has the state by its log
		t.Error(err)
	}
	if n := len(copies); n > 1 {
		t.Errorf("copied %d times", n)
	}
	tc.must(out.Close())
}

// Connections that say nothing, or come in masses, are bounded and end with the node.
func TestConnectionsAreBounded(t *testing.T) {
	tc := newCluster(t, 2, nil).bootstrap()
	tc.add("a")
	r := tc.nodes[1]
	var refused atomic.Int64
	for range maxGreetings + 20 {
		_, b := newPipe(t)
		go func() { r.node.Accept(b); refused.Add(1) }()
	}
	eventually(t, "those beyond the bound are refused", func() bool { return refused.Load() >= 20 })
	if n := refused.Load(); n > 20 {
		t.Errorf("%d of %d refused, before any greeting can have timed out", n, maxGreetings+20)
	}
	tc.close(r) // and with it all of them, or goleak tells
}

func newPipe(t *testing.T) (a, b net.Conn) {
	t.Helper()
	x, y := net.Pipe()
	t.Cleanup(func() { x.Close(); y.Close() })
	return x, y
}

// addLearnerBySnapshot adds a learner that has a snapshot and an empty log.
func (tc *testCluster) addLearnerBySnapshot(r *testNode) *Shard {
	tc.t.Helper()
	for range 20 {
		tc.add("a")
	}
	tc.open(r)
	id, err := r.node.NewReplica(1)
	tc.must(err)
	tc.startJoined(r)
	tc.isolate(true, 2)
	l := tc.leader()
	tc.must(l.AddLearner(ctx(tc.t), id))
	eventually(tc.t, "the leader to apply its log", func() bool { _, last := l.log.bounds(); return l.fsm.appliedIndex.Load() == last })
	tc.must(tc.nodes[0].node.Truncate(true)) // This keeps only the last entry.
	tc.isolate(false, 2)
	eventually(tc.t, "the learner to install the snapshot", func() bool { return r.shards[1].Status().SnapshotsInstalled == 1 })
	if first, _ := r.shards[1].log.bounds(); first != 0 {
		tc.t.Fatalf("setup: the learner's log starts at %d, want an empty log", first)
	}
	return r.shards[1]
}

// A learner that receives a snapshot of an idle shard has an empty log, but must count as reachable
// and up to date.
func TestPromoteLearnerWithEmptyLog(t *testing.T) {
	tc := newCluster(t, 2, keepOneEntry)
	tc.open(tc.nodes[0])
	tc.nodes[0].startShard(1)
	r := tc.nodes[1]
	id := tc.addLearnerBySnapshot(r).replica
	l := tc.leader()
	for _, m := range l.Progress(ctx(t)) {
		if m.LastIndex != l.fsm.appliedIndex.Load() {
			t.Errorf("%s has entries up to %d of %d", m.Replica, m.LastIndex, l.fsm.appliedIndex.Load())
		}
	}
	tc.retryOnLeader("Promote", func(l *Shard) error { return l.Promote(ctx(t), id) })
	tc.add("a")
	tc.waitForConvergence()
}

// If the response to the first append after a snapshot is lost, the leader resends it. The previous
// entry is then only in the snapshot, not in the log.
func TestAppendAfterSnapshotIsIdempotent(t *testing.T) {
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
		answer := make(chan raft.RPCResponse, 1)
		s.instance.Load().transport.hand(raft.RPC{RespChan: answer, Command: &raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: term,
			PrevLogEntry: at.index, PrevLogTerm: at.term, LeaderCommitIndex: committed,
			Entries: []*raft.Log{{Index: at.index + 1, Term: term, Type: raft.LogCommand, Data: e.encode()}},
		}})
		if a := <-answer; a.Error != nil || !a.Response.(*raft.AppendEntriesResponse).Success {
			t.Fatalf("%+v", a)
		}
	}
	send(at.index)
	send(at.index + 1)
	eventually(t, "the entry to be applied", func() bool { return s.fsm.written.Load().index > at.index })
	send(at.index + 1)
	if got := r.machines[1].get("b"); got != 1 {
		t.Errorf("applied %d times, want 1", got)
	}
}

func TestSnapshotWithLargeKeys(t *testing.T) {
	tc := newCluster(t, 2, keepOneEntry)
	tc.open(tc.nodes[0])
	tc.nodes[0].startShard(1)
	l, long := tc.leader(), strings.Repeat("k", 1992)
	for i := range 1000 {
		_, err := l.Propose(ctx(t), fmt.Appendf(nil, "%s%08d", long, i))
		tc.must(err)
	}
	tc.must(tc.nodes[0].node.Truncate(true))
	r := tc.nodes[1]
	tc.open(r)
	start := time.Now()
	tc.join(r)
	tc.waitForConvergence()
	if got := r.shards[1].Status().SnapshotsInstalled; got != 1 {
		t.Errorf("installed %d snapshots, want 1", got)
	}
	t.Logf("promoted and converged after %v", time.Since(start))
}

// A follower has an uncommitted entry from a deposed leader. The new leader sends an empty append
// whose commit index covers that position. The follower must not commit its own entry.
func TestUnverifiedEntryIsNotCommitted(t *testing.T) {
	tc := newCluster(t, 2, nil).bootstrap()
	tc.add("a")
	tc.waitForConvergence()
	tc.isolate(true, 1)
	r := tc.nodes[1]
	s := r.shards[1]
	last, term := s.lastPosition(), s.raft().CurrentTerm()
	entry := func(term uint64, name string) []*raft.Log {
		e := logEntry{kind: kindCommands, term: term, wall: 1, commands: [][]byte{[]byte(name)}}
		return []*raft.Log{{Index: last.Index + 1, Term: term, Type: raft.LogCommand, Data: e.encode()}}
	}
	tell := func(term, committed uint64, entries []*raft.Log) {
		t.Helper()
		answer := make(chan raft.RPCResponse, 1)
		s.instance.Load().transport.hand(raft.RPC{RespChan: answer, Command: &raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: term,
			PrevLogEntry: last.Index, PrevLogTerm: last.Term, Entries: entries, LeaderCommitIndex: committed,
		}})
		if a := <-answer; a.Error != nil || !a.Response.(*raft.AppendEntriesResponse).Success {
			t.Fatalf("%+v", a)
		}
	}
	tell(term, last.Index, entry(term, "lost"))
	tell(term+1, last.Index+1, nil)
	tell(term+1, last.Index+1, entry(term+1, "b"))
	m := r.machines[1]
	eventually(t, "the next entry to be applied", func() bool { return m.get("lost")+m.get("b") > 0 })
	if m.get("lost") != 0 {
		t.Error("an uncommitted entry was applied")
	}
}

// dispatchHook uses a Raft metric to run code on the leader's main goroutine just after it has
// dispatched an entry.
type dispatchHook struct {
	metrics.BlackholeSink
	do func()
}

func (s *dispatchHook) AddSampleWithLabels(key []string, _ float32, _ []metrics.Label) {
	if slices.Equal(key, []string{"raft", "leader", "dispatchLog"}) {
		s.do()
	}
}

// observeRaft sets Raft's global metrics sink for the duration of a test.
func observeRaft(t *testing.T, sink metrics.MetricSink) {
	t.Helper()
	set := func(sink metrics.MetricSink) {
		if _, err := metrics.NewGlobal(&metrics.Config{FilterDefault: true}, sink); err != nil {
			t.Error(err)
		}
	}
	set(sink)
	t.Cleanup(func() { set(&metrics.BlackholeSink{}) })
}

// bootstrapWithLearner is like bootstrap, but leaves the last node an up-to-date learner.
func (tc *testCluster) bootstrapWithLearner() (learner string) {
	tc.t.Helper()
	tc.open(tc.nodes[0])
	tc.nodes[0].startShard(1)
	last := len(tc.nodes) - 1
	for _, r := range tc.nodes[1:last] {
		tc.open(r)
		tc.join(r)
	}
	joining := tc.nodes[last]
	tc.open(joining)
	id, err := joining.node.NewReplica(1)
	tc.must(err)
	tc.startJoined(joining)
	tc.retryOnLeader("AddLearner", func(l *Shard) error { return l.AddLearner(ctx(tc.t), id) })
	eventually(tc.t, "all replicas to catch up", func() bool {
		return !slices.ContainsFunc(tc.nodes, func(r *testNode) bool { return r.shards[1].lastEntry() != tc.nodes[0].shards[1].lastEntry() })
	})
	return id
}

// A learner acknowledges its promotion before the leader counts it as a voter. One voter is down,
// so the quorum needs that acknowledgment, and no other write follows.
func TestPromotionCommitsAfterEarlyAcknowledgment(t *testing.T) {
	slow, release := &faultyStore{prefix: []byte{logEntries}}, make(chan struct{})
	tc := newCluster(t, 4, func(c *NodeConfig) {
		withLongTimeouts(c)
		if c.NodeID == "n2" {
			slow.Store, c.Log = c.Log, slow
		}
	})
	id := tc.bootstrapWithLearner()
	l, lost, joining := tc.leader(), tc.nodes[2], tc.nodes[3]
	last := l.lastEntry()
	tc.isolate(true, 3)

	slow.set(func(h *faultyStore) { h.setWait = release })
	var once sync.Once
	observeRaft(t, &dispatchHook{do: func() {
		once.Do(func() {
			eventually(t, "the learner to store the entry", func() bool { return joining.shards[1].lastEntry() > last })
			time.Sleep(50 * time.Millisecond) // Let the acknowledgment arrive.
			time.AfterFunc(50*time.Millisecond, func() { close(release) })
		})
	}})
	within, cancel := context.WithTimeout(ctx(t), 20*time.Second)
	defer cancel()
	if err := l.Promote(within, id); err != nil {
		t.Errorf("Promote: %v", err)
	}
	if err := l.RemoveReplica(within, lost.shards[1].replica); err != nil {
		t.Errorf("RemoveReplica: %v", err)
	}
}

// n2 is partitioned while n4 replaces n3. Then the leader fails. n2 and n4 are a majority, but n2
// does not know that n4 is a voter.
func TestVoterThatMissedPromotionGrantsVote(t *testing.T) {
	tc := newCluster(t, 4, nil)
	id := tc.bootstrapWithLearner()
	tc.makeFirstLeader()
	tc.isolate(true, 2)
	tc.retryOnLeader("promotion of n4", func(l *Shard) error { return l.Promote(ctx(t), id) })
	third := tc.nodes[2].shards[1].replica
	tc.retryOnLeader("removal of n3", func(l *Shard) error { return l.RemoveReplica(ctx(t), third) })
	tc.close(tc.nodes[2])
	want := tc.add("a")
	eventually(t, "n4 to catch up", func() bool { return tc.nodes[3].machines[1].get("a") == want })
	tc.isolate(true, 1)
	tc.setBlocked(false, 2, 4)
	tc.setBlocked(false, 4, 2)
	eventually(t, "n4 to lead", func() bool {
		c, cancel := context.WithTimeout(ctx(t), time.Second)
		defer cancel()
		return tc.nodes[3].shards[1].ReadIndex(c) == nil
	})
	if got := tc.nodes[3].machines[1].get("a"); got != want {
		t.Errorf("a = %d, want %d", got, want)
	}
}

// Raft takes no more answers after a refusal, and may go on to send. It does not wait for ever.
func TestAPipelineWithoutAReaderEnds(t *testing.T) {
	tc := newCluster(t, 2, withLongTimeouts).bootstrap()
	tc.makeFirstLeader()
	to := tc.nodes[1].shards[1].replica
	pipe, err := tc.nodes[0].shards[1].instance.Load().transport.AppendEntriesPipeline(raft.ServerID(to), raft.ServerAddress(to))
	tc.must(err)
	defer pipe.Close()
	pipe.(*boundPipeline).stuck = 200 * time.Millisecond
	for n := 0; err == nil; n++ {
		if n == 100 {
			t.Fatal("the answers to a hundred messages wait: the test is wrong")
		}
		old := &raft.AppendEntriesRequest{ // of a term that is over
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, PrevLogEntry: 9, PrevLogTerm: 1,
			Entries: []*raft.Log{{Index: 10, Term: 1}},
		}
		_, err = pipe.AppendEntries(old, new(raft.AppendEntriesResponse))
	}
	if !errors.Is(err, raft.ErrPipelineShutdown) {
		t.Error(err)
	}
}

// Close must return, and the stalled leader must not prevent an election.
func TestCloseLeaderWithStalledLog(t *testing.T) {
	hang, release := &faultyStore{prefix: []byte{logEntries}}, make(chan struct{})
	tc := newCluster(t, 3, func(c *NodeConfig) {
		withLongTimeouts(c)
		c.Limits.StoreTimeout = 2 * time.Second
		if c.NodeID == "n1" {
			hang.Store, c.Log = c.Log, hang
		}
	}).bootstrap()
	tc.makeFirstLeader()
	hang.set(func(h *faultyStore) { h.setWait = release })
	s := tc.nodes[0].shards[1]
	_, err := s.ProposeAsync([]byte("a"), Client)
	tc.must(err)
	eventually(t, "the log write to block", func() bool { return s.timers.log.began.Load() != 0 })
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		_ = s.Close()
	}()
	eventually(t, "another leader", func() bool {
		return tc.nodes[1].shards[1].proposer.openTerm.Load()+tc.nodes[2].shards[1].proposer.openTerm.Load() != 0
	})
	select {
	case <-closed:
	case <-time.After(time.Minute):
		t.Error("Close did not return")
	}
	hang.set(func(h *faultyStore) { h.setWait = nil })
	close(release)
	eventually(t, "the store call to return", func() bool { return s.timers.log.began.Load() == 0 })
	tc.nodes[0].shards[1] = nil
	tc.write("b")
}

// A peer vanishes as it is handed the leadership. Raft takes no writes until the message has returned, so that
// does not wait for the way there.
func TestAVanishedPeerIsNotWaitedForAtAHandover(t *testing.T) {
	var vanished atomic.Bool
	release := make(chan struct{})
	tc := newCluster(t, 2, func(c *NodeConfig) {
		withLongTimeouts(c)
		dial := c.Dial
		c.Dial = func(ctx context.Context, to string) (net.Conn, error) {
			if vanished.Load() {
				<-release
			}
			return dial(ctx, to)
		}
	}).bootstrap()
	tc.makeFirstLeader()
	to, transport := tc.nodes[1].shards[1].replica, tc.nodes[0].shards[1].instance.Load().transport
	vanished.Store(true)
	transport.CloseStreams() // or one that is open would do
	returned := make(chan error, 1)
	go func() {
		header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}
		returned <- transport.TimeoutNow(raft.ServerID(to), raft.ServerAddress(to), &raft.TimeoutNowRequest{RPCHeader: header}, new(raft.TimeoutNowResponse))
	}()
	select {
	case err := <-returned:
		if err == nil {
			t.Error("a peer that cannot be reached has taken the leadership")
		}
	case <-time.After(30 * time.Second):
		t.Error("the message waits for the way to the peer")
	}
	vanished.Store(false)
	close(release)
}
