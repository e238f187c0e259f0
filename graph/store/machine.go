package store

import (
	"bytes"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/statemachine"
)

// Machine is the state machine of one shard: its edge lists, counters, change
// log, outbox and cursors. It implements shard.Machine. Apply, Cut, Publish and
// Lead are never called concurrently; everything readers touch is behind view,
// last and cache.
//
// Invariant: between Cut and the next Apply, the store holds all of the state and
// the working set (lists, rows, trims, dirty streams) is empty.
type Machine struct {
	cfg   MachineConfig
	cache *pagecache.Cache

	// State, as the last applied entry left it.
	timeline    uint64
	schema      *graph.Schema // nil before the first init command
	pos         uint64        // of the last change
	totals      codec.Totals
	family      *codec.Lineage     // nil: never split
	birth       *graph.SplitOrigin // nil: not split off
	changeFloor uint64             // changes at or below are trimmed from the change log
	retained    codec.LogRetention
	streams     atomic.Pointer[map[uint32]*stream]
	recoveries  uint64                 // how often the majority was lost
	owners      graph.Owners           // nil before the first init command
	own         *graph.ShardDescriptor // of this shard in owners; nil: none
	counters    *counter.State         // nil without slots
	rowKey      []byte                 // of refOf
	backfills   codec.BackfillCursors
	marks       marks
	restore     restore

	// Working set since the last cut.
	lists     map[graph.ListKey]*openList
	rows      []row
	trims     []codec.Trim
	touched   []graph.SlotPosition // slots changed, for last
	schemaNew bool
	recovered bool // recoveries is to be cut
	ownersNew bool // to be cut
	// backfills are to be cut
	backfillsNew bool
	ownersTold   bool  // to cfg.Learn
	retainedNew  bool  // to be cut
	rewrites     []row // of outboxes; without a value: to be deleted
	child        *child
	ceded        bool            // slots are another shard's since a lost split
	treesNoted   map[string]bool // heads of lists that became trees, or are none any more
	floorCut     uint64          // changeFloor as the last cut wrote it
	shown        shown

	// Of the entry being applied.
	entry    statemachine.Entry
	changes  codec.RowWriter
	derived  derivedSums
	ends     pendingSplits
	due      statemachine.Effects
	changed  changedCounters
	tellings uint64 // of changed, since the start
	sealing  uint64 // the view of the next cut is kept under this name

	// For readers.

	views   *view.Publisher
	outbox  OutboxListener
	blind   blind
	scratch edgelist.Scratch

	// What the last Cut wrote, for the cache.
	keys    []pagecache.Key
	written []*edgelist.Page
	stale   []pagecache.Key // written without being read
}

// MachineConfig configures the state machine of a shard.
type MachineConfig struct {
	ID    uint32
	Store kv.Store
	Lists edgelist.Options
	// Learn, where set, is told whom the state calls the owners of slots, and Born that a
	// shard was split off. They must not wait.
	Learn func(graph.Owners)
	Born  func(child uint32)
	// Entered, where set, is told the timeline of each view. It must not wait.
	Entered func(timeline uint64)
	// Damaged, where set, is told once of the first fault, and whether it stops the shard on
	// this node. It must not wait.
	Damaged func(error) (stops bool)
	// Misfit, where set, is told of each record that did not fit the list that it was for,
	// which was made to fit. It must not wait.
	Misfit func(error)
	// Others, where set, returns the claims of the other replicas on this node.
	Others func(own uint32) []graph.ShardDescriptor
	// CounterRows bounds the counter rows kept decoded; 0: as kv/counter does. It changes
	// speed only.
	CounterRows int
	// Activity is told what the shard is busy with; nil: nobody asks.
	Activity *view.Activity
}

// CounterConfig is the configuration of the counters of this shard.
func (m *Machine) counterConfig(own *graph.ShardDescriptor) counter.Config {
	c := codec.CounterConfig(own)
	c.CacheRows = m.cfg.CounterRows
	return c
}

// row is a change or outbox row on its way into the next cut. An outbox row
// names its stream.
type row struct {
	key, value []byte
	last       uint64
	to         *stream
}

// openList is an edge list in the working set.
type openList struct {
	key     graph.ListKey
	w       *edgelist.Writer // nil: not read
	wasTree bool             // when it was read
	emptied bool             // whatever is stored of it goes
	unread  []edgelist.Edge  // adds to a list that is not read
	version uint64           // of the last of them
}

// openMachine reads the state of a shard, or begins an empty one.
func openMachine(cfg MachineConfig, cache *pagecache.Cache) (*Machine, error) {
	if cfg.Activity == nil {
		cfg.Activity = new(view.Activity)
	}
	m := &Machine{
		cfg: cfg, cache: cache, marks: newMarks(),
		lists: map[graph.ListKey]*openList{}, blind: newBlind(), treesNoted: map[string]bool{},
		changes: codec.RowWriter{WithPrev: true},
		derived: derivedSums{sums: map[graph.CounterRef]int64{}},
		views:   view.NewPublisher(cfg.ID, cache, cfg.Activity, cfg.Damaged),
	}
	m.streams.Store(&map[uint32]*stream{})
	if err := m.load(); err != nil {
		return nil, fmt.Errorf("shard %d: %w", cfg.ID, codec.MarkCorruption(err))
	}
	return m, m.RenewView()
}

// Apply implements shard.Machine.
func (m *Machine) Apply(e statemachine.Entry) ([]any, error) {
	m.entry = e
	results := make([]any, len(e.Commands))
	for i, cmd := range e.Commands {
		res, err := m.command(cmd)
		if err != nil {
			return nil, m.views.Fail(fmt.Errorf("shard %d: entry %d, command %d: %w", m.cfg.ID, e.Index, i, err))
		}
		results[i] = res
	}
	if err := m.endEntry(); err != nil {
		return nil, m.views.Fail(fmt.Errorf("shard %d: entry %d: %w", m.cfg.ID, e.Index, err))
	}
	return results, nil
}

func (m *Machine) command(cmd []byte) (any, error) {
	if len(cmd) == 0 {
		return nil, kv.Corruptionf("empty command")
	}
	kind, body := cmd[0], cmd[1:]
	m.shown.able = m.shown.able && countsOnly(kind)
	if m.restore.shut() && restsWhileShut(kind) {
		return nil, nil
	}
	if m.schema == nil && kind == codec.CmdSetOwners {
		return nil, nil // a recovery's, of a shard that has no slots yet
	}
	if m.schema == nil && kind != codec.CmdInit && kind != codec.CmdRecover {
		return nil, fmt.Errorf("command kind %d before init: %w", kind, kv.ErrCorruption)
	}
	switch kind {
	case codec.CmdInit:
		return nil, m.applyInit(body)
	case codec.CmdMutate:
		return m.applyMutate(body)
	case codec.CmdDeliver:
		return m.applyDeliver(body)
	case codec.CmdSetOwners:
		return nil, m.applyClaims(body)
	case codec.CmdSplit:
		return m.applySplit(body)
	case codec.CmdTrim:
		return nil, m.applyTrim(body)
	case codec.CmdIncrement:
		return m.applyIncrement(body)
	case codec.CmdSetCounter:
		return m.applySetCounter(body)
	case codec.CmdRemoveCounter:
		return m.applyRemoveCounter(body)
	case codec.CmdEdit:
		return m.applyEdits(body)
	case codec.CmdExpire:
		_, err := m.counters.Sweep(m.clock(), sweepLimit)
		return nil, err
	case codec.CmdBackfill:
		return nil, m.applyBackfill(body)
	case codec.CmdMark:
		return m.applyMark(body)
	case codec.CmdJobStep:
		return nil, m.applyStep(body)
	case codec.CmdJobEnd:
		return nil, m.applyEnd(body)
	case codec.CmdStreamEnd:
		return m.applyGiven(body)
	case codec.CmdRepairInverse:
		return m.applyTell(body)
	case codec.CmdAdjust:
		return m.applyAmendment(body)
	case codec.CmdCheckpoint:
		return m.applySeal(body)
	case codec.CmdClearList:
		return m.applyEmpty(body)
	case codec.CmdRestore:
		return m.applyRestore(body)
	case codec.CmdRecover:
		return nil, m.applyRecover()
	case codec.CmdSkip:
		return m.applySkip(body)
	case codec.CmdSetRetention:
		return nil, m.applyRetain(body)
	}
	return nil, codec.ErrUnknownCommand(kind)
}

// applyInit sets the timeline and a schema. It is the first command of a shard
// and comes again with each newer schema.
func (m *Machine) applyInit(body []byte) error {
	timeline, s, shards, err := codec.DecodeInit(body)
	if err != nil {
		return err
	}
	if m.schema != nil && s.Version <= m.schema.Version {
		return nil // proposed twice
	}
	if m.schema == nil {
		m.timeline = timeline
		if err := m.found(shards); err != nil {
			return err
		}
	}
	old := m.schema
	m.schema, m.schemaNew = s, true
	if old != nil {
		m.beginBackfills(old)
	}
	return nil
}

// endEntry turns what the entry changed into rows.
func (m *Machine) endEntry() error {
	if err := m.flushDerived(); err != nil {
		return err
	}
	if err := m.flushChangedCounters(); err != nil {
		return err
	}
	if !m.changes.Empty() {
		m.logChanges(bytes.Clone(m.changes.Buf), m.changes.Pos)
		m.changes.Reset()
	}
	for _, s := range m.sortedStreams() {
		if s.open.Empty() {
			continue
		}
		m.rows = append(m.rows, row{
			key: codec.OutboxKey(nil, m.cfg.ID, s.Peer, s.open.Pos), value: bytes.Clone(s.open.Buf), last: s.open.Pos, to: s,
		})
		s.open.Reset()
	}
	m.trimChanges()
	return m.endSplits()
}

// next gives a change of slot its position.
func (m *Machine) next(slot graph.Slot) uint64 {
	m.pos++
	m.cfg.Activity.AddWrite(slot)
	if n := len(m.touched); n > 0 && m.touched[n-1].Slot == slot {
		m.touched[n-1].Pos = m.pos
	} else {
		m.touched = append(m.touched, graph.SlotPosition{Slot: slot, Pos: m.pos})
	}
	return m.pos
}

// owns reports whether operations on a slot may be made here now.
func (m *Machine) owns(s graph.Slot) bool { return m.own.Owns(s) && !m.restore.shut() }

func (m *Machine) clock() counter.Clock {
	return counter.Clock{Now: m.entry.Now, Elapsed: m.entry.Elapsed}
}

// open returns the list l of the working set, read.
func (m *Machine) open(l graph.ListKey) (*openList, error) {
	o, ok := m.lists[l]
	if ok && o.w != nil {
		return o, nil
	}
	if !ok {
		o = &openList{key: l}
	}
	if err := m.readNow(o); err != nil {
		return nil, err
	}
	m.lists[l] = o
	return o, nil
}

// WriteBatch implements shard.Machine.
func (m *Machine) WriteBatch(b kv.Batch) error {
	// From here on, what a reader fetched under the last cut may be out of date.
	m.views.BeginWrite()
	if err := m.cutAll(b); err != nil {
		return m.views.Fail(fmt.Errorf("shard %d: cut: %w", m.cfg.ID, err))
	}
	return nil
}

func (m *Machine) cutAll(b kv.Batch) error {
	if err := m.cutRestore(b); err != nil {
		return err
	}
	lists := make([]*openList, 0, len(m.lists))
	for _, o := range m.lists {
		lists = append(lists, o)
	}
	slices.SortFunc(lists, func(a, b *openList) int { return codec.CompareLists(&a.key, &b.key) })
	for _, o := range lists {
		if err := m.flushList(b, o); err != nil {
			return fmt.Errorf("list %v: %w", o.key, err)
		}
	}
	if m.counters != nil {
		if err := m.counters.WriteBatch(b); err != nil {
			return err
		}
	}
	if err := m.marks.cut(b); err != nil {
		return err
	}
	for i := range m.rows {
		if err := b.Set(m.rows[i].key, m.rows[i].value); err != nil {
			return err
		}
	}
	if err := m.cutLocal(b); err != nil {
		return err
	}
	return m.cutSplits(b)
}

func (m *Machine) flushList(b kv.Batch, o *openList) error {
	if o.w == nil {
		return m.flushBlind(b, o)
	}
	if o.emptied {
		if err := b.DeleteRange(codec.ListSpan(o.key)); err != nil {
			return err
		}
	}
	if err := o.w.Flush(&listSink{m: m, b: b, key: o.key}); err != nil {
		return err
	}
	m.cfg.Activity.ListWritten(o.key, o.w.Count(), o.w.DeletedBytes())
	return m.noteForm(b, o)
}

// Publish implements shard.Machine.
func (m *Machine) Publish(uint64) {
	cut := m.views.Generation()
	for i, k := range m.keys {
		m.cache.Replace(k, m.written[i], cut)
	}
	for _, k := range m.stale {
		m.cache.Drop(k)
	}
	m.tellTouched()
	if m.counters != nil {
		m.counters.BatchCommitted(m.cfg.Store)
	}
	err := m.publishSplits()
	if err == nil && m.restore.reload {
		err = m.reload()
	}
	if err == nil {
		err = m.RenewView()
	}
	if err != nil {
		// Readers keep the view before this one; the shard is told at its next cut.
		_ = m.views.Fail(fmt.Errorf("shard %d: after a cut: %w", m.cfg.ID, err))
	}
	for _, o := range m.lists { // any order: each for itself
		if o.emptied {
			m.views.ClearListFault(o.key)
		}
	}
	for _, r := range m.rows {
		if r.to != nil && !r.to.renewed && m.outbox != nil {
			m.outbox.Append(&r.to.Stream, r.last, r.value)
		}
	}
	m.renewStreams()
	clear(m.lists)
	clear(m.written)
	clear(m.marks.dirty)
	clear(m.rows)
	m.rows, m.trims = m.rows[:0], m.trims[:0]
	m.keys, m.written, m.stale = m.keys[:0], m.written[:0], m.stale[:0]
	m.schemaNew, m.ownersNew, m.backfillsNew = false, false, false
	m.shown = shown{able: err == nil, number: m.shown.number, pos: m.pos, at: m.entry.Now}
	m.views.Notify()
}

// Parts implements shard.Machine.
func (m *Machine) Parts() kv.SpanSet {
	var own *graph.ShardDescriptor
	if v := m.views.Peek(); v != nil {
		own = v.Descriptor
	}
	return codec.ShardParts(m.cfg.ID, own)
}

// BeforeReplace implements shard.Viewer: no view of before is to be trusted from now on (view.still).
func (m *Machine) BeforeReplace() { m.views.Invalidate() }

// Restore implements shard.Machine.
func (m *Machine) Restore() error {
	m.views.Invalidate()
	m.schema, m.totals, m.pos, m.changeFloor, m.floorCut = nil, codec.Totals{}, 0, 0, 0
	m.recoveries, m.recovered = 0, false
	m.retained, m.retainedNew = codec.LogRetention{}, false
	m.backfills, m.backfillsNew, m.marks, m.restore = nil, false, newMarks(), restore{}
	m.owners, m.own, m.counters, m.family, m.birth, m.child, m.ceded, m.rewrites = nil, nil, nil, nil, nil, nil, false, nil
	clear(m.treesNoted)
	m.blind = newBlind()
	for from := range uint32(graph.MaxShards) {
		m.views.SetReceived(from, 0)
	}
	m.streams.Store(&map[uint32]*stream{})
	clear(m.lists)
	m.rows, m.trims, m.touched, m.schemaNew, m.ownersNew = nil, nil, nil, false, false
	if err := m.load(); err != nil {
		return m.views.Fail(fmt.Errorf("shard %d: %w", m.cfg.ID, err))
	}
	return nil
}

// OutboxListener is notified of the outbox rows that have to be delivered. Its methods are called
// between entries and must not keep the streams.
type OutboxListener interface {
	// Start is called with all streams when the replica becomes the leader.
	Start(epoch uint64, streams []*codec.Stream)
	// Stop is called when the replica stops leading or its streams are discarded.
	Stop()
	// Append is called for each new row of a stream, after readers can see it.
	Append(s *codec.Stream, last uint64, row []byte)
	// Reroute is called after a split has moved rows to or from a stream.
	Reroute(s *codec.Stream, routesVersion uint64)
}

// SetOutboxListener sets the listener. It must be called before the first entry is applied.
func (m *Machine) SetOutboxListener(l OutboxListener) { m.outbox = l }

// Views returns the publisher through which the state is read.
func (m *Machine) Views() *view.Publisher { return m.views }

// Close stops the outbox listener and closes the publisher.
func (m *Machine) Close() {
	m.setSending(false)
	m.views.Close()
}

// SetLeader implements statemachine.Machine.
func (m *Machine) SetLeader(leading bool) {
	m.views.SetLeader(leading)
	m.setSending(leading)
}

func (m *Machine) setSending(on bool) {
	if m.outbox == nil {
		return
	}
	m.outbox.Stop()
	if on {
		var streams []*codec.Stream
		for _, s := range m.sortedStreams() {
			streams = append(streams, &s.Stream)
		}
		m.outbox.Start(m.restore.epoch, streams)
	}
}

func (m *Machine) reload() error {
	m.setSending(false)
	if err := m.Restore(); err != nil {
		return err
	}
	m.setSending(m.views.IsLeader())
	return nil
}

// RenewView publishes a view on a new snapshot. Everything applied must have been written.
func (m *Machine) RenewView() error {
	snap, err := m.cfg.Store.NewSnapshot()
	if err != nil {
		return err
	}
	if m.cfg.Entered != nil && m.schema != nil {
		m.cfg.Entered(m.timeline)
	}
	m.views.Publish(m.newView(), snap, m.sealing)
	m.sealing = 0
	if !m.ownersTold && m.owners != nil {
		m.ownersTold = true
		m.views.SetRoutes(m.owners)
		if m.cfg.Learn != nil {
			m.cfg.Learn(m.owners)
		}
	}
	for _, s := range *m.streams.Load() { // any order: the cursors are independent
		m.views.SetReceived(s.Peer, s.Cursor)
	}
	return nil
}

func (m *Machine) loadStreams() error {
	stored, err := codec.ReadStreams(m.cfg.Store, m.cfg.ID)
	for peer, s := range stored { // any order: the streams are independent
		m.stream(peer).Stream = *s
	}
	return err
}

func (m *Machine) openWriter(l graph.ListKey) (*edgelist.Writer, error) {
	w, err := m.scratch.OpenWriter(m.views.Pages(m.cfg.Store, l), &m.cfg.Lists)
	if err != nil {
		return nil, fmt.Errorf("list %v: %w", l, err)
	}
	return w, nil
}
