package state_test

import (
	"encoding/binary"
	"errors"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

func (s *shards) edgeType(name string) graph.EdgeType {
	s.t.Helper()
	def, ok := graph.DefaultSchema().EdgeType(name)
	if !ok {
		s.t.Fatalf("no edge type %q", name)
	}
	return def.ID
}

// like makes a mutation of an edge from a user to a note.
func (s *shards) like(op graph.Op, src, dst uint64) graph.Mutation {
	return graph.Mutation{Op: op, Type: s.edgeType("like"), Src: src, Dst: dst, Time: 1000}
}

// split splits a shard.
func (s *shards) split(id, child uint32, at graph.Slot) {
	s.t.Helper()
	res := s.apply(s.machines[id], false, codec.Split{Child: child, At: at}.Encode())
	if why := res[0].(codec.SplitResult).Rejected; why != "" {
		s.t.Fatalf("shard %d is not split: %s", id, why)
	}
}

// claims tells shards the newest owners.
func (s *shards) claims(ids ...uint32) {
	s.t.Helper()
	for _, id := range ids {
		s.apply(s.machines[id], true, codec.EncodeSetOwners(s.owners()))
	}
}

// send delivers what a shard owes another, until nothing is left, and fails where the
// other refuses it.
func (s *shards) send(from, to uint32) {
	s.t.Helper()
	for d := s.next(from, to, 100); d != nil; d = s.next(from, to, 100) {
		if res := s.deliver(to, d, false); res.Rejected != "" {
			s.t.Fatalf("shard %d refuses what shard %d sends: %s", to, from, res.Rejected)
		}
	}
}

// has reports whether the inverse of an edge is there, at whoever owns it.
func (s *shards) has(m graph.Mutation) bool {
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
func TestRule34_ASplitTakesWhatWasNotCut(t *testing.T) {
	s := newShards(t, 1)
	hot := graphtest.IDInSlots(2, graphtest.Upper, graph.NumSlots-1, 1)
	for i := range 3000 { // far into the form of a tree
		s.mutate(s.like(graph.OpAdd, uint64(i+1), hot), false)
	}
	for i := range 200 {
		s.mutate(s.like(graph.OpAdd, graphtest.IDInSlots(1, graphtest.Upper, graph.NumSlots-1, 1), uint64(i+1)), false)
		s.mutate(s.like(graph.OpDelete, uint64(i+1), hot), false)
	}
	counted := graph.Increment{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: hot}, Metric: views}, Delta: 7}
	once := codec.Increments{RequestID: "once", Items: []graph.Increment{counted}, Ordinals: []uint32{0}}
	s.apply(s.machines[0], false, once.Encode())
	s.split(0, 1, graphtest.HalfSlot)
	if !s.machines[1].Owns(graph.SlotOf(graph.Vertex{Type: 2, ID: hot})) {
		t.Fatal("the child does not have the slot")
	}
	if got := s.value(counted.Counter); got != 7 {
		t.Errorf("the counter is %d at the child, 7 were added", got)
	}
	s.settle()
	s.check()
}

// CASES 46: a state of a newer program may hold rows of a kind that this one does not
// know, and then it is not taken. All that this program writes it knows.
func TestCase46_RowsOfUnknownKindsAreRefused(t *testing.T) {
	s := newShards(t, 2)
	hot := graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 1)
	for i := range 1500 {
		s.mutate(s.like(graph.OpAdd, uint64(i+1), hot), i%100 == 0)
	}
	for i, c := range []graph.CounterRef{{Vertex: graph.Vertex{Type: 2, ID: graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, 1)}, Metric: views}, {Key: "page"}, {Key: "\xff\x10"}} {
		for _, m := range s.machines {
			in := graph.Increment{Counter: c, Delta: 1, ExpireAt: 1 << 50}
			s.apply(m, true, (&codec.Increments{RequestID: "r", Items: []graph.Increment{in}, Ordinals: []uint32{uint32(i)}}).Encode())
		}
	}
	s.mutate(s.like(graph.OpAdd, graphtest.IDInSlots(1, 0, graphtest.HalfSlot-1, 1), graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 2)), true)
	s.send(0, 1)
	s.mutate(s.like(graph.OpAdd, graphtest.IDInSlots(1, 0, graphtest.HalfSlot-1, 2), graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 2)), true)
	for _, kind := range []graph.EdgeType{2, 4} { // for a backfill
		s.apply(s.machines[1], true, graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: kind, Src: graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, 1), Dst: hot, Time: 1}))
	}
	s.apply(s.machines[1], true, codec.EncodeInit(77, graphtest.WithFavorites(t), 2), codec.MarkCommand{Op: graph.VertexHide, Vertex: graph.Vertex{Type: 2, ID: hot}}.Encode())
	s.apply(s.machines[0], true, codec.EncodeSetRetention(graph.Retention{Entries: 9}))
	s.apply(s.machines[0], true, store.RecoverCommand())
	s.split(1, 2, graphtest.Upper)
	s.claims(0)
	for _, c := range []codec.RestoreCommand{{Op: codec.RestoreOpBegin, ID: 1, Schema: graph.DefaultSchema().Encode()}, {Op: codec.RestoreOpStage, ID: 1, Rows: aMarkRow(graphtest.IDInSlots(1, 0, graphtest.HalfSlot-1, 1))}} {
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

const views graph.Metric = 1 // of notes

// value reads a counter at whoever owns it.
func (s *shards) value(c graph.CounterRef) int64 {
	s.t.Helper()
	v, err := s.view(graph.ListKey{Vertex: c.Vertex}).Counter(&c)
	graphtest.Must(s.t, err)
	return v.Value
}

// RULES 37: a request is applied, its answer lost, the shard split, and the retry goes to
// the child: it is answered as the first time, and not counted again.
func TestRule37_ARetryAtTheChildIsNotCountedAgain(t *testing.T) {
	s := newShards(t, 1)
	stays, moves := graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, 1), graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 1)
	type request struct {
		of    graph.CounterRef
		cmd   []byte
		first counter.Result
	}
	var requests []request
	for i, note := range []uint64{stays, moves} {
		r := request{of: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: note}, Metric: views}}
		r.cmd = (&codec.Increments{RequestID: "lost", Items: []graph.Increment{{Counter: r.of, Delta: 5}}, Ordinals: []uint32{uint32(i)}}).Encode()
		r.first = s.apply(s.machines[0], false, r.cmd)[0].(*codec.IncrementResult).Items[0]
		requests = append(requests, r)
	}
	s.split(0, 1, graphtest.HalfSlot)
	for id, r := range requests {
		again := s.apply(s.machines[uint32(id)], true, r.cmd)[0].(*codec.IncrementResult).Items[0]
		if !again.Repeated || again.Value != r.first.Value {
			t.Errorf("shard %d answers the retry with %+v, the first was %+v", id, again, r.first)
		}
		if got := s.value(r.of); got != 5 {
			t.Errorf("shard %d counts %d, want 5", id, got)
		}
	}
}

// What answers such a retry is the table that lies under the child's slots, and nothing
// else: without its rows, the test above would see the request counted twice.
func TestRule37_TheTableUnderTheChildsSlotsAnswers(t *testing.T) {
	s := newShards(t, 1)
	note := graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 1)
	of := graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: note}, Metric: views}
	cmd := (&codec.Increments{RequestID: "lost", Items: []graph.Increment{{Counter: of, Delta: 5}}, Ordinals: []uint32{0}}).Encode()
	s.apply(s.machines[0], false, cmd)
	s.split(0, 1, graphtest.HalfSlot)
	s.restart(1)
	prefix := codec.CounterConfig(s.machines[1].Applied().Descriptor).Prefix(nil, uint16(graph.SlotOf(of.Vertex)))
	b := s.store.NewBatch()
	graphtest.Must(t, b.DeleteRange(kv.PrefixSpan(prefix)))
	graphtest.Must(t, b.Commit(kv.Sync))
	s.machines[1].Close()
	s.open(1) // over what is left
	if again := s.apply(s.machines[1], true, cmd)[0].(*codec.IncrementResult).Items[0]; again.Repeated {
		t.Errorf("answered from elsewhere: %+v", again)
	}
	if got := s.value(of); got != 10 {
		t.Errorf("the child counts %d, want 10", got)
	}
}

// RULES 16, B3: one receiver is dead while sender and receiver are split. It holds up its
// own records and nobody else's; those of a child wait for their predecessors at it only.
func TestRule16_ADeadReceiverHoldsUpItsOwnRecordsOnly(t *testing.T) {
	s := newShards(t, 2) // 0: to half, 1: from half; 1 is going to be dead
	src := graphtest.IDInSlots(1, 0, graphtest.QuarterSlot-1, 1)
	moved := graphtest.IDInSlots(1, graphtest.QuarterSlot, graphtest.HalfSlot-1, 1)
	dead, heir := graphtest.IDInSlots(2, graphtest.HalfSlot, graphtest.Upper-1, 1), graphtest.IDInSlots(2, graphtest.Upper, graph.NumSlots-1, 1)
	s.mutate(s.like(graph.OpAdd, src, dead), true)
	s.mutate(s.like(graph.OpAdd, src, heir), true)
	s.mutate(s.like(graph.OpAdd, moved, dead), true)
	s.mutate(s.like(graph.OpAdd, moved, heir), true)
	s.split(1, 2, graphtest.Upper)
	s.claims(0)
	s.split(0, 3, graphtest.QuarterSlot)
	s.mutate(s.like(graph.OpDelete, moved, heir), true) // by shard 3 now
	s.mutate(s.like(graph.OpDelete, moved, dead), true)
	s.claims(3)
	// Nothing is delivered to 1. The heir gets what it is owed, in order.
	d := s.next(3, 2, 100)
	if d == nil {
		t.Fatal("shard 3 owes shard 2 nothing")
	}
	if res := s.deliver(2, d, false); res.Rejected == "" {
		t.Error("shard 2 takes what shard 3 sends before what shard 0 owes it")
	}
	s.send(0, 2)
	if !s.has(s.like(graph.OpAdd, src, heir)) || !s.has(s.like(graph.OpAdd, moved, heir)) {
		t.Error("the heir lacks what shard 0 owed it")
	}
	s.send(3, 2)
	if s.has(s.like(graph.OpAdd, moved, heir)) {
		t.Error("the heir has an edge that was deleted")
	}
	if s.has(s.like(graph.OpAdd, src, dead)) {
		t.Error("the dead receiver has been sent something: the test is wrong")
	}
	s.settle() // it is back
	s.check()
}

// RULES 16: the sender is split while its receiver lacks records, and then the receiver
// is: what the sender's child hands on to the receiver's child still waits for the records
// of its predecessor. An ADD that its DELETE overtook would stay for ever.
func TestRule16_AChildsRecordsWaitForTheirPredecessorsAtAnHeir(t *testing.T) {
	s := newShards(t, 2)
	x, n := graphtest.IDInSlots(1, graphtest.QuarterSlot, graphtest.HalfSlot-1, 1), graphtest.IDInSlots(2, graphtest.Upper, graph.NumSlots-1, 1)
	edge := s.like(graph.OpAdd, x, n)
	s.mutate(edge, true)                 // shard 0 owes shard 1 the ADD
	s.split(0, 2, graphtest.QuarterSlot) // x goes to shard 2
	gone := edge
	gone.Op = graph.OpDelete
	s.mutate(gone, true)           // shard 2 owes shard 1 the DELETE
	s.split(1, 3, graphtest.Upper) // n goes to shard 3
	s.claims(0, 2)                 // both hand on what they owe
	for _, again := range []bool{false, true} {
		if again {
			s.restart(2) // the predecessor is part of the state
		}
		d := s.next(2, 3, 100)
		if d == nil {
			t.Fatal("shard 2 owes shard 3 nothing")
		}
		if res := s.deliver(3, d, false); res.Rejected == "" {
			t.Fatal("the DELETE is applied before the ADD")
		}
	}
	s.send(0, 3)
	if !s.has(edge) {
		t.Error("the ADD is not applied")
	}
	s.send(2, 3)
	if s.has(edge) {
		t.Error("the DELETE is not applied")
	}
	s.settle()
	s.check()
}

// RULES 40, F2: replica 3 of the parent has not applied the split when the child's state
// comes, or its own of before the split when the child is there. Neither takes rows of
// the other, and what goes away is what is left of the old span.
func TestRule40_AStateThatAnotherReplicaHereWouldLoseIsRefused(t *testing.T) {
	s := newShards(t, 1)
	s.mutate(s.like(graph.OpAdd, graphtest.IDInSlots(1, 0, graphtest.HalfSlot-1, 1), graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 1)), true)
	old := s.machines[0].Parts()
	s.split(0, 1, graphtest.HalfSlot)
	parent, child := s.machines[0], s.machines[1]
	whole := graph.ShardDescriptor{First: 0, Last: graph.NumSlots - 1, Shard: 0}
	of := func(m *state.Machine, others ...graph.ShardDescriptor) *state.Machine {
		m.Config().OtherReplicas = func(uint32) []graph.ShardDescriptor { return others }
		return m
	}
	if got, err := of(child, whole).PartsToReplace(child.Parts()); err == nil {
		t.Errorf("the child's state replaces %v, which the parent has not given away", got)
	}
	if got, err := of(parent, *child.Applied().Descriptor).PartsToReplace(old); err == nil {
		t.Errorf("the parent's state of before the split replaces %v, which are the child's", got)
	}
	got, err := of(parent, *child.Applied().Descriptor).PartsToReplace(parent.Parts())
	graphtest.Must(t, err)
	if first, end, _ := slotsOf(got.Data); first != 0 || end != int(graphtest.HalfSlot) {
		t.Errorf("the parent's state replaces slots %d to %d", first, end)
	}
	// A parent that is behind gives way with all it had, but for what the child has here.
	behind := graphtest.OpenInitialized(t, newShards(t, 1).store, 0, 1)
	defer behind.Close()
	for _, with := range []struct {
		others []graph.ShardDescriptor
		end    int
	}{{nil, graph.NumSlots}, {[]graph.ShardDescriptor{*child.Applied().Descriptor}, int(graphtest.HalfSlot)}} {
		got, err = of(behind, with.others...).PartsToReplace(parent.Parts())
		graphtest.Must(t, err)
		if first, end, _ := slotsOf(got.Data); first != 0 || end != with.end {
			t.Errorf("beside %v a replica that is behind gives way in slots %d to %d, want %d", with.others, first, end-1, with.end-1)
		}
	}
}

// A shard that has lost its majority, and with it the end of its log, may have been split there. The
// child lives on, and the parent's edges to its vertices have to reach it.
func TestRule39_ARecoveredParentKnowsOfALostSplit(t *testing.T) {
	s := newShards(t, 2)
	src, dst := graphtest.IDInSlots(1, 0, graphtest.QuarterSlot-1, 1), graphtest.IDInSlots(2, graphtest.QuarterSlot, graphtest.HalfSlot-1, 1)
	s.mutate(s.like(graph.OpAdd, src, dst), true)
	before := s.lag(s.machines[0])
	s.split(0, 2, graphtest.QuarterSlot)
	s.claims(1, 2)
	s.mutate(s.like(graph.OpAdd, graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, 1), dst), true)
	s.send(1, 2)
	claims := s.owners()
	s.stop(before)
	for _, id := range []uint32{0, 1, 2} {
		s.open(id)
	}
	parent := s.machines[0]
	if !parent.Owns(graph.SlotOf(graph.Vertex{Type: 2, ID: dst})) {
		t.Fatal("the parent knows of the split")
	}
	s.apply(parent, false, store.RecoverCommand(), store.RecoverOwners(claims))
	if parent.Owns(graph.SlotOf(graph.Vertex{Type: 2, ID: dst})) || !parent.WasSplit() {
		t.Fatal("the parent takes the child's slots for its own")
	}
	for n := 2; n < 10; n++ {
		m := s.like(graph.OpAdd, graphtest.IDInSlots(1, 0, graphtest.QuarterSlot-1, n), dst)
		s.mutate(m, true)
		s.send(0, 2)
		if !s.has(m) {
			t.Fatalf("edge %d has not come to the child", n)
		}
	}
	r := s.checked()
	if uint64(len(r.Repairs.Totals)) != r.Faults {
		t.Errorf("more is wrong than totals: %q", r.Findings)
	}
	of := r.Repairs.Totals[0].Type
	for _, f := range r.Repairs.Totals { // of before the split
		a := codec.Adjustment{ID: "mend", Type: f.Type, TotalDeltas: f.Deltas}
		s.apply(s.machines[f.Shard], false, a.Encode())
	}
	s.split(0, 3, graphtest.QuarterSlot/2)
	if r = s.checked(); r.Faults > 0 {
		t.Errorf("after another split: %q", r.Findings)
	}
	wrong := codec.Adjustment{ID: "wrong", Type: of, TotalDeltas: [4]int64{1}}
	s.apply(s.machines[3], false, wrong.Encode())
	if r = s.checked(); r.Faults != 1 {
		t.Errorf("a wrong total of the new family: %q", r.Findings)
	}
}

// checked starts all shards anew and checks them.
func (s *shards) checked() check.Report {
	s.settle()
	for _, id := range s.ids() {
		s.restart(id)
	}
	r, err := check.Offline(s.t.Context(), s.store, nil)
	graphtest.Must(s.t, err)
	return r
}

// slotsOf returns the half-open slot range of a data span.
func slotsOf(s kv.Span) (first, end int, ok bool) {
	return int(binary.BigEndian.Uint16(s.Lower)), int(binary.BigEndian.Uint16(s.Upper)), len(s.Lower) == 2
}
