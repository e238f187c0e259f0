package edgelist

import (
	"bytes"
	"runtime"
	"testing"
)

// TestMemSize compares Page.MemSize with measured heap usage.
func TestMemSize(t *testing.T) {
	for _, n := range []int{1, 10, 300} {
		var rows table
		rows.reset(kindPacked)
		for i := range n {
			rows.append(&row{id: scatteredID(1) + uint64(i)<<40, time: arrivalTime(i)})
		}
		value := appendPage(nil, 0, 1, &rows)
		pages := max(2000, 20_000/n) // The pages must outweigh other changes of the heap.
		kept := make([]*Page, pages)
		reported := 0
		before := heapBytes()
		for i := range kept {
			p, err := DecodePage(append(make([]byte, 0, len(value)), value...))
			if err != nil {
				t.Fatal(err)
			}
			p = p.clone()
			for j := range n / 4 {
				p.put(p.find(Key{ID: uint64(j)}), row{id: uint64(j)})
			}
			kept[i] = p
			reported += p.MemSize()
		}
		used := int(heapBytes() - before)
		runtime.KeepAlive(kept)
		t.Logf("%d edges: %d bytes encoded, %d reported, %d on the heap", n, len(value), reported/pages, used/pages)
		if reported < used*8/10 || reported > used*11/10 {
			t.Errorf("%d edges: MemSize = %d, want about %d", n, reported/pages, used/pages)
		}
	}
}

func TestPageReleasesReplacedProperties(t *testing.T) {
	s := newStore(1, 100)
	w, err := new(Scratch).OpenWriter(s, nil)
	if err != nil {
		t.Fatal(err)
	}
	flush := func() {
		t.Helper()
		if err := w.Flush(s); err != nil {
			t.Fatal(err)
		}
	}
	for i := range uint64(300) {
		if _, err := w.Insert(Edge{Neighbor: i + 1, Time: 1}); err != nil {
			t.Fatal(err)
		}
	}
	flush()
	props := func(i int) []byte { return bytes.Repeat([]byte{byte(i)}, MaxProps) }
	const updates = 60
	for i := range updates {
		for _, neighbor := range []uint64{7, 200, 7} {
			_, ok, err := w.Update(Edge{Neighbor: neighbor, Time: int64(i), Props: props(i + int(neighbor))})
			if !ok || err != nil {
				t.Fatal(ok, err)
			}
		}
		flush()
	}
	if s.merges < updates {
		t.Fatalf("got %d merges, want one per update", s.merges)
	}
	if size := s.cache[PageID{}].MemSize(); size > 20*MaxProps {
		t.Errorf("MemSize = %d, too large for two properties of %d bytes", size, MaxProps)
	}
	for _, neighbor := range []uint64{7, 200} {
		if e, ok, err := w.Get(neighbor); !ok || err != nil || !bytes.Equal(e.Props, props(updates-1+int(neighbor))) {
			t.Errorf("edge %d: %v, %v, properties %d", neighbor, ok, err, e.Props[:min(1, len(e.Props))])
		}
	}
}

func heapBytes() uint64 {
	runtime.GC()
	runtime.GC() // The objects in a sync.Pool survive one collection.
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}
