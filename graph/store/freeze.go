package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/internal/wait"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
)

// A backup stands at one view of each shard. For these to fit together, whoever restores
// them has to find each record of an outbox either applied by its receiver or still there
// (RULES 17): of each stream
//
//	trimmed by the sender ≤ cursor of the receiver ≤ last one given by the sender
//
// While deliveries rest on all nodes no cursor moves, so views taken then have it. The views
// themselves say how far their streams are (CheckCut), and where they do not fit they are taken
// anew.
//
// The writes of clients rest, too, so all views are of one moment: whoever was answered after
// the first was taken, and writes again because of that, waits until the last is.

// Frozen tells of the state of a shard that is kept for a backup.
type Frozen struct {
	Owners      []graph.ShardDescriptor // to all slots, as the shard knows them
	Position    uint64
	Time        int64  // log time, µs
	Schema      uint64 // version
	Timeline    uint64
	Backfilling bool // a derived counter that is new does not count all vertices yet
	// Streams, by the other shard: the last record given and the last one trimmed of those
	// that go out, and the cursors of those that come in.
	Queued, Trimmed, Received map[uint32]uint64
}

// FrozenName names the state of a shard within a backup.
type FrozenName struct {
	Backup uint64 // random
	Shard  uint32
}

// errNotResting: writes that follow each other may already be on both sides of the view.
var errNotResting = errors.New("writes do not rest for this backup here")

// keepFrozen is how long a state is kept for who does not ask for it.
const keepFrozen = time.Minute

// frozen is a state that is kept. Iterators keep it whatever becomes of the replica.
type frozen struct {
	mu     sync.Mutex // one reads at a time
	spans  []kv.Iterator
	until  time.Time // guarded by freezer.mu
	schema *graph.Schema
	now    int64 // log time, µs
}

func (f *frozen) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, it := range f.spans {
		_ = it.Close() // it was only read
	}
	f.spans = nil
}

// freezer has the states that a node keeps.
type freezer struct {
	mu sync.Mutex
	of map[FrozenName]*frozen
}

// recess holds up deliveries, and the writes of clients.
type recess struct {
	mu sync.Mutex
	of map[uint64]time.Time // until when, by backup
	// until is the last of them; nil: nothing rests.
	until atomic.Pointer[time.Time]
	ended wait.Notifier
}

// set has them rest for a backup; 0 ends that.
func (r *recess) set(backup uint64, d time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(r.of, func(b uint64, until time.Time) bool { return b == backup || until.Before(now) })
	if d > 0 {
		if r.of == nil {
			r.of = map[uint64]time.Time{}
		}
		r.of[backup] = now.Add(min(d, maxRest))
	}
	var last *time.Time
	for _, until := range r.of { // any order: the last one
		if last == nil || until.After(*last) {
			last = &until
		}
	}
	r.until.Store(last)
	r.ended.Notify()
}

// holds reports whether they rest for a backup.
func (r *recess) holds(backup uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Now().Before(r.of[backup])
}

// left is how long they still rest; not above 0: they do not.
func (r *recess) left() time.Duration {
	if until := r.until.Load(); until != nil {
		return time.Until(*until)
	}
	return 0
}

// wait returns when they do not rest any more.
func (r *recess) wait(ctx context.Context) error {
	for r.left() > 0 {
		ended := r.ended.Changed()
		select {
		case <-ended:
		case <-time.After(r.left()): // at once where it has ended meanwhile
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// maxRest bounds how long they may rest.
const maxRest = 2 * time.Second

// PauseWrites has this node's shards deliver nothing and take no writes of clients for some time, for
// a backup; 0 ends that.
func (g *Store) PauseWrites(_ context.Context, backup uint64, d time.Duration) error {
	g.rest.set(backup, d)
	return nil
}

// admitted waits while writes rest, and says whether one may be made.
func (g *Store) admitted(ctx context.Context, deleting bool) error {
	if err := g.rest.wait(ctx); err != nil || g.cfg.Admit == nil {
		return err
	}
	return g.cfg.Admit(deleting)
}

// PinSnapshot keeps the present state of a shard that this node leads: every write that was
// acknowledged before the call is in it. Writes have to rest for the backup (Rest).
func (g *Store) PinSnapshot(ctx context.Context, name FrozenName) (Frozen, error) {
	mb, err := g.memberAt(name.Shard)
	if err != nil {
		return Frozen{}, err
	}
	if err := mb.confirm(ctx); err != nil {
		return Frozen{}, g.moved(name.Shard, err)
	}
	v, err := mb.settled()
	if err != nil {
		return Frozen{}, fmt.Errorf("shard %d: %w", name.Shard, err)
	}
	defer v.Release()
	switch {
	case v.Schema == nil || v.Descriptor == nil || v.Restoring:
		return Frozen{}, fmt.Errorf("shard %d is starting, or being restored: %w", name.Shard, kv.ErrNotLeader)
	case !g.rest.holds(name.Backup):
		return Frozen{}, fmt.Errorf("shard %d: %w", name.Shard, errNotResting)
	}
	f, out, err := freezeView(v)
	if err == nil {
		// Who led all the time has had no other state put in the place of this one.
		err = mb.confirm(ctx)
	}
	if err != nil {
		f.close()
		return Frozen{}, g.moved(name.Shard, err)
	}
	g.frozen.mu.Lock()
	defer g.frozen.mu.Unlock()
	if old := g.frozen.of[name]; old != nil {
		old.close()
	}
	f.until = time.Now().Add(keepFrozen)
	g.frozen.of[name] = f
	return out, nil
}

func freezeView(v *view.View) (*frozen, Frozen, error) {
	f := &frozen{schema: v.Schema, now: v.Now}
	for _, span := range codec.ShardParts(v.Shard, v.Descriptor).Spans() {
		it, err := v.Snapshot.NewIter(span)
		if err != nil {
			return f, Frozen{}, err
		}
		f.spans = append(f.spans, it)
	}
	streams, err := codec.ReadStreams(v.Snapshot, v.Shard)
	out := Frozen{
		Owners: v.Owners, Position: v.Position, Time: v.Now, Schema: v.Schema.Version, Timeline: v.Timeline, Backfilling: len(v.Backfills) > 0,
		Queued: map[uint32]uint64{}, Trimmed: map[uint32]uint64{}, Received: map[uint32]uint64{},
	}
	for id, s := range streams {
		out.Queued[id], out.Trimmed[id], out.Received[id] = s.Last, s.Trimmed, s.Cursor
	}
	return f, out, err
}

// KeepSnapshots keeps what there is of a backup here for some more time, or lets it go.
func (g *Store) KeepSnapshots(_ context.Context, backup uint64, keep bool) error {
	until := time.Now().Add(keepFrozen)
	if !keep {
		until = time.Time{}
	}
	g.frozen.mu.Lock()
	for name, f := range g.frozen.of {
		if name.Backup == backup {
			f.until = until
		}
	}
	g.frozen.mu.Unlock()
	g.thaw(time.Now())
	return nil
}

// thaw lets go what nobody has asked for.
func (g *Store) thaw(now time.Time) {
	g.frozen.mu.Lock()
	var old []*frozen
	for name, f := range g.frozen.of {
		if f.until.Before(now) {
			old = append(old, f)
			delete(g.frozen.of, name)
		}
	}
	g.frozen.mu.Unlock()
	for _, f := range old {
		f.close()
	}
}

// tendFrozen thaws now and then, and everything at the end.
func (g *Store) tendFrozen(ctx context.Context) {
	tick := time.NewTicker(keepFrozen / 10)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			g.thaw(time.Now().Add(2 * keepFrozen))
			return
		case now := <-tick.C:
			g.thaw(now)
		}
	}
}

// FrozenBlock is a block of a state that is kept. One without rows is the end.
type FrozenBlock struct {
	Digest  backup.Digest
	Rows    int
	Bytes   int
	Last    []byte // key
	Content []byte // nil where it is the one that the caller has
}

// ReadSnapshot returns the block that follows a key (nil: the first). has is the digest of the
// one that the caller has there.
func (g *Store) ReadSnapshot(_ context.Context, name FrozenName, after []byte, has backup.Digest) (FrozenBlock, error) {
	f, err := g.frozenState(name)
	if err != nil {
		return FrozenBlock{}, err
	}
	b, err := f.next(after)
	if err != nil {
		return FrozenBlock{}, fmt.Errorf("shard %d: %w", name.Shard, err)
	}
	out := FrozenBlock{Digest: backup.DigestOf(b.Content), Rows: b.Rows, Bytes: len(b.Content), Last: b.LastKey}
	if out.Digest != has {
		out.Content = b.Content
	}
	return out, nil
}

// frozenState returns a state that is kept, and keeps it on.
func (g *Store) frozenState(name FrozenName) (*frozen, error) {
	g.frozen.mu.Lock()
	defer g.frozen.mu.Unlock()
	f := g.frozen.of[name]
	if f == nil {
		return nil, fmt.Errorf("shard %d: %w", name.Shard, graph.ErrSnapshotExpired)
	}
	f.until = time.Now().Add(keepFrozen)
	return f, nil
}

// next builds the block after a key. It holds rows of one span.
func (f *frozen) next(after []byte) (*backup.Builder, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.spans == nil {
		return nil, graph.ErrSnapshotExpired
	}
	b := &backup.Builder{}
	from := append(bytes.Clone(after), 0)
	for _, it := range f.spans {
		for ok := it.SeekGE(from); ok; ok = it.Next() {
			if !codec.InBackup(it.Key()) {
				continue
			}
			if b.EndsBefore(it.Key()) {
				return b, nil
			}
			value, err := it.Value()
			if err != nil {
				return nil, err
			}
			b.Add(it.Key(), value)
		}
		if err := it.Error(); err != nil || b.Rows > 0 {
			return b, err
		}
	}
	return b, nil
}

// CheckCut says why the states of the shards of a backup do not fit together; nil: they do.
func CheckCut(of map[uint32]Frozen) error {
	for id, f := range of { // any order: one reason is enough
		for _, c := range f.Owners {
			other, ok := of[c.Shard]
			if !ok || len(other.Owners) != len(f.Owners) || graph.Owners(other.Owners).OlderThan(f.Owners) {
				return fmt.Errorf("shards %d and %d do not agree who owns the slots", id, c.Shard)
			}
			if other.Schema != f.Schema || other.Timeline != f.Timeline {
				return fmt.Errorf("shards %d and %d have schemas of version %d and %d, or one of them was restored before the other", id, c.Shard, f.Schema, other.Schema)
			}
			given, trimmed, received := f.Queued[c.Shard], f.Trimmed[c.Shard], other.Received[id]
			if c.Shard != id && (received > given || trimmed > received) {
				return fmt.Errorf("shard %d has given shard %d records up to %d and trimmed those up to %d, and that one has applied them up to %d",
					id, c.Shard, given, trimmed, received)
			}
		}
	}
	return nil
}
