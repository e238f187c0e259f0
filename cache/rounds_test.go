package cache

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/proto/clocktest"
)

// publishSlot publishes a round of one slot, whose last change is at.
func (f *LogFollower) publishSlot(slot graph.Slot, began Moment, at, through graph.Position) {
	f.publish(&Round{First: slot, Last: slot, Through: through, began: began, lastChanges: []graph.Position{at}}, false)
}

// requiredPosition returns the slot's minimum position, or false if reads must bypass the cache.
func requiredPosition(f *LogFollower, slot graph.Slot) (graph.Position, bool) {
	f.MarkRead(slot, f.Now())
	return f.minPosition(&Key{Slot: slot}, new(graph.Requirement), f.Now())
}

func TestEntriesUseOldestRoundWithinBound(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		f := NewLogFollower(nil, time.Second, 0)
		if _, ok := requiredPosition(f, 5); ok {
			t.Error("cache is usable before the first round")
		}

		for i := range uint64(20) {
			f.publishSlot(5, f.Now(), graph.Position(100+i), 0)
			time.Sleep(250 * time.Millisecond)
			at, ok := requiredPosition(f, 5)
			if want := 100 + max(i, 3) - 3; !ok || at != graph.Position(want) {
				t.Errorf("after round %d: got position %d, %v; want %d", i, at, ok, want)
			}
		}

		time.Sleep(751 * time.Millisecond)
		if at, ok := requiredPosition(f, 5); ok {
			t.Errorf("got position %d after all rounds expired, want a bypass", at)
		}
	})
}

// A token must not require more than the slot's last change, or entries that miss nothing would be stale.
func TestTokenPositionIsLimitedToLastChange(t *testing.T) {
	f := NewLogFollower(nil, time.Hour, 0)
	f.publishSlot(5, f.Now(), 10, 20)
	f.publishSlot(5, f.Now(), 30, 40)

	for seen, want := range map[graph.Position]graph.Position{0: 10, 15: 10, 20: 10, 21: 21, 35: 30, 40: 30, 41: 41} {
		if at, ok := f.minPosition(&Key{Slot: 5}, &graph.Requirement{Position: seen}, f.Now()); !ok || at != want {
			t.Errorf("token at position %d: got position %d, %v; want %d", seen, at, ok, want)
		}
	}
}

func TestRoundsMayEndInAnyOrder(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		f := NewLogFollower(nil, time.Second, 0)
		parent := &Round{First: 4, Last: 5, began: f.Now(), lastChanges: []graph.Position{9, 10}}
		time.Sleep(600 * time.Millisecond)
		child := &Round{First: 5, Last: 5, began: f.Now(), lastChanges: []graph.Position{20}}

		for _, round := range []*Round{child, parent} {
			f.publish(round, false)
			f.publish(round, true)
		}
		if f.ObservedRound(4) != parent || f.ObservedRound(5) != child {
			t.Error("a slot does not have its newest round as the observed one")
		}
		if at, _ := requiredPosition(f, 5); at != 10 {
			t.Errorf("got position %d, want 10 from the oldest round", at)
		}

		time.Sleep(600 * time.Millisecond)
		if at, _ := requiredPosition(f, 5); at != 20 {
			t.Errorf("got position %d, want 20 after the older round expired", at)
		}
		if _, ok := requiredPosition(f, 4); ok {
			t.Error("a slot uses the round of another shard")
		}
	})
}

// secondShard is the first slot of the second shard of clockLogs.
const secondShard = graph.NumSlots / 2

// clockLogs has two shards, whose positions are the time in milliseconds. Only the leader of the first one responds.
type clockLogs struct{ rounds atomic.Int64 }

func (*clockLogs) Shards() graph.Owners {
	return graph.Owners{{Shard: 0, Last: secondShard - 1}, {Shard: 1, First: secondShard, Last: graph.NumSlots - 1}}
}

func (*clockLogs) position() graph.Position { return graph.Position(time.Now().UnixMilli()) }

func (l *clockLogs) ReadChanges(ctx context.Context, req graph.ChangesRequest) (*changelog.Batch, error) {
	if req.Shard != 0 {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if req.After != graph.ChangesNow {
		return nil, kv.ErrNotLeader
	}

	l.rounds.Add(1)
	head := &changelog.Batch{Through: l.position()}
	head.Owners = l.Shards()
	return head, nil
}

func (l *clockLogs) Poll(_ context.Context, slots []graph.Slot, emit PollFunc) error {
	for _, slot := range slots {
		emit(slot, l.position(), l.position())
	}
	return nil
}

func runFollower(t *testing.T) (*LogFollower, *clockLogs) {
	logs := new(clockLogs)
	f := NewLogFollower(logs, time.Second, 0)

	var running sync.WaitGroup
	running.Go(func() { f.Run(t.Context(), func(error) {}) })
	t.Cleanup(running.Wait)
	return f, logs
}

func TestRoundsRunWhileSlotsAreRead(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		f, logs := runFollower(t)
		time.Sleep(time.Minute + 100*time.Millisecond)
		if n := logs.rounds.Load(); n != 0 {
			t.Errorf("got %d rounds without reads, want 0", n)
		}

		requiredPosition(f, 7)
		time.Sleep(20 * time.Millisecond)
		if _, ok := requiredPosition(f, 7); !ok {
			t.Error("the shard had no round immediately after its first read")
		}

		time.Sleep(10 * time.Second)
		if n := logs.rounds.Load(); n < 40 || n > 43 {
			t.Errorf("got %d rounds in 10s, want 40 to 43", n)
		}
		if at, ok := requiredPosition(f, 7); !ok || logs.position()-at > 1000 {
			t.Errorf("got position %d, %v at %d; want one of the last second", at, ok, logs.position())
		}

		time.Sleep(time.Minute)
		before := logs.rounds.Load()
		time.Sleep(time.Minute)
		if more := logs.rounds.Load() - before; more != 0 {
			t.Errorf("got %d rounds of an idle shard, want 0", more)
		}
	})
}

// Neither an unresponsive leader nor the first reads of its slots may trigger extra rounds of another shard. They would
// push older rounds out of its list, forcing its entries to be fresher than the staleness bound requires.
func TestLeaderlessShardDoesNotSpeedUpRounds(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		f, logs := runFollower(t)
		var at graph.Position
		for i := range graph.Slot(5000) {
			at, _ = requiredPosition(f, 1)
			requiredPosition(f, secondShard+i%secondShard)
			time.Sleep(time.Millisecond)
		}

		if age := logs.position() - at; logs.rounds.Load() > 25 || age < 750 || age > 1001 {
			t.Errorf("got %d rounds in 5s and an effective bound of %d ms, want at most 25 and 750 to 1001",
				logs.rounds.Load(), age)
		}
	})
}

func TestReadsTakeNoLockOfTheFollower(t *testing.T) {
	storage := &listStorage{edges: 5, requests: map[Kind]int{}}
	f := NewLogFollower(nil, time.Hour, 0)
	f.publishSlot(0, f.Now(), 1, 0)

	// A read that took the lock would block here.
	f.publishMu.Lock()
	defer f.publishMu.Unlock()
	if _, err := hasNeighbor(t, NewReader(storage, storage, f), graph.ReadOptions{}, 2); err != nil {
		t.Fatal(err)
	}
	if storage.requests[0] != 0 {
		t.Error("the read has bypassed the cache")
	}
}
