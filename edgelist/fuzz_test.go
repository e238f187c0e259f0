package edgelist

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"
)

// seedPages returns encoded pages and operands from a random list.
func seedPages(tb testing.TB) (pages, operands [][]byte) {
	store := newStore(3, 0)
	opt := Options{SplitEntries: 8, MaxPageBytes: 16 << 10, MaxDeltas: 20, MaxChildren: 8}
	rng := rand.New(rand.NewPCG(5, 6))
	for i := range 60 {
		w, err := new(Scratch).OpenWriter(store, &opt)
		if err != nil {
			tb.Fatal(err)
		}
		for range 1 + i%3 {
			if _, err := w.Insert(Edge{
				Neighbor: rng.Uint64N(200), Time: rng.Int64N(99) - 9, Props: randBytes(rng, rng.IntN(4)),
			}); err != nil {
				tb.Fatal(err)
			}
			if _, _, err := w.Delete(rng.Uint64N(200)); err != nil {
				tb.Fatal(err)
			}
		}
		w.SetVersion(uint64(i))
		if err := w.Flush(store); err != nil {
			tb.Fatal(err)
		}
	}
	for _, c := range store.pages {
		pages = append(pages, c.base)
		operands = append(operands, c.operands...)
	}
	return pages, operands
}

// exercisePage calls every read method of p, to catch pages that decode but cannot be read.
func exercisePage(t *testing.T, p *Page) {
	o := p.kind.order()
	p.MemSize()
	var r row
	n := 0
	for c := p.first(); c.next(&r); n++ {
		p.get(p.find(r.key(o)))
	}
	if n != p.live {
		t.Fatalf("iterated over %d entries, want %d", n, p.live)
	}
	for c := p.last(); c.prev(&r); n-- {
	}
	if n != 0 {
		t.Fatalf("forward iteration returned %d more entries than backward iteration", n)
	}
	for i := range min(p.live, 50) + 2 {
		c := p.atRank(i)
		c.next(&r)
	}
	if p.kind.isBranch() {
		c := p.last()
		total := c.edgesBefore()
		p.childAtRank(total / 2)
	} else if p.kind.isHead() {
		p.countWindow(-5, 5)
		p.timeOrder(gap{key: minKey()}, gap{key: Key{Time: 1 << 40}}, true)
		p.tailKeys(ByTime)
	}
}

func FuzzDecodePage(f *testing.F) {
	pages, operands := seedPages(f)
	for _, b := range append(pages, operands...) {
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		p, err := DecodePage(b)
		if err != nil {
			if !errors.Is(err, ErrCorrupt) {
				t.Fatalf("got %v, want ErrCorrupt", err)
			}
			return
		}
		if IsOperand(b) {
			t.Fatal("an operand decodes as a page")
		}
		exercisePage(t, p)
		// If the page is a head, also use it as a complete list.
		source := mapSource{PageID{}: p}
		if l, err := Open(source); err == nil {
			readAll(t, l)
			if w, err := new(Scratch).OpenWriter(source, nil); err == nil {
				fuzzWrites(t, w)
			}
			_, _ = Check(source, nil)
		}
	})
}

// mapSource serves fixed pages.
type mapSource map[PageID]*Page

func (m mapSource) Page(id PageID) (*Page, error) { return m[id], nil }

// readAll reads a possibly corrupt list and fails on unexpected kinds of error.
func readAll(t *testing.T, l *List) {
	for _, q := range []Query{{}, {Descending: true}, {Order: ByTime}, {Order: ByTime, Descending: true, Skip: 2}} {
		it := l.Iter(q)
		for i := 0; i < 1000 && it.Next(); i++ {
		}
		requireKnownError(t, it.Err())
	}
	_, _, err := l.Get(7)
	requireKnownError(t, err)
	_, err = l.CountWindow(1, 50)
	requireKnownError(t, err)
}

func fuzzWrites(t *testing.T, w *Writer) {
	_, err := w.Insert(Edge{Neighbor: 7, Time: 3, Props: []byte("x")})
	requireKnownError(t, err)
	_, _, err = w.Delete(9)
	requireKnownError(t, err)
	_, _, err = w.Update(Edge{Neighbor: 7, Time: 4})
	requireKnownError(t, err)
	requireKnownError(t, w.Flush(newPageMap()))
}

func requireKnownError(t *testing.T, err error) {
	t.Helper()
	if err != nil && !errors.Is(err, ErrCorrupt) && !errors.Is(err, ErrFull) {
		t.Fatalf("got %v, want ErrCorrupt", err)
	}
}

// FuzzFold checks that combining operands first does not change the result of Fold.
func FuzzFold(f *testing.F) {
	pages, operands := seedPages(f)
	for i, b := range pages {
		o := operands[i%len(operands)]
		f.Add(b, o, operands[(i+1)%len(operands)], o)
		for _, o := range operands {
			if o[0]&kindMask == b[0]&kindMask {
				f.Add(b, o, o, o)
			}
		}
	}
	f.Add([]byte(nil), operands[0], operands[1], operands[2])
	f.Fuzz(func(t *testing.T, base, a, b, c []byte) {
		if len(base) == 0 {
			base = nil
		}
		v, err := new(Scratch).Fold(base, [][]byte{a, b, c})
		if err != nil {
			requireKnownError(t, err)
			return
		}
		if IsOperand(v) {
			t.Fatal("Fold returned an operand, want a page")
		}
		p, err := DecodePage(v)
		if err != nil {
			t.Fatalf("cannot decode the result of Fold: %v", err)
		}
		if i, ok := decodeRows(p).sorted(); !ok {
			t.Fatalf("result of Fold is out of order at entry %d", i)
		}
		exercisePage(t, p)
		bc, err := new(Scratch).Combine([][]byte{b, c})
		if err != nil {
			t.Fatalf("Combine rejected operands that Fold accepted: %v", err)
		}
		if grouped, err := new(Scratch).Fold(base, [][]byte{a, bc}); err != nil || !bytes.Equal(grouped, v) {
			t.Fatalf("Fold after Combine = %x, want %x (error: %v)", grouped, v, err)
		}
		first, err := new(Scratch).Fold(base, [][]byte{a})
		if err != nil {
			t.Fatal(err)
		}
		if twice, err := new(Scratch).Fold(first, [][]byte{bc}); err != nil || !bytes.Equal(twice, v) {
			t.Fatalf("Fold in two steps = %x, want %x (error: %v)", twice, v, err)
		}
	})
}

func FuzzCombine(f *testing.F) {
	_, operands := seedPages(f)
	for i, o := range operands {
		f.Add(o, operands[(i+3)%len(operands)])
		f.Add(o, o)
	}
	f.Fuzz(func(t *testing.T, a, b []byte) {
		v, err := new(Scratch).Combine([][]byte{a, b})
		if err != nil {
			requireKnownError(t, err)
			return
		}
		if !IsOperand(v) {
			t.Fatal("result of Combine is not an operand")
		}
		if len(v) > len(a)+len(b)+2*pageOverhead+16*(len(a)+len(b)) {
			t.Fatalf("operands of %d and %d bytes grew to %d bytes when combined", len(a), len(b), len(v))
		}
		again, err := new(Scratch).Combine([][]byte{v})
		if err != nil || !bytes.Equal(again, v) {
			t.Fatalf("Combine is not idempotent: %x became %x (error: %v)", v, again, err)
		}
	})
}

// FuzzOps runs a sequence of operations, two input bytes each, against the model.
func FuzzOps(f *testing.F) {
	f.Add(uint64(1), []byte("\x00\x01\x00\x02\x01\x01\x00\x03\x03\x00"))
	f.Add(uint64(7), bytes.Repeat([]byte{0, 1, 0, 2, 0, 3, 2, 2, 1, 1, 3, 0, 0, 9}, 20))
	f.Add(uint64(4), bytes.Repeat([]byte{0, 80, 0, 80, 0, 80, 6, 0, 0, 0}, 60))
	f.Fuzz(func(t *testing.T, seed uint64, ops []byte) {
		r := newModelRun(t, seed)
		if seed%5 == 4 {
			r.useLabels()
		}
		ops = ops[:min(len(ops), 600)]
		for len(ops) >= 2 {
			verb, arg := ops[0], ops[1]
			ops = ops[2:]
			switch verb % 8 {
			case 7:
				r.flush()
			case 6:
				r.flush()
				r.reopen()
			default:
				r.insertPercent = int(arg) % 100
				r.step()
			}
		}
		r.finish()
	})
}
