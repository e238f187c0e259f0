package cache_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/proto/clocktest"
)

// followedLogs counts the requests of a LogFollower.
type followedLogs struct {
	*cachetest.Model
	shards    graph.Owners // never learns of a split
	hangs     bool         // the replica that serves changes does not respond
	slotPolls atomic.Int64
	logReads  atomic.Int64
}

func (l *followedLogs) Shards() graph.Owners { return l.shards }

func (l *followedLogs) Poll(ctx context.Context, slots []graph.Slot, emit cache.PollFunc) error {
	l.slotPolls.Add(1)
	return l.Model.Poll(ctx, slots, emit)
}

func (l *followedLogs) ReadChanges(ctx context.Context, req graph.ChangesRequest) (*changelog.Batch, error) {
	l.logReads.Add(1)
	if l.hangs && req.After != graph.ChangesNow {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return l.Model.ReadChanges(ctx, req)
}

func TestWriteMakesOnlyItsVertexStale(t *testing.T) {
	const slots, vertices = 4, 12
	like := func(l *followedLogs) { l.Apply(cachetest.Add(cachetest.Like(3), 100, 1)) }

	for _, c := range []struct {
		name             string
		change           func(*followedLogs)
		loads, slotPolls int
	}{
		{"like", like, 1, 0},
		{"counter with a key", func(l *followedLogs) {
			l.Apply(graph.Change{Kind: graph.CounterChanged, Counter: graph.CounterRef{Key: "k"}})
		}, 0, 0},
		{"repair", func(l *followedLogs) {
			change := cachetest.Add(cachetest.Like(3), 100, 1)
			change.Cause = graph.CauseRepair
			l.Apply(change)
		}, vertices / slots, 0},
		{"trim", func(l *followedLogs) {
			like(l)
			l.Trim(0)
		}, vertices / slots, 1},
		{"split", func(l *followedLogs) {
			l.Split(3)
			like(l)
		}, vertices / slots, 1},
		{"hung replica", func(l *followedLogs) {
			l.hangs = true
			like(l)
		}, vertices / slots, 1},
		{"import", func(l *followedLogs) {
			for neighbor := range uint64(200) {
				l.Apply(cachetest.Add(cachetest.Like(3), neighbor, 1))
			}
		}, vertices / slots, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			clocktest.Run(t, func(t *testing.T) {
				m := cachetest.NewModel(slots)
				logs := &followedLogs{Model: m, shards: m.Shards()}
				pollAndRead := followingGateway(t, logs, vertices)
				pollAndRead()
				pollAndRead()

				before, readsBefore := m.Calls()
				c.change(logs)
				pollAndRead()

				loads, reads := m.Calls()
				if loads-before != c.loads || reads != readsBefore || int(logs.slotPolls.Load()) != c.slotPolls {
					t.Errorf("got %d loads, %d uncached reads and %d polls of slots; want %d, 0 and %d",
						loads-before, reads-readsBefore, logs.slotPolls.Load(), c.loads, c.slotPolls)
				}
			})
		})
	}
}

// followingGateway returns a function that lets all polls expire, polls again, and checks the counts of the vertices.
func followingGateway(t *testing.T, logs *followedLogs, vertices uint64) func() {
	follower := cache.NewLogFollower(logs, time.Second, 4<<20)
	memory := cache.NewMemoryTier(logs.Model, cache.NewTopK(16), storetest.NewCache(1<<20))
	reader := cachetest.NewReader(logs.Model, memory, follower)

	return func() {
		time.Sleep(2 * time.Second)
		if err := follower.PollOnce(t.Context()); err != nil {
			t.Fatal(err)
		}

		for id := range vertices {
			list := cachetest.Like(id)
			qs := []cachetest.Query{{Kind: cachetest.CountEdges, List: list, Page: cache.PageQuery{}.AllTime()}}
			results := make([]cachetest.Result, 1)
			if _, err := reader.Read(t.Context(), cachetest.Options{}, qs, results); err != nil {
				t.Fatal(err)
			}

			key := cache.NewestEdgesKey(logs.SlotOf(list.Vertex), list)
			if want := cache.NewestEdges(logs.Entry(&key).Data).Total(); results[0].Count != want {
				t.Errorf("vertex %d has %d edges, want %d", id, results[0].Count, want)
			}
		}
	}
}

func TestBusyGatewayNeedsNoExtraPolls(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		m := cachetest.NewModel(graph.NumSlots)
		logs := &followedLogs{Model: m, shards: m.Shards()}
		follower := cache.NewLogFollower(logs, time.Second, 0)
		reader := cachetest.NewReader(m, m, follower)
		read := func(id uint64) {
			qs := []cachetest.Query{{Kind: cachetest.HasEdge, List: cachetest.Like(id)}}
			if _, err := reader.Read(t.Context(), cachetest.Options{}, qs, make([]cachetest.Result, 1)); err != nil {
				t.Fatal(err)
			}
		}

		read(0)
		go follower.Run(t.Context(), func(err error) { t.Error(err) })
		time.Sleep(100 * time.Millisecond)

		logs.logReads.Store(0)
		for id := range uint64(1000) {
			read(1 + id)
			time.Sleep(time.Millisecond)
		}
		if _, reads := m.Calls(); logs.logReads.Load() != 4 || reads != 1 {
			t.Errorf("got %d polls and %d misses in 1s, want 4 and 0", logs.logReads.Load(), reads-1)
		}
	})
}

func TestFollowerRejectsShardThatWentBack(t *testing.T) {
	m := cachetest.NewModel(4)
	snapshot := m.StaleLeader()
	m.Apply(cachetest.Add(cachetest.Like(1), 1, 1))

	logs := &followedLogs{Model: m, shards: m.Shards()}
	follower := cache.NewLogFollower(logs, time.Hour, 0)
	follower.MarkRead(1, follower.Now())
	if err := follower.PollOnce(t.Context()); err != nil {
		t.Fatal(err)
	}
	round := follower.ObservedRound(1)

	logs.Model = snapshot
	if err := follower.PollOnce(t.Context()); err == nil || !strings.Contains(err.Error(), "lost changes") {
		t.Errorf("got the error %v, want one about lost changes", err)
	}

	snapshot.Apply(cachetest.Add(cachetest.Like(1), 2, 1))
	if err := follower.PollOnce(t.Context()); err == nil || follower.Err() == nil {
		t.Error("the error ended when the shard had caught up")
	}
	if follower.ObservedRound(1) != round {
		t.Error("a round was published after the loss")
	}
}

// laggingLogs reports the end of an earlier state of the shards, unless a tick makes it apply the later changes.
type laggingLogs struct {
	followedLogs
	applied *cachetest.Model
	deposed bool
}

func (l *laggingLogs) ReadChanges(ctx context.Context, req graph.ChangesRequest) (*changelog.Batch, error) {
	switch {
	case req.Tick && l.deposed:
		return nil, kv.ErrNotLeader
	case req.After == graph.ChangesNow && !req.Tick:
		return l.applied.ReadChanges(ctx, req)
	}
	return l.Model.ReadChanges(ctx, req)
}

func TestLogFollowerReportsOnlyRealLosses(t *testing.T) {
	m := cachetest.NewModel(4)
	earlier := m.StaleLeader()
	m.Apply(cachetest.Add(cachetest.Like(3), 100, 1))
	logs := &laggingLogs{followedLogs: followedLogs{Model: m, shards: m.Shards()}, applied: m}
	f := cache.NewLogFollower(logs, time.Hour, 0)
	f.MarkRead(0, f.Now())
	poll := func() error { return f.PollOnce(t.Context()) }
	if err := poll(); err != nil {
		t.Fatal(err)
	}

	logs.applied = earlier
	if err := poll(); err != nil || f.Err() != nil {
		t.Fatalf("with a lagging leader: got %v and %v, want no errors", err, f.Err())
	}

	logs.deposed = true
	if err := poll(); err == nil || f.Err() != nil {
		t.Fatalf("with a deposed leader: got %v and %v, want only a failed poll", err, f.Err())
	}

	logs.deposed = false
	logs.Model = earlier
	if err := poll(); err == nil || f.Err() == nil {
		t.Errorf("after a loss: got %v and %v, want two errors", err, f.Err())
	}
}
