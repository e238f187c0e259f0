package override

import (
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/proto/clocktest"
)

type countingPipeline struct {
	raft.AppendPipeline
	sent int
}

func (c *countingPipeline) AppendEntries(
	*raft.AppendEntriesRequest, *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	c.sent++
	return nil, nil
}

// newTestPipeline returns a pipeline that has sent commit index 9.
func newTestPipeline(lastIndex uint64) (*pipeline, *countingPipeline) {
	inner, q := &countingPipeline{}, &quiescer{logBounds: func() (_, _ uint64) { return 1, lastIndex }}
	batcher := learnerBatcher{transport: new(raftTransport)}
	return &pipeline{AppendPipeline: inner, follower: &follower{}, quiescer: q, batcher: batcher, sentCommit: 9}, inner
}

// blocks starts call and reports whether it blocks. It must run in a synctest bubble.
func blocks(call func()) (blocked bool, done chan struct{}) {
	done = make(chan struct{})
	go func() { defer close(done); call() }()
	synctest.Wait()
	select {
	case <-done:
		return false, done
	default:
		return true, done
	}
}

func TestPipelineParksOnlyWhenIdle(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		for name, c := range map[string]struct {
			prev, entries, commit, last, peerTerm uint64
			behind, parks, sends                  bool
		}{
			"idle":               {prev: 9, commit: 9, last: 9, parks: true},
			"follower restarted": {prev: 9, commit: 9, last: 9, behind: true, sends: true},
			"new commit index":   {prev: 10, commit: 10, last: 10, sends: true},
			"new entry":          {prev: 9, entries: 1, commit: 9, last: 10, sends: true},
			"later term":         {prev: 9, commit: 9, last: 9, peerTerm: 3, sends: true},
			"log has grown":      {prev: 9, commit: 9, last: 10},
			"commit pending":     {prev: 10, commit: 9, last: 10},
			"unsent entries":     {prev: 8, commit: 9, last: 9},
		} {
			p, inner := newTestPipeline(c.last)
			p.quiescer.peerTerm.Store(max(2, c.peerTerm))
			p.follower.needsAppend.Store(c.behind)
			req := appendArgs{term: 2, prevIndex: c.prev, entries: c.entries, commit: c.commit}.request(idA)
			parked, done := blocks(func() { _, _ = p.AppendEntries(req, nil) })
			p.quiescer.wake()
			<-done
			if sent := inner.sent == 1; parked != c.parks || sent != c.sends {
				t.Errorf("%s: parked %v, sent %v; want %v, %v", name, parked, sent, c.parks, c.sends)
			}
		}
	})
}

func TestDisconnectUnparks(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		stop := make(chan struct{})
		q := &quiescer{stop: stop}
		parked, done := blocks(func() { q.parkIf(func() bool { return true }) })
		close(stop)
		if stillParked, _ := blocks(func() { <-done }); !parked || stillParked {
			t.Errorf("parked before and after the disconnect = %v, %v; want true, false", parked, stillParked)
		}
	})
}

// An idle leader that sees a later term must resume appends, because only their responses depose it.
func TestLaterTermUnparks(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		p, inner := newTestPipeline(9)
		parked, done := blocks(func() {
			_, _ = p.AppendEntries(appendArgs{term: 2, prevIndex: 9, commit: 9}.request(idA), nil)
		})
		p.quiescer.peerTerm.Store(3)
		p.quiescer.wake()
		<-done
		if !parked || inner.sent != 1 {
			t.Errorf("parked %v, sent %d; want true, 1", parked, inner.sent)
		}
	})
}
