package edgelist

import (
	"bytes"
	"fmt"
	"testing"
)

// The version stays the same here, so only the change itself can replace the head.
func TestEveryChangeEmptiesTheMemo(t *testing.T) {
	key := []byte("key")
	for _, size := range []uint64{100, 2000} {
		w := newModelRun(t, 1).w
		w.opt = DefaultOptions()
		for id := range size {
			_, err := w.Insert(Edge{Neighbor: id, Time: 1, Props: labeled("a")})
			must(t, err)
		}
		published := func() *List {
			must(t, w.Publish(func(PageID, *Page) {}))
			return &List{src: w, head: w.head}
		}

		for name, change := range map[string]func(){
			"Insert":    func() { _, _ = w.Insert(Edge{Neighbor: size}) },
			"InsertNew": func() { _, _ = w.InsertNew(Edge{Neighbor: size + 1}) },
			"Delete":    func() { _, _, _ = w.Delete(1) },
			"new time":  func() { _, _, _ = w.Update(Edge{Neighbor: 2, Time: 2, Props: labeled("a")}) },
			"new label": func() { _, _, _ = w.Update(Edge{Neighbor: 3, Time: 1, Props: labeled("b")}) },
		} {
			published().Memoize(key, []byte(name))
			old := published()
			change()

			if value, _ := old.Memoized(key); string(value) != name {
				t.Errorf("%d edges, %s: an older reader got %q", size, name, value)
			}
			if value, ok := published().Memoized(key); ok {
				t.Errorf("%d edges, %s: the new head has the value %q", size, name, value)
			}
		}
	}
}

func TestMemoStaysWithinTheSizeOfItsPage(t *testing.T) {
	l := &List{head: &Page{kind: kindTree, tree: new(treeHead)}}
	size, limit := l.head.MemSize(), l.head.memoLimit()
	for n := range 2 * limit {
		key, value := fmt.Append(nil, n), bytes.Repeat([]byte{byte(n)}, n)
		l.Memoize(key, value)

		fits := memoHeaderBytes+len(key)+n <= limit
		if !fits {
			value = nil
		}
		if got, ok := l.Memoized(key); ok != fits || !bytes.Equal(got, value) {
			t.Fatalf("a value of %d bytes came back as %x, %v", n, got, ok)
		}
		if used := len(l.head.memoEntries()); used > limit || used > size || l.head.MemSize() != size {
			t.Fatalf("the memo has %d bytes, and the page's size went from %d to %d", used, size, l.head.MemSize())
		}
	}
}
