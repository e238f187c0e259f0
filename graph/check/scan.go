package check

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/internal/wait"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// Progress tells how far a check has come.
type Progress struct {
	Lists, Edges uint64
	ListsTotal   uint64 // an estimate
}

// Report is what a check found.
type Report struct {
	Lists, Edges, Counters uint64
	// Skipped counts what kept changing while it was looked at, is still on its way
	// in an outbox, or has its other end on another node; it is not verified.
	// Elsewhere are the last of these.
	Skipped, CrossNode uint64

	Faults   uint64
	Findings []string // the first maxFindings of them

	// Repairs are what puts faults right that can be. Mended are findings with which that was
	// done, RepairedFaults their number: they do not count as faults.
	Repairs        Repairs
	Repaired       []string
	RepairedFaults uint64
}

const maxFindings = 1000

// Check proves that every list is sound, that each edge has its inverse with
// the same time and properties and the other way round, and that derived counters
// are the sums they stand for. It runs beside reads and writes: what looks
// wrong is looked at again until it stands still. What lies on other nodes is
// not looked at. A stuck outbox is a fault.
func (g *Checker) Check(ctx context.Context, progress func(Progress)) (Report, error) {
	c := newChecker(g.host.Replicas(), progress)
	report, err := c.run(ctx)
	if len(c.members) == 0 {
		// A node without replicas verifies nothing, so every shard counts as skipped.
		report.Skipped += uint64(max(1, len(g.meta.Owners())))
	}
	return report, err
}

// Offline checks the shards in a store that no server has open. What is
// undelivered in an outbox is not a fault.
func Offline(ctx context.Context, store kv.Store, progress func(Progress)) (Report, error) {
	g, err := openStored(store)
	if err != nil {
		return Report{}, err
	}
	defer closeStored(g)
	c := newChecker(g, progress)
	c.still = true
	if err := c.loadPending(); err != nil {
		return Report{}, err
	}
	return c.run(ctx)
}

// storedShards returns the shards that a store holds replicas of.
func storedShards(store kv.Store) ([]uint32, error) {
	it, err := store.NewIter(kv.PrefixSpan(binary.BigEndian.AppendUint16(nil, codec.LocalPrefix)))
	if err != nil {
		return nil, err
	}
	ids := []uint32{}
	for ok := it.First(); ok; {
		id := binary.BigEndian.Uint32(it.Key()[2:])
		ids = append(ids, id)
		ok = it.SeekGE(codec.AppendLocalKey(nil, id+1, 0))
	}
	return ids, errors.Join(it.Error(), it.Close())
}

type checker struct {
	members  []*Replica // the replicas of this node
	progress func(Progress)
	still    bool // nothing changes: no server has the store open
	// pending are the edges of lists that undelivered records will change.
	pending map[pendingKey]bool

	views sight        // what the scan sees
	found codec.Totals // edges met in the shard being scanned
	// families are the sums over shards that were one shard, by the founder and the slots that it had:
	// one that was recovered may have lost a split, and found another family with what it kept.
	families map[[3]uint32]*familySum
	ends     *endSums
	derived  *derivedBuckets        // nil: they cannot be compared, for a list is broken
	broken   map[graph.ListKey]bool // lists that cannot be read, which were told
	report   Report
	doubts   []doubt
	told     time.Time
}

func newChecker(members []*Replica, progress func(Progress)) *checker {
	return &checker{
		members: members, progress: progress, ends: newEndSums(checkSeed()), derived: newDerivedBuckets(checkSeed()), broken: map[graph.ListKey]bool{},
	}
}

type pendingKey struct {
	list graph.ListKey
	peer uint64
}

func (c *checker) run(ctx context.Context) (Report, error) {
	if err := c.checkOutboxes(ctx); err != nil {
		return c.report, err
	}
	if err := c.views.take(c.members); err != nil {
		return c.report, err
	}
	err := c.proveLists(ctx)
	if err == nil && c.ends.differ() {
		err = c.compareEnds(ctx)
	}
	c.views.release()
	if err == nil {
		err = c.settleDoubts(ctx)
	}
	if err == nil {
		err = c.proveDerived(ctx)
	}
	return c.report, err
}

// proveDerived proves the derived counters, where this node has all that they sum.
func (c *checker) proveDerived(ctx context.Context) error {
	if c.derived == nil || c.report.CrossNode > 0 {
		return nil
	}
	suspects := SuspectSums(c.derived.sums)
	if len(suspects) == 0 {
		return nil
	}
	var ids []uint32
	at := map[uint32]*Replica{}
	for _, mb := range c.members {
		ids = append(ids, mb.Views.Shard())
		at[mb.Views.Shard()] = mb
	}
	wrong, settled, err := ProveDerived(ctx, ids, c.derived.seed, suspects, func(want DerivedRequest) (*DerivedParts, error) {
		v, err := at[want.Shard].Acquire()
		if err != nil {
			return nil, err
		}
		defer v.Release()
		return findDerived(ctx, v, want)
	})
	if err == nil && !settled {
		c.report.Skipped++
	}
	for _, f := range wrong {
		c.fault("%v", &f)
	}
	c.report.Repairs.Derived = append(c.report.Repairs.Derived, wrong...)
	return err
}

// proveLists proves each list and counter row by itself, and sums up the ends of
// all edges.
func (c *checker) proveLists(ctx context.Context) error {
	for _, v := range c.views.views {
		if v.Schema == nil { // nothing was ever written
			continue
		}
		c.found = nil
		err := v.Scan(ctx, func(r *view.StoredRow) error {
			switch r.Kind {
			case codec.FamilyList:
				c.report.Lists++
				c.estimate(r.Key)
				if err := c.list(ctx, v, r); err != nil {
					return err
				}
			case codec.FamilyCounter:
				if err := c.counterRow(v, r); err != nil {
					return err
				}
			}
			return c.sumDerived(ctx, v, r)
		})
		if err != nil {
			return err
		}
		if err := c.counterSlots(v); err != nil {
			return err
		}
		if err := v.Validate(); err != nil {
			return err
		}
		c.compareTotals(v)
	}
	c.compareFamilies()
	return nil
}

// compareEnds looks for the edges whose ends made the sums differ.
func (c *checker) compareEnds(ctx context.Context) error {
	for _, v := range c.views.views {
		if v.Schema == nil {
			continue
		}
		err := v.Scan(ctx, func(r *view.StoredRow) error {
			if r.Kind != codec.FamilyList || c.broken[r.List] {
				return nil
			}
			c.tell(c.report.Lists)
			return c.suspects(ctx, v, r.List)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *checker) suspects(ctx context.Context, v *view.View, l graph.ListKey) error {
	def, _ := v.Schema.EdgeTypeByID(l.Type)
	list, err := edgelist.Open(&codec.UncachedSource{Key: l, Rows: v.Snapshot})
	if err != nil {
		return err
	}
	return view.ForEachEdge(ctx, list, func(e *edgelist.Edge) error {
		if !c.ends.suspects(def, l, e.Peer) {
			return nil
		}
		return c.compare(ctx, def, l, e)
	})
}

// estimate tells progress: keys come in the order of slots, which are hashes.
func (c *checker) estimate(key []byte) {
	slots := uint64(key[0])<<8 | uint64(key[1]) + 1
	c.tell(c.report.Lists * graph.NumSlots / slots)
}

// tell reports progress now and then.
func (c *checker) tell(total uint64) {
	if c.progress == nil || time.Since(c.told) < 100*time.Millisecond {
		return
	}
	c.told = time.Now()
	c.progress(Progress{Lists: c.report.Lists, Edges: c.report.Edges, ListsTotal: total})
}

func (c *checker) fault(format string, args ...any) {
	c.report.Faults++
	if len(c.report.Findings) < maxFindings {
		c.report.Findings = append(c.report.Findings, fmt.Sprintf(format, args...))
	}
}

// compareTotals compares what the shard says it holds with what was met.
func (c *checker) compareTotals(v *view.View) {
	if v.Lineage != nil {
		c.addToFamily(v)
		return
	}
	for _, want := range v.Totals {
		if got := c.found.Of(want.Type); *got != want {
			c.fault("shard %d: %d OUT and %d IN edges of type %d, counted %d and %d; hidden %d and %d, counted %d and %d",
				v.Shard, want.Edges[graph.Out], want.Edges[graph.In], want.Type, got.Edges[graph.Out], got.Edges[graph.In], want.Edges[graph.HiddenOut], want.Edges[graph.HiddenIn], got.Edges[graph.HiddenOut], got.Edges[graph.HiddenIn])
			if !slices.Contains(c.report.Repairs.CorruptShards, v.Shard) { // else not all were counted
				c.report.Repairs.Totals = append(c.report.Repairs.Totals, totalsFault(v.Shard, &want, got))
			}
		}
	}
}

// familySum compares the totals of a family with what was met in its shards.
type familySum struct {
	slots int
	of    *codec.Lineage
	// odds are edges that were met less those that the totals tell.
	odds map[graph.EdgeType][4]int64
}

func (c *checker) addToFamily(v *view.View) {
	if c.families == nil {
		c.families = map[[3]uint32]*familySum{}
	}
	id := [...]uint32{v.Lineage.Root, uint32(v.Lineage.First), uint32(v.Lineage.Last)}
	f := c.families[id]
	if f == nil {
		f = &familySum{of: v.Lineage, odds: map[graph.EdgeType][4]int64{}}
		c.families[id] = f
	}
	f.slots += int(v.Descriptor.Last-v.Descriptor.First) + 1
	add := func(ts codec.Totals, sign int64) {
		for _, t := range ts {
			odds := f.odds[t.Type]
			for d := range odds {
				odds[d] += sign * int64(t.Edges[d])
			}
			f.odds[t.Type] = odds
		}
	}
	add(c.found, 1)
	add(v.Totals, -1)
	add(v.Lineage.Base, 1)
}

// compareFamilies tells of families whose shards were all met, each once.
func (c *checker) compareFamilies() {
	for _, id := range slices.SortedFunc(maps.Keys(c.families), func(a, b [3]uint32) int { return slices.Compare(a[:], b[:]) }) {
		f := c.families[id]
		if f.slots != int(f.of.Last-f.of.First)+1 {
			continue
		}
		for _, t := range slices.Sorted(maps.Keys(f.odds)) {
			if odds := f.odds[t]; odds != [4]int64{} {
				c.fault("shards that came from shard %d: edges of type %d counted less those told: %d OUT, IN, hidden and hidden IN", f.of.Root, t, odds)
			}
		}
	}
}

// counterSlots checks what lies beside the counters of the shard's slots. Few slots of a small
// shard have any of that, and to look into each takes longer than all the rest.
func (c *checker) counterSlots(v *view.View) (err error) {
	it, err := v.Snapshot.NewIter(codec.DataSpan(v.Descriptor))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	conf := codec.CounterConfig(v.Descriptor)
	for slot := uint16(v.Descriptor.First); slot <= uint16(v.Descriptor.Last); slot++ {
		beside := conf.Prefix(nil, slot)
		if !it.SeekGE(beside) {
			break
		}
		if next := binary.BigEndian.Uint16(it.Key()); next > slot {
			slot = next - 1 // those between have no data
			continue
		}
		if !bytes.HasPrefix(it.Key(), beside) {
			continue
		}
		if err := counter.CheckSlot(conf, v.Snapshot, slot, c.faulty); err != nil {
			return err
		}
	}
	return it.Error()
}

func (c *checker) faulty(err error) { c.fault("%v", err) }

// list proves one list by itself, and sums up the ends of its edges.
func (c *checker) list(ctx context.Context, v *view.View, r *view.StoredRow) error {
	err := c.proveList(ctx, v, r)
	if errors.Is(err, edgelist.ErrCorrupt) {
		c.broken[r.List] = true
		if r.List.IsInverse() {
			c.fault("list %v: %v", r.List, err)
			c.report.Repairs.Lists = append(c.report.Repairs.Lists, r.List)
		} else {
			c.fault("list %v: %v; it holds facts: where no other replica is sound, stop the node and see `lianad recover lists`", r.List, err)
		}
		c.report.Repairs.damaged(v.Shard)
		return nil
	}
	return err
}

func (c *checker) proveList(ctx context.Context, v *view.View, r *view.StoredRow) error {
	def, ok := v.Schema.EdgeTypeByID(r.List.Type)
	if !ok || !r.Head {
		return fmt.Errorf("%w: pages without a head, or of an unknown edge type", edgelist.ErrCorrupt)
	}
	src := &codec.UncachedSource{Key: r.List, Rows: v.Snapshot}
	stats, err := edgelist.Check(src, func() ([]edgelist.PageID, error) { return r.Pages, nil })
	if err != nil {
		return err
	}
	if r.List.Dir == graph.In {
		marked, err := codec.HasTreeRow(v.Snapshot, v.Shard, r.List)
		if err != nil {
			return err
		}
		if marked != stats.Tree {
			c.fault("list %v: in tree form %v, noted as such %v", r.List, stats.Tree, marked)
		}
	}
	list, err := edgelist.Open(src)
	if err != nil {
		return err
	}
	return view.ForEachEdge(ctx, list, func(e *edgelist.Edge) error {
		c.report.Edges++
		c.found.Of(r.List.Type).Edges[r.List.Dir]++
		if c.views.of(def.OppositeList(r.List, e.Peer).Vertex) == nil {
			c.report.Skipped++
			c.report.CrossNode++
			return nil
		}
		c.ends.add(def, r.List, e)
		return nil
	})
}

// compare notes a doubt where the other end of the edge e of list l differs.
func (c *checker) compare(ctx context.Context, def *graph.EdgeTypeDef, l graph.ListKey, e *edgelist.Edge) error {
	other := def.OppositeList(l, e.Peer)
	if c.broken[other] || c.views.of(other.Vertex) == nil {
		return nil
	}
	what, err := c.views.disagree(other, l.Vertex.ID, e)
	if err != nil || what == "" {
		return err
	}
	name, _ := nameOfEdge(def, l, e.Peer)
	return c.doubt(ctx, doubt{edge: name, list: l, peer: e.Peer, other: other, what: what})
}

func (c *checker) counterRow(v *view.View, r *view.StoredRow) error {
	c.report.Counters++
	return counter.CheckRow(codec.CounterConfig(v.Descriptor), v.Snapshot, binary.BigEndian.Uint16(r.Key), r.Key, r.Value, c.faulty)
}

// sumDerived adds up what a row says of derived counters.
func (c *checker) sumDerived(ctx context.Context, v *view.View, r *view.StoredRow) error {
	if c.derived == nil {
		return nil
	}
	err := derivedOf(ctx, v, r, c.derived.add)
	if errors.Is(err, edgelist.ErrCorrupt) {
		c.derived = nil
		return nil
	}
	return err
}

// checkOutboxes reports every stuck stream of the shards that this node leads as a fault. It waits
// until each stream with pending changes either advances or counts as stuck, so that a check right
// after a restart reaches the same verdict as a later one.
func (c *checker) checkOutboxes(ctx context.Context) error {
	start := time.Now()
	for _, mb := range c.members {
		for _, s := range mb.Outbox.SortedSenders() {
			waiting, stuck := s.Status(start)
			for ; waiting && stuck == nil; waiting, stuck = s.Status(start) {
				if err := wait.Sleep(ctx, settlePause); err != nil {
					return err
				}
				c.tell(0)
			}
			if stuck != nil {
				c.fault("shard %d: %v", mb.Views.Shard(), stuck)
			}
		}
	}
	return nil
}

// A Replica is a shard replica on this node.
type Replica struct {
	Views  *view.Publisher
	Outbox *outbox.Outbox
	// Acquire returns a view whose snapshot contains all applied writes. The caller releases it.
	Acquire func() (*view.View, error)
	// Fail stops the replica because it is corrupt. It returns false if the shard cannot spare it.
	Fail func(error) bool

	machine *state.Machine
}

// A Host is the node whose replicas are checked.
type Host interface {
	Replicas() []*Replica
	Replica(shard uint32) (*Replica, error)
	// Execute sends a command to the leader of a shard and waits until it is applied.
	Execute(ctx context.Context, shard uint32, cmd []byte) error
}

// A Checker verifies and repairs the replicas of a running node.
type Checker struct {
	host Host
	meta *graph.Metadata
}

// New returns a Checker for the replicas of host.
func New(host Host, meta *graph.Metadata) *Checker { return &Checker{host, meta} }

func (g *Checker) acquire(id uint32) (*view.View, error) {
	r, err := g.host.Replica(id)
	if err != nil {
		return nil, err
	}
	return r.Acquire()
}

func openStored(store kv.Store) (out []*Replica, err error) {
	ids, err := storedShards(store)
	if err != nil {
		return nil, err
	}
	cache := pagecache.New(64 << 20)
	for _, id := range ids {
		m, err := state.Open(state.Config{ID: id, Store: store, Lists: edgelist.DefaultOptions()}, cache)
		if err != nil {
			closeStored(out)
			return nil, err
		}
		out = append(out, &Replica{Views: m.Views(), Outbox: outbox.New(m.Views(), nil), Acquire: m.Views().Acquire, machine: m})
	}
	return out, nil
}

func closeStored(replicas []*Replica) {
	for _, r := range replicas {
		r.machine.Close()
	}
}
