package store

import (
	"context"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

// fakeOutboxes answers barrier commands. Each query advances its clock by a second.
type fakeOutboxes struct {
	owners              graph.Owners
	position, delivered [3]graph.Position // by shard
	err                 error
	queries             int
	clock               time.Time
}

func (f *fakeOutboxes) execute(_ context.Context, shard uint32, cmd []byte) (codec.DeliverResult, error) {
	f.queries, f.clock = f.queries+1, f.clock.Add(time.Second)
	res := codec.DeliverResult{Cursor: f.position[shard], Owners: f.owners}
	if query, _ := codec.Decode[codec.Barrier](cmd[1:]); query.Position > f.delivered[shard] {
		res.Rejected = "records remain"
	}
	return res, f.err
}

func newFakeOutboxes() (*fakeOutboxes, *jobWorker) {
	f := &fakeOutboxes{owners: graph.InitialOwners(2)}
	d := outboxBarrier{
		meta: graph.NewMetadata(f.owners, nil, time.Now), execute: f.execute,
		now: func() time.Time { return f.clock },
	}
	return f, &jobWorker{barrier: d, hasPeers: func() bool { return false }}
}

// Deletions wait for an unreachable shard, but back off so that they do not block other jobs.
func TestJobsBackOffFromUnreachableShard(t *testing.T) {
	f, w := newFakeOutboxes()
	f.err = graph.ErrUnreachable
	w.barrier.request(1)
	for i, want := range []int{1, 1, 2} {
		if i == 2 {
			f.clock = f.clock.Add(time.Minute)
		}
		w.barrier.advance(t.Context())
		if f.queries != want || w.barrier.finished > 0 {
			t.Errorf("step %d: got %d queries and %d rounds, want %d and 0", i, f.queries, w.barrier.finished, want)
		}
	}
}

func TestSlowShardDoesNotPauseBarrier(t *testing.T) {
	f, w := newFakeOutboxes()
	f.position[1] = 5
	w.barrier.request(1)
	for want := range 2 {
		w.barrier.advance(t.Context())
		if w.barrier.finished != want {
			t.Errorf("step %d: got %d rounds, want %d", want, w.barrier.finished, want)
		}
		f.delivered[1] = 5
	}
}

// A deletion waits for the outbox of every shard, including one that the node did not know of. It
// waits again after a late edge, but not for records that are queued after its last round started.
func TestDeletionWaitsForAllOutboxes(t *testing.T) {
	f, w := newFakeOutboxes()
	job, wait := codec.RunningJob{Mark: codec.Mark{State: graph.VertexDeleting, Scanned: true}}, jobWait{}
	expect := func(when string, want bool) {
		t.Helper()
		for range 5 {
			w.canEnd(&job, &wait)
			f.clock = f.clock.Add(time.Hour)
			w.barrier.advance(t.Context())
		}
		if got := w.canEnd(&job, &wait); got != want {
			t.Errorf("%s: got %v, want %v", when, got, want)
		}
	}
	f.owners = f.owners.Merge([]graph.ShardDescriptor{
		{First: graphtest.HalfSlot, Last: graphtest.HalfSlot, Shard: 1, Version: 1},
		{First: graphtest.HalfSlot + 1, Last: graph.NumSlots - 1, Shard: 2, Version: 1},
	})
	f.position[2] = 5
	expect("a new shard has records", false)
	f.delivered[2], f.position[0] = 5, 7
	expect("those records have caused others", false)
	f.delivered[0], f.position[0] = 7, 9
	expect("only later records remain", true)
	job.LastRequest++
	expect("a late edge has caused a request", false)
	f.delivered[0] = 9
	expect("all outboxes are empty", true)
}
