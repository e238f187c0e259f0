package override

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	metrics "github.com/hashicorp/go-metrics/compat"
	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv/background"
	"github.com/lianadb/liana/kv/shard/internal/diskmon"
	"github.com/lianadb/liana/kv/shard/internal/snapshot"
	"github.com/lianadb/liana/kv/shard/internal/transport"
)

// Each override listed in the package comment has a test in this file.

func TestLibraryVersionIsPinned(t *testing.T) {
	mod, err := os.ReadFile("../../../../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	const want = "github.com/hashicorp/raft v1.7.3"
	got := regexp.MustCompile(`github\.com/hashicorp/raft .*`).FindAllString(string(mod), -1)
	if !slices.Equal(got, []string{want}) {
		t.Errorf("go.mod has %q, want only %q; review every override before changing the version", got, want)
	}
}

func TestCommitIndex(t *testing.T) {
	compare(t, "commit index", 2, 1, func(f *fixture) uint64 {
		f.start()
		f.b.append(appendArgs{term: 1, prevIndex: 1, prevTerm: 1, entries: 1})
		// The next leader has committed a different entry 2.
		f.c.append(appendArgs{term: 2, prevIndex: 1, prevTerm: 1, commit: 2})
		return f.lib.CommitIndex()
	})
}

func TestVerifyLeader(t *testing.T) {
	compare(t, "leadership confirmed by a learner alone", true, false, func(f *fixture) bool {
		f.startAsLeader()
		check := func() error { return f.r.CheckLeadership(f.lib.CurrentTerm()) }
		if f.unmodified {
			check = func() error { return f.lib.VerifyLeader().Error() }
		}
		f.must(check())
		synctest.Wait()
		f.b.down.Store(true)
		f.c.down.Store(true)
		return check() == nil
	})
}

func TestHeartbeatTerm(t *testing.T) {
	compare(t, "term after voting in term 3", 2, 3, func(f *fixture) uint64 {
		f.stable.beforeSet = func(term uint64) error {
			if term == 2 {
				time.Sleep(100 * time.Millisecond)
			}
			return nil
		}
		f.start()
		if f.unmodified {
			go f.b.append(appendArgs{term: 2})
		} else {
			go f.r.HandleHeartbeat(transport.Heartbeat{Term: 2, Leader: idB}, time.Time{},
				make(chan transport.HeartbeatResult, 1))
		}
		synctest.Wait()
		if !f.c.vote(3, 1) {
			f.t.Fatal("the vote was denied")
		}
		time.Sleep(200 * time.Millisecond)
		return f.lib.CurrentTerm()
	})
}

func TestInitialTerm(t *testing.T) {
	compare(t, "term after starting from a snapshot of term 5", 0, 5, func(f *fixture) uint64 {
		f.setSnapshot(10, 5)
		f.start()
		return f.lib.CurrentTerm()
	})
}

func TestLogReplay(t *testing.T) {
	compare(t, "data sent to an empty replica after a split", "log", "snapshot", func(f *fixture) string {
		var first atomic.Value
		f.d.onRequest(func(req any) any {
			switch req := req.(type) {
			case *raft.InstallSnapshotRequest:
				first.CompareAndSwap(nil, "snapshot")
			case *raft.AppendEntriesRequest:
				if req.PrevLogEntry > 0 && first.Load() == nil {
					return &raft.AppendEntriesResponse{Term: req.Term}
				}
				if len(req.Entries) > 0 {
					first.CompareAndSwap(nil, "log")
				}
			}
			return nil
		})
		f.setSnapshot(1, 1)
		f.start()
		f.a.state.split.Store(true)
		f.elect()
		return fmt.Sprint(first.Load())
	})
}

func TestFailedAppend(t *testing.T) {
	compare(t, "acknowledged an entry that is not in the log", true, false, func(f *fixture) bool {
		f.start()
		f.b.append(appendArgs{term: 1, prevIndex: 1, prevTerm: 1, entries: 2})
		f.store.failing.Store(true)
		f.c.append(appendArgs{term: 2, prevIndex: 1, prevTerm: 1, entries: 1}) // This deletes entries 2 and 3.
		if _, last := f.log.Bounds(); last != 1 {
			f.t.Fatalf("last index = %d, want 1", last)
		}
		return f.b.append(appendArgs{term: 3, prevIndex: 3, prevTerm: 1})
	})
}

func TestStorePanic(t *testing.T) {
	type outcome struct{ panicked, replicaFailed bool }
	compare(t, "outcome", outcome{panicked: true}, outcome{replicaFailed: true}, func(f *fixture) outcome {
		f.start()
		f.stable.beforeSet = func(uint64) error { return errDisk }
		// The heartbeat handler runs library code on a goroutine on which the test can recover.
		var panicked atomic.Bool
		go func() {
			defer func() { panicked.Store(recover() != nil) }()
			f.heartbeatHandler(raft.RPC{
				Command: appendArgs{term: 2}.request(idB), RespChan: make(chan raft.RPCResponse, 1),
			})
		}()
		synctest.Wait()
		return outcome{panicked.Load(), errors.Is(f.a.state.Fault(), errDisk)}
	})
}

func TestResentAppend(t *testing.T) {
	compare(t, "success of both attempts", [2]bool{true, false}, [2]bool{true, true}, func(f *fixture) [2]bool {
		f.setSnapshot(10, 1)
		f.start()
		args := appendArgs{term: 1, prevIndex: 10, prevTerm: 1, entries: 1}
		return [2]bool{f.b.append(args), f.b.append(args)}
	})
}

func TestCommittedEntries(t *testing.T) {
	known := []snapshot.TermStart{{Term: 2, Index: 2, Previous: 1, Checksum: 1}}
	for name, c := range map[string]struct {
		entry raft.Log
		terms []snapshot.TermStart
	}{
		"later term":  {entry: raft.Log{Index: 2, Term: 3, Type: raft.LogNoop}},
		"reused term": {entry: raft.Log{Index: 2, Term: 2, Data: []byte("other")}, terms: known},
	} {
		t.Run(name, func(t *testing.T) {
			compare(t, "accepted another entry", true, false, func(f *fixture) bool {
				f.start()
				if !f.b.append(appendArgs{term: 2, prevIndex: 1, prevTerm: 1, entries: 4}) {
					f.t.Fatal("setup failed")
				}
				f.a.state.written.Store(&snapshot.Applied{Index: 5, Term: 2, Terms: c.terms})

				req := appendArgs{term: c.entry.Term, prevIndex: 1, prevTerm: 1}.request(f.c.id)
				req.Entries = []*raft.Log{&c.entry}
				var resp raft.AppendEntriesResponse
				return f.c.AppendEntries(idA, idA, req, &resp) == nil && resp.Success
			})
		})
	}
}

func TestDivergentLog(t *testing.T) {
	compare(t, "accepted the entry after the snapshot", false, true, func(f *fixture) bool {
		f.start()
		if !f.b.append(appendArgs{term: 1, prevIndex: 1, prevTerm: 1, entries: 9}) || !f.c.install(5, 2, 0) {
			f.t.Fatal("setup failed")
		}
		f.setSnapshot(5, 2) // This deletes the divergent log, but Raft caches its last index.
		if !f.unmodified {
			f.r.Retire()
			f.r.Close()
			f.start()
		}
		return f.c.append(appendArgs{term: 2, prevIndex: 5, prevTerm: 2, entries: 1})
	})
}

func TestUnknownCandidate(t *testing.T) {
	compare(t, "pre-vote and vote", [2]bool{false, false}, [2]bool{true, true}, func(f *fixture) [2]bool {
		f.start()
		if f.d.preVote(2, 1) || f.d.vote(2, 1) {
			f.t.Error("a non-voter without a newer log received a vote")
		}
		// D now claims a newer log, which could contain its promotion.
		return [2]bool{f.d.preVote(3, 2), f.d.vote(3, 2)}
	})
}

// slowDispatch is a metrics sink that delays the leader's main goroutine after it dispatches an
// entry.
type slowDispatch struct{ metrics.BlackholeSink }

func (*slowDispatch) AddSampleWithLabels(key []string, _ float32, _ []metrics.Label) {
	if slices.Equal(key, []string{"raft", "leader", "dispatchLog"}) {
		time.Sleep(10 * time.Millisecond)
	}
}

func TestPromotion(t *testing.T) {
	setSink := func(sink metrics.MetricSink) {
		if _, err := metrics.NewGlobal(&metrics.Config{FilterDefault: true}, sink); err != nil {
			t.Fatal(err)
		}
	}
	setSink(&slowDispatch{})
	defer setSink(&metrics.BlackholeSink{})
	compare(t, "promotion committed", false, true, func(f *fixture) bool {
		f.startAsLeader()
		// Learner d acknowledges its promotion before the leader counts it as a voter. b is slower, and c is down.
		f.b.onAppend(func(*raft.AppendEntriesRequest) { time.Sleep(20 * time.Millisecond) })
		f.c.down.Store(true)
		before := f.lib.CommitIndex()
		if f.unmodified {
			f.lib.AddVoter(idD, idD, 0, 0)
		} else {
			f.r.Promote(idD, 0)
		}
		time.Sleep(3 * testTimeout)
		return f.lib.CommitIndex() > before
	})
}

func TestAppendSize(t *testing.T) {
	compare(t, "large entries in one request", 2, 1, func(f *fixture) int {
		for index := uint64(2); index <= 3; index++ {
			f.must(f.log.StoreLog(&raft.Log{Index: index, Term: 1, Data: make([]byte, maxAppendBytes/2+1)}))
		}
		var sent atomic.Int64
		f.b.onRequest(func(req any) any {
			if req, ok := req.(*raft.AppendEntriesRequest); ok && len(req.Entries) > 0 && sent.Load() == 0 {
				if req.PrevLogEntry > 1 {
					return &raft.AppendEntriesResponse{Term: req.Term, LastLog: 1}
				}
				sent.Store(int64(min(len(req.Entries), 2)))
			}
			return nil
		})
		f.startAsLeader()
		return int(sent.Load())
	})
}

func TestUnreadPipeline(t *testing.T) {
	compare(t, "send returned", false, true, func(f *fixture) bool {
		f.start()
		pipe, err := f.transport.AppendEntriesPipeline(idB, idB)
		f.must(err)
		defer pipe.Close()
		return returnsWithin(time.Minute, func() {
			for err == nil {
				_, err = pipe.AppendEntries(appendArgs{term: 1, entries: 1}.request(idA),
					new(raft.AppendEntriesResponse))
			}
			if !errors.Is(err, raft.ErrPipelineShutdown) {
				f.t.Errorf("AppendEntries = %v, want ErrPipelineShutdown", err)
			}
		})
	})
}

func TestRepeatedTransfer(t *testing.T) {
	compare(t, "write after two failed transfers", raft.ErrLeadershipTransferInProgress, nil, func(f *fixture) error {
		f.startAsLeader()
		f.b.blackhole.Store(true)
		f.b.down.Store(true)
		f.must(f.write())
		time.Sleep(testTimeout) // The replication goroutine is now stuck in a dial.
		for range 2 {
			if f.unmodified {
				_ = f.lib.LeadershipTransferToServer(idB, idB).Error()
			} else if f.r.CanTransferTo(idB) {
				_ = f.r.TransferTo(idB).Error()
			}
			synctest.Wait()
		}
		err := f.write()
		f.b.blackhole.Store(false)
		f.b.down.Store(false)
		time.Sleep(transport.Timeout)
		if !f.unmodified && !f.r.CanTransferTo(idB) {
			f.t.Error("CanTransferTo = false after replication resumed")
		}
		return err
	})
}

func TestSlowSnapshot(t *testing.T) {
	compare(t, "responded to a pre-vote during the transfer", false, true, func(f *fixture) bool {
		f.start()
		send := func() { f.b.install(5, 2, 4*time.Second) }
		if !f.unmodified {
			f.b.state.written.Store(&snapshot.Applied{Index: 5, Term: 2})
			out, err := f.b.state.OpenSnapshot()
			f.must(err)
			conn, err := f.b.conns.Dial(f.t.Context(), idA, transport.ForSnapshot)
			f.must(err)
			// The throttle delays each of the two blocks by 2 s.
			send = func() { _, _ = out.Send(conn, 2, snapshot.NewThrottle(background.Policy{Limit: 1})) }
		}
		if returnsWithin(3*time.Second, send) {
			f.t.Fatal("the transfer ended early")
		}
		return returnsWithin(testTimeout/2, func() { f.c.preVote(3, 9) })
	})
}

func TestStalledSnapshot(t *testing.T) {
	compare(t, "responded to a pre-vote after the sender stalled", false, true, func(f *fixture) bool {
		f.start()
		go f.b.install(5, 2, 3*snapshot.StallTimeout)
		time.Sleep(2 * snapshot.StallTimeout)
		return returnsWithin(testTimeout, func() { f.c.preVote(3, 9) })
	})
}

func TestStalledLeader(t *testing.T) {
	type outcome struct{ heardDuringStall, heardAfterStall bool }
	compare(t, "outcome", outcome{true, true}, outcome{false, true}, func(f *fixture) outcome {
		f.disk = diskmon.New(4 * testTimeout)
		f.startAsLeader()
		var appends atomic.Int64
		f.b.onAppend(func(*raft.AppendEntriesRequest) { appends.Add(1) })
		hearsLeader := func() bool {
			before := appends.Load() + f.b.heartbeats.Load()
			time.Sleep(5 * testTimeout)
			return appends.Load()+f.b.heartbeats.Load() > before
		}

		f.store.delay.Store(int64(12 * testTimeout))
		f.lib.Apply([]byte("x"), 0)
		time.Sleep(5 * testTimeout)
		f.store.delay.Store(0)
		during := hearsLeader()

		time.Sleep(5 * testTimeout) // The leader may step down and be elected again.
		return outcome{during, hearsLeader()}
	})
}

func TestForgetLeader(t *testing.T) {
	compare(t, "pre-vote granted after the leader's node went down", false, true, func(f *fixture) bool {
		f.start()
		f.b.append(appendArgs{term: 1, prevIndex: 1, prevTerm: 1})
		f.b.Close()
		if !f.unmodified {
			f.r.NodeDown("b")
		}
		time.Sleep(testTimeout * 9 / 10)
		return f.c.preVote(2, 1)
	})
}

func TestCampaign(t *testing.T) {
	compare(t, "role before the first timeout", raft.Follower, raft.Leader, func(f *fixture) raft.RaftState {
		f.grantVotes.Store(true)
		f.start()
		if !f.unmodified {
			go f.r.Campaign(f.t.Context())
		}
		time.Sleep(testTimeout * 9 / 10)
		return f.lib.State()
	})
}

func TestReplicationBackoff(t *testing.T) {
	compare(t, "entry sent within 2 s of reconnecting", false, true, func(f *fixture) bool {
		f.startAsLeader()
		var entries atomic.Int64
		f.b.onAppend(func(req *raft.AppendEntriesRequest) { entries.Add(int64(len(req.Entries))) })
		f.b.down.Store(true)
		f.must(f.write())
		time.Sleep(12 * time.Second) // The library retries after about 11 s and then after 21 s.
		f.b.down.Store(false)
		time.Sleep(2 * time.Second)
		return entries.Load() > 0
	})
}

func TestPendingTimeoutNow(t *testing.T) {
	compare(t, "write 2 s after the transfer started", raft.ErrLeadershipTransferInProgress, nil,
		func(f *fixture) error {
			f.startAsLeader()
			f.b.onRequest(func(req any) any {
				if _, ok := req.(*raft.TimeoutNowRequest); ok {
					<-f.t.Context().Done()
				}
				return nil
			})
			f.lib.LeadershipTransferToServer(idB, idB)
			time.Sleep(2 * time.Second)
			return f.write()
		})
}

// idleRate describes how many heartbeats or other appends an idle leader sends to one follower as
// separate RPCs: "none", or "many" for at least the given number per second.
func idleRate(f *fixture, heartbeats bool, many int64) string {
	const seconds = 5
	f.startAsLeader()
	var count atomic.Int64
	f.b.onAppend(func(req *raft.AppendEntriesRequest) {
		if isHeartbeat(req) == heartbeats {
			count.Add(1)
		}
	})
	time.Sleep(seconds * time.Second)
	switch n := count.Load(); {
	case n == 0 && f.lib.State() == raft.Leader:
		return "none"
	case n >= many*seconds:
		return "many"
	default:
		return fmt.Sprintf("%d as %v", n, f.lib.State())
	}
}

func TestIdleHeartbeats(t *testing.T) {
	compare(t, "heartbeat RPCs", "many", "none", func(f *fixture) string { return idleRate(f, true, 5) })
}

func TestIdleAppends(t *testing.T) {
	compare(t, "empty appends", "many", "none", func(f *fixture) string { return idleRate(f, false, 20) })
}

// A transfer repeats empty appends until its target has caught up. Skipping them must not cause a busy wait, which
// would stop the fake clock.
func TestTransferBusyWait(t *testing.T) {
	run(t, func(f *fixture) {
		f.startAsLeader()
		f.must(f.write())
		time.Sleep(testTimeout) // Replication now uses a pipeline.
		f.b.onAppend(func(*raft.AppendEntriesRequest) { time.Sleep(testTimeout / 4) })
		f.must(f.write())
		if !returnsWithin(3*testTimeout, func() { _ = f.r.TransferTo(idB).Error() }) {
			f.t.Error("the transfer did not end")
		}
	})
}

// Another follower has committed the last entry, so the group is idle although the target has not acknowledged it.
func TestTransferToSlowFollowerOfIdleGroup(t *testing.T) {
	run(t, func(f *fixture) {
		f.startAsLeader()
		f.must(f.write())
		time.Sleep(testTimeout) // Replication now uses a pipeline.

		var toldToCampaign atomic.Bool
		f.b.onRequest(func(req any) any {
			switch req := req.(type) {
			case *raft.AppendEntriesRequest:
				if len(req.Entries) > 0 {
					time.Sleep(testTimeout * 3 / 4)
				}
			case *raft.TimeoutNowRequest:
				toldToCampaign.Store(true)
			}
			return nil
		})
		f.must(f.write())
		time.Sleep(testTimeout * 2 / 3)

		_ = f.r.TransferTo(idB).Error() // The fake follower never campaigns.
		if !toldToCampaign.Load() {
			f.t.Error("the transfer timed out before the leader noticed that the follower had caught up")
		}
	})
}

func TestLearnerBatches(t *testing.T) {
	const writes = 200
	compare(t, "a learner gets few appends", false, true, func(f *fixture) bool {
		f.startAsLeader()
		var appends, last atomic.Uint64
		last.Store(f.lib.LastIndex())
		f.d.onAppend(func(req *raft.AppendEntriesRequest) {
			appends.Add(1)
			for _, e := range req.Entries {
				if want := last.Add(1); e.Index != want {
					f.t.Errorf("got entry %d, want %d", e.Index, want)
				}
			}
		})
		for range writes {
			f.must(f.write())
			time.Sleep(pausePerLearner / 10)
		}
		time.Sleep(pausePerLearner)
		if last.Load() != f.lib.LastIndex() {
			f.t.Errorf("the learner's log ends at %d, want %d", last.Load(), f.lib.LastIndex())
		}
		return appends.Load() < writes/5
	})
}

func TestBusyLeaderSendsLargerBatches(t *testing.T) {
	const writes = 100
	compare(t, "a learner gets few appends", false, true, func(f *fixture) bool {
		f.interval = busyAppends * maxBusyPause
		f.startAsLeader()
		var appends atomic.Uint64
		f.d.onAppend(func(*raft.AppendEntriesRequest) { appends.Add(1) })
		for range writes {
			f.must(f.write())
			time.Sleep(maxBusyPause / 10)
		}
		return appends.Load() < writes/5
	})
}

func TestLearnerHearsOfLoneCommit(t *testing.T) {
	compare(t, "a learner can apply the entry at once", false, true, func(f *fixture) bool {
		f.startAsLeader()
		for _, voter := range []*peer{f.b, f.c} {
			voter.onAppend(func(*raft.AppendEntriesRequest) { time.Sleep(time.Millisecond) })
		}
		var commit atomic.Uint64
		f.d.onAppend(func(req *raft.AppendEntriesRequest) { commit.Store(req.LeaderCommitIndex) })
		f.must(f.write())
		time.Sleep(time.Microsecond)
		return commit.Load() == f.lib.LastIndex()
	})
}
