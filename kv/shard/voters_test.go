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

// RULES 10 and beyond: a deposed leader that does not know it yet confirms nothing,
// though a replica without a vote answers it and its lease has not run out.
func TestRuleA7_ADeposedLeaderIsNotConfirmedByALearner(t *testing.T) {
	f := newFleet(t, 4, func(c *NodeConfig) { c.PeerHeartbeat = 3 * time.Second })
	for _, r := range f.rigs {
		f.open(r)
	}
	f.rigs[0].startShard(1)
	f.must(f.rigs[0].shards[1].WaitForLeadership(ctx(t)))
	for _, r := range f.rigs[1:3] {
		f.join(r)
	}
	learner, err := f.rigs[3].node.NewReplica(1)
	f.must(err)
	f.startJoined(f.rigs[3])
	old := f.leader()
	f.must(old.AddLearner(ctx(t), learner))
	f.add("a")
	f.agree()

	for _, voter := range []int{2, 3} { // n1 and n4 on one side, n2 and n3 on the other
		for _, lost := range []int{1, 4} {
			f.setCut(true, lost, voter)
			f.setCut(true, voter, lost)
		}
	}
	next := f.rigs[1].shards[1]
	next.instance.Load().transport.standNow()
	f.must(next.WaitForLeadership(ctx(t)))
	if v, err := next.Propose(ctx(t), []byte("a")); err != nil || v != int64(2) {
		t.Fatal(v, err)
	}
	if old.raft().State() != raft.Leader {
		t.Fatal("the old leader has noticed: the schedule is not met")
	}
	if err := old.ReadIndex(ctx(t)); !errors.Is(err, kv.ErrNotLeader) {
		t.Errorf("the old leader is confirmed: %v; it shows a = %d", err, f.rigs[0].machines[1].get("a"))
	}
	if err := next.ReadIndex(ctx(t)); err != nil {
		t.Errorf("the new leader is not: %v", err)
	}
}

// RULES 9 with several voters: an idle leader confirms at once.
func TestRuleA7_9_AnIdleLeaderOfSeveralConfirms(t *testing.T) {
	f := newFleet(t, 3, calm).form()
	f.close(f.rigs[0])
	l := f.leader()
	f.must(l.raft().Barrier(time.Second).Error())
	st := l.Status()
	if st.Commit <= st.Applied {
		t.Fatalf("commit %d, applied %d: the schedule is not met", st.Commit, st.Applied)
	}
	f.must(l.ReadIndex(ctx(t)))
}

// RULES 36: the clock of one voter is wrong, and it leads. Log time is that of the
// others, when the term opens and after.
func TestRuleE1_36_AWrongClockOfTheLeaderMovesNothing(t *testing.T) {
	clocks := map[string]*handClock{}
	f := newFleet(t, 3, func(c *NodeConfig) {
		h := newHandClock()
		clocks[c.NodeID] = h
		c.Clock = h.read
	})
	f.form()
	f.add("a")
	f.agree()
	right, _ := clocks["n2"].read()
	f.first()
	clocks["n1"].set(time.Hour)
	pass := func(d time.Duration) {
		for _, h := range clocks {
			h.pass(d)
		}
		right = right.Add(d)
	}
	check := func(when string) {
		t.Helper()
		f.add("a")
		if got := f.leader().Status().Now - right.UnixMicro(); got < -5_000_000 || got > 5_000_000 {
			t.Errorf("%s: log time is %v off", when, time.Duration(got)*time.Microsecond)
		}
	}
	for range 5 { // more looks than it takes to believe a clock
		pass(61 * time.Second)
		f.add("a")
		time.Sleep(20 * time.Millisecond) // a look takes its time
	}
	check("in the term")
	f.hand(f.rigs[1].shards[1])
	check("under another leader")
	f.first()
	check("in a term that it opened")
}

// P5: heartbeats come long before a replica has caught up. It does not pass for fresh.
func TestAReplicaThatLagsKnowsIt(t *testing.T) {
	f := newFleet(t, 3, nil).form()
	f.add("a")
	f.agree()
	r := f.rigs[2]
	s := r.shards[1]
	age := func() time.Duration { _, age := s.Leader(); return age }
	eventually(t, "a fresh follower", func() bool { return age() < 400*time.Millisecond })

	block := make(chan struct{})
	s.fsm.mu.Lock() // the machine is not at work
	r.machines[1].block = block
	s.fsm.mu.Unlock()
	f.add("a")
	written := time.Now()
	eventually(t, "a heartbeat 0.7 s after the write", func() bool {
		return s.raft().LastContact().Sub(written) > 700*time.Millisecond
	})
	if got := age(); got < 500*time.Millisecond {
		t.Errorf("it lacks an entry for 0.7 s and says its state is %v old", got)
	}
	close(block)
	eventually(t, "a fresh follower again", func() bool { return age() < 400*time.Millisecond })
	if got := r.machines[1].get("a"); got != 2 {
		t.Errorf("a = %d", got)
	}
	if node, age := f.leader().Leader(); node != f.leader().node.ID() || age != 0 {
		t.Errorf("the leader is %q and %v old", node, age)
	}
}

// longTail leaves entries in the log of a leader that nobody else has.
func longTail(t *testing.T, f *fleet, l *Shard, n int) {
	t.Helper()
	before := l.Status().LastLog
	for i := range n {
		e := logEntry{kind: kindCommands, term: l.raft().CurrentTerm(), wall: 1, commands: [][]byte{fmt.Appendf(nil, "lost%d", i)}}
		l.raft().Apply(e.encode(), 0)
	}
	eventually(t, "a tail", func() bool { return l.Status().LastLog >= before+uint64(n) })
}

// RULES 3: the snapshot stands below the end of a divergent log. One install is enough,
// without a restart of the process. RULES 2: what the log held is not served after.
func TestRuleA4_2_3_ADivergentTailPastTheSnapshotIsDiscarded(t *testing.T) {
	f := newFleet(t, 4, func(c *NodeConfig) { oneEntry(c); c.PeerHeartbeat = 500 * time.Millisecond })
	for _, r := range f.rigs {
		f.open(r)
	}
	f.rigs[0].startShard(1)
	f.must(f.rigs[0].shards[1].WaitForLeadership(ctx(t)))
	f.join(f.rigs[1])
	f.join(f.rigs[2])
	learner, err := f.rigs[3].node.NewReplica(1)
	f.must(err)
	f.startJoined(f.rigs[3])
	f.must(f.leader().AddLearner(ctx(t), learner))
	f.add("a")
	f.agree()

	f.first()
	old := f.rigs[0].shards[1]
	for _, voter := range []int{2, 3} { // n1 keeps the learner
		for _, lost := range []int{1, 4} {
			f.setCut(true, lost, voter)
			f.setCut(true, voter, lost)
		}
	}
	longTail(t, f, old, 400)
	eventually(t, "the learner has some of it", func() bool { return f.rigs[3].shards[1].Status().LastLog > 100 })
	eventually(t, "another leader", func() bool { return f.leader().node.ID() != "n1" })
	for range 40 {
		f.add("b")
	}
	for _, r := range f.rigs[1:3] {
		f.must(r.node.Truncate(true))
	}
	// A leader that is new does not know where the others are, and begins at its end.
	second := f.leader()
	for f.leader() == second {
		_ = second.TransferLeadership(ctx(t), "")
	}
	f.add("b")
	f.must(f.leader().node.Truncate(true))
	time.Sleep(2 * retryLast) // what the one before tried to send is given up
	first := []*instance{f.rigs[0].shards[1].instance.Load(), f.rigs[3].shards[1].instance.Load()}
	st := f.leader().Status()
	if tail := old.Status(); st.FirstLog <= tail.Applied+1 || st.LastLog >= tail.LastLog {
		t.Fatalf("the leader's log is %d to %d, the tail ends at %d: the schedule is not met", st.FirstLog, st.LastLog, tail.LastLog)
	}
	for node := range f.rigs {
		f.isolate(false, node+1)
	}
	f.add("c")
	f.agree()
	for i, r := range []*rig{f.rigs[0], f.rigs[3]} {
		s := r.shards[1]
		eventually(t, r.node.ID()+": Raft begins anew", func() bool { return s.instance.Load() != first[i] })
		if got := s.Status().SnapshotsInstalled; got < 1 || got > 2 {
			t.Errorf("%s: %d installs", r.node.ID(), got)
		}
		f.must(s.Fault())
	}
	// The one with the tail leads again, and the others lack nothing.
	f.hand(old)
	f.add("c")
	f.agree()
	for name, v := range f.rigs[3].machines[1].published {
		if len(name) > 4 && name[:4] == "lost" {
			t.Fatalf("%s = %d was never committed", name, v)
		}
	}
	f.close(f.rigs[0])
	f.open(f.rigs[0])
	f.startJoined(f.rigs[0])
	f.add("c")
	f.agree()
}

// CASES 22: a replica removed while it was away upsets no election when it is back. On a busy
// machine the others may elect without its help, but not each time that one looks.
func TestCase22_ARemovedReplicaThatComesBackUpsetsNothing(t *testing.T) {
	f := newFleet(t, 3, nil).form()
	f.add("a")
	f.isolate(true, 3)
	gone := f.rigs[2].shards[1]
	f.lead("remove it", func(l *Shard) error { return l.RemoveReplica(ctx(t), gone.replica) })
	f.isolate(false, 3)
	for try := 1; ; try++ {
		l := f.leader()
		term := l.Status().Term
		for range 20 {
			time.Sleep(50 * time.Millisecond)
			f.add("a")
		}
		now := f.leader()
		if now == l && now.Status().Term == term {
			break
		}
		if try == 4 {
			t.Fatalf("again and again another term: %d became %d", term, now.Status().Term)
		}
	}
	if _, err := gone.Propose(ctx(t), []byte("a")); !errors.Is(err, kv.ErrNotLeader) {
		t.Errorf("the removed replica answers %v", err)
	}
	if err := gone.ReadIndex(ctx(t)); !errors.Is(err, kv.ErrNotLeader) {
		t.Errorf("the removed replica confirms: %v", err)
	}
	if _, age := gone.Leader(); age < 500*time.Millisecond {
		t.Errorf("the removed replica says its state is %v old", age)
	}
}

func TestMembershipChangesThatWouldCostTheMajorityAreRefused(t *testing.T) {
	f := newFleet(t, 3, calm)
	f.open(f.rigs[0])
	f.rigs[0].startShard(1)
	f.open(f.rigs[1])
	f.open(f.rigs[2])
	f.must(f.rigs[0].shards[1].WaitForLeadership(ctx(t)))
	l := f.leader()
	away, err := f.rigs[2].node.NewReplica(1)
	f.must(err)
	f.must(l.AddLearner(ctx(t), away)) // and it is not there
	if err := l.Promote(ctx(t), away); !errors.Is(err, ErrLagging) {
		t.Errorf("promote one that is not there: %v", err)
	}
	if err := l.Promote(ctx(t), "n9-0000000000000001"); err == nil {
		t.Error("promote a stranger: done")
	}
	f.must(l.RemoveReplica(ctx(t), away))
	if err := l.RemoveReplica(ctx(t), l.replica); !errors.Is(err, ErrNoQuorum) {
		t.Errorf("remove the last: %v", err)
	}
	f.join(f.rigs[1])
	if err := f.leader().TransferLeadership(ctx(t), away); err == nil {
		t.Error("hand the leadership to a stranger: done")
	}
	f.startJoined(f.rigs[2])
	f.addVoter(away)
	f.close(f.rigs[2])
	// With one of three away, none of the others may go.
	l = f.leader()
	other := f.rigs[0].shards[1]
	if other == l {
		other = f.rigs[1].shards[1]
	}
	if err := l.RemoveReplica(ctx(t), other.replica); !errors.Is(err, ErrNoQuorum) {
		t.Errorf("remove one of two that are left: %v", err)
	}
	f.must(l.RemoveReplica(ctx(t), away))
	if got := len(f.leader().Members()); got != 2 {
		t.Errorf("%d members", got)
	}
}

// A replica that stops hands the leadership over: nobody waits for its silence.
func TestAStoppingLeaderHandsOver(t *testing.T) {
	quickly(t, 4*time.Second, "a write after the leader's end (an election by silence takes 5 to 10 s)", func() time.Duration {
		f := newFleet(t, 3, func(c *NodeConfig) { c.PeerHeartbeat = 5 * time.Second })
		f.open(f.rigs[0])
		f.rigs[0].startShard(1)
		f.must(f.rigs[0].shards[1].WaitForLeadership(ctx(t)))
		for _, r := range f.rigs[1:] {
			f.open(r)
			f.join(r)
		}
		f.add("a")
		f.agree()
		begun := time.Now()
		f.close(f.rigs[0])
		if got := f.add("a"); got != 2 {
			t.Errorf("a = %d", got)
		}
		return time.Since(begun)
	})
}

// Who is handed the leadership may never have called the node that stops, and calls it for its
// vote. Where nobody is let in any more, the stop waits until a heartbeat tells of the new term.
func TestAStoppingLeaderHearsOfTheNext(t *testing.T) {
	quickly(t, 10*time.Second, "the stop of an idle leader (heartbeats take 15 s and more)", func() time.Duration {
		f := newFleet(t, 3, patient).form()
		f.add("a")
		f.agree()
		time.Sleep(300 * time.Millisecond) // all is told: what is sent later would bring the news too
		begun := time.Now()
		f.rigs[0].close()
		took := time.Since(begun)
		f.disband()
		return took
	})
}

// A follower that comes back is sent entries at once. Raft would wait longer after each
// attempt while it was away, and writes would stop if the other follower went.
func TestAFollowerThatComesBackIsServedAtOnce(t *testing.T) {
	f := newFleet(t, 3, nil).form()
	quickly(t, 1500*time.Millisecond, "catching up", func() time.Duration {
		f.add("a")
		f.isolate(true, 3)
		for range 27 { // 2.7 s: by then Raft would wait for 2.5 s more
			f.add("a")
			time.Sleep(100 * time.Millisecond)
		}
		f.isolate(false, 3)
		begun := time.Now()
		f.agree()
		return time.Since(begun)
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
	f := newFleet(t, 3, func(c *NodeConfig) { c.State = viewCounter{c.State, copies} }).form()
	f.add("a")
	f.agree()
	f.isolate(true, 3)
	i, to := f.leader().instance.Load(), f.rigs[2].shards[1].replica
	meta, out, err := snapshotsOf(f.leader().fsm).Open(snapshotID)
	f.must(err)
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
	f.isolate(false, 3)
	if err := <-done; err != nil && !errors.Is(err, errTransfer) { // it has the state by its log
		t.Error(err)
	}
	if n := len(copies); n > 1 {
		t.Errorf("copied %d times", n)
	}
	f.must(out.Close())
}

// Connections that say nothing, or come in masses, are bounded and end with the node.
func TestConnectionsAreBounded(t *testing.T) {
	f := newFleet(t, 2, nil).form()
	f.add("a")
	r := f.rigs[1]
	var refused atomic.Int64
	for range maxGreetings + 20 {
		_, b := newPipe(t)
		go func() { r.node.Accept(b); refused.Add(1) }()
	}
	eventually(t, "those beyond the bound are refused", func() bool { return refused.Load() >= 20 })
	if n := refused.Load(); n > 20 {
		t.Errorf("%d of %d refused, before any greeting can have timed out", n, maxGreetings+20)
	}
	f.close(r) // and with it all of them, or goleak tells
}

func newPipe(t *testing.T) (a, b net.Conn) {
	t.Helper()
	x, y := net.Pipe()
	t.Cleanup(func() { x.Close(); y.Close() })
	return x, y
}

// learnerOfState has a replica join the one on the first node, by its state: its log is empty.
func (f *fleet) learnerOfState(r *rig) *Shard {
	f.t.Helper()
	for range 20 {
		f.add("a")
	}
	f.open(r)
	id, err := r.node.NewReplica(1)
	f.must(err)
	f.startJoined(r)
	f.isolate(true, 2)
	l := f.leader()
	f.must(l.AddLearner(ctx(f.t), id))
	eventually(f.t, "all is applied", func() bool { _, last := l.log.bounds(); return l.fsm.reached.Load() == last })
	f.must(f.rigs[0].node.Truncate(true)) // but for the last entry
	f.isolate(false, 2)
	eventually(f.t, "the learner has the state", func() bool { return r.shards[1].Status().SnapshotsInstalled == 1 })
	if first, _ := r.shards[1].log.bounds(); first != 0 {
		f.t.Fatalf("its log begins at %d: the test is wrong", first)
	}
	return r.shards[1]
}

// A learner is sent the state of a shard to which nothing is written any more: no entry
// follows, so its log is empty. It is up to date, is promoted, and counts as one that
// answers.
func TestALearnerWithAnEmptyLogIsPromoted(t *testing.T) {
	f := newFleet(t, 2, oneEntry)
	f.open(f.rigs[0])
	f.rigs[0].startShard(1)
	r := f.rigs[1]
	id := f.learnerOfState(r).replica
	l := f.leader()
	for _, m := range l.Progress(ctx(t)) {
		if m.LastIndex != l.fsm.reached.Load() {
			t.Errorf("%s has entries up to %d of %d", m.Replica, m.LastIndex, l.fsm.reached.Load())
		}
	}
	f.lead("promote it", func(l *Shard) error { return l.Promote(ctx(t), id) })
	f.add("a")
	f.agree()
}

// The answer to the first entries behind a state that was sent is lost, and they are sent
// again: the entry before them is in no log here, but in the state. That may have gone on by then.
func TestEntriesBehindAnInstalledStateAreTakenTwice(t *testing.T) {
	f := newFleet(t, 2, oneEntry)
	f.open(f.rigs[0])
	f.rigs[0].startShard(1)
	r := f.rigs[1]
	s := f.learnerOfState(r)
	f.close(f.rigs[0])
	at, term := s.fsm.cut.Load(), s.raft().CurrentTerm()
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
	eventually(t, "the entry is applied", func() bool { return s.fsm.cut.Load().index > at.index })
	send(at.index + 1)
	if got := r.machines[1].get("b"); got != 1 {
		t.Errorf("applied %d times", got)
	}
}

// A learner of a group of one, whose rows have the longest keys there are in practice, is
// sent them and promoted.
func TestALearnerOfOneVoterIsSentLargeKeys(t *testing.T) {
	f := newFleet(t, 2, oneEntry)
	f.open(f.rigs[0])
	f.rigs[0].startShard(1)
	l, long := f.leader(), strings.Repeat("k", 1992)
	for i := range 1000 {
		_, err := l.Propose(ctx(t), fmt.Appendf(nil, "%s%08d", long, i))
		f.must(err)
	}
	f.must(f.rigs[0].node.Truncate(true))
	r := f.rigs[1]
	f.open(r)
	begun := time.Now()
	f.join(r)
	f.agree()
	if got := r.shards[1].Status().SnapshotsInstalled; got != 1 {
		t.Errorf("%d states installed", got)
	}
	t.Logf("promoted and equal after %v", time.Since(begun))
}

// A follower has an entry of a leader that was deposed, and a later leader tells it by a
// message without entries how much is committed by now: it does not take its own entry for
// that. Raft fixes what it sends before it reads what is committed, so such messages come.
func TestWhatAMessageDoesNotProveIsNotCommitted(t *testing.T) {
	f := newFleet(t, 2, nil).form()
	f.add("a")
	f.agree()
	f.isolate(true, 1)
	r := f.rigs[1]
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
	eventually(t, "an entry behind the last", func() bool { return m.get("lost")+m.get("b") > 0 })
	if m.get("lost") != 0 {
		t.Error("what was never committed is applied")
	}
}

// afterSending is called by a leader that has sent an entry out, before it does anything else: Raft
// measures then how long that took.
type afterSending struct {
	metrics.BlackholeSink
	do func()
}

func (s *afterSending) AddSampleWithLabels(key []string, _ float32, _ []metrics.Label) {
	if slices.Equal(key, []string{"raft", "leader", "dispatchLog"}) {
		s.do()
	}
}

// observeRaft sets the sink of Raft's own measures for the time of a test.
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

// formWithLearner forms a group of all nodes, of which the last is a learner that has all.
func (f *fleet) formWithLearner() (learner string) {
	f.t.Helper()
	f.open(f.rigs[0])
	f.rigs[0].startShard(1)
	last := len(f.rigs) - 1
	for _, r := range f.rigs[1:last] {
		f.open(r)
		f.join(r)
	}
	joins := f.rigs[last]
	f.open(joins)
	id, err := joins.node.NewReplica(1)
	f.must(err)
	f.startJoined(joins)
	f.lead("add a learner", func(l *Shard) error { return l.AddLearner(ctx(f.t), id) })
	eventually(f.t, "all follow", func() bool {
		return !slices.ContainsFunc(f.rigs, func(r *rig) bool { return r.shards[1].lastEntry() != f.rigs[0].shards[1].lastEntry() })
	})
	return id
}

// A learner answers the entry that makes it a voter before the leader counts it as one, and before
// another voter does. The third is lost, so its answer is needed; and nothing else may ever be
// written to the shard, which a learner could answer again.
func TestALearnerThatAnswersItsPromotionFirstCounts(t *testing.T) {
	slow, release := &faulty{prefix: []byte{logEntries}}, make(chan struct{})
	f := newFleet(t, 4, func(c *NodeConfig) {
		calm(c)
		if c.NodeID == "n2" {
			slow.Store, c.Log = c.Log, slow
		}
	})
	id := f.formWithLearner()
	l, lost, joins := f.leader(), f.rigs[2], f.rigs[3]
	last := l.lastEntry()
	f.isolate(true, 3)

	slow.set(func(h *faulty) { h.setWait = release })
	var once sync.Once
	observeRaft(t, &afterSending{do: func() {
		once.Do(func() {
			eventually(t, "the learner has the entry", func() bool { return joins.shards[1].lastEntry() > last })
			time.Sleep(50 * time.Millisecond) // its answer is on its way
			time.AfterFunc(50*time.Millisecond, func() { close(release) })
		})
	}})
	within, cancel := context.WithTimeout(ctx(t), 20*time.Second)
	defer cancel()
	if err := l.Promote(within, id); err != nil {
		t.Errorf("promote the fourth: %v", err)
	}
	if err := l.RemoveReplica(within, lost.shards[1].replica); err != nil {
		t.Errorf("remove the lost one: %v", err)
	}
}

// A voter is away while one of the others is replaced. It is back when the leader is lost, and does not know
// the new voter, who alone has all entries. The two are a majority.
func TestAVoterThatMissedAPromotionVotesForTheNewOne(t *testing.T) {
	f := newFleet(t, 4, nil)
	id := f.formWithLearner()
	f.first()
	f.isolate(true, 2)
	f.lead("promote the fourth", func(l *Shard) error { return l.Promote(ctx(t), id) })
	third := f.rigs[2].shards[1].replica
	f.lead("remove the third", func(l *Shard) error { return l.RemoveReplica(ctx(t), third) })
	f.close(f.rigs[2])
	want := f.add("a")
	eventually(t, "the fourth has all", func() bool { return f.rigs[3].machines[1].get("a") == want })
	f.isolate(true, 1)
	f.setCut(false, 2, 4)
	f.setCut(false, 4, 2)
	eventually(t, "the fourth leads", func() bool {
		c, cancel := context.WithTimeout(ctx(t), time.Second)
		defer cancel()
		return f.rigs[3].shards[1].ReadIndex(c) == nil
	})
	if got := f.rigs[3].machines[1].get("a"); got != want {
		t.Errorf("a = %d, want %d", got, want)
	}
}

// Raft takes no more answers after a refusal, and may go on to send. It does not wait for ever.
func TestAPipelineWithoutAReaderEnds(t *testing.T) {
	f := newFleet(t, 2, calm).form()
	f.first()
	to := f.rigs[1].shards[1].replica
	pipe, err := f.rigs[0].shards[1].instance.Load().transport.AppendEntriesPipeline(raft.ServerID(to), raft.ServerAddress(to))
	f.must(err)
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

// A leader is closed while its log hangs. It gives up when it has failed, and does not keep the others
// from electing.
func TestALeaderThatIsClosedWhileItsLogHangsGoes(t *testing.T) {
	hang, release := &faulty{prefix: []byte{logEntries}}, make(chan struct{})
	f := newFleet(t, 3, func(c *NodeConfig) {
		calm(c)
		c.Limits.StoreTimeout = 2 * time.Second
		if c.NodeID == "n1" {
			hang.Store, c.Log = c.Log, hang
		}
	}).form()
	f.first()
	hang.set(func(h *faulty) { h.setWait = release })
	s := f.rigs[0].shards[1]
	_, err := s.ProposeAsync([]byte("a"), Client)
	f.must(err)
	eventually(t, "the log hangs", func() bool { return s.works.log.began.Load() != 0 })
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		_ = s.Close()
	}()
	eventually(t, "another leads", func() bool {
		return f.rigs[1].shards[1].proposer.openTerm.Load()+f.rigs[2].shards[1].proposer.openTerm.Load() != 0
	})
	select {
	case <-closed:
	case <-time.After(time.Minute):
		t.Error("the end of the leader does not end")
	}
	hang.set(func(h *faulty) { h.setWait = nil })
	close(release)
	eventually(t, "the store call has returned", func() bool { return s.works.log.began.Load() == 0 })
	f.rigs[0].shards[1] = nil
	f.write("b")
}

// A peer vanishes as it is handed the leadership. Raft takes no writes until the message has returned, so that
// does not wait for the way there.
func TestAVanishedPeerIsNotWaitedForAtAHandover(t *testing.T) {
	var vanished atomic.Bool
	release := make(chan struct{})
	f := newFleet(t, 2, func(c *NodeConfig) {
		calm(c)
		dial := c.Dial
		c.Dial = func(ctx context.Context, to string) (net.Conn, error) {
			if vanished.Load() {
				<-release
			}
			return dial(ctx, to)
		}
	}).form()
	f.first()
	to, transport := f.rigs[1].shards[1].replica, f.rigs[0].shards[1].instance.Load().transport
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
