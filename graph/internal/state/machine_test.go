package state_test

import (
	"bytes"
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
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	"github.com/lianadb/liana/kv/shard"
)

// dumpState formats the logical content of m's store for comparison. It prints the lists that m
// owns as edges, and non-list rows as bytes. It omits page layout, which may differ between
// replicas.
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
		value, err := it.Value()
		graphtest.Must(t, err)
		fmt.Fprintf(&b, "%x = %x\n", it.Key(), value)
	}
	graphtest.Must(t, it.Error())
	return b.String()
}

// A shard can stop after the first entry of its first term but before its init command. It must
// reopen empty and then accept the init command.
func TestRestartBeforeInit(t *testing.T) {
	store := kvtest.NewMem(graph.Merger())
	cfg := state.Config{Store: store, Lists: edgelist.DefaultOptions()}
	m, err := state.Open(cfg, pagecache.New(1<<20))
	graphtest.Must(t, err)
	_, err = m.Apply(kv.LogEntry{Index: 1, Term: 1, Now: 5})
	graphtest.Must(t, err)
	graphtest.Commit(t, m)
	m.Close()
	m = graphtest.OpenInitialized(t, store, 0, 1)
	defer m.Close()
	graphtest.MustApply(t, m, 10,
		graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1, Dst: 2, Time: 3}))
	if m.Applied().Schema == nil {
		t.Error("the shard has no schema")
	}
}

func TestInvalidCommandsStopShard(t *testing.T) {
	m := graphtest.NewMachine(t, 0, 1)
	defer m.Close()
	for _, cmd := range [][]byte{
		{}, {200}, {codec.CmdMutate}, {codec.CmdMutate, 1, 9}, {codec.CmdDeliver, 1}, {codec.CmdInit, 1},
	} {
		_, err := graphtest.ApplyCommands(m, 1, cmd)
		if !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("command %x: error = %v, want ErrCorruption", cmd, err)
		}
	}
	if m.Views().Fault() == nil {
		t.Error("Fault() = nil after an invalid command")
	}
}

// deliveryEnd returns the position of the last record in a delivery.
func deliveryEnd(cmd []byte) (last graph.Position) {
	_ = codec.ForEachDelivery(cmd[1:], func(d *codec.Delivery) error {
		for _, row := range d.Rows {
			_ = codec.ForEachRecordAfter(0, row, func(r *codec.Record) { last = r.Position })
		}
		return nil
	})
	return last
}

// The records of one log entry are split across deliveries, even if they exceed the maximum command size.
func TestLargeRowIsDeliveredInParts(t *testing.T) {
	a, b := graphtest.NewMachine(t, 0, 2), graphtest.NewMachine(t, 1, 2)
	defer a.Close()
	defer b.Close()
	a.SetWorkLimit(1 << 20)
	src, dst := graphtest.CrossShardPair()
	props, err := graph.EncodeProps(map[string]string{"about": strings.Repeat("x", 1000)})
	graphtest.Must(t, err)
	var cmds [][]byte
	for i := range 9000 {
		cmds = append(cmds, graphtest.MutateCommand(graph.Mutation{
			Op: graph.OpAdd, Type: 1, Src: src, Dst: dst, Time: int64(i), Props: props,
		}),
			graphtest.MutateCommand(graph.Mutation{Op: graph.OpDelete, Type: 1, Src: src, Dst: dst}))
	}
	graphtest.MustApply(t, a, 1,
		graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 2, Src: src, Dst: src + 1, Time: 1}))
	graphtest.MustApply(t, a, 2,
		append(cmds, graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: src, Dst: dst, Time: 7}))...)
	st := a.Stream(1)
	commands := make(chan []byte, 100)
	sender := outbox.NewSender(graphtest.Transport(func(_ uint32, cmd []byte) codec.DeliverResult {
		commands <- cmd
		return codec.DeliverResult{Cursor: deliveryEnd(cmd)}
	}))
	defer sender.Close()
	o := outbox.New(a.Views(), sender)
	o.Start([]*codec.Stream{st})
	defer o.Stop()
	sent, parts, size := graph.Position(0), 0, 0
	for ; sent < st.Last; parts++ {
		cmd := <-commands
		last := deliveryEnd(cmd)
		if len(cmd) > 2*outbox.MaxDeliveryBytes || last <= sent {
			t.Fatalf("delivery is too large or makes no progress: %d bytes, positions %d to %d", len(cmd), sent, last)
		}
		for range 2 { // Send it twice, as if the first response were lost.
			res := graphtest.MustApply(t, b, int64(parts), cmd)[0].([]codec.DeliverResult)[0]
			if res.Cursor != last || res.Rejected != "" {
				t.Fatalf("delivery result = %+v, want cursor %d", res, last)
			}
		}
		sent, size = last, size+len(cmd)
	}
	if size < shard.MaxCommandBytes || sent != st.Last {
		t.Errorf("sent %d bytes in %d parts up to position %d, want at least MaxCommandBytes up to %d",
			size, parts, sent, st.Last)
	}
	v, err := b.Views().Acquire()
	graphtest.Must(t, err)
	defer v.Release()
	if got, err := v.Counts(graph.Vertex{Type: 2, ID: dst}); err != nil || got[0].List.Type != 1 || got[0].Count != 1 {
		t.Errorf("Counts = %+v, %v; want one like", got, err)
	}
}

// The receiver skips records that it has already applied. It rejects a delivery that leaves a gap.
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
		graphtest.MustApply(t, a, int64(i+1),
			graphtest.MutateCommand(graph.Mutation{Op: op, Type: 1, Src: src, Dst: dst, Time: int64(i + 1)}))
	}
	rows := graphtest.OutboxTo(t, a, 1)
	if len(rows) != 6 {
		t.Fatalf("got %d outbox rows, want 6", len(rows))
	}
	last := func(row []byte) graph.Position {
		r := codec.ReadRow(row)
		for r.Next() {
		}
		return r.Rec.Position
	}
	send := func(from, to int, after graph.Position) codec.DeliverResult {
		t.Helper()
		d := codec.Delivery{From: 0, After: after, SchemaVersion: 1, Rows: rows[from:to]}
		return graphtest.MustApply(t, b, 10, d.Encode())[0].([]codec.DeliverResult)[0]
	}
	if r := send(1, 3, last(rows[0])); r.Rejected == "" || r.Cursor != 0 {
		t.Errorf("delivery after a gap: got %+v, want a rejection with cursor 0", r)
	}
	if r := send(0, 3, 0); r.Rejected != "" || r.Cursor != last(rows[2]) {
		t.Errorf("first delivery: got %+v, want success up to the third row", r)
	}
	before := dumpState(t, b)
	if r := send(0, 2, 0); r.Rejected != "" || r.Cursor != last(rows[2]) {
		t.Errorf("duplicate delivery: got %+v, want success with an unchanged cursor", r)
	}
	if got := dumpState(t, b); got != before {
		t.Error("duplicate delivery changed the state")
	}
	if r := send(1, 6, last(rows[0])); r.Rejected != "" || r.Cursor != last(rows[5]) {
		t.Errorf("overlapping delivery: got %+v, want success up to the last row", r)
	}
	v, err := b.Views().Acquire()
	graphtest.Must(t, err)
	defer v.Release()
	list, err := v.List(graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: 1, Dir: graph.In})
	graphtest.Must(t, err)
	if list.Count() != 0 {
		t.Errorf("got %d inverse edges after the final delete, want 0", list.Count())
	}
}

// A shard rejects a delivery that needs a newer schema, and accepts it after applying that schema.
func TestDeliveryWaitsForSchema(t *testing.T) {
	m := graphtest.NewMachine(t, 1, 2)
	defer m.Close()
	_, dst := graphtest.CrossShardPair()
	w := codec.RowWriter{}
	w.Add(&codec.Record{
		Position: 5, Kind: codec.RecAdd,
		List: graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: 1, Dir: graph.In}, Neighbor: 1, Time: 1,
	})
	d := codec.Delivery{From: 0, SchemaVersion: 2, Rows: [][]byte{w.Buf}}
	if r := graphtest.MustApply(t, m, 1, d.Encode())[0].([]codec.DeliverResult)[0]; r.Rejected == "" || r.Cursor != 0 {
		t.Fatalf("delivery result = %+v, want a rejection", r)
	}
	s := *graph.DefaultSchema()
	s.Version = 2
	graphtest.MustApply(t, m, 2, codec.EncodeInit(&s, 1))
	if r := graphtest.MustApply(t, m, 3, d.Encode())[0].([]codec.DeliverResult)[0]; r.Rejected != "" || r.Cursor != 5 {
		t.Fatalf("delivery result = %+v, want cursor 5", r)
	}
}

// Slot ownership is checked when a command is applied, because it can change after the command is
// proposed.
func TestApplyRejectsUnownedSlots(t *testing.T) {
	m := graphtest.NewMachine(t, 0, 2)
	defer m.Close()
	src, dst := graphtest.CrossShardPair()
	res := graphtest.MustApply(t, m, 1,
		graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: userInSecondShard(), Dst: dst, Time: 1}))
	if out := res[0].([]codec.MutationEffect)[0].Outcome; out != graph.Failed {
		t.Errorf("mutation in another shard's slot: outcome = %d, want Failed", out)
	}
	w := codec.RowWriter{}
	w.Add(&codec.Record{
		Position: 5, Kind: codec.RecAdd,
		List: graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: 1, Dir: graph.In}, Neighbor: src, Time: 1,
	})
	d := codec.Delivery{From: 1, SchemaVersion: 1, Rows: [][]byte{w.Buf}}
	if r := graphtest.MustApply(t, m, 2, d.Encode())[0].([]codec.DeliverResult)[0]; r.Rejected == "" || r.Cursor != 0 {
		t.Errorf("delivery for another shard's slot: got %+v, want a rejection", r)
	}
}

func userInSecondShard() uint64 {
	id := uint64(1)
	for graph.SlotOf(graph.Vertex{Type: 1, ID: id}) < graph.NumSlots/2 {
		id++
	}
	return id
}

// Operations update derived counters in order, regardless of how they are grouped into entries.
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
				t.Errorf("entry size %d: likes_received after %d operations = %d, want %d",
					size, done, got, want[done-1])
			}
		}
		m.Close()
	}
}

// Changes have consecutive positions. The log keeps at least Retention.Entries of them and trims
// older ones.
func TestChangeLogIsNumberedAndTrimmed(t *testing.T) {
	testscale.SkipRace(t, "one goroutine applies thousands of writes")
	m := graphtest.NewMachine(t, 0, 1)
	defer m.Close()
	graphtest.MustApply(t, m, 0, encodeRetention(graph.Retention{Entries: 100}))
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
	last, count := graph.Position(0), uint64(0)
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.Value()
		graphtest.Must(t, err)
		for r := codec.ReadRow(value); r.Next(); {
			if last != 0 && r.Rec.Position != last+1 {
				t.Fatalf("change %d follows change %d, want consecutive positions", r.Rec.Position, last)
			}
			last = r.Rec.Position
			count++
		}
	}
	if last != v.Position || count < 100 || count > 100+4000 {
		t.Errorf("got %d changes ending at %d, want 100 to 4100 ending at %d", count, last, v.Position)
	}
}
