package state

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/prefetch"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/dedupe"
	"github.com/lianadb/liana/kv/writebehind"
)

// Config configures a Machine. The callbacks may be nil. Only OnCorrupt may block.
type Config struct {
	ID    uint32
	Store kv.Store
	Lists edgelist.Options
	// Seed selects the adds that check the size of their list. It changes no result, and clients must not know it.
	Seed uint64
	// Memory, if non-nil, replaces the default memory limits.
	Memory *Memory
	// Activity, if non-nil, collects read and write statistics. All replicas on a node share it.
	Activity *view.Activity
	// Replay prepares the Machine for Machine.Replay. It must not be set for a replica.
	Replay bool
	// MaxFeatureLevel is the highest level that the Machine accepts. Zero selects graph.CurrentFeatureLevel.
	MaxFeatureLevel uint32

	// OnOwnersChanged is called after a change to the slot-to-shard assignment becomes visible to readers.
	OnOwnersChanged func(graph.Owners)
	// OnSplit is called once a split has written the initial state of the new shard.
	OnSplit func(child uint32)
	// OnSchema is called with the shard's schema before state that depends on it becomes visible to readers.
	OnSchema func(*graph.Schema)
	// OnClientWrite is called for each command of a client that the replica applies, unless it starts jobs.
	OnClientWrite func()
	// OnCorrupt is called when the replica detects corruption or another storage failure. The
	// callback returns true if it stopped the replica.
	OnCorrupt func(error) (stopped bool)
	// OnMismatch is called when a change cannot be applied normally to a list. Either the change
	// contradicts the list, for example by adding an inverse edge that is already there, or a list of
	// incoming edges is corrupt.
	OnMismatch func(error)
	// OtherReplicas returns the slot ranges of the node's replicas, except for the given shard.
	OtherReplicas func(except uint32) []graph.ShardDescriptor
}

// Machine is the state machine of one shard. It implements kv.StateMachine. Only Views, Parts,
// ValidateKey, IsSplitCommand, Prefetch and Close may be called concurrently with other methods.
type Machine struct {
	cfg    Config // cfg.Store is store
	store  *writebehind.Store
	cache  *pagecache.Cache
	views  *view.Publisher
	outbox OutboxListener

	prefetcher  *prefetch.Prefetcher
	loadedLists atomic.Pointer[listSet] // the field lists, for concurrent methods

	// The load method recreates these components, so no stale state survives a snapshot
	// installation.
	restore  *restoreState
	meta     *metadata
	log      *changeLog
	streams  *streamSet
	lists    *listSet
	marks    *markSet
	ids      *dictionary
	counters *counterSet
	derived  *derivedCounters
	edges    *edgeWriter
	jobs     *jobRunner
	purge    *purger
	bulk     *bulkLoader

	work           workBudget
	entry          entryState
	batch          batchState
	overlayVersion uint64 // number of views that were published without a write
}

// entryState holds work that is deferred until all commands of a Raft log entry have been applied.
type entryState struct {
	owners    graph.Owners // newer slot owners, or nil
	split     *codec.Split
	recovered bool // the entry recovers the shard from the loss of its quorum
	effects   kv.Effects
}

// batchState describes the Raft entries that have been applied but not yet written to the store.
type batchState struct {
	startPos   graph.Position
	startTime  int64
	deferrable bool        // all commands are deferrable
	checkpoint uint64      // checkpoint ID under which to keep the next view, or 0
	child      *childShard // shard that was split off, or nil
	lostSlots  bool
}

// Open loads a shard's state and makes it visible to readers. A shard with no stored state stays
// uninitialized until it applies CmdInit.
func Open(cfg Config, cache *pagecache.Cache) (*Machine, error) {
	if cfg.Activity == nil {
		cfg.Activity = new(view.Activity)
	}
	if cfg.Memory == nil {
		cfg.Memory = NewMemory(0)
	}
	cfg.MaxFeatureLevel = cmp.Or(cfg.MaxFeatureLevel, graph.CurrentFeatureLevel)

	store := writebehind.New(cfg.Store, graph.Merger())
	cfg.Store = store

	m := &Machine{
		cfg:    cfg,
		store:  store,
		cache:  cache,
		outbox: noOutbox{},
		work:   workBudget{limit: entryWork, owners: stepOwners},
	}
	m.views = view.NewPublisher(cfg.ID, cache, cfg.Activity, cfg.OnCorrupt)
	m.prefetcher = prefetch.New(m.views)
	if err := m.load(dedupe.Clock{}); err != nil {
		m.lists.filter.Close()
		return nil, fmt.Errorf("shard %d: %w", cfg.ID, codec.MarkCorruption(err))
	}
	return m, m.RenewView()
}

// load creates the state machine's components and loads their state from the store.
func (m *Machine) load(clock dedupe.Clock) error {
	rows := shardRows{store: m.cfg.Store, shard: m.cfg.ID}
	m.batch = batchState{checkpoint: m.batch.checkpoint}
	m.restore = &restoreState{upload: upload{rows: rows}}
	m.meta = &metadata{rows: rows, restore: m.restore, clock: clock}
	m.log = newChangeLog(rows, m.cfg.Activity)
	m.streams = &streamSet{rows: rows}

	if m.lists != nil {
		m.lists.filter.Close()
	}
	m.lists = newListSet(rows, &m.cfg, m.meta, m.cache, m.views, m.prefetcher.Reader(prefetch.Pages, rows.store))
	defer m.loadedLists.Store(m.lists)

	ids := m.prefetcher.Reader(prefetch.IDs, rows.store)
	m.marks = newMarkSet()
	m.ids = &dictionary{work: &m.work, store: ids, meta: m.meta, log: m.log, lists: m.lists}
	m.counters = &counterSet{
		store:       m.prefetcher.Reader(prefetch.Counters, rows.store),
		requestRows: ids,
		views:       m.views,
		meta:        m.meta,
		log:         m.log,
		marks:       m.marks,
		work:        &m.work,
	}

	m.derived = &derivedCounters{
		rows:     rows,
		meta:     m.meta,
		log:      m.log,
		streams:  m.streams,
		lists:    m.lists,
		counters: m.counters,
		work:     &m.work,
		deltas:   map[graph.CounterRef]graph.Sum{},
		unsent:   map[summand]graph.Sum{},
		periods:  map[summand][]graph.Period{},
	}
	m.counters.onMetricChanged = m.derived.metricChanged

	m.edges = &edgeWriter{
		meta:      m.meta,
		log:       m.log,
		streams:   m.streams,
		lists:     m.lists,
		marks:     m.marks,
		ids:       m.ids,
		counters:  m.counters,
		derived:   m.derived,
		work:      &m.work,
		replaying: m.cfg.Replay,
	}

	m.jobs = &jobRunner{
		meta:     m.meta,
		log:      m.log,
		streams:  m.streams,
		lists:    m.lists,
		marks:    m.marks,
		counters: m.counters,
		edges:    m.edges,
		work:     &m.work,
	}

	m.purge = &purger{rows: rows, meta: m.meta, log: m.log, lists: m.lists, marks: m.marks, counters: m.counters}
	m.bulk = &bulkLoader{
		upload:   upload{rows: rows},
		meta:     m.meta,
		log:      m.log,
		lists:    m.lists,
		marks:    m.marks,
		ids:      m.ids,
		derived:  m.derived,
		counters: m.counters,
	}

	if err := m.loadLevel(); err != nil {
		return err
	}

	found, err := m.log.load()
	if err != nil {
		return err
	}
	if !found {
		return nil
	}

	if err := errors.Join(m.restore.load(), m.meta.load(), m.streams.load(), m.lists.load(), m.derived.load(),
		m.purge.load(), m.bulk.load()); err != nil {
		return err
	}
	return m.openSlots()
}

// openSlots loads the part of the shard's state whose keys are prefixed by slot instead of by shard ID.
func (m *Machine) openSlots() error {
	own := m.meta.own
	if own == nil {
		return nil
	}
	if !m.cfg.Replay { // A replay knows which edges are new.
		m.lists.filter.SetSlots(own)
	}
	for s := own.First; s <= own.Last; s++ {
		m.views.SetLastChange(s, m.log.pos)
	}
	return errors.Join(m.counters.open(), m.marks.load(m.cfg.Store, own), m.derived.fanOuts.load(m.cfg.Store, own))
}

// Views returns the Publisher from which readers get snapshots of the shard.
func (m *Machine) Views() *view.Publisher { return m.views }

// SetOutboxListener sets the listener that is notified of updates to send to other shards. It must
// be called before the first entry is applied.
func (m *Machine) SetOutboxListener(l OutboxListener) { m.outbox = l }

// Close stops the outbox listener, closes the publisher and releases the edge filters.
func (m *Machine) Close() {
	m.outbox.Stop()
	m.views.Close()
	m.loadedLists.Load().filter.Close()
}

// SetLeader implements kv.StateMachine.
func (m *Machine) SetLeader(leader bool) {
	m.views.SetLeader(leader)

	// Acknowledgments since the last trim were only in the previous leader's memory. A new leader therefore starts
	// from the replicated state of the streams, and the receivers skip what they already have.
	m.outbox.Stop()
	if leader {
		m.outbox.Start(m.streams.states())
	}
}

// Apply implements kv.StateMachine.
func (m *Machine) Apply(e kv.LogEntry) ([]any, error) {
	m.meta.clock = dedupe.Clock{Now: e.Now, Elapsed: e.Elapsed}
	m.entry = entryState{}
	m.log.observeTerm(e.Term, e.Now)
	if e.RewoundFrom != 0 {
		m.rewindClock(e.RewoundFrom)
	}
	m.meta.clock.RewoundFrom = m.log.clock.rewoundFrom
	m.log.startEntry(e.Now)
	m.work.startEntry()

	results := make([]any, len(e.Commands))
	for i, cmd := range e.Commands {
		var err error
		if results[i], err = m.applyCommand(cmd); err != nil {
			return nil, m.views.Fail(fmt.Errorf("shard %d: entry %d, command %d: %w", m.cfg.ID, e.Index, i, err))
		}
	}

	if err := m.finishEntry(); err != nil {
		return nil, m.views.Fail(fmt.Errorf("shard %d: entry %d: %w", m.cfg.ID, e.Index, err))
	}
	return results, nil
}

// applyInit applies CmdInit, which initializes a new shard or updates the schema of an existing one.
func (m *Machine) applyInit(body []byte) error {
	schema, shards, err := codec.DecodeInit(body)
	if err != nil {
		return err
	}

	if old := m.meta.schema; old != nil {
		if schema.Version <= old.Version {
			return nil
		}

		// The rows of changed periods can be found only with the schema that has changed them.
		if err := m.counters.logChanges(); err != nil {
			return err
		}

		m.meta.setSchema(schema)
		m.log.appendState(m.log.rows.key(codec.LocalSchema), schema.Encode())
		m.derived.startBackfills(old)
		m.derived.startAnnouncements(old)
		m.purge.start(old.Version)
		return nil
	}

	owners := graph.InitialOwners(shards)
	own := owners.OfShard(m.cfg.ID)
	if own == nil {
		return kv.Corruptionf("shard %d is not one of the %d initial shards", m.cfg.ID, shards)
	}

	// Replaying the Raft log from the start gives this shard its original slot range. If the shard
	// has since been split, that could overwrite a child shard's data on this node, so reject any
	// overlap. Such a replica normally starts from a snapshot instead.
	for _, other := range m.otherReplicas() {
		if other.First <= own.Last && other.Last >= own.First {
			return fmt.Errorf("cannot replay the Raft log because the log begins before a split: "+
				"slots %d to %d belong to shard %d on this node",
				other.First, other.Last, other.Shard)
		}
	}

	m.meta.setSchema(schema)
	m.meta.setOwners(owners)
	return m.openSlots()
}

// finishEntry encodes the change records produced by the current Raft entry as storage rows.
// Records are grouped by entry, not by write batch, so that replicas write identical rows even if
// they batch entries differently.
func (m *Machine) finishEntry() error {
	if err := m.derived.finishEntry(); err != nil {
		return err
	}
	if err := m.counters.finishEntry(); err != nil {
		return err
	}

	m.log.finishEntry(m.meta.clock.Now)
	m.streams.finishRow()
	m.bulk.finishEntry()
	m.prefetcher.FinishEntry()

	// Write the batch now if this entry requested a checksum, which reads from the store, or advanced a restore,
	// whose next part bypasses the batch.
	m.entry.effects.Write = m.batch.checkpoint != 0 || m.restore.dirty
	m.entry.effects.Write = m.entry.effects.Write || m.streams.needsWrite() || m.bulk.dirty || m.bufferFull()

	if m.entry.owners != nil {
		if err := m.adoptOwners(m.entry.owners); err != nil {
			return err
		}
	}
	if m.entry.split != nil {
		m.split(*m.entry.split)
	}
	return nil
}

// AfterEntry implements kv.Splitter.
func (m *Machine) AfterEntry() kv.Effects { return m.entry.effects }

// WriteBatch implements kv.StateMachine.
func (m *Machine) WriteBatch(b kv.Batch) error {
	m.prefetchTailMerges(m.lists.chooseTailMerges())
	// Write the new shard of a split last, because it takes over rows that the other components write.
	for _, write := range [...]func(kv.Batch) error{
		m.restore.write, m.writeLists, m.counters.write, m.marks.write, m.ids.write, m.log.write, m.streams.write,
		m.derived.write, m.purge.write, m.bulk.write, m.meta.write, m.writeChild,
	} {
		if err := write(b); err != nil {
			return m.views.Fail(fmt.Errorf("shard %d: write batch: %w", m.cfg.ID, err))
		}
	}
	return nil
}

// writeLists writes the edge lists and then starts the batch's cache version. Tail merges use prefetched pages, which
// are valid only until then.
func (m *Machine) writeLists(b kv.Batch) error {
	err := m.lists.write(b)
	m.prefetcher.FinishEntry()
	m.views.BeginWrite()
	return err
}

// Commit writes all applied changes to the store, without syncing, and makes them visible to
// readers. Use it only when the Machine runs without a Raft group.
func (m *Machine) Commit() error {
	b := m.cfg.Store.NewBatch()
	defer b.Close()
	if err := m.WriteBatch(b); err != nil {
		return err
	}
	if err := b.Commit(kv.NoSync); err != nil {
		return m.views.Fail(err)
	}
	m.Publish(0)
	return nil
}

// Parts implements kv.StateMachine.
func (m *Machine) Parts() kv.SpanSet {
	if v := m.views.Peek(); v != nil {
		return codec.ShardParts(m.cfg.ID, v.Descriptor)
	}
	return codec.ShardParts(m.cfg.ID, nil)
}

// ValidateKey implements kv.KeyValidator.
func (m *Machine) ValidateKey(key []byte) error {
	if !codec.IsKnownKey(key) {
		return kv.Corruptionf("row of an unknown kind: key %x", key)
	}
	return nil
}

// BeforeReplace implements kv.ReplaceObserver.
func (m *Machine) BeforeReplace() {
	m.views.Invalidate()

	// If the replacement fails, the machine continues with its unwritten changes. The packed counts have just forgotten
	// those, so they must be written before the next view.
	m.batch.deferrable = false
}

// Restore implements kv.StateMachine.
func (m *Machine) Restore() error {
	m.views.Invalidate()
	for from := range uint32(graph.MaxShards) {
		m.views.SetReceived(from, 0)
	}
	if err := m.load(m.meta.clock); err != nil {
		return m.views.Fail(fmt.Errorf("shard %d: %w", m.cfg.ID, err))
	}
	return nil
}
