package state_test

import (
	"errors"
	"fmt"
	"math/rand"
	"os"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/counter"
)

func (s *testCluster) edgeType(name string) graph.EdgeType {
	s.t.Helper()
	def, ok := graph.DefaultSchema().EdgeType(name)
	if !ok {
		s.t.Fatalf("no edge type %q", name)
	}
	return def.ID
}

// like makes a mutation of an edge from a user to a note.
func (s *testCluster) like(op graph.Op, src, dst uint64) graph.Mutation {
	return graph.Mutation{Op: op, Type: s.edgeType("like"), Src: src, Dst: dst, Time: 1000}
}

// split splits a shard.
func (s *testCluster) split(id, child uint32, at graph.Slot) {
	s.t.Helper()
	res := s.apply(s.machines[id], false, codec.Split{Child: child, At: at}.Encode())
	if reason := res[0].(codec.SplitResult).Rejected; reason != "" {
		s.t.Fatalf("shard %d is not split: %s", id, reason)
	}
}

// updateOwners tells shards the newest owners.
func (s *testCluster) updateOwners(ids ...uint32) {
	s.t.Helper()
	for _, id := range ids {
		s.apply(s.machines[id], true, codec.EncodeSetOwners(s.owners()))
	}
}

// drainStream delivers what a shard owes another, until nothing is left, and fails where the
// other refuses it.
func (s *testCluster) drainStream(from, to uint32) {
	s.t.Helper()
	for d := s.nextDelivery(from, to, 100); d != nil; d = s.nextDelivery(from, to, 100) {
		if res := s.deliver(to, d, false); res.Rejected != "" {
			s.t.Fatalf("shard %d refuses what shard %d sends: %s", to, from, res.Rejected)
		}
	}
}

// hasInverse reports whether the inverse of an edge is there, at whoever owns it.
func (s *testCluster) hasInverse(m graph.Mutation) bool {
	s.t.Helper()
	def, _ := graph.DefaultSchema().EdgeTypeByID(m.Type)
	l := def.InverseList(m.Dst)
	list, err := s.view(l).List(l)
	graphtest.Must(s.t, err)
	_, ok, err := list.Get(m.Src)
	graphtest.Must(s.t, err)
	return ok
}

// RULES 34: a split comes when thousands of operations were applied and none was cut. The
// child begins with all of them: lists small and large, counters, answers to request ids.
func TestSplitIncludesUnwrittenChanges(t *testing.T) {
	s := newTestCluster(t, 1)
	hot := graphtest.IDInSlots(2, graphtest.Upper, graph.NumSlots-1, 1)
	for i := range 3000 { // far into the form of a tree
		s.mutate(s.like(graph.OpAdd, uint64(i+1), hot), false)
	}
	for i := range 200 {
		s.mutate(s.like(graph.OpAdd, graphtest.IDInSlots(1, graphtest.Upper, graph.NumSlots-1, 1), uint64(i+1)), false)
		s.mutate(s.like(graph.OpDelete, uint64(i+1), hot), false)
	}
	inc := graph.Increment{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: hot}, Metric: viewsMetric}, Delta: 7}
	once := codec.Increments{RequestID: "once", Items: []graph.Increment{inc}, Ordinals: []uint32{0}}
	s.apply(s.machines[0], false, once.Encode())
	s.split(0, 1, graphtest.HalfSlot)
	if !s.machines[1].Owns(graph.SlotOf(graph.Vertex{Type: 2, ID: hot})) {
		t.Fatal("the child does not have the slot")
	}
	if got := s.counterValue(inc.Counter); got != 7 {
		t.Errorf("the counter is %d at the child, 7 were added", got)
	}
	s.drain()
	s.verify()
}

// CASES 46: a state of a newer program may hold rows of a kind that this one does not
// know, and then it is not taken. All that this program writes it knows.
func TestValidateKeyRejectsUnknownRows(t *testing.T) {
	s := newTestCluster(t, 2)
	hot := graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 1)
	for i := range 1500 {
		s.mutate(s.like(graph.OpAdd, uint64(i+1), hot), i%100 == 0)
	}
	for i, c := range []graph.CounterRef{{Vertex: graph.Vertex{Type: 2, ID: graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, 1)}, Metric: viewsMetric}, {Key: "page"}, {Key: "\xff\x10"}} {
		for _, m := range s.machines {
			in := graph.Increment{Counter: c, Delta: 1, ExpireAt: 1 << 50}
			s.apply(m, true, (&codec.Increments{RequestID: "r", Items: []graph.Increment{in}, Ordinals: []uint32{uint32(i)}}).Encode())
		}
	}
	s.mutate(s.like(graph.OpAdd, graphtest.IDInSlots(1, 0, graphtest.HalfSlot-1, 1), graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 2)), true)
	s.drainStream(0, 1)
	s.mutate(s.like(graph.OpAdd, graphtest.IDInSlots(1, 0, graphtest.HalfSlot-1, 2), graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 2)), true)
	for _, kind := range []graph.EdgeType{2, 4} { // for a backfill
		s.apply(s.machines[1], true, graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: kind, Src: graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, 1), Dst: hot, Time: 1}))
	}
	s.apply(s.machines[1], true, codec.EncodeInit(77, graphtest.WithFavorites(t), 2), codec.MarkCommand{Op: graph.VertexHide, Vertex: graph.Vertex{Type: 2, ID: hot}}.Encode())
	s.apply(s.machines[0], true, codec.EncodeSetRetention(graph.Retention{Entries: 9}))
	s.apply(s.machines[0], true, store.RecoverCommand())
	s.split(1, 2, graphtest.Upper)
	s.updateOwners(0)
	for _, c := range []codec.RestoreCommand{{Op: codec.RestoreOpBegin, ID: 1, Schema: graph.DefaultSchema().Encode()}, {Op: codec.RestoreOpStage, ID: 1, Rows: backupRowsWithMark(graphtest.IDInSlots(1, 0, graphtest.HalfSlot-1, 1))}} {
		if res := s.apply(s.machines[0], true, c.Encode())[0].(codec.DeliverResult); res.Rejected != "" {
			t.Fatal(res.Rejected)
		}
	}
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
			t.Errorf("no row of family %c: the test is wrong", f)
		}
	}
	for _, key := range [][]byte{
		nil, {1, 2}, codec.AppendLocalKey(nil, 0, 'Z'), codec.AppendLocalKey(nil, 0, 0)[:6],
		append(codec.AppendVertexKey(nil, graph.Vertex{Type: 2, ID: 7}), 0x30), codec.AppendVertexKey(nil, graph.Vertex{Type: 2, ID: 7}), append(codec.AppendVertexKey(nil, graph.Vertex{Type: 2, ID: 7}), codec.FamilyList),
		{0x10, 0, 0, 1, 9}, {0, 1, 0xff, 0xfc, 9}, {0, 1, 0xff, 0xfd, 9}, {0xff, 0xf1, 0, 0, 0, 0, 'm'},
	} {
		if err := m.ValidateKey(key); !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("key %x: %v", key, err)
		}
	}
}

const viewsMetric graph.Metric = 1 // of notes

// counterValue reads a counter at whoever owns it.
func (s *testCluster) counterValue(c graph.CounterRef) int64 {
	s.t.Helper()
	v, err := s.view(graph.ListKey{Vertex: c.Vertex}).Counter(&c)
	graphtest.Must(s.t, err)
	return v.Value
}

// RULES 37: a request is applied, its answer lost, the shard split, and the retry goes to
// the child: it is answered as the first time, and not counted again.
func TestRetryAfterSplitIsDeduplicated(t *testing.T) {
	s := newTestCluster(t, 1)
	stays, moves := graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, 1), graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 1)
	type request struct {
		ref   graph.CounterRef
		cmd   []byte
		first counter.Result
	}
	var requests []request
	for i, note := range []uint64{stays, moves} {
		r := request{ref: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: note}, Metric: viewsMetric}}
		r.cmd = (&codec.Increments{RequestID: "lost", Items: []graph.Increment{{Counter: r.ref, Delta: 5}}, Ordinals: []uint32{uint32(i)}}).Encode()
		r.first = s.apply(s.machines[0], false, r.cmd)[0].(*codec.IncrementResult).Items[0]
		requests = append(requests, r)
	}
	s.split(0, 1, graphtest.HalfSlot)
	for id, r := range requests {
		again := s.apply(s.machines[uint32(id)], true, r.cmd)[0].(*codec.IncrementResult).Items[0]
		if !again.Repeated || again.Value != r.first.Value {
			t.Errorf("shard %d answers the retry with %+v, the first was %+v", id, again, r.first)
		}
		if got := s.counterValue(r.ref); got != 5 {
			t.Errorf("shard %d counts %d, want 5", id, got)
		}
	}
}

// What answers such a retry is the table that lies under the child's slots, and nothing
// else: without its rows, the test above would see the request counted twice.
func TestChildDeduplicatesFromStoredRequestIDs(t *testing.T) {
	s := newTestCluster(t, 1)
	note := graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 1)
	ref := graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: note}, Metric: viewsMetric}
	cmd := (&codec.Increments{RequestID: "lost", Items: []graph.Increment{{Counter: ref, Delta: 5}}, Ordinals: []uint32{0}}).Encode()
	s.apply(s.machines[0], false, cmd)
	s.split(0, 1, graphtest.HalfSlot)
	s.restart(1)
	prefix := codec.CounterConfig(s.machines[1].Applied().Descriptor).Prefix(nil, uint16(graph.SlotOf(ref.Vertex)))
	b := s.store.NewBatch()
	graphtest.Must(t, b.DeleteRange(kv.PrefixSpan(prefix)))
	graphtest.Must(t, b.Commit(kv.Sync))
	s.machines[1].Close()
	s.open(1) // over what is left
	if again := s.apply(s.machines[1], true, cmd)[0].(*codec.IncrementResult).Items[0]; again.Repeated {
		t.Errorf("answered from elsewhere: %+v", again)
	}
	if got := s.counterValue(ref); got != 10 {
		t.Errorf("the child counts %d, want 10", got)
	}
}

// RULES 16, B3: one receiver is dead while sender and receiver are split. It holds up its
// own records and nobody else's; those of a child wait for their predecessors at it only.
func TestUnreachableReceiverBlocksOnlyItsOwnRecords(t *testing.T) {
	s := newTestCluster(t, 2) // 0: to half, 1: from half; 1 is going to be dead
	src := graphtest.IDInSlots(1, 0, graphtest.QuarterSlot-1, 1)
	moved := graphtest.IDInSlots(1, graphtest.QuarterSlot, graphtest.HalfSlot-1, 1)
	unreachableDst, childDst := graphtest.IDInSlots(2, graphtest.HalfSlot, graphtest.Upper-1, 1), graphtest.IDInSlots(2, graphtest.Upper, graph.NumSlots-1, 1)
	s.mutate(s.like(graph.OpAdd, src, unreachableDst), true)
	s.mutate(s.like(graph.OpAdd, src, childDst), true)
	s.mutate(s.like(graph.OpAdd, moved, unreachableDst), true)
	s.mutate(s.like(graph.OpAdd, moved, childDst), true)
	s.split(1, 2, graphtest.Upper)
	s.updateOwners(0)
	s.split(0, 3, graphtest.QuarterSlot)
	s.mutate(s.like(graph.OpDelete, moved, childDst), true) // by shard 3 now
	s.mutate(s.like(graph.OpDelete, moved, unreachableDst), true)
	s.updateOwners(3)
	// Nothing is delivered to 1. The heir gets what it is owed, in order.
	d := s.nextDelivery(3, 2, 100)
	if d == nil {
		t.Fatal("shard 3 owes shard 2 nothing")
	}
	if res := s.deliver(2, d, false); res.Rejected == "" {
		t.Error("shard 2 takes what shard 3 sends before what shard 0 owes it")
	}
	s.drainStream(0, 2)
	if !s.hasInverse(s.like(graph.OpAdd, src, childDst)) || !s.hasInverse(s.like(graph.OpAdd, moved, childDst)) {
		t.Error("the heir lacks what shard 0 owed it")
	}
	s.drainStream(3, 2)
	if s.hasInverse(s.like(graph.OpAdd, moved, childDst)) {
		t.Error("the heir has an edge that was deleted")
	}
	if s.hasInverse(s.like(graph.OpAdd, src, unreachableDst)) {
		t.Error("the dead receiver has been sent something: the test is wrong")
	}
	s.drain() // it is back
	s.verify()
}

// RULES 16: the sender is split while its receiver lacks records, and then the receiver
// is: what the sender's child hands on to the receiver's child still waits for the records
// of its predecessor. An ADD that its DELETE overtook would stay for ever.
func TestRecordsStayOrderedWhenSenderAndReceiverSplit(t *testing.T) {
	s := newTestCluster(t, 2)
	x, n := graphtest.IDInSlots(1, graphtest.QuarterSlot, graphtest.HalfSlot-1, 1), graphtest.IDInSlots(2, graphtest.Upper, graph.NumSlots-1, 1)
	edge := s.like(graph.OpAdd, x, n)
	s.mutate(edge, true)                 // shard 0 owes shard 1 the ADD
	s.split(0, 2, graphtest.QuarterSlot) // x goes to shard 2
	del := edge
	del.Op = graph.OpDelete
	s.mutate(del, true)            // shard 2 owes shard 1 the DELETE
	s.split(1, 3, graphtest.Upper) // n goes to shard 3
	s.updateOwners(0, 2)           // both hand on what they owe
	for _, restart := range []bool{false, true} {
		if restart {
			s.restart(2) // the predecessor is part of the state
		}
		d := s.nextDelivery(2, 3, 100)
		if d == nil {
			t.Fatal("shard 2 owes shard 3 nothing")
		}
		if res := s.deliver(3, d, false); res.Rejected == "" {
			t.Fatal("the DELETE is applied before the ADD")
		}
	}
	s.drainStream(0, 3)
	if !s.hasInverse(edge) {
		t.Error("the ADD is not applied")
	}
	s.drainStream(2, 3)
	if s.hasInverse(edge) {
		t.Error("the DELETE is not applied")
	}
	s.drain()
	s.verify()
}

// A shard that has lost its majority, and with it the end of its log, may have been split there. The
// child lives on, and the parent's edges to its vertices have to reach it.
func TestRecoveredParentLearnsOfLostSplit(t *testing.T) {
	s := newTestCluster(t, 2)
	src, dst := graphtest.IDInSlots(1, 0, graphtest.QuarterSlot-1, 1), graphtest.IDInSlots(2, graphtest.QuarterSlot, graphtest.HalfSlot-1, 1)
	s.mutate(s.like(graph.OpAdd, src, dst), true)
	before := s.startLagging(s.machines[0])
	s.split(0, 2, graphtest.QuarterSlot)
	s.updateOwners(1, 2)
	s.mutate(s.like(graph.OpAdd, graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, 1), dst), true)
	s.drainStream(1, 2)
	owners := s.owners()
	s.stopAndRollBack(before)
	for _, id := range []uint32{0, 1, 2} {
		s.open(id)
	}
	parent := s.machines[0]
	if !parent.Owns(graph.SlotOf(graph.Vertex{Type: 2, ID: dst})) {
		t.Fatal("the parent knows of the split")
	}
	s.apply(parent, false, store.RecoverCommand(), store.RecoverOwners(owners))
	if parent.Owns(graph.SlotOf(graph.Vertex{Type: 2, ID: dst})) || !parent.WasSplit() {
		t.Fatal("the parent takes the child's slots for its own")
	}
	for n := 2; n < 10; n++ {
		m := s.like(graph.OpAdd, graphtest.IDInSlots(1, 0, graphtest.QuarterSlot-1, n), dst)
		s.mutate(m, true)
		s.drainStream(0, 2)
		if !s.hasInverse(m) {
			t.Fatalf("edge %d has not come to the child", n)
		}
	}
	r := s.runOfflineCheck()
	if uint64(len(r.Repairs.Totals)) != r.Faults {
		t.Errorf("more is wrong than totals: %q", r.Findings)
	}
	edgeType := r.Repairs.Totals[0].Type
	for _, f := range r.Repairs.Totals { // of before the split
		a := codec.Adjustment{ID: "mend", Type: f.Type, TotalDeltas: f.Deltas}
		s.apply(s.machines[f.Shard], false, a.Encode())
	}
	s.split(0, 3, graphtest.QuarterSlot/2)
	if r = s.runOfflineCheck(); r.Faults > 0 {
		t.Errorf("after another split: %q", r.Findings)
	}
	wrong := codec.Adjustment{ID: "wrong", Type: edgeType, TotalDeltas: [4]int64{1}}
	s.apply(s.machines[3], false, wrong.Encode())
	if r = s.runOfflineCheck(); r.Faults != 1 {
		t.Errorf("a wrong total of the new family: %q", r.Findings)
	}
}

// runOfflineCheck starts all shards anew and checks them.
func (s *testCluster) runOfflineCheck() check.Report {
	s.drain()
	for _, id := range s.ids() {
		s.restart(id)
	}
	r, err := check.Offline(s.t.Context(), s.store, nil)
	graphtest.Must(s.t, err)
	return r
}

// backupRowsWithMark is a row of a state that is to be restored.
func backupRowsWithMark(vertex uint64) []byte {
	b, m := backup.Builder{}, codec.Mark{State: graph.VertexHidden}
	b.Add(codec.MarkKey(nil, graph.Vertex{Type: 1, ID: vertex}), m.Encode())
	return b.Content
}

// Shards are split at random moments, with deliveries delayed, repeated and out of order
// between streams, claims that arrive late or never, trims and restarts: at the end both
// ends of all edges agree, and totals and derived counters are right.
func TestRandomSplitsMatchModel(t *testing.T) {
	seeds := int64(50)
	if os.Getenv("LIANA_LONG") != "" {
		seeds = 2000
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { runRandomSplits(t, seed) })
	}
}

func runRandomSplits(t *testing.T, seed int64) {
	rng := rand.New(rand.NewSource(seed))
	s := newTestCluster(t, 1+rng.Intn(3))
	type sent struct {
		to uint32
		d  *codec.Delivery
	}
	var delivered []sent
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
				delivered = append(delivered, sent{to, d})
			}
		case n == 14 && len(delivered) > 0:
			o := delivered[rng.Intn(len(delivered))]
			s.deliver(o.to, o.d, false)
		case n == 15:
			from, to := pick(), pick()
			s.apply(s.machines[from], true, codec.Trim{To: to, Pos: s.acked[[2]uint32{from, to}]}.Encode())
		case n == 16:
			s.apply(s.machines[pick()], true, codec.EncodeSetOwners(s.machines[pick()].Applied().Owners))
		case n == 17 && rng.Intn(3) == 0:
			s.restart(pick())
		case n == 18 && len(s.machines) < 8:
			m := s.machines[pick()]
			if m.Applied().Descriptor.First == m.Applied().Descriptor.Last {
				continue
			}
			at := m.Applied().Descriptor.First + 1 + graph.Slot(rng.Intn(int(m.Applied().Descriptor.Last-m.Applied().Descriptor.First)))
			if rng.Intn(2) == 0 { // near a vertex that is used
				at = max(m.Applied().Descriptor.First+1, min(m.Applied().Descriptor.Last, graph.SlotOf(graph.Vertex{Type: 1, ID: uint64(1 + rng.Intn(30))})))
			}
			s.apply(m, false, codec.Split{Child: next, At: at}.Encode())
			next++
		}
	}
	s.drain()
	s.verify()
}
