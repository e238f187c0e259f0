package check

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/dedupe"
)

const (
	// suspectBatchSize limits the mismatched edges that a scan keeps in memory.
	suspectBatchSize = 1 << 14
	progressInterval = 100 * time.Millisecond
)

// A scan is one check of the replicas on a node.
type scan struct {
	views    viewSet
	now      int64 // decides which periods have expired
	edges    *buckets
	derived  *buckets               // nil if a corrupt list has made the sums meaningless
	corrupt  map[graph.ListKey]bool // unreadable lists, which have been reported
	report   Report
	reported map[uint32]*reportedTotals // by shard
	// lastOwner is the last vertex whose string ID was verified, and lostOwner the last whose ID a recovery has lost.
	lastOwner, lostOwner graph.Vertex

	progress     func(Progress)
	lastProgress time.Time
}

func newScan(progress func(Progress)) *scan {
	seed := rand.Uint64()
	return &scan{
		edges:    newBuckets(seed),
		derived:  newBuckets(seed),
		corrupt:  map[graph.ListKey]bool{},
		reported: map[uint32]*reportedTotals{},
		progress: progress,
	}
}

// comparison returns a Comparison of the shards in s.views.
func (s *scan) comparison(src Source) *Comparison {
	c := &Comparison{
		Source:  src,
		Schema:  s.views.schema,
		Seed:    s.edges.seed,
		Report:  &s.report,
		ShardOf: func(slot graph.Slot) uint32 { return s.views.bySlot[slot].Shard },
	}
	for _, v := range s.views.all {
		c.Shards = append(c.Shards, v.Shard)
		c.FeatureLevel = max(c.FeatureLevel, v.FeatureLevel)
	}
	return c
}

// A confirmFunc decides which mismatched edges are faults and reports them.
type confirmFunc func(context.Context, []suspect) error

func (s *scan) run(ctx context.Context, c *Comparison, confirm confirmFunc) error {
	if err := s.verifyRows(ctx); err != nil {
		return err
	}
	if len(nonzero(s.edges.sums)) > 0 {
		if err := s.findMismatches(ctx, confirm); err != nil {
			return err
		}
	}
	s.views.release()
	if s.derived == nil || s.report.CrossNode > 0 {
		return nil // Some inputs of the derived counters are unreadable or on other nodes.
	}
	return c.CheckDerivedBuckets(ctx, nonzero(s.derived.sums))
}

// verifyRows is the first pass of a check. It verifies each list and counter row, and adds the
// edges and derived counters to the hash buckets.
func (s *scan) verifyRows(ctx context.Context) error {
	totals := totalsCheck{report: &s.report, schema: s.views.schema}
	for _, v := range s.views.all {
		if v.Schema == nil {
			continue // The shard is not initialized.
		}

		var counted codec.EdgeCounts
		err := v.Scan(ctx, func(row *view.StoredRow) error { return s.verifyRow(ctx, v, row, &counted) })
		if err != nil {
			return err
		}
		if err := s.verifyCounterSlots(v); err != nil {
			return err
		}
		if err := v.Validate(); err != nil {
			return err
		}
		totals.addShard(v, counted)
		s.reported[v.Shard].addEdges(counted)
	}

	totals.finish()
	return nil
}

func (s *scan) verifyRow(
	ctx context.Context, v *view.View, row *view.StoredRow, counted *codec.EdgeCounts,
) (err error) {
	if err := s.verifyStringID(v, row); err != nil {
		return err
	}

	slot := binary.BigEndian.Uint16(row.Key)
	switch row.Kind {
	case codec.FamilyList:
		s.report.Lists++
		// Extrapolate the number of lists. Rows are ordered by slot, and lists are spread evenly over slots.
		s.reportProgress(s.report.Lists * graph.NumSlots / (uint64(slot) + 1))
		if err = s.verifyList(ctx, v, row, counted); errors.Is(err, edgelist.ErrCorrupt) {
			s.reportCorruptList(v, row.List, err)
			err = nil
		}
	case codec.FamilyCounter:
		s.report.Counters++
		s.reported[v.Shard].addMetrics(row)
		err = counter.CheckRow(codec.CounterConfig(v.Descriptor), v.Snapshot, slot, row.Key, row.Value, s.reportFault)
	}
	if err != nil {
		return err
	}

	if s.derived == nil {
		return nil
	}
	if err = (partScan{v, s.now, s.derived.addDerived}).visitRow(ctx, row); errors.Is(err, edgelist.ErrCorrupt) {
		s.derived = nil
		return nil
	}
	return err
}

func (s *scan) verifyList(ctx context.Context, v *view.View, row *view.StoredRow, counted *codec.EdgeCounts) error {
	l := row.List
	def, ok := v.Schema.EdgeTypeByID(l.Type)
	if !ok {
		return fmt.Errorf("%w: the edge type is not in the schema", edgelist.ErrCorrupt)
	}
	if !row.Head {
		return fmt.Errorf("%w: found pages without a head page", edgelist.ErrCorrupt)
	}

	src := &codec.UncachedSource{Key: l, Rows: v.Snapshot}
	if head, err := edgelist.DecodePage(row.Value); err == nil { // Otherwise src reads the head and reports the error.
		src.Head = head
	}

	stats, err := edgelist.Check(src, func() ([]edgelist.PageID, error) { return row.Pages, nil })
	if err != nil {
		return err
	}
	if stats.Duplicates > 0 {
		s.reportDuplicate(v, l, stats.Duplicate)
	}
	v.DropWrongCount(l, stats.Count)

	list, err := edgelist.Open(src)
	if err != nil {
		return err
	}
	return view.ForEachEdge(ctx, list, func(e *edgelist.Edge) error {
		if err := edgelist.CheckAttributes(codec.DecodeEdge(l.Dir, *e).Props); err != nil {
			s.report.Faultf("%s: the edge to ID %d is unreadable: %v", listName(v.Schema, l), e.Neighbor, err)
		}
		s.report.Edges++
		counted.Of(l.Type).Edges[l.Dir]++
		if s.views.of(def.OppositeList(l, e.Neighbor).Vertex) == nil {
			s.report.Skipped++
			s.report.CrossNode++
		} else {
			s.edges.addEdge(def, l, e)
		}
		if l.Vertex == s.lostOwner {
			entry, _, _ := newEntry(s.edges.seed, def, l, e)
			s.report.Repairs.addEdge(entry.EdgeName)
		}
		if x, ok := codec.ExpiryOf(def, l, *e); ok {
			_, err := v.Snapshot.Get(nil, x.Key())
			if !errors.Is(err, kv.ErrNotFound) {
				return err
			}
			s.report.Faultf("%s: the edge to ID %d expires at %d, but is not in the expiry queue",
				listName(v.Schema, l), e.Neighbor, x.Time)
			s.report.Repairs.addEdge(graph.EdgeName{Type: l.Type, Src: l.Vertex.ID, Dst: e.Neighbor})
		}
		return nil
	})
}

// verifyCounterSlots verifies the counter metadata that is stored per hash slot. It skips slots that have
// no such metadata, because visiting every slot would take most of the time needed to check a small shard.
func (s *scan) verifyCounterSlots(v *view.View) (err error) {
	it, err := v.Snapshot.NewIter(codec.DataSpan(v.Descriptor))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()

	for slot := uint16(v.Descriptor.First); slot <= uint16(v.Descriptor.Last); slot++ {
		prefix := codec.AppendSlotRowPrefix(nil, slot)
		if !it.SeekGE(prefix) {
			break
		}
		if next := binary.BigEndian.Uint16(it.Key()); next > slot {
			slot = next - 1
		} else if bytes.HasPrefix(it.Key(), prefix) {
			if err := s.verifyCounterSlot(v, slot); err != nil {
				return err
			}
		}
	}
	return it.Error()
}

// findMismatches is the second pass of a check. It compares the forward and inverse copies of each
// edge whose hash bucket has a nonzero sum, and passes the mismatches to confirm in batches. Both
// copies are on this node, so it compares them in its own views first.
func (s *scan) findMismatches(ctx context.Context, confirm confirmFunc) error {
	var batch []suspect
	visit := func(def *graph.EdgeTypeDef, l graph.ListKey, e *edgelist.Edge) error {
		s.reportProgress(s.report.Lists)
		edge, err := s.compareEntry(def, l, e)
		if edge == nil {
			return err
		}
		if batch = append(batch, *edge); len(batch) == suspectBatchSize {
			err = confirm(ctx, batch)
			batch = batch[:0]
		}
		return err
	}

	for _, v := range s.views.all {
		if err := forEachEntry(ctx, v, s.corrupt, visit); err != nil {
			return err
		}
	}
	return confirm(ctx, batch)
}

// compareEntry compares the forward and inverse copies of edge e. It returns nil if there is no new mismatch.
func (s *scan) compareEntry(def *graph.EdgeTypeDef, l graph.ListKey, e *edgelist.Edge) (*suspect, error) {
	entry, bucket, paired := newEntry(s.edges.seed, def, l, e)
	if !paired || s.edges.sums[bucket] == 0 || s.views.schema.EdgeTypeDropped(l.Type) {
		return nil, nil
	}

	at, err := locate(s.views.schema, entry.EdgeName)
	if err != nil {
		return nil, err
	}
	own := entry.side()
	other := 1 - entry.side()
	if at[own].list != l {
		s.report.Faultf("%s: the entry for ID %d does not belong in this list", listName(s.views.schema, l), e.Neighbor)
		return nil, nil
	}

	v := s.views.of(at[other].list.Vertex)
	if v == nil || s.corrupt[at[other].list] {
		return nil, nil
	}

	edge := suspect{name: entry.EdgeName, at: at}
	edge.states[own] = EntryState{Hash: entry.Hash, Time: e.Time}
	if err := edge.states[other].read(v, s.edges.seed, edge.name, at[other]); err != nil {
		return nil, err
	}
	if edge.matches() {
		return nil, nil
	}

	// If both copies exist, the scan visits the edge twice. Report the mismatch only for the forward copy.
	if own == inverse && edge.states[forward].Hash != 0 {
		return nil, nil
	}
	return &edge, nil
}

func (s *scan) reportCorruptList(v *view.View, l graph.ListKey, err error) {
	s.corrupt[l] = true
	repairs := &s.report.Repairs
	if l.IsInverse() {
		s.report.Faultf("%s: %v", listName(v.Schema, l), err)
		repairs.Lists = append(repairs.Lists, l)
	} else {
		s.report.Faultf("%s: %v; if the shard has no healthy replica, restore a backup into a new cluster",
			listName(v.Schema, l), err)
	}
	if !slices.Contains(repairs.CorruptShards, v.Shard) {
		repairs.CorruptShards = append(repairs.CorruptShards, v.Shard)
	}
}

// reportDuplicate reports a list that has two copies of some edges. The repair of one merges them all.
func (s *scan) reportDuplicate(v *view.View, l graph.ListKey, neighbor uint64) {
	if l.Dir != graph.In { // Only inverse edges are added without proof that they are new.
		s.reportCorruptList(v, l, fmt.Errorf("the edge to ID %d is stored twice", neighbor))
		return
	}

	s.report.repairableFaultf("%s: the edge to ID %d is stored twice", listName(v.Schema, l), neighbor)
	s.report.Repairs.addEdge(graph.EdgeName{Type: l.Type, Src: neighbor, Dst: l.Vertex.ID})
}

func (s *scan) reportFault(err error) { s.report.Faultf("%v", err) }

func (s *scan) reportProgress(listsTotal uint64) {
	if s.progress == nil || time.Since(s.lastProgress) < progressInterval {
		return
	}
	s.lastProgress = time.Now()
	s.progress(Progress{Lists: s.report.Lists, Edges: s.report.Edges, ListsTotal: listsTotal})
}

func (s *scan) verifyCounterSlot(v *view.View, slot uint16) error {
	cfg := codec.CounterConfig(v.Descriptor)
	checkEdge := func(key, _ []byte) error { return s.verifyEdgeExpiry(v, slot, key) }
	checkRow := func(key, value []byte) error {
		return counter.CheckRow(cfg, v.Snapshot, slot, key, value, s.reportFault)
	}
	checkPeriods := func(key, value []byte) error {
		if row, ok := codec.ParsePeriodKey(key); !ok || uint16(graph.SlotOf(row.Vertex)) != slot {
			s.report.Faultf("slot %d: invalid key of periods %x", slot, key)
		}
		return checkRow(key, value)
	}

	return errors.Join(
		kv.ForEach(v.Snapshot, kv.PrefixSpan(codec.SlotPeriodPrefix(slot)), checkPeriods),
		kv.ForEach(v.Snapshot, kv.PrefixSpan(codec.SlotEdgeExpiryPrefix(slot)), checkEdge),
		counter.CheckSlot(cfg, v.Snapshot, slot, s.reportFault),
		dedupe.CheckSlot(codec.DedupeConfig(v.Descriptor), v.Snapshot, slot, s.reportFault),
		kv.ForEach(v.Snapshot, kv.PrefixSpan(codec.SlotQuotaPrefix(slot)), checkRow),
		kv.ForEach(v.Snapshot, kv.PrefixSpan(codec.SlotReceiptPrefix(slot)), checkRow),
		kv.ForEach(v.Snapshot, kv.PrefixSpan(codec.SlotTombstonePrefix(slot)), checkRow))
}

// verifyEdgeExpiry verifies that an entry in a slot's expiry queue matches an edge, which may be hidden.
func (s *scan) verifyEdgeExpiry(v *view.View, slot uint16, key []byte) error {
	x, ok := codec.ParseEdgeExpiryKey(key)
	if !ok || x.Slot() != slot {
		s.report.Faultf("slot %d: invalid edge expiry entry %x", slot, key)
		return nil
	}

	def, known := v.Schema.EdgeTypeByID(x.List.Type)
	for _, l := range [...]graph.ListKey{x.List, x.List.WithDir(graph.HiddenOut)} {
		if !known || s.corrupt[l] {
			return nil // The type has been dropped, or the list has been reported.
		}
		list, err := openList(v, l)
		if err != nil {
			return err
		}
		e, _, err := list.Get(x.Neighbor)
		if err != nil {
			return err
		}
		if stored, ok := codec.ExpiryOf(def, l, e); ok && stored == x {
			return nil
		}
	}

	s.report.Faultf("%s: the expiry queue has an entry for ID %d at %d, but no such edge expires then",
		listName(v.Schema, x.List), x.Neighbor, x.Time)
	return nil
}
