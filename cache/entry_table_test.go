package cache

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"
)

// held is what the copies of a table take, counted anew.
func (c *copies) held() (bytes int64) {
	for i := range c.table {
		if have := c.table[i].Load(); have != nil {
			bytes += have.size
		}
	}
	return bytes
}

func TestCopiesAreTheLastThatWerePut(t *testing.T) {
	r, now := rand.New(rand.NewPCG(1, 1)), time.Now()
	c, last, found := newCopies(30_000), map[Key]uint64{}, 0
	for n := range uint64(20_000) {
		k := RowKey(Slot(r.IntN(4)), Vertex{1, r.Uint64N(400)})
		switch have := c.get(&k); {
		case have != nil && have.entry.At.Number != last[k]:
			t.Fatalf("%v is of %d, the last was %d", k, have.entry.At.Number, last[k])
		case have != nil:
			found++
		}
		e := row(make([]Field, r.IntN(30))...)
		e.At.Number, last[k] = n, n
		c.put(k, e, now)
		if c.bytes.Load() > c.most || c.bytes.Load() != c.held() {
			t.Fatalf("%d bytes of at most %d, counted anew %d", c.bytes.Load(), c.most, c.held())
		}
	}
	if found < 1000 {
		t.Errorf("only %d were found", found)
	}
	for id := range uint64(400) {
		c.drop(Vertex{1, id})
	}
	if c.held() != 0 || c.bytes.Load() != 0 {
		t.Errorf("%d bytes are left", c.bytes.Load())
	}
}

func TestCopiesOfManyCallers(t *testing.T) {
	c := newCopies(10_000)
	var callers sync.WaitGroup
	for seed := range uint64(4) {
		callers.Go(func() {
			r := rand.New(rand.NewPCG(seed, 1))
			for range 5000 {
				k := RowKey(1, Vertex{1, r.Uint64N(100)})
				if have := c.get(&k); have != nil && (have.key != k || have.entry.Row.field(0) != Field(k.Vertex.ID)) {
					t.Errorf("%v for %v", have.key, k)
				}
				c.put(k, row(Field(k.Vertex.ID)), time.Now())
				if r.IntN(50) == 0 {
					c.drop(k.Vertex)
				}
			}
		})
	}
	callers.Wait()
	if c.bytes.Load() != c.held() {
		t.Errorf("%d bytes, counted anew %d", c.bytes.Load(), c.held())
	}
}

func TestAKeyIsCountedBesideOthers(t *testing.T) {
	r := new(reads)
	hot := RowKey(1, Vertex{1, 1})
	for n := range uint64(300) {
		if got, want := r.add(&hot), min(n+1, 255); got != want {
			t.Fatalf("%d reads, want %d", got, want)
		}
	}
	for id := range uint64(len(r)) {
		k := RowKey(2, Vertex{2, id})
		r.add(&k)
	}
	if got := r.add(&hot); got < 200 {
		t.Errorf("%d reads are left of a hot key", got)
	}
}
