package view

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// View is the state of a shard after one cut: what a read sees from beginning to
// end. The machine publishes one after each cut; readers hold it while they
// read, and the last to let go closes its snapshot.
type View struct {
	publisher *Publisher
	Shard     uint32
	Snapshot  *snapshot
	// Overlay are the counters that the snapshot does not show as they are, under number; nil:
	// none. All else is in it, but for the change log: see member.settled.
	Overlay        *counter.Overlay
	OverlayVersion uint64
	generation     uint64
	Position       uint64 // of the shard's last change
	// ChangeFloor is the position up to which the change log is trimmed.
	ChangeFloor uint64
	Retention   codec.LogRetention
	Totals      codec.Totals
	Now         int64 // log time, µs
	Elapsed     int64 // dedupe clock, µs
	// No counter expires before NextExpiry (log time), no answer is forgotten
	// before NextRequestIDExpiry (dedupe clock).
	NextExpiry, NextRequestIDExpiry int64

	Owners     graph.Owners
	Descriptor *graph.ShardDescriptor // the shard's own slots; nil: none
	// Restoring: it serves nothing, and restore has to be ended.
	Restoring bool
	RestoreID uint64
	Lineage   *codec.Lineage
	Origin    *graph.SplitOrigin
	// Backfills say which sums are not part of derived counters yet.
	Backfills codec.BackfillCursors
	// MarkCount vertices are not plain; jobs are at work on some of them.
	MarkCount int
	Jobs      []codec.RunningJob

	Schema   *graph.Schema
	Timeline uint64
	refs     atomic.Int64 // the machine's own one included
}

// snapshot is one of the store, which views have in common between two cuts.
type snapshot struct {
	kv.Snapshot
	refs atomic.Int64
}

func newSnapshot(snap kv.Snapshot) *snapshot {
	s := &snapshot{Snapshot: snap}
	s.refs.Store(1)
	return s
}

// tryRef takes the snapshot for another view; false: it is closed.
func (s *snapshot) tryRef() bool { return tryRef(&s.refs) }

// Close lets go of the snapshot for one view.
func (s *snapshot) Close() error {
	if s.refs.Add(-1) > 0 {
		return nil
	}
	return s.Snapshot.Close()
}

// tryRef adds one to references, unless the last is gone.
func tryRef(refs *atomic.Int64) bool {
	for n := refs.Load(); n > 0; n = refs.Load() {
		if refs.CompareAndSwap(n, n+1) {
			return true
		}
	}
	return false
}

// acquire returns the newest view. It is released after the read. shard.ErrStopped: the replica
// was closed since its caller found it, as when it is moved away; another may answer.
func (p *Publisher) Acquire() (*View, error) {
	for {
		v := p.view.Load()
		if v == nil {
			return nil, kv.ErrStopped
		}
		if tryRef(&v.refs) {
			return v, nil
		}
	}
}

// acquireAt returns a view at or past f, and waits for it up to the given time.
func (p *Publisher) AcquireAt(ctx context.Context, maxWait time.Duration, f Freshness) (*View, error) {
	v, err := p.acquireIfFresh(f)
	if v != nil || err != nil {
		return v, err
	}
	ctx, step := calltrace.Start(ctx, "newer state")
	defer step.End()
	timeout := time.NewTimer(maxWait)
	defer timeout.Stop()
	for {
		changed := p.changed.Changed()
		if v, err := p.acquireIfFresh(f); v != nil || err != nil {
			return v, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("shard %d: waiting for position %d: %w", p.shard, f.Pos, ctx.Err())
		case <-timeout.C:
			return nil, fmt.Errorf("shard %d: position %d: %w", p.shard, f.Pos, graph.ErrNotFresh)
		}
	}
}

// acquireIfFresh returns the newest view if it is at or past f, else nil. Deliveries
// are looked at first: they are told after the view that holds them is out.
func (p *Publisher) acquireIfFresh(f Freshness) (*View, error) {
	if !p.HasReceived(f.Incoming) {
		return nil, nil
	}
	v, err := p.Acquire()
	if err != nil {
		return nil, fmt.Errorf("shard %d: %w", p.shard, err)
	}
	if v.Position < f.Pos {
		v.Release()
		return nil, nil
	}
	return v, nil
}

// counterRow returns the row of a counter, kv.ErrNotFound where there is none.
func (v *View) counterRow(key []byte) ([]byte, error) {
	row, known := v.Overlay.Get(key, v.OverlayVersion)
	switch {
	case !known:
		return v.Snapshot.Get(nil, key)
	case row == nil:
		return nil, kv.ErrNotFound
	}
	return row, nil
}

// Serves reports whether the view may answer for a slot.
func (v *View) Serves(s graph.Slot) bool { return v.Descriptor.Owns(s) && !v.Restoring }

func (v *View) Release() {
	if v.refs.Add(-1) == 0 {
		// Nothing is lost by an error here: the snapshot was only read.
		_ = v.Snapshot.Close()
	}
}

// Validate fails where the state under the view was replaced while it was read: rows vanish from
// snapshots then (RULES A6), and what was read means nothing.
func (v *View) Validate() error {
	if v.publisher.closed.Load() || !pagecache.SameEpoch(v.generation, v.publisher.Generation()) {
		return fmt.Errorf("shard %d was sent the state of another replica meanwhile: %w", v.Shard, graph.ErrReplicaBehind)
	}
	return nil
}

// ListError is Machine.ListError, but for what only seems to be damaged since rows vanished.
func (v *View) ListError(err error, l graph.ListKey) error {
	if err == nil {
		return nil
	}
	if replaced := v.Validate(); replaced != nil {
		return replaced
	}
	return v.publisher.listError(err, l)
}

// List opens an edge list as the view shows it.
func (v *View) List(l graph.ListKey) (*edgelist.List, error) {
	list, err := edgelist.Open(&pageSource{key: l, cache: v.publisher.cache, read: v.Snapshot, generation: v.generation, latest: &v.publisher.generation})
	if err != nil {
		return nil, v.ListError(err, l)
	}
	v.publisher.activity.longest.observe(l, list.Count())
	return list, nil
}

// pageSource reads the pages of one list through the cache.
type pageSource struct {
	key        graph.ListKey
	cache      *pagecache.Cache
	read       kv.Reader
	generation uint64
	latest     *atomic.Uint64
	buf        [codec.HeadSize + codec.PageSuffix]byte
}

// Page implements edgelist.Source.
func (s *pageSource) Page(id edgelist.PageID) (*edgelist.Page, error) {
	k := pagecache.MakeKey(&s.key, id)
	if page, known := s.cache.Get(k, s.generation); known {
		return page, nil
	}
	page, err := codec.ReadPage(s.read, codec.AppendPageKey(s.buf[:0], s.key, id))
	if err != nil {
		return nil, err
	}
	s.cache.Fill(k, page, s.generation, s.latest)
	return page, nil
}

// Publisher returns the publisher of the view.
func (v *View) Publisher() *Publisher { return v.publisher }

// NextBackfill returns the step that follows what the view shows, which sends the sums of
// at most so many vertices and looks at so many; false: there is none.
func (v *View) NextBackfill(maxSums, maxScanned int) (s codec.BackfillStep, ok bool, err error) {
	if len(v.Backfills) == 0 || v.Descriptor == nil {
		return s, false, nil
	}
	f := v.Backfills[0]
	s = codec.BackfillStep{DerivedName: f.DerivedName, From: f.UpTo, To: codec.AfterSlot(v.Descriptor.Last)}
	def, known := v.Schema.EdgeTypeByID(codec.FindDerivedCounter(v.Schema, f.DerivedName).Over)
	if !known {
		return s, false, nil
	}
	from := f.UpTo.ClampTo(v.Descriptor)
	it, err := v.Snapshot.NewIter(kv.Span{Lower: from[:], Upper: codec.UpperBound(s.To)})
	if err != nil {
		return s, false, err
	}
	defer it.Close()
	w := codec.VertexScanner{Iter: it, Type: def}
	sums, scanned := 0, 0
	for ok := w.SeekAfter(from); ok; ok = w.Next() {
		if w.HasInEdges {
			sums++
		}
		if scanned++; sums == maxSums || scanned == maxScanned {
			s.To = codec.PrefixOf(w.Vertex)
			break
		}
	}
	return s, true, it.Error()
}

// BackfillProgress is how far the backfills of a view have come.
func (v *View) BackfillProgress() []graph.Backfill {
	if v.Descriptor == nil {
		return nil
	}
	var out []graph.Backfill
	for _, f := range v.Backfills {
		done := max(0, float64(f.UpTo.Slot())-float64(v.Descriptor.First))
		out = append(out, graph.Backfill{Vertex: f.Vertex, Metric: f.Metric, Done: done / (float64(v.Descriptor.Last-v.Descriptor.First) + 1)})
	}
	return out
}

// Counter reads a counter as the view shows it at its log time.
func (v *View) Counter(c *graph.CounterRef) (graph.CounterValue, error) {
	out := graph.CounterValue{Counter: *c}
	ref := codec.CounterRowRef(c)
	b, err := v.counterRow(ref.Row)
	if errors.Is(err, kv.ErrNotFound) {
		return out, nil
	}
	if err != nil {
		return out, fmt.Errorf("shard %d: %v: %w", v.Shard, ref, err)
	}
	row, err := counter.ParseRow(b)
	if err != nil {
		return out, v.publisher.Fail(fmt.Errorf("shard %d: %v: %w", v.Shard, ref, err))
	}
	got := row.Get(ref.Field, v.Now)
	out.Value, out.Exists, out.ExpireAt = got.Value, got.Exists, got.ExpireAt
	return out, nil
}

// Mark is the mark of a vertex; that of a plain one is zero.
func (v *View) Mark(x graph.Vertex) (codec.Mark, error) {
	if v.MarkCount == 0 {
		return codec.Mark{}, nil
	}
	row, err := v.Snapshot.Get(nil, codec.MarkKey(nil, x))
	if errors.Is(err, kv.ErrNotFound) {
		return codec.Mark{}, nil
	}
	if err != nil {
		return codec.Mark{}, err
	}
	mk, err := codec.DecodeMark(row)
	if err != nil {
		err = v.publisher.Fail(fmt.Errorf("shard %d: mark of vertex %v: %w", v.Shard, x, err))
	}
	return mk, err
}

// WithOwners adds to err who owns a slot, where that is not the view's shard.
func (v *View) WithOwners(s graph.Slot, err error) error {
	if v.Owners == nil || v.Descriptor.Owns(s) {
		return err
	}
	return fmt.Errorf("%w: %w", &graph.MovedError{Shard: v.Shard, Owners: v.Owners}, err)
}
