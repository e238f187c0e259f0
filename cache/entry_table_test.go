package cache

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
)

// recountBytes sums the item sizes, to check the table's running total.
func (c *entryTable) recountBytes() (bytes int64) {
	for i := range c.cells {
		if item := c.cells[i].Load(); item != nil {
			bytes += item.size
		}
	}
	return bytes
}

func TestEntryTableReturnsLatestPut(t *testing.T) {
	r, now := rand.New(rand.NewPCG(1, 1)), time.Now()
	c, last, found := newEntryTable(30_000), map[Key]graph.Position{}, 0
	for n := range uint64(20_000) {
		k := CountsKey(graph.Slot(r.IntN(4)), graph.Vertex{Type: 1, ID: r.Uint64N(400)})
		switch item := c.get(&k); {
		case item != nil && item.entry.At != last[k]:
			t.Fatalf("%v has position %d, want %d", k, item.entry.At, last[k])
		case item != nil:
			found++
		}
		e := counts(make([]Field, r.IntN(30))...)
		e.At, last[k] = graph.Position(n), graph.Position(n)
		c.put(k, e, now)
		if c.bytes.Load() > c.maxBytes || c.bytes.Load() != c.recountBytes() {
			t.Fatalf("size = %d, want at most %d and equal to the recount %d",
				c.bytes.Load(), c.maxBytes, c.recountBytes())
		}
	}
	if found < 1000 {
		t.Errorf("got %d hits, want at least 1000", found)
	}
	for id := range uint64(400) {
		c.deleteVertex(graph.Vertex{Type: 1, ID: id})
	}
	if c.recountBytes() != 0 || c.bytes.Load() != 0 {
		t.Errorf("size = %d after deleting everything, want 0", c.bytes.Load())
	}
}

func TestEntryTableConcurrentAccess(t *testing.T) {
	c := newEntryTable(10_000)
	var callers sync.WaitGroup
	for seed := range uint64(4) {
		callers.Go(func() {
			r := rand.New(rand.NewPCG(seed, 1))
			for range 5000 {
				k := CountsKey(1, graph.Vertex{Type: 1, ID: r.Uint64N(100)})
				item := c.get(&k)
				if item != nil && (item.key != k || item.entry.Counts.field(0) != Field(k.Vertex.ID)) {
					t.Errorf("got entry of %v, want %v", item.key, k)
				}
				c.put(k, counts(Field(k.Vertex.ID)), time.Now())
				if r.IntN(50) == 0 {
					c.deleteVertex(k.Vertex)
				}
			}
		})
	}
	callers.Wait()
	if c.bytes.Load() != c.recountBytes() {
		t.Errorf("size = %d, want %d", c.bytes.Load(), c.recountBytes())
	}
}

func TestReadCounterSurvivesCollisions(t *testing.T) {
	r := new(readCounter)
	hot := CountsKey(1, graph.Vertex{Type: 1, ID: 1})
	for n := range uint64(300) {
		if got, want := r.add(&hot), min(n+1, 255); got != want {
			t.Fatalf("%d reads, want %d", got, want)
		}
	}
	for id := range uint64(len(r)) {
		k := CountsKey(2, graph.Vertex{Type: 2, ID: id})
		r.add(&k)
	}
	if got := r.add(&hot); got < 200 {
		t.Errorf("hot key's count = %d, want at least 200", got)
	}
}
