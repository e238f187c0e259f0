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

const (
	// maxFollowedChanges limits the changes of all shards that one poll reads. A gateway's work therefore does not
	// grow with the size of the cluster, or with an import.
	maxFollowedChanges = 4 * graph.NumSlots
	// replicaWait is how long a replica may take to reach the position that its leader has reported.
	replicaWait = 50 * time.Millisecond
)

var (
	errTooManyChanges = errors.New("the change log has too many unread changes")
	errReplicaBehind  = errors.New("the replica is behind its leader")
	errLostChanges    = errors.New("the cluster has lost changes that this node has read, " +
		"probably through a disk snapshot; restart this node, whose reads bypass the cache until then")
)

// A LogFollower answers polls from the change logs, and so learns which vertices have changed. A write then makes only
// the entries of its own vertices stale, and not all those of their slots.
//
// It asks a leader for the positions of slots only to skip a part of the log: at the start, after a split or a trim,
// and if there are too many changes.
//
// All its positions only rise, and a slot's through rises last. Polls may thus overlap, and readers take no lock.
type LogFollower struct {
	logs  Logs
	slots [graph.NumSlots]followedSlot
	// diverged is never cleared, because the entries in memory and the positions above belong to the lost history.
	diverged atomic.Bool

	// changed holds the position of the last change that was read, by slot and hash of the vertex.
	changed  []atomicPosition
	hashBits int
}

type followedSlot struct {
	through atomicPosition                  // the other positions account for all changes up to this one
	last    atomicPosition                  // at or after the last change
	skipped atomicPosition                  // at or after the last change whose vertices are unknown
	head    atomic.Pointer[changelog.Batch] // the result of a recent read at graph.ChangesNow, or nil
}

type atomicPosition struct{ value atomic.Uint64 }

func (p *atomicPosition) load() graph.Position { return graph.Position(p.value.Load()) }

func (p *atomicPosition) raise(to graph.Position) {
	for old := p.load(); old < to; old = p.load() {
		p.value.CompareAndSwap(uint64(old), uint64(to))
	}
}

// NewLogFollower returns a LogFollower that tells vertices apart with a table of up to maxBytes, and at least 32 KiB.
func NewLogFollower(logs Logs, maxBytes int) *LogFollower {
	const positionBytes = 8
	hashBits := bits.Len(uint(maxBytes/positionBytes/graph.NumSlots)|1) - 1
	return &LogFollower{logs: logs, changed: make([]atomicPosition, graph.NumSlots<<hashBits), hashBits: hashBits}
}

func (f *LogFollower) cell(slot graph.Slot, v graph.Vertex) *atomicPosition {
	hash := (v.ID + uint64(v.Type)<<32) * fibonacciMultiplier
	return &f.changed[uint64(slot)<<f.hashBits|hash>>(64-f.hashBits)]
}

// unchanged returns positions such that the entry for k has no change in (since, through]. f may be nil.
func (f *LogFollower) unchanged(k *Key) (since, through graph.Position) {
	if f == nil {
		return 0, 0
	}

	s := &f.slots[k.Slot]
	through = s.through.load()
	return max(s.skipped.load(), f.cell(k.Slot, k.Vertex).load()), through
}

// TimelineAt returns the timeline of a position according to a recent poll of the slot.
func (f *LogFollower) TimelineAt(slot graph.Slot, p graph.Position) timeline.ID {
	head := f.slots[slot].head.Load()
	if head == nil {
		return timeline.Unknown
	}
	return p.Timeline(head.History)
}

// Err returns an error if a shard has lost changes that f has seen. All later polls fail.
func (f *LogFollower) Err() error {
	if f.diverged.Load() {
		return errLostChanges
	}
	return nil
}

// Poll implements Leaders. It also reports the other slots of the same shards, so that their first reads need no poll.
// It ignores the changes of data that is never cached.
func (f *LogFollower) Poll(ctx context.Context, slots []graph.Slot, emit PollFunc) error {
	shards := f.logs.Shards()
	errs := make([]error, len(shards))
	var polls sync.WaitGroup
	for i, shard := range shards {
		if slices.ContainsFunc(slots, shard.Owns) {
			polls.Go(func() { errs[i] = f.pollShard(ctx, &shard, emit) })
		}
	}

	polls.Wait()
	return errors.Join(errs...)
}

func (f *LogFollower) pollShard(ctx context.Context, shard *graph.ShardDescriptor, emit PollFunc) error {
	head, err := f.readHead(ctx, shard)
	if err != nil {
		return fmt.Errorf("shard %d: %w", shard.Shard, err)
	}
	if err := f.readLog(ctx, shard, head); err != nil {
		return f.skipLog(ctx, shard, emit)
	}

	for slot := shard.First; slot <= shard.Last; slot++ {
		through := f.slots[slot].through.load()
		emit(slot, f.slots[slot].last.load(), through)
	}
	return nil
}

// readHead returns the end of a shard's log. It checks that the log continues that of the previous poll.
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

// readLog records all changes of a shard's slots up to head.
func (f *LogFollower) readLog(ctx context.Context, shard *graph.ShardDescriptor, head *changelog.Batch) error {
	cursor := changelog.Cursor{First: shard.First, Last: shard.Last, After: changelog.NoEnd}
	for slot := shard.First; slot <= shard.Last; slot++ {
		cursor.After = min(cursor.After, f.slots[slot].through.load())
	}

	own := head.Owners.OfShard(shard.Shard)
	limit := graph.Position(shard.Last-shard.First+1) * maxFollowedChanges / graph.NumSlots
	switch {
	case !own.Owns(shard.First) || !own.Owns(shard.Last):
		return changelog.ErrSplit
	case head.Through > cursor.After+limit:
		return errTooManyChanges
	}

	for cursor.After < head.Through {
		if err := f.readBatch(ctx, shard.Shard, &cursor); err != nil {
			return err
		}
	}
	return nil
}

// readBatch advances the cursor, and records the changes that it passes.
func (f *LogFollower) readBatch(ctx context.Context, shard uint32, cursor *changelog.Cursor) error {
	// A hung replica must leave time to ask the leader instead.
	ctx, cancel := context.WithTimeout(ctx, 4*replicaWait)
	defer cancel()

	b, err := f.logs.ReadChanges(ctx, graph.ChangesRequest{Shard: shard, After: cursor.After, Wait: replicaWait})
	if err != nil {
		return err
	}
	from, to, err := cursor.Advance(b, changelog.NoEnd)
	if err != nil {
		return err
	}
	if cursor.After == b.After {
		return errReplicaBehind
	}

	for i := from; i < to; i++ {
		c := &b.Changes[i]
		if !cursor.Covers(c.Slot) || c.Counter.Key != "" {
			continue
		}

		f.slots[c.Slot].last.raise(c.Position)
		if InvalidatesSlot(*c) {
			f.slots[c.Slot].skipped.raise(c.Position)
		} else {
			f.cell(c.Slot, c.List.Vertex).raise(c.Position)
		}
	}

	for slot := cursor.First; slot <= cursor.Last; slot++ {
		f.slots[slot].through.raise(cursor.After)
	}
	return nil
}

// skipLog moves to the end of a shard's log without reading it. All entries of the slots that have changed meanwhile
// become stale.
func (f *LogFollower) skipLog(ctx context.Context, shard *graph.ShardDescriptor, emit PollFunc) error {
	var slots []graph.Slot
	for slot := shard.First; slot <= shard.Last; slot++ {
		slots = append(slots, slot)
	}

	return f.logs.Poll(ctx, slots, func(slot graph.Slot, at, head graph.Position) {
		s := &f.slots[slot]
		if at > s.through.load() {
			s.last.raise(at)
			s.skipped.raise(at)
		}
		s.through.raise(head)
		emit(slot, at, head)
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
