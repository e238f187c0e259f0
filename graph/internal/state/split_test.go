package state_test

import (
	"errors"
	"fmt"
	"math/rand"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// defaultSchema is parsed once, because the random tests look up a type at every step.
var defaultSchema = graph.DefaultSchema()

func (tc *testCluster) edgeType(name string) graph.EdgeType {
	tc.t.Helper()
	def, ok := defaultSchema.EdgeType(name)
	if !ok {
		tc.t.Fatalf("unknown edge type %q", name)
	}
	return def.ID
}

// like returns a mutation of the like edge from user src to note dst.
func (tc *testCluster) like(op graph.Op, src, dst uint64) graph.Mutation {
	return graph.Mutation{Op: op, Type: tc.edgeType("like"), Src: src, Dst: dst, Time: 1000}
}

// split moves all slots >= at to a new child shard. It fails the test if the split is rejected.
func (tc *testCluster) split(id, child uint32, at graph.Slot) {
	tc.t.Helper()
	res := tc.apply(tc.machines[id], false, codec.Split{Child: child, At: at}.Encode())
	if reason := res[0].(codec.SplitResult).Rejected; reason != "" {
		tc.t.Fatalf("split of shard %d was rejected: %s", id, reason)
	}
}

// updateOwners applies the newest slot ownership to the given shards.
func (tc *testCluster) updateOwners(ids ...uint32) {
	tc.t.Helper()
	for _, id := range ids {
		tc.apply(tc.machines[id], true, codec.EncodeSetOwners(tc.owners()))
	}
}

// receiveAll delivers all pending records of one stream. It fails the test on rejection.
func (tc *testCluster) receiveAll(from, to uint32) {
	tc.t.Helper()
	for d := tc.nextDelivery(from, to, 100); d != nil; d = tc.nextDelivery(from, to, 100) {
		if res := tc.deliver(to, d, false); res.Rejected != "" {
			tc.t.Fatalf("shard %d rejected a delivery from shard %d: %s", to, from, res.Rejected)
		}
	}
}

// hasInverse reports whether the inverse of m's edge exists.
func (tc *testCluster) hasInverse(m graph.Mutation) bool {
	tc.t.Helper()
	def := graphtest.EdgeDef(m.Type)
	l := def.InverseList(m.Dst)
	list, err := tc.view(l).List(l)
	graphtest.Must(tc.t, err)
	_, ok, err := list.Get(m.Src)
	graphtest.Must(tc.t, err)
	return ok
}

// A shard splits with thousands of operations applied but not yet written. The child must receive
// all of them, including small lists, large lists and counters.
func TestSplitIncludesUnwrittenChanges(t *testing.T) {
	testscale.SkipRace(t, "one goroutine applies thousands of writes")
	s := newTestCluster(t, 1)
	hot := graphtest.IDInSlots(2, graphtest.ThreeQuarterSlot, graph.NumSlots-1, 1)
	for i := range 3000 { // These are enough edges to make the list a tree.
		s.mutate(s.like(graph.OpAdd, uint64(i+1), hot), false)
	}
	for i := range 200 {
		s.mutate(s.like(graph.OpAdd, graphtest.IDInSlots(1, graphtest.ThreeQuarterSlot, graph.NumSlots-1, 1),
			uint64(i+1)), false)
		s.mutate(s.like(graph.OpDelete, uint64(i+1), hot), false)
	}
	inc := graph.CounterEdit{
		Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: hot}, Metric: viewsMetric},
		Kind:    counter.Add, Value: 7,
	}
	once := graphtest.EditCommand("once", inc)
	s.apply(s.machines[0], false, once)
	s.split(0, 1, graphtest.HalfSlot)
	if !s.machines[1].Owns(graph.SlotOf(graph.Vertex{Type: 2, ID: hot})) {
		t.Fatal("child does not own the slot of the note")
	}
	if got := s.counterValue(inc.Counter); got != 7 {
		t.Errorf("counter in the child = %d, want 7", got)
	}
	s.drain()
	s.verify()
}

// A snapshot from a newer binary may contain unknown kinds of rows. ValidateKey must reject those
// and accept every kind that this binary writes.
func TestValidateKeyRejectsUnknownRows(t *testing.T) {
	testscale.SkipRace(t, "one goroutine applies thousands of writes")
	s := newTestCluster(t, 2)
	hot := graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 1)
	for i := range 1500 {
		s.mutate(s.like(graph.OpAdd, uint64(i+1), hot), i%100 == 0)
	}
	for _, c := range []graph.CounterRef{
		{Vertex: graph.Vertex{Type: 2, ID: graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, 1)}, Metric: viewsMetric},
		{Key: "page"}, {Key: "\xff\x10"},
	} {
		for _, m := range s.machines {
			in := graph.CounterEdit{Counter: c, Kind: counter.Add, Value: 1, ExpireAt: 1 << 50}
			s.apply(m, true, graphtest.EditCommand("r", in))
			in.ID = graph.WriterCall(1, 1, 1, 0)
			s.apply(m, true, graphtest.EditCommand("", in))
		}
	}
	s.mutate(s.like(graph.OpAdd, graphtest.IDInSlots(1, 0, graphtest.HalfSlot-1, 1),
		graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 2)), true)
	s.receiveAll(0, 1)
	s.mutate(s.like(graph.OpAdd, graphtest.IDInSlots(1, 0, graphtest.HalfSlot-1, 2),
		graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 2)), true)
	for _, kind := range []graph.EdgeType{2, 4} { // These edges make the new schema start a backfill.
		s.apply(s.machines[1], true, graphtest.MutateCommand(graph.Mutation{
			Op: graph.OpAdd, Type: kind, Src: graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, 1),
			Dst: hot, Time: 1,
		}))
	}
	s.stepOwners = 1
	for _, kind := range []graph.EdgeType{4, 1} { // A second author and a like leave a fan-out.
		s.apply(s.machines[1], true, graphtest.MutateCommand(graph.Mutation{
			Op: graph.OpAdd, Type: kind, Src: graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, 5000),
			Dst: hot, Time: 1,
		}))
	}
	s.apply(s.machines[1], true, codec.EncodeInit(graphtest.WithFavorites(t), 2),
		codec.EncodeMarks(codec.MarkCommand{Op: graph.VertexHide, Vertex: graph.Vertex{Type: 2, ID: hot}}))
	s.apply(s.machines[0], true, encodeRetention(graph.Retention{Entries: 9}))
	s.upgrade()
	s.apply(s.machines[0], true, codec.EncodeRaiseLevel(nextLevel))
	s.apply(s.machines[0], true, codec.EncodeRecover(0))
	s.apply(s.machines[0], true, (&codec.UploadCommand{Op: codec.UploadOpAbort, UploadID: loadID(1)}).Encode())
	s.split(1, 2, graphtest.ThreeQuarterSlot)
	s.updateOwners(0)
	favorites := s.machines[2].Applied().Schema
	incomplete := favorites.Recomputing(favorites.DerivedCounters())
	s.apply(s.machines[2], true, codec.EncodeInit(incomplete, 2))
	s.apply(s.machines[2], true, codec.EncodeInit(incomplete.Completed(incomplete.IncompleteCounters()), 2))
	s.apply(s.machines[0], true, codec.EncodeInit(onlyFollows(t), 2))
	s.apply(s.machines[0], true, (&codec.UploadCommand{Op: codec.UploadOpAbort, UploadID: restoreID(1)}).Encode())
	m, families := s.machines[0], map[byte]bool{}
	it, err := s.store.NewIter(kv.Span{})
	graphtest.Must(t, err)
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		if err := m.ValidateKey(it.Key()); err != nil {
			t.Fatal(err)
		}
		if k := it.Key(); k[0] == 0xff {
			families[k[6]] = true
		}
	}
	graphtest.Must(t, it.Error())
	for _, f := range codec.LocalFamilies {
		if !families[f] {
			t.Errorf("test setup: no row of family %c was written", f)
		}
	}
	for _, key := range [][]byte{
		nil, {1, 2}, codec.AppendLocalKey(nil, 0, 'Z'), codec.AppendLocalKey(nil, 0, 0)[:6],
		append(codec.AppendVertexKey(nil, graph.Vertex{Type: 2, ID: 7}), 0x30),
		codec.AppendVertexKey(nil, graph.Vertex{Type: 2, ID: 7}),
		append(codec.AppendVertexKey(nil, graph.Vertex{Type: 2, ID: 7}), codec.FamilyList),
		{0x10, 0, 0, 1, 9}, {0, 1, 0xff, 0xfc, 9}, {0, 1, 0xff, 0xfd, 9}, {0xff, 0xf1, 0, 0, 0, 0, 'm'},
	} {
		if err := m.ValidateKey(key); !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("ValidateKey(%x) = %v, want ErrCorruption", key, err)
		}
	}
}

const viewsMetric graph.Metric = 1 // the "views" counter of a note

// counterValue reads a vertex counter from the shard that owns it.
func (tc *testCluster) counterValue(c graph.CounterRef) int64 {
	tc.t.Helper()
	v, err := tc.view(graph.ListKey{Vertex: c.Vertex}).Counter(&c)
	graphtest.Must(tc.t, err)
	return v.Value
}

// A client retries an increment after a split. Both the parent and the child must return the
// original result without applying the increment again.
func TestRetryAfterSplitIsDeduplicated(t *testing.T) {
	s := newTestCluster(t, 1)
	stays, moves := graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, 1), graphtest.IDInSlots(2, graphtest.HalfSlot,
		graph.NumSlots-1, 1)
	type request struct {
		ref   graph.CounterRef
		cmd   []byte
		first graph.EditResult
	}
	var requests []request
	for _, note := range []uint64{stays, moves} {
		r := request{ref: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: note}, Metric: viewsMetric}}
		r.cmd = graphtest.EditCommand("lost", graph.CounterEdit{Counter: r.ref, Kind: counter.Add, Value: 5})
		r.first = s.apply(s.machines[0], false, r.cmd)[0].([]graph.EditResult)[0]
		requests = append(requests, r)
	}
	s.split(0, 1, graphtest.HalfSlot)
	for id, r := range requests {
		again := s.apply(s.machines[uint32(id)], true, r.cmd)[0].([]graph.EditResult)[0]
		if again != r.first {
			t.Errorf("shard %d: retry result = %+v, want a repeat of %+v", id, again, r.first)
		}
		if got := s.counterValue(r.ref); got != 5 {
			t.Errorf("shard %d: counter = %d, want 5", id, got)
		}
	}
}

// The child detects retries only through the request IDs stored under its slots. If those rows are
// deleted, it applies the retry a second time.
func TestChildDeduplicatesFromStoredRequestIDs(t *testing.T) {
	s := newTestCluster(t, 1)
	note := graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 1)
	ref := graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: note}, Metric: viewsMetric}
	cmd := graphtest.EditCommand("lost", graph.CounterEdit{Counter: ref, Kind: counter.Add, Value: 5})
	s.apply(s.machines[0], false, cmd)
	s.split(0, 1, graphtest.HalfSlot)
	s.restart(1)
	prefix := codec.AppendSlotRowPrefix(nil, uint16(graph.SlotOf(ref.Vertex)))
	b := s.store.NewBatch()
	graphtest.Must(t, b.DeleteRange(kv.PrefixSpan(prefix)))
	graphtest.Must(t, b.Commit(kv.Sync))
	s.machines[1].Close()
	s.open(1) // Reopen without the request IDs.
	if again := s.apply(s.machines[1], true, cmd)[0].([]graph.EditResult)[0]; again.Value != 10 {
		t.Errorf("retry was deduplicated without a stored request ID: %+v", again)
	}
	if got := s.counterValue(ref); got != 10 {
		t.Errorf("counter in the child = %d, want 10", got)
	}
}

// A sender and a receiver both split, and the receiver gets no deliveries. Records for the
// receiver's child must still flow. They wait only for earlier records to that same child.
func TestUnreachableReceiverBlocksOnlyItsOwnRecords(t *testing.T) {
	s := newTestCluster(t, 2) // Shard 1 is the unreachable receiver.
	src := graphtest.IDInSlots(1, 0, graphtest.QuarterSlot-1, 1)
	moved := graphtest.IDInSlots(1, graphtest.QuarterSlot, graphtest.HalfSlot-1, 1)
	unreachableDst, childDst := graphtest.IDInSlots(2, graphtest.HalfSlot, graphtest.ThreeQuarterSlot-1,
		1), graphtest.IDInSlots(2, graphtest.ThreeQuarterSlot, graph.NumSlots-1, 1)
	s.mutate(s.like(graph.OpAdd, src, unreachableDst), true)
	s.mutate(s.like(graph.OpAdd, src, childDst), true)
	s.mutate(s.like(graph.OpAdd, moved, unreachableDst), true)
	s.mutate(s.like(graph.OpAdd, moved, childDst), true)
	s.split(1, 2, graphtest.ThreeQuarterSlot)
	s.updateOwners(0)
	s.split(0, 3, graphtest.QuarterSlot)
	s.mutate(s.like(graph.OpDelete, moved, childDst), true) // Shard 3 now owns the source.
	s.mutate(s.like(graph.OpDelete, moved, unreachableDst), true)
	s.updateOwners(3)
	// Shard 1 receives nothing. Its child, shard 2, must receive its records in order.
	d := s.nextDelivery(3, 2, 100)
	if d == nil {
		t.Fatal("shard 3 has no records for shard 2")
	}
	if res := s.deliver(2, d, false); res.Rejected == "" {
		t.Error("shard 2 accepted records from shard 3 before the earlier records from shard 0")
	}
	s.receiveAll(0, 2)
	if !s.hasInverse(s.like(graph.OpAdd, src, childDst)) || !s.hasInverse(s.like(graph.OpAdd, moved, childDst)) {
		t.Error("shard 2 is missing inverse edges from shard 0")
	}
	s.receiveAll(3, 2)
	if s.hasInverse(s.like(graph.OpAdd, moved, childDst)) {
		t.Error("shard 2 still has the inverse of a deleted edge")
	}
	if s.hasInverse(s.like(graph.OpAdd, src, unreachableDst)) {
		t.Error("test setup: the unreachable shard received a record")
	}
	s.drain() // Shard 1 is reachable again.
	s.verify()
}

// The sender splits with undelivered records, and then the receiver splits. Records between the two
// children must wait for the earlier records from the original sender. If a delete overtook its
// add, the inverse edge would remain forever.
func TestRecordsStayOrderedWhenSenderAndReceiverSplit(t *testing.T) {
	s := newTestCluster(t, 2)
	x, n := graphtest.IDInSlots(1, graphtest.QuarterSlot, graphtest.HalfSlot-1, 1), graphtest.IDInSlots(2,
		graphtest.ThreeQuarterSlot, graph.NumSlots-1, 1)
	edge := s.like(graph.OpAdd, x, n)
	s.mutate(edge, true)                 // Shard 0 queues the add for shard 1.
	s.split(0, 2, graphtest.QuarterSlot) // The user moves to shard 2.
	del := edge
	del.Op = graph.OpDelete
	s.mutate(del, true)                       // Shard 2 queues the delete for shard 1.
	s.split(1, 3, graphtest.ThreeQuarterSlot) // The note moves to shard 3.
	s.updateOwners(0, 2)                      // Both senders reroute their records to shard 3.
	for _, restart := range []bool{false, true} {
		if restart {
			s.restart(2) // The ordering dependency must survive a restart.
		}
		d := s.nextDelivery(2, 3, 100)
		if d == nil {
			t.Fatal("shard 2 has no records for shard 3")
		}
		if res := s.deliver(3, d, false); res.Rejected == "" {
			t.Fatal("delete was accepted before the add")
		}
	}
	s.receiveAll(0, 3)
	if !s.hasInverse(edge) {
		t.Error("inverse edge is missing after the add was delivered")
	}
	s.receiveAll(2, 3)
	if s.hasInverse(edge) {
		t.Error("inverse edge still exists after the delete was delivered")
	}
	s.drain()
	s.verify()
}

// A shard that loses its quorum can lose the end of its log, including a split. The child still
// exists, so the recovered parent must give up the child's slots and deliver inverse edges to it.
func TestRecoveredParentLearnsOfLostSplit(t *testing.T) {
	s := newTestCluster(t, 2)
	src, dst := graphtest.IDInSlots(1, 0, graphtest.QuarterSlot-1, 1), graphtest.IDInSlots(2, graphtest.QuarterSlot,
		graphtest.HalfSlot-1, 1)
	s.mutate(s.like(graph.OpAdd, src, dst), true)
	before := s.startLagging(s.machines[0])
	s.split(0, 2, graphtest.QuarterSlot)
	s.updateOwners(1, 2)
	s.mutate(s.like(graph.OpAdd, graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, 1), dst), true)
	s.receiveAll(1, 2)
	owners := s.owners()
	s.stopAndRollBack(before)
	for _, id := range []uint32{0, 1, 2} {
		s.open(id)
	}
	parent := s.machines[0]
	if !parent.Owns(graph.SlotOf(graph.Vertex{Type: 2, ID: dst})) {
		t.Fatal("test setup: the parent did not lose the split")
	}
	s.apply(parent, false, codec.EncodeRecover(0), codec.EncodeSetOwners(owners))
	if parent.Owns(graph.SlotOf(graph.Vertex{Type: 2, ID: dst})) || !parent.ForbidsReplay() {
		t.Fatal("recovered parent did not learn of the split")
	}
	for n := 2; n < 10; n++ {
		m := s.like(graph.OpAdd, graphtest.IDInSlots(1, 0, graphtest.QuarterSlot-1, n), dst)
		s.mutate(m, true)
		s.receiveAll(0, 2)
		if !s.hasInverse(m) {
			t.Fatalf("inverse of edge %d is missing from the child", n)
		}
	}
	r := s.runOfflineCheck()
	if uint64(len(r.Repairs.Totals)) != r.Faults {
		t.Errorf("findings = %q, want only incorrect totals", r.Findings)
	}
	edgeType := r.Repairs.Totals[0].Type
	for _, f := range r.Repairs.Totals { // The parent still has its totals from before the split.
		a := codec.Adjustment{ID: "repair", Type: f.Type, TotalDeltas: f.Deltas}
		s.apply(s.machines[f.Shard], false, a.Encode())
	}
	s.split(0, 3, graphtest.QuarterSlot/2)
	if r = s.runOfflineCheck(); r.Faults > 0 {
		t.Errorf("findings after another split = %q, want none", r.Findings)
	}
	wrong := codec.Adjustment{ID: "wrong", Type: edgeType, TotalDeltas: [4]int64{1}}
	s.apply(s.machines[3], false, wrong.Encode())
	if r = s.runOfflineCheck(); r.Faults != 1 {
		t.Errorf("findings after corrupting a total in the new child = %q, want one", r.Findings)
	}
}

// runOfflineCheck drains all streams, restarts all shards and returns the offline check's report.
func (tc *testCluster) runOfflineCheck() check.Report {
	tc.drain()
	for _, id := range tc.ids() {
		tc.restart(id)
	}
	r, err := check.Offline(tc.t.Context(), tc.store, nil)
	graphtest.Must(tc.t, err)
	return r
}

// This test splits shards at random during writes, outbox trims and restarts. Deliveries are
// delayed, duplicated and reordered across streams, and ownership updates are delayed or lost. At
// the end, forward edges, inverse edges, totals and derived counters must be consistent.
func TestRandomSplitsMatchModel(t *testing.T) {
	t.Parallel()
	seeds := testscale.LowerForShort[int64](50, 2)
	if testscale.Long() {
		seeds = 2000
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { runRandomSplits(t, seed) })
	}
}

func runRandomSplits(t *testing.T, seed int64) {
	rng := rand.New(rand.NewSource(seed))
	s := newTestCluster(t, 1+rng.Intn(3))
	var delivered []sentDelivery
	pick := func() uint32 { ids := s.ids(); return ids[rng.Intn(len(ids))] }
	next := uint32(len(s.machines))
	types := []graph.EdgeType{1, 2, 3, 4}
	for range 300 {
		switch n := rng.Intn(20); {
		case n < 9:
			s.mutate(graphtest.RandomMutation(rng, types), rng.Intn(2) == 0)
		case n < 14:
			from, to := pick(), pick()
			if d := s.nextDelivery(from, to, 1+rng.Intn(3)); d != nil && from != to {
				s.deliver(to, d, rng.Intn(2) == 0)
				delivered = append(delivered, sentDelivery{to, d})
			}
		case n == 14 && len(delivered) > 0:
			o := delivered[rng.Intn(len(delivered))]
			s.deliver(o.to, o.d, false)
		case n == 15:
			from, to := pick(), pick()
			s.apply(s.machines[from], true, trimCommand(to, s.acked[[2]uint32{from, to}]))
		case n == 16:
			s.apply(s.machines[pick()], true, codec.EncodeSetOwners(s.machines[pick()].Applied().Owners))
		case n == 17 && rng.Intn(3) == 0:
			s.restart(pick())
		case n == 18 && len(s.machines) < 8:
			m := s.machines[pick()]
			if m.Applied().Descriptor.First == m.Applied().Descriptor.Last {
				continue
			}
			at := m.Applied().Descriptor.First + 1 +
				graph.Slot(rng.Intn(int(m.Applied().Descriptor.Last-m.Applied().Descriptor.First)))
			if rng.Intn(2) == 0 { // Split at the slot of a vertex that the test uses.
				at = max(m.Applied().Descriptor.First+1,
					min(m.Applied().Descriptor.Last, graph.SlotOf(graph.Vertex{Type: 1, ID: uint64(1 + rng.Intn(30))})))
			}
			s.apply(m, false, codec.Split{Child: next, At: at}.Encode())
			next++
		}
	}
	s.drain()
	s.verify()
}
