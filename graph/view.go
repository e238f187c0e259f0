package graph

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// view is the state of a shard after one cut: what a read sees from beginning to
// end. The machine publishes one after each cut; readers hold it while they
// read, and the last to let go closes its snapshot.
type view struct {
	views    *Publisher
	Shard    uint32
	Snapshot *snapshot
	// Overlay are the counters that the snapshot does not show as they are, under number; nil:
	// none. All else is in it, but for the change log: see member.settled.
	Overlay        *counter.Overlay
	OverlayVersion uint64
	generation     uint64
	position       uint64 // of the shard's last change
	// changeFloor is the position up to which the change log is trimmed.
	changeFloor uint64
	Retention   LogRetention
	totals      totals
	now         int64 // log time, µs
	elapsed     int64 // dedupe clock, µs
	// No counter expires before nextExpiry (log time), no answer is forgotten
	// before NextRequestIDExpiry (dedupe clock).
	nextExpiry, NextRequestIDExpiry int64

	owners     Owners
	Descriptor *ShardDescriptor // the shard's own slots; nil: none
	// Restoring: it serves nothing, and restore has to be ended.
	Restoring bool
	RestoreID uint64
	Lineage   *Lineage
	Origin    *SplitOrigin
	// backfills say which sums are not part of derived counters yet.
	backfills BackfillCursors
	// MarkCount vertices are not plain; jobs are at work on some of them.
	MarkCount int
	jobs      []runningJob

	schema   *Schema
	timeline uint64
	refs     atomic.Int64 // the machine's own one included
}

// snapshot is one of the store, which views have in common between two cuts.
type snapshot struct {
	kv.Snapshot
	views atomic.Int64
}

func newSnapshot(of kv.Snapshot) *snapshot {
	s := &snapshot{Snapshot: of}
	s.views.Store(1)
	return s
}

// share takes the snapshot for another view; false: it is closed.
func (s *snapshot) share() bool { return acquired(&s.views) }

// Close lets go of the snapshot for one view.
func (s *snapshot) Close() error {
	if s.views.Add(-1) > 0 {
		return nil
	}
	return s.Snapshot.Close()
}

// acquired adds one to references, unless the last is gone.
func acquired(refs *atomic.Int64) bool {
	for n := refs.Load(); n > 0; n = refs.Load() {
		if refs.CompareAndSwap(n, n+1) {
			return true
		}
	}
	return false
}

// acquire returns the newest view. It is released after the read. shard.ErrStopped: the replica
// was closed since its caller found it, as when it is moved away; another may answer.
func (p *Publisher) Acquire() (*view, error) {
	for {
		v := p.view.Load()
		if v == nil {
			return nil, kv.ErrStopped
		}
		if acquired(&v.refs) {
			return v, nil
		}
	}
}

// acquireAt returns a view at or past f, and waits for it up to the given time.
func (p *Publisher) AcquireAt(ctx context.Context, patience time.Duration, f freshness) (*view, error) {
	v, err := p.acquireIf(f)
	if v != nil || err != nil {
		return v, err
	}
	ctx, step := calltrace.Start(ctx, "newer state")
	defer step.End()
	timeout := time.NewTimer(patience)
	defer timeout.Stop()
	for {
		moved := p.moved.Changed()
		if v, err := p.acquireIf(f); v != nil || err != nil {
			return v, err
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return nil, fmt.Errorf("shard %d: waiting for position %d: %w", p.shard, f.pos, ctx.Err())
		case <-timeout.C:
			return nil, fmt.Errorf("shard %d: position %d: %w", p.shard, f.pos, ErrNotFresh)
		}
	}
}

// acquireIf returns the newest view if it is at or past f, else nil. Deliveries
// are looked at first: they are told after the view that holds them is out.
func (p *Publisher) acquireIf(f freshness) (*view, error) {
	if !p.HasReceived(f.incoming) {
		return nil, nil
	}
	v, err := p.Acquire()
	if err != nil {
		return nil, fmt.Errorf("shard %d: %w", p.shard, err)
	}
	if v.position < f.pos {
		v.release()
		return nil, nil
	}
	return v, nil
}

// settled is acquire for who reads counters or the change log in the view's snapshot: all that
// it is to show is there.
func (mb *member) settled() (v *view, err error) {
	if v, err = mb.views.Acquire(); err != nil || v.Overlay == nil {
		return v, err
	}
	v.release()
	s, err := mb.running()
	if err != nil {
		return nil, err
	}
	if failed := s.Flush(func() { v, err = mb.views.Acquire() }); failed != nil {
		return nil, failed
	}
	return v, err
}

// serving is settled for who reads whole shards: one that is being restored has no state that
// could be read, or found to be faulty.
func (mb *member) serving() (*view, error) {
	v, err := mb.settled()
	if err == nil && v.Restoring {
		v.release()
		return nil, fmt.Errorf("shard %d is being restored: %w", mb.id, kv.ErrNotLeader)
	}
	return v, err
}

// counterRow returns the row of a counter, kv.ErrNotFound where there is none.
func (v *view) counterRow(key []byte) ([]byte, error) {
	row, known := v.Overlay.Get(key, v.OverlayVersion)
	switch {
	case !known:
		return v.Snapshot.Get(nil, key)
	case row == nil:
		return nil, kv.ErrNotFound
	}
	return row, nil
}

// serves reports whether the view may answer for a slot.
func (v *view) serves(s Slot) bool { return v.Descriptor.owns(s) && !v.Restoring }

func (v *view) release() {
	if v.refs.Add(-1) == 0 {
		// Nothing is lost by an error here: the snapshot was only read.
		_ = v.Snapshot.Close()
	}
}

// Validate fails where the state under the view was replaced while it was read: rows vanish from
// snapshots then (RULES A6), and what was read means nothing.
func (v *view) Validate() error {
	if v.views.closed.Load() || !sameEpoch(v.generation, v.views.Generation()) {
		return fmt.Errorf("shard %d was sent the state of another replica meanwhile: %w", v.Shard, ErrReplicaBehind)
	}
	return nil
}

// ListError is Machine.ListError, but for what only seems to be damaged since rows vanished.
func (v *view) ListError(err error, l ListKey) error {
	if err == nil {
		return nil
	}
	if gone := v.Validate(); gone != nil {
		return gone
	}
	return v.views.listError(err, l)
}

// list opens an edge list as the view shows it.
func (v *view) list(l ListKey) (*edgelist.List, error) {
	list, err := edgelist.Open(&pageSource{key: l, cache: v.views.cache, read: v.Snapshot, cut: v.generation, begun: &v.views.generation})
	if err != nil {
		return nil, v.ListError(err, l)
	}
	v.views.activity.longest.note(l, list.Count())
	return list, nil
}

// pageSource reads the pages of one list through the cache.
type pageSource struct {
	key   ListKey
	cache *pageCache
	read  kv.Reader
	cut   uint64
	begun *atomic.Uint64
	buf   [headSize + pageSuffix]byte
}

// Page implements edgelist.Source.
func (s *pageSource) Page(id edgelist.PageID) (*edgelist.Page, error) {
	k := makePageKey(&s.key, id)
	if page, known := s.cache.get(k, s.cut); known {
		return page, nil
	}
	page, err := readPage(s.read, appendPageKey(s.buf[:0], s.key, id))
	if err != nil {
		return nil, err
	}
	s.cache.fill(k, page, s.cut, s.begun)
	return page, nil
}

func readPage(r rowGetter, key []byte) (*edgelist.Page, error) {
	value, err := r.Get(nil, key)
	if errors.Is(err, kv.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return edgelist.DecodePage(value)
}

func appendPageKey(b []byte, l ListKey, id edgelist.PageID) []byte {
	b = appendHeadKey(b, l)
	if id == (edgelist.PageID{}) {
		return b
	}
	b = append(b, byte(id.Order))
	return append(b, byte(id.Num>>24), byte(id.Num>>16), byte(id.Num>>8), byte(id.Num))
}

// Publisher returns the publisher of the view.
func (v *view) Publisher() *Publisher { return v.views }
