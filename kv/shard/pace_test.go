package shard

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// countedPipeline counts what is sent on it.
type countedPipeline struct {
	raft.AppendPipeline
	sent int
}

func (c *countedPipeline) AppendEntries(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	c.sent++
	return nil, nil
}

// blocks reports whether do rests, and how it ends then. It is called in a bubble of synctest.
func blocks(do func()) (bool, chan struct{}) {
	done := make(chan struct{})
	go func() { defer close(done); do() }()
	synctest.Wait()
	select {
	case <-done:
		return false, done
	default:
		return true, done
	}
}

func TestWhoSendsRestsOnlyWhereThereIsNothingToTell(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, c := range map[string]struct {
			args         raft.AppendEntriesRequest
			last, heard  uint64
			rests, sends bool
			lacks        bool // the peer says so
		}{
			"nothing":                {raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 9, LeaderCommitIndex: 9}, 9, 2, true, false, false},
			"it has forgotten":       {raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 9, LeaderCommitIndex: 9}, 9, 2, false, true, true},
			"a commit":               {raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 10, LeaderCommitIndex: 10}, 10, 2, false, true, false},
			"an entry":               {raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 9, LeaderCommitIndex: 9, Entries: []*raft.Log{{Index: 10}}}, 10, 2, false, true, false},
			"a later term":           {raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 9, LeaderCommitIndex: 9}, 9, 3, false, true, false},
			"the log has grown":      {raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 9, LeaderCommitIndex: 9}, 10, 2, false, false, false},
			"a commit is still due":  {raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 10, LeaderCommitIndex: 9}, 10, 2, false, false, false},
			"entries it has not yet": {raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 8, LeaderCommitIndex: 9}, 9, 2, false, false, false},
		} {
			p := &peerTransport{pacer: &pacer{rest: time.Minute, last: func() uint64 { return c.last }, stop: make(chan struct{})}}
			p.heard.Store(c.heard)
			pipe := &countedPipeline{}
			b := &boundPipeline{AppendPipeline: pipe, told: 9, heard: &p.heard, to: &follower{}, pacer: p.pacer}
			b.to.lacking.Store(c.lacks)
			got, done := blocks(func() { _, _ = b.AppendEntries(&c.args, nil) })
			if got {
				p.pacer.ring() // the log grows
				<-done
			}
			if got != c.rests || (pipe.sent == 1) != c.sends {
				t.Errorf("%s: rested %v, sent %d", name, got, pipe.sent)
			}
		}
	})
}

func TestARestEndsWithTheTransport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stop := make(chan struct{})
		p := &pacer{rest: time.Minute, stop: stop}
		got, done := blocks(func() { p.pause(func() bool { return true }) })
		if !got {
			t.Error("no rest")
		}
		close(stop)
		<-done
	})
}

// An idle leader that was deposed learns of it by a message that it would keep back.
func TestALaterTermEndsARest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &peerTransport{pacer: &pacer{rest: time.Minute, last: func() uint64 { return 9 }, stop: make(chan struct{})}}
		pipe := &countedPipeline{}
		b := &boundPipeline{AppendPipeline: pipe, told: 9, heard: &p.heard, to: &follower{}, pacer: p.pacer}
		got, done := blocks(func() {
			_, _ = b.AppendEntries(&raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 9, LeaderCommitIndex: 9}, nil)
		})
		p.heard.Store(3)
		p.pacer.ring()
		<-done
		if !got || pipe.sent != 1 {
			t.Errorf("rested %v, sent %d", got, pipe.sent)
		}
	})
}

func TestQuiescedGroupReplicatesImmediately(t *testing.T) {
	tc := newCluster(t, 3, func(c *NodeConfig) { c.PeerHeartbeat = 2 * time.Second }).bootstrap()
	tc.add("a")
	tc.waitForConvergence()
	quickly(t, time.Second, "a write to a quiesced group", func() time.Duration {
		time.Sleep(100 * time.Millisecond)
		start := time.Now()
		tc.add("a")
		tc.waitForConvergence() // The followers must also learn the commit index.
		return time.Since(start)
	})
}
