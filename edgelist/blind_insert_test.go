package edgelist

import (
	"bytes"
	"testing"
)

// AppendInsert produces the same edges as a Writer, but lets the page exceed its size limit. The
// next Writer.Insert splits the page.
func TestAppendInsertAddsWithoutReading(t *testing.T) {
	opt := DefaultOptions()
	opt.SplitEntries = 8
	kv := newStore(1, 0)
	kv.pages[PageID{}] = &chain{} // The head page has only merge operands and no base value.
	var want []Edge
	for i := range 40 {
		batch := []Edge{
			{Neighbor: uint64(1000 - i), Time: int64(i)},
			{Neighbor: uint64(i + 1), Time: -int64(i), Props: bytes.Repeat([]byte{'p'}, i%3)},
		}
		want = append(want, batch...)
		op, err := new(Scratch).AppendInsert(nil, uint64(i+1), batch)
		if err != nil {
			t.Fatal(err)
		}
		kv.pages[PageID{}].operands = append(kv.pages[PageID{}].operands, op)
	}
	l, err := Open(kv)
	if err != nil {
		t.Fatal(err)
	}
	if l.Count() != uint64(len(want)) || l.Version() != 40 || l.IsTree() {
		t.Fatalf("got count %d, version %d, tree %v; want 80, 40, false", l.Count(), l.Version(), l.IsTree())
	}
	for _, e := range want {
		got, ok, err := l.Get(e.Neighbor)
		if err != nil || !ok || got.Time != e.Time || !bytes.Equal(got.Props, e.Props) {
			t.Fatalf("edge %d: %+v, %v, %v", e.Neighbor, got, ok, err)
		}
	}
	w, err := new(Scratch).OpenWriter(kv, &opt)
	if err != nil {
		t.Fatal(err)
	}
	if ok, err := w.Insert(Edge{Neighbor: 500, Time: 1}); err != nil || !ok {
		t.Fatal(ok, err)
	}
	if err := w.Flush(kv); err != nil {
		t.Fatal(err)
	}
	if !w.IsTree() || w.Count() != uint64(len(want))+1 {
		t.Fatalf("after Insert: got tree %v, count %d; want true, 81", w.IsTree(), w.Count())
	}
	if _, err := Check(kv, nil); err != nil {
		t.Fatal(err)
	}
	twice, err := new(Scratch).AppendInsert(nil, 1, []Edge{{Neighbor: 1, Time: 9}, {Neighbor: 1, Time: 5}})
	must(t, err)
	op, err := decodeOperand(twice)
	must(t, err)
	if op.puts.n != 1 || op.puts.rowAt(0).time != 5 {
		t.Fatal("AppendInsert did not keep exactly the last of two edges to one neighbor")
	}
}
