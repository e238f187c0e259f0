package cache

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/kv/timeline"
)

// Logs gives a LogFollower access to all shards.
type Logs interface {
	Leaders
	// Shards returns the shards whose data may be cached. The result may be outdated.
	Shards() graph.Owners
	// ReadChanges returns a batch with the changes of all lists and counters. Only graph.ChangesNow must be
	// linearizable.
	ReadChanges(ctx context.Context, req graph.ChangesRequest) (*changelog.Batch, error)
}

// A LogObserver learns what a LogFollower reads. Its methods may be called concurrently.
type LogObserver interface {
	// Changed reports a change of a vertex, which LastChangeOf already includes. It can report a change again.
	Changed(c *graph.Change)
	// Skipped reports that any vertex of a slot may have changed, which LastChangeOf already includes.
	Skipped(slot graph.Slot)
	// Followed reports that the observer has been told of all changes of a round. If it succeeds, the round becomes the
	// ObservedRound of its slots. The shard's log is read further only after it has returned.
	Followed(ctx context.Context, round *Round) error
}

const (
	// changesPerSlot limits the changes that one round of all shards reads, on average over their slots. A node's work
	// therefore does not grow with the size of the cluster, or with an import.
	changesPerSlot = 32
	// replicaWait is how long a replica may take to reach the position that its leader has reported.
	replicaWait = 50 * time.Millisecond
)

var (
	errTooManyChanges = errors.New("the change log has too many unread changes")
	errReplicaBehind  = errors.New("the replica is behind its leader")
	errLostChanges    = errors.New("the cluster has lost changes that this node has read, " +
		"probably through a disk snapshot; restart this node, whose reads bypass the cache until then")
)

// A LogFollower enforces the staleness bound. It reads the change logs of the shards that were read recently, in
// rounds, and publishes the last rounds of each shard. It uses only the local monotonic clock.
//
// From the logs, it learns which vertices have changed. A write then makes only the entries of its own vertices stale,
// and not all those of their slots. It skips a part of a log only if that has been trimmed or has too many changes. If
// it cannot read the log for another reason, it asks the leader for the last change of each slot, and continues with
// the log in the next round.
//
// All its positions only rise, and a slot's through rises last. Rounds may thus overlap, and readers take no lock.
type LogFollower struct {
	logs     Logs
	bound    time.Duration
	epoch    time.Time // of Moment
	observer LogObserver
	stats    FollowerStats

	lists     [graph.NumSlots]atomic.Pointer[roundList] // never nil
	publishMu sync.Mutex                                // serializes the writers of lists

	lastRead  [graph.NumSlots / slotsPerGroup]atomic.Int64 // Moments
	lastRound [graph.MaxShards]atomic.Int64                // Moments
	wake      chan struct{}                                // an idle slot has been read

	slots   [graph.NumSlots]followedSlot
	inRound [graph.MaxShards]atomic.Bool
	// diverged is never cleared, because the entries in memory and the positions above belong to the lost history.
	diverged atomic.Bool

	// changed holds the position of the last change that was read, by slot and hash of the vertex.
	changed  []AtomicPosition
	hashBits int
}

// FollowerStats counts the work of a LogFollower.
type FollowerStats struct {
	Polls   atomic.Uint64 // rounds, of one shard each
	Changes atomic.Uint64 // that were read
	Skips   atomic.Uint64 // rounds that skipped a part of a log
}

type noObserver struct{}

func (noObserver) Changed(*graph.Change)                  {}
func (noObserver) Skipped(graph.Slot)                     {}
func (noObserver) Followed(context.Context, *Round) error { return nil }

type followedSlot struct {
	through AtomicPosition                  // the other positions account for all changes up to this one
	last    AtomicPosition                  // at or after the last change
	skipped AtomicPosition                  // at or after the last change whose vertices are unknown
	head    atomic.Pointer[changelog.Batch] // the result of a recent read at graph.ChangesNow, or nil
}

// An AtomicPosition is a position that only rises. It is safe for concurrent use.
type AtomicPosition struct{ value atomic.Uint64 }

// Load returns the position.
func (p *AtomicPosition) Load() graph.Position { return graph.Position(p.value.Load()) }

// Raise sets the position, unless it is already higher.
func (p *AtomicPosition) Raise(to graph.Position) {
	for old := p.Load(); old < to; old = p.Load() {
		p.value.CompareAndSwap(uint64(old), uint64(to))
	}
}

// NewLogFollower returns a LogFollower with the given staleness bound. It tells vertices apart with a table of up to
// maxBytes, and at least 32 KiB.
func NewLogFollower(logs Logs, bound time.Duration, maxBytes int) *LogFollower {
	const positionBytes = 8
	hashBits := bits.Len(uint(maxBytes/positionBytes/graph.NumSlots)|1) - 1
	f := &LogFollower{
		logs:     logs,
		bound:    bound,
		epoch:    time.Now().Add(-(idleBounds + 1) * bound),
		observer: noObserver{},
		wake:     make(chan struct{}, 1),
		changed:  make([]AtomicPosition, graph.NumSlots<<hashBits),
		hashBits: hashBits,
	}

	noRounds := new(roundList)
	for slot := range f.lists {
		f.lists[slot].Store(noRounds)
	}
	return f
}

// Bound returns the staleness bound, which is the longest time by which a cached read may lag.
func (f *LogFollower) Bound() time.Duration { return f.bound }

// SetObserver sets the only observer. It must be called before the first round.
func (f *LogFollower) SetObserver(o LogObserver) { f.observer = o }

// Stats returns the follower's counters.
func (f *LogFollower) Stats() *FollowerStats { return &f.stats }

// LastChange returns a position at or after the last change of a slot that f knows of.
func (f *LogFollower) LastChange(slot graph.Slot) graph.Position { return f.slots[slot].last.Load() }

// LastChangeOf is like LastChange for one vertex of the slot.
func (f *LogFollower) LastChangeOf(slot graph.Slot, v graph.Vertex) graph.Position {
	return max(f.slots[slot].skipped.Load(), f.cell(slot, v).Load())
}

func (f *LogFollower) cell(slot graph.Slot, v graph.Vertex) *AtomicPosition {
	hash := (v.ID + uint64(v.Type)<<32) * fibonacciMultiplier
	return &f.changed[uint64(slot)<<f.hashBits|hash>>(64-f.hashBits)]
}

// unchanged returns positions such that the entry for k has no change in (since, through].
func (f *LogFollower) unchanged(k *Key) (since, through graph.Position) {
	through = f.slots[k.Slot].through.Load()
	return f.LastChangeOf(k.Slot, k.Vertex), through
}

// TimelineAt returns the timeline of a position according to a recent round of the slot.
func (f *LogFollower) TimelineAt(slot graph.Slot, p graph.Position) timeline.ID {
	head := f.slots[slot].head.Load()
	if head == nil {
		return timeline.Unknown
	}
	return p.Timeline(head.History)
}

// Err returns an error if a shard has lost changes that f has seen. All later rounds fail.
func (f *LogFollower) Err() error {
	if f.diverged.Load() {
		return errLostChanges
	}
	return nil
}

// runRound runs and publishes one round of a shard. It ignores the changes of data that is never cached.
func (f *LogFollower) runRound(ctx context.Context, shard *graph.ShardDescriptor, allowance *semaphore.Weighted) error {
	f.stats.Polls.Add(1)
	round := &Round{First: shard.First, Last: shard.Last, began: f.Now()}
	head, err := f.readHead(ctx, shard)
	if err != nil {
		return fmt.Errorf("shard %d: %w", shard.Shard, err)
	}
	round.History = head.History
	round.lastChanges = make([]graph.Position, shard.Last-shard.First+1)

	// Only one round reads a shard's log at a time. A second one would record later changes of a busy vertex while the
	// observer reloads that vertex for the first. The reloaded counts would then always be rejected as outdated.
	if !f.inRound[shard.Shard].CompareAndSwap(false, true) {
		return f.askLeader(ctx, shard, round)
	}
	defer f.inRound[shard.Shard].Store(false)

	var trimmed *graph.TrimmedError
	switch err := f.readLog(ctx, shard, head, allowance); {
	case errors.Is(err, errTooManyChanges) || errors.As(err, &trimmed):
		if err := f.skipLog(ctx, shard); err != nil {
			return err
		}
	case err != nil:
		return f.askLeader(ctx, shard, round)
	}

	if round.Through = f.through(shard); round.Through < head.Through {
		return nil // A leader has not reported all slots.
	}
	for i := range round.lastChanges {
		round.lastChanges[i] = f.LastChange(round.First + graph.Slot(i))
	}
	f.publish(round, false)

	if err := f.observer.Followed(ctx, round); err != nil {
		return err
	}
	f.publish(round, true)
	return nil
}

// askLeader completes a round without reading the log. The observer learns nothing of such a round.
func (f *LogFollower) askLeader(ctx context.Context, shard *graph.ShardDescriptor, round *Round) error {
	// The slots have several leaders if the shard has just split.
	heads := make([]graph.Position, len(round.lastChanges))
	var reported atomic.Int64
	err := f.logs.Poll(ctx, slotsOf(shard), func(slot graph.Slot, at, head graph.Position) {
		round.lastChanges[slot-round.First], heads[slot-round.First] = at, head
		reported.Add(1)
	})

	if int(reported.Load()) == len(heads) {
		round.Through = slices.Min(heads)
		f.publish(round, false)
	}
	return err
}

func slotsOf(shard *graph.ShardDescriptor) (slots []graph.Slot) {
	for slot := shard.First; slot <= shard.Last; slot++ {
		slots = append(slots, slot)
	}
	return slots
}

// through returns the position up to which f has accounted for the changes of all slots of a shard.
func (f *LogFollower) through(shard *graph.ShardDescriptor) graph.Position {
	through := graph.Position(changelog.NoEnd)
	for slot := shard.First; slot <= shard.Last; slot++ {
		through = min(through, f.slots[slot].through.Load())
	}
	return through
}

// readHead returns the end of a shard's log. It checks that the log continues that of the previous round.
func (f *LogFollower) readHead(ctx context.Context, shard *graph.ShardDescriptor) (*changelog.Batch, error) {
	var seen changelog.Cursor
	if previous := f.slots[shard.First].head.Load(); previous != nil {
		seen.Seek(previous.Through, previous.History)
	}

	head, err := changelog.ReadHead(ctx, f.logs.ReadChanges, shard.Shard, seen.After)
	if err != nil {
		return nil, err
	}

	own := head.Owners.OfShard(shard.Shard)
	if own.Owns(shard.First) && seen.Diverges(head) {
		f.diverged.Store(true)
	}
	for slot := shard.First; slot <= shard.Last && own.Owns(slot); slot++ {
		f.slots[slot].head.Store(head)
	}
	return head, f.Err()
}

// readLog records all changes of a shard's slots up to head, and subtracts their number from the allowance.
func (f *LogFollower) readLog(
	ctx context.Context, shard *graph.ShardDescriptor, head *changelog.Batch, allowance *semaphore.Weighted,
) error {
	if own := head.Owners.OfShard(shard.Shard); !own.Owns(shard.First) || !own.Owns(shard.Last) {
		return changelog.ErrSplit
	}

	cursor := changelog.Cursor{First: shard.First, Last: shard.Last, After: f.through(shard)}
	if unread := int64(head.Through - cursor.After); unread > 0 && !allowance.TryAcquire(unread) {
		return errTooManyChanges
	}

	for cursor.After < head.Through {
		// The changes from before a split are in the log of the parent shard.
		source, end := shard.Shard, graph.Position(changelog.NoEnd)
		if head.Origin != nil && cursor.After < head.Origin.Base {
			source, end = head.Origin.Parent, head.Origin.Base
		}

		if err := f.readBatch(ctx, source, end, &cursor); err != nil {
			return err
		}
	}
	return nil
}

// readBatch advances the cursor toward end, and records the changes that it passes.
func (f *LogFollower) readBatch(ctx context.Context, shard uint32, end graph.Position, cursor *changelog.Cursor) error {
	// A hung replica must leave time to ask the leader instead.
	ctx, cancel := context.WithTimeout(ctx, 4*replicaWait)
	defer cancel()

	b, err := f.logs.ReadChanges(ctx, graph.ChangesRequest{Shard: shard, After: cursor.After, Wait: replicaWait})
	if err != nil {
		return err
	}
	from, to, err := cursor.Advance(b, end)
	if err != nil {
		return err
	}
	if cursor.After == b.After {
		return errReplicaBehind
	}

	f.stats.Changes.Add(uint64(to - from))
	for i := from; i < to; i++ {
		if c := &b.Changes[i]; cursor.Covers(c.Slot) && c.Counter.Key == "" {
			f.record(c)
		}
	}

	for slot := cursor.First; slot <= cursor.Last; slot++ {
		f.slots[slot].through.Raise(cursor.After)
	}
	return nil
}

// record notes a change, and then reports it to the observer.
func (f *LogFollower) record(c *graph.Change) {
	s := &f.slots[c.Slot]
	s.last.Raise(c.Position)

	switch {
	case c.Kind == graph.SlotsMoved: // A split changes no data.
	case InvalidatesSlot(*c):
		s.skipped.Raise(c.Position)
		f.observer.Skipped(c.Slot)
	default:
		f.cell(c.Slot, c.List.Vertex).Raise(c.Position)
		f.observer.Changed(c)
	}
}

// skipLog moves to the end of a shard's log without reading it. All entries of the slots that have changed meanwhile
// become stale.
func (f *LogFollower) skipLog(ctx context.Context, shard *graph.ShardDescriptor) error {
	f.stats.Skips.Add(1)

	return f.logs.Poll(ctx, slotsOf(shard), func(slot graph.Slot, at, head graph.Position) {
		s := &f.slots[slot]
		if at > s.through.Load() {
			s.last.Raise(at)
			s.skipped.Raise(at)
			f.observer.Skipped(slot)
		}
		s.through.Raise(head)
	})
}

// InvalidatesSlot reports whether c cannot be applied to the slot's entries. After a repair, for
// example, a cached list may or may not have the edge.
func InvalidatesSlot(c graph.Change) bool {
	switch c.Kind {
	case graph.EdgeAdded, graph.EdgeDeleted, graph.EdgeUpdated, graph.CounterChanged:
		return c.Cause == graph.CauseRepair
	}
	return true
}
