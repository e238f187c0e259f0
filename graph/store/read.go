package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/ranking"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv"
)

// A Reader serves reads from the local replicas. Methods that take ReadOptions return a consistency
// token. A later read that presents the token sees data that is at least as recent.
type Reader struct {
	meta             *graph.Metadata
	replicas         *replica.Set
	transport        *replica.Transport
	rankings         *ranking.Service
	tokenWaitTimeout time.Duration
	maxStaleness     time.Duration
	txns             sync.Pool // closed *readTxn values for reuse
}

func (r *Reader) errTooStale(id uint32) error {
	return r.replicas.WithLeaderHint(id,
		fmt.Errorf("shard %d: the replica may be more than %v behind its leader: %w",
			id, r.maxStaleness, kv.ErrNotLeader))
}

// errNotServed returns the error for a slot that v's shard does not serve. The error identifies the
// slot's owner.
func (r *Reader) errNotServed(v *view.View, slot graph.Slot) error {
	return v.WithOwners(slot, r.replicas.WithLeaderHint(v.Shard,
		fmt.Errorf("shard %d does not currently serve slot %d: %w", v.Shard, slot, kv.ErrNotLeader)))
}

// referToLeader marks kv.ErrNotLeader as the refusal of a follower that is too old for only this read, so
// that the router keeps sending it other reads. It returns other errors unchanged.
func (r *Reader) referToLeader(id uint32, err error) error {
	if !errors.Is(err, kv.ErrNotLeader) {
		return err
	}
	return r.replicas.WithLeaderHint(id, fmt.Errorf("%w: %w", graph.ErrNotFresh, err))
}

// checkLevel returns an error if the replica cannot currently serve a read at the given consistency level.
// Every read needs this check first, because the router may fall back to an arbitrary replica.
func (r *Reader) checkLevel(ctx context.Context, rep *replica.Replica, level graph.ReadLevel) error {
	switch {
	case level == graph.Linearizable:
		return rep.ReadIndex(ctx)
	case level != graph.MinimizeLatency:
		return nil
	case rep.Views.IsLeader():
		if group := rep.Group(); group != nil && !group.WasPaused() {
			return nil
		}
		return rep.ReadIndex(ctx) // Another node may have been elected while the process was paused.
	case r.replicas.CanServeStale(rep.ID):
		return nil
	}
	return r.errTooStale(rep.ID)
}

// outboxEnds calls Transport.OutboxEnds, limited to tokenWaitTimeout. It reports a failure as graph.ErrNotFresh.
func (r *Reader) outboxEnds(ctx context.Context, id uint32, slot graph.Slot) ([]codec.StreamPosition, error) {
	ctx, cancel := context.WithTimeout(ctx, r.tokenWaitTimeout)
	defer cancel()
	ends, ok := r.transport.OutboxEnds(ctx, id, slot)
	if !ok {
		return nil, fmt.Errorf(
			"shard %d: cannot confirm that the inverse edges required by the consistency token have arrived: %w",
			id, graph.ErrNotFresh)
	}
	return ends, nil
}

// readTxn holds the views of one read request, at most one per shard.
type readTxn struct {
	reader *Reader
	level  graph.ReadLevel
	tokens []*graph.Token
	minPos graph.Position // minimum shard position to read at, even if no token requires it
	// awaitAllInverses is set if a consistency token had no room to list its undelivered inverse edges. Each
	// shard being read must then first apply all updates that other shards have queued for it.
	awaitAllInverses bool

	views       []heldView
	viewIndex   *[graph.MaxShards]uint16 // for each shard, 1 + its index in views, or 0
	confirmed   []uint32                 // shards whose leadership reachFloor has confirmed
	releasedErr error                    // validation errors of views that were released early
	observed    graph.Token
	unobserved  []slotSource // slots that were read but are not in observed yet
	joiner      graph.RowJoiner
	rowReader   view.RowReader
	// untilSample is the number of reads until the next one that counts toward the activity of its slot,
	// or 0 if all of them count. Large batches are sampled, because all cores share the counters.
	untilSample    int
	sampleInterval int // reads that one sample stands for
	labelBudget    int // distinct labels that the lookups may still visit
}

// heldView is a view that a readTxn has acquired.
type heldView struct {
	*view.View
	reads uint64 // reads that have not been added to the replica's statistics yet
	fresh bool   // the view satisfies the tokens for all slots, so they need not be checked one by one
}

func (h heldView) release() {
	h.Publisher().Reads.Add(h.reads)
	h.Release()
}

// newReadTxn starts a read that satisfies opts. When continuing a paginated listing, firstPage is
// the consistency token from its first page; otherwise it is nil. The caller must close the result.
func (r *Reader) newReadTxn(opts graph.ReadOptions, firstPage *graph.Token) (*readTxn, error) {
	timeline := r.meta.Timeline()
	tx, ok := r.txns.Get().(*readTxn)
	if !ok {
		tx = &readTxn{viewIndex: new([graph.MaxShards]uint16)}
	}

	tx.reader = r
	tx.level = opts.Level
	tx.observed.Timeline = timeline

	for _, t := range [...]*graph.Token{opts.Token, firstPage} {
		if t == nil {
			continue
		}
		if !t.Accepts(timeline) {
			if err := r.meta.CheckTimeline(t.Timeline); err != nil {
				return nil, err
			}
		}

		tx.tokens = append(tx.tokens, t)
		if t.Overflow {
			tx.level = graph.Linearizable
			tx.awaitAllInverses = tx.awaitAllInverses || t.Undelivered
		}
	}

	return tx, nil
}

// close releases the views of tx and recycles it. It must be called only once.
func (tx *readTxn) close() {
	for _, v := range tx.views {
		tx.viewIndex[v.Shard] = 0
		v.release()
	}
	clear(tx.views)
	clear(tx.tokens)
	clear(tx.unobserved)
	tx.joiner.Clear()

	r := tx.reader
	*tx = readTxn{
		tokens:     tx.tokens[:0],
		views:      tx.views[:0],
		viewIndex:  tx.viewIndex,
		observed:   graph.Token{Seen: tx.observed.Seen[:0]},
		unobserved: tx.unobserved[:0],
		joiner:     tx.joiner,
		rowReader:  tx.rowReader,
	}
	r.txns.Put(tx)
}

// finish returns the consistency token of the read. It fails if a replica's state was replaced
// during the read, because the read may then have missed rows.
func (tx *readTxn) finish() (*graph.Token, error) {
	tx.loadPositions() // This precedes Validate, because replacing a replica's state also resets its positions.
	err := tx.releasedErr
	for _, v := range tx.views {
		err = errors.Join(err, v.Validate())
	}
	if err != nil {
		return nil, err
	}
	t := &graph.Token{Timeline: tx.observed.Timeline, Overflow: tx.observed.Overflow}
	if !t.Overflow { // An overflowed token forces a linearizable read, so its positions are redundant.
		t.Seen = slices.Clone(tx.observed.Seen)
	}
	return t, nil
}

// slotSource is a slot and the replica from which it was read.
type slotSource struct {
	replica *view.Publisher
	slot    graph.Slot
}

// observe adds a slot to the token of the read. Its position is loaded later, which can only raise it.
func (tx *readTxn) observe(replica *view.Publisher, slot graph.Slot) {
	if tx.observed.Overflow {
		return
	}
	tx.unobserved = append(tx.unobserved, slotSource{replica, slot})
	if len(tx.unobserved) == graph.MaxTokenSlots {
		tx.loadPositions()
	}
}

// loadPositions completes tx.observed. The positions are rarely in the CPU's cache, so it loads them in a
// short loop, in which the CPU waits for all of them at once.
func (tx *readTxn) loadPositions() {
	var positions [graph.MaxTokenSlots]graph.Position
	for i, s := range tx.unobserved {
		positions[i] = s.replica.LastChange(s.slot)
	}
	for i, s := range tx.unobserved {
		tx.observed.Observe(s.slot, positions[i])
	}
	clear(tx.unobserved)
	tx.unobserved = tx.unobserved[:0]
}

// vertexView returns a sufficiently fresh view of the shard that owns a vertex.
func (tx *readTxn) vertexView(ctx context.Context, vertex graph.Vertex) (*view.View, error) {
	return tx.slotView(ctx, graph.SlotOf(vertex), graph.HotKey{Vertex: vertex})
}

// slotView returns a sufficiently fresh view of the shard that owns slot. It counts a read of key,
// which may be the zero value.
func (tx *readTxn) slotView(ctx context.Context, slot graph.Slot, key graph.HotKey) (*view.View, error) {
	i, err := tx.admit(ctx, slot)
	if err != nil {
		return nil, err
	}
	tx.countRead(slot, key)
	tx.views[i].reads++
	return tx.views[i].View, nil
}

// admit returns the index in tx.views of a view that serves slot and is sufficiently fresh. It adds the
// slot to the token of the read. The index is valid until releaseView is called.
func (tx *readTxn) admit(ctx context.Context, slot graph.Slot) (uint16, error) {
	r := tx.reader
	for {
		id := r.meta.ShardOf(slot)
		v, err := tx.shardView(ctx, id, slot)
		if err != nil {
			return 0, err
		}

		if v.Serves(slot) {
			if v.Timeline != tx.observed.Timeline {
				return 0, fmt.Errorf("shard %d: a restore is being applied on this node: %w", id, graph.ErrNotFresh)
			}
			tx.observe(v.Publisher(), slot)
			return tx.viewIndex[id] - 1, nil
		}

		// The shard may know of a split that this node's metadata lacks. Update the metadata and look
		// up the slot's owner again.
		r.meta.ObserveOwners(v.Owners)
		if r.meta.ShardOf(slot) == id {
			return 0, r.errNotServed(v, slot)
		}
	}
}

// countRead counts a read toward the activity of its slot. It returns false if sampling has skipped the read.
func (tx *readTxn) countRead(slot graph.Slot, key graph.HotKey) (sampled bool) {
	switch tx.untilSample {
	case 0:
		tx.reader.replicas.Activity().AddRead(slot, key)
	case 1:
		tx.reader.replicas.Activity().AddSampledRead(slot, key, uint64(tx.sampleInterval))
		tx.untilSample = tx.sampleInterval
	default:
		tx.untilSample--
		return false
	}
	return true
}

// shardView returns a view of a shard that is fresh enough to read slot. It reuses a view held by tx if possible.
func (tx *readTxn) shardView(ctx context.Context, id uint32, slot graph.Slot) (*view.View, error) {
	if v := tx.heldView(id); v != nil && tx.views[tx.viewIndex[id]-1].fresh && v.Position >= tx.minPos &&
		v.Publisher().Readable(slot) {
		return v, nil
	}

	r := tx.reader
	rep, err := r.replicas.Lookup(id)
	if err != nil {
		return nil, err
	}
	group := rep.Group()
	if group != nil && group.Fault() != nil {
		return nil, fmt.Errorf("shard %d: %w: %w", id, kv.ErrReplicaFailed, group.Fault())
	}

	if err := rep.Views.WaitReadable(ctx, slot); err != nil {
		return nil, err
	}
	floor, err := tx.reachFloor(ctx, rep, slot)
	if err != nil {
		return nil, r.referToLeader(id, err)
	}

	v := tx.heldView(id)
	required := tx.requiredFreshness(id, slot)
	required.Position = max(required.Position, floor)
	if v == nil {
		if err := r.checkLevel(ctx, rep, tx.level); err != nil {
			return nil, r.replicas.WithLeaderHint(id, err)
		}
		if tx.awaitAllInverses {
			if required.Incoming, err = r.outboxEnds(ctx, id, slot); err != nil {
				return nil, err
			}
		}
	}

	// A view that tx acquired earlier for another slot may be too old for this slot. If so, replace it.
	if v == nil || v.Position < required.Position || len(required.Incoming) > 0 {
		tx.releaseView(id)
		if v, err = r.acquireView(ctx, rep, required); err != nil {
			return nil, err
		}
		tx.views = append(tx.views, heldView{View: v, fresh: tx.satisfiedBy(v)})
		tx.viewIndex[id] = uint16(len(tx.views))
	}

	return v, nil
}

// satisfiedBy reports whether v is recent enough for the tokens of tx in every slot that it owns.
func (tx *readTxn) satisfiedBy(v *view.View) bool {
	own := v.Descriptor
	return !slices.ContainsFunc(tx.tokens, func(t *graph.Token) bool {
		if own == nil {
			return true
		}
		required := t.Requirement(own.First, own.Last)
		required.Linearizable = false // The level of tx has taken care of that.
		return !required.MetAt(v.Position)
	})
}

// readReplicaWait is how long a read replica waits for the changes that a token requires. It covers
// the longest pause between the batches in which the leader sends them.
const readReplicaWait = 60 * time.Millisecond

// acquireView returns a view of the replica that has the required changes. The leader waits for them. So
// does a read replica, briefly, because committed changes are already on their way to it. A follower refers
// the read to the leader instead, because the followers of an idle shard learn of a commit tens of
// milliseconds late, which is much longer than a round trip.
func (r *Reader) acquireView(ctx context.Context, rep *replica.Replica, required view.Freshness) (*view.View, error) {
	requiresNothing := required.Position == 0 && len(required.Incoming) == 0
	if requiresNothing || rep.Views.IsLeader() {
		return rep.Views.AcquireAt(ctx, r.tokenWaitTimeout, required)
	}
	v, err := rep.Views.AcquireAt(ctx, 0, required)
	group := rep.Group()
	if !errors.Is(err, graph.ErrNotFresh) || group == nil || !group.HasLeader() {
		return v, err
	}
	if group.IsLearner() && r.replicas.CanServeStale(rep.ID) {
		v, err = rep.Views.AcquireAt(ctx, readReplicaWait, required)
	}
	if errors.Is(err, graph.ErrNotFresh) {
		err = r.replicas.WithLeaderHint(rep.ID, fmt.Errorf("%w: %w", err, kv.ErrNotLeader))
	}
	return v, err
}

// reachFloor ensures that the replica is fresh enough for each token's Floor(slot), an upper bound
// on the position that the client has seen. The shard may never reach that bound, so a
// replica that is behind it calls ReadIndex instead of waiting. The result is the minimum position
// that the read's view must have, or 0.
func (tx *readTxn) reachFloor(
	ctx context.Context, rep *replica.Replica, slot graph.Slot,
) (floor graph.Position, err error) {
	for _, t := range tx.tokens {
		floor = max(floor, t.Requirement(slot, slot).Floor)
	}
	if floor == 0 || tx.level == graph.Linearizable || slices.Contains(tx.confirmed, rep.ID) {
		return 0, nil
	}
	if v := rep.Views.Peek(); v != nil && v.Position >= floor {
		return floor, nil
	}
	if err := rep.ReadIndex(ctx); err != nil {
		return 0, err
	}
	tx.confirmed = append(tx.confirmed, rep.ID)
	tx.releaseView(rep.ID) // It may predate the confirmation.
	return 0, nil
}

func (tx *readTxn) heldView(id uint32) *view.View {
	if id >= graph.MaxShards || tx.viewIndex[id] == 0 {
		return nil
	}
	return tx.views[tx.viewIndex[id]-1].View
}

func (tx *readTxn) releaseView(id uint32) {
	at := tx.viewIndex[id]
	if at == 0 {
		return
	}
	tx.loadPositions()
	v := tx.views[at-1]
	last := len(tx.views) - 1
	tx.views[at-1], tx.viewIndex[tx.views[last].Shard] = tx.views[last], at
	tx.views = slices.Delete(tx.views, last, last+1)
	tx.viewIndex[id] = 0
	tx.releasedErr = errors.Join(tx.releasedErr, v.Validate())
	v.release()
}

// requiredFreshness returns what the shard must have applied before a read of slot satisfies the tokens of
// tx: a position in its own change log, and any required updates from other shards.
func (tx *readTxn) requiredFreshness(id uint32, slot graph.Slot) view.Freshness {
	f := view.Freshness{Position: tx.minPos}
	for _, t := range tx.tokens {
		f.Position = max(f.Position, t.Requirement(slot, slot).Position)
		for _, p := range t.Pending {
			switch {
			case p.Dst != slot:
			case p.Src == id:
				f.Position = max(f.Position, p.Position)
			default:
				f.Incoming = append(f.Incoming, codec.StreamPosition{Shard: p.Src, Position: p.Position})
			}
		}
	}
	return f
}

// errSchemaDiffers means that the requesting node's schema has an edge type ID that this node's
// schema lacks. It is retryable, because valid reads encounter it briefly after a destination type
// is added or dropped.
var errSchemaDiffers = fmt.Errorf("a schema change has not reached all nodes yet: %w", graph.ErrNotFresh)

// resolveList is like Schema.Resolve, but returns errSchemaDiffers for an unknown edge type.
func resolveList(schema *graph.Schema, key graph.ListKey) (graph.ListKey, error) {
	key, err := schema.Resolve(key)
	if err != nil {
		if _, known := schema.EdgeTypeByID(key.Type); !known {
			err = errSchemaDiffers
		}
	}
	return key, err
}

func (tx *readTxn) openList(ctx context.Context, key graph.ListKey) (*edgelist.List, error) {
	v, err := tx.vertexView(ctx, key.Vertex)
	if err != nil {
		return nil, err
	}
	return v.List(key)
}

// listError passes an error from reading a list to View.ListError, which reports corruption to the replica.
func (tx *readTxn) listError(err error, key graph.ListKey) error {
	for _, v := range tx.views {
		if v.Descriptor.Owns(graph.SlotOf(key.Vertex)) {
			return v.ListError(err, key)
		}
	}
	return err
}

// forEachList opens each list and passes it to the callback. It returns one consistency token that
// covers all the lists.
func (r *Reader) forEachList(
	ctx context.Context, opts graph.ReadOptions, keys []graph.ListKey, read func(i int, list *edgelist.List) error,
) (*graph.Token, error) {
	tx, err := r.newReadTxn(opts, nil)
	if err != nil {
		return nil, err
	}
	defer tx.close()

	schema := r.meta.Schema()
	for i, key := range keys {
		if key, err = resolveList(schema, key); err != nil {
			return nil, err
		}

		list, err := tx.openList(ctx, key)
		if err != nil {
			return nil, err
		}
		if err := read(i, list); err != nil {
			return nil, tx.listError(err, key)
		}
	}

	return tx.finish()
}
