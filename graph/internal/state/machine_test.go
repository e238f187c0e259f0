package state_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/kv/statemachine"
)

// dumpState are the rows of a store that say what the state is: lists of the machine's own slots
// as their edges, all but lists as bytes. The form of a list, and which lists are trees, is left out.
func dumpState(t testing.TB, m *state.Machine) string {
	t.Helper()
	v, err := m.Views().Acquire()
	graphtest.Must(t, err)
	defer v.Release()
	var b bytes.Buffer
	it, err := v.Snapshot.NewIter(kv.Span{})
	graphtest.Must(t, err)
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		if l, page, ok := codec.ParseListKey(it.Key()); ok {
			if len(page) > 0 || !v.Descriptor.Owns(graph.SlotOf(l.Vertex)) {
				continue
			}
			list, err := v.List(l)
			graphtest.Must(t, err)
			fmt.Fprintf(&b, "%v version %d:", l, list.Version())
			for i := list.Iter(edgelist.Query{Order: edgelist.ByTime}); i.Next(); {
				fmt.Fprintf(&b, " %+v", i.Edge())
			}
			b.WriteByte('\n')
			continue
		}
		if k := it.Key(); k[0] == codec.LocalPrefix>>8 && k[6] == codec.LocalTree {
			continue
		}
		value, err := it.Value()
		graphtest.Must(t, err)
		fmt.Fprintf(&b, "%x = %x\n", it.Key(), value)
	}
	graphtest.Must(t, it.Error())
	return b.String()
}

// A shard that went down between the entry that opened its first term and its init
// command comes up empty, and takes the init command then.
func TestRestartBeforeInit(t *testing.T) {
	store := kv.NewMem(graph.Merger())
	cfg := state.Config{Store: store, Lists: edgelist.DefaultOptions()}
	m, err := state.Open(cfg, pagecache.New(1<<20))
	graphtest.Must(t, err)
	_, err = m.Apply(statemachine.Entry{Index: 1, Term: 1, Now: 5})
	graphtest.Must(t, err)
	graphtest.Commit(t, m)
	m.Close()
	m = graphtest.OpenInitialized(t, store, 0, 1)
	defer m.Close()
	graphtest.MustApply(t, m, 10, graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1, Dst: 2, Time: 3}))
	if m.Applied().Schema == nil || m.Applied().Timeline != 77 {
		t.Errorf("schema %v, timeline %d", m.Applied().Schema, m.Applied().Timeline)
	}
}

func TestInvalidCommandsStopShard(t *testing.T) {
	m := graphtest.NewMachine(t, 0, 1)
	defer m.Close()
	for _, cmd := range [][]byte{{}, {200}, {codec.CmdMutate}, {codec.CmdMutate, 1, 9}, {codec.CmdDeliver, 1}, {codec.CmdInit, 1}} {
		_, err := graphtest.ApplyCommands(m, 1, cmd)
		if !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("command %x: %v, want corruption", cmd, err)
		}
	}
	if m.Views().Fault() == nil {
		t.Error("the fault is not remembered")
	}
}

// recordingTransport acknowledges every delivery and passes it to the channel.
type recordingTransport chan []byte

func (r recordingTransport) Send(_ context.Context, _ uint32, cmd []byte) (outbox.Future, bool, error) {
	r <- cmd
	return outbox.Completed{Value: codec.DeliverResult{Cursor: deliveryEnd(cmd)}}, false, nil
}
func (recordingTransport) ProposeLocal(uint32, []byte) error { return nil }
func (recordingTransport) ObserveOwners(graph.Owners)        {}

// deliveryEnd returns the position of the last record in a delivery.
func deliveryEnd(cmd []byte) (last uint64) {
	d, _ := codec.DecodeDelivery(cmd[1:])
	for _, row := range d.Rows {
		_ = codec.ForEachRecordAfter(0, row, func(r *codec.Record) { last = r.Pos })
	}
	return last
}

// What one log entry makes for another shard can be larger than the largest command. It is sent in parts.
func TestLargeRowIsDeliveredInParts(t *testing.T) {
	a, b := graphtest.NewMachine(t, 0, 2), graphtest.NewMachine(t, 1, 2)
	defer a.Close()
	defer b.Close()
	src, dst := graphtest.CrossShardPair()
	props, err := graph.EncodeProps(map[string]string{"about": strings.Repeat("x", 1000)})
	graphtest.Must(t, err)
	var cmds [][]byte
	for i := range 9000 {
		cmds = append(cmds, graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: src, Dst: dst, Time: int64(i), Props: props}),
			graphtest.MutateCommand(graph.Mutation{Op: graph.OpDelete, Type: 1, Src: src, Dst: dst}))
	}
	graphtest.MustApply(t, a, 1, graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 2, Src: src, Dst: src + 1, Time: 1}))
	graphtest.MustApply(t, a, 2, append(cmds, graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: src, Dst: dst, Time: 7}))...)
	st := a.Stream(1)
	commands := make(recordingTransport, 100)
	o := outbox.New(a.Views(), commands)
	o.Start(0, []*codec.Stream{st})
	defer o.Stop()
	sent, parts, size := uint64(0), 0, 0
	for ; sent < st.Last; parts++ {
		cmd := <-commands
		last := deliveryEnd(cmd)
		if len(cmd) > 2*outbox.MaxQueueBytes || last <= sent {
			t.Fatalf("a delivery of %d bytes, from %d to %d", len(cmd), sent, last)
		}
		for range 2 { // an answer is lost, and it is sent again
			if res := graphtest.MustApply(t, b, int64(parts), cmd)[0].(codec.DeliverResult); res.Cursor != last || res.Rejected != "" {
				t.Fatalf("%+v, want %d", res, last)
			}
		}
		sent, size = last, size+len(cmd)
	}
	if size < shard.MaxCommandBytes || sent != st.Last {
		t.Errorf("%d bytes in %d parts, up to %d of %d", size, parts, sent, st.Last)
	}
	v, err := b.Views().Acquire()
	graphtest.Must(t, err)
	defer v.Release()
	if got, err := v.Counts(graph.Vertex{Type: 2, ID: dst}); err != nil || got[0].List.Type != 1 || got[0].Count != 1 {
		t.Errorf("%+v arrived, %v", got, err)
	}
}

// RULES 23 and B1: deliveries that overlap, repeat or leave a gap.
func TestDeliveriesApplyOnceAndInOrder(t *testing.T) {
	a, b := graphtest.NewMachine(t, 0, 2), graphtest.NewMachine(t, 1, 2)
	defer a.Close()
	defer b.Close()
	src, dst := graphtest.CrossShardPair()
	for i := range 6 {
		op := graph.OpAdd
		if i%2 == 1 {
			op = graph.OpDelete
		}
		graphtest.MustApply(t, a, int64(i+1), graphtest.MutateCommand(graph.Mutation{Op: op, Type: 1, Src: src, Dst: dst, Time: int64(i + 1)}))
	}
	rows := graphtest.OutboxTo(t, a, 1)
	if len(rows) != 6 {
		t.Fatalf("%d rows in the outbox, want 6", len(rows))
	}
	last := func(row []byte) uint64 {
		r := codec.ReadRow(row)
		for r.Next() {
		}
		return r.Rec.Pos
	}
	send := func(from, to int, after uint64) codec.DeliverResult {
		t.Helper()
		d := codec.Delivery{From: 0, After: after, SchemaVersion: 1, Rows: rows[from:to]}
		return graphtest.MustApply(t, b, 10, d.Encode())[0].(codec.DeliverResult)
	}
	if r := send(1, 3, last(rows[0])); r.Rejected == "" || r.Cursor != 0 {
		t.Errorf("a delivery with a gap before it: %+v", r)
	}
	if r := send(0, 3, 0); r.Rejected != "" || r.Cursor != last(rows[2]) {
		t.Errorf("the first delivery: %+v", r)
	}
	before := dumpState(t, b)
	if r := send(0, 2, 0); r.Rejected != "" || r.Cursor != last(rows[2]) {
		t.Errorf("a repeated delivery: %+v", r)
	}
	if got := dumpState(t, b); got != before {
		t.Error("a repeated delivery changed something")
	}
	if r := send(1, 6, last(rows[0])); r.Rejected != "" || r.Cursor != last(rows[5]) {
		t.Errorf("an overlapping delivery: %+v", r)
	}
	d := codec.Delivery{From: 0, Epoch: 9, SchemaVersion: 1, Rows: rows}
	if r := graphtest.MustApply(t, b, 11, d.Encode())[0].(codec.DeliverResult); r.Rejected == "" {
		t.Error("a delivery of another epoch was taken")
	}
	v, err := b.Views().Acquire()
	graphtest.Must(t, err)
	defer v.Release()
	list, err := v.List(graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: 1, Dir: graph.In})
	graphtest.Must(t, err)
	if list.Count() != 0 {
		t.Errorf("%d inverse edges after add, delete, …, delete", list.Count())
	}
}

// RULES B7: a delivery that needs a newer schema than the shard has is refused,
// and taken once the schema is there.
func TestDeliveryWaitsForSchema(t *testing.T) {
	m := graphtest.NewMachine(t, 1, 2)
	defer m.Close()
	_, dst := graphtest.CrossShardPair()
	w := codec.RowWriter{}
	w.Add(&codec.Record{Pos: 5, Kind: codec.RecAdd, List: graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: 1, Dir: graph.In}, Peer: 1, Time: 1})
	d := codec.Delivery{From: 0, SchemaVersion: 2, Rows: [][]byte{w.Buf}}
	if r := graphtest.MustApply(t, m, 1, d.Encode())[0].(codec.DeliverResult); r.Rejected == "" || r.Cursor != 0 {
		t.Fatalf("%+v, want a refusal", r)
	}
	s := *graph.DefaultSchema()
	s.Version = 2
	graphtest.MustApply(t, m, 2, codec.EncodeInit(77, &s, 1))
	if r := graphtest.MustApply(t, m, 3, d.Encode())[0].(codec.DeliverResult); r.Rejected != "" || r.Cursor != 5 {
		t.Fatalf("%+v, want cursor 5", r)
	}
}

// RULES F1: ownership is checked where a command is applied.
func TestApplyRejectsUnownedSlots(t *testing.T) {
	m := graphtest.NewMachine(t, 0, 2)
	defer m.Close()
	src, dst := graphtest.CrossShardPair()
	res := graphtest.MustApply(t, m, 1, graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: userInSecondShard(), Dst: dst, Time: 1}))
	if out := res[0].(*codec.MutateResult).Outcomes[0]; out != graph.Failed {
		t.Errorf("a mutation of a foreign vertex: outcome %d", out)
	}
	w := codec.RowWriter{}
	w.Add(&codec.Record{Pos: 5, Kind: codec.RecAdd, List: graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: 1, Dir: graph.In}, Peer: src, Time: 1})
	d := codec.Delivery{From: 1, SchemaVersion: 1, Rows: [][]byte{w.Buf}}
	if r := graphtest.MustApply(t, m, 2, d.Encode())[0].(codec.DeliverResult); r.Rejected == "" || r.Cursor != 0 {
		t.Errorf("a delivery to a foreign vertex: %+v", r)
	}
}

func userInSecondShard() uint64 {
	id := uint64(1)
	for graph.SlotOf(graph.Vertex{Type: 1, ID: id}) < graph.NumSlots/2 {
		id++
	}
	return id
}

// RULES 26a and 26b, C4: operations of one entry act in order on derived
// counters, however they are gathered.
func TestDerivedCountersSeeEarlierOperationsInEntry(t *testing.T) {
	like, publish := graph.EdgeType(1), graph.EdgeType(4)
	note := uint64(7)
	author := graph.Vertex{Type: 1, ID: 500}
	ops := []graph.Mutation{
		{Op: graph.OpAdd, Type: like, Src: 1, Dst: note, Time: 1},
		{Op: graph.OpAdd, Type: publish, Src: author.ID, Dst: note, Time: 2},
		{Op: graph.OpAdd, Type: like, Src: 2, Dst: note, Time: 3},
		{Op: graph.OpDelete, Type: like, Src: 1, Dst: note},
		{Op: graph.OpDelete, Type: publish, Src: author.ID, Dst: note},
		{Op: graph.OpAdd, Type: like, Src: 3, Dst: note, Time: 4},
		{Op: graph.OpAdd, Type: publish, Src: author.ID, Dst: note, Time: 5},
	}
	want := []int64{0, 1, 2, 1, 0, 0, 2}
	ref := graph.CounterRef{Vertex: author, Metric: 1}
	value := func(m *state.Machine) int64 {
		v, err := m.Views().Acquire()
		graphtest.Must(t, err)
		defer v.Release()
		c, err := v.Counter(&ref)
		graphtest.Must(t, err)
		return c.Value
	}
	for size := 1; size <= len(ops); size++ {
		m := graphtest.NewMachine(t, 0, 1)
		done := 0
		for chunk := range slices.Chunk(ops, size) {
			graphtest.MustApply(t, m, 1, graphtest.MutateCommand(chunk...))
			done += len(chunk)
			if got := value(m); got != want[done-1] {
				t.Errorf("entries of %d: after %d operations likes_received is %d, want %d", size, done, got, want[done-1])
			}
		}
		m.Close()
	}
}

// The change log keeps at least Retain changes, in order, each with a number of
// its own (CACHE V1), and trims the rest, where the shard has no bounds of its own.
func TestChangeLogIsNumberedAndTrimmed(t *testing.T) {
	m := graphtest.NewMachine(t, 0, 1)
	defer m.Close()
	graphtest.MustApply(t, m, 0, codec.EncodeSetRetention(graph.Retention{Entries: 100}))
	n := uint64(0)
	for round := range 40 {
		ms := make([]graph.Mutation, 2000)
		for i := range ms {
			n++
			ms[i] = graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1 + n%50, Dst: n, Time: 1}
		}
		graphtest.MustApply(t, m, int64(round+1), graphtest.MutateCommand(ms...))
	}
	v, err := m.Views().Acquire()
	graphtest.Must(t, err)
	defer v.Release()
	it, err := v.Snapshot.NewIter(kv.PrefixSpan(codec.AppendLocalKey(nil, 0, codec.LocalChange)))
	graphtest.Must(t, err)
	defer it.Close()
	last, count := uint64(0), uint64(0)
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.Value()
		graphtest.Must(t, err)
		for r := codec.ReadRow(value); r.Next(); {
			if last != 0 && r.Rec.Pos != last+1 {
				t.Fatalf("change %d follows %d", r.Rec.Pos, last)
			}
			last = r.Rec.Pos
			count++
		}
	}
	if last != v.Position || count < 100 || count > 100+4000 {
		t.Errorf("%d changes up to %d, position %d", count, last, v.Position)
	}
}
